# Three hosts that are both servers and clients. The cluster tolerates the loss of any one.
{
  cluster = {
    name = "trio";
    datacenter = "home";
    bootstrapSecretFile = "/run/secrets/floe-bootstrap";
    joinTokenFile = "/run/secrets/floe-join-token";
    keyringKeyFile = "/run/secrets/floe-kek";
    # Mapped ports listen only on each host's `address`. To publish one, set `host_network = "public"` on the port in the job.
    bindWildcardDefaultHostNetwork = false;
    hostNetworks.public.defaultRoute = true;
  };

  hosts = {
    one = {
      address = "10.0.0.1";
      role = "both";
      hardware = "hardware/example.nix";
    };
    two = {
      address = "10.0.0.2";
      role = "both";
      hardware = "hardware/example.nix";
    };
    three = {
      address = "10.0.0.3";
      role = "both";
      hardware = "hardware/example.nix";
      tags = [ "backup" ];
      meta.rack = "r2";
    };
  };
}
