# The unit that brings services.floe.jobs to the cluster. What is to be done floe itself finds out (`floe job reconcile`): here is only the folder of files.
# It is there on every server, also one without jobs: the last one that was taken out is stopped, too.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.floe;
  files = import ./job-files.nix { inherit config lib pkgs; };
  specFlags =
    kind: wrap:
    lib.mapAttrsToList (
      name: spec:
      "-${kind}-file ${pkgs.writeTextDir "${kind}-${name}.json" (builtins.toJSON (wrap name spec))}/${kind}-${name}.json"
    );
  reconcile =
    owner: flags: directory:
    builtins.concatStringsSep " " (
      [
        "${lib.getExe cfg.package} job reconcile"
        "-address http://127.0.0.1:${toString cfg.ports.http}"
        "-owner ${owner}"
      ]
      ++ flags
      ++ [ "-wait 10m ${directory}" ]
    );
  own = reconcile cfg.jobsOwner (
    lib.optional cfg.pruneJobs "-prune"
    ++ specFlags "namespace" (name: spec: spec // { inherit name; }) cfg.namespaces
    ++ specFlags "node-pool" (name: spec: { node_pool.${name} = spec; }) cfg.nodePools
  ) cfg.jobsFolder;
  # Earlier releases declared these as the host's own. They change their owner first, so that the host does not prune them.
  shared = lib.mapAttrsToList (
    owner: names:
    reconcile owner [ "-take-over ${cfg.jobsOwner}" ] (
      files.directory (lib.filterAttrs (name: _: builtins.elem name names) cfg.jobs)
    )
  ) cfg.sharedJobs;
  # Each runs even if an earlier one fails.
  all = "/bin/sh -c 'status=0; ${
    lib.concatMapStringsSep "" (command: "${command} || status=1; ") (shared ++ [ own ])
  }exit $$status'";
in
{
  config =
    lib.mkIf
      (
        cfg.enable
        && (cfg.server.enable || cfg.jobs != { } || cfg.namespaces != { } || cfg.nodePools != { })
      )
      {
        services.floe.jobsFolder = files.directory (
          removeAttrs cfg.jobs (builtins.concatLists (builtins.attrValues cfg.sharedJobs))
        );
        services.floe.jobTexts = files.texts cfg.jobs;

        systemd.services.floe-jobs = files.service "floe's declared jobs" (
          if shared == [ ] then own else all
        );
      };
}
