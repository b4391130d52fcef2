# The scenarios of nixos-tests, by name, in the form that tests/lanes runs.
{
  self,
  lib,
  pkgs,
}:
builtins.mapAttrs
  (
    _: test:
    import ./lane.nix { inherit lib pkgs; } (
      test // { inherit (pkgs.testers.runNixOSTest test) nodes; }
    )
  )
  (
    import ../../nixos-tests {
      inherit self;
      inherit (pkgs.stdenv.hostPlatform) system;
    }
  )
