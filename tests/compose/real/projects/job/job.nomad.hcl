job "job-web" {
  group "web" {
    network {
      mode = "bridge"
      port "http" { to = 8000 }
    }
    service {
      name      = "job-web"
      port      = "http"
      hostnames = ["job.example.com"]
    }
    task "web" {
      driver = "docker"
      config {
        build {
          target = "site"
          args { PAGE = "index.html" }
        }
      }
    }
  }
}
