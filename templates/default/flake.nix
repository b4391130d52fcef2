{
  description = "A floe cluster";

  inputs = {
    nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.11";
    # Your clone of floe, or any Git URL of it (git+https://..., git+ssh://...).
    floe.url = "git+file:///path/to/floe";
  };

  outputs =
    { floe, nixpkgs, ... }@inputs:
    let
      # The system on which you run `nix flake check`. For several, export all of `cluster.checks`.
      workstation = "x86_64-linux";
      cluster = floe.lib.mkCluster {
        nixpkgs' = nixpkgs;
        inventory = ./hosts.nix;
        jobs = ./jobs.nix;
        # With both x86 and Arm clients, name the system of the jobs' packages.
        # jobSystem = "x86_64-linux";
        # Further arguments of jobs.nix and of the modules.
        specialArgs = {
          inherit inputs;
          inherit (inputs) self;
        };
        modules = [
          # The agents get the glibc of your nixpkgs, and an update of that does not compile floe again.
          floe.nixosModules.relink
          ./common.nix
        ];
      };
    in
    {
      inherit (cluster) nixosConfigurations;
      checks.${workstation} = cluster.checks.${workstation};
      # `nix build -L .#rehearsal` boots the hosts as VMs and runs the jobs. See docs/guide/nixos.md in floe.
      legacyPackages.${workstation}.rehearsal = cluster.rehearse {
        system = workstation;
        # variables."nomad/apps/shop".SECRET_KEY = "not the real one";
        # testScript = ''one.succeed("curl --fail http://10.0.0.2:8000")'';
      };
    };
}
