# A server, a client, and the system of an autoscaled pool. The server also runs a mock of Hetzner's API and user data.
{ cluster, ... }:
let
  nodes = cluster {
    cluster = {
      privateNetwork = "192.168.1.0/24";
      hcloudTokenFile = "/var/lib/secrets/hcloud-token";
    };
    hosts = {
      control = {
        address = "192.168.1.1";
        role = "server";
      };
      fixed = {
        address = "192.168.1.2";
        role = "client";
      };
    };
    pools.workers = {
      max = 1;
      serverTypes = [ "cx33" ];
      locations = [ "fsn1" ];
      network = 7;
      image = 8;
      class = "cloud";
      policy = {
        cooldown = "0s";
        evaluation_interval = "1s";
        check.placements = {
          query = "nodes-needed";
          query_window = "1s";
          strategy.pass-through = { };
        };
      };
    };
  };
in
{
  control =
    { pkgs, ... }:
    {
      imports = [ nodes.control ];
      services.floe.settings.autoscaler.hcloud.address = "http://127.0.0.1:8099/v1";
      # The Debian VMs' store has only what is listed here. This is the file that floe-cluster-jobs reads.
      system.extraDependencies = [
        (pkgs.writeTextDir "node-pool-workers.json" (builtins.toJSON { node_pool.workers = { }; }))
      ];
      environment.systemPackages = [ pkgs.python3 ];
      environment.etc."hcloud_mock.py".text = builtins.readFile ./hcloud_mock.py;
      networking.firewall.allowedTCPPorts = [ 8099 ];
    };
  inherit (nodes) fixed;
  pooled = {
    imports = [ nodes.pool-workers ];
    services.floe.client.userDataSource = "http://192.168.1.1:8099/userdata";
  };
}
