# Consul's catalog API on a client: its options, and its port on the bridge.
{ config, lib, ... }:
let
  inherit (lib) mkOption types;
  cfg = config.services.floe;
  client = cfg.configuration.client or { };
  isServing = cfg.enable && cfg.client.enable && client.consul_api.enabled or false;
  bridge = if client.bridge_network_name or "" == "" then "floe" else client.bridge_network_name;
in
{
  options.services.floe.client.consulApi = {
    enable = mkOption {
      type = types.bool;
      default = false;
      description = "Whether the node serves the service catalog on port 8500, where Traefik and Prometheus expect Consul. Only this machine and its tasks can read it, and they need no token.";
    };
    allNamespaces = mkOption {
      type = types.bool;
      default = false;
      description = "Whether every caller sees the services of all namespaces, not only those of its own.";
    };
  };

  config.networking.firewall.interfaces = lib.mkIf isServing {
    ${bridge}.allowedTCPPorts = [ (client.consul_api.port or 8500) ];
  };
}
