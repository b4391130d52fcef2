# PostgreSQL, with its data on a host volume. Replacements stay on the node that has the data.
job "db" {
  update {
    min_healthy_time = "1s"
  }

  group "db" {
    network {
      port "sql" {
        to = 5432
      }
    }

    volume "data" {
      type        = "host"
      source      = "db"
      access_mode = "single-node-single-writer"
    }

    service {
      name     = "db"
      port     = "sql"
      provider = "nomad"

      check {
        type     = "tcp"
        interval = "2s"
        timeout  = "2s"
      }
    }

    task "postgres" {
      driver      = "docker"
      kill_signal = "SIGINT"

      config {
        image   = "docker-archive:/var/cache/floe-stack/postgres.tar"
        command = "/bin/sh"
        args    = ["-e", "/local/start.sh"]
        ports   = ["sql"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      template {
        destination = "secrets/password"
        data        = "{{ with nomadVar \"nomad/jobs\" }}{{ .db_password }}{{ end }}"
      }

      template {
        destination = "local/start.sh"
        data        = <<-EOT
          if [ ! -d /data/pg ]; then
            rm -rf /data/new
            initdb -D /data/new --encoding=UTF8 --auth=scram-sha-256 --pwfile=/secrets/password
            echo 'host all all all scram-sha-256' >>/data/new/pg_hba.conf
            mv /data/new /data/pg
          fi
          exec postgres -D /data/pg -h 0.0.0.0 -k /tmp
        EOT
      }

      resources {
        cpu    = 500
        memory = 256
      }
    }
  }
}
