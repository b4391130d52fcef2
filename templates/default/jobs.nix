# The cluster's jobs. Every client gets the packages that they refer to.
{ pkgs, ... }:
{
  # A page on port 8080 of every client's public address.
  hello = {
    type = "system";
    group.web = {
      network = {
        mode = "bridge";
        port.http = {
          static = 8080;
          host_network = "public";
        };
      };
      service = {
        name = "hello";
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
            "8080"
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
