# The restic repository for volume backups and the cluster's snapshots. As for notifications, the agent reads copies of the secrets, so that adding or
# changing one does not restart it.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  inherit (import ./types.nix { inherit lib; }) runtimeFile;
  cfg = config.services.floe;
  backup = removeAttrs cfg.backup [ "archive" ];
  inherit (cfg.backup) archive;
  maybe =
    type: example: description:
    mkOption {
      type = types.nullOr type;
      default = null;
      inherit example description;
    };

  directory = "floe-backup";
  secretsOf =
    store:
    lib.filterAttrs (_: path: path != null) {
      password_file = store.passwordFile;
      environment_file = store.environmentFile;
      ssh_key_file = store.sshKeyFile;
    };
  secrets =
    secretsOf backup // lib.mapAttrs' (key: lib.nameValuePair "archive_${key}") (secretsOf archive);
  copyOf = key: "/run/${directory}/${key}";
  # The agent's settings for the repository or the archive. `prefix` is that of the store's copies.
  settingsOf =
    name: prefix: store:
    builtins.mapAttrs (key: _: copyOf "${prefix}${key}") (secretsOf store)
    // {
      inherit (store) repository;
      known_hosts_file = if store.hostKey == null then null else "/etc/floe/${name}-known-hosts";
      ca_file = store.caFile;
    };
  knownHostsOf = store: lib.mkIf (store.hostKey != null) { text = "* ${store.hostKey}\n"; };

  isSet = backup.repository != null;
  assertionsOf =
    at: store:
    let
      isSet = store.repository != null;
      startsWith = prefix: isSet && lib.hasPrefix prefix store.repository;
      check = assertion: option: text: {
        inherit assertion;
        message = "services.floe.${at}.${option}: ${text}";
      };
    in
    [
      (check (
        builtins.any (value: value != null) (builtins.attrValues store) -> isSet
      ) "repository" "is missing, but other backup options are set")
      (check (isSet -> store.passwordFile != null) "passwordFile" "is missing")
      (check (
        startsWith "sftp:" -> store.sshKeyFile != null && store.hostKey != null
      ) "sshKeyFile" "or hostKey is missing: an SFTP repository needs both")
      (check (
        startsWith "s3:" -> store.environmentFile != null
      ) "environmentFile" "is missing: an S3 repository needs its access key")
    ];
in
{
  options.services.floe = {
    backup = {
      repository =
        maybe (types.strMatching "(/|sftp:|s3:|rest:).+") "sftp://u1@u1.your-storagebox.de:23/floe"
          "The restic repository for volume backups and the cluster's snapshots: a directory, or an `sftp:`, `s3:` or `rest:` location without a password. Set it on all hosts.";
      passwordFile =
        maybe runtimeFile "/run/secrets/floe-backup-password"
          "File containing the repository's password.";
      environmentFile =
        maybe runtimeFile "/run/secrets/floe-backup-credentials"
          "File with `NAME=value` lines: `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, or `RESTIC_REST_USERNAME` and `RESTIC_REST_PASSWORD`.";
      sshKeyFile =
        maybe runtimeFile "/run/secrets/floe-backup-ssh-key"
          "File containing the private SSH key for an SFTP repository, without a passphrase.";
      hostKey =
        maybe (types.strMatching "(ssh|ecdsa)-[a-z0-9-]+ [A-Za-z0-9+/=]+") "ssh-ed25519 AAAAC3NzaC1lZDI1"
          "Public key of the SFTP server.";
      caFile =
        maybe (types.strMatching "/.*") "/etc/ssl/my-ca.pem"
          "PEM file of the CAs that an S3 or REST server is verified with. The agent must be able to read it.";
      archive = {
        repository =
          maybe (types.strMatching "(/|sftp:|s3:).+") "s3:https://s3.example.com/archives"
            "The store for the write-ahead logs of databases with `backup.archive`: a directory, or an `sftp:` or `s3:` location. The databases' tasks get its credentials, so give it its own.";
        passwordFile =
          maybe runtimeFile "/run/secrets/floe-archive-password"
            "File containing the password that encrypts the archives.";
        environmentFile =
          maybe runtimeFile "/run/secrets/floe-archive-credentials"
            "File with `NAME=value` lines: `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and optionally `AWS_DEFAULT_REGION`.";
        sshKeyFile =
          maybe runtimeFile "/run/secrets/floe-archive-ssh-key"
            "File containing the private SSH key for an SFTP store, without a passphrase.";
        hostKey =
          maybe (types.strMatching "(ssh|ecdsa)-[a-z0-9-]+ [A-Za-z0-9+/=]+") "ssh-ed25519 AAAAC3NzaC1lZDI1"
            "Public key of the SFTP server.";
        caFile =
          maybe (types.strMatching "/.*") "/etc/ssl/my-ca.pem"
            "PEM file of the CAs that an S3 server is verified with.";
      };
    };
    backupSettings = mkOption {
      type = types.attrsOf types.anything;
      internal = true;
      description = "The agent's `backup` block.";
    };
  };

  config = lib.mkIf cfg.enable {
    services.floe.backupSettings =
      settingsOf "backup" "" backup
      // lib.optionalAttrs (archive.repository != null) {
        archive = settingsOf "archive" "archive_" archive;
      };
    environment.etc."floe/backup-known-hosts" = knownHostsOf backup;
    environment.etc."floe/archive-known-hosts" = knownHostsOf archive;
    # For reading a backup without floe.
    environment.systemPackages = lib.optional isSet pkgs.restic;

    assertions = assertionsOf "backup" backup ++ assertionsOf "backup.archive" archive;

    systemd.services = lib.mkIf (secrets != { }) {
      floe-backup-secrets = import ./secret-copies.nix { inherit config lib; } {
        description = "floe: backup secrets for the agent";
        inherit directory;
        copies = builtins.concatLists (
          lib.mapAttrsToList (key: path: [
            path
            (copyOf key)
          ]) secrets
        );
      };
    };
  };
}
