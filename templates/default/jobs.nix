# The cluster's jobs. Each client gets the packages of those that may run on it.
{ pkgs, ... }:
{
  # A page on port 8000 of every client's public address.
  job.welcome = {
    type = "system";
    group.web = {
      network = {
        mode = "bridge";
        port.http = {
          static = 8000;
          host_network = "public";
        };
      };
      service = {
        name = "welcome";
        provider = "nomad";
        port = "http";
        check = {
          type = "http";
          path = "/";
          interval = "5s";
          timeout = "2s";
        };
      };
      task.server = {
        driver = "nix";
        config = {
          command = "${pkgs.busybox}/bin/busybox";
          args = [
            "httpd"
            "-f"
            "-p"
            "8000"
            "-h"
            "/local"
          ];
        };
        template = {
          data = "Hello from {{ env \"node.unique.name\" }}\n";
          destination = "local/index.html";
        };
        resources.memory = 32;
      };
    };
  };
}
