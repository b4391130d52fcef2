# Three machines with servers, clients and ingress, and a site with two instances.
{ cluster, ... }:
cluster {
  hosts =
    builtins.mapAttrs
      (_: address: {
        inherit address;
        role = "both";
        ingress = true;
      })
      {
        one = "192.168.1.1";
        three = "192.168.1.2";
        two = "192.168.1.3";
      };
}
