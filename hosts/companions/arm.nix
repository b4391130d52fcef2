# An Arm server at Hetzner Cloud.
{
  cluster.name = "arm";
  cluster.secrets = "files";
  cluster.bindWildcardDefaultHostNetwork = false;

  hosts.one = {
    address = "192.0.2.10";
    role = "both";
    system = "aarch64-linux";
    hetzner.kind = "cloud";
  };
}
