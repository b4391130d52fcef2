# The app as a Compose project, and a batch job that an operator starts beside it.
with import ./parts.nix;
let
  isReplicated = row.data == "replicated";
  # Compose puts the project's name before that of a volume.
  volume = builtins.substring (builtins.stringLength "shop_") (-1) row.volume;
  backup = when needsDump { backup = dump; };
in
{
  project = {
    name = "shop";
    x-floe = {
      app = "shop";
    }
    // when isReplicated { spread = true; };
    volumes.${volume} = { };
    services = {
      web = {
        image = imageOf row.client;
        restart = "always";
        command = map (builtins.replaceStrings [ "$" ] [ "$$" ]) (rows "site");
        environment = envOf row.release // loginOf "db" password;
      }
      // when (!hasServer) {
        volumes = [ "${volume}:/data" ];
        x-floe = backup;
      };
    }
    // when hasServer {
      db = {
        image = imageOf row.server;
        restart = "always";
        stop_grace_period = "30s";
        environment = accounts // envOf row.release;
        volumes = [ "${volume}:${imageData}" ];
        expose = [ port ];
        x-floe = backup // when isReplicated { failover = "postgres"; };
      }
      // when (row.writers == "batch" && !isReplicated) { ports = [ (toString port) ]; };
    };
  };
  backfill = {
    literal = true;
    job.backfill = batchOf (loginOf "shop-db.service.floe" password) { };
  };
}
