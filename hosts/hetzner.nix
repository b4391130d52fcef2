# Hetzner: three small cloud hosts as servers and three dedicated hosts (one with a GPU) as clients, in one private network (10.0.0.0/16).
# The cloud hosts are in 10.0.0.0/24. The dedicated hosts are in 10.0.1.0/24, connected through a vSwitch VLAN.
{
  cluster = {
    name = "hetzner";
    datacenter = "fsn1";
    bootstrapSecretFile = "/run/secrets/floe-bootstrap";
    joinTokenFile = "/run/secrets/floe-join-token";
    keyringKeyFile = "/run/secrets/floe-kek";
    # Mapped ports listen only on each host's `address`. To publish one, set `host_network = "public"` on the port in the job.
    bindWildcardDefaultHostNetwork = false;
    hostNetworks.public.defaultRoute = true;
  };

  hosts = {
    control-1 = {
      address = "10.0.0.2";
      publicAddress = "203.0.113.2";
      role = "server";
      hardware = "hardware/example.nix";
      hetzner = {
        kind = "cloud";
        ipv6 = "2001:db8:a::1/64";
      };
    };
    control-2 = {
      address = "10.0.0.3";
      publicAddress = "203.0.113.3";
      role = "server";
      hardware = "hardware/example.nix";
      hetzner.kind = "cloud";
    };
    control-3 = {
      address = "10.0.0.4";
      publicAddress = "203.0.113.4";
      role = "server";
      hardware = "hardware/example.nix";
      hetzner.kind = "cloud";
    };
    worker-1 = {
      address = "10.0.1.2";
      publicAddress = "198.51.100.10";
      role = "client";
      class = "dedicated";
      hardware = "hardware/example.nix";
      hetzner = {
        kind = "dedicated";
        ipv6 = "2001:db8:1::1/64";
        vlan = 4000;
        gateway = "10.0.1.1";
      };
    };
    worker-2 = {
      address = "10.0.1.3";
      publicAddress = "198.51.100.20";
      role = "client";
      class = "dedicated";
      hardware = "hardware/example.nix";
      hetzner = {
        kind = "dedicated";
        ipv6 = "2001:db8:2::1/64";
        vlan = 4000;
        gateway = "10.0.1.1";
      };
    };
    gpu-1 = {
      address = "10.0.1.4";
      publicAddress = "198.51.100.30";
      role = "client";
      class = "gpu";
      gpu = true;
      hardware = "hardware/gpu.nix";
      hetzner = {
        kind = "dedicated";
        ipv6 = "2001:db8:3::1/64";
        vlan = 4000;
        gateway = "10.0.1.1";
      };
    };
  };
}
