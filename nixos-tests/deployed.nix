# The machines of a scenario for `floe cluster apply`: hosts that start without floe, and `admin`, the operator's machine. Each host has a specialisation
# for each generation that contains it, which deployed.py hands out in place of a build.
{
  cluster,
  # By name: `hosts` as in an inventory, and optionally `cluster` and `jobs`; or `regions`, a list of those.
  generations,
  # For all hosts. `config.declaration` is the name of the generation.
  module ? { },
  # The hosts that get a boot loader. Any other VM always boots its first system, which has no floe.
  rebooted ? [ ],
}:
let
  inventory =
    generation:
    if generation ? regions then { regions = map region generation.regions; } else region generation;
  region = generation: {
    cluster = {
      name = "test";
      secrets = "files";
      bindWildcardDefaultHostNetwork = false;
      bootstrapSecretFile = "/etc/floe/bootstrap-secret";
      keyringKeyFile = "/etc/floe/keyring-key";
    }
    // generation.cluster or { };
    inherit (generation) hosts;
  };
  hosts = import ./declarations.nix {
    first = "empty";
    inventories = {
      empty = { };
    }
    // builtins.mapAttrs (
      _: generation:
      cluster (
        inventory generation
        // {
          jobs = generation.jobs or null;
        }
      )
    ) generations;
  };
in
builtins.mapAttrs (name: host: {
  imports = [
    host
    module
    (
      { config, lib, ... }:
      {
        virtualisation.useBootLoader = lib.mkIf (builtins.elem name rebooted) true;
        # Otherwise a switch would install GRUB on a disk without partitions, and fail.
        boot.loader.grub.enable = lib.mkIf (!config.virtualisation.useBootLoader) false;
      }
    )
  ];
  services.openssh.enable = true;
  # Turning it on changes the initrd, so the first activation would reboot.
  networking.nftables.enable = true;
}) hosts
// {
  admin =
    { config, lib, ... }:
    {
      imports = (builtins.head (builtins.attrValues (cluster (inventory generations.first)))).imports;
      environment.systemPackages = [ config.services.floe.package ];
      environment.etc = lib.mapAttrs' (
        name: generation:
        lib.nameValuePair "inventories/${name}.json" { text = builtins.toJSON (inventory generation); }
      ) generations;
    };
}
