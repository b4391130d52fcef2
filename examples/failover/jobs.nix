# PostgreSQL on three nodes, from the official image. See docs/reference/failover.md.
#   floe var set nomad/apps/shop DB_PASSWORD=-
#   floe deploy
{
  app = "shop";

  job.db.group.db = {
    count = 3;
    failover.database = "postgres";
    network.mode = "bridge";
    network.port.sql.to = 5432;
    service = {
      name = "db";
      port = "sql";
    };
    backup = {
      database = "postgres";
      schedule = "@daily";
      # Needs a store for archives in the inventory.
      archive = true;
    };
    task.postgres = {
      driver = "docker";
      config = {
        build.context = ".";
        volume_driver = "local";
        volumes = [ "db:/var/lib/postgresql/data" ];
      };
      resources.memory = 512;
      resources.memory_max = 2048;
      secret.app = {
        provider = "nomad";
        path = "nomad/apps/shop";
      };
      env.POSTGRES_PASSWORD = "\${secret.app.DB_PASSWORD}";
    };
  };
}
