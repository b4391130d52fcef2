{
  app = {
    name = "NAME";
    build = ".";
    web = {
      port = PORT;
      # hostnames = [ "NAME.example.com" ];
      # check = "/up";
    };
    # postgres = 17;
    # migrate = "./manage migrate";
    # secrets.SECRET_KEY = "random";
    # volumes.uploads = "/app/uploads";
  };
}
