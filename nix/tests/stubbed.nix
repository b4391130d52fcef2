# This flake, evaluated with nix/stub as its nixpkgs.
rec {
  nixpkgs = (import ../stub/flake.nix).outputs { };
  self = (import ../../flake.nix).outputs { inherit self nixpkgs; };
  inherit (nixpkgs) lib;
  pkgs = nixpkgs.legacyPackages.x86_64-linux;
}
