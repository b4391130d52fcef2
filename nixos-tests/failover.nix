# Three hosts with PostgreSQL under Patroni, and a writer on each. `kernel` has another initrd.
{ cluster, ... }:
let
  task = volume: script: {
    driver = "docker";
    user = "postgres";
    kill_signal = "SIGINT";
    config = {
      image = "docker-archive:/var/cache/floe-stack/db-patroni17.tar";
      command = "/bin/sh";
      args = [
        "-ec"
        script
      ];
    };
    volume_mount = {
      inherit volume;
      destination = "/${volume}";
    };
  };
  host = address: {
    inherit address;
    role = "both";
  };
  generation = {
    hosts = {
      one = host "192.168.1.2";
      three = host "192.168.1.3";
      two = host "192.168.1.4";
    };
    jobs.db.group.db = {
      count = 3;
      failover.database = "postgres";
      network = {
        mode = "bridge";
        port.sql.to = 5432;
      };
      service = {
        name = "db";
        port = "sql";
      };
      volume.db = {
        type = "host";
        source = "db";
      };
      update.min_healthy_time = "1s";
      task.postgres =
        task "db" ''
          if [ ! -s /db/pg/PG_VERSION ]; then
            initdb --auth=trust
            echo 'host all postgres all trust' >>/db/pg/pg_hba.conf
          fi
          exec postgres -h 0.0.0.0 -k /tmp
        ''
        // {
          env = {
            PGDATA = "/db/pg";
            PGHOST = "/tmp";
          };
          resources.memory = 256;
        };
    };
    jobs.writer = {
      type = "system";
      group.writer = {
        network.mode = "bridge";
        volume.acks = {
          type = "host";
          source = "acks";
        };
        task.writer =
          task "acks" ''
            trap exit INT
            while sleep 0.5; do
              row=$(cat /proc/sys/kernel/random/uuid)
              ! psql -q -h db.service.floe -c "INSERT INTO t VALUES ('$row')" || echo "$(date +%s) $row" >>/acks/log
            done
          ''
          // {
            resources.memory = 32;
          };
      };
    };
  };
in
import ./deployed.nix {
  inherit cluster;
  generations = {
    first = generation;
    kernel = generation;
  };
  module =
    {
      config,
      lib,
      pkgs,
      ...
    }:
    let
      # What crates/cli/tests/e2e/databases/images builds from Debian packages.
      image = pkgs.dockerTools.buildImage {
        name = "patroni";
        copyToRoot = [ pkgs.busybox ];
        extraCommands = ''
          mkdir -p etc
          mkdir -m 1777 tmp
          echo 'postgres:x:999:999::/tmp:/bin/sh' >etc/passwd
          echo 'postgres:x:999:' >etc/group
        '';
        config.Env = [ "PATH=${pkgs.postgresql}/bin:${pkgs.patroni}/bin:/bin" ];
      };
    in
    {
      virtualisation.useBootLoader = true;
      boot.initrd.availableKernelModules = lib.optional (config.declaration == "kernel") "dummy";
      services.floe.client.hostVolumes = {
        db.path = "/srv/db";
        acks.path = "/srv/acks";
      };
      services.floe.settings.client.images.sources = [
        "/nix/store"
        "/var/cache/floe-stack"
      ];
      systemd.tmpfiles.rules = [
        "d /srv/db 0700 999 999 -"
        "d /srv/acks 0700 999 999 -"
        "L+ /var/cache/floe-stack/db-patroni17.tar - - - - ${image}"
      ];
    };
}
