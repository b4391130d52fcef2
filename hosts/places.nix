# Hosts at three sites, connected only by the internet. Agent RPC and service traffic go through WireGuard.
{
  cluster = {
    name = "places";
    bootstrapSecretFile = "/run/secrets/floe-bootstrap";
    joinTokenFile = "/run/secrets/floe-join-token";
    keyringKeyFile = "/run/secrets/floe-kek";
    wireguard.privateKeyFile = "/run/secrets/floe-wireguard";
    # Mapped ports listen only on each host's WireGuard address. To publish one, set `host_network = "public"` on the port in the job.
    bindWildcardDefaultHostNetwork = false;
    hostNetworks.public.defaultRoute = true;
  };

  hosts = {
    helsinki = {
      address = "192.0.2.10";
      role = "both";
      datacenter = "hel1";
      hardware = "hardware/example.nix";
      wireguard = {
        address = "10.90.0.1";
        publicKey = "go/ashPdL4W025biOO9bC0h8BDpkwpr0dxEtYRacvXQ=";
      };
    };
    nuremberg = {
      address = "198.51.100.10";
      role = "both";
      datacenter = "nbg1";
      hardware = "hardware/example.nix";
      wireguard = {
        address = "10.90.0.2";
        publicKey = "jKihEKYQvpQjHJkwCqRy047StSOSk+RSBrOQ/JTSgxM=";
      };
    };
    office = {
      address = "2001:db8:7::10";
      role = "both";
      datacenter = "office";
      hardware = "hardware/example.nix";
      wireguard = {
        address = "10.90.0.3";
        publicKey = "5AvlpNJhox3Pf+YT65MbO8HieSp5qop5VvbL1j3tUSU=";
      };
    };
  };
}
