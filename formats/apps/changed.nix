{
  app = {
    name = "wiki";
    image = "wiki:3";
    backup = false;
    postgres = 16;
    web = {
      command = "wiki serve";
      port = 8080;
      check = "/";
    };
    workers.gone = "wiki work";
  };
  job = {
    web = {
      update = null;
      group.web = {
        count = 5;
        depends_on.job = "search";
        service.check.interval = "10s";
        task.web = {
          config.args = [
            "-c"
            "exec wiki serve --verbose"
          ];
          env = {
            PGPORT = null;
            SEARCH = "search.service.floe";
          };
        };
      };
    };
    db.group.db.task.db.template = [
      {
        destination = "secrets/init/own.sql";
        data = "CREATE ROLE app LOGIN;";
      }
    ];
    gone = null;
    search.group.search.task.search = {
      driver = "docker";
      config.image = "search:1";
    };
  };
}
