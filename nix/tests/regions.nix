# What mkCluster makes of cluster.federation, and of several regions. Each case has what is `found` and what it `is` meant to be.
{ self, lib }:
let
  example = import ../../hosts/regions/hosts.nix;
  fsn = builtins.elemAt example.regions 0;
  hel = builtins.elemAt example.regions 1;
  make =
    args: inventory:
    self.lib.mkCluster (
      {
        inherit inventory;
        root = ../../hosts/regions;
      }
      // args
    );
  configs = cluster: builtins.mapAttrs (_: system: system.config) cluster.nixosConfigurations;
  flake = make { } example;
  both = configs flake;
  # Helsinki in a flake of its own.
  withPeer = peer: lib.recursiveUpdate hel { cluster.federation.peers.fsn = peer; };
  apart =
    (configs (
      make { } (withPeer {
        addresses = [ "2001:db8::1" ];
        port = 5648;
        secretFile = "/run/keys/link";
      })
    )).hel-1;
  plain = (configs (make { } (hel // { cluster = removeAttrs hel.cluster [ "federation" ]; }))).hel-1;
  pools.burst = {
    max = 1;
    serverTypes = [ "cx33" ];
    locations = [ "hel1" ];
    network = 1;
    image = 1;
  };
  pooled = configs (
    make { } {
      regions = [
        fsn
        (hel // { inherit pools; })
      ];
    }
  );
  withJobs = configs (
    make {
      jobs =
        { region, ... }:
        {
          "only-${region}".group.g.task.t = {
            driver = "exec";
            config.command = "true";
          };
        };
    } example
  );
  federationRules =
    config:
    builtins.filter (rule: builtins.isString rule && builtins.match ".*[45]648.*" rule != null) (
      builtins.split "\n" config.networking.firewall.extraInputRules
    );
  copies =
    path: config:
    builtins.match ".*\"${path}\" \"/run/floe-federation/fsn\"" config.systemd.services.floe-federation-secrets.serviceConfig.ExecStart
    != null;
in
{
  # For the agent to validate.
  machines = {
    authoritative-server = both.fsn-1;
    replicating-server = both.hel-1;
    server-with-a-peer-elsewhere = apart;
  };

  expected = {
    a-server-gets-the-other-regions-servers = {
      found = with both.hel-1.services.floe.configuration; {
        inherit (server) federation authoritative_region;
        inherit addresses advertise;
      };
      is = {
        authoritative_region = "fsn";
        addresses.federation = "0.0.0.0";
        advertise.federation = "198.51.100.1";
        federation.peer.fsn = {
          addresses = [
            "192.0.2.1:4648"
            "192.0.2.2:4648"
            "192.0.2.3:4648"
          ];
          secret_file = "/run/floe-federation/fsn";
        };
      };
    };
    the-federation-port-is-open-only-between-servers = {
      found = map (config: federationRules config ++ config.networking.firewall.allowedTCPPorts) [
        both.fsn-1
        both.hel-1
        both.hel-2
        apart
      ];
      is = map (rules: rules ++ plain.networking.firewall.allowedTCPPorts) [
        [ "ip saddr { 198.51.100.1 } tcp dport 4648 accept comment \"floe\"" ]
        [ "ip saddr { 192.0.2.1, 192.0.2.2, 192.0.2.3 } tcp dport 4648 accept comment \"floe\"" ]
        [ ]
        [ "ip6 saddr { 2001:db8::1 } tcp dport 4648 accept comment \"floe\"" ]
      ];
    };
    only-servers-get-the-links-secret = {
      found = [
        (copies "/etc/floe/federation.fsn.hel" both.hel-1)
        (copies "/run/keys/link" apart)
        (both.hel-2.systemd.services ? floe-federation-secrets)
      ];
      is = [
        true
        true
        false
      ];
    };
    a-peer-elsewhere-has-its-own-port = {
      found = apart.services.floe.configuration.server.federation.peer.fsn.addresses;
      is = [ "[2001:db8::1]:5648" ];
    };
    a-cluster-without-federation-has-none-of-it = {
      found = with plain.services.floe; [
        (builtins.attrNames configuration.ports)
        (configuration ? advertise || configuration ? addresses || configuration.server ? federation)
        (plain.systemd.services ? floe-federation-secrets)
        (federationRules plain)
      ];
      is = [
        [
          "http"
          "rpc"
        ]
        false
        false
        [ ]
      ];
    };
    every-deployment-tool-gets-all-regions = {
      found = map builtins.attrNames [
        flake.nodes
        (removeAttrs flake.colmena [ "meta" ])
        flake.colmena.meta.nodeNixpkgs
        (flake.deploy (_: _: null)).nodes
      ];
      is = builtins.genList (_: builtins.attrNames (fsn.hosts // hel.hosts)) 4;
    };
    node-pools-are-declared-in-the-authoritative-region = {
      found = [
        pooled.fsn-1.services.floe.nodePools
        pooled.hel-1.services.floe.nodePools
        (map (warning: builtins.head (builtins.split ":" warning))
          (self.lib.readInventory (withPeer { addresses = [ "192.0.2.1" ]; } // { inherit pools; })).warnings
        )
      ];
      is = [
        { burst = { }; }
        { }
        [ "pools" ]
      ];
    };
    each-region-reads-the-job-file = {
      found = map (config: builtins.attrNames config.services.floe.cluster.jobs) [
        withJobs.fsn-1
        withJobs.hel-2
      ];
      is = [
        [ "only-fsn" ]
        [ "only-hel" ]
      ];
    };
  };
}
