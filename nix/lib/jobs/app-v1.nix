# The expansion of the short form: the jobs of a valid app.
#
# The samples in formats/apps record what a file expands to. A change to a record needs a step in the changelog.
{ app, pkgs }:
let
  inherit (builtins)
    attrNames
    attrValues
    filter
    head
    isList
    mapAttrs
    ;
  when = condition: set: if condition then set else { };
  listIf = condition: item: if condition then [ item ] else [ ];
  toList = value: if isList value then value else [ value ];
  # toString would write false as nothing, and 0.1 as 0.100000.
  toText =
    value:
    if builtins.isBool value || builtins.isFloat value then builtins.toJSON value else toString value;
  secretOf = key: "\${secret.app.${key}}";
  variable = "nomad/apps/${app.name}";
  has = key: app ? ${key};
  # A volume without a block is backed up daily. Backups that a user has made by command do not expire.
  backupOf =
    block:
    if app.backup or true then
      { backup = block; }
    else
      {
        backup = {
          schedule = "manual";
          keep = "100y";
        };
      };

  # Jobs

  # A job of one group with one task, all of one name.
  jobOf =
    name:
    {
      job ? { },
      group ? { },
      task,
    }:
    job
    // {
      group.${name} = {
        network.mode = "bridge";
      }
      // group
      // {
        task.${name} = task;
      };
    };
  callersOf =
    own:
    when (own ? allow_from) { meta.floe_allow_from = builtins.concatStringsSep "," own.allow_from; };
  # The `stages` block of a job, with those of `keys` that the app sets.
  inStages =
    keys:
    let
      own = builtins.intersectAttrs keys (app.stages or { });
    in
    when (own != { }) { stages = own // when (own ? env) { env = mapAttrs (_: toText) own.env; }; };
  ofPrograms = {
    env = true;
    secrets = true;
  };
  listening = name: port: service: {
    network = {
      mode = "bridge";
      port.${name}.to = port;
    };
    service = service // {
      inherit name;
      port = name;
      check = {
        type = "tcp";
        interval = "2s";
        timeout = "2s";
      }
      // service.check or { };
    };
  };
  # A stated amount is the limit too, as in a job. Without one, a task may grow.
  resourcesOf =
    memory: reserved: limit:
    if memory != null then
      { inherit memory; }
    else
      {
        memory = reserved;
        memory_max = limit;
      };
  mountOf = options: source: target: {
    inherit source target;
    type = "volume";
    volume_options = options;
  };
  # The task of a set with `build`, `image` or `package`. `tools` are added to a package.
  taskOf =
    source: tools: config:
    if source ? package then
      {
        driver = "nix";
        kill_signal = "SIGTERM";
        config = config // {
          packages = map toString (toList source.package ++ tools);
        };
      }
    else
      {
        driver = "docker";
        config =
          config
          // (if source ? build then { build = buildOf source.build; } else { inherit (source) image; });
      };
  buildOf =
    build:
    { context = "."; } // build // when (build ? args) { args = mapAttrs (_: toText) build.args; };

  # Databases

  imageOr = name: own: { image = "${name}:${toString own.version}"; } // own;
  # A major version cannot read the files of another, so each has its own volume.
  volumeOf = name: version: name + builtins.replaceStrings [ "." ] [ "-" ] (toString version);
  # Only the job `db` can read the superuser's password.
  databaseSecrets = {
    admin = {
      path = "nomad/jobs/db";
      generate = [ "ADMIN_PASSWORD" ];
    };
  };
  withPassword = destination: data: {
    inherit destination;
    change_mode = "noop";
    data = "{{ with nomadVar \"${variable}\" }}${data}{{ end }}";
  };
  # The official images create accounts only on an empty volume. This script runs in each new instance and for each new password, so it also
  # completes an interrupted first start, and repairs the password that a restore has brought back.
  applying = script: {
    change_mode = "script";
    change_script = {
      command = "sh";
      args = [
        "-ec"
        script
      ];
      timeout = "1h";
      run_on_first_render = true;
    };
  };
  databaseOf =
    name: port: own: group: task:
    jobOf "db" {
      job = when (own ? upgrade_from) { upgrade_from = volumeOf name own.upgrade_from; };
      group =
        listening "db" port (callersOf own)
        // backupOf (
          {
            database = name;
            schedule = "@hourly";
            drill = "@weekly";
            keep_hourly = 48;
            keep_daily = 14;
            keep_weekly = 8;
          }
          // when (own.archive or false) { archive = true; }
        )
        // group;
      task = task // {
        secret = databaseSecrets;
        kill_timeout = "30s";
        resources = resourcesOf (own.memory or null) 512 2048;
      };
    };

  postgres =
    let
      own = app.postgres;
      isReplicated = own.count or 1 > 1;
      settings = builtins.concatMap (name: [
        "-c"
        "${name}=${toText own.settings.${name}}"
      ]) (attrNames (own.settings or { }));
      volume = volumeOf "postgres" own.version;
      ofImage = {
        # Parallel queries need more than a container's 64 MiB.
        shm_size = 268435456;
        volumes = [ "secrets/init:/docker-entrypoint-initdb.d" ];
        mount = [
          (mountOf { } volume (
            if own.version >= 18 then "/var/lib/postgresql" else "/var/lib/postgresql/data"
          ))
        ];
      }
      // when (settings != [ ]) { args = [ "postgres" ] ++ settings; };
      # Does what the official image's entrypoint does. The data directory appears only when it is complete.
      start = ''
        if [ ! -s "$PGDATA/PG_VERSION" ]; then
          new=$PGDATA.new
          rm -rf "$new"
          echo "$POSTGRES_PASSWORD" >/secrets/password
          initdb -D "$new" -U postgres -E UTF8 --locale C.UTF-8 --auth-local trust --auth-host scram-sha-256 --pwfile /secrets/password
          echo 'host all all all scram-sha-256' >>"$new/pg_hba.conf"
          pg_ctl -D "$new" -o '-c listen_addresses= -k /tmp' start
          psql -U postgres -v ON_ERROR_STOP=1 -f /secrets/init/app.sql
          pg_ctl -D "$new" stop
          mv -T "$new" "$PGDATA"
        fi
        exec postgres -h 0.0.0.0 -k /tmp "$@"
      '';
      accounts = ''
        SET log_statement = 'none';
        SET log_min_error_statement = 'panic';
        SELECT 'CREATE ROLE app LOGIN' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'app') \gexec
        ALTER ROLE app PASSWORD '{{ .DB_PASSWORD.Value | replaceAll "'" "'''" }}';
        SELECT 'CREATE DATABASE app OWNER app' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = 'app') \gexec
      '';
      # The entrypoint's own first server has no TCP port. A standby gets the accounts from its primary.
      setUp = ''
        sql() { psql -U postgres -qAt -v ON_ERROR_STOP=1 "$@"; }
        admit() {
          [ "$(sql -c "SELECT count(*) FROM pg_roles WHERE rolname = 'app'")" = 0 ] || return 0
          grep -q '^host all all all ' "$PGDATA/pg_hba.conf" || echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
          sql -c 'SELECT pg_reload_conf()'
        }
        pg_isready --version
        until pg_isready -q -h 127.0.0.1 &&
          case $(sql -c 'SELECT pg_is_in_recovery(), EXISTS (SELECT FROM pg_stat_wal_receiver)') in
            'f|f') admit && sql -f /secrets/init/app.sql ;;
            't|t') ;;
            *) false ;;
          esac
        do sleep 1; done
      '';
      ofPackage = {
        command = "bash";
        args = [
          "-ec"
          start
          "postgres"
        ]
        ++ settings;
        mount = [ (mountOf { chown = true; } volume "/data") ];
      };
      tools = [
        pkgs.bash
        pkgs.coreutils
        pkgs.gnugrep
        pkgs.gnused
      ]
      ++ listIf isReplicated pkgs.patroni
      ++ listIf (own.archive or false) pkgs.pgbackrest;
    in
    databaseOf "postgres" 5432 own
      (when isReplicated {
        inherit (own) count;
        failover = {
          database = "postgres";
        }
        // when (own ? slots) {
          slot = mapAttrs (_: plugin: {
            inherit plugin;
            database = "app";
          }) own.slots;
        };
      })
      (
        taskOf (imageOr "postgres" own) tools (if own ? package then ofPackage else ofImage)
        // when (own ? package) { kill_signal = "SIGINT"; }
        // {
          env = {
            POSTGRES_PASSWORD = "\${secret.admin.ADMIN_PASSWORD}";
          }
          // when (own ? package) {
            PGDATA = "/data/postgres";
            PGHOST = "/tmp";
          };
          template = [ (withPassword "secrets/init/app.sql" accounts // applying setUp) ];
        }
      );

  mariadb =
    let
      own = app.mariadb;
      accounts = ''
        SET sql_mode = 'NO_BACKSLASH_ESCAPES';
        CREATE DATABASE IF NOT EXISTS app;
        GRANT ALL ON app.* TO app IDENTIFIED BY '{{ .DB_PASSWORD.Value | replaceAll "'" "'''" }}';
      '';
      # After an interrupted first start, root has no password yet.
      setUp = ''
        mariadb-admin --version
        until mariadb-admin ping -h 127.0.0.1 >/dev/null 2>&1; do sleep 1; done
        export MYSQL_PWD="$MARIADB_ROOT_PASSWORD"
        mariadb -u root -e 'DO 0' || MYSQL_PWD= mariadb -u root -e "ALTER USER root@localhost IDENTIFIED BY '$MYSQL_PWD'"
        mariadb -u root </secrets/app.sql
      '';
    in
    databaseOf "mariadb" 3306 own { } (
      taskOf (imageOr "mariadb" own) [ ] {
        mount = [ (mountOf { } (volumeOf "mariadb" own.version) "/var/lib/mysql") ];
      }
      // {
        env = {
          MARIADB_AUTO_UPGRADE = "1";
          MARIADB_DATABASE = "app";
          MARIADB_USER = "app";
          MARIADB_PASSWORD_FILE = "/secrets/password";
          MARIADB_ROOT_PASSWORD = "\${secret.admin.ADMIN_PASSWORD}";
        };
        template = [
          (withPassword "secrets/password" "{{ .DB_PASSWORD }}")
          (withPassword "secrets/app.sql" accounts // applying setUp)
        ];
      }
    );

  redis =
    let
      # The files of the log can be copied while they are only appended to.
      rewriteAt = percent: [
        "redis-cli"
        "config"
        "set"
        "auto-aof-rewrite-percentage"
        percent
      ];
    in
    jobOf "redis" {
      job = inStages { copy_redis = true; };
      group =
        listening "redis" 6379 (callersOf app.redis)
        // backupOf (
          fileBackups
          // {
            before = rewriteAt "0";
            after = rewriteAt "100";
          }
        );
      task =
        taskOf (imageOr "redis" app.redis) [ ] {
          args = [
            "redis-server"
            "--dir"
            "/data"
            "--appendonly"
            "yes"
            "--requirepass"
            (secretOf "REDIS_PASSWORD")
          ];
          mount = [ (mountOf { } "redis" "/data") ];
        }
        // {
          secret.app = {
            path = variable;
            generate = [ "REDIS_PASSWORD" ];
          };
          env.REDISCLI_AUTH = secretOf "REDIS_PASSWORD";
          kill_timeout = "30s";
          resources = resourcesOf (app.redis.memory or null) 128 1024;
        };
    };

  # The app's own programs

  fileBackups = {
    schedule = "@daily";
    consistency = "live";
    keep_daily = 14;
    keep_weekly = 8;
  };
  secrets = app.secrets or { };
  volumes = app.volumes or { };
  workers = app.workers or { };
  hasDatabase = has "postgres" || has "mariadb";
  generated =
    filter (key: secrets.${key} == "random") (attrNames secrets)
    ++ listIf hasDatabase "DB_PASSWORD"
    ++ listIf (has "redis") "REDIS_PASSWORD";
  password = secretOf "DB_PASSWORD";
  exact = filter (name: builtins.substring 0 1 name != "*") (app.web.hostnames or [ ]);
  envOf = {
    postgres = {
      DATABASE_URL = "postgresql://app:${password}@db.service.floe:5432/app?sslmode=disable";
      PGHOST = "db.service.floe";
      PGPORT = "5432";
      PGUSER = "app";
      PGPASSWORD = password;
      PGDATABASE = "app";
    };
    mariadb = {
      DATABASE_URL = "mysql://app:${password}@db.service.floe:3306/app";
      MYSQL_HOST = "db.service.floe";
      MYSQL_PORT = "3306";
      MYSQL_USER = "app";
      MYSQL_PASSWORD = password;
      MYSQL_DATABASE = "app";
    };
    redis.REDIS_URL = "redis://:${secretOf "REDIS_PASSWORD"}@redis.service.floe:6379/0";
  };
  # The variables of a process, by the key that gives them. Later ones win.
  envLayers =
    key: own:
    let
      layer =
        keyOf:
        mapAttrs (
          name: value: {
            key = keyOf name;
            value = toText value;
          }
        );
    in
    map (server: layer (_: server) envOf.${server}) (filter has (attrNames envOf))
    ++ [
      # A deploy to a stage replaces both.
      (layer (_: "name") { FLOE_STAGE = ""; })
      (layer (_: "web.hostnames") (when (exact != [ ]) { FLOE_APP_URL = "https://${head exact}"; }))
      (layer (_: "web.port") (when (own ? port) { PORT = own.port; }))
      (layer (name: "secrets.${name}") (mapAttrs (name: _: secretOf name) secrets))
      (layer (name: "env.${name}") (app.env or { }))
      (layer (name: "${key}.env.${name}") (own.env or { }))
    ];
  variablesOf = key: own: builtins.foldl' (all: layer: all // layer) { } (envLayers key own);

  commandOf =
    command:
    if isList command then
      {
        command = toString (head command);
        args = map toString (builtins.tail command);
      }
    else
      {
        command = "sh";
        args = [
          "-c"
          (import ./app-v1-exec.nix command)
        ];
      };
  processOf =
    key: own:
    taskOf app [ pkgs.bash pkgs.cacert ] (
      # As PID 1, many programs ignore the stop signal.
      when (own ? command) (commandOf own.command // when (!has "package") { init = true; })
      // when (volumes != { }) {
        mount = attrValues (
          mapAttrs (mountOf {
            access_mode = "single-node-multi-writer";
            chown = true;
          }) volumes
        );
      }
    )
    // when (secrets != { } || generated != [ ]) {
      secret.app = {
        path = variable;
        generate = generated;
      };
    }
    // {
      env = mapAttrs (_: found: found.value) (variablesOf key own);
      kill_timeout = "30s";
      resources = resourcesOf (own.memory or app.memory or null) 256 1024;
    };

  after = jobs: when (jobs != [ ]) { depends_on = map (job: { inherit job; }) jobs; };
  servers = listIf hasDatabase "db" ++ listIf (has "redis") "redis";
  # A migration that has run is not repeated, so it does not wait for a database that starts again.
  afterMigration = after (listIf (has "migrate") "migrate" ++ servers);
  # One job backs up the volumes that all share.
  backupIn =
    name:
    when (volumes != { } && name == (if has "web" then "web" else head (attrNames workers))) (
      backupOf fileBackups
    );

  web =
    let
      own = app.web;
      isExclusive = own.exclusive or false;
      hostnames = own.hostnames or [ ];
      # Frameworks refuse an unknown host, and redirect a request that did not come by HTTPS.
      header = {
        Host = [ (head exact) ];
        X-Forwarded-Proto = [ "https" ];
      };
      check = {
        type = "http";
        path = own.check;
      }
      // when (exact != [ ]) { inherit header; };
    in
    jobOf "web" {
      job =
        afterMigration
        // inStages (ofPrograms // { public = true; })
        // {
          update = {
            auto_revert = true;
          }
          // when isExclusive { order = "stop_first"; }
          // when (hostnames != [ ]) {
            max_error_rate = 5;
            max_success_drop = 50;
          };
        };
      group =
        listening "web" own.port (
          when (hostnames != [ ]) { inherit hostnames; }
          // when (own ? check) { inherit check; }
          // callersOf own
        )
        // backupIn "web"
        // when isExclusive {
          scaling = {
            min = 0;
            max = 1;
          };
        }
        // {
          count = own.count or (if isExclusive then 1 else 2);
        };
      task = processOf "web" own;
    };
  worker =
    name: own:
    jobOf name {
      job = afterMigration // inStages ofPrograms // { update.auto_revert = true; };
      group = backupIn name // {
        count = own.count or 1;
      };
      task = processOf "workers.${name}" own;
    };
  cron =
    name: own:
    jobOf name {
      job = inStages (ofPrograms // { crons = true; }) // {
        type = "batch";
        periodic = {
          crons = [ own.schedule ];
          prohibit_overlap = true;
        }
        // when (own ? time_zone) { inherit (own) time_zone; };
      };
      task = processOf "crons.${name}" own;
    };
  migrate = jobOf "migrate" {
    job = after servers // inStages ofPrograms // { type = "batch"; };
    task = processOf "migrate" app.migrate;
  };

  # Origins

  sourceOf =
    set:
    if set ? build then
      "build"
    else if set ? package then
      "package"
    else if set ? image then
      "image"
    else
      "version";
  # `keys` has the keys that are not simply below `key`.
  ofProcess = key: own: {
    key = "app.${key}";
    keys = {
      image = "app.${sourceOf app}";
      mount = "app.volumes";
    }
    // when (!(own ? memory) && has "memory") { memory = "app.memory"; };
    env = mapAttrs (_: found: "app.${found.key}") (variablesOf key own);
  };
  ofServer = key: {
    key = "app.${key}";
    keys = {
      image = "app.${key}.${sourceOf app.${key}}";
      mount = "app.${key}.version";
      command = "app.${key}.settings";
    };
  };
in
{
  jobs =
    mapAttrs worker workers
    // mapAttrs cron (app.crons or { })
    // when (has "web") { inherit web; }
    // when (has "migrate") { inherit migrate; }
    // when (has "postgres") { db = postgres; }
    // when (has "mariadb") { db = mariadb; }
    // when (has "redis") { inherit redis; };
  origins =
    mapAttrs (name: ofProcess "workers.${name}") workers
    // mapAttrs (name: ofProcess "crons.${name}") (app.crons or { })
    // when (has "web") { web = ofProcess "web" app.web; }
    // when (has "migrate") { migrate = ofProcess "migrate" app.migrate; }
    // when (has "postgres") { db = ofServer "postgres"; }
    // when (has "mariadb") { db = ofServer "mariadb"; }
    // when (has "redis") { redis = ofServer "redis"; };
}
