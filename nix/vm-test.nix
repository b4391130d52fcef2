# A scenario as a NixOS test whose evaluation can be garbage-collected piece by piece; see detach.nix. The derivation is that of plain runNixOSTest.
# `scenario` is a function, so that its result does not outlive the test. All tests share one package set.
pkgs: scenario:
let
  detach = import ./detach.nix;
  # Evaluates the systems one by one, and then returns `result`. On demand, each would be evaluated deep in the stack, where it cannot be collected.
  afterEach =
    systems: result:
    builtins.seq (builtins.foldl' (_: import ./collect-garbage.nix 1024) null systems) result;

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

  # The test needs only the start script of each machine. A copy of the machine builds that, so that one system at a time is in memory.
  detachMachine =
    {
      config,
      extendModules,
      lib,
      ...
    }:
    let
      copy =
        _:
        let
          inherit ((extendModules { modules = [ { isDetachedCopy = true; } ]; }).config)
            specialisation
            system
            ;
        in
        afterEach (builtins.attrValues specialisation) system.build.vm;
    in
    {
      options.isDetachedCopy = lib.mkOption {
        internal = true;
        default = false;
      };
      options.system.build.vm = lib.mkOption {
        apply =
          vm:
          if config.isDetachedCopy then
            vm
          else
            # With these two, lib.getExe reads nothing that would evaluate the copy again.
            detach [ ] copy
            // {
              meta.mainProgram = "run-${config.system.name}-vm";
              outputSpecified = true;
            };
      };
    };
in
detach [ ] (
  _:
  let
    test = pkgs.testers.runNixOSTest (
      scenario { }
      // {
        extraBaseModules.imports = [
          detachMachine
          detachSpecialisations
        ];
      }
    );
    builds = map (node: node.system.build) (builtins.attrValues test.nodes);
  in
  # The stub of nixpkgs has no `vm`.
  afterEach (builtins.catAttrs "vm" builds) test
)
