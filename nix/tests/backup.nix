# What mkCluster makes of cluster.backup. Each case has what is `found` and what it `is` meant to be.
{ self, lib }:
let
  # The templates' commented example.
  backup = {
    repository = "sftp://u123456@u123456.your-storagebox.de:23/floe";
    hostKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIReplaceWithTheKeyOfYourStorageServer0000000";
  };
  inventory =
    cluster: lib.recursiveUpdate (import ../../templates/hetzner/hosts.nix) { inherit cluster; };
  make =
    cluster:
    builtins.mapAttrs (_: system: system.config)
      (self.lib.mkCluster {
        root = ../../templates/hetzner;
        inventory = inventory cluster;
        modules = [
          { options.disko.devices = lib.mkOption { type = lib.types.anything; }; }
          ../../templates/hetzner/common.nix
        ];
      }).nixosConfigurations;
  plain = make { };
  sftp = make { inherit backup; };
  archive.repository = "s3:https://s3.example.com/archives";
  archived = make {
    backup = backup // {
      inherit archive;
    };
  };
  appendOnly = {
    secrets = "agenix";
    backup = {
      repository = "rest:https://backup.example.com:8001/floe";
      clientRepository = "rest:https://backup.example.com/floe";
      clientCredentials = true;
    };
  };
  withoutReload = config: removeAttrs config.systemd.services.floe [ "reloadTriggers" ];
  programs = config: map (package: package.pname or package.name) config.systemd.services.floe.path;
in
{
  # For the agent to validate.
  machines.client-with-a-repository = sftp.worker-1;
  machines.client-with-an-archive = archived.worker-1;

  expected = {
    every-host-gets-the-repository = {
      found = map (config: config.services.floe.configuration.backup) [
        sftp.control-1
        sftp.worker-1
      ];
      is = builtins.genList (_: {
        inherit (backup) repository;
        password_file = "/run/floe-backup/password_file";
        ssh_key_file = "/run/floe-backup/ssh_key_file";
        known_hosts_file = "/etc/floe/backup-known-hosts";
      }) 2;
    };
    an-inventory-without-backups-stays-as-it-was = {
      found = [
        (plain.control-1.services.floe.configuration ? backup)
        (plain.worker-1.services.floe.configuration ? backup)
        (builtins.attrNames
          (self.lib.readInventory (inventory {
            notifications.heartbeat.urlFile = "backup-password";
          })).cluster.notificationSecrets
        )
      ];
      is = [
        false
        false
        [ "backup-password" ]
      ];
    };
    the-archive-has-its-own-secrets = {
      found = archived.worker-1.services.floe.configuration.backup.archive;
      is = archive // {
        password_file = "/run/floe-backup/archive_password_file";
        environment_file = "/run/floe-backup/archive_environment_file";
      };
    };
    the-sftp-server-has-a-fixed-key = {
      found = sftp.worker-1.environment.etc."floe/backup-known-hosts".text;
      is = "* ${backup.hostKey}\n";
    };
    a-new-repository-reloads-a-sandboxed-server = {
      found = [
        (withoutReload sftp.control-1 == withoutReload plain.control-1)
        (plain.control-1.systemd.services ? floe-backup-secrets)
        (
          builtins.match ".*/etc/floe/backup-ssh-key.*" sftp.control-1.systemd.services.floe-backup-secrets.serviceConfig.ExecStart
          != null
        )
      ];
      is = [
        true
        false
        true
      ];
    };
    agents-have-the-programs-for-backups-and-moves = {
      found =
        map
          (
            config:
            builtins.filter (name: builtins.elem name (programs config)) [
              "restic"
              "openssh"
              "rsync"
            ]
          )
          [
            plain.control-1
            plain.worker-1
          ];
      is = [
        [
          "restic"
          "openssh"
        ]
        [
          "restic"
          "openssh"
          "rsync"
        ]
      ];
    };
    clients-may-have-their-own-access = {
      found = builtins.mapAttrs (_: access: {
        inherit (access.options) repository environmentFile;
      }) (self.lib.readInventory (inventory appendOnly)).cluster.backup;
      is = {
        server = {
          inherit (appendOnly.backup) repository;
          environmentFile = "/run/agenix/floe-backup-credentials";
        };
        client = {
          repository = appendOnly.backup.clientRepository;
          environmentFile = "/run/agenix/floe-backup-client-credentials";
        };
      };
    };
  };
}
