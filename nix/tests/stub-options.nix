# Fails if nix/stub declares an option that this nixpkgs lacks, or has removed or renamed. The stub refuses all others, so this covers what floe sets.
{ nixpkgs, pkgs }:
let
  optionsOf =
    flake: modules:
    (flake.lib.nixosSystem {
      inherit (pkgs.stdenv.hostPlatform) system;
      inherit modules;
    }).options;
  isOption = value: value._type or null == "option";
  # Removed and renamed options stay declared, but hidden.
  isRetired = option: option.visible or true == false && option ? apply;
  missing =
    path: stub: real:
    if real == null || (isOption real && isRetired real) then
      [ (builtins.concatStringsSep "." path) ]
    else if isOption stub || isOption real then
      [ ]
    else
      builtins.concatMap (name: missing (path ++ [ name ]) stub.${name} (real.${name} or null)) (
        builtins.attrNames stub
      );
  found = missing [ ] (optionsOf (import ./stubbed.nix).nixpkgs [ ]) (
    optionsOf nixpkgs [
      "${nixpkgs}/nixos/modules/virtualisation/qemu-vm.nix"
      "${nixpkgs}/nixos/modules/virtualisation/guest-networking-options.nix"
    ]
  );
in
if found == [ ] then
  pkgs.runCommand "floe-stub-options" { } "touch $out"
else
  throw "nix/stub declares options that NixOS ${nixpkgs.lib.trivial.release} does not have: ${toString found}"
