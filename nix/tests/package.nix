# The package's arguments and metadata. Each case has what is `found` and what it `is` meant to be.
{ self, pkgs }:
let
  inherit (self.packages.${pkgs.stdenv.hostPlatform.system}) floe;
  rustPlatform.buildRustPackage =
    arguments: pkgs.rustPlatform.buildRustPackage (arguments // { pname = "overridden"; });
in
{
  crane-is-the-default = {
    found = floe ? dependencies;
    is = true;
  };
  rust-platform-can-be-overridden = {
    found =
      (builtins.parseDrvName
        (floe.override {
          inherit rustPlatform;
          inherit (pkgs) libseccomp pkg-config;
        }).name
      ).name;
    is = "overridden";
  };
  # 5 is the default, and the lower number wins.
  nomad-wins-in-a-profile = {
    found = floe.meta.priority > 5;
    is = true;
  };
}
