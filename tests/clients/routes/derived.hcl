# Blocks from which Nomad derives constraints, identities and fields.
job "derived" {
  update {
    max_parallel = 2
    auto_revert  = true
  }

  group "g" {
    count = 2
    consul {}
    ephemeral_disk { sticky = true }
    disconnect { lost_after = "1h" }
    spread { attribute = "${node.datacenter}" }
    constraint { distinct_hosts = true }
    network {
      port "http" {}
    }
    service {
      port = "http"
      check_restart { limit = 3 }
      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }
    task "t" {
      driver      = "exec"
      kill_signal = "SIGINT"
      config { command = "/bin/true" }
      vault {}
      identity { env = true }
      identity {
        name = "other"
        aud  = ["example.com"]
        ttl  = "1h"
        file = true
      }
      secret "app" {
        provider = "nomad"
        path     = "nomad/jobs/derived"
      }
      service {
        name = "inner"
        port = "http"
        check {
          type     = "script"
          command  = "/bin/true"
          interval = "10s"
          timeout  = "2s"
        }
      }
      template {
        data          = "{{ key \"a\" }}"
        destination   = "local/a"
        change_mode   = "signal"
        change_signal = "SIGHUP"
      }
    }
  }

  group "sized" {
    ephemeral_disk { size = 500 }
    scaling { max = 3 }
    task "t" {
      driver = "docker"
      config {
        image = "busybox"
        labels { team = "a" }
        mount {
          type   = "tmpfs"
          target = "/cache"
        }
      }
      resources { cores = 1 }
    }
  }
}
