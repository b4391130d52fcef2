# The unit that submits the declared jobs: first the host's own (services.floe.jobs), then the cluster's (cluster-jobs.nix).
# Every server has it, also without jobs, so that the last job to be removed is stopped too.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.floe;
  files = import ./job-files.nix { inherit config lib pkgs; };
  # On a server, the agent's local token. It exists as soon as the agent runs.
  localToken = "/run/floe/tokens/${toString cfg.ports.http}";
  token =
    if !(cfg.configuration.acl.enabled or true) then
      null
    else if cfg.jobsTokenFile != null then
      cfg.jobsTokenFile
    else
      localToken;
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
  runAll = lib.concatMapStringsSep "" (command: "${command} || status=1; ");
  hostCommands = runAll (shared ++ [ own ]);

  # The unit also runs for the cluster's jobs. That must not undo a manual change to a job of the host, or run its batch job again,
  # so a file remembers until the next boot which of the host's declarations has succeeded.
  marker = "%t/floe-cluster-jobs/host";
  digest = builtins.hashString "sha256" hostCommands;
  script = builtins.concatStringsSep "" [
    "status=0; read -r last 2>/dev/null <${marker}; "
    "if [ \"$$last\" != ${digest} ]; then : >${marker}; ${hostCommands}[ $$status != 0 ] || echo ${digest} >${marker}; fi; "
    (runAll (lib.optional (cfg.cluster.command != null) cfg.cluster.command))
    "exit $$status"
  ];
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

        # After a rollback to 0.5.0, its own unit has submitted the host's jobs, and has left the marker as it was.
        system.activationScripts.floe-cluster-jobs = ''
          if [ -e /run/current-system/etc/systemd/system/floe-jobs.service ]; then
            rm -f /run/floe-cluster-jobs/host
          fi
        '';

        systemd.services.floe-cluster-jobs = {
          description = "floe's declared jobs";
          # The agent pulls this unit in, never the reverse: with Wants=, Requires= or Requisite=, each retry would cancel `systemctl stop floe`.
          wantedBy = [
            "multi-user.target"
            "floe.service"
          ];
          after = [ "floe.service" ];
          # An agent that has not started yet (a secret is late) has written no token. Skip instead of using up the retries; its next start brings us back.
          unitConfig = lib.optionalAttrs (token == localToken) { ConditionPathExists = token; };
          # Five times in an hour; then it has failed.
          startLimitIntervalSec = 3600;
          serviceConfig = import ./sandbox.nix // {
            # A switch does not wait for it: a new cluster waits for its other servers, which are switched later.
            Type = "exec";
            RemainAfterExit = true;
            ExecStart = "/bin/sh -c '${script}'";
            RuntimeDirectory = "floe-cluster-jobs";
            RuntimeDirectoryPreserve = "yes";
            LoadCredential = lib.optional (token != null) "token:${token}";
            Environment = lib.optional (token != null) "FLOE_TOKEN_FILE=%d/token";
            Restart = "on-failure";
            RestartSec = 30;
            # It reads files and calls the agent, and needs nothing else.
            DynamicUser = true;
            IPAddressAllow = "localhost";
            IPAddressDeny = "any";
            RestrictAddressFamilies = "AF_INET AF_INET6";
            UMask = "0077";
          };
        };
      };
}
