# A declared job: a page on port 8080, with a health check.
count:
{ pkgs, lib, ... }:
{
  web.group.web = {
    inherit count;
    network = {
      mode = "bridge";
      port.http.static = 8080;
    };
    ephemeral_disk.size = 10;
    update.min_healthy_time = "1s";
    migrate.min_healthy_time = "1s";
    shutdown_delay = "3s";
    service = {
      name = "web";
      provider = "nomad";
      port = "http";
      check = {
        type = "http";
        path = "/";
        interval = "2s";
        timeout = "2s";
      };
    };
    task.server = {
      driver = "exec";
      config = {
        command = lib.getExe' pkgs.busybox "busybox";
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
        data = "hello";
        destination = "local/index.html";
      };
      logs = {
        max_files = 1;
        max_file_size = 1;
      };
      resources.memory = 32;
    };
  };
}
