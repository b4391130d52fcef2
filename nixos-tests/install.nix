# From empty machines with a data disk to a served page, and the repair of a cluster whose server does not start.
{ cluster, ... }:
let
  first = {
    hosts.one = {
      role = "both";
      address = "192.168.1.2";
    };
    hosts.two = {
      role = "client";
      address = "192.168.1.3";
    };
    jobs = import ./web-job.nix 2;
  };
in
import ./deployed.nix {
  inherit cluster;
  rebooted = [ "one" ];
  generations = {
    inherit first;
    broken = first;
  };
  module =
    { config, lib, ... }:
    {
      systemd.services.floe = lib.mkIf (config.declaration == "broken") {
        serviceConfig.ReadOnlyPaths = [ "/var/lib/floe/server" ];
      };
    };
}
