# Try it on this machine with `floe up FILE`, or submit it with `floe job run FILE`.
job "example" {
  # A service runs until it is stopped. A "batch" job runs to completion, and a "system" job on every node.
  type = "service"

  # The tasks of a group share a node and a network.
  group "web" {
    count = 1

    # A free port of the node is mapped to port 80 of the container. Add `static = 8080` to choose it.
    network {
      mode = "bridge"
      port "http" {
        to = 80
      }
    }

    # `floe service info example` shows the address. Updates wait for the check to pass.
    service {
      name     = "example"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "nginx" {
      driver = "docker"

      config {
        image = "nginx:alpine"
        ports = ["http"]
      }

      # CPU in MHz, memory in MiB.
      resources {
        cpu    = 100
        memory = 128
      }
    }
  }
}
