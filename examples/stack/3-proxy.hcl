# Caddy on port 8080. Its upstreams follow the instances of the app.
job "proxy" {
  update {
    min_healthy_time = "1s"
  }

  group "proxy" {
    network {
      port "http" {
        static = 8080
        to     = 8080
      }
    }

    service {
      name     = "proxy"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/health"
        interval = "2s"
        timeout  = "2s"
      }
    }

    task "caddy" {
      driver = "docker"

      config {
        image   = "docker-archive:/var/cache/floe-stack/caddy.tar"
        command = "caddy"
        args    = ["run", "--adapter", "caddyfile", "--config", "/local/Caddyfile"]
        ports   = ["http"]
      }

      template {
        destination = "local/Caddyfile"
        data        = <<-EOT
          :8080 {
            reverse_proxy {{ range nomadService "app" }}{{ .Address }}:{{ .Port }} {{ end }}{
              lb_policy round_robin
              lb_try_duration 5s
            }
          }
        EOT
        splay       = "0s"
        change_mode = "script"

        change_script {
          command = "/usr/bin/caddy"
          args    = ["reload", "--adapter", "caddyfile", "--config", "/local/Caddyfile"]
          timeout = "30s"
        }

        wait {
          min = "200ms"
          max = "1s"
        }
      }

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
