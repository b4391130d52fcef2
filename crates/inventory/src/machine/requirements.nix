# The fields of `Requirements`, from a NixOS configuration.
{ config, pkgs, ... }:
let
  inherit (builtins) attrValues concatMap filter;
  inherit (config.boot.loader) grub systemd-boot;
  partitions =
    disk: if disk.content.type or null == "gpt" then attrValues disk.content.partitions else [ ];
in
{
  inherit (pkgs.stdenv.hostPlatform) system;
  kernel = config.boot.kernelPackages.kernel.version;
  disks = map (disk: {
    inherit (disk) device;
    isKept = !(disk.destroy or true);
    labels = map (partition: partition.label) (partitions disk);
    partitions = map (partition: {
      inherit (partition) size;
      mountpoint = partition.content.mountpoint or null;
    }) (partitions disk);
  }) (attrValues (config.disko.devices.disk or { }));
  arrays = map (array: array.name) (attrValues (config.disko.devices.mdadm or { }));
  grubDevices = filter (device: grub.enable && device != "nodev") (
    concatMap (boot: boot.devices) grub.mirroredBoots
  );
  bootsByUefi =
    if systemd-boot.enable then
      true
    else if grub.enable then
      grub.efiSupport
    else
      null;
  mounts =
    map (mount: {
      path = mount.mountPoint;
      inherit (mount) device fsType;
    }) (attrValues config.fileSystems)
    ++ map (mount: {
      path = mount.where;
      fsType = mount.type;
    }) config.systemd.mounts;
  hasJobs = config.environment.etc ? "floe/cluster-jobs";
  package = config.services.floe.package.outPath or "";
  inherit (config.nix.settings) substituters;
  hasSwapPartition = builtins.any (
    swap: builtins.substring 0 5 swap.device == "/dev/"
  ) config.swapDevices;
}
