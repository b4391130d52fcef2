job "example" {
  datacenters = ["dc1"]
  group "cache" {
    task "redis" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args = ["-c", "trap true USR1; echo up; while true; do sleep 1; done"]
      }
    }
  }
}
