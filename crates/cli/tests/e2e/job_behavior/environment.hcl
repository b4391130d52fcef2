variable "mode" {}

job "env" {
  type = "batch"
  meta = { "team-name" = "blue", "a.b" = "dotted", where = "${node.datacenter}", empty = "" }
  group "g" {
    restart { attempts = 0 }
    network {
      mode = var.mode
      port "web-ui" {
        static = 8403
        to     = 80
      }
      port "plain" { static = 8404 }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/usr/bin/env"
        args = [
          "T_ARG_ESCAPED=$$${x} $$${y:-fallback} $$${NOMAD_DC} %%%{http_code} $$ 100%%",
          "T_ARG_NAMES=$${NOMAD_DC} ${NOMAD_PORT_web_ui} ${node.attr.kernel.name} ${env["NOMAD_META_a.b"]} ${env.NOMAD_DC}",
        ]
      }
      env {
        T_DASHED  = "${NOMAD_PORT_web-ui} ${NOMAD_ADDR_web-ui} ${NOMAD_HOST_ADDR_web-ui} ${NOMAD_META_team-name}"
        T_ESCAPED = "$$${x} $$${NOMAD_DC} $${NOMAD_DC} %%%{x}"
        T_NODE    = "${node.region} ${node.pool} [${node.class}] ${attr.kernel.name} ${attr.unique.network.ip-address}"
        T_UNKNOWN = "${meta.missing} ${MISSING}"
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
