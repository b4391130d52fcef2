# The Hetzner module with the template's disk layouts. Each case has what is `found` and what it `is` meant to be.
{ self, nixpkgs }:
let
  inherit (nixpkgs) lib;
  machine =
    modules:
    (lib.nixosSystem {
      modules = modules ++ [
        self.nixosModules.hetzner
        ((import ../stub-disko/flake.nix).outputs { }).nixosModules.disko
        {
          nixpkgs.hostPlatform = lib.mkDefault "x86_64-linux";
          system.stateVersion = "26.05";
          floe.hetzner.kind = lib.mkDefault "cloud";
          floe.hetzner.ipv6 = lib.mkDefault "2001:db8::1/64";
        }
      ];
    }).config;
  disk = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_1";
  cloud = {
    imports = [ ../../templates/hetzner/cloud.nix ];
    floe.hetzner.disks = lib.mkDefault [ disk ];
  };
  mirror = [
    "/dev/disk/by-id/a"
    "/dev/disk/by-id/b"
  ];
  dedicated = {
    imports = [ ../../templates/hetzner/dedicated.nix ];
    floe.hetzner = {
      kind = "dedicated";
      disks = mirror;
      vlan = 4000;
      privateAddress = "10.0.1.2";
    };
  };
  host =
    base: module:
    machine [
      base
      module
    ];
  arm.nixpkgs.hostPlatform = "aarch64-linux";
  ipv6Only.floe.hetzner.ipv4 = false;

  firstWord = text: builtins.head (builtins.split "[: ]" text);
  refusals =
    config: map (a: firstWord a.message) (builtins.filter (a: !a.assertion) config.assertions);
  grub = config: {
    devices = builtins.concatMap (boot: boot.devices) config.boot.loader.grub.mirroredBoots;
    makesLink = config.boot.loader.grub.extraPrepareConfig != "";
    warnings = map firstWord config.warnings;
  };
  direct = devices: {
    inherit devices;
    makesLink = false;
    warnings = [ ];
  };
  linked = direct [ "/dev/floe-system-disk" ] // {
    makesLink = true;
  };
  console = config: {
    driver = builtins.elem "virtio_gpu" config.boot.initrd.kernelModules;
    parameter = builtins.elem "console=tty" config.boot.kernelParams;
  };
  links =
    config:
    builtins.mapAttrs (_: network: {
      dhcp = network.networkConfig.DHCP or "no" != "no";
      dns = network.dns != [ ];
      awaited = network.linkConfig.RequiredForOnline or true;
    }) (removeAttrs config.systemd.network.networks [ "05-usb" ]);
  static = {
    dhcp = false;
    dns = false;
    awaited = true;
  };
  leased = static // {
    dhcp = true;
  };
in
{
  cloud-disk-has-a-stable-name = {
    found = grub (host cloud { });
    is = direct [ disk ];
  };
  cloud-disk-is-required = {
    found =
      (builtins.tryEval (host cloud { floe.hetzner.disks = [ ]; }).disko.devices.disk.main.device)
      .success;
    is = false;
  };
  both-mirrored-disks-boot = {
    found = grub (host dedicated { });
    is = direct mirror;
  };
  earlier-cloud-template-is-redirected-and-warns = {
    found = grub (host cloud { floe.hetzner.disks = [ "/dev/sda" ]; });
    is = linked // {
      warnings = [ "disko.devices.disk.main.device" ];
    };
  };
  earlier-pool-template-is-redirected = {
    found = grub (machine [ { boot.loader.grub.device = "/dev/sda"; } ]);
    is = linked;
  };
  pool-finds-its-disk = {
    found = grub (machine [ ../../templates/hetzner/pool.nix ]);
    is = linked;
  };
  dedicated-disks-are-not-redirected = {
    found = grub (host { floe.hetzner.kind = "dedicated"; } { boot.loader.grub.device = "/dev/sdb"; });
    is = direct [ "/dev/sdb" ];
  };
  volume-is-refused =
    let
      volume = "/dev/disk/by-id/scsi-0HC_Volume_1";
    in
    {
      found = builtins.elem volume (refusals (host cloud { floe.hetzner.disks = [ volume ]; }));
      is = true;
    };

  arm-cloud-has-no-bios-grub = {
    found = grub (host cloud arm);
    is = direct [ "nodev" ];
  };
  arm-dedicated-has-no-bios-grub = {
    found = grub (host dedicated arm);
    is = direct [ "nodev" ];
  };
  arm-has-no-microcode = {
    found = (host dedicated arm).hardware.cpu.intel.updateMicrocode;
    is = false;
  };
  arm-shows-its-boot = {
    found = console (host cloud arm);
    is = {
      driver = true;
      parameter = true;
    };
  };
  x86-boots-as-before = {
    found = console (host cloud { });
    is = {
      driver = false;
      parameter = false;
    };
  };

  vswitch-does-not-stand-in-for-dhcp = {
    found = links (host dedicated { floe.hetzner.ipv4 = true; });
    is = {
      "10-uplink" = leased;
      "20-vswitch" = static // {
        awaited = false;
      };
    };
  };
  uncertain-dhcp-is-not-awaited = {
    found = links (host dedicated { });
    is = {
      "10-uplink" = leased;
      "20-vswitch" = static;
    };
  };
  ipv6-only-dedicated = {
    found = (links (host dedicated ipv6Only))."10-uplink";
    is = static // {
      dns = true;
    };
  };
  ipv6-only-cloud-keeps-private-dhcp = {
    found = links (host cloud ipv6Only);
    is = {
      "09-public" = static // {
        dns = true;
      };
      "10-uplink" = leased;
    };
  };
  ipv6-only-tasks-get-ipv6 = {
    found =
      (host self.nixosModules.client ipv6Only)
      .services.floe.configuration.client.bridge_network_subnet_ipv6;
    is = "fd00:f10e::/64";
  };
  ipv6-only-needs-an-address = {
    found = builtins.elem "floe.hetzner.ipv6" (refusals (host ipv6Only { floe.hetzner.ipv6 = null; }));
    is = true;
  };
}
