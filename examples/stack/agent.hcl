# Jobs may use the image archives that ./prepare builds.
client {
  images {
    sources = ["/var/cache/floe-stack"]
  }
}
