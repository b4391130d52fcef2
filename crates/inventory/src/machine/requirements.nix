# The fields of `Requirements`, from a NixOS configuration.
{ config, pkgs, ... }:
let
  inherit (builtins) attrValues concatMap filter;
  inherit (config.boot.loader) grub systemd-boot;
  inherit (config.services) openssh;
  authorized = builtins.mapAttrs (_: user: user.openssh.authorizedKeys) config.users.users;
  # Ways to write a key file that NixOS' options for keys do not show. NixOS' own entries are left out.
  otherFiles = builtins.toJSON [
    (config.systemd.tmpfiles.rules or [ ])
    (map builtins.attrNames (
      attrValues (removeAttrs (config.systemd.tmpfiles.settings or { }) [ "ssh-root-provision" ])
    ))
    (map (secret: secret.path) (attrValues (config.sops.secrets or { } // config.age.secrets or { })))
    (map (script: script.text or script) (
      attrValues (
        removeAttrs (config.system.activationScripts or { }) [
          "etc"
          "script"
          "users"
        ]
      )
    ))
  ];
  hasOwnKeyFile =
    user:
    config.environment.etc ? "ssh/authorized_keys.d/${user}"
    && authorized.${user}.keys ++ authorized.${user}.keyFiles == [ ];
  placement = config.services.floe.placement or null;
  partitions =
    disk: if disk.content.type or null == "gpt" then attrValues disk.content.partitions else [ ];
in
{
  inherit (pkgs.stdenv.hostPlatform) system;
  placement = if placement == null then null else builtins.toJSON placement;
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
  package =
    config.services.floe.package.compiled.outPath or config.services.floe.package.outPath or "";
  inherit (config.nix.settings) substituters;
  cacheKeys = config.nix.settings.trusted-public-keys;
  # Reading any other key file could start a build.
  loginKeys = builtins.mapAttrs (
    _: own: own.keys ++ map builtins.readFile (filter builtins.isPath own.keyFiles)
  ) authorized;
  hasOtherLogins =
    !builtins.all builtins.isPath (concatMap (own: own.keyFiles) (attrValues authorized))
    || !builtins.all (
      file: file == "%h/.ssh/authorized_keys" || file == "/etc/ssh/authorized_keys.d/%u"
    ) openssh.authorizedKeysFiles
    || builtins.replaceStrings [ "authorized_keys" ] [ "" ] otherFiles != otherFiles
    || builtins.any hasOwnKeyFile (builtins.attrNames authorized)
    || config.home-manager.users or { } != { }
    || openssh.authorizedKeysCommand != "none"
    || openssh.settings ? TrustedUserCAKeys
    || builtins.match ".*TrustedUserCAKeys.*" openssh.extraConfig != null
    || config.services.cloud-init.enable or false
    || builtins.elem "--ssh" (
      config.services.tailscale.extraUpFlags or [ ] ++ config.services.tailscale.extraSetFlags or [ ]
    );
  hasSwapPartition = builtins.any (
    swap: builtins.substring 0 5 swap.device == "/dev/"
  ) config.swapDevices;
}
