# The Hetzner floating IP that the leader keeps on a healthy ingress node.
{ config, lib, ... }:
let
  inherit (lib) mkOption types;
  inherit (import ./types.nix { inherit lib; }) runtimeFile;
  cfg = config.services.floe;
  maybe =
    type: example: description:
    mkOption {
      type = types.nullOr type;
      default = null;
      inherit example description;
    };
  missing = builtins.attrNames (lib.filterAttrs (_: value: value == null) cfg.floatingIp);
  isUsed = builtins.any (value: value != null) (builtins.attrValues cfg.floatingIp);
in
{
  options.services.floe.floatingIp = {
    id =
      maybe types.ints.positive 42
        "ID of the Hetzner floating IP that the leader keeps on a healthy ingress node. Set the same on all servers.";
    address =
      maybe types.nonEmptyStr "203.0.113.80"
        "The floating IP's IPv4 address. The ingress nodes need it as {option}`floe.hetzner.floatingIp`.";
    servers = maybe (types.attrsOf types.ints.positive) {
      web-1 = 4711;
    } "Hetzner's server ID of each node that may hold the floating IP, by node name.";
    apiAddress =
      maybe types.nonEmptyStr "https://api.hetzner.cloud/v1"
        "Base URL of the Hetzner Cloud API.";
    tokenFile =
      maybe runtimeFile "/run/secrets/hcloud"
        "File containing an API token with write access.";
  };

  config.assertions = lib.optionals (cfg.enable && isUsed) [
    {
      assertion = cfg.server.enable;
      message = "services.floe.floatingIp: is for servers: set services.floe.server.enable, or remove it";
    }
    {
      assertion = missing == [ ];
      message = "services.floe.floatingIp: is incomplete: also set ${builtins.concatStringsSep ", " missing}";
    }
  ];
}
