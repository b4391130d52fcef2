{
  app = {
    name = "shop";
    image = "shop:1";
    secrets.MAIL_PASSWORD = "required";
    stages = {
      env.MAIL_HOST = "mail.invalid";
      secrets.MAIL_PASSWORD = "unused";
      public = true;
      crons = true;
      copy_redis = true;
    };
    redis = {
      version = 8;
      allow_from = [ "blog" ];
    };
    web = {
      port = 8000;
      hostnames = [ "shop.example.com" ];
      allow_from = [ "*" ];
    };
    crons.invoice = {
      schedule = "@daily";
      command = "invoice";
    };
  };
}
