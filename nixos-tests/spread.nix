# Two hosts, and a job whose two instances can share one. `kernel` has another initrd.
{ cluster, ... }:
let
  generation = {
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
    jobs =
      { pkgs, lib, ... }:
      {
        web.group.web = (import ./web-job.nix 2 { inherit pkgs lib; }).web.group.web // {
          network = {
            mode = "bridge";
            port.http.to = 8080;
          };
        };
      };
  };
in
import ./deployed.nix {
  inherit cluster;
  generations = {
    first = generation;
    kernel = generation;
  };
  module =
    { config, lib, ... }:
    {
      virtualisation.useBootLoader = true;
      boot.initrd.availableKernelModules = lib.optional (config.declaration == "kernel") "dummy";
    };
}
