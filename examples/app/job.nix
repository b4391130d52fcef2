{ self, system, ... }:
{
  job.app.group.web = {
    network = {
      mode = "bridge";
      port.http.to = 8080;
    };

    service = {
      name = "app";
      port = "http";
      hostnames = [ "app.example.com" ];
      check = {
        type = "http";
        path = "/";
        interval = "5s";
        timeout = "2s";
      };
    };

    update.auto_revert = true;

    task.server = {
      driver = "nix";
      config.command = "${self.packages.${system}.default}/bin/app";
      resources.memory = 64;
    };
  };
}
