# One host that is both server and client. To grow the cluster, add hosts and follow `floe cluster plan`.
{
  cluster = {
    name = "single";
    # Mapped ports listen only on each host's `address`. To publish one, set `host_network = "public"` on the port in the job.
    bindWildcardDefaultHostNetwork = false;
    hostNetworks.public.defaultRoute = true;
  };

  hosts.solo = {
    address = "192.0.2.10";
    role = "both";
    hardware = "hardware/example.nix";
  };
}
