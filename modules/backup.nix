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
  inherit (cfg) backup;
  maybe =
    type: example: description:
    mkOption {
      type = types.nullOr type;
      default = null;
      inherit example description;
    };

  directory = "floe-backup";
  secrets = lib.filterAttrs (_: path: path != null) {
    password_file = backup.passwordFile;
    environment_file = backup.environmentFile;
    ssh_key_file = backup.sshKeyFile;
  };
  copyOf = key: "/run/${directory}/${key}";
  knownHosts = "floe/backup-known-hosts";

  isSet = backup.repository != null;
  startsWith = prefix: isSet && lib.hasPrefix prefix backup.repository;
  check = assertion: option: text: {
    inherit assertion;
    message = "services.floe.backup.${option}: ${text}";
  };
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
    };
    backupSettings = mkOption {
      type = types.attrsOf types.anything;
      internal = true;
      description = "The agent's `backup` block.";
    };
  };

  config = lib.mkIf cfg.enable {
    services.floe.backupSettings = builtins.mapAttrs (key: _: copyOf key) secrets // {
      inherit (backup) repository;
      known_hosts_file = if backup.hostKey == null then null else "/etc/${knownHosts}";
      ca_file = backup.caFile;
    };
    environment.etc.${knownHosts} = lib.mkIf (backup.hostKey != null) {
      text = "* ${backup.hostKey}\n";
    };
    # For reading a backup without floe.
    environment.systemPackages = lib.optional isSet pkgs.restic;

    assertions = [
      (check (
        builtins.any (value: value != null) (builtins.attrValues backup) -> isSet
      ) "repository" "is missing, but other backup options are set")
      (check (isSet -> backup.passwordFile != null) "passwordFile" "is missing")
      (check (
        startsWith "sftp:" -> backup.sshKeyFile != null && backup.hostKey != null
      ) "sshKeyFile" "or hostKey is missing: an SFTP repository needs both")
      (check (
        startsWith "s3:" -> backup.environmentFile != null
      ) "environmentFile" "is missing: an S3 repository needs its access key")
    ];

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
