name = "sample"

acl {
  enabled = false
}

server {
  enabled = true
}
