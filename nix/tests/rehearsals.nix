# Rehearsals of the kinds of inventory that the scenario `rehearsal` does not boot.
{ self, pkgs }:
let
  inherit (pkgs.stdenv.hostPlatform) system;
  clusterOf = inventory: self.lib.mkCluster { inherit inventory; };
  rehearse = file: (clusterOf (../../hosts + "/${file}.nix")).rehearse { inherit system; };
  addressIn =
    file: host:
    let
      test = rehearse file;
    in
    builtins.seq test.drvPath test.nodes.${host}.services.floe.bindAddress;
  skipsLint =
    name:
    (
      (clusterOf {
        cluster.name = "test";
        hosts.${name} = {
          address = "192.0.2.1";
          role = "both";
        };
      }).rehearsalModule
      { inherit system; }
    ).skipLint;
  expect = is: found: { inherit is found; };
in
{
  rehearsal-wireguard = expect "10.90.0.1" (addressIn "places" "helsinki");
  rehearsal-tailnet = expect (import ../../hosts/companions/tailnet.nix).hosts.home.address (
    addressIn "companions/tailnet" "home"
  );
  rehearsal-ipv6 = expect "2001:db8:1::1" (addressIn "companions/ipv6" "one");
  rehearsal-agenix = expect "192.0.2.10" (addressIn "companions/agenix" "one");
  rehearsal-gpu = expect false (rehearse "hetzner")
  .nodes.gpu-1.hardware.nvidia-container-toolkit.enable;
  rehearsal-regions = expect true (builtins.isString (rehearse "regions/hosts").drvPath);
  rehearsal-host-names = expect [ true false ] (
    map skipsLint [
      "agent"
      "age"
    ]
  );
}
