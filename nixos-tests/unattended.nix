# Three hosts that notify `admin`. `kernel` has another initrd and, as with a switch inhibitor, can only be booted.
# In `broken` the agent does not start.
{ cluster, ... }:
let
  host = number: {
    role = "both";
    address = "192.168.1.${toString number}";
  };
  generation = {
    cluster.notifications.webhook.admin.urlFile = "webhook-url";
    hosts = {
      one = host 2;
      three = host 3;
      two = host 4;
    };
    jobs = import ./web-job.nix 2;
  };
  machines = import ./deployed.nix {
    inherit cluster;
    generations = {
      first = generation;
      broken = generation;
      kernel = generation;
    };
    module =
      { config, lib, ... }:
      {
        virtualisation.useBootLoader = true;
        boot.initrd.availableKernelModules = lib.optional (config.declaration == "kernel") "dummy";
        system.preSwitchChecks = lib.mkIf (config.declaration == "kernel") {
          onlyBoot = ''
            [ "$2" = boot ]
            [ ! -e /root/veto ]
          '';
        };
        systemd.services = lib.mkIf (config.declaration == "broken") {
          floe.serviceConfig.ExecStart = lib.mkForce "/bin/sh -c false";
        };
        services.floe = {
          # A busy VM stalls for longer than the default election timeout.
          settings.server.raft_multiplier = 10;
          # The load generator reads the service's instances here.
          api.address = config.services.floe.bindAddress;
          api.openFirewall = true;
        };
      };
  };
in
machines
// {
  admin =
    { lib, pkgs, ... }:
    {
      imports = [ machines.admin ];
      networking.firewall.allowedTCPPorts = [ 8000 ];
      systemd.services.webhook.serviceConfig = {
        ExecStart = "${lib.getExe' pkgs.busybox "busybox"} httpd -f -p 8000 -h /root/webhook";
      };
    };
}
