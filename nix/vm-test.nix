# A scenario as a NixOS test whose evaluation can be garbage-collected piece by piece; see detach.nix. The derivation is that of plain runNixOSTest.
# `scenario` is a function, and the package set is a new one, so that no value that outlives the test is evaluated as part of it.
pkgs: scenario:
let
  detach = import ./detach.nix;

  # Each specialisation is a whole NixOS evaluation, of which its parent needs only the store path.
  detachSpecialisations =
    { lib, options, ... }:
    let
      inherit (options.specialisation) type loc definitionsWithLocations;
    in
    {
      options.specialisation = lib.mkOption {
        apply = builtins.mapAttrs (
          name: _:
          detach [ "configuration" "system" "build" "toplevel" ] (
            _: (type.merge loc definitionsWithLocations).${name}
          )
        );
      };
    };
in
detach [ ] (
  _:
  (pkgs.extend (_: _: { })).testers.runNixOSTest (
    scenario { } // { extraBaseModules = detachSpecialisations; }
  )
)
