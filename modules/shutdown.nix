# What a drain at shutdown needs: a longer delay from logind, and a network that stops after the agent.
{ config, lib, ... }:
let
  cfg = config.services.floe;
  drains = cfg.client.enable && cfg.client.drainOnShutdown != null;
  inherit (config) networking;
  # By itself logind waits for five seconds. The two spans add up; the second is for tasks that are stopped at the deadline.
  logindConfig = ''
    [Login]
    InhibitDelayMaxSec=${cfg.client.drainOnShutdown} 90s
  '';
  trigger = [ (builtins.hashString "sha256" logindConfig) ];
  inherit (config.systemd.services.systemd-logind) reloadIfChanged;
  unitsOf = unit: interfaces: map unit (builtins.attrNames interfaces);
in
{
  config = lib.mkIf cfg.enable {
    # systemd stops units in reverse order. network.target does not cover scripted addresses and WireGuard's peers.
    systemd.services.floe.after = [
      "network.target"
    ]
    ++ unitsOf (name: "network-addresses-${name}.service") networking.interfaces
    # A change here restarts the agent. So the target stands for the peers' units, and the inventory's tunnel is named before it exists.
    ++ unitsOf (name: "wireguard-${name}.target") (
      { wg-floe = { }; } // networking.wireguard.interfaces
    )
    ++ unitsOf (name: "wg-quick-${name}.service") networking.wg-quick.interfaces
    ++ lib.optional config.services.tailscale.enable "tailscaled.service";

    environment.etc."systemd/logind.conf.d/floe.conf" = lib.mkIf drains { text = logindConfig; };
    # NixOS warns about reloadTriggers on a unit that it reloads after any change.
    systemd.services.systemd-logind = lib.mkIf (drains && config.services.logind.enable or true) {
      restartTriggers = lib.mkIf reloadIfChanged trigger;
      reloadTriggers = lib.mkIf (!reloadIfChanged) trigger;
    };
  };
}
