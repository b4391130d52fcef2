# Hetzner's CSI driver. Clients allow its privileged node task, and servers declare its two jobs.
{ config, lib, ... }:
let
  cfg = config.services.floe;
  csi = cfg.csi.hetzner;
  plugin = role: {
    driver = "docker";
    config = {
      inherit (csi) image;
      args = [ "-${role}" ];
      # The driver reads the server's ID and location from the metadata service.
      network_mode = "host";
      privileged = role == "node";
    };
    kill_signal = "SIGTERM";
    csi_plugin = {
      id = "csi.hetzner.cloud";
      type = role;
    };
    resources = {
      cpu = 100;
      # The node task runs mkfs and fsck.
      memory = if role == "node" then 256 else 64;
    };
  };
in
{
  options.services.floe.csi.hetzner = {
    enable = lib.mkEnableOption ''
      Hetzner Cloud volumes. Set it on every host. It allows privileged tasks on clients, so anyone who can submit jobs has root on them. Store an
      API token with `floe var put nomad/jobs/hcloud-csi-controller token=...`'';
    image = lib.mkOption {
      type = lib.types.str;
      default = "docker.io/hetznercloud/hcloud-csi-driver:v2.22.1";
      description = "The driver's image.";
    };
  };

  config = lib.mkIf (cfg.enable && csi.enable) {
    services.floe.client.images.allowPrivileged = lib.mkIf cfg.client.enable true;
    services.floe.jobs = lib.mkIf cfg.server.enable {
      hcloud-csi-controller = {
        priority = 80;
        group.controller.task.plugin = plugin "controller" // {
          # Only the controller calls the API.
          template = {
            data = ''HCLOUD_TOKEN={{ with nomadVar "nomad/jobs/hcloud-csi-controller" }}{{ .token }}{{ end }}'';
            destination = "secrets/hcloud.env";
            env = true;
          };
        };
      };
      hcloud-csi-node = {
        type = "system";
        priority = 80;
        node_pool = "all";
        group.node.task.plugin = plugin "node";
      };
    };
  };
}
