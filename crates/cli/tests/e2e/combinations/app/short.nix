# The app in the short form.
pkgs:
with import ./parts.nix;
let
  sourceOf = name: if isPackage then { package = pkgs.${name}; } else { image = imageOf name; };
  server = sourceOf row.server;
in
{
  app =
    sourceOf row.client
    // {
      name = "shop";
      env = envOf row.release;
      web = {
        command = rows "site";
        port = 8000;
        count = 1;
      };
    }
    // when (row.writers == "cron") {
      crons.report = {
        schedule = everyFewSeconds;
        command = rows "cron";
      };
    }
    // when isPostgres {
      postgres =
        server // { version = builtins.fromJSON row.version; } // when (row.data == "replicated") { count = 3; };
    }
    // when (row.data == "mariadb") { mariadb = server // { inherit (row) version; }; }
    // when (!hasServer) { volumes.${row.volume} = "/data"; };

  job = {
    web = {
      update = quickly;
    }
    // when (needsDump && !hasServer) { group.web.backup = dump; };
  }
  // when hasServer {
    db.update = quickly;
    db.group.db.task.db.env = envOf row.release // locale;
  }
  // when (row.writers == "batch") {
    backfill = batchOf (loginOf "db.service.floe" "\${secret.app.DB_PASSWORD}") (
      when hasServer { secret.app.path = "nomad/apps/shop"; }
    );
  };
}
