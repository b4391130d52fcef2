{
  app = {
    name = "miniflux";
    image = "docker-archive:/var/cache/floe-stack/app-miniflux-1.tar";
    secrets.ADMIN_PASSWORD = "random";
    postgres = {
      version = 17;
      image = "docker-archive:/var/cache/floe-stack/db-postgres17.tar";
    };
    migrate = {
      command = "miniflux -run-cleanup-tasks && psql -v ON_ERROR_STOP=1 -f /app/local.sql";
      env.RUN_MIGRATIONS = "1";
      env.CREATE_ADMIN = "1";
      env.ADMIN_USERNAME = "admin";
    };
    web = {
      port = 8080;
      check = "/healthcheck";
      hostnames = [ "miniflux.internal" ];
    };
  };
  job.web.update.min_healthy_time = "1s";
}
