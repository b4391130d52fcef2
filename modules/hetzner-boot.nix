# How a machine at Hetzner boots: its drivers, its console, and the disk that gets GRUB, which must never be a Hetzner Volume.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.floe.hetzner;
  inherit (config.boot.loader) efi grub;
  isCloud = cfg.kind == "cloud";
  isArmCloud = isCloud && pkgs.stdenv.hostPlatform.isAarch64;

  # The kernel names disks in the order in which they answer, so after any boot /dev/sda may be a volume.
  isUnstable = device: isCloud && builtins.match "/dev/sd[a-z]+" device != null;
  isVolume = device: builtins.match ".*HC_Volume.*" device != null;
  systemDisk = "/dev/floe-system-disk";
  redirectsGrub = grub.enable && builtins.any isUnstable grub.devices;
  unstableDisks = lib.filterAttrs (_: disk: isUnstable disk.device) (
    config.disko.devices.disk or { }
  );
in
{
  assertions = map (device: {
    assertion = !isVolume device;
    message = "${device} is a Hetzner Volume and cannot be the system disk: set hetzner.disks to the server's own disk, /dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_...";
  }) (cfg.disks ++ builtins.filter (device: !builtins.elem device cfg.disks) grub.devices);
  warnings = lib.mapAttrsToList (
    name: disk:
    "disko.devices.disk.${name}.device: ${disk.device} may be a Hetzner Volume, which an installation would erase. Set hosts.${config.networking.hostName}.hetzner.disks, and copy templates/hetzner/cloud.nix from floe; see \"The system disk\" in docs/reference/inventory.md."
  ) unstableDisks;

  boot.loader.grub = {
    # NixOS derives this from `devices`. Refusing the switch instead would also refuse a rollback after the disks have changed places.
    mirroredBoots = lib.mkIf redirectsGrub (
      lib.mkForce [
        {
          path = "/boot";
          devices = [ systemDisk ];
          inherit (efi) efiSysMountPoint;
        }
      ]
    );
    # Not a udev rule: GRUB is installed before the new system's rules apply, and also by installers and image builders.
    extraPrepareConfig = lib.mkIf (redirectsGrub || builtins.elem systemDisk grub.devices) ''
      ${pkgs.runtimeShell} ${./link-system-disk.sh} /sys/block ${systemDisk}
    '';
  };

  boot.initrd.availableKernelModules =
    if isCloud then
      [
        "virtio_pci"
        "virtio_scsi"
      ]
    else
      [
        "ahci"
        "nvme"
        "xhci_pci"
      ];
  # Without these, Hetzner's console shows nothing of an Arm server's boot.
  boot.initrd.kernelModules = lib.mkIf isArmCloud [ "virtio_gpu" ];
  boot.kernelParams = lib.mkIf isArmCloud [ "console=tty" ];
}
