{
  cluster = {
    name = "test";
    bindWildcardDefaultHostNetwork = false;
  };
  hosts.one = {
    address = "10.0.0.1";
    role = "both";
    modules = [
      ./db.nix
      { services.floe.client.meta.rack = "r1"; }
      ({ pkgs, ... }: { environment.systemPackages = [ pkgs.hello ]; })
    ];
  };
}
