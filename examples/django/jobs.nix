let
  app = "shop";
  secret.app = {
    provider = "nomad";
    path = "nomad/apps/${app}";
  };
  django = command: {
    inherit secret;
    driver = "docker";
    config = {
      build.context = ".";
      command = "sh";
      args = [
        "-c"
        "exec python3 -m ${command}"
      ];
    };
    resources.memory = 256;
    env = {
      PGHOST = "db.service.floe";
      PGUSER = "postgres";
      PGPASSWORD = "\${secret.app.DB_PASSWORD}";
      SECRET_KEY = "\${secret.app.SECRET_KEY}";
    };
  };
  check = {
    interval = "2s";
    timeout = "2s";
  };
in
{
  inherit app;

  job.db.group.db = {
    network.mode = "bridge";
    network.port.sql.to = 5432;
    service = {
      name = "db";
      port = "sql";
      check = check // {
        type = "tcp";
      };
    };
    backup = {
      database = "postgres";
      schedule = "@hourly";
      keep_hourly = 48;
      keep_daily = 14;
      keep_weekly = 8;
    };
    task.postgres = {
      inherit secret;
      driver = "docker";
      config = {
        image = "postgres:17";
        volume_driver = "local";
        volumes = [ "db:/var/lib/postgresql/data" ];
      };
      resources.memory = 512;
      resources.memory_max = 2048;
      env.POSTGRES_PASSWORD = "\${secret.app.DB_PASSWORD}";
    };
  };

  job.migrate = {
    type = "batch";
    depends_on.job = "db";
    group.migrate.task.django = django "django migrate";
  };

  job.shop = {
    depends_on.job = "migrate";
    update.max_error_rate = 5;
    update.max_success_drop = 50;
    group.web = {
      count = 2;
      network.mode = "bridge";
      network.port.http.to = 8000;
      service = {
        name = "shop";
        port = "http";
        hostnames = [ "shop.example.com" ];
        check = check // {
          type = "http";
          path = "/up";
        };
      };
      task.django = django "gunicorn -b :8000 'django.core.wsgi:get_wsgi_application()'";
    };
  };

  job.cleanup = {
    type = "batch";
    periodic.crons = [ "@daily" ];
    group.cleanup.task.django = django "django clearsessions";
  };
}
