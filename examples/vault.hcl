# A page with words from Consul and a password from Vault, for agents that read them. Write both first, then run it:
#   consul kv put default/shop/greeting hello
#   vault kv put secret/default/shop password=hunter2
#   floe job run vault.hcl
# What the agents' configuration needs, and what a job may read: docs/guide/variables.md
job "shop" {
  type        = "service"
  datacenters = ["*"]

  update {
    min_healthy_time = "1s"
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
        data        = "{{ key \"default/shop/greeting\" }}, {{ keyOrDefault \"default/shop/name\" \"stranger\" }}\n"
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
        data        = "PASSWORD={{ with secret \"secret/data/default/shop\" }}{{ .Data.data.password }}{{ end }}\n"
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
