# A host of an inventory with cluster.tailnet. Its address is assigned when it logs in, so the agent and the firewall refer to the interface.
# Agents advertise their IP addresses and need MagicDNS only to find the servers.
{ config, lib, ... }:
let
  inherit (config.services) floe tailscale;
  address = lib.mkDefault { interface = tailscale.interfaceName; };
  staticPorts = lib.optionals floe.client.enable floe.client.firewall.staticPorts;
  dynamicPorts = lib.optional floe.client.enable {
    from = floe.configuration.client.min_dynamic_port or 20000;
    to = floe.configuration.client.max_dynamic_port or 32000;
  };
in
{
  config = lib.mkIf floe.enable {
    services.tailscale = {
      enable = lib.mkDefault true;
      # For direct connections; Raft is slow through a relay.
      openFirewall = lib.mkDefault true;
      # A machine that is switched to this system may still have its old host name.
      extraUpFlags = [ "--hostname=${config.networking.hostName}" ];
    };
    services.floe = {
      bindAddress = address;
      client.advertiseAddress = lib.mkIf floe.client.enable address;
    };
    networking.firewall.interfaces.${tailscale.interfaceName} = {
      allowedTCPPorts = [ floe.ports.rpc ] ++ staticPorts;
      allowedUDPPorts = staticPorts;
      allowedTCPPortRanges = dynamicPorts;
      allowedUDPPortRanges = dynamicPorts;
    };
    systemd.services = lib.mkIf (tailscale.authKeyFile != null) {
      floe.after = [ "tailscaled-autoconnect.service" ];
      # NixOS tries to log in once. The network may be late, or the key replaced later.
      tailscaled-autoconnect.serviceConfig = {
        Restart = lib.mkDefault "on-failure";
        RestartSec = lib.mkDefault 10;
      };
    };
  };
}
