{
  description = "A floe cluster";

  inputs = {
    nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";
    # Your clone of floe, or any Git URL of it (git+https://..., git+ssh://...).
    floe.url = "git+file:///path/to/floe";
  };

  outputs =
    { floe, nixpkgs, ... }:
    let
      cluster = floe.lib.mkCluster {
        # For the hosts. floe is built with the nixpkgs of its own lock file, so updating this one does not compile it again.
        nixpkgs' = nixpkgs;
        inventory = ./hosts.nix;
        jobs = ./jobs.nix;
        modules = [ ./common.nix ];
      };
    in
    {
      inherit (cluster) nixosConfigurations colmena;
    };
}
