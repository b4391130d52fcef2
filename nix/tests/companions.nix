# The examples of docs/guide/nixos.md.
{ self, lib }:
let
  example = name: import (../../hosts/companions + "/${name}.nix");
  # The options of disko, impermanence, agenix and sops-nix, which are not inputs of this flake.
  opaque = lib.mkOption {
    type = lib.types.attrsOf lib.types.raw;
    default = { };
  };
  companions.options = {
    disko.devices = opaque;
    environment.persistence = opaque;
    age.secrets = opaque;
    sops.secrets = opaque;
  };
  configure =
    hardware: inventory:
    builtins.mapAttrs (_: host: host.config)
      (self.lib.mkCluster {
        inherit inventory;
        specialArgs.inputs.floe = self;
        modules = [
          companions
          hardware
        ];
      }).nixosConfigurations;
  hostsOf = name: configure ../../hosts/hardware/example.nix (example name);
  inherit (hostsOf "tailnet") cloud home;
  arm = (hostsOf "arm").one;
  ipv6 = (hostsOf "ipv6").two;

  withFiles = lib.recursiveUpdate (example "arm") {
    cluster = { inherit ((example "tailnet").cluster) tailnet; };
    hosts.one.hetzner.disks = [ "/dev/disk/by-path/system" ];
  };
  impermanent = (configure ../../hosts/hardware/impermanent.nix withFiles).one;
  disk = impermanent.disko.devices.disk.main;
  # What both the installer and the initrd mount.
  earlyMounts = builtins.filter (path: impermanent.fileSystems.${path}.neededForBoot or false) (
    lib.mapAttrsToList (
      _: subvolume: subvolume.mountpoint
    ) disk.content.partitions.state.content.subvolumes
  );

  # The sources are searched, and not a configuration, so that a module counts even if no test enables it.
  # The list itself, and the paths inside an app's containers.
  unsearched = [
    "state-directories.nix"
    "app-v1.nix"
  ];
  sourcesIn =
    directory:
    builtins.concatLists (
      lib.mapAttrsToList (
        name: kind:
        if kind == "directory" then
          sourcesIn (directory + "/${name}")
        else
          lib.optional (!builtins.elem name unsearched) (builtins.readFile (directory + "/${name}"))
      ) (builtins.readDir directory)
    );
  sources = builtins.concatMap sourcesIn [
    ../../modules
    ../../templates
    ../lib
  ];
  search =
    pattern:
    map builtins.head (
      builtins.filter builtins.isList (builtins.concatMap (builtins.split pattern) sources)
    );
  setOf = names: lib.genAttrs names (_: true);
  named = setOf (
    search "(/var/(lib|backups|db|spool)/[a-zA-Z0-9_-]+)"
    ++ map (name: "/var/lib/${name}") (search "StateDirectory =[[:space:]]+\"?([^\"; ]+)")
  );

  encrypted = tool: option: directory: {
    found = [
      (builtins.attrNames (hostsOf tool).one.${option}.secrets)
      (self.lib.readInventory (example tool)).hosts.one.extraSecrets
    ];
    is = [
      [
        "floe-bootstrap-secret"
        "floe-extra-dns-token"
        "floe-host-secret"
        "floe-keyring-key"
      ]
      { dns-token = "${directory}/floe-extra-dns-token"; }
    ];
  };
  onTailscale = "{{ GetInterfaceIP \"tailscale0\" }}";
  machines = {
    tailnet-server = cloud;
    tailnet-client = home;
    arm-server = arm;
    ipv6-only = ipv6;
  };
in
{
  inherit machines;
  expected = {
    companions-pass-their-assertions = {
      found = builtins.concatMap (
        config: config.warnings ++ builtins.filter (a: !a.assertion) config.assertions
      ) (builtins.attrValues machines ++ [ impermanent ]);
      is = [ ];
    };
    tailnet-needs-no-ip-address = {
      found = with home.services.floe; [
        configuration.bind_addr
        configuration.client.advertise_ip
        client.servers
        home.networking.hosts
        home.services.tailscale.enable
        home.services.tailscale.authKeyFile
      ];
      is = [
        onTailscale
        onTailscale
        [ "cloud.tail1234.ts.net:4647" ]
        { }
        true
        "/etc/floe/extra-tailscale-auth-key"
      ];
    };
    tailnet-ports-are-open-on-its-interface-only = {
      found =
        map
          (
            config: with config.networking.firewall; [
              extraInputRules
              interfaces.tailscale0.allowedTCPPorts
              (map (range: range.from) interfaces.tailscale0.allowedTCPPortRanges)
            ]
          )
          [
            cloud
            home
          ];
      is = [
        [
          ""
          [ 4647 ]
          [ ]
        ]
        [
          ""
          [ 4647 ]
          [ 20000 ]
        ]
      ];
    };
    extra-secrets-go-to-the-hosts-that-name-them = {
      found = builtins.mapAttrs (
        _: host: toString (builtins.attrNames host.extraSecrets)
      ) (self.lib.readInventory (example "tailnet")).hosts;
      is = {
        cloud = "tailscale-auth-key";
        home = "dns-token tailscale-auth-key";
      };
    };
    agenix-decrypts-extra-secrets = encrypted "agenix" "age" "/run/agenix";
    sops-nix-decrypts-extra-secrets = encrypted "sops-nix" "sops" "/run/secrets";
    state-directories-are-all-listed = {
      # Only the example of an option.
      found = removeAttrs named [ "/var/lib/acme" ];
      is = setOf self.lib.stateDirectories;
    };
    impermanence-keeps-the-state-on-the-declared-disk = {
      found = [
        (removeAttrs (setOf self.lib.stateDirectories)
          impermanent.environment.persistence."/persist".directories
        )
        disk.device
      ];
      is = [
        { }
        "/dev/disk/by-path/system"
      ];
    };
    impermanence-keeps-what-the-installer-copies = {
      found = builtins.filter (file: !builtins.elem (dirOf file) earlyMounts) (
        with impermanent.services;
        [
          floe.hostSecretFile
          floe.server.bootstrapSecretFile
          floe.server.keyringKeyFile
          tailscale.authKeyFile
          "/etc/ssh/ssh_host_ed25519_key"
        ]
      );
      is = [ ];
    };
    arm-hosts-get-the-arm-package = {
      found = arm.services.floe.package.drvPath;
      is = self.packages.aarch64-linux.floe.drvPath;
    };
    ipv6-only-hosts-admit-each-other = {
      found = [
        (builtins.head (builtins.split " accept" ipv6.networking.firewall.extraInputRules))
        ipv6.networking.tempAddresses
        ipv6.services.floe.configuration.client.host_network.public.cidr
      ];
      is = [
        "ip6 saddr { 2001:db8:1::1 } tcp dport 4647"
        "enabled"
        "2000::/3"
      ];
    };
    default-route-of-a-host-without-ipv4-is-ipv6 = {
      found = (hostsOf "ipv6").one.services.floe.configuration.client.host_network.public.cidr;
      is = "2000::/3";
    };
    hetzner-ipv4-is-declared-or-inferred = {
      found = map (config: config.floe.hetzner.ipv4) [
        (hostsOf "ipv6").one
        arm
        (configure { } (lib.recursiveUpdate (example "arm") { hosts.one.publicAddress = "192.0.2.1"; })).one
      ];
      is = [
        false
        null
        true
      ];
    };
    unreachable-ipv6-hosts-are-warned-of = {
      found =
        map
          (
            change:
            map (warning: builtins.head (builtins.split ":" warning))
              (self.lib.readInventory (lib.recursiveUpdate (example "ipv6") change)).warnings
          )
          [
            { }
            { hosts.one.hetzner.ipv6 = null; }
            { hosts.two.address = "192.0.2.1"; }
          ];
      is = [
        [ ]
        [ "hosts.one.hetzner.ipv6" ]
        [ "hosts" ]
      ];
    };
  };
}
