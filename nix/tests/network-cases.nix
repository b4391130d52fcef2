# Module tests for host networks and the firewall, in the form of cases.nix.
{ onClient, onServer }:
{
  accepted = {
    wildcard-by-default-warns = {
      module = onClient { };
      gives.configuration.client.bind_wildcard_default_host_network = "nothing";
      gives.warnsAbout = [ "services.floe.client.bindWildcardDefaultHostNetwork" ];
    };
    container-permissions-and-dual-stack = {
      module = onClient {
        client.allow32Bit = true;
        client.images.allowCaps = [ "net_admin" ];
        client.images.allowLowPorts = true;
        client.images.allowSetuid = true;
        client.bridge.subnetIPv6 = "fd00:f10e::/64";
      };
      gives.configuration.client = {
        allow_32_bit = true;
        images.allow_caps = [ "net_admin" ];
        images.allow_low_ports = true;
        images.allow_setuid = true;
        bridge_network_subnet_ipv6 = "fd00:f10e::/64";
      };
    };
    wildcard-by-choice = {
      module = onClient { client.bindWildcardDefaultHostNetwork = true; };
      gives.configuration.client.bind_wildcard_default_host_network = true;
      gives.warnings = [ ];
    };
    host-networks = {
      module = onClient {
        client.hostNetworks = {
          public.defaultRoute = true;
          storage = {
            cidr = "10.9.0.0/24";
            interface = "eth2";
            reservedPorts = "22";
          };
        };
      };
      gives.configuration.client.host_network = {
        public.interface = "{{ GetDefaultInterfaces | attr \"name\" }}";
        storage = {
          cidr = "10.9.0.0/24";
          interface = "eth2";
          reserved_ports = "22";
        };
      };
      gives.warnings = [ ];
    };
    rules-follow-the-bridge-and-port-range = {
      module =
        onClient {
          client.firewall = {
            peers = [ "10.0.0.2" ];
            staticPorts = [ 5432 ];
          };
          settings.client = {
            bridge_network_name = "br7";
            min_dynamic_port = 25000;
          };
        }
        // {
          networking.nftables.enable = true;
        };
      gives.networking = {
        dhcpcd.denyInterfaces = [
          "br7"
          "fl????????????"
        ];
        firewall = {
          allowedTCPPortRanges = [ ];
          extraInputRules = "ip saddr { 10.0.0.2 } meta l4proto { tcp, udp } th dport { 25000-32000, 5432 } accept comment \"floe\"";
          extraForwardRules = "iifname \"br7\" accept comment \"floe\"";
          interfaces.br7.allowedTCPPorts = [
            53
            5432
          ];
        };
      };
    };
    system-proxy = {
      module = onClient { } // {
        networking.proxy.envVars.https_proxy = "http://proxy.example:3128";
      };
      gives.unit.environment.https_proxy = "http://proxy.example:3128";
    };
    bridge-closed = {
      module = onClient { client.firewall.allowBridge = false; };
      gives.networking.firewall.interfaces.floe = {
        allowedTCPPorts = [ 53 ];
        allowedTCPPortRanges = [ ];
      };
    };
    dns-for-the-host = {
      module = onClient { client.dns.upstreams = [ "10.0.0.2" ]; };
      gives.configuration.client.dns = {
        host_address = "127.0.0.153";
        upstreams = [ "10.0.0.2" ];
      };
      gives.networking.resolvconf.extraConfig = ''
        name_servers="127.0.0.153 ''${name_servers:-}"
        resolv_conf_local_only=NO
      '';
    };
    ingress = {
      module = onClient {
        client.ingress = {
          enable = true;
          email = "ops@example.com";
        };
      };
      gives.configuration.client.ingress = {
        directory = "/var/lib/floe-ingress";
        spool_directory = "/run/floe-ingress";
        email = "ops@example.com";
      };
      gives.networking.firewall.allowedTCPPorts = [
        80
        443
      ];
    };
    ingress-with-wildcards-behind-a-load-balancer = {
      module = onClient {
        client.ingress = {
          enable = true;
          trustedProxies = [ "10.0.0.0/16" ];
          proxyProtocol = [ "10.0.0.2" ];
          dnsProvider.name = "hetzner";
          credentials.dns-token = "/run/secrets/dns-token";
        };
      };
      gives.configuration.client.ingress = {
        trusted_proxies = [ "10.0.0.0/16" ];
        proxy_protocol = [ "10.0.0.2" ];
        dns_provider.name = "hetzner";
      };
      gives.ingressUnit.serviceConfig.LoadCredential = [ "dns-token:/run/secrets/dns-token" ];
    };
    bridge-mtu = {
      module = onClient { client.bridge.mtu = 1400; };
      gives.configuration.client.bridge_network_mtu = 1400;
    };
    dns-disabled = {
      module = onClient {
        client.dns.enable = false;
        client.firewall.allowBridge = false;
      };
      gives.configuration.client.dns.enabled = false;
      gives.networking.resolvconf.extraConfig = "";
      gives.networking.firewall.interfaces.floe = "nothing";
    };
  };

  refused = {
    host-network-without-address = {
      module = onClient { client.hostNetworks.public = { }; };
      says = "services.floe.client.hostNetworks.public: selects no address";
    };
    host-network-with-two-interfaces = {
      module = onClient {
        client.hostNetworks.public = {
          interface = "eth0";
          defaultRoute = true;
        };
      };
      says = "services.floe.client.hostNetworks.public: sets both interface and defaultRoute";
    };
    host-network-on-a-server = {
      module = onServer { client.hostNetworks.public.defaultRoute = true; };
      says = "services.floe.client.hostNetworks: is set, but services.floe.client.enable is not";
    };
    wildcard-with-host-networks = {
      module = onClient {
        client.hostNetworks.public.defaultRoute = true;
        client.bindWildcardDefaultHostNetwork = true;
      };
      says = "services.floe.client.bindWildcardDefaultHostNetwork: cannot be true";
    };
    task-peers-without-nftables = {
      module = onClient { client.firewall.peers = [ "10.0.0.2" ]; };
      says = "services.floe.client.firewall.peers: needs networking.nftables.enable";
    };
  };
}
