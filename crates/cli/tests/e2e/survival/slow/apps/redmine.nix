{
  app = {
    name = "redmine";
    image = "docker-archive:/var/cache/floe-stack/app-redmine-1.tar";
    secrets.SECRET_KEY_BASE = "random";
    secrets.ADMIN_PASSWORD = "random";
    env.RAILS_LOG_TO_STDOUT = "1";
    postgres = {
      version = 17;
      image = "docker-archive:/var/cache/floe-stack/db-postgres17.tar";
    };
    migrate = "bin/rake db:migrate && bin/rake db:seed";
    web = {
      command = "bundle exec puma -p $PORT";
      port = 3000;
      check = "/login";
      hostnames = [ "redmine.internal" ];
    };
    volumes.uploads = "/usr/share/redmine/files";
  };
  job.web.update.min_healthy_time = "1s";
}
