# A counter that survives its job: it needs a node with a volume, as in the agent's configuration
#
#   client {
#     host_volume "counter" {
#       path = "/srv/counter" # writable for nobody (65534), as who exec tasks run
#     }
#   }
#
job "counter" {
  type = "batch"

  group "count" {
    volume "kept" {
      type   = "host"
      source = "counter"
    }

    ephemeral_disk {
      size = 50
    }

    task "count" {
      driver = "exec"

      resources {
        memory = 32
      }

      config {
        command = "/bin/sh"
        args    = ["-c", "echo $(( $(cat /kept/count 2>/dev/null || echo 0) + 1 )) > /kept/count && cat /kept/count"]
      }

      volume_mount {
        volume      = "kept"
        destination = "/kept"
      }

      logs {
        max_files     = 2
        max_file_size = 1
      }
    }
  }
}
