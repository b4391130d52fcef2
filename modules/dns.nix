# The node's DNS server: its options, its port on the bridge, and the host's resolver.
{ config, lib, ... }:
let
  inherit (lib) mkOption types;
  cfg = config.services.floe;
  client = cfg.configuration.client or { };
  isServing = cfg.enable && cfg.client.enable && client.dns.enabled or true;
  address = client.dns.host_address or "";
  servesHost = isServing && cfg.client.dns.configureHost && address != "";
  bridge = if client.bridge_network_name or "" == "" then "floe" else client.bridge_network_name;
in
{
  options.services.floe.client.dns = {
    enable = mkOption {
      type = types.bool;
      default = true;
      description = "Whether the node resolves service names for its tasks. This opens port 53 on the bridge.";
    };
    configureHost = mkOption {
      type = types.bool;
      default = true;
      description = "Whether the host resolves service names too, through `127.0.0.153`. With systemd-resolved, this needs systemd 258.";
    };
    upstreams = mkOption {
      type = types.listOf types.str;
      default = [ ];
      description = "Resolvers for all other names, as `IP` or `IP:PORT`. By default, those in `/etc/resolv.conf`.";
    };
  };

  config = {
    networking.firewall.interfaces = lib.mkIf isServing {
      ${bridge} = {
        allowedTCPPorts = [ 53 ];
        allowedUDPPorts = [ 53 ];
      };
    };
    # The other servers stay listed: floe forwards to them, and the host uses them while floe is stopped.
    networking.resolvconf.extraConfig = lib.mkIf (servesHost && !config.services.resolved.enable) ''
      name_servers="${address} ''${name_servers:-}"
      resolv_conf_local_only=NO
    '';
    # NixOS reloads systemd-resolved when this option changes.
    services.resolved.dnsDelegates = lib.mkIf (servesHost && config.services.resolved.enable) {
      floe.Delegate = {
        DNS = address;
        Domains = "~floe ~consul";
      };
    };
  };
}
