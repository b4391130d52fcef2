{
  app = {
    name = "bank";
    image = "ghcr.io/acme/bank:2";
    postgres = {
      version = 18;
      build = "postgres";
      count = 3;
      archive = true;
      upgrade_from = 17;
      settings.max_connections = 200;
    };
    migrate = {
      command = "bank migrate";
      memory = 2048;
    };
    web = {
      port = 3000;
      count = 4;
      check = "/health";
      hostnames = [
        "*.bank.example.com"
        "bank.example.com"
      ];
    };
  };
}
