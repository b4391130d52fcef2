server {
  heartbeat_grace = 30
}
