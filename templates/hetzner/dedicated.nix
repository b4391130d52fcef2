# A dedicated server with two disks in RAID 1, for BIOS or UEFI. Test booting with one disk missing before you rely on it.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (config.floe.hetzner) disks;
  inherit (pkgs.stdenv.hostPlatform) isAarch64;
  nth =
    n:
    if builtins.length disks == 2 then
      builtins.elemAt disks n
    else
      throw "hosts.${config.networking.hostName}.hetzner.disks: is missing; list the two disks from `ls -l /dev/disk/by-id`";
  member = name: {
    type = "mdraid";
    inherit name;
  };
  disk = device: {
    type = "disk";
    # disko would reuse an earlier installation of which only the partition table was erased. This zeroes up to the root partition's superblock.
    preCreateHook = ''blkid "$device" >&2 || blkdiscard --force --zeroout --length 1040MiB "$device"'';
    inherit device;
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
          content = member "boot";
        };
        root = {
          size = "100%";
          content = member "root";
        };
      };
    };
  };
  mirror = format: mountpoint: {
    type = "mdadm";
    level = 1;
    # Otherwise mdadm asks about it, and disko answers only one question.
    extraArgs = [ "--bitmap=internal" ];
    content = {
      type = "filesystem";
      inherit format mountpoint;
    };
  };
in
{
  boot.loader.grub = {
    efiSupport = true;
    efiInstallAsRemovable = true;
    # Arm has no BIOS.
    devices = lib.mkIf isAarch64 (lib.mkForce [ "nodev" ]);
  };
  # mdadm's monitor does not start without an address. floe itself reports a degraded array as a problem.
  boot.swraid.mdadmConf = "MAILADDR root";
  hardware = {
    enableRedistributableFirmware = true;
    cpu.amd.updateMicrocode = !isAarch64;
    cpu.intel.updateMicrocode = !isAarch64;
  };
  disko.devices = {
    disk.first = disk (nth 0);
    disk.second = disk (nth 1);
    # Metadata 1.0 is at the end of the partition, so the firmware sees a plain FAT file system.
    mdadm.boot = mirror "vfat" "/boot" // {
      metadata = "1.0";
    };
    mdadm.root = mirror "ext4" "/";
  };
}
