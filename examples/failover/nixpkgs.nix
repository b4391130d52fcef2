# The group of jobs.nix with programs from nixpkgs. In an inventory: jobs = { pkgs, ... }: { db.group.db = import ./nixpkgs.nix pkgs; };
# Each node needs a host volume "db" that the task's user can write, and the job needs DB_PASSWORD in the variable nomad/jobs/db.
pkgs: {
  count = 3;
  failover.database = "postgres";
  network.mode = "bridge";
  network.port.sql.to = 5432;
  service = {
    name = "db";
    port = "sql";
  };
  volume.data = {
    type = "host";
    source = "db";
  };
  backup = {
    database = "postgres";
    schedule = "@daily";
    archive = true;
  };
  task.postgres = {
    driver = "nix";
    kill_signal = "SIGINT";
    config = {
      packages = map (package: "${package}") [
        pkgs.postgresql_17
        pkgs.patroni
        pkgs.pgbackrest
        pkgs.bash
        pkgs.coreutils
        pkgs.gnugrep
        pkgs.gnused
      ];
      command = "bash";
      args = [
        "-ec"
        ''
          if [ ! -s "$PGDATA/PG_VERSION" ]; then
            echo "$POSTGRES_PASSWORD" | initdb --username postgres --encoding UTF8 --auth scram-sha-256 --pwfile /dev/stdin
            echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
          fi
          exec postgres -h 0.0.0.0 -k /tmp "$@"
        ''
        # Patroni gets the settings after this word too.
        "postgres"
        "-c"
        "max_connections=200"
      ];
    };
    volume_mount = {
      volume = "data";
      destination = "/data";
    };
    resources.memory = 512;
    secret.db = {
      provider = "nomad";
      path = "nomad/jobs/db";
    };
    env = {
      PGDATA = "/data/postgres";
      PGHOST = "/tmp";
      POSTGRES_PASSWORD = "\${secret.db.DB_PASSWORD}";
    };
  };
}
