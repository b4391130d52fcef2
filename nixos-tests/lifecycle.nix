# A short path through what depends on NixOS' own units and PATH: an apply, a switch without the tunnel's key, and a shutdown.
{ cluster, ... }:
let
  hosts = {
    one = {
      role = "both";
      address = "192.168.1.2";
    };
    two = {
      role = "client";
      address = "192.168.1.3";
    };
  };
  tunnels = {
    one = {
      address = "10.90.0.1";
      publicKey = "drikm9koAySz9Y7pwHp6r4XhqsgkFCSb7pDtGnQTtDU=";
    };
    two = {
      address = "10.90.0.2";
      publicKey = "go/ashPdL4W025biOO9bC0h8BDpkwpr0dxEtYRacvXQ=";
    };
  };
  jobs = import ./web-job.nix 1;
in
import ./deployed.nix {
  inherit cluster;
  generations = {
    first = { inherit hosts jobs; };
    next = {
      inherit jobs;
      hosts = builtins.mapAttrs (name: host: host // { wireguard = tunnels.${name}; }) hosts;
      cluster.wireguard = {
        prepare = true;
        privateKeyFile = "/var/lib/secrets/wireguard-key";
      };
    };
  };
  module =
    { config, lib, ... }:
    {
      services.floe.client.drainOnShutdown = lib.mkIf (config.declaration == "next") "2m";
    };
}
