{
  description = "A floe cluster at Hetzner";

  inputs = {
    nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";
    # Your clone of floe, or any Git URL of it (git+https://..., git+ssh://...).
    floe.url = "git+file:///path/to/floe";
    floe.inputs.nixpkgs.follows = "nixpkgs";
    disko.url = "github:nix-community/disko";
    disko.inputs.nixpkgs.follows = "nixpkgs";
  };

  outputs =
    { floe, disko, ... }:
    let
      cluster = floe.lib.mkCluster {
        inventory = ./hosts.nix;
        jobs = ./jobs.nix;
        modules = [
          disko.nixosModules.disko
          ./common.nix
        ];
      };
    in
    {
      inherit (cluster) nixosConfigurations colmena;
    };
}
