# Expands an app in the short form to ordinary jobs. Nix and floe's own evaluator both run this file, so it uses only builtins.
let
  inherit (builtins)
    attrNames
    concatMap
    concatStringsSep
    elem
    filter
    head
    length
    mapAttrs
    ;
  keys = import ./app-keys.nix;
  inherit (keys) isSet;

  error = path: message: {
    inherit message;
    path = [ "app" ] ++ path;
  };
  errorIf =
    condition: path: message:
    if condition then [ (error path message) ] else [ ];
  sourcesOf =
    set:
    filter (key: set ? ${key}) [
      "build"
      "image"
      "package"
    ];
  namesOf = app: key: attrNames (app.${key} or { });
  serversOf =
    app:
    filter (key: app ? ${key}) [
      "postgres"
      "mariadb"
      "redis"
    ];

  oneSource =
    path: set:
    errorIf (length (sourcesOf set) > 1) (
      path ++ [ (head (sourcesOf set)) ]
    ) "${concatStringsSep " and " (sourcesOf set)} exclude each other: keep one";

  sourceErrors =
    app:
    oneSource [ ] app
    ++ errorIf (
      sourcesOf app == [ ]
    ) [ ] "build, image or package is missing: write for example build = \".\""
    ++ errorIf (app ? package && app ? web && !(app.web ? command)) [
      "web"
    ] "command is missing: a package has no default one"
    ++ errorIf (
      !(app ? web || app ? migrate) && namesOf app "workers" ++ namesOf app "crons" == [ ]
    ) [ ] "it runs nothing: add web, workers or crons";

  # These names are taken even in an app without such a job, which could otherwise not gain one.
  nameErrors =
    app:
    let
      taken = {
        db = "the database";
        migrate = "the migration";
        redis = "Redis";
        web = "the site";
      };
      ofJobs =
        key:
        concatMap (
          name:
          errorIf (taken ? ${name}) [ key name ] "the job of ${taken.${name}} has this name: choose another"
        ) (namesOf app key);
      ofCron =
        name: errorIf (app ? workers.${name}) [ "crons" name ] "a worker has this name: choose another";
      ofVolume =
        name:
        errorIf (builtins.match "redis|(postgres|mariadb)[0-9][0-9-]*" name != null) [
          "volumes"
          name
        ] "the volume of a database has this name: choose another"
        ++ errorIf (builtins.match "/(alloc|local|secrets)" app.volumes.${name} != null) [
          "volumes"
          name
        ] "each task has a directory of floe's there: choose another path"
        ++ concatMap (
          other:
          errorIf (other < name && app.volumes.${other} == app.volumes.${name}) [
            "volumes"
            name
          ] "volumes.${other} has this path too"
        ) (namesOf app "volumes");
      ofSecret =
        name:
        errorIf (app ? env.${name}) [ "secrets" name ] "env has this name too: keep one"
        ++ errorIf (
          name == "DB_PASSWORD" && (app ? postgres || app ? mariadb)
          || name == "REDIS_PASSWORD" && app ? redis
        ) [ "secrets" name ] "floe generates this password for the database: choose another name";
    in
    ofJobs "workers"
    ++ ofJobs "crons"
    ++ concatMap ofCron (namesOf app "crons")
    ++ concatMap ofVolume (namesOf app "volumes")
    ++ concatMap ofSecret (namesOf app "secrets")
    ++ concatMap (
      name: errorIf (!(app ? secrets.${name})) [ "stages" "secrets" name ] "secrets lacks this name"
    ) (attrNames (app.stages.secrets or { }));

  dataErrors =
    app:
    let
      postgres = app.postgres or { };
      needs =
        key: isUsed: program:
        errorIf (isUsed && sourcesOf postgres == [ ]) [
          "postgres"
          key
        ] "this needs ${program}, which the official image lacks: add image, build or package to postgres";
      isEarlier = one: other: builtins.compareVersions (toString one) (toString other) < 0;
      fixed =
        name:
        errorIf (postgres ? settings.${name}) [
          "postgres"
          "settings"
          name
        ] "the app's variables and floe's checks depend on the default: remove it";
      toList = value: if builtins.isList value then value else [ value ];
      # The volume has the version in its name, and pkgs.postgresql moves on with nixpkgs. Another major version cannot read the files.
      ofPackage =
        package:
        let
          found = builtins.match "(.*/[0-9a-z]{32}-)?postgresql(-and-plugins)?-([0-9]+)([^0-9].*)?" (
            package.name or (toString package)
          );
          major = builtins.elemAt found 2;
          stated = toString postgres.version;
        in
        errorIf (found != null && major != stated) [
          "postgres"
          "package"
        ] "the package has PostgreSQL ${major}, but version is ${stated}: use pkgs.postgresql_${stated}";
      ofServer =
        key:
        let
          own = app.${key};
        in
        oneSource [ key ] own
        ++ errorIf (own ? upgrade_from && !isEarlier own.upgrade_from own.version) [
          key
          "upgrade_from"
        ] "it is not below the present version: name the earlier one"
        ++ errorIf (own ? upgrade_from && !(app.backup or true)) [
          key
          "upgrade_from"
        ] "an upgrade goes through a backup: remove backup = false";
    in
    errorIf (app ? postgres && app ? mariadb) [
      "mariadb"
    ] "an app has one database: remove postgres or mariadb"
    ++ concatMap ofServer (serversOf app)
    ++ concatMap fixed [
      "listen_addresses"
      "port"
    ]
    ++ concatMap ofPackage (if postgres ? package then toList postgres.package else [ ])
    ++ errorIf (app.web.exclusive or false && app.web.count or 1 > 1) [
      "web"
      "count"
    ] "an exclusive site has one instance: remove count or exclusive"
    ++ needs "count" (postgres.count or 1 > 1) "Patroni"
    ++ needs "archive" (postgres.archive or false) "pgBackRest"
    ++ errorIf (postgres ? slots && postgres.count or 1 == 1) [
      "postgres"
      "slots"
    ] "a single instance keeps every slot that you create: remove slots, or set count = 3"
    ++ errorIf (postgres.archive or false && !(app.backup or true)) [
      "postgres"
      "archive"
    ] "an archive is a backup: remove backup = false"
    # The run of a periodic job can neither keep a volume on its node nor back it up.
    ++ errorIf (namesOf app "volumes" != [ ] && !(app ? web) && namesOf app "workers" == [ ]) [
      "volumes"
    ] "volumes need web or a worker";

  # Sets of the module system, such as those of mkIf, have their own rules.
  isPlainSet = value: isSet value && !(value ? _type);
  # The generated fields that the file's own `job` leaves in force.
  without =
    generated: own:
    let
      isReplaced =
        name:
        own ? ${name}
        && !(own.${name} ? _type || builtins.isFunction own.${name})
        && !(isSet generated.${name} && isSet own.${name});
    in
    mapAttrs (
      name: value:
      if isSet value && isPlainSet (own.${name} or null) then without value own.${name} else value
    ) (removeAttrs generated (filter isReplaced (attrNames generated)));
  union =
    generated: own:
    generated
    // mapAttrs (name: value: if generated ? ${name} then union generated.${name} value else value) own;
in
rec {
  # Whether the value of `app` is the short form. Otherwise it is the app's name, or a job that is called "app".
  isShortForm =
    app:
    isPlainSet app
    && !builtins.any (
      key:
      elem key [
        "group"
        "task"
        "dynamic"
      ]
    ) (attrNames app);

  inherit without;

  # Returns `errors`, and for an app without any: its `name`, its `jobs`, and in `origins` the keys from which each job comes.
  expand =
    {
      app,
      # Only an app with a package needs it.
      pkgs ? throw "app: a package needs the argument `pkgs'",
    }:
    let
      valid = keys.normalize app;
      ofKeys = keys.errors app;
    in
    import ./app-v1.nix {
      inherit pkgs;
      app = valid;
    }
    // {
      inherit (app) name;
      errors =
        if ofKeys != [ ] then ofKeys else sourceErrors valid ++ nameErrors valid ++ dataErrors valid;
    };

  # For floe's own evaluator: a plain file in the long form, or the errors, or null if it is not in the short form.
  expandFile =
    file:
    let
      expanded = expand { inherit (file) app; };
      own = if file.job or null == null then { } else file.job;
      errors =
        expanded.errors
        ++ (
          if isSet own then
            [ ]
          else
            [
              {
                path = [ "job" ];
                message = "expected a set of jobs by name";
              }
            ]
        );
    in
    if !isShortForm file.app then
      null
    else if errors != [ ] then
      { inherit errors; }
    else
      {
        file = file // {
          app = expanded.name;
          job = union (without expanded.jobs own) own;
        };
        origins = markChanged expanded.origins (attrNames own);
      };

  # A plan shows a job that the file changes in the terms of the long form.
  markChanged =
    origins: changed: mapAttrs (name: origin: origin // { isChanged = elem name changed; }) origins;
}
