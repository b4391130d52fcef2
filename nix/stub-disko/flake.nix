{
  description = "A stand-in for disko: its module takes devices and gives GRUB those with a BIOS boot partition";

  inputs.nixpkgs.url = "path:../stub";

  outputs = _: {
    nixosModules.disko =
      { config, lib, ... }:
      let
        bootsWithBios =
          disk:
          builtins.any (partition: partition.type or null == "EF02") (
            builtins.attrValues (disk.content.partitions or { })
          );
      in
      {
        options.disko.devices = lib.mkOption {
          type = lib.types.anything;
          default = { };
        };
        config.boot.loader.grub.devices = map (disk: disk.device) (
          builtins.filter bootsWithBios (builtins.attrValues (config.disko.devices.disk or { }))
        );
      };
  };
}
