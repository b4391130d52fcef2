# Configuration shared by all hosts. For a single host, use `modules` in hosts.nix.
{
  config,
  lib,
  pkgs,
  ...
}:
{
  services.openssh.settings = {
    PasswordAuthentication = false;
    KbdInteractiveAuthentication = false;
  };

  # The leader saves snapshots to its own disk. Set `backup` in hosts.nix to keep copies outside the cluster.
  services.floe.snapshots = lib.mkIf config.services.floe.server.enable {
    directory = "/var/backups/floe";
    interval = "1h";
    retain = 48;
  };

  # Task output also goes to the host's journal, where it outlives its allocation: journalctl FLOE_JOB=web
  services.floe.client.logForwarders = lib.mkIf config.services.floe.client.enable {
    journal.type = "journald";
  };
  # Beyond this size, journald deletes the oldest entries of tasks and system alike.
  environment.etc."systemd/journald.conf.d/size.conf".text = ''
    [Journal]
    SystemMaxUse=2G
  '';
  systemd.services.systemd-journald.restartTriggers = [
    config.environment.etc."systemd/journald.conf.d/size.conf".text
  ];

  # Each client keeps the files and logs of this many finished allocations, and those of each group's last failures.
  services.floe.client.gcMaxAllocs = lib.mkIf config.services.floe.client.enable 1000;

  # Lets `nix` tasks refer to flakes, such as nixpkgs#hello.
  nix.settings.experimental-features = [
    "nix-command"
    "flakes"
  ];

  # `exec` tasks find these programs on their PATH.
  environment.systemPackages = [
    # floe's example jobs run `busybox`. This installs that command without its applet links.
    (pkgs.runCommand "busybox-command" { } ''
      mkdir -p $out/bin
      ln -s ${pkgs.busybox}/bin/busybox $out/bin/
    '')
  ];

  # A host resets itself if its kernel or initrd fails. After a trial boot, that brings back the previous generation.
  boot.kernelParams = [
    "panic=30"
    "boot.panic_on_fail"
  ];

  # Keep /boot and the store from filling up.
  boot.loader.grub.configurationLimit = 10;
  boot.loader.systemd-boot.configurationLimit = 10;
  nix.gc = {
    automatic = true;
    options = "--delete-older-than 30d";
  };
}
