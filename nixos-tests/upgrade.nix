# Three hosts that are both server and client. `next` restarts their agents and changes a job, and `kernel` has another initrd.
{ cluster, ... }:
let
  host = number: {
    role = "both";
    address = "192.168.1.${toString number}";
  };
  generation = priority: {
    hosts = {
      one = host 2;
      three = host 3;
      two = host 4;
    };
    jobs =
      arguments:
      import ./web-job.nix 2 arguments
      // {
        marker = {
          inherit priority;
          group.idle = {
            count = 0;
            task.idle = {
              driver = "exec";
              config.command = "true";
            };
          };
        };
      };
  };
in
import ./deployed.nix {
  inherit cluster;
  generations = {
    first = generation 10;
    next = generation 20;
    kernel = generation 30;
  };
  module =
    { config, lib, ... }:
    {
      virtualisation.useBootLoader = true;
      boot.initrd.availableKernelModules = lib.optional (config.declaration == "kernel") "dummy";
      services.floe = {
        client.reserved.memory = lib.mkIf (config.declaration != "first") 16;
        # A busy VM stalls for longer than the default election timeout, and the scenario must know who leads.
        settings.server.raft_multiplier = 10;
        # The load generator reads the service's instances here.
        api.address = config.services.floe.bindAddress;
        api.openFirewall = true;
      };
    };
}
