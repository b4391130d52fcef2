# Hosts without IPv4.
{
  cluster.name = "ipv6";
  cluster.secrets = "files";
  cluster.hostNetworks.public.defaultRoute = true;

  hosts.one = {
    address = "2001:db8:1::1";
    role = "both";
    hetzner.kind = "cloud";
    hetzner.ipv4 = false;
    hetzner.ipv6 = "2001:db8:1::1/64";
  };
  hosts.two = {
    address = "2001:db8:2::1";
    role = "client";
    hostNetworks.public.cidr = "2000::/3";
  };
}
