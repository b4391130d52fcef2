# Starts the WireGuard tunnel once its key has arrived. Restart= on the tunnel's own unit cannot do this: each restart pulls in the peers' units, which
# start the tunnel again without a pause, and a switch never returns.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  tunnel = "wireguard-wg-floe";
  inherit (config.networking) wireguard;
  key = wireguard.interfaces.wg-floe.privateKeyFile;
in
{
  systemd.services = lib.mkIf (wireguard.interfaces ? wg-floe && !wireguard.useNetworkd) {
    ${tunnel} = {
      onFailure = [ "floe-tunnel-retry.service" ];
      startLimitIntervalSec = 0;
    };
    floe-tunnel-retry = {
      description = "Start floe's WireGuard tunnel when ${key} contains a key";
      path = [
        pkgs.coreutils
        pkgs.wireguard-tools
        config.systemd.package
      ];
      startLimitIntervalSec = 0;
      serviceConfig = {
        Type = "exec";
        Environment = [ (builtins.toJSON "KEY=${key}") ];
        ExecStart = "/bin/sh -c 'until sleep 2 && wg pubkey >/dev/null 2>&1 <\"$$KEY\" && systemctl start ${tunnel}.service; do :; done'";
      };
    };
  };
}
