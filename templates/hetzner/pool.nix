# The disk image of an autoscaled pool. It boots with both BIOS and UEFI, and grows to the server's disk.
{
  config,
  lib,
  pkgs,
  ...
}:
{
  system.build.hetznerImage = import (pkgs.path + "/nixos/lib/make-disk-image.nix") {
    inherit config lib pkgs;
    partitionTableType = "hybrid";
    copyChannel = false;
    postVM = ''
      ${pkgs.zstd}/bin/zstd --rm "$diskImage"
    '';
  };
  boot.loader.grub = {
    # floe links this name to the server's own disk before GRUB is installed. /dev/sda can be an attached Hetzner Volume.
    device = "/dev/floe-system-disk";
    efiSupport = true;
    efiInstallAsRemovable = true;
  };
  boot.growPartition = true;
  fileSystems."/" = {
    device = "/dev/disk/by-label/nixos";
    fsType = "ext4";
    autoResize = true;
  };
  fileSystems."/boot" = {
    device = "/dev/disk/by-label/ESP";
    fsType = "vfat";
  };
}
