# A page that follows a variable and a service. Write the variable first, then run it:
#   floe var put nomad/jobs/greeter greeting=hello password=hunter2
#   floe job run templates.hcl
# Variables need an encryption key on the server: docs/guide/keys.md
# What templates read, and what happens when it changes: docs/guide/variables.md
job "greeter" {
  type        = "service"
  datacenters = ["*"]

  update {
    min_healthy_time = "1s"
  }

  group "store" {
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }

    service {
      name     = "greeter-store"
      provider = "nomad"
      port     = "http"
    }

    task "store" {
      driver = "exec"
      config {
        command = "busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "/local"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }

  group "page" {
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }

    task "web" {
      driver = "exec"
      config {
        command = "busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "/local/www"]
      }

      # The server reads the file at each request, so nothing is to be done when it changes.
      template {
        data        = <<-EOT
          {{ with nomadVar "nomad/jobs/greeter" }}{{ .greeting }}{{ end }}
          {{ range nomadService "greeter-store" }}store at {{ .Address }}:{{ .Port }}
          {{ end }}
        EOT
        destination = "local/www/index.html"
        change_mode = "noop"
        splay       = "0s"
        wait {
          min = "0s"
          max = "0s"
        }
      }

      # Only a new process gets a new environment.
      template {
        data        = "PASSWORD={{ with nomadVar \"nomad/jobs/greeter\" }}{{ .password }}{{ end }}\n"
        destination = "secrets/env"
        env         = true
        perms       = "0600"
        splay       = "1s"
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
