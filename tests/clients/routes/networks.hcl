# Groups whose network mode is chosen at registration.
job "networks" {
  group "none" {
    task "t" {
      driver = "docker"
      config { image = "busybox" }
    }
  }

  group "no-ports" {
    network {
      dns { servers = ["192.0.2.1"] }
    }
    task "t" {
      driver = "docker"
      config { image = "busybox" }
    }
  }

  group "unlisted-port" {
    network {
      port "http" {}
    }
    task "t" {
      driver = "docker"
      config { image = "busybox" }
    }
  }

  group "same-inner-port" {
    network {
      port "a" { to = 80 }
      port "b" { to = 80 }
    }
    task "a" {
      driver = "docker"
      config {
        image = "busybox"
        ports = ["a"]
      }
    }
    task "b" {
      driver = "docker"
      config {
        image = "busybox"
        ports = ["b"]
      }
    }
  }

  group "task-network" {
    task "t" {
      driver = "docker"
      config {
        image = "busybox"
        port_map { http = 80 }
      }
      resources {
        network {
          port "http" {}
        }
      }
    }
  }
}
