# Machines whose inventory changes: each has its host of each inventory, and `declaration` says which one counts, at first `first`. A switch to the name
# of another inventory is what its change and a switch of the machine make.
{ inventories, first }:
let
  machine =
    name:
    { config, lib, ... }:
    let
      hosts = lib.filterAttrs (_: host: host != null) (
        builtins.mapAttrs (_: nodes: nodes.${name} or null) inventories
      );
    in
    {
      imports = builtins.concatMap (host: host.imports) (builtins.attrValues hosts);
      options.declaration = lib.mkOption {
        type = lib.types.enum (builtins.attrNames inventories);
        default = first;
        description = "Which inventory counts.";
      };
      config = lib.mkMerge (
        [
          {
            specialisation = lib.genAttrs (builtins.attrNames (removeAttrs hosts [ first ])) (declaration: {
              configuration = { inherit declaration; };
            });
          }
        ]
        ++ lib.mapAttrsToList (
          declaration: host: lib.mkIf (config.declaration == declaration) host.config
        ) hosts
      );
    };
in
builtins.mapAttrs (name: _: machine name) (
  builtins.foldl' (all: hosts: all // hosts) { } (builtins.attrValues inventories)
)
