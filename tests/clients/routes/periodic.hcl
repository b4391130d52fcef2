job "periodic" {
  type = "batch"
  periodic { crons = ["@yearly"] }
  group "g" {
    task "t" {
      driver = "exec"
      config { command = "/bin/true" }
    }
  }
}
