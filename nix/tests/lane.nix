# A test of nixos-tests, as the machines of tests/lanes need it: its script, and of each machine and of each of its second configurations what NixOS
# would build of it. It is given as data, and the lane puts it where NixOS would.
{ lib, pkgs }:
test:
let
  # The text would be without these.
  unwritten = [
    "before"
    "environment"
    "partOf"
  ];
  unit =
    service:
    assert builtins.all (name: service.${name} == [ ] || service.${name} == { }) unwritten;
    assert
      removeAttrs service.unitConfig [
        "ConditionPathExists"
        "JobTimeoutSec"
      ] == { };
    assert service.restartIfChanged && !service.reloadIfChanged;
    import ./unit.nix { inherit lib; } service + "Environment=PATH=${searchPath service}\n";
  # As on NixOS, a service finds only the packages of its `path`, and five more. guest.py fills these directories with Debian's programs.
  searchPath =
    service:
    lib.concatMapStringsSep ":" (name: "/run/lane-path/${name}/bin") (
      map (package: package.name) service.path
      ++ [
        "coreutils"
        "findutils"
        "gnugrep"
        "gnused"
        "systemd"
      ]
    );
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

  # A unit that NixOS itself would define, with the ordering and dependencies that it has there.
  oneshot = dependencies: start: stop: ''
    [Unit]
    ${dependencies}
    [Service]
    Type=oneshot
    RemainAfterExit=true
    ExecStart=${start}
    ExecStopPost=${stop}
  '';

  # Scripted networking removes the addresses at shutdown, and orders that after nothing.
  addressUnit = name: _: {
    name = "network-addresses-${name}.service";
    value = {
      text =
        oneshot "After=network-pre.target" "/bin/true"
          "/usr/sbin/ip address flush to 192.168.1.0/24";
      wantedBy = [ "multi-user.target" ];
    };
  };

  # A WireGuard interface is a service, one more for each peer that requires it and that it wants, and a target for all of them.
  tunnelUnits =
    config: name: interface:
    let
      service = "wireguard-${name}.service";
      given = config.systemd.services."wireguard-${name}";
      peerUnit = peer: {
        name = "wireguard-${name}-peer-${builtins.hashString "md5" peer.publicKey}.service";
        value = {
          text =
            oneshot
              ''
                Requires=${service}
                Wants=network-online.target
                After=${service} network-online.target
              ''
              "/bin/sh -ec '/usr/bin/wg set ${name} peer ${peer.publicKey} endpoint ${peer.endpoint} allowed-ips ${builtins.concatStringsSep "," peer.allowedIPs}${
                lib.concatMapStringsSep "" (ip: "; /usr/sbin/ip route replace ${ip} dev ${name}") peer.allowedIPs
              }'"
              "/usr/bin/wg set ${name} peer ${peer.publicKey} remove";
          wantedBy = [ service ];
        };
      };
      peers = builtins.listToAttrs (map peerUnit interface.peers);
      members = toString ([ service ] ++ builtins.attrNames peers);
      start = [
        "ip link add dev ${name} type wireguard"
        "ip link set ${name} mtu ${toString interface.mtu}"
      ]
      ++ map (ip: "ip address add ${ip} dev ${name}") interface.ips
      ++ [
        "wg set ${name} private-key ${interface.privateKeyFile} listen-port ${toString interface.listenPort}"
        "ip link set ${name} up"
      ];
    in
    peers
    // {
      ${service} = {
        text =
          unit (
            given
            // {
              description = "WireGuard Tunnel - ${name}";
              path = [
                { name = "iproute2"; }
                pkgs.wireguard-tools
              ];
              serviceConfig = given.serviceConfig // {
                Type = "oneshot";
                RemainAfterExit = true;
                ExecStart = "/bin/sh -ec '${builtins.concatStringsSep "; " start}'";
                ExecStopPost = "/usr/sbin/ip link delete dev ${name}";
              };
            }
          )
          + "[Unit]\nWants=network.target\nBefore=network.target\n";
        wantedBy = [ ];
      };
      "wireguard-${name}.target" = {
        text = "[Unit]\nWants=${members}\nAfter=${members}\n";
        wantedBy = [ "multi-user.target" ];
      };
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
      files = import ../../modules/job-files.nix {
        inherit config lib pkgs;
        keepsPackages = !config.services.floe.cluster.selectsPackages;
      };
      inherit (config.services.floe.cluster) jobs objectsText;
    in
    folders {
      inherit jobs;
      jobTexts = files.texts jobs;
      jobsFolder = files.directory jobs;
    }
    // lib.optionalAttrs (objectsText != null) {
      ${plain (pkgs.writeTextDir "floe-objects.json" objectsText)}."floe-objects.json" = objectsText;
    };

  system =
    config:
    assert config.networking.firewall.enable;
    let
      inherit (config.services) openssh;
      tunnels = config.networking.wireguard.interfaces;
      # floe's modules only add to these.
      ownUnits = removeAttrs config.systemd.services (
        [
          "systemd-journald"
          "systemd-logind"
        ]
        ++ map (name: "wireguard-${name}") (builtins.attrNames tunnels)
      );
      logind = config.systemd.services.systemd-logind or { };
    in
    {
      etc = builtins.mapAttrs (etc config) config.environment.etc // {
        lane-logind-triggers = toString (logind.restartTriggers or [ ] ++ logind.reloadTriggers or [ ]);
      };
      units =
        lib.mapAttrs' (
          name: service:
          lib.nameValuePair "${name}.service" {
            text = unit service;
            inherit (service) wantedBy;
          }
        ) ownUnits
        // lib.mapAttrs' addressUnit config.networking.interfaces
        // lib.foldl' (all: units: all // units) { } (lib.mapAttrsToList (tunnelUnits config) tunnels);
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
      preSwitchChecks = builtins.attrValues config.system.preSwitchChecks;
      sshd = openssh.enable;
      inherit (config.virtualisation) useBootLoader;
      # What the initrd is built from.
      initrd = builtins.toJSON config.boot.initrd;
      folders =
        lib.optionalAttrs (config.systemd.services ? floe-cluster-jobs) (folders config.services.floe)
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
