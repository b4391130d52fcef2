# Two instances of a web app. They find the database by its service name and read its password from a variable.
variable "greeting" {
  default = "Hello from floe"
}

job "app" {
  update {
    min_healthy_time = "2s"
  }

  group "app" {
    count = 2

    network {
      port "http" {
        to = 8000
      }
    }

    service {
      name      = "app"
      port      = "http"
      hostnames = ["app.localhost"]

      check {
        type     = "http"
        path     = "/health"
        interval = "2s"
        timeout  = "2s"

        # The check queries the database. Without this, one slow moment there takes all instances out of service at once.
        failures_before_critical = 3
      }
    }

    task "app" {
      driver = "docker"

      config {
        image   = "docker-archive:/var/cache/floe-stack/python.tar"
        command = "python3"
        args    = ["/local/app.py"]
        ports   = ["http"]
      }

      env {
        GREETING = var.greeting
        PGHOST   = "db.service.floe"
        PGUSER   = "postgres"
      }

      template {
        destination = "local/app.py"
        data        = file("app.py")
      }

      template {
        destination = "secrets/env"
        env         = true
        data        = <<-EOT
          PGPASSWORD={{ with nomadVar "nomad/jobs" }}{{ .db_password.Value | toJSON }}{{ end }}
        EOT
      }

      resources {
        cpu    = 200
        memory = 96
      }
    }
  }
}
