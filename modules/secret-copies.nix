# A service that copies secrets into a directory under /run, where only the agent can read them.
{ config, lib }:
{
  description,
  directory,
  # The path of each secret, followed by that of its copy.
  copies,
}:
let
  inherit (import ./types.nix { inherit lib; }) quote;
  # A missing secret does not hold up the others.
  script = ''status=0; while [ $# -gt 0 ]; do install -m 0400 -o ${
    if config.services.floe.client.enable then "root" else "floe"
  } "$1" "$2" || status=1; shift 2; done; exit $status'';
in
{
  inherit description;
  wantedBy = [ "multi-user.target" ];
  stopIfChanged = false;
  startLimitIntervalSec = 0;
  serviceConfig = {
    Type = "oneshot";
    RemainAfterExit = true;
    ExecStart = "/bin/sh -c ${quote script} sh ${lib.concatMapStringsSep " " quote copies}";
    Restart = "on-failure";
    RestartSec = 10;
    RuntimeDirectory = directory;
    RuntimeDirectoryMode = "0711";
    RuntimeDirectoryPreserve = "restart";
    ProtectSystem = "strict";
    PrivateNetwork = true;
    NoNewPrivileges = true;
  };
}
