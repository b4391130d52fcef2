# The unit that runs the agent. One agent a machine, so one unit: a server without a client has no rights at all; a client needs root, and has what of it
# it uses. Tasks are held by processes of their own and outlive the unit (KillMode=process), so a switch restarts the agent and touches no task.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.floe;
  isClient = cfg.client.enable;
  hasNix = isClient && config.nix.enable;
  # For backups from a file system snapshot. btrfs needs no program.
  hasZfs = config.boot.supportedFilesystems.zfs or false;
  json = pkgs.formats.json { };
  written = json.generate "floe-agent.json" cfg.configuration;
  # The agent itself says what is wrong with a configuration, when the system is built and not when it starts.
  canAsk = pkgs.stdenv.buildPlatform.canExecute pkgs.stdenv.hostPlatform;
  hasUserData = cfg.client.userDataSource != null;
  userData = "/var/lib/floe/user-data";
  sampleUserData = json.generate "user-data.json" { client.servers = [ "192.0.2.1" ]; };
  checked = pkgs.runCommand "floe-agent.json" { } ''
    cp ${written} agent.json
    ${lib.getExe cfg.package} config validate agent.json ${lib.optionalString hasUserData "${sampleUserData}"}
    cp agent.json $out
  '';
  file = if canAsk then checked else written;
  # The configuration without what the agent takes over while it runs: only when this differs it has to start again.
  inherit (lib.importJSON ./keys.json) reloadable;
  fixed =
    prefix: set:
    builtins.mapAttrs (
      name: value: if builtins.isAttrs value then fixed "${prefix}${name}." value else value
    ) (lib.filterAttrs (name: _: !(builtins.elem "${prefix}${name}" reloadable)) set);

  # What may be gone once the machine is in its cluster is empty then; without SetCredential= the unit would not start.
  optional = name: path: lib.optional (path != null) { inherit name path; };
  loseable =
    optional "join-token" cfg.joinTokenFile
    ++ optional "host-secret" cfg.hostSecretFile
    ++ lib.optionals cfg.server.enable (optional "bootstrap-secret" cfg.server.bootstrapSecretFile);
  needed = lib.optionals cfg.server.enable (
    optional "keyring-key" cfg.server.keyringKeyFile
    ++ optional "s3-key-id" cfg.snapshots.bucket.accessKeyIdFile
    ++ optional "s3-key" cfg.snapshots.bucket.secretAccessKeyFile
    ++ optional "prometheus-token" cfg.autoscaler.prometheus.tokenFile
    ++ optional "hcloud-token" cfg.autoscaler.hcloud.tokenFile
    ++ optional "floating-ip-token" cfg.floatingIp.tokenFile
  );
  inherit (import ./types.nix { inherit lib; }) quote;
  # systemd would fail without naming the file. The agent refuses to start with this placeholder, and names it.
  placeholder =
    secret:
    "${secret.name}:floe-missing-secret ${
      builtins.replaceStrings [ "%" "\\" ] [ "%%" "\\\\" ] secret.path
    }";

  # Nothing that a server does needs more than its state, its sockets and its secrets.
  serverOnly = import ./sandbox.nix // {
    User = "floe";
    Group = "floe";
    AmbientCapabilities = "";
    RestrictAddressFamilies = [
      "AF_INET"
      "AF_INET6"
      # To resolve a bindAddress that is an interface or a range.
      "AF_NETLINK"
      "AF_UNIX"
    ];
    ReadWritePaths =
      lib.optional (cfg.snapshots.directory != null) cfg.snapshots.directory
      # With the dash, a share that is not mounted does not keep the agent from starting.
      ++ lib.optional (
        cfg.backup.repository != null && lib.hasPrefix "/" cfg.backup.repository
      ) "-${cfg.backup.repository}";
    # The token by which the agent knows root. It stays while the agent restarts.
    RuntimeDirectory = "floe";
    RuntimeDirectoryMode = "0711";
    RuntimeDirectoryPreserve = true;
  };

  # A client makes namespaces, mounts, cgroups and networks. It is in the machine's own mount namespace (nothing that would give it another one is set),
  # because tasks and network namespaces outlive it and the next agent must find them. Filters on system calls would be its tasks', too.
  withClient = {
    CapabilityBoundingSet = map (name: "CAP_${name}") [
      "AUDIT_WRITE"
      "BPF"
      "CHOWN"
      "DAC_OVERRIDE"
      "DAC_READ_SEARCH"
      "FOWNER"
      "FSETID"
      "IPC_LOCK"
      "KILL"
      "MKNOD"
      "NET_ADMIN"
      "NET_BIND_SERVICE"
      "NET_RAW"
      "SETFCAP"
      "SETGID"
      "SETPCAP"
      "SETUID"
      "SYS_ADMIN"
      "SYS_CHROOT"
      "SYS_NICE"
      "SYS_PTRACE"
      "SYS_RESOURCE"
    ];
    Delegate = true;
    # Tasks' lines may go through the agent into the journal, which would drop most of many. An interval of 0 would stand for the journal's own limits.
    LogRateLimitIntervalSec = "1s";
    LogRateLimitBurst = 1000000;
    # The last to go when memory runs out; tasks and their shims have scores of their own.
    OOMScoreAdjust = -900;
    TasksMax = "infinity";
  };
in
{
  config = lib.mkIf cfg.enable {
    environment.systemPackages = [ cfg.package ];
    services.prometheus.scrapeConfigs = lib.mkIf cfg.telemetry.scrape [
      {
        job_name = "floe";
        metrics_path = "/v1/metrics";
        params.format = [ "prometheus" ];
        static_configs = [ { targets = [ "127.0.0.1:${toString cfg.ports.http}" ]; } ];
      }
    ];
    environment.etc."floe/agent.json".source = file;

    # The package may be a release without this command.
    system.preSwitchChecks.floe = ''
      if ${lib.getExe cfg.package} operator upgrade check -help >/dev/null 2>&1; then
        ${lib.getExe cfg.package} operator upgrade check -data-dir /var/lib/floe
      fi
    '';

    users = lib.mkIf (!isClient) {
      users.floe = {
        isSystemUser = true;
        group = "floe";
        description = "floe's servers";
        home = "/var/lib/floe";
      };
      groups.floe = { };
    };

    systemd.tmpfiles.rules =
      let
        owner = if isClient then "root root" else "floe floe";
      in
      lib.optional (cfg.snapshots.directory != null) "d ${cfg.snapshots.directory} 0700 ${owner} -";

    systemd.services.floe = {
      description = "floe agent (${
        if !isClient then
          "server"
        else if cfg.server.enable then
          "server and client"
        else
          "client"
      })";
      wantedBy = [ "multi-user.target" ];
      wants = [ "network-online.target" ];
      after = [
        "network-online.target"
        "firewall.service"
        "nftables.service"
        "floe-backup-secrets.service"
      ];
      # The file's name does not change, so a switch has to be told of what is in it.
      restartTriggers = [
        (builtins.hashString "sha256" (builtins.toJSON (fixed "" cfg.configuration)))
      ];
      reloadTriggers = [ file ];
      # Tasks of the driver nix have their packages by way of the machine's own nix; its daemon fetches and builds them, not the agent.
      # Git artifacts and git+https flakes need git, and ssh for SSH remotes.
      # A client asks systemctl whether the machine is shutting down.
      # Backups need restic, and ssh for SFTP; they are always there, so that setting a repository restarts nothing. Volumes move with rsync.
      path =
        lib.optional hasNix config.nix.package
        ++ [
          pkgs.restic
          pkgs.openssh
        ]
        ++ lib.optionals isClient (
          [
            pkgs.gitMinimal
            pkgs.rsync
            config.systemd.package
          ]
          ++ lib.optional hasZfs config.boot.zfs.package
        );
      environment =
        builtins.mapAttrs (_: lib.mkDefault) config.networking.proxy.envVars
        // lib.optionalAttrs (hasNix && config.nix.daemon.enable or true) { NIX_REMOTE = "daemon"; };
      # Stopped and started in one go, with what the new system says: the time in which nobody watches the tasks is short.
      stopIfChanged = false;
      # An agent that cannot start yet, for its disk is full or a secret is late, tries again for as long as it takes.
      startLimitIntervalSec = 0;
      serviceConfig = {
        Type = "notify";
        # The command that reads the user data reports its error as the status.
        NotifyAccess = if hasUserData then "exec" else "main";
        ExecStartPre = lib.optional hasUserData "${lib.getExe cfg.package} config user-data -set-hostname -out ${userData} ${quote cfg.client.userDataSource}";
        ExecStart = "${lib.getExe cfg.package} agent -config /etc/floe/agent.json${lib.optionalString hasUserData " -config ${userData}/agent.json"}";
        # It waits for the agent's answer, so a switch says when the agent refuses what it reads.
        ExecReload = "${lib.getExe cfg.package} config reload -address http://127.0.0.1:${toString cfg.ports.http}";
        Restart = "on-failure";
        RestartSec = 2;
        # A long log is read before it is ready.
        TimeoutStartSec = "5min";
        WatchdogSec = 60;
        WatchdogSignal = "SIGKILL";
        KillMode = "process";
        KillSignal = "SIGTERM";
        StateDirectory = "floe";
        StateDirectoryMode = "0700";
        UMask = "0077";
        LimitNOFILE = 65536;
        LoadCredential = map (c: "${c.name}:${c.path}") (loseable ++ needed);
        SetCredential = map (c: "${c.name}:\\n") loseable ++ map placeholder needed;
      }
      // (if isClient then withClient else serverOnly);
    };
  };
}
