# Configuration shared by all hosts. For a single host, such as the server that declares jobs, use `modules` in hosts.nix.
{
  config,
  lib,
  pkgs,
  ...
}:
{
  users.users.root.openssh.authorizedKeys.keys = [
    # Replace this with your public key, or you will be locked out.
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIExampleExampleExampleExampleExampleExampleExam you@example"
  ];
  services.openssh.settings = {
    PasswordAuthentication = false;
    KbdInteractiveAuthentication = false;
  };

  # The leader saves snapshots to its own disk. Add `bucket` to keep copies outside the cluster.
  services.floe.snapshots = lib.mkIf config.services.floe.server.enable {
    directory = "/var/backups/floe";
    interval = "1h";
    retain = 48;
  };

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
}
