# lib.mkCluster: checks an inventory, and has cluster.nix configure each of its regions.
{
  self,
  nixpkgs,
}:
{
  # A file that holds an inventory, or the inventory itself; then `hardware` of a host needs `root`.
  inventory,
  # The folder to which `hardware` of a host is relative.
  root ? (if builtins.isAttrs inventory then null else builtins.dirOf inventory),
  # Modules for every host.
  modules ? [ ],
  # The cluster's jobs: a .nix job file, or its value. With several regions, each reads it with the argument `region`.
  jobs ? null,
  # The nixpkgs of the hosts.
  nixpkgs' ? nixpkgs,
  # For those modules, and for `jobs`.
  specialArgs ? { },
}:
let
  inherit (nixpkgs') lib;
  read = if builtins.isAttrs inventory then inventory else import inventory;
  checked = import ./regions.nix (import ./inventory.nix) read;
  valid =
    if checked.errors == [ ] then
      checked
    else
      throw "\nThe inventory${
        if builtins.isAttrs inventory then "" else " ${baseNameOf inventory}"
      } cannot be used:\n${lib.concatMapStringsSep "\n" (e: "- ${e}") checked.errors}";
  configure =
    found: args:
    import ./cluster.nix {
      inherit
        self
        found
        root
        modules
        jobs
        nixpkgs'
        ;
      specialArgs = args // specialArgs;
      allRegions = valid.regions;
      inventoryName = if builtins.isAttrs inventory then "<inventory>" else toString inventory;
    };

  regions = builtins.listToAttrs (
    map (
      found: lib.nameValuePair found.cluster.region (configure found { inherit (found.cluster) region; })
    ) valid.regions
  );
  # No two regions have a host or pool of the same name.
  merge = part: builtins.foldl' (all: region: all // part region) { } (builtins.attrValues regions);
in
if !(read ? regions) then
  configure valid { }
else
  {
    inherit regions;
    inherit (valid) warnings;
    inventory.regions = builtins.mapAttrs (_: region: region.inventory) regions;
    nixosConfigurations = merge (region: region.nixosConfigurations);
    nodes = merge (region: region.nodes);
    colmena = merge (region: region.colmena) // {
      meta = {
        inherit ((builtins.head (builtins.attrValues regions)).colmena.meta) nixpkgs;
        inherit specialArgs;
        nodeNixpkgs = merge (region: region.colmena.meta.nodeNixpkgs);
        nodeSpecialArgs = merge (
          region: builtins.mapAttrs (_: _: region.colmena.meta.specialArgs) region.inventory.hosts
        );
      };
    };
    deploy = activateFor: { nodes = merge (region: (region.deploy activateFor).nodes); };
  }
