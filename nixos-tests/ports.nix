# A client with a public address and no host networks, a server that also plays a visitor, and a named app with one mapped port of each kind.
{ cluster, ... }:
let
  nodes = cluster {
    cluster.bindWildcardDefaultHostNetwork = null;
    hosts = {
      client1 = {
        address = "192.168.1.1";
        role = "client";
      };
      server1 = {
        address = "192.168.1.2";
        role = "server";
      };
    };
  };
  group = busybox: name: port: {
    network = {
      mode = "bridge";
      port.http = port;
    };
    update.min_healthy_time = "1s";
    service = {
      inherit name;
      provider = "nomad";
      port = "http";
    };
    task.serve = {
      driver = "exec";
      config.command = busybox;
      config.args = [
        "httpd"
        "-f"
        "-p"
        "\${NOMAD_PORT_http}"
        "-h"
        "/local"
      ];
      template = {
        data = name;
        destination = "local/index.html";
      };
      resources = {
        cpu = 50;
        memory = 32;
      };
    };
  };
  ports = {
    dynamic.to = 8000;
    static.static = 8080;
    database.static = 5432;
    published = {
      static = 6379;
      host_network = "public";
    };
  };
in
{
  inherit (nodes) client1;
  server1 = { lib, pkgs, ... }: {
    imports = [ nodes.server1 ];
    environment.etc =
      let
        groups = builtins.mapAttrs (group (lib.getExe' pkgs.busybox "busybox"));
      in
      {
        "jobs/shop.json".text = builtins.toJSON {
          job.shop = {
            app = "shop";
            group = groups ports;
          };
        };
        "jobs/other.json".text = builtins.toJSON { job.other.group = groups { other.to = 9000; }; };
      };
  };
}
