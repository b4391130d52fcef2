# Hetzner's CSI driver. Clients allow its privileged node task, and all servers declare its two jobs under one owner.
{ config, lib, ... }:
let
  cfg = config.services.floe;
  csi = cfg.csi.hetzner;
  # Dedicated servers have no metadata service, and cannot attach volumes.
  isDedicated = config.floe.hetzner.kind or null == "dedicated";
  inCloud = {
    attribute = "\${meta.hetzner_kind}";
    operator = "!=";
    value = "dedicated";
  };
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
    location = lib.mkOption {
      type = lib.types.nullOr (lib.types.strMatching "[a-z0-9-]+");
      default = null;
      example = "fsn1";
      description = "Location of new volumes without a `topology_request`. If null, it is the controller's, which then needs a cloud server to run on.";
    };
  };

  config = lib.mkIf (cfg.enable && csi.enable) {
    services.floe.client.images.allowPrivileged = lib.mkIf cfg.client.enable true;
    services.floe.client.meta = lib.mkIf (cfg.client.enable && isDedicated) {
      hetzner_kind = "dedicated";
    };
    services.floe.sharedJobs.hetzner-csi = lib.mkIf cfg.server.enable [
      "hcloud-csi-controller"
      "hcloud-csi-node"
    ];
    services.floe.jobs = lib.mkIf cfg.server.enable {
      hcloud-csi-controller = {
        priority = 80;
        node_pool = "all";
        constraint = lib.optional (csi.location == null) inCloud;
        group.controller.task.plugin =
          plugin "controller"
          // {
            # Only the controller calls the API.
            template = {
              data = ''HCLOUD_TOKEN={{ with nomadVar "nomad/jobs/hcloud-csi-controller" }}{{ .token }}{{ end }}'';
              destination = "secrets/hcloud.env";
              env = true;
            };
          }
          // lib.optionalAttrs (csi.location != null) { env.HCLOUD_VOLUME_DEFAULT_LOCATION = csi.location; };
      };
      hcloud-csi-node = {
        type = "system";
        priority = 80;
        node_pool = "all";
        constraint = [ inCloud ];
        group.node.task.plugin = plugin "node";
      };
    };
  };
}
