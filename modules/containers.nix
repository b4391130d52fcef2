# Container permissions, registry credentials, CNI networks and the bridge's optional features.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  cfg = config.services.floe;
  inherit (cfg.client) cni;
  optional =
    type: description:
    mkOption {
      type = types.nullOr type;
      default = null;
      inherit description;
    };
  names = types.listOf types.str;
in
{
  options.services.floe.client = {
    allow32Bit = optional types.bool "Whether containers may run 32-bit x86 programs, which exposes the kernel's 32-bit system calls to them.";
    allowCaps = optional names "Capabilities that `exec`, `java` and `nix` tasks may add. Replaces the default list.";
    images = {
      allowCaps = optional names "Capabilities that image tasks may have. Replaces the default list.";
      allowHostPaths = optional types.bool "Whether image tasks may mount host paths and devices.";
      allowLowPorts = optional types.bool "Whether image tasks in the host's network may bind ports below 1024 that their group does not declare.";
      allowNetworkVolumes = optional types.bool "Whether named volumes may mount NFS and CIFS shares. Anyone who can submit jobs can then mount what this host may.";
      allowPrivileged = optional types.bool "Whether image tasks may be privileged. Anyone who can submit jobs then has root on this host.";
      allowRuntimes = optional names "With `nvidia`, tasks may use GPUs without reserving them.";
      allowSetuid = optional types.bool "Whether setuid programs such as `sudo` work in image tasks. They gain root only in the container.";
      allowUnconfined = optional types.bool "Whether `security_opt` may turn off seccomp and path masking. Follows `allowPrivileged` if null.";
      authConfigFile = optional types.str "Path of a Docker `config.json` with registry credentials, outside the Nix store.";
      authHelper = optional types.str "Path of a Docker credential helper.";
    };
    bridge = {
      mtu = optional (types.ints.between 576 65535) "MTU of the bridge. If null, that of the node's links, at most 1500. Use 1400 on all clients if some are on a Hetzner vSwitch.";
      subnetIPv6 = optional types.str "IPv6 subnet that makes the bridge dual-stack, such as `fd00:f10e::/64`. If null, there is none, or a private one if the node's address is IPv6.";
      isolateNamespaces = optional types.bool "Whether to drop direct traffic between allocations of different namespaces.";
    };
    cni.networks = mkOption {
      type = types.attrsOf (types.listOf (pkgs.formats.json { }).type);
      default = { };
      description = "The plugin list of each CNI network. The plugins come from `pkgs.cni-plugins`.";
    };
  };

  config = lib.mkIf (cfg.enable && cfg.client.enable) {
    systemd.services.floe.path = lib.mkIf (cni.networks != { }) [ pkgs.iptables ];
    environment.etc = lib.mkIf (cni.networks != { }) (
      builtins.listToAttrs (
        lib.mapAttrsToList (name: plugins: {
          name = "floe-cni/${name}.conflist";
          value.text = builtins.toJSON {
            cniVersion = "1.0.0";
            inherit name plugins;
          };
        }) cni.networks
      )
    );
  };
}
