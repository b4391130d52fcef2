# What stack.nix must evaluate to.
{
  job.report = {
    datacenters = [ "dc1" ];
    task.count = {
      driver = "exec";
      config.command = "wc";
      env = {
        DOMAIN = "example.invalid";
        TASK = "count";
      };
      resources = {
        cpu = 50;
        memory = 64;
      };
    };
  };
  job.web = {
    datacenters = [ "dc2" ];
    group.web = {
      count = 3;
      constraint = [
        {
          attribute = "\${node.class}";
          value = "web";
        }
        { distinct_hosts = true; }
      ];
      network = {
        mode = "bridge";
        port.admin = { };
        port.http.to = 80;
      };
      service = {
        name = "web";
        provider = "nomad";
      };
      task.server = {
        driver = "docker";
        config = {
          image = "web:new";
          args = [ "\${PORT:-80}" ];
          init = true;
        };
        env = {
          DOMAIN = "example.invalid";
          PORT = 80;
          TASK = "server";
        };
        resources.memory = 256;
        template = [
          {
            data = "b";
            destination = "local/b";
          }
          {
            data = "a";
            destination = "local/a";
          }
        ];
      };
    };
  };
}
