# nixosModules.relink. Each case has what is `found` and what it `is` meant to be.
{
  self,
  pkgs,
  machine,
}:
let
  inherit (self.packages.${pkgs.stdenv.hostPlatform.system}) floe;
  packageWith =
    module:
    (machine {
      imports = [
        self.nixosModules.relink
        module
      ];
    }).config.services.floe.package;
  # The attributes of the derivation, on a builder that can or cannot run the hosts' programs.
  attributes =
    canExecute:
    import ../relink.nix (
      pkgs
      // {
        runCommand =
          _: attributes: _:
          attributes;
        stdenv = pkgs.stdenv // {
          buildPlatform.canExecute = _: canExecute;
        };
      }
    ) floe;
in
{
  relink-copies-the-locked-package = {
    found = (packageWith { }).compiled.drvPath;
    is = floe.drvPath;
  };
  relink-yields-to-a-named-package = {
    found = (packageWith { services.floe.package = floe; }).drvPath;
    is = floe.drvPath;
  };
  relink-knows-a-cross-build = {
    found = map (canExecute: (attributes canExecute).canExecute) [
      true
      false
    ];
    is = [
      true
      false
    ];
  };
}
