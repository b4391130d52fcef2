# Jobs that belong to the cluster. Every host declares the same ones: clients keep their packages, and any server submits them (`floe cluster jobs`).
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  cfg = config.services.floe;
  inherit (cfg.cluster)
    jobs
    objects
    objectsText
    owner
    ;
  files = import ./job-files.nix {
    inherit config lib pkgs;
    args = cfg.cluster.jobArguments;
    keepsPackages = !cfg.cluster.selectsPackages;
  };
  hasUserData = cfg.client.userDataSource != null;
  node = {
    inherit (pkgs.stdenv.hostPlatform) system;
    inherit (cfg.configuration) datacenter;
    pool = cfg.configuration.client.node_pool or (if hasUserData then null else "default");
    class = cfg.configuration.client.node_class or "";
    name = if hasUserData then null else cfg.configuration.name;
  };
  directory = files.directory jobs;
  command =
    wait:
    "${lib.getExe cfg.package} cluster jobs -address http://127.0.0.1:${toString cfg.ports.http} -owner ${owner} -prune -wait ${wait} ${
      lib.optionalString (
        objects != null
      ) "-objects ${pkgs.writeTextDir "floe-objects.json" objectsText}/floe-objects.json "
    }${directory}";

  secretFiles =
    map (source: source.file) (
      builtins.concatMap builtins.attrValues (builtins.attrValues (objects.variables or { }))
    )
    ++ builtins.catAttrs "clientSecretFile" (builtins.attrValues (objects.authMethods or { }));
  credentials = lib.genAttrs secretFiles (
    path: "secret-${builtins.substring 0 16 (builtins.hashString "sha256" path)}"
  );
  # Other files may appear only during the activation.
  copiedFiles = builtins.filter (lib.hasPrefix "/etc/floe/variable-") (
    builtins.attrNames credentials
  );
in
{
  options.services.floe.cluster = {
    jobs = mkOption {
      type = types.nullOr (types.attrsOf (types.either types.path (types.attrsOf types.anything)));
      default = null;
      example = lib.literalExpression "{ web = ./web.hcl; }";
      description = ''
        Jobs that belong to the cluster, in the same forms as {option}`services.floe.jobs`. `mkCluster { jobs = ...; }` sets this on every host.
        Clients keep the packages that the jobs refer to. Servers submit the jobs and stop removed ones, but not when they boot an older generation.
      '';
    };
    jobArguments = mkOption {
      type = types.raw;
      default = null;
      internal = true;
      description = "Arguments of the Nix job files, so that they are the same on every host. Null for the host's own.";
    };
    selectsPackages = mkOption {
      type = types.bool;
      default = false;
      internal = true;
      description = "Whether the host has only the packages of the jobs that may run on it.";
    };
    objects = mkOption {
      type = types.raw;
      default = null;
      internal = true;
      description = "The inventory's `cluster.objects`, with its `cluster.variables` as `variables`. Null if it has neither.";
    };
    objectsText = mkOption {
      type = types.nullOr types.str;
      default = null;
      internal = true;
      description = "The same as `floe cluster jobs -objects` reads it.";
    };
    jobFiles = mkOption {
      type = types.nullOr (types.attrsOf types.str);
      default = null;
      internal = true;
      description = "The contents of the job files, by name, for `floe cluster diff`.";
    };
    command = mkOption {
      type = types.nullOr types.str;
      default = null;
      internal = true;
      description = "The command with which this server's unit submits them.";
    };
    owner = mkOption {
      type = types.strMatching "[a-zA-Z0-9._-]{1,64}";
      default = "cluster";
      example = "production";
      description = "Owner recorded in each of {option}`services.floe.cluster.jobs`. `mkCluster` sets it to `cluster.` and the cluster's name.";
    };
  };

  config = lib.mkIf (cfg.enable && jobs != null) {
    assertions = [
      {
        assertion = cfg.server.enable -> cfg.configuration ? keyring;
        message = "services.floe.cluster.jobs: needs a keyring, because the servers record the jobs' revisions in a variable: set services.floe.server.keyringKeyFile (in an inventory: cluster.secrets)";
      }
      {
        assertion = owner != cfg.jobsOwner;
        message = "services.floe.cluster.owner: is the same as services.floe.jobsOwner, so each would stop the other's jobs: change one";
      }
    ];
    services.floe.cluster.jobFiles = files.contents jobs;
    services.floe.cluster.objectsText = lib.mkIf (objects != null) (
      builtins.toJSON (objects // { inherit credentials; })
    );
    system.extraDependencies = lib.optional cfg.client.enable (
      if cfg.cluster.selectsPackages then files.packagesFor node jobs else directory
    );
    services.floe.cluster.command = lib.mkIf cfg.server.enable (command "10m");
    # jobs.nix has the rest of the unit.
    systemd.services.floe-cluster-jobs = lib.mkIf cfg.server.enable (
      lib.mkMerge [
        (lib.mkIf (config.system.configurationRevision or null != null) {
          environment.FLOE_DECLARED_COMMIT = config.system.configurationRevision;
        })
        (lib.mkIf (credentials != { }) {
          serviceConfig = {
            LoadCredential = lib.mapAttrsToList (path: name: "${name}:${path}") credentials;
            # With a default, the unit starts without a file, and floe can name it.
            SetCredential = map (name: "${name}:\\n") (builtins.attrValues credentials);
          };
        })
      ]
    );
    system.preSwitchChecks.floe-cluster-secrets = lib.mkIf (cfg.server.enable && copiedFiles != [ ]) ''
      if [ "$2" = switch ] || [ "$2" = test ]; then
        ${lib.concatMapStringsSep "\n  " (
          path:
          "[ -s ${lib.escapeShellArg path} ] || { echo ${lib.escapeShellArg "floe: the declared secret ${path} is missing or empty: run floe cluster secrets -copy"} >&2; exit 1; }"
        ) copiedFiles}
      fi
    '';
    # A new generation can have the running system, as after a rollback and a revert. A switch starts this unit even then, because it has ended.
    systemd.services.floe-cluster-jobs-trigger = lib.mkIf cfg.server.enable {
      description = "Check floe's cluster jobs after a switch";
      wantedBy = [ "multi-user.target" ];
      path = [ config.systemd.package ];
      serviceConfig = {
        Type = "oneshot";
        ExecStart = "/bin/sh -c '[ \"$$(systemctl show --property SubState --value floe-cluster-jobs)\" != exited ] || systemctl try-restart --no-block floe-cluster-jobs'";
      };
    };
    # Unlike a unit's output, this reaches the terminal of nixos-rebuild. The agent may be down, which must not stop the switch.
    system.preSwitchChecks.floe-cluster-jobs = lib.mkIf cfg.server.enable ''
      if [ "$2" = switch ] || [ "$2" = test ]; then
        ${command "0s"} -explain "$1" 2>/dev/null || true
      fi
    '';
    # For `floe cluster diff` without the flake.
    environment.etc."floe/cluster-jobs.json" = lib.mkIf cfg.server.enable {
      text = builtins.toJSON (
        { inherit owner directory; } // lib.optionalAttrs (objects != null) { inherit objectsText; }
      );
    };
    # `floe cluster apply` runs this after the last host.
    environment.etc."floe/cluster-jobs" = lib.mkIf cfg.server.enable {
      text = "exec ${command "1m"} \"$@\"\n";
    };
  };
}
