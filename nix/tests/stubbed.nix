# This flake, evaluated with stubs as its inputs.
rec {
  nixpkgs = (import ../stub/flake.nix).outputs { };
  crane = (import ../stub-crane/flake.nix).outputs { };
  self = (import ../../flake.nix).outputs { inherit self nixpkgs crane; };
  inherit (nixpkgs) lib;
  pkgs = nixpkgs.legacyPackages.x86_64-linux;
}
