# Firewall rules and interface settings. Mapped ports are forwarded by DNAT and never reach the input rules: the address they bind to decides who can connect.
{ config, lib, ... }:
let
  cfg = config.services.floe;
  client = cfg.configuration.client or { };
  dynamic = {
    from = client.min_dynamic_port or 20000;
    to = client.max_dynamic_port or 32000;
  };
  isIpv6 = address: builtins.match ".*:.*" address != null;
  list = builtins.concatStringsSep ", ";
  rule =
    family: peers: match:
    lib.optional (peers != [ ]) "${family} saddr { ${list peers} } ${match} accept comment \"floe\"";
  allow =
    peers: match:
    rule "ip" (builtins.filter (a: !isIpv6 a) peers) match
    ++ rule "ip6" (builtins.filter isIpv6 peers) match;

  inherit (cfg.client.firewall) peers allowBridge staticPorts;
  taskPorts = list (
    [ "${toString dynamic.from}-${toString dynamic.to}" ] ++ map toString staticPorts
  );
  inputRules =
    allow cfg.firewallPeers "tcp dport ${toString cfg.ports.rpc}"
    ++ allow cfg.federation.firewallPeers "tcp dport ${toString cfg.ports.federation}"
    ++ lib.optionals cfg.client.enable (
      allow peers "meta l4proto { tcp, udp } th dport { ${taskPorts} }"
    );

  bridge = if client.bridge_network_name or "" == "" then "floe" else client.bridge_network_name;
  # The host ends of veth pairs are named "fl" and 12 hexadecimal digits (crates/network/src/names.rs).
  ownInterfaces = lib.optionals cfg.client.enable [
    bridge
    "fl????????????"
  ];
in
{
  config = lib.mkIf cfg.enable {
    networking.firewall = {
      allowedTCPPorts =
        lib.optional cfg.api.openFirewall cfg.ports.http
        ++ lib.optional cfg.openFirewall cfg.ports.rpc
        ++ lib.optional cfg.federation.openFirewall cfg.ports.federation;
      allowedTCPPortRanges = lib.optional (cfg.client.enable && cfg.client.openDynamicPorts) dynamic;
      allowedUDPPortRanges = lib.optional (cfg.client.enable && cfg.client.openDynamicPorts) dynamic;
      extraInputRules = lib.mkIf (inputRules != [ ]) (builtins.concatStringsSep "\n" inputRules);
      interfaces = lib.mkIf (cfg.client.enable && allowBridge) {
        ${bridge} = {
          allowedTCPPorts = staticPorts;
          allowedUDPPorts = staticPorts;
          allowedTCPPortRanges = [ dynamic ];
          allowedUDPPortRanges = [ dynamic ];
        };
      };
      # Container egress under filterForward. NixOS itself accepts replies and mapped ports.
      extraForwardRules = lib.mkIf cfg.client.enable "iifname \"${bridge}\" accept comment \"floe\"";
    };
    # A DHCP client would accept leases and routes from containers. The default networkd rules already skip virtual interfaces.
    networking.dhcpcd.denyInterfaces = ownInterfaces;
    networking.networkmanager.unmanaged = map (name: "interface-name:${name}") ownInterfaces;
    # What a client's tasks need of the kernel; NixOS loads no module by itself once it has booted, where that is locked.
    boot.kernelModules = lib.mkIf cfg.client.enable [
      "br_netfilter"
      "bridge"
      "nf_nat"
      "nf_tables"
      "overlay"
      "veth"
    ];
  };
}
