# Types that several options share.
{ lib }:
let
  inherit (lib) types;
  inStore = text: lib.hasPrefix builtins.storeDir text;
in
{
  # A file that is there when the machine runs: a secret in the store could be read by everybody, and copied with every closure.
  runtimeFile = lib.mkOptionType {
    name = "runtimeFile";
    description = "absolute path outside ${builtins.storeDir}, as a string (the store is world-readable; with sops-nix or agenix, use the secret's path attribute)";
    check = value: builtins.isString value && lib.hasPrefix "/" value && !inStore value;
    merge = lib.types.str.merge;
  };

  # How long: as the agent reads it, so with a unit.
  duration = types.strMatching "([0-9]+(\\.[0-9]+)?(ns|us|ms|s|m|h))+";

  # An address, or a host's name, with or without a port.
  address = types.strMatching "[^[:space:]]+";

  # Where this machine is: an address, the network that its address is in, or the interface that has it. The agent finds it when it starts.
  place = types.either types.nonEmptyStr (
    types.submodule {
      options.interface = lib.mkOption {
        type = types.strMatching "[^[:space:]\"/]{1,15}";
        example = "enp7s0";
        description = "Interface whose address is used. It must have exactly one address, or exactly one IPv4 address.";
      };
    }
  );

  # As the agent reads it.
  placeText =
    place: if builtins.isAttrs place then "{{ GetInterfaceIP \"${place.interface}\" }}" else place;

  # One argument of a unit's command line.
  quote = text: builtins.toJSON (builtins.replaceStrings [ "%" "$" ] [ "%%" "$$" ] text);

  inherit inStore;
}
