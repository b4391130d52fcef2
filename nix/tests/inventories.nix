# What mkCluster makes of the inventories that come along, and that others are refused.
{ self, lib }:
let
  host = address: {
    inherit address;
    role = "server";
  };
  only = hosts: {
    cluster.name = "test";
    inherit hosts;
  };
  refused = import ./refused-inventories.nix { inherit lib; };

  trio = self.lib.mkCluster { inventory = ../../hosts/trio.nix; };
  hetzner = self.lib.mkCluster { inventory = ../../hosts/hetzner.nix; };
  single = self.lib.mkCluster { inventory = ../../hosts/single.nix; };
  places = self.lib.mkCluster { inventory = ../../hosts/places.nix; };
  helsinki = places.nixosConfigurations.helsinki.config;
  office = places.nixosConfigurations.office.config;
  prepared =
    (self.lib.mkCluster {
      inventory = lib.recursiveUpdate (import ../../hosts/places.nix) {
        cluster.wireguard.prepare = true;
      };
      root = ../../hosts;
    }).nixosConfigurations.office.config;
  acknowledged = self.lib.readInventory (
    only {
      a = host "10.0.0.1";
      b = host "10.0.0.2";
    }
    // {
      cluster = {
        name = "test";
        evenServers = true;
      };
    }
  );
  # Without the names that NixOS gives the machine itself.
  ours = lib.filterAttrs (address: _: lib.hasPrefix "10." address);
  three = trio.nixosConfigurations.three.config;
  worker = hetzner.nixosConfigurations.worker-1.config;
  solo = single.nixosConfigurations.solo.config;
  template = self.lib.mkCluster {
    inventory = ../../templates/hetzner/hosts.nix;
    jobs = ../../templates/hetzner/jobs.nix;
    modules = [ { options.disko.devices = lib.mkOption { type = lib.types.anything; }; } ];
  };
  ofTemplate =
    look:
    map (name: look template.nixosConfigurations.${name}.config) [
      "control-1"
      "worker-1"
    ];
  pools = import ./pools.nix { inherit self lib; };
  notifications = import ./notifications.nix { inherit self lib; };
  backup = import ./backup.nix { inherit self lib; };
  regions = import ./regions.nix { inherit self lib; };
  companions = import ./companions.nix { inherit self lib; };
  others =
    pools.expected
    // notifications.expected
    // backup.expected
    // regions.expected
    // companions.expected;
  expected = others // {
    only-servers-get-the-shared-secrets = {
      found = ofTemplate (config: config.systemd.services.floe.serviceConfig.LoadCredential);
      is = [
        [
          "join-token:/etc/floe/join-token"
          "host-secret:/etc/floe/host-secret"
          "bootstrap-secret:/etc/floe/bootstrap-secret"
          "keyring-key:/etc/floe/keyring-key"
        ]
        [
          "join-token:/etc/floe/join-token"
          "host-secret:/etc/floe/host-secret"
        ]
      ];
    };
    servers-allow-the-declared-ingress-clients = {
      found =
        map
          (
            ingress:
            (self.lib.mkCluster {
              inventory = only {
                a = host "10.0.0.1";
                edge = {
                  inherit ingress;
                  address = "10.0.0.2";
                  role = "client";
                };
              };
            }).nixosConfigurations.a.config.services.floe.configuration.server.ingress_nodes or null
          )
          [
            true
            false
          ];
      is = [
        [ "edge" ]
        null
      ];
    };
    servers-admit-the-declared-hosts = {
      found = ofTemplate (config: config.services.floe.configuration.server.hosts.worker-1 or null);
      is = [
        "client"
        null
      ];
    };
    servers-submit-jobs-and-clients-keep-their-packages = {
      found = ofTemplate (config: [
        (config.systemd.services ? floe-cluster-jobs)
        (builtins.any (path: path.name or "" == "floe-job-packages") config.system.extraDependencies)
      ]);
      is = [
        [
          true
          false
        ]
        [
          false
          true
        ]
      ];
    };
    disks-come-from-the-inventory = {
      found = template.nixosConfigurations.worker-1.config.disko.devices.disk.second.device;
      is = "/dev/disk/by-id/nvme-REPLACE-WITH-SECOND-DISK";
    };
    encrypted-secrets-are-where-the-agent-reads-them = {
      found =
        map
          (
            tool:
            let
              inventory = self.lib.readInventory {
                cluster = {
                  name = "test";
                  secrets = tool;
                };
                hosts.w = host "10.0.0.1" // {
                  role = "client";
                };
              };
            in
            [
              inventory.cluster.hostSecretFile
              (import ../lib/secrets.nix {
                inherit tool;
                host = inventory.hosts.w;
                find = file: file;
              })
            ]
          )
          [
            "agenix"
            "sops-nix"
          ];
      is = [
        [
          "/run/agenix/floe-host-secret"
          { age.secrets.floe-host-secret.file = "secrets/w/host-secret.age"; }
        ]
        [
          "/run/secrets/floe-host-secret"
          {
            sops.secrets.floe-host-secret = {
              sopsFile = "secrets/w/host-secret.json";
              format = "binary";
            };
          }
        ]
      ];
    };
    trio-names = {
      found = builtins.attrNames trio.nixosConfigurations;
      is = [
        "one"
        "three"
        "two"
      ];
    };
    trio-joins = {
      found = three.services.floe.configuration.server;
      is = {
        enabled = true;
        cluster_name = "trio";
        bootstrap_expect = 3;
        bootstrap_secret_file = "/run/credentials/floe.service/bootstrap-secret";
        retry_join = [
          "10.0.0.1:4647"
          "10.0.0.3:4647"
          "10.0.0.2:4647"
        ];
      };
    };
    trio-peers = {
      found = three.services.floe.firewallPeers;
      is = [
        "10.0.0.1"
        "10.0.0.2"
      ];
    };
    trio-hosts = {
      found = ours three.networking.hosts;
      is = {
        "10.0.0.1" = [ "one" ];
        "10.0.0.2" = [ "two" ];
        "10.0.0.3" = [ "three" ];
      };
    };
    shipped-inventories-bind-ports-privately = {
      found =
        map
          (
            config:
            with config.services.floe.configuration.client;
            "${advertise_ip} ${builtins.toJSON bind_wildcard_default_host_network} ${toString (builtins.attrNames host_network)}"
          )
          [
            three
            worker
            office
            solo
          ];
      is = [
        "10.0.0.3 false public"
        "10.0.1.2 false public"
        "10.90.0.3 false public"
        "192.0.2.10 false public"
      ];
    };
    task-ports-are-open-inside-the-tunnel-only = {
      found = office.services.floe.client.firewall.peers;
      is = [
        "10.90.0.1"
        "10.90.0.2"
      ];
    };
    modules-and-host-networks-of-one-host = {
      found =
        builtins.mapAttrs
          (
            _:
            { config, ... }:
            "${toString (builtins.attrNames config.services.floe.jobs)}|${toString config.services.floe.client.hostNetworks.public.interface}"
          )
          (self.lib.mkCluster {
            root = ../../hosts;
            inventory = lib.recursiveUpdate (import ../../hosts/trio.nix) {
              hosts.one.modules = [ "modules/jobs.nix" ];
              hosts.two.hostNetworks.public.interface = "eth9";
            };
          }).nixosConfigurations;
      is = {
        one = "report|";
        two = "|eth9";
        three = "|";
      };
    };
    cloud-ipv6 = {
      found = hetzner.nixosConfigurations.control-1.config.systemd.network.networks."09-public".address;
      is = [ "2001:db8:a::1/64" ];
    };
    trio-meta = {
      found = three.services.floe.configuration.client.meta;
      is = {
        rack = "r2";
        tags = "backup";
      };
    };
    places-tunnels = {
      found =
        let
          tunnel = office.networking.wireguard.interfaces.wg-floe;
        in
        {
          inherit (tunnel)
            ips
            listenPort
            mtu
            privateKeyFile
            ;
          peers = map (peer: {
            inherit (peer)
              name
              publicKey
              allowedIPs
              endpoint
              ;
          }) tunnel.peers;
        };
      is = {
        ips = [ "10.90.0.3/32" ];
        listenPort = 51820;
        mtu = 1420;
        privateKeyFile = "/run/secrets/floe-wireguard";
        peers = [
          {
            name = "helsinki";
            publicKey = "go/ashPdL4W025biOO9bC0h8BDpkwpr0dxEtYRacvXQ=";
            allowedIPs = [ "10.90.0.1/32" ];
            endpoint = "192.0.2.10:51820";
          }
          {
            name = "nuremberg";
            publicKey = "jKihEKYQvpQjHJkwCqRy047StSOSk+RSBrOQ/JTSgxM=";
            allowedIPs = [ "10.90.0.2/32" ];
            endpoint = "198.51.100.10:51820";
          }
        ];
      };
    };
    a-failed-tunnel-is-retried-by-another-unit = {
      found = with office.systemd.services.wireguard-wg-floe; [
        (serviceConfig.Restart or "no")
        onFailure
      ];
      is = [
        "no"
        [ "floe-tunnel-retry.service" ]
      ];
    };
    preparing-a-tunnel-does-not-reorder-the-agent = {
      found = prepared.systemd.services.floe.after;
      is = three.systemd.services.floe.after;
    };
    places-reach-an-ipv6-end = {
      found = map (peer: peer.endpoint) helsinki.networking.wireguard.interfaces.wg-floe.peers;
      is = [
        "198.51.100.10:51820"
        "[2001:db8:7::10]:51820"
      ];
    };
    places-speak-through-the-tunnel = {
      found = {
        inherit (office.services.floe) bindAddress firewallPeers;
        inherit (office.services.floe.configuration.server) retry_join;
        inherit (office.services.floe.configuration.client) advertise_ip;
        inherit (office.networking.firewall) allowedUDPPorts;
        isOpenToAll = builtins.elem 4647 office.networking.firewall.allowedTCPPorts;
        hosts = builtins.attrNames (ours office.networking.hosts);
      };
      is = {
        bindAddress = "10.90.0.3";
        firewallPeers = [
          "10.90.0.1"
          "192.0.2.10"
          "10.90.0.2"
          "198.51.100.10"
        ];
        retry_join = [
          "10.90.0.1:4647"
          "10.90.0.2:4647"
          "10.90.0.3:4647"
        ];
        advertise_ip = "10.90.0.3";
        allowedUDPPorts = [ 51820 ];
        isOpenToAll = false;
        hosts = [
          "10.90.0.1"
          "10.90.0.2"
          "10.90.0.3"
        ];
      };
    };
    places-are-deployed-to-from-outside = {
      found = places.colmena.office.deployment.targetHost;
      is = "2001:db8:7::10";
    };
    tunnels-that-are-prepared = {
      found = {
        inherit (prepared.services.floe) bindAddress;
        inherit (prepared.services.floe.configuration.server) retry_join;
        inherit (prepared.networking.wireguard.interfaces.wg-floe) ips;
      };
      is = {
        bindAddress = "2001:db8:7::10";
        retry_join = [
          "192.0.2.10:4647"
          "198.51.100.10:4647"
          "[2001:db8:7::10]:4647"
        ];
        ips = [ "10.90.0.3/32" ];
      };
    };
    no-tunnel-unless-wanted = {
      found = {
        inherit (three.networking.wireguard) interfaces;
        inherit (three.networking.firewall) allowedUDPPorts;
      };
      is = {
        interfaces = { };
        allowedUDPPorts = [ ];
      };
    };
    # A vSwitch takes 1400 bytes.
    tunnels-fit-into-the-smallest-network = {
      found =
        let
          inventory = lib.recursiveUpdate (import ../../hosts/hetzner.nix) { cluster.wireguard = { }; };
        in
        (self.lib.readInventory inventory).hosts.worker-1.wireguard.mtu;
      is = 1320;
    };
    single-begins-alone = {
      found = solo.services.floe.configuration.server;
      is = {
        enabled = true;
        cluster_name = "single";
      };
    };
    single-needs-no-token = {
      found = solo.services.floe.joinTokenFile;
      is = null;
    };
    worker-asks-the-servers = {
      found = worker.services.floe.configuration.client.servers;
      is = [
        "10.0.0.2:4647"
        "10.0.0.3:4647"
        "10.0.0.4:4647"
      ];
    };
    worker-vlan = {
      found = {
        inherit (worker.systemd.network.networks."20-vswitch") address linkConfig;
        inherit (worker.systemd.network.netdevs."20-vswitch") vlanConfig;
      };
      is = {
        address = [ "10.0.1.2/24" ];
        linkConfig.MTUBytes = "1400";
        linkConfig.RequiredForOnline = false;
        vlanConfig.Id = 4000;
      };
    };
    colmena-deployment = {
      found = hetzner.colmena.worker-1.deployment;
      is = {
        targetHost = "198.51.100.10";
        targetUser = "root";
        tags = [ "client" ];
      };
    };
    deploy-rs-nodes = {
      found =
        builtins.mapAttrs (_: n: n.hostname + n.profiles.system.path)
          (hetzner.deploy (system: c: system + c.config.networking.hostName)).nodes;
      is = builtins.mapAttrs (name: h: h.targetHost + "x86_64-linux" + name) hetzner.inventory.hosts;
    };
    acknowledged-is-warned-of = {
      found = { inherit (acknowledged) errors warnings; };
      is = {
        errors = [ ];
        warnings = [ "2 servers tolerate no more failures than 1" ];
      };
    };
    ipv6-is-written-with-brackets = {
      found =
        (self.lib.mkCluster {
          inventory = only {
            a = host "fd00::1";
            b = host "fd00::2" // {
              role = "client";
            };
          };
          modules = [ ../../hosts/hardware/example.nix ];
        }).nixosConfigurations.b.config.services.floe.client.servers;
      is = [ "[fd00::1]:4647" ];
    };
  };
in
{
  machines =
    pools.machines
    // notifications.machines
    // backup.machines
    // regions.machines
    // companions.machines;
  count =
    builtins.length (builtins.attrNames refused) + builtins.length (builtins.attrNames expected);
  problems =
    saysNothingElse:
    builtins.concatMap (
      name:
      let
        result =
          saysNothingElse name refused.${name}.says
            (self.lib.readInventory refused.${name}.inventory).errors;
      in
      lib.optional (!result.ok) result.what
    ) (builtins.attrNames refused)
    ++ builtins.concatMap (
      name:
      let
        e = expected.${name};
      in
      lib.optional (e.found != e.is) "${name}: ${builtins.toJSON e.found} is not ${builtins.toJSON e.is}"
    ) (builtins.attrNames expected);
}
