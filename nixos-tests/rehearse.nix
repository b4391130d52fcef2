# mkCluster's `rehearsalModule`: one region as a test for NixOS' driver. rehearse.py is the script.
{
  lib,
  # The region, and a function from such a region to its hosts' modules.
  found,
  nodesOf,
  specialArgs,
}:
{
  # Of the machine that runs the VMs.
  system,
  # Items by variable path, or by PATH@NAMESPACE. They go into the Nix store.
  variables ? { },
  # IDs of jobs to leave out.
  skip ? [ ],
  # Further NixOS modules for every VM.
  modules ? [ ],
  # How long the cluster may take to form, and then the jobs to become healthy.
  timeoutSeconds ? 300,
  # Python that runs once the jobs are healthy.
  testScript ? "",
}:
let
  inherit (lib) mkDefault mkForce;
  isIpv6 = address: builtins.match ".*:.*" address != null;
  prefixLengthOf = address: if isIpv6 address then 128 else 32;
  vmSystem = builtins.replaceStrings [ "darwin" ] [ "linux" ] system;

  # The inventory without what needs hardware, real secrets or the internet.
  cluster = found.cluster // {
    secrets = "files";
    tailnet = null;
    backup = null;
    federation = null;
    floatingIp = null;
    notifications = { };
  };
  hosts = builtins.mapAttrs (
    _: host:
    let
      address = if found.cluster.tailnet == null then host.address else host.givenAddress;
    in
    host
    // {
      inherit address;
      outerAddress = address;
      system = vmSystem;
      wireguard = null;
      gpu = false;
      hostNetworks = builtins.mapAttrs (_: network: {
        cidr = "${address}/${toString (prefixLengthOf address)}";
        reservedPorts = network.reservedPorts or null;
      }) host.hostNetworks;
    }
  ) found.hosts;
  hostModules = nodesOf (
    found
    // {
      inherit cluster hosts;
      pools = { };
      onlySystem = vmSystem;
    }
  );

  # All VMs share one link, to which the default route leads. No machine on it forwards, and the driver's own interface stays down.
  network = address: {
    virtualisation.restrictNetwork = true;
    systemd.network.enable = mkForce false;
    networking = builtins.mapAttrs (_: mkForce) {
      useNetworkd = false;
      useDHCP = false;
      defaultGateway = null;
      defaultGateway6 = null;
      primaryIPAddress = address;
      primaryIPv6Address = address;
      interfaces.eth1.${if isIpv6 address then "ipv6" else "ipv4"} = {
        addresses = [
          {
            inherit address;
            prefixLength = prefixLengthOf address;
          }
        ];
        routes = [
          {
            address = if isIpv6 address then "::" else "0.0.0.0";
            prefixLength = 0;
          }
        ];
      };
    };
  };

  machine =
    name: host:
    {
      config,
      nodes,
      pkgs,
      ...
    }:
    let
      declared = import ../nix/lib/declared-files.nix { inherit lib pkgs; };
      configs = builtins.attrValues nodes;
      inherit (config.services.floe.cluster) objectsText;
    in
    {
      imports = [
        hostModules.${name}
        (network host.address)
      ]
      ++ modules;
      documentation.enable = mkDefault false;
      virtualisation = lib.optionalAttrs host.isClient {
        memorySize = mkDefault 2048;
        diskSize = mkDefault 16384;
      };
      services.floe = {
        hostSecretFile = mkForce "/var/lib/secrets/host-secret";
        server = lib.mkIf host.isServer {
          bootstrapSecretFile = mkForce "/var/lib/secrets/bootstrap-secret";
          keyringKeyFile = mkForce "/var/lib/secrets/keyring-key";
        };
        # A module may set these too. An unreachable repository holds back all jobs.
        backup = lib.genAttrs [
          "repository"
          "passwordFile"
          "environmentFile"
          "sshKeyFile"
          "hostKey"
          "caFile"
        ] (_: mkForce null);
        snapshots.directory = lib.mkIf host.isServer (mkDefault "/var/backups/floe");
      };
      systemd.services = {
        floe.unitConfig.ConditionPathExists = "/var/lib/secrets/host-secret";
        # The script submits the jobs, because it leaves some out.
        floe-cluster-jobs = lib.mkIf host.isServer { wantedBy = mkForce [ ]; };
      };
      # On every VM, so that each has the packages of all jobs.
      environment.etc = lib.mapAttrs' (path: lib.nameValuePair "floe-rehearsal/${path}") (
        declared.jobs configs
        // declared.tenancy configs
        // lib.optionalAttrs (objectsText != null) { "objects.json".text = objectsText; }
      );
    };

  script = builtins.readFile ./common.py + builtins.readFile ./rehearse.py;
  # The driver's linters refuse a function that has the name of a host, such as `agent`.
  shadowsHost = builtins.any (
    name:
    builtins.length (
      builtins.split "\n(def|import) ${builtins.replaceStrings [ "-" ] [ "_" ] name}[(\n]" script
    ) > 1
  ) (builtins.attrNames hosts);
  plan = {
    inherit variables skip;
    timeout_seconds = timeoutSeconds;
    pools = builtins.attrNames found.pools;
    hosts = builtins.mapAttrs (_: host: { inherit (host) address role; }) hosts;
    extra_secrets = builtins.mapAttrs (_: host: builtins.attrValues host.extraSecrets) hosts;
  };
in
{
  name = "rehearsal-${cluster.name}";
  nodes = builtins.mapAttrs machine hosts;
  node = {
    inherit specialArgs;
    # The hosts' modules may set overlays.
    pkgsReadOnly = false;
  };
  skipLint = shadowsHost;
  skipTypeCheck = shadowsHost;
  testScript = builtins.concatStringsSep "\n" [
    script
    "not_rehearsed = rehearse(json.loads(${builtins.toJSON (builtins.toJSON plan)}))"
    testScript
  ];
}
