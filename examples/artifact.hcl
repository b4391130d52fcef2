# A site that is downloaded before its server starts. From the folder of site.tar.gz, in which the page is site/index.html:
#
#   python3 -m http.server 8000 &
#   floe job run -var from=http://127.0.0.1:8000 examples/artifact.hcl
#
variable "from" {
  type    = string
  default = "http://127.0.0.1:8000"
}

job "site" {
  group "site" {
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }

    task "server" {
      driver = "exec"

      artifact {
        source      = "${var.from}/site.tar.gz"
        destination = "local/www"
        # options {
        #   checksum = "sha256:..." # what sha256sum says of the archive
        # }
      }

      resources {
        memory = 32
      }

      config {
        command = "busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "/local/www/site"]
      }
    }
  }
}
