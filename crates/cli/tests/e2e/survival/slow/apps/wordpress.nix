{
  app = {
    name = "wordpress";
    image = "docker-archive:/var/cache/floe-stack/app-wordpress-1.tar";
    secrets.SECRET_KEY = "random";
    secrets.ADMIN_PASSWORD = "random";
    mariadb = {
      version = "11.8";
      image = "docker-archive:/var/cache/floe-stack/db-mariadb11.tar";
    };
    migrate = "php /app/migrate.php";
    web = {
      port = 8080;
      check = "/wp-login.php";
      hostnames = [ "wordpress.internal" ];
    };
    volumes.uploads = "/usr/share/wordpress/wp-content/uploads";
  };
  job.web.update.min_healthy_time = "1s";
}
