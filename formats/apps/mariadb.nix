{
  app = {
    name = "forum";
    version = 1;
    build = {
      context = "server";
      dockerfile = "Containerfile";
      target = "production";
      args.JOBS = 4;
      secrets.npmrc = "npmrc.secret";
    };
    env = {
      DEBUG = false;
      DB_PASS = "\${secret.app.DB_PASSWORD}";
      THREADS = 4;
    };
    memory = 700;
    secrets.MAIL_TOKEN = "required";
    mariadb = {
      version = "11.4";
      memory = 1024;
      upgrade_from = "10.11";
    };
    redis = 8;
    workers = {
      index = {
        command = [
          "forum"
          "index"
        ];
        count = 3;
        memory = 200;
        env.THREADS = 1;
      };
      lines = "cd jobs && forum work";
      nice = "NICE=1 forum work";
      own = "exec forum work";
      unused = null;
    };
    crons.digest = {
      schedule = "0 7 * * *";
      time_zone = "Europe/Berlin";
      command = "forum digest";
    };
    volumes = {
      avatars = "/data/avatars";
      files = "/data/files";
    };
  };
}
