# From empty machines to a cluster on a tailnet. Tailscale itself does not run: a VLAN called tailscale0 appears some seconds after a host has the right
# auth key, with an address that the inventory does not know, and /etc/hosts replaces MagicDNS.
{ cluster, ... }:
let
  tailnet = "tail1234.ts.net";
  assigned = {
    one = "100.101.7.23";
    two = "100.64.90.4";
    three = "100.120.3.77";
    worker = "100.88.41.5";
  };
  host = role: number: {
    inherit role;
    address = "192.168.1.${toString number}";
  };
  servers = {
    one = host "both" 2;
    three = host "server" 3;
    two = host "server" 4;
  };
  generation = count: hosts: {
    cluster = { inherit tailnet; };
    inherit hosts;
    jobs = import ./web-job.nix count;
  };
in
import ./deployed.nix {
  inherit cluster;
  rebooted = [ "one" ];
  generations = {
    first = generation 1 servers;
    grown = generation 2 (servers // { worker = host "client" 5; });
  };
  module =
    { config, lib, ... }:
    lib.mkIf config.services.floe.enable {
      services.tailscale.enable = false;
      networking.hosts = lib.mapAttrs' (
        name: address: lib.nameValuePair address [ "${name}.${tailnet}" ]
      ) assigned;
      environment.etc."tailnet-up".text = ''
        PATH=/run/current-system/sw/bin
        grep -q ^tskey-valid ${config.services.tailscale.authKeyFile}
        sleep 3
        uplink=$(ip -oneline address show to 192.168.1.0/24 | cut -d' ' -f2)
        ip link add link "$uplink" name tailscale0 mtu 1280 up type vlan id 7
        ip address add ${assigned.${config.networking.hostName}}/10 dev tailscale0
        # On NixOS it is a link, and has the names already.
        [ -L /etc/hosts ] || printf '%s %s.${tailnet}\n' ${
          toString (lib.mapAttrsToList (name: address: "${address} ${name}") assigned)
        } >>/etc/hosts
      '';
      systemd.services.tailscaled-autoconnect = {
        description = "Fake login to a tailnet";
        wantedBy = [ "multi-user.target" ];
        serviceConfig = {
          Type = "oneshot";
          RemainAfterExit = true;
          ExecStart = "/bin/sh -e /etc/tailnet-up";
        };
      };
    };
}
