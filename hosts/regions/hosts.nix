# Two regions in one flake. Each is a complete inventory, and may be a file of its own: regions = [ (import ./fsn.nix) (import ./hel.nix) ];
let
  host = role: address: publicAddress: {
    inherit role address publicAddress;
    hardware = "../hardware/example.nix";
  };
  common = {
    secrets = "files";
    bindWildcardDefaultHostNetwork = false;
  };
in
{
  regions = [
    {
      cluster = common // {
        name = "shop-fsn";
        region = "fsn";
        federation.authoritativeRegion = "fsn";
        federation.peers.hel = { };
      };
      hosts = {
        fsn-1 = host "both" "10.0.0.1" "192.0.2.1";
        fsn-2 = host "both" "10.0.0.2" "192.0.2.2";
        fsn-3 = host "both" "10.0.0.3" "192.0.2.3";
      };
    }
    {
      cluster = common // {
        name = "shop-hel";
        region = "hel";
        federation.authoritativeRegion = "fsn";
        federation.peers.fsn = { };
      };
      hosts = {
        hel-1 = host "server" "10.0.0.1" "198.51.100.1";
        hel-2 = host "client" "10.0.0.2" "198.51.100.2";
      };
    }
  ];
}
