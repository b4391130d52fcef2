# Nomad adds proxy tasks, their ports, and a port for the exposed check.
job "connect" {
  group "orders" {
    network { mode = "bridge" }
    service {
      name = "orders"
      port = "8080"
      connect {
        sidecar_service {}
      }
      check {
        type     = "http"
        path     = "/health"
        expose   = true
        interval = "10s"
        timeout  = "2s"
      }
    }
    task "t" {
      driver = "docker"
      config { image = "busybox" }
    }
  }

  group "shop" {
    network {
      mode = "bridge"
      port "http" { to = 80 }
    }
    service {
      name = "shop"
      port = "http"
      connect {
        sidecar_service {
          proxy {
            upstreams {
              destination_name = "orders"
              local_bind_port  = 8080
            }
          }
        }
        sidecar_task {
          resources { memory = 64 }
        }
      }
    }
    task "t" {
      driver = "docker"
      config { image = "busybox" }
    }
  }
}
