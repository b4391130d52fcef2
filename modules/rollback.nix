# After `floe cluster apply` has rebooted a host, this continues the script that it left there: it returns to the previous generation unless the new one
# is confirmed. The script is crates/cli/src/commands/cluster/remote/guard.sh.
{
  config,
  lib,
  pkgs,
  ...
}:
{
  config = lib.mkIf config.services.floe.enable {
    systemd.services.floe-apply-boot = {
      description = "floe cluster apply: rollback unless this generation is confirmed";
      # It must not wait for the network, which may be what is broken.
      wantedBy = [ "multi-user.target" ];
      unitConfig.ConditionPathExists = "/var/lib/floe-apply/trial";
      # The script may be that of an older floe, which calls readlink before it sets its own PATH.
      path = [
        pkgs.coreutils
        config.systemd.package
      ];
      serviceConfig = {
        Type = "exec";
        ExecStart = "/bin/sh /var/lib/floe-apply/guard.sh booted";
      };
    };
  };
}
