# A NixOS module that refuses a host to which the deployment user could not log in.
host:
{ config, lib, ... }:
let
  inherit (config.services) openssh;
  users = [ "root" ] ++ lib.optional (host.targetUser != "root") host.targetUser;
  hasKey =
    user:
    let
      own = config.users.users.${user}.openssh.authorizedKeys or { };
    in
    own.keys or [ ] ++ own.keyFiles or [ ] != [ ]
    || config.environment.etc ? "ssh/authorized_keys.d/${user}";
  mentions = word: text: builtins.replaceStrings [ word ] [ "" ] text != text;

  # What crates/inventory/src/machine/requirements.nix also takes for a login that it cannot judge.
  hasOtherLogins =
    builtins.any (file: file != "%h/.ssh/authorized_keys" && file != "/etc/ssh/authorized_keys.d/%u") (
      openssh.authorizedKeysFiles or [ ]
    )
    || openssh.authorizedKeysCommand or "none" != "none"
    || openssh.settings ? TrustedUserCAKeys
    || mentions "TrustedUserCAKeys" (openssh.extraConfig or "")
    || config.home-manager.users or { } != { }
    || config.services.cloud-init.enable or false
    || builtins.elem "--ssh" (
      config.services.tailscale.extraUpFlags ++ config.services.tailscale.extraSetFlags or [ ]
    )
    || builtins.any (mentions "authorized_keys") (
      config.systemd.tmpfiles.rules
      ++ builtins.concatMap builtins.attrNames (
        builtins.attrValues (removeAttrs (config.systemd.tmpfiles.settings or { }) [ "ssh-root-provision" ])
      )
      ++ map (secret: secret.path or "") (
        builtins.attrValues (config.sops.secrets or { } // config.age.secrets or { })
      )
      ++ map (script: script.text or script) (
        builtins.attrValues (
          removeAttrs (config.system.activationScripts or { }) [
            "etc"
            "script"
            "users"
          ]
        )
      )
    );

  isLockedOut =
    openssh.enable
    && openssh.settings.PasswordAuthentication or true == false
    && !builtins.any hasKey users
    && !hasOtherLogins;
in
{
  assertions = [
    {
      assertion = !isLockedOut;
      message = "cluster.sshKeys: ${host.name} has no SSH key for ${builtins.concatStringsSep " or " users}, and password logins are off, so a deployment would lock you out: add your public key";
    }
  ];
}
