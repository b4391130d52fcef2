# The network of a machine at Hetzner: cloud servers with their private network, and dedicated servers with a VLAN of a vSwitch.
{
  config,
  lib,
  options,
  ...
}:
let
  inherit (lib) mkOption types;
  cfg = config.floe.hetzner;
  isCloud = cfg.kind == "cloud";
  hasVlan = !isCloud && cfg.vlan != null;
  hasFloatingIp = cfg.floatingIp != null;
  dhcp = {
    networkConfig = {
      DHCP = "ipv4";
      IPv6AcceptRA = false;
    };
    dhcpV4Config.UseMTU = true;
  };
  isIpv6Only = cfg.ipv4 == false;
  # networkd never counts a link as online while its DHCP is unanswered. Without DHCP, nothing else names Hetzner's resolvers.
  public =
    if isIpv6Only then
      {
        networkConfig.IPv6AcceptRA = false;
        dns = [
          "2a01:4ff:ff00::add:1"
          "2a01:4ff:ff00::add:2"
        ];
      }
    else
      dhcp;
in
{
  imports = [ ./hetzner-boot.nix ];

  options.floe.hetzner = {
    kind = mkOption {
      type = types.enum [
        "cloud"
        "dedicated"
      ];
      example = "cloud";
      description = "Whether this host is a Hetzner Cloud server or a dedicated server.";
    };
    ipv4 = mkOption {
      type = types.nullOr types.bool;
      default = null;
      example = false;
      description = "Whether the server has a public IPv4 address. If true, the boot waits for it. If false, the host and its tasks reach the internet by IPv6. If null, DHCP is tried, but a server on a vSwitch does not wait for it.";
    };
    ipv6 = mkOption {
      type = types.nullOr (types.strMatching "[0-9a-fA-F:]+/[0-9]+");
      default = null;
      example = "2001:db8::1/64";
      description = "Public IPv6 address with prefix length. Hetzner does not assign one automatically. Required on dedicated servers.";
    };
    floatingIp = mkOption {
      type = types.nullOr (types.strMatching "[0-9.]+");
      default = null;
      example = "203.0.113.80";
      description = "IPv4 floating IP on which this cloud server accepts traffic whenever Hetzner routes it here.";
    };
    publicInterface = mkOption {
      type = types.nonEmptyStr;
      default = "enp1s0 ens3 eth0";
      description = "Possible names of a cloud server's public interface, separated by spaces. It gets the `ipv6` address.";
    };
    interface = mkOption {
      type = types.nullOr types.nonEmptyStr;
      default = null;
      example = "enp7s0";
      description = "The port of a dedicated server that is plugged in. Set it if there are several, so that the VLAN is created on that one. If null, all ports except USB devices are configured.";
    };
    disks = mkOption {
      type = types.listOf types.nonEmptyStr;
      default = [ ];
      example = [
        "/dev/disk/by-id/nvme-FIRST"
        "/dev/disk/by-id/nvme-SECOND"
      ];
      description = "The disks that the templates install NixOS on: one of a cloud server, or two of a dedicated server, which are mirrored.";
    };
    vlan = mkOption {
      type = types.nullOr (types.ints.between 4000 4091);
      default = null;
      example = 4000;
      description = "VLAN ID of the vSwitch that connects a dedicated server to the private network.";
    };
    privateAddress = mkOption {
      type = types.nullOr types.nonEmptyStr;
      default = null;
      example = "10.0.1.2";
      description = "Address of this host in the private network.";
    };
    privatePrefixLength = mkOption {
      type = types.ints.between 8 30;
      default = 24;
      description = "Prefix length of the vSwitch subnet.";
    };
    privateNetwork = mkOption {
      type = types.strMatching "[0-9.]+/[0-9]+";
      default = "10.0.0.0/16";
      description = "Range of the whole private network. A dedicated server routes it through `privateGateway`.";
    };
    privateGateway = mkOption {
      type = types.nullOr types.nonEmptyStr;
      default = null;
      example = "10.0.1.1";
      description = "Gateway of the vSwitch subnet, which is its first address.";
    };
  };

  config = {
    assertions = [
      {
        assertion = !isCloud -> cfg.ipv6 != null;
        message = "floe.hetzner.ipv6: is missing: a dedicated server does not get an IPv6 address automatically; set one from its subnet, with /64";
      }
      {
        assertion = isCloud && isIpv6Only -> cfg.ipv6 != null;
        message = "floe.hetzner.ipv6: is missing: a server without IPv4 needs an address from its IPv6 subnet, with /64";
      }
      {
        assertion = cfg.vlan != null -> !isCloud;
        message = "floe.hetzner.vlan: is for dedicated servers; attach a cloud server to the network in the Hetzner console";
      }
      {
        assertion = hasVlan -> cfg.privateAddress != null;
        message = "floe.hetzner.privateAddress: is missing: a vSwitch has no DHCP; set this host's address in the vSwitch subnet";
      }
    ];
    networking.useNetworkd = true;
    networking.useDHCP = false;
    services = {
      qemuGuest.enable = lib.mkIf isCloud true;
    }
    # This module also works without floe's.
    // lib.optionalAttrs (options.services ? floe) {
      floe.client.bridge.subnetIPv6 = lib.mkIf (isIpv6Only && config.services.floe.client.enable) (
        lib.mkDefault "fd00:f10e::/64"
      );
    };
    systemd.network = {
      enable = true;
      # The cloud's DHCP gives each interface its address, its routes and its MTU: 1500 outside, 1450 in the private network. Which is which, nobody
      # needs to know by name.
      networks."09-public" = lib.mkIf (isCloud && cfg.ipv6 != null) (
        public
        // {
          matchConfig.Name = cfg.publicInterface;
          address = [ cfg.ipv6 ];
          gateway = [ "fe80::1" ];
        }
      );
      # Dedicated servers often have a second, unplugged port, which would delay network-online.target until it times out.
      wait-online.anyInterface = lib.mkIf (!isCloud) (lib.mkDefault true);
      # Some dedicated servers have a USB network device with an `en` alias, which must not get the addresses and the default route.
      networks."05-usb" = lib.mkIf (!isCloud && cfg.interface == null) {
        matchConfig.Driver = "cdc_ether";
        linkConfig.Unmanaged = true;
      };
      # Hetzner routes it to one server at a time, so all of them can keep it.
      netdevs."30-floating" = lib.mkIf hasFloatingIp {
        netdevConfig = {
          Name = "floating";
          Kind = "dummy";
        };
      };
      networks."30-floating" = lib.mkIf hasFloatingIp {
        matchConfig.Name = "floating";
        linkConfig.RequiredForOnline = false;
        address = [ "${cfg.floatingIp}/32" ];
      };
      networks."10-uplink" = (if isCloud then dhcp else public) // {
        matchConfig.Name = if cfg.interface == null then "en* eth0" else cfg.interface;
        address = lib.optional (!isCloud && cfg.ipv6 != null) cfg.ipv6;
        gateway = lib.optional (!isCloud) "fe80::1";
        vlan = lib.optional hasVlan "vswitch";
      };
      netdevs."20-vswitch" = lib.mkIf hasVlan {
        netdevConfig = {
          Name = "vswitch";
          Kind = "vlan";
          MTUBytes = "1400";
        };
        vlanConfig.Id = cfg.vlan;
      };
      networks."20-vswitch" = lib.mkIf hasVlan {
        matchConfig.Name = "vswitch";
        # Its static address would satisfy network-online.target before DHCP has answered on the uplink.
        linkConfig = {
          MTUBytes = "1400";
        }
        // lib.optionalAttrs (cfg.ipv4 == true) { RequiredForOnline = false; };
        address = [ "${toString cfg.privateAddress}/${toString cfg.privatePrefixLength}" ];
        routes = lib.optional (cfg.privateGateway != null) {
          Destination = cfg.privateNetwork;
          Gateway = cfg.privateGateway;
        };
      };
    };
  };
}
