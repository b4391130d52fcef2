# Two instances of a web app. They find the database in the service catalog and read its password from a variable.
variable "greeting" {
  default = "Hello from floe"
}

job "app" {
  update {
    min_healthy_time = "2s"
  }

  group "app" {
    count = 2

    # Gives the proxy time to drop an instance before it stops.
    shutdown_delay = "2s"

    network {
      port "http" {
        to = 8000
      }
    }

    service {
      name     = "app"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/health"
        interval = "2s"
        timeout  = "2s"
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
          {{ range nomadService "db" }}
          PGHOST={{ .Address }}
          PGPORT={{ .Port }}
          {{ end }}
        EOT
      }

      resources {
        cpu    = 200
        memory = 96
      }
    }
  }
}
