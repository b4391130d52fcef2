# Links to other regions. The agent reads copies of the secrets, so that adding or removing a peer does not restart it.
{ config, lib, ... }:
let
  inherit (lib) mkOption types;
  inherit (import ./types.nix { inherit lib; })
    runtimeFile
    address
    place
    placeText
    ;
  cfg = config.services.floe;
  inherit (cfg) federation;
  maybe =
    type: example: description:
    mkOption {
      type = types.nullOr type;
      default = null;
      inherit example description;
    };

  directory = "floe-federation";
  copyOf = region: "/run/${directory}/${region}";
  placeOrNull = value: if value == null then null else placeText value;
  isUsed =
    federation.authoritativeRegion != null
    || federation.bindAddress != null
    || federation.advertiseAddress != null
    || federation.peers != { }
    || federation.firewallPeers != [ ]
    || federation.openFirewall;
  region = if cfg.region == null then "global" else cfg.region;
  isReplica = federation.authoritativeRegion != null && federation.authoritativeRegion != region;

  check = assertion: option: text: {
    inherit assertion;
    message = "services.floe.${option}: ${text}";
  };
  peerChecks = name: peer: [
    (check (
      builtins.match "[A-Za-z0-9][A-Za-z0-9._-]*" name != null
    ) "federation.peers.${name}" "is not a region name: use letters, digits, '.', '_' and '-'")
    (check (name != region) "federation.peers.${name}"
      "is this host's own region: give each cluster its own services.floe.region"
    )
    (check (
      peer.addresses != [ ]
    ) "federation.peers.${name}.addresses" "is empty: list one or more servers of that region")
    (check (peer.secretFile != null) "federation.peers.${name}.secretFile"
      "is missing: set the file with the secret that both regions share"
    )
  ];
in
{
  options.services.floe = {
    ports.federation = mkOption {
      type = types.ints.between 1024 65535;
      default = 4648;
      description = "Port for the servers of other regions, which uses mutual TLS. A server listens on it only if it has or expects a link.";
    };
    federation = {
      authoritativeRegion =
        maybe types.nonEmptyStr "fsn"
          "Region from which ACL objects, namespaces and node pools are replicated. Set the same on the servers of all regions, including that one.";
      bindAddress =
        maybe place "0.0.0.0"
          "Address on which the federation port listens, in the same forms as {option}`services.floe.bindAddress`, which is the default.";
      advertiseAddress =
        maybe place "203.0.113.1"
          "Address at which other regions reach this server, if it is not the one that the agents of its own region use.";
      peers = mkOption {
        type = types.attrsOf (
          types.submodule {
            options = {
              addresses = mkOption {
                type = types.listOf address;
                default = [ ];
                example = [ "198.51.100.1:4648" ];
                description = "Addresses and federation ports of one or more of that region's servers.";
              };
              secretFile =
                maybe runtimeFile "/run/secrets/floe-federation-hel"
                  "File containing the secret of this link, the same on the servers of both regions.";
            };
          }
        );
        default = { };
        example.hel = {
          addresses = [ "198.51.100.1:4648" ];
          secretFile = "/run/secrets/floe-federation-hel";
        };
        description = "Regions to federate with, by name. Each must declare this region too. Removing an entry removes the link.";
      };
      firewallPeers = mkOption {
        type = types.listOf types.nonEmptyStr;
        default = [ ];
        example = [ "198.51.100.1" ];
        description = "IP addresses and CIDR ranges allowed to reach the federation port: the servers of the other regions. Requires {option}`networking.nftables.enable`.";
      };
      openFirewall = mkOption {
        type = types.bool;
        default = false;
        description = "Whether to open the federation port to all sources.";
      };
    };
    federationSettings = mkOption {
      type = types.attrsOf types.anything;
      internal = true;
      description = "The agent's configuration keys for federation.";
    };
  };

  config = lib.mkIf cfg.enable {
    services.floe.federationSettings = {
      addresses.federation = placeOrNull federation.bindAddress;
      advertise.federation = placeOrNull federation.advertiseAddress;
      # Without the default, the configuration of a cluster that does not federate stays as it was.
      ports.federation = if cfg.ports.federation == 4648 then null else cfg.ports.federation;
      server.authoritative_region = federation.authoritativeRegion;
      server.federation.peer = builtins.mapAttrs (name: peer: {
        inherit (peer) addresses;
        secret_file = copyOf name;
      }) federation.peers;
    };

    assertions = [
      (check (
        isUsed -> cfg.server.enable
      ) "federation" "is for servers: set services.floe.server.enable, or remove it")
      (check (
        isUsed -> cfg.ports.federation != cfg.ports.rpc && cfg.ports.federation != cfg.ports.http
      ) "ports.federation" "is the same as the RPC or HTTP port: choose a different port")
      (check (federation.firewallPeers != [ ] -> config.networking.nftables.enable)
        "federation.firewallPeers"
        "needs networking.nftables.enable = true; or set services.floe.federation.openFirewall, which opens the port to all sources"
      )
    ]
    ++ builtins.concatLists (lib.mapAttrsToList peerChecks federation.peers);

    warnings =
      lib.optional (isReplica && (cfg.namespaces != { } || cfg.nodePools != { }))
        "services.floe.federation.authoritativeRegion: namespaces and node pools are replicated from ${federation.authoritativeRegion}, where root on this host has no permissions: move services.floe.namespaces and nodePools to that region";

    systemd.services = lib.mkIf (federation.peers != { }) {
      floe-federation-secrets = import ./secret-copies.nix { inherit config lib; } {
        description = "floe: federation secrets for the agent";
        inherit directory;
        copies = builtins.concatLists (
          lib.mapAttrsToList (name: peer: [
            peer.secretFile
            (copyOf name)
          ]) federation.peers
        );
      };
    };
  };
}
