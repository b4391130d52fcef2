# What the routes share. The test writes row.json.
rec {
  row = builtins.fromJSON (builtins.readFile ./row.json);
  when = condition: set: if condition then set else { };

  isPackage = row.driver == "nix";
  isPostgres = row.data == "postgres" || row.data == "replicated";
  hasServer = isPostgres || row.data == "mariadb";
  port = if isPostgres then 5432 else 3306;
  imageOf = name: "docker-archive:/var/cache/floe-stack/db-${name}.tar";
  quickly.min_healthy_time = "1s";
  everyFewSeconds = "*/2 * * * * * *";

  rows = role: [
    "sh"
    "-c"
    (builtins.readFile ./rows.sh)
    "sh"
    role
  ];
  envOf = release: {
    DATA = row.data;
    RELEASE = toString release;
  };
  loginOf =
    host: password:
    when isPostgres {
      PGHOST = host;
      PGUSER = "app";
      PGPASSWORD = password;
    }
    // when (row.data == "mariadb") {
      MYSQL_HOST = host;
      MYSQL_PASSWORD = password;
    };
  password = "tiger";
  accounts =
    if isPostgres then
      {
        POSTGRES_USER = "app";
        POSTGRES_PASSWORD = password;
      }
    else
      {
        MARIADB_DATABASE = "app";
        MARIADB_USER = "app";
        MARIADB_PASSWORD = password;
        MARIADB_ROOT_PASSWORD = password;
      };
  # Where the official image keeps its data.
  imageData = if isPostgres then "/var/lib/postgresql/data" else "/var/lib/mysql";
  # nixpkgs' C library finds its locale by itself, and Debian's needs this.
  locale = when isPackage { LOCPATH = "${row.packages.${row.server}}/usr/lib/locale"; };

  # An upgrade needs a dump. All other rows leave their backups to floe.
  needsDump = row.action == "upgrade";
  dump =
    if row.data == "files" then
      {
        dump = [
          "sh"
          "-c"
          "cd /data && ls rows | tar -cC rows -T -"
        ];
        load = [
          "sh"
          "-c"
          "mkdir -p /data/rows && tar -xC /data/rows"
        ];
      }
    else
      { database = if isPostgres then "postgres" else row.data; };

  # A task with the programs of this image.
  taskOf =
    name: config:
    if isPackage then
      {
        driver = "nix";
        config = config // {
          packages = [ row.packages.${name} ];
        };
      }
    else
      {
        driver = "docker";
        config = config // {
          image = imageOf name;
        };
      };
  commandOf = words: {
    command = builtins.head words;
    args = builtins.tail words;
  };
  mountOf = target: options: {
    mount = [
      {
        type = "volume";
        source = row.volume;
        inherit target;
        volume_options = options // when isPackage { chown = true; };
      }
    ];
  };
  # Volumes with one writer have the default access mode.
  sharing = when (row.writers != "none") { access_mode = "single-node-multi-writer"; };
  writerOf =
    role: env:
    taskOf row.client (commandOf (rows role) // when (!hasServer) (mountOf "/data" sharing))
    // {
      inherit env;
    };
  # `task` is added to the job's task. The job does not change in an update.
  batchOf = login: task: {
    type = "batch";
    group.backfill = {
      network.mode = "bridge";
      task.backfill = writerOf "batch" (envOf 0 // login) // task;
    };
  };
}
