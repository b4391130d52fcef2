{
  app = {
    name = "shop";
    build = ".";
    secrets.SECRET_KEY = "random";
    postgres = 17;
    migrate = "python3 -m django migrate";
    web = {
      command = "gunicorn shop.wsgi";
      port = 8000;
      check = "/up";
      hostnames = [ "shop.example.com" ];
    };
    workers.mail = "celery -A shop worker";
    crons.cleanup = {
      schedule = "@daily";
      command = "python3 -m django clearsessions";
    };
    volumes.uploads = "/app/media";
  };
}
