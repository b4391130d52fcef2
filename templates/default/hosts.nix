# The inventory: each host's private address and role (server, client or both).
{
  cluster = {
    name = "mine";
    # Paths on the hosts. `floe cluster plan -fresh hosts.nix` shows how to create and install the secrets.
    # Never keep them in this directory: Nix copies it into the world-readable store.
    bootstrapSecretFile = "/etc/floe/bootstrap-secret";
    keyringKeyFile = "/etc/floe/keyring-key";
    # Mapped ports listen only on each host's `address`. To publish one, set `host_network = "public"` on the port in the job.
    bindWildcardDefaultHostNetwork = false;
    hostNetworks.public.defaultRoute = true;
  };

  hosts = {
    one = {
      address = "10.0.0.1";
      role = "both";
      hardware = "hardware/one.nix";
    };
    two = {
      address = "10.0.0.2";
      role = "both";
      hardware = "hardware/two.nix";
    };
    three = {
      address = "10.0.0.3";
      role = "both";
      hardware = "hardware/three.nix";
    };
  };
}
