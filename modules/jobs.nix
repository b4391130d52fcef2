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
  # On a server the one by which its agent knows root. It is there as soon as the agent is.
  localToken = "/run/floe/tokens/${toString cfg.ports.http}";
  token =
    if !(cfg.configuration.acl.enabled or true) then
      null
    else if cfg.jobsTokenFile != null then
      cfg.jobsTokenFile
    else
      localToken;
  isInline = job: builtins.isAttrs job && job.type or "" != "derivation";
  ending = file: builtins.head (builtins.match ".*\\.(nix|hcl|nomad|json)" (toString file));
  copy =
    name: job:
    if isInline job then
      "cp ${pkgs.writeText "${name}.json" cfg.jobTexts.${name}} $out/${name}.json"
    else
      "cp ${job} $out/${name}.${ending job}";
  specFlags =
    kind: wrap:
    lib.mapAttrsToList (
      name: spec:
      "-${kind}-file ${pkgs.writeText "${kind}-${name}.json" (builtins.toJSON (wrap name spec))}"
    );

  # A job with an error fails the build, not the switch.
  canAsk = pkgs.stdenv.buildPlatform.canExecute pkgs.stdenv.hostPlatform;
  folder = pkgs.runCommand "floe-jobs" { } ''
    mkdir $out
    ${builtins.concatStringsSep "\n" (lib.mapAttrsToList copy cfg.jobs)}
    for file in $out/*; do
      [ ! -e "$file" ] || ${
        if canAsk then "${lib.getExe cfg.package} job validate \"$file\"" else "true"
      }
    done
  '';
in
{
  config =
    lib.mkIf
      (
        cfg.enable
        && (cfg.server.enable || cfg.jobs != { } || cfg.namespaces != { } || cfg.nodePools != { })
      )
      {
        services.floe.jobsFolder = folder;
        services.floe.jobTexts = builtins.mapAttrs (name: job: builtins.toJSON { job.${name} = job; }) (
          lib.filterAttrs (_: isInline) cfg.jobs
        );

        systemd.services.floe-jobs = {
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
            # A switch does not wait for it: a cluster that begins waits for its other servers, which are switched later.
            Type = "exec";
            RemainAfterExit = true;
            ExecStart = builtins.concatStringsSep " " (
              [
                "${lib.getExe cfg.package} job reconcile"
                "-address http://127.0.0.1:${toString cfg.ports.http}"
                "-owner ${cfg.jobsOwner}"
              ]
              ++ lib.optional cfg.pruneJobs "-prune"
              ++ specFlags "namespace" (name: spec: spec // { inherit name; }) cfg.namespaces
              ++ specFlags "node-pool" (name: spec: { node_pool.${name} = spec; }) cfg.nodePools
              ++ [ "-wait 10m ${cfg.jobsFolder}" ]
            );
            LoadCredential = lib.optional (token != null) "token:${token}";
            Environment = lib.optional (token != null) "FLOE_TOKEN_FILE=%d/token";
            Restart = "on-failure";
            RestartSec = 30;
            # It reads files and speaks with the agent, and needs nothing else.
            DynamicUser = true;
            IPAddressAllow = "localhost";
            IPAddressDeny = "any";
            RestrictAddressFamilies = "AF_INET AF_INET6";
            UMask = "0077";
          };
        };
      };
}
