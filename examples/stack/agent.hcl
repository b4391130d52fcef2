client {
  # Jobs may use the image archives that ./prepare builds.
  images {
    sources = ["/var/cache/floe-stack"]
  }

  # The agent and the job in 0-ingress.hcl share this directory.
  ingress {
    directory  = "/var/cache/floe-stack/ingress"
    http_port  = 8080
    https_port = 8443
  }

  host_volume "ingress" {
    path = "/var/cache/floe-stack/ingress"
  }
}
