# A test of nixos-tests, as the machines of tests/lanes need it: its script, and of each machine and of each of its second configurations what NixOS
# would build of it. It is given as data, and the lane puts it where NixOS would.
{ lib, pkgs }:
test:
let
  # The text would be without these. `path` is left out on purpose: units get Debian's programs.
  unwritten = [
    "before"
    "environment"
    "partOf"
  ];
  unit =
    service:
    assert builtins.all (name: service.${name} == [ ] || service.${name} == { }) unwritten;
    assert removeAttrs service.unitConfig [ "ConditionPathExists" ] == { };
    assert service.restartIfChanged && !service.reloadIfChanged;
    import ./unit.nix { inherit lib; } service;
  # A path as a name; nothing of it is built.
  plain = package: builtins.unsafeDiscardStringContext (toString package);
  numbers = builtins.concatStringsSep ", ";
  ranges = map (range: "${toString range.from}-${toString range.to}");
  open = protocol: ports: lib.optional (ports != [ ]) "${protocol} dport { ${numbers ports} } accept";
  openPorts =
    match: given:
    open "${match}tcp" (map toString given.allowedTCPPorts ++ ranges given.allowedTCPPortRanges)
    ++ open "${match}udp" (map toString given.allowedUDPPorts ++ ranges given.allowedUDPPortRanges);

  # NixOS' firewall, as far as floe's modules write to it: who was not let in stays outside.
  firewall =
    given:
    builtins.concatStringsSep "\n" (
      [
        "table inet nixos-fw"
        "delete table inet nixos-fw"
        "table inet nixos-fw {"
        "chain input {"
        "type filter hook input priority filter; policy drop;"
        "iifname lo accept"
        "ct state { established, related } accept"
        "icmp type echo-request accept"
      ]
      ++ openPorts "" given
      ++ builtins.concatLists (lib.mapAttrsToList (name: openPorts "iifname ${name} ") given.interfaces)
      ++ [
        given.extraInputRules
        "}"
      ]
      ++ lib.optionals given.filterForward [
        "chain forward {"
        "type filter hook forward priority filter; policy drop;"
        "ct state { established, related } accept"
        "ct status dnat accept"
        given.extraForwardRules
        "}"
      ]
      ++ [
        "}"
        ""
      ]
    );

  etc =
    config: name: file:
    if file.text != null then
      file.text
    # It is made by a build, which asks the agent; nothing is built here, and the agent looks at it when it starts.
    else if name == "floe/agent.json" then
      builtins.toJSON config.services.floe.configuration
    else
      throw "environment.etc.\"${name}\": the lane takes texts only";

  # NixOS makes a unit of each interface of WireGuard, and guest.py does what that one does.
  tunnel =
    config: name: interface:
    lib.nameValuePair "wireguard-${name}.service" {
      text = unit (
        config.systemd.services."wireguard-${name}"
        // {
          description = "WireGuard Tunnel - ${name}";
          restartTriggers = [ (builtins.hashString "sha256" (builtins.toJSON interface)) ];
          serviceConfig = config.systemd.services."wireguard-${name}".serviceConfig // {
            Type = "oneshot";
            RemainAfterExit = true;
            ExecStart = "/usr/bin/python3 /run/lane-system/guest.py tunnel ${name}";
            ExecStopPost = "/usr/sbin/ip link delete dev ${name}";
          };
        }
      );
      wantedBy = [ "multi-user.target" ];
    };

  # What is built of services.floe.jobs: by its path in the store, the texts of the files in it.
  folders =
    cfg:
    assert builtins.attrNames cfg.jobs == builtins.attrNames cfg.jobTexts;
    {
      ${plain cfg.jobsFolder} = lib.mapAttrs' (
        name: text: lib.nameValuePair "${name}.json" text
      ) cfg.jobTexts;
    };

  clusterJobs =
    config:
    let
      files = import ../../modules/job-files.nix { inherit config lib pkgs; };
      inherit (config.services.floe.cluster) jobs;
    in
    folders {
      inherit jobs;
      jobTexts = files.texts jobs;
      jobsFolder = files.directory jobs;
    };

  system =
    config:
    assert config.networking.firewall.enable;
    let
      inherit (config.services) openssh;
      tunnels = config.networking.wireguard.interfaces;
      isTunnel =
        name: builtins.elem name (map (tunnel: "wireguard-${tunnel}") (builtins.attrNames tunnels));
    in
    {
      etc =
        builtins.mapAttrs (etc config) config.environment.etc
        // lib.mapAttrs' (
          name: interface: lib.nameValuePair "lane-tunnels/${name}.json" (builtins.toJSON interface)
        ) tunnels;
      units =
        lib.mapAttrs' (
          name: service:
          lib.nameValuePair "${name}.service" {
            text = unit service;
            inherit (service) wantedBy;
          }
        ) (lib.filterAttrs (name: _: !isTunnel name) config.systemd.services)
        // lib.mapAttrs' (tunnel config) tunnels;
      users = builtins.attrNames config.users.users;
      tmpfiles = config.systemd.tmpfiles.rules;
      firewall = firewall (
        config.networking.firewall
        // {
          allowedTCPPorts =
            config.networking.firewall.allowedTCPPorts
            ++ lib.optional (openssh.enable && openssh.openFirewall) 22;
        }
      );
      sshd = openssh.enable;
      # What the initrd is built from.
      initrd = builtins.toJSON config.boot.initrd;
      folders =
        lib.optionalAttrs (config.systemd.services ? floe-jobs) (folders config.services.floe)
        // lib.optionalAttrs (config.services.floe.cluster.jobs != null) (clusterJobs config)
        // builtins.listToAttrs (
          map (directory: lib.nameValuePair (plain directory) directory.files) (
            builtins.filter (directory: directory ? files) config.system.extraDependencies
          )
        );
      # What is in everybody's path.
      path = map plain config.environment.systemPackages;
      # What the store holds, by the path of the package: the name of its program.
      store = builtins.listToAttrs (
        map (package: lib.nameValuePair (plain package) package.meta.mainProgram) (
          config.environment.systemPackages
          ++ [ pkgs.busybox ]
          ++ lib.optional (config.systemd.services ? floe-ingress) pkgs.caddy
        )
      );
    };

  machine = config: {
    address = config.networking.primaryIPAddress;
    # Where the inventory says that others reach it; in a tunnel that is no address of the network between the machines.
    declared =
      if
        config.networking.wireguard.interfaces == { } && config.services.floe.client.userDataSource == null
      then
        config.services.floe.bindAddress
      else
        config.networking.primaryIPAddress;
    systems = {
      base = system config;
    }
    // builtins.mapAttrs (_: special: system special.configuration) config.specialisation;
  };
in
{
  script = test.testScript;
  machines = builtins.mapAttrs (_: machine) test.nodes;
}
