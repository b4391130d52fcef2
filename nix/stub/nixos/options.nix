# Exactly the NixOS options that floe's modules, hosts and templates write to, with NixOS' types as far as those catch mistakes.
# Declare only what both NixOS 26.05 and 26.11 have: nix/tests/stub-options.nix compares this file with a real nixpkgs.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  option = type: default: mkOption { inherit type default; };
  strings = option (types.listOf types.str) [ ];
  # Values of a unit's section: what systemd understands when it is written down.
  scalar = types.oneOf [
    types.bool
    types.int
    types.str
    types.path
    types.package
  ];
  section = option (types.attrsOf (types.either scalar (types.listOf scalar))) { };
  unit = {
    options = {
      enable = option types.bool true;
      description = option types.str "";
      documentation = strings;
      after = strings;
      before = strings;
      wants = strings;
      requires = strings;
      wantedBy = strings;
      partOf = strings;
      onFailure = strings;
      unitConfig = section;
      serviceConfig = section;
      sliceConfig = section;
      environment = option (types.attrsOf (types.nullOr types.str)) { };
      path = option (types.listOf (types.either types.package types.str)) [ ];
      restartTriggers = option (types.listOf types.anything) [ ];
      reloadTriggers = option (types.listOf types.anything) [ ];
      restartIfChanged = option types.bool true;
      reloadIfChanged = option types.bool false;
      stopIfChanged = option types.bool true;
      startLimitIntervalSec = mkOption {
        type = types.int;
        default = 10;
      };
      startLimitBurst = mkOption {
        type = types.int;
        default = 5;
      };
    };
  };
  network = {
    options = {
      enable = option types.bool true;
      matchConfig = section;
      linkConfig = section;
      networkConfig = section;
      netdevConfig = section;
      vlanConfig = section;
      dhcpV4Config = section;
      address = strings;
      dns = strings;
      gateway = strings;
      vlan = strings;
      routes = option (types.listOf (types.attrsOf scalar)) [ ];
    };
  };
  etc = {
    options = {
      enable = option types.bool true;
      # One of the two is given; NixOS makes a file of a text.
      source = option (types.nullOr types.path) null;
      text = option (types.nullOr types.lines) null;
      mode = option types.str "symlink";
    };
  };
  portRange = {
    options = {
      from = mkOption { type = types.port; };
      to = mkOption { type = types.port; };
    };
  };
  openPorts = {
    allowedTCPPorts = option (types.listOf types.port) [ ];
    allowedUDPPorts = option (types.listOf types.port) [ ];
    allowedTCPPortRanges = option (types.listOf (types.submodule portRange)) [ ];
    allowedUDPPortRanges = option (types.listOf (types.submodule portRange)) [ ];
  };
  wireguard = {
    options = {
      ips = strings;
      privateKeyFile = option (types.nullOr types.path) null;
      listenPort = option (types.nullOr types.int) null;
      mtu = option (types.nullOr types.int) null;
      peers = option (types.listOf (
        types.submodule {
          options = {
            name = mkOption { type = types.str; };
            publicKey = mkOption { type = types.str; };
            allowedIPs = mkOption { type = types.listOf types.str; };
            endpoint = option (types.nullOr types.str) null;
          };
        }
      )) [ ];
    };
  };
  user = {
    options = {
      isSystemUser = option types.bool false;
      group = option types.str "";
      description = option types.str "";
      home = option types.path "/var/empty";
      openssh.authorizedKeys.keys = strings;
      openssh.authorizedKeys.keyFiles = option (types.listOf types.path) [ ];
    };
  };
in
{
  options = {
    assertions = option (types.listOf (
      types.submodule {
        options = {
          assertion = mkOption { type = types.bool; };
          message = mkOption { type = types.str; };
        };
      }
    )) [ ];
    warnings = strings;
    nixpkgs.hostPlatform = mkOption { type = types.str; };
    nixpkgs.overlays = option (types.listOf types.raw) [ ];
    nixpkgs.config = option types.raw { };
    system.stateVersion = mkOption { type = types.str; };
    system.build.hetznerImage = mkOption { type = types.raw; };
    system.activationScripts = option (types.attrsOf types.str) { };
    system.preSwitchChecks = option (types.attrsOf types.str) { };
    system.extraDependencies = option (types.listOf types.package) [ ];
    documentation.enable = option types.bool true;
    virtualisation.diskSize = option types.ints.positive 1024;
    virtualisation.memorySize = option types.ints.positive 1024;
    virtualisation.restrictNetwork = option types.bool false;
    virtualisation.useBootLoader = option types.bool false;
    virtualisation.fileSystems."/".autoResize = option types.bool false;
    boot = {
      kernelModules = strings;
      kernelParams = strings;
      initrd.kernelModules = strings;
      initrd.availableKernelModules = strings;
      kernel.sysctl = option (types.attrsOf (
        types.oneOf [
          types.bool
          types.int
          types.str
        ]
      )) { };
      growPartition = option types.bool false;
      swraid.mdadmConf = option types.lines "";
      loader.systemd-boot.configurationLimit = option (types.nullOr types.int) null;
      loader.efi.efiSysMountPoint = option types.str "/boot";
      loader.grub = {
        enable = option types.bool true;
        device = option types.str "";
        devices = strings;
        mirroredBoots = option (types.listOf (
          types.submodule {
            options = {
              path = mkOption { type = types.str; };
              devices = strings;
              efiSysMountPoint = option (types.nullOr types.str) null;
            };
          }
        )) [ ];
        extraPrepareConfig = option types.lines "";
        configurationLimit = option types.int 100;
        efiSupport = option types.bool false;
        efiInstallAsRemovable = option types.bool false;
      };
    };
    fileSystems = option (types.attrsOf (
      types.submodule {
        options = {
          device = mkOption { type = types.str; };
          autoResize = option types.bool false;
          neededForBoot = option types.bool false;
          fsType = option types.str "auto";
          options = option (types.listOf types.str) [ "defaults" ];
        };
      }
    )) { };
    environment.etc = option (types.attrsOf (types.submodule etc)) { };
    environment.systemPackages = option (types.listOf types.package) [ ];
    # A second configuration of the machine beside this one; ./default.nix evaluates it.
    specialisation = option (types.attrsOf (
      types.submodule { options.configuration = mkOption { type = types.raw; }; }
    )) { };
    hardware.nvidia-container-toolkit = {
      enable = option types.bool false;
      suppressNvidiaDriverAssertion = option types.bool false;
    };
    hardware.enableRedistributableFirmware = option types.bool false;
    hardware.cpu.amd.updateMicrocode = option types.bool false;
    hardware.cpu.intel.updateMicrocode = option types.bool false;
    hardware.nvidia = {
      datacenter.enable = option types.bool false;
      open = option (types.nullOr types.bool) null;
    };
    networking = {
      hostName = option (types.strMatching "|[[:alnum:]]([[:alnum:]_-]{0,61}[[:alnum:]])?") "nixos";
      hosts = option (types.attrsOf (types.listOf types.str)) { };
      # Of the machines of NixOS' tests.
      primaryIPAddress = option types.str "";
      primaryIPv6Address = option types.str "";
      defaultGateway = option (types.nullOr types.str) null;
      defaultGateway6 = option (types.nullOr types.str) null;
      interfaces = option (types.attrsOf (types.attrsOf types.anything)) { };
      wg-quick.interfaces = option (types.attrsOf (types.attrsOf types.anything)) { };
      useNetworkd = option types.bool false;
      tempAddresses = option (types.enum [
        "disabled"
        "enabled"
        "default"
      ]) "default";
      useDHCP = option types.bool true;
      nftables.enable = option types.bool false;
      wireguard = {
        useNetworkd = option types.bool false;
        interfaces = option (types.attrsOf (types.submodule wireguard)) { };
      };
      proxy.envVars = option (types.attrsOf types.str) { };
      dhcpcd.denyInterfaces = strings;
      networkmanager.unmanaged = strings;
      resolvconf.extraConfig = option types.lines "";
      firewall = openPorts // {
        enable = option types.bool true;
        interfaces = option (types.attrsOf (types.submodule { options = openPorts; })) { };
        filterForward = option types.bool false;
        extraForwardRules = option types.lines "";
        extraInputRules = option types.lines "";
      };
    };
    nix.enable = option types.bool true;
    nix.settings.experimental-features = strings;
    nix.gc.automatic = option types.bool false;
    nix.gc.options = option types.str "";
    nix.package = option types.package pkgs.nix;
    services.openssh.enable = option types.bool false;
    services.openssh.openFirewall = option types.bool true;
    services.openssh.settings = section;
    services.prometheus.scrapeConfigs = option (types.listOf (types.attrsOf types.anything)) [ ];
    services.qemuGuest.enable = option types.bool false;
    services.resolved.enable = option types.bool false;
    services.resolved.dnsDelegates = option (types.attrsOf (
      types.submodule { options.Delegate = section; }
    )) { };
    services.tailscale = {
      enable = option types.bool false;
      authKeyFile = option (types.nullOr types.path) null;
      interfaceName = option types.str "tailscale0";
      openFirewall = option types.bool false;
      extraUpFlags = strings;
    };
    services.xserver.videoDrivers = strings;
    systemd = {
      package = option types.package pkgs.systemd;
      services = option (types.attrsOf (types.submodule unit)) { };
      slices = option (types.attrsOf (types.submodule unit)) { };
      tmpfiles.rules = strings;
      network = {
        enable = option types.bool false;
        networks = option (types.attrsOf (types.submodule network)) { };
        wait-online.anyInterface = option types.bool false;
        netdevs = option (types.attrsOf (types.submodule network)) { };
      };
    };
    users.users = option (types.attrsOf (types.submodule user)) { };
    users.groups = option (types.attrsOf (
      types.submodule { options.gid = option (types.nullOr types.int) null; }
    )) { };
  };

  config.boot.loader.grub =
    let
      inherit (config.boot.loader.grub) device devices;
    in
    {
      devices = lib.mkIf (device != "") [ device ];
      mirroredBoots = lib.mkIf (devices != [ ]) [
        {
          path = "/boot";
          inherit devices;
        }
      ];
    };

  # What NixOS refuses by itself and floe's modules need not.
  config.assertions =
    let
      inherit (config.hardware) nvidia nvidia-container-toolkit;
      hasDriver = nvidia.datacenter.enable || builtins.elem "nvidia" config.services.xserver.videoDrivers;
    in
    [
      {
        assertion =
          nvidia-container-toolkit.enable
          -> hasDriver || nvidia-container-toolkit.suppressNvidiaDriverAssertion;
        message = "nvidia-container-toolkit needs a driver: add \"nvidia\" to services.xserver.videoDrivers";
      }
    ];
}
