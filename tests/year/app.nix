# A database, a migration that appends the release to it, and a site that shows its own release and the database.
{
  release ? "",
  suffix ? "",
  migration ? "",
}:
let
  app = "APP";
  task = tag: script: {
    driver = "docker";
    kill_signal = "SIGKILL";
    resources.cpu = 10;
    resources.memory = 32;
    secret.app = {
      provider = "nomad";
      path = "nomad/apps/${app}";
    };
    env.SECRET = "\${secret.app.SECRET}";
    config = {
      image = "images.floe/site:${tag}";
      command = "/bin/sh";
      args = [
        "-c"
        script
      ];
    }
    // (
      if tag == "db" then
        {
          volume_driver = "local";
          volumes = [ "db:/www/data" ];
        }
      else
        { }
    );
  };
  server = tag: service: {
    update.min_healthy_time = "1ms";
    network.mode = "bridge";
    network.port.http.to = 8000;
    service = service // {
      port = "http";
      check = {
        type = "tcp";
        interval = "1s";
        timeout = "1s";
      };
    };
    task.httpd = task tag "exec httpd -f -v -p 8000 -h /www";
  };
  # Only one app has the daily work, which keeps a day short.
  onlyShop = attributes: if app == "shop" then attributes else { };
in
{
  inherit app;
  job = {
    "db${suffix}".group.db = server "db" { name = "db"; } // onlyShop { backup.schedule = "@daily"; };
    migrate = {
      type = "batch";
      depends_on.job = "db${suffix}";
      group.migrate.task.migrate = task release migration;
    };
    "web${suffix}" = {
      depends_on.job = "migrate";
      group.web = server release {
        name = "web";
        hostnames = [ "${app}.example.com" ];
      };
    };
  }
  // onlyShop {
    nightly = {
      type = "batch";
      periodic.crons = [ "@daily" ];
      group.nightly.task.nightly = task release "cat /release";
    };
  };
}
