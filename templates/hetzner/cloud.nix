# Disk layout of a cloud server. It boots with both BIOS and UEFI, because server types differ.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (config.floe.hetzner) disks;
  inherit (pkgs.stdenv.hostPlatform) isAarch64;
in
{
  boot.loader.grub = {
    efiSupport = true;
    efiInstallAsRemovable = true;
    # Arm has no BIOS.
    devices = lib.mkIf isAarch64 (lib.mkForce [ "nodev" ]);
  };
  disko.devices.disk.main = {
    type = "disk";
    # disko would reuse an earlier installation of which only the partition table was erased. This zeroes up to the root partition's superblock.
    preCreateHook = ''blkid "$device" >&2 || blkdiscard --force --zeroout --length 1040MiB "$device"'';
    # Not /dev/sda, which can be an attached Hetzner Volume.
    device =
      if builtins.length disks == 1 then
        builtins.head disks
      else
        throw "hosts.${config.networking.hostName}.hetzner.disks: must have one entry; list the server's own disk from `ls -l /dev/disk/by-id`";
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
        root = {
          size = "100%";
          content = {
            type = "filesystem";
            format = "ext4";
            mountpoint = "/";
          };
        };
      };
    };
  };
}
