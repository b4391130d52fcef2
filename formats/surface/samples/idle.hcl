variable "edition" {
  default = "1"
}

job "idle" {
  meta {
    edition = var.edition
  }

  group "g" {
    count = 0

    scaling {
      min = 0
      max = 2
    }

    task "t" {
      driver = "exec"

      config {
        command = "/bin/true"
      }
    }
  }
}
