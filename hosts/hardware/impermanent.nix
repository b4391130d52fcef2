# A Hetzner Cloud server whose root is a tmpfs, in place of the template's cloud.nix. It needs the modules of disko and impermanence.
{ config, inputs, ... }:
let
  # These are mounted during the installation, so the secrets and SSH host keys that it copies reach the disk.
  subvolumes = {
    nix.mountpoint = "/nix";
    persist.mountpoint = "/persist";
    floe.mountpoint = "/etc/floe";
    ssh.mountpoint = "/etc/ssh";
  };
in
{
  fileSystems."/persist".neededForBoot = true;
  # A later mount would hide the configuration that NixOS links into them.
  fileSystems."/etc/floe".neededForBoot = true;
  fileSystems."/etc/ssh".neededForBoot = true;

  environment.persistence."/persist" = {
    directories = inputs.floe.lib.stateDirectories ++ [
      "/var/lib/nixos"
      "/var/lib/tailscale"
      "/var/log"
    ];
    files = [ "/etc/machine-id" ];
  };

  boot.loader.grub = {
    efiSupport = true;
    efiInstallAsRemovable = true;
  };
  disko.devices.nodev."/" = {
    fsType = "tmpfs";
    mountOptions = [ "mode=755" ];
  };
  disko.devices.disk.main = {
    type = "disk";
    device =
      if config.floe.hetzner.disks == [ ] then
        throw "hosts.${config.networking.hostName}.hetzner.disks: is missing; name the system disk"
      else
        builtins.head config.floe.hetzner.disks;
    content = {
      type = "gpt";
      partitions = {
        bios = {
          size = "1M";
          type = "EF02";
        };
        esp = {
          size = "1G";
          type = "EF00";
          content = {
            type = "filesystem";
            format = "vfat";
            mountpoint = "/boot";
          };
        };
        state = {
          size = "100%";
          content = {
            type = "btrfs";
            extraArgs = [ "-f" ];
            inherit subvolumes;
          };
        };
      };
    };
  };
}
