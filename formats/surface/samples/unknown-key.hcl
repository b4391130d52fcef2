variable "driver" {}

job "unknown-key" {
  task "t" {
    driver = var.driver

    config {
      no_such_key = 1
    }
  }
}
