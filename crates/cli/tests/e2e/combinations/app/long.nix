# The app in the long form, which is also the declared one.
with import ./parts.nix;
let
  login = loginOf "db.service.floe" password;
  listening = name: port: {
    network = {
      mode = "bridge";
      port.${name}.to = port;
    };
    service = {
      inherit name;
      port = name;
      check = {
        type = "tcp";
        interval = "1s";
        timeout = "2s";
      };
    };
  };
  # The fields of the job and the group that have the volume.
  upgrade = when (row.route == "declared" && row.volume != row.firstVolume) {
    upgrade_from = row.firstVolume;
  };
  backup = when needsDump { backup = dump; };

  ofImage = taskOf row.server (mountOf imageData { }) // {
    env = accounts // envOf row.release;
  };
  ofPackage =
    taskOf row.server (
      mountOf "/data" { }
      // commandOf [
        "sh"
        "-ec"
        (builtins.readFile ./server.sh)
        "sh"
        row.packages.${row.server}
      ]
    )
    // {
      kill_signal = if isPostgres then "SIGINT" else "SIGTERM";
      env =
        accounts
        // envOf row.release
        // locale
        // (
          if isPostgres then
            {
              PGDATA = "/data/postgres";
              PGHOST = "/tmp";
            }
          else
            { MYSQL_UNIX_PORT = "/tmp/mysql.sock"; }
        );
    };
in
{
  app = "shop";
  job = {
    web = when (!hasServer) upgrade // {
      update = quickly;
      group.web =
        listening "web" 8000
        // when (!hasServer) backup
        // {
          task.web = writerOf "site" (envOf row.release // login);
        };
    };
  }
  // when hasServer {
    db = upgrade // {
      update = quickly;
      group.db =
        listening "db" port
        // backup
        // when (row.data == "replicated") {
          count = 3;
          failover.database = "postgres";
        }
        // {
          task.db = (if isPackage then ofPackage else ofImage) // {
            resources.memory = 512;
            kill_timeout = "30s";
          };
        };
    };
  }
  // when (row.writers == "cron") {
    report = {
      type = "batch";
      periodic = {
        crons = [ everyFewSeconds ];
        prohibit_overlap = true;
      };
      group.report = {
        network.mode = "bridge";
        task.report = writerOf "cron" (envOf row.release // login);
      };
    };
  }
  // when (row.writers == "batch") { backfill = batchOf login { }; };
}
