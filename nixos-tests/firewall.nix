# A client with a private and a public address, a server as its peer, and a job with one port of each kind.
{ cluster, ... }:
let
  nodes = cluster {
    hosts = {
      client1 = {
        address = "192.168.1.1";
        role = "client";
        hostNetworks.public.cidr = "203.0.113.0/24";
      };
      server1 = {
        address = "192.168.1.2";
        role = "server";
      };
    };
  };
  group = busybox: name: network: {
    inherit network;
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
  networks = {
    private = {
      mode = "bridge";
      port.http.static = 8080;
    };
    public = {
      mode = "bridge";
      port.http = {
        static = 8081;
        host_network = "public";
      };
    };
    dynamic.port.http = { };
    listed.port.http.static = 9000;
    unlisted.port.http.static = 9001;
  };
in
{
  client1 = {
    imports = [ nodes.client1 ];
    networking.firewall.filterForward = true;
    services.floe.client.firewall.staticPorts = [ 9000 ];
  };
  server1 = { lib, pkgs, ... }: {
    imports = [ nodes.server1 ];
    environment.etc."jobs/ports.json".text = builtins.toJSON {
      job.ports.group = builtins.mapAttrs (group (lib.getExe' pkgs.busybox "busybox")) networks;
    };
  };
}
