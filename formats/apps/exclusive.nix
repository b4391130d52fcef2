{
  app = {
    name = "git";
    image = "gitea/gitea:1.25";
    volumes.data = "/data";
    web = {
      port = 3000;
      exclusive = true;
    };
  };
}
