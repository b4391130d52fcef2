# What `floe cluster place` needs to know about this machine. `nix flake check` and `floe cluster apply` collect it from all machines of a region.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  cfg = config.services.floe;
  jobSet =
    args: owner: jobs:
    let
      files = import ./job-files.nix {
        inherit
          config
          lib
          pkgs
          args
          ;
      };
      # Reading any other derivation would build it.
      readable = lib.filterAttrs (_: job: job.type or "" != "derivation" || job ? contents) jobs;
    in
    {
      inherit owner;
      files = files.contents readable;
      unread = builtins.attrNames (removeAttrs jobs (builtins.attrNames readable));
      sources = builtins.mapAttrs (_: baseNameOf) (lib.filterAttrs (_: builtins.isPath) jobs);
    };
in
{
  options.services.floe = {
    cluster.check = mkOption {
      type = types.raw;
      default = null;
      internal = true;
      description = "What `mkCluster` tells the check of the placements about the region and this machine.";
    };
    placement = mkOption {
      type = types.raw;
      default = null;
      internal = true;
      description = "This machine's part of the input of `floe cluster place`. Null outside `mkCluster`.";
    };
  };

  config.services.floe.placement = lib.mkIf (cfg.enable && cfg.cluster.check != null) {
    inherit (cfg.cluster) check;
    inherit (cfg) configuration namespaces nodePools;
    inherit (pkgs.stdenv.hostPlatform) system;
    hasGpu = cfg.client.gpu.enable;
    cniNetworks = builtins.attrNames cfg.client.cni.networks;
    objects = if cfg.server.enable then cfg.cluster.objectsText else null;
    jobs =
      lib.optional (cfg.server.enable && cfg.cluster.jobs != null) (
        jobSet cfg.cluster.jobArguments cfg.cluster.owner cfg.cluster.jobs
        // {
          file = cfg.cluster.check.jobsFile;
        }
      )
      ++ lib.optional (cfg.jobs != { }) (jobSet null cfg.jobsOwner cfg.jobs);
  };
}
