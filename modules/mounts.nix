# Starts the agent after the mounts of its volumes and backups, without depending on them: a missing disk must stop only the jobs that use it.
# The data directory is different, and StateDirectory= already requires its mounts.
{ config, lib, ... }:
let
  cfg = config.services.floe;
  client = cfg.configuration.client or { };
  dataDir = "/var/lib/floe";
  # settings can hold blocks in other forms than the options produce.
  pathsIn =
    value:
    if builtins.isAttrs value then
      pathsIn (builtins.attrValues value)
    else if builtins.isList value then
      builtins.concatMap pathsIn value
    else
      lib.optional (builtins.isString value && lib.hasPrefix "/" value) value;
  volumes = lib.optionals cfg.client.enable (pathsIn [
    (client.host_volume or { })
    (client.host_volumes_dir or "${dataDir}/host_volumes")
    "${dataDir}/named_volumes"
  ]);
  paths = pathsIn [
    volumes
    cfg.backup.repository
    cfg.backup.archive.repository
    cfg.snapshots.directory
  ];

  parts =
    path: builtins.filter (part: builtins.isString part && part != "") (builtins.split "/" path);
  contains = outer: inner: lib.take (builtins.length (parts outer)) (parts inner) == parts outer;
  withParents =
    path:
    builtins.genList (n: builtins.concatStringsSep "/" (lib.take (n + 1) (parts path))) (
      builtins.length (parts path)
    );

  # As systemd-escape --path, for printable ASCII.
  hex =
    n:
    builtins.substring (n / 16) 1 "01234567" + builtins.substring (lib.mod n 16) 1 "0123456789abcdef";
  character = code: builtins.fromJSON ''"\u00${code}"'';
  special = builtins.filter (code: builtins.match "[A-Za-z0-9:_./]" (character code) == null) (
    builtins.genList (n: hex (n + 32)) 95
  );
  escape = builtins.replaceStrings (map character special) (map (code: "\\x${code}") special);
  unitOf =
    path:
    builtins.replaceStrings [ "/." "/" ] [ "\\x2e" "" ]
      "/${builtins.concatStringsSep "-" (map escape (parts path))}.mount";

  mounts = lib.mapAttrsToList (name: mount: { mountPoint = name; } // mount) config.fileSystems;
  mountPoints = wanted: map (mount: mount.mountPoint) (builtins.filter wanted mounts);
  hasOption =
    pattern: mount: builtins.any (option: builtins.match pattern option != null) mount.options;
  nested = mountPoints (
    mount: builtins.any (path: contains path mount.mountPoint) (paths ++ [ dataDir ])
  );
  # A share that a job serves waits for the agent, which would make a cycle.
  later = mountPoints (hasOption "x-systemd\\.(after|requires)=floe\\.service");
  # Every parent is named, so it does not matter how it gets mounted. Ordering after a unit that does not exist has no effect.
  units = lib.genAttrs (map unitOf (builtins.concatMap withParents paths ++ nested)) lib.id;
  isValid = unit: builtins.match "[!-~]{7,255}" unit != null;

  isSystem =
    mount:
    mount.neededForBoot
    || builtins.any (contains mount.mountPoint) [
      dataDir
      "/boot"
      "/etc"
      "/nix/store"
      "/usr"
      "/var/log"
    ];
  systemDevices = map (mount: mount.device) (builtins.filter isSystem mounts);
  stopsBoot =
    mount:
    builtins.any (contains mount.mountPoint) volumes
    && lib.hasPrefix "/dev/" (toString mount.device)
    && !builtins.elem mount.device systemDevices
    && !hasOption "nofail|noauto|_netdev|x-systemd\\.automount" mount;
in
{
  config = lib.mkIf cfg.enable {
    # A unit of its own, because a change to the agent's unit restarts the agent, and a new volume should only reload it.
    systemd.services.floe-mounts = {
      description = "floe: wait for the mounts of volumes and backups";
      after = builtins.filter isValid (builtins.attrNames (removeAttrs units (map unitOf later)));
      # Longer than the 90 seconds that systemd waits for a device, and a limit for mounts that have none.
      unitConfig.JobTimeoutSec = "2min";
      stopIfChanged = false;
      startLimitIntervalSec = 0;
      serviceConfig = {
        Type = "oneshot";
        RemainAfterExit = true;
        ExecStart = "/bin/sh -c true";
      };
    };
    systemd.services.floe = {
      wants = [ "floe-mounts.service" ];
      after = [ "floe-mounts.service" ];
    };

    warnings = map (
      path:
      ''fileSystems."${path}".options: lacks "nofail", so this host does not boot without that disk. With it, only the jobs that use the disk wait''
    ) (mountPoints stopsBoot);
  };
}
