# What the flake gives as `lib`.
{ self, nixpkgs }:
rec {
  mkCluster = import ./mk-cluster.nix { inherit self nixpkgs; };
  mkJob = import ./job.nix { inherit self evalJobs; };
  # The jobs of a job file by name, as plain data.
  evalJobs =
    {
      # A path or its value.
      file,
      pkgs ? null,
      # Further arguments of the file, such as `self` and `inputs`.
      args ? { },
    }:
    (import ./jobs { lib = pkgs.lib or nixpkgs.lib; }).eval {
      inherit file;
      args =
        nixpkgs.lib.optionalAttrs (pkgs != null) {
          inherit pkgs;
          inherit (pkgs.stdenv.hostPlatform) system;
        }
        // args;
    };
  # The job options, for a call of lib.evalModules. The result is in `config.rendered`.
  jobModule = (import ./jobs { inherit (nixpkgs) lib; }).module;
  # The same with the option `app`, in the short form. Only an app with a package needs `pkgs`.
  appModule =
    {
      pkgs ? null,
    }:
    {
      imports = [
        jobModule
        (import ./jobs/app-options.nix {
          inherit (nixpkgs) lib;
          inherit pkgs;
        })
      ];
    };
  # What a host whose root is reset at boot must keep, besides /etc/floe.
  stateDirectories = import ./state-directories.nix;
  # An inventory's errors, warnings, hosts and servers, or its regions, without nixpkgs.
  readInventory = import ./regions.nix (import ./inventory.nix);
}
