# Caddy, which the agent configures through the socket in the volume. On NixOS, `ingress = true` in the inventory replaces this job.
job "ingress" {
  type = "system"

  update {
    min_healthy_time = "1s"
  }

  group "caddy" {
    network {
      mode = "host"

      port "http" {
        static = 8080
      }

      port "https" {
        static = 8443
      }
    }

    volume "state" {
      type   = "host"
      source = "ingress"
    }

    task "caddy" {
      driver = "docker"

      config {
        image    = "docker-archive:/var/cache/floe-stack/caddy.tar"
        command  = "caddy"
        args     = ["run", "--resume", "--config", "/local/caddy.json"]
        work_dir = "/data"
      }

      env {
        XDG_CONFIG_HOME = "/data"
        XDG_DATA_HOME   = "/data"
      }

      volume_mount {
        volume      = "state"
        destination = "/data"
      }

      template {
        destination = "local/caddy.json"
        data        = jsonencode({ admin = { listen = "unix/admin.sock", origins = ["floe"] } })
      }

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
