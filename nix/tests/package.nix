# The package's arguments and metadata. Each case has what is `found` and what it `is` meant to be.
{ self, pkgs }:
let
  inherit (self.packages.${pkgs.stdenv.hostPlatform.system}) floe floe-cli;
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
  only-the-cli-omits-the-agent = {
    found = map (package: builtins.match ".*--no-default-features.*" package.buildPhase != null) [
      floe
      floe-cli
    ];
    is = [
      false
      true
    ];
  };
  only-the-cli-is-for-darwin = {
    found = map (package: builtins.elem "aarch64-darwin" package.meta.platforms) [
      floe
      self.packages.aarch64-darwin.default
    ];
    is = [
      false
      true
    ];
  };
  # 5 is the default, and the lower number wins.
  nomad-wins-in-a-profile = {
    found = floe.meta.priority > 5;
    is = true;
  };
}
