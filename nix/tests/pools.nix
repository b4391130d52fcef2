# What mkCluster makes of autoscaled pools, the floating IP and Hetzner's CSI driver. Each case has what is `found` and what it `is` meant to be.
{ self, lib }:
let
  make =
    change: module:
    self.lib.mkCluster {
      root = ../../templates/hetzner;
      inventory = lib.recursiveUpdate (import ../../templates/hetzner/hosts.nix) change;
      modules = [
        { options.disko.devices = lib.mkOption { type = lib.types.anything; }; }
        module
      ];
    };
  configs = cluster: builtins.mapAttrs (_: system: system.config) cluster.nixosConfigurations;
  workers = {
    max = 5;
    serverTypes = [ "cx33" ];
    locations = [ "fsn1" ];
    network = 7;
    hardware = "pool.nix";
  };
  unbuilt = make { pools = { inherit workers; }; } { };
  whole = make {
    pools.workers = workers // {
      image = 8;
      target.labels.team = "a";
    };
    cluster.floatingIp = {
      id = 42;
      address = "203.0.113.80";
    };
    hosts.control-1.hetzner.id = 1;
    hosts.control-2 = {
      role = "both";
      ingress = true;
      hetzner.id = 2;
    };
  } { services.floe.csi.hetzner.enable = true; };
  inherit (configs whole)
    control-1
    control-2
    worker-1
    pool-workers
    ;
  located =
    (configs (
      make { } {
        services.floe.csi.hetzner = {
          enable = true;
          location = "fsn1";
        };
      }
    )).control-1;
  owners =
    config:
    builtins.concatLists (
      builtins.filter builtins.isList (
        builtins.split "job reconcile -address [^ ]+ -owner ([^ ]+)" config.systemd.services.floe-cluster-jobs.serviceConfig.ExecStart
      )
    );
in
{
  # For the agent to validate.
  machines = {
    hetzner-server = control-1;
    hetzner-pool = pool-workers;
  };

  expected = {
    a-pool-without-an-image-has-a-system-but-no-policy = {
      found = [
        (unbuilt.nixosConfigurations ? pool-workers)
        (unbuilt.colmena ? pool-workers)
        ((configs unbuilt).control-1.services.floe.configuration ? autoscaler)
        unbuilt.inventory.cluster.hcloudTokenFile
        (map (warning: builtins.head (builtins.split ":" warning)) unbuilt.warnings)
      ];
      is = [
        true
        false
        false
        null
        [ "pools.workers.image" ]
      ];
    };
    a-pools-machine-has-no-identity-and-uses-its-private-address = {
      found = with pool-workers.services.floe; {
        inherit (pool-workers.networking) hostName;
        inherit (configuration) bind_addr;
        inherit (configuration.client) advertise_ip bind_wildcard_default_host_network node_pool;
        secrets = pool-workers.systemd.services.floe.serviceConfig.LoadCredential;
        failed = builtins.filter (a: !a.assertion) pool-workers.assertions;
      };
      is = {
        hostName = "";
        bind_addr = "10.0.0.0/16";
        advertise_ip = "10.0.0.0/16";
        bind_wildcard_default_host_network = false;
        node_pool = "workers";
        secrets = [ ];
        failed = [ ];
      };
    };
    cloud-and-dedicated-hosts-admit-the-whole-private-network = {
      found = map (config: lib.last config.services.floe.client.firewall.peers) [
        control-1
        worker-1
        pool-workers
      ];
      is = builtins.genList (_: "10.0.0.0/16") 3;
    };
    servers-scale-the-pool = {
      found =
        with control-1.services.floe.configuration.autoscaler;
        removeAttrs scaling.workers.policy.target.hcloud [ "user_data" ];
      is = {
        image = 8;
        server_types = [ "cx33" ];
        locations = [ "fsn1" ];
        networks = [ 7 ];
        ssh_keys = [ ];
        labels = {
          cluster = "mine";
          team = "a";
        };
      };
    };
    only-servers-get-the-api-token = {
      found =
        map
          (
            config:
            builtins.filter (lib.hasSuffix ":/etc/floe/hcloud-token") config.systemd.services.floe.serviceConfig.LoadCredential
          )
          [
            control-1
            worker-1
          ];
      is = [
        [
          "hcloud-token:/etc/floe/hcloud-token"
          "floating-ip-token:/etc/floe/hcloud-token"
        ]
        [ ]
      ];
    };
    only-ingress-hosts-have-the-floating-ip = {
      found = [
        control-1.services.floe.configuration.floating_ip.servers
        (control-1.systemd.network.networks ? "30-floating")
        control-2.systemd.network.networks."30-floating".address
      ];
      is = [
        {
          control-1 = 1;
          control-2 = 2;
        }
        false
        [ "203.0.113.80/32" ]
      ];
    };
    servers-declare-the-csi-jobs-under-one-owner = {
      found = owners control-1 ++ owners control-2;
      is = [
        "hetzner-csi"
        "control-1"
        "hetzner-csi"
        "control-2"
      ];
    };
    the-csi-controller-avoids-dedicated-servers-unless-it-has-a-location = {
      found = [
        worker-1.services.floe.configuration.client.meta
        pool-workers.services.floe.client.meta
      ]
      ++
        map
          (
            config: with config.services.floe.jobs.hcloud-csi-controller; [
              node_pool
              (map (rule: "${rule.attribute} ${rule.operator} ${rule.value}") constraint)
              (group.controller.task.plugin.env.HCLOUD_VOLUME_DEFAULT_LOCATION or null)
            ]
          )
          [
            control-1
            located
          ];
      is = [
        { hetzner_kind = "dedicated"; }
        { }
        [
          "all"
          [ "\${meta.hetzner_kind} != dedicated" ]
          null
        ]
        [
          "all"
          [ ]
          "fsn1"
        ]
      ];
    };
    a-usb-network-device-is-left-alone = {
      found = with worker-1.systemd.network.networks."05-usb"; matchConfig // linkConfig;
      is = {
        Driver = "cdc_ether";
        Unmanaged = true;
      };
    };
  };
}
