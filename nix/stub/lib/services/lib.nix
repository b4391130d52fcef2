# The portable options of nixpkgs' modular services.
{ lib }:
let
  inherit (lib) types;
  option = type: default: lib.mkOption { inherit type default; };
in
{
  configure =
    { serviceManagerPkgs, extraRootModules }:
    let
      # The stub's module system cannot extend the type of an option, so the caller's is taken as it is.
      added = (builtins.head extraRootModules).options.configData.type.item.own;
      file =
        { name, config, ... }:
        {
          options = {
            path = lib.mkOption { type = types.str; };
            text = option (types.nullOr types.str) null;
            source = option types.path (serviceManagerPkgs.writeText name config.text);
          };
        };
    in
    {
      serviceSubmodule = types.submodule {
        options = {
          process.argv = lib.mkOption { type = types.listOf types.str; };
          configData = option (types.attrsOf (types.submodule ([ file ] ++ added))) { };
          services = option (types.attrsOf types.anything) { };
          assertions = option (types.listOf types.anything) [ ];
          warnings = option (types.listOf types.str) [ ];
        };
      };
    };
}
