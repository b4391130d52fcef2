# A server and a client, and three generations that must not stay.
{ cluster, ... }:
let
  generation = {
    hosts = {
      server = {
        role = "server";
        address = "192.168.1.2";
      };
      worker = {
        role = "client";
        address = "192.168.1.3";
      };
    };
    jobs = import ./web-job.nix 1;
  };
in
import ./deployed.nix {
  inherit cluster;
  generations = {
    first = generation;
    # Without a network.
    offline = generation;
    # Reachable over SSH, but cut off from the server.
    isolated = generation;
    # With a new initrd, and without SSH.
    closed = generation;
  };
  module =
    {
      config,
      lib,
      pkgs,
      ...
    }:
    let
      lost = {
        offline = "192.168.1.0/25";
        isolated = "192.168.1.2/32";
      };
      route =
        verb:
        "${lib.getExe' pkgs.busybox "busybox"} ip route ${verb} blackhole ${lost.${config.declaration}}";
    in
    {
      virtualisation.useBootLoader = true;
      boot.initrd.availableKernelModules = lib.optional (config.declaration == "closed") "dummy";
      services.openssh.openFirewall = config.declaration != "closed";
      systemd.services = lib.mkIf (lost ? ${config.declaration}) {
        blackhole = {
          wantedBy = [ "multi-user.target" ];
          serviceConfig = {
            Type = "oneshot";
            RemainAfterExit = true;
            ExecStart = route "add";
            ExecStop = route "del";
          };
        };
      };
    };
}
