job "example-batch" {
  type = "batch"
  parameterized {
    meta_optional = ["time"]
  }
  group "work" {
    task "work" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }
}
