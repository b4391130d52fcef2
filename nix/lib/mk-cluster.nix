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
  # The cluster's jobs: a .nix job file, its value, or a list of such files. With several regions, each reads it with the argument `region`.
  jobs ? null,
  # The system of the jobs that do not constrain their architecture. Without it, each has that of the clients that admit it.
  jobSystem ? null,
  # The `pkgs` of the jobs for a system, for example with overlays or allowUnfree.
  jobPkgs ? (system: nixpkgs'.legacyPackages.${system}),
  # The nixpkgs of the hosts.
  nixpkgs' ? nixpkgs,
  # For those modules, and for `jobs`.
  specialArgs ? { },
  # Selects nothing. Flakes from the templates of 0.5.0 have it.
  flakeVersion ? null,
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
  hostsOf =
    found: args:
    import ./cluster.nix {
      inherit
        self
        found
        root
        modules
        jobSystem
        jobPkgs
        nixpkgs'
        ;
      jobs = if builtins.isList jobs then import ./job-list.nix jobs else jobs;
      specialArgs = args // specialArgs;
      allRegions = valid.regions;
      inventoryName = if builtins.isAttrs inventory then "<inventory>" else toString inventory;
    };

  # The operator's machine need not have the hosts' system.
  forWorkstations = lib.genAttrs (builtins.attrNames self.packages);
  pkgsFor =
    system:
    (if system == "x86_64-darwin" then self.inputs.nixpkgs-darwin or nixpkgs' else nixpkgs')
    .legacyPackages.${system};
  configure =
    found: args:
    let
      region = hostsOf found args;
      authority = found.cluster.federation.authoritativeRegion or null;
      home =
        if authority == null || authority == found.cluster.region then
          region
        else
          regions.${authority} or { };
    in
    region
    // rec {
      checks = forWorkstations (
        system:
        import ./checks.nix {
          inherit self lib;
          inherit (region) nixosConfigurations;
          pkgs = pkgsFor system;
          homeConfigurations = home.nixosConfigurations or null;
        }
      );
      rehearsalModule = import ../../nixos-tests/rehearse.nix {
        inherit lib found;
        nodesOf = changed: (hostsOf changed args).nodes;
        specialArgs = args // specialArgs;
      };
      rehearse = arguments: (pkgsFor arguments.system).testers.runNixOSTest (rehearsalModule arguments);
    };

  regions = builtins.listToAttrs (
    map (
      found: lib.nameValuePair found.cluster.region (configure found { inherit (found.cluster) region; })
    ) valid.regions
  );
  # No two regions have a host or pool of the same name.
  merge = part: builtins.foldl' (all: region: all // part region) { } (builtins.attrValues regions);
in
if flakeVersion != null && flakeVersion != 17 then
  throw "mkCluster: flakeVersion is ${builtins.toJSON flakeVersion}, and only 17 is accepted: remove the argument, which selects nothing"
else if !(read ? regions) then
  configure valid { }
else
  {
    inherit regions;
    inherit (valid) warnings;
    inventory.regions = builtins.mapAttrs (_: region: region.inventory) regions;
    nixosConfigurations = merge (region: region.nixosConfigurations);
    nodes = merge (region: region.nodes);
    checks = forWorkstations (
      system:
      merge (
        region:
        lib.mapAttrs' (
          name: lib.nameValuePair "${name}-${region.inventory.cluster.region}"
        ) region.checks.${system}
      )
    );
    # One test for each region, because their private addresses may overlap.
    rehearse =
      arguments:
      (pkgsFor arguments.system).runCommand "floe-rehearsals" {
        rehearsals = lib.mapAttrsToList (_: region: region.rehearse arguments) regions;
      } "touch $out";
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
