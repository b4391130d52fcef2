# Two regions of one flake. `admin` deploys them, and is in neither.
{ cluster, ... }:
let
  host = role: number: {
    inherit role;
    address = "192.168.1.${toString number}";
  };
  hosts = {
    fsn.fsn1 = host "both" 2;
    # A server without a client runs in a sandbox, as the user floe.
    hel.hel1 = host "server" 3;
    hel.hel2 = host "client" 4;
  };
  region = name: federation: {
    cluster = {
      inherit name federation;
      region = name;
    };
    hosts = hosts.${name};
  };
  linkTo = peer: {
    authoritativeRegion = "fsn";
    peers.${peer} = { };
  };
  job = busybox: version: {
    job.web = {
      multiregion = {
        strategy = {
          max_parallel = 1;
          on_failure = "fail_all";
        };
        region = [
          { fsn.count = 1; }
          { hel.count = 2; }
        ];
      };
      group.web = {
        count = 0;
        ephemeral_disk.size = 10;
        # An update waits for its promotion, so that the script decides when the link is cut.
        update = {
          canary = 1;
          min_healthy_time = "1s";
        };
        task.wait = {
          driver = "exec";
          config.command = busybox;
          config.args = [
            "sh"
            "-c"
            "echo ${version} in $NOMAD_REGION; exec ${busybox} sleep 3600"
          ];
          logs = {
            max_files = 1;
            max_file_size = 1;
          };
          resources = {
            cpu = 50;
            memory = 16;
          };
        };
      };
    };
  };
in
import ./deployed.nix {
  inherit cluster;
  # Listed second, the authoritative region is still deployed first.
  generations.first.regions = [
    (region "hel" (linkTo "fsn"))
    (region "fsn" (linkTo "hel"))
  ];
  generations.apart.regions = [
    (region "hel" null)
    (region "fsn" null)
  ];
  module =
    { lib, pkgs, ... }:
    {
      environment.etc = lib.genAttrs [ "jobs/first.json" "jobs/second.json" ] (path: {
        text = builtins.toJSON (job (lib.getExe' pkgs.busybox "busybox") (baseNameOf path));
      });
    };
}
