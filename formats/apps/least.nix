{
  app = {
    name = "site";
    image = "nginx:1.29";
    web.port = 80;
  };
}
