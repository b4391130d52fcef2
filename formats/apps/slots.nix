{
  app = {
    name = "feed";
    image = "feed:1";
    env.RATE = 0.1;
    postgres = {
      version = 17;
      image = "patroni:17";
      count = 3;
      slots.search = "pgoutput";
      settings.random_page_cost = 1.1;
    };
    workers.index = "feed index";
  };
}
