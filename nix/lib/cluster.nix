# From one region's inventory to the configuration of each of its hosts, and to what deploys them. mk-cluster.nix describes the other arguments.
{
  self,
  # This region, and all regions of the inventory, as regions.nix gives them.
  found,
  allRegions,
  inventoryName,
  root,
  modules,
  jobs,
  jobSystem,
  jobPkgs,
  nixpkgs',
  specialArgs,
}:
let
  inherit (nixpkgs') lib;
  inherit (found)
    cluster
    hosts
    pools
    servers
    ;
  count = builtins.length servers;
  ingressClients = builtins.attrNames (
    lib.filterAttrs (_: host: host.ingress && !host.isServer) hosts
  );
  addressOf = name: hosts.${name}.address;
  addresses = map addressOf servers;
  # Where a host's calls come from. In and outside of the tunnel, for one that moves into it calls others where they still are.
  addressesOf =
    host:
    if host.wireguard == null then
      [ host.address ]
    else
      [
        host.wireguard.address
        host.outerAddress
      ];
  isIpv6 = address: builtins.match ".*:.*" address != null;
  place = address: port: "${if isIpv6 address then "[${address}]" else address}:${toString port}";
  serverList = map (address: place address cluster.rpcPort) addresses;

  # No IP address is known then: tailnet.nix sets addresses and firewall rules by interface.
  hasTailnet = cluster.tailnet != null;

  hasHostSecrets = cluster.secrets != null;
  isEncrypted = hasHostSecrets && cluster.secrets != "files";

  declaredJobs = import ./declared-jobs.nix {
    inherit
      lib
      found
      specialArgs
      jobs
      jobSystem
      jobPkgs
      ;
  };

  objects =
    let
      all = lib.filterAttrs (_: given: given != { }) (
        cluster.objects // { inherit (cluster) variables; }
      );
    in
    if all == { } then
      null
    else if jobs == null then
      throw "cluster.variables and cluster.objects are deployed with the jobs: pass jobs to mkCluster, or jobs = { } for none"
    else
      all;

  # The host's end of the tunnels, one to each other host; floe's addresses are those within them.
  wireguard =
    host:
    let
      alone = address: "${address}/${if isIpv6 address then "128" else "32"}";
      peer = other: {
        inherit (other) name;
        inherit (other.wireguard) publicKey;
        allowedIPs = [ (alone other.wireguard.address) ];
        endpoint = place other.outerAddress other.wireguard.port;
      };
    in
    {
      # As a unit of its own: with networkd a key that is late or lost would keep down all of the machine's network.
      useNetworkd = lib.mkDefault false;
      interfaces.wg-floe = {
        ips = [ (alone host.wireguard.address) ];
        inherit (host.wireguard) privateKeyFile mtu;
        listenPort = host.wireguard.port;
        peers = map peer (builtins.filter (other: other.name != host.name) (builtins.attrValues hosts));
      };
    };

  # The machines of pools may have any address in the private network.
  poolPeers = lib.optional (pools != { }) cluster.privateNetwork;
  scaledPools = lib.filterAttrs (_: pool: pool.image != null) pools;
  hetznerIds = builtins.mapAttrs (_: host: host.hetzner.id) (
    lib.filterAttrs (_: host: host.hetzner.id or null != null) hosts
  );

  peers = cluster.federation.peers or { };
  federationOf = host: {
    ports.federation = cluster.federation.port;
    federation = {
      inherit (cluster.federation) authoritativeRegion;
      # Behind NAT, the public address is on no interface.
      bindAddress = lib.mkIf (host.federationAddress != host.address) (
        lib.mkDefault (if isIpv6 host.federationAddress then "::" else "0.0.0.0")
      );
      advertiseAddress = lib.mkDefault host.federationAddress;
      firewallPeers = lib.mkDefault (
        builtins.concatMap (peer: peer.addresses) (builtins.attrValues peers)
      );
      peers = builtins.mapAttrs (_: peer: {
        addresses = lib.mkDefault (map (address: place address peer.port) peer.addresses);
        secretFile = lib.mkDefault peer.secretFile;
      }) peers;
    };
  };
  # A region's node pools are declared in its authoritative region, from which they are replicated.
  homeOf =
    region:
    let
      authority = region.cluster.federation.authoritativeRegion or null;
    in
    if authority == null then region.cluster.region else authority;
  declaredPools = builtins.foldl' (all: region: all // region.pools) { } (
    builtins.filter (region: homeOf region == cluster.region) allRegions
  );

  # What hosts and the machines of pools have in common.
  commonConfig = machine: {
    system.stateVersion = lib.mkDefault cluster.stateVersion;
    networking.nftables.enable = lib.mkDefault true;
    networking.hosts = builtins.listToAttrs (
      map (name: {
        name = addressOf name;
        value = [ name ];
      }) (lib.optionals (!hasTailnet) (builtins.attrNames hosts))
    );
    services.openssh.enable = lib.mkDefault true;
    users.users = lib.mkIf (cluster.sshKeys != [ ]) {
      root.openssh.authorizedKeys.keys = cluster.sshKeys;
    };
    services.floe = {
      enable = true;
      inherit (cluster) region;
      inherit (machine) datacenter;
      ports.rpc = cluster.rpcPort;
      cluster = lib.mkMerge [
        (lib.mkIf (jobs != null || objects != null) {
          inherit (declaredJobs) jobs;
          inherit objects;
          jobArguments = declaredJobs.arguments;
          selectsPackages = true;
          owner = builtins.substring 0 64 "cluster.${cluster.name}";
        })
        {
          check = {
            inherit (cluster) assume survive;
            # The CLI of 0.5.0 requires this key.
            isStrict = true;
            machines = builtins.attrNames (hosts // forPools (_: null));
            copies = machine.max or 1;
            hasForeignNamespaces = homeOf found != cluster.region;
            jobsFile = if builtins.isPath jobs then baseNameOf jobs else "jobs";
          };
        }
      ];
    };
  };

  # Every machine of a pool boots this system, and takes its name, token and servers from the user data.
  poolModule = pool: {
    _file = inventoryName;
    imports = [ self.nixosModules.default ];
    config = lib.mkMerge [
      (commonConfig pool)
      {
        services.floe = {
          bindAddress = lib.mkDefault cluster.privateNetwork;
          firewallPeers = lib.mkDefault poolPeers;
          client = {
            enable = true;
            servers = serverList;
            advertiseAddress = lib.mkDefault cluster.privateNetwork;
            bindWildcardDefaultHostNetwork = lib.mkDefault (cluster.bindWildcardDefaultHostNetwork == true);
            hostNetworks = builtins.mapAttrs (_: lib.mkDefault) cluster.hostNetworks;
            nodeClass = pool.class;
            nodePool = pool.name;
            inherit (pool) meta;
          };
        };
      }
    ];
  };

  # The agent cannot tell a missing IPv4 default route from a late one.
  hostNetworksOf =
    host:
    builtins.mapAttrs (
      _: network:
      if host.hetzner.ipv4 or null == false && network.defaultRoute or false then
        { cidr = "2000::/3"; } // network
      else
        network
    ) host.hostNetworks;

  backupOf =
    host:
    if cluster.backup == null then
      {
        options = { };
        archiveOptions = { };
        secrets = { };
      }
    else
      cluster.backup.${if host.isServer then "server" else "client"};

  # What the inventory says about one host. The host's own modules may say otherwise.
  hostModule = host: {
    _file = inventoryName;
    imports = [
      self.nixosModules.default
    ]
    ++ lib.optional (host.hetzner != null) self.nixosModules.hetzner
    ++ lib.optional (host.wireguard != null) ./tunnel-retry.nix
    ++ lib.optional hasTailnet ./tailnet.nix
    ++ lib.optional isEncrypted (
      import ./secrets.nix {
        inherit host;
        tool = cluster.secrets;
        hasHcloudToken = cluster.hcloudTokenFile != null;
        notificationSecrets = builtins.attrNames cluster.notificationSecrets;
        backupSecrets = builtins.attrNames (backupOf host).secrets;
        extraSecrets = builtins.attrNames host.extraSecrets;
        variableSecrets = builtins.attrNames cluster.variableSecrets;
        federationSecrets = builtins.filter (name: name != null) (
          map (peer: peer.secretName) (builtins.attrValues peers)
        );
        find = besideInventory "hosts.${host.name}.recipient (floe cluster secrets creates the encrypted files)";
      }
    );
    config = lib.mkMerge [
      (commonConfig host)
      (hostConfig host)
    ];
  };
  hostConfig =
    host:
    {
      networking.hostName = host.name;
      networking.wireguard = lib.mkIf (host.wireguard != null) (wireguard host);
      # Who has no key gets no answer there.
      networking.firewall.allowedUDPPorts = lib.optional (host.wireguard != null) host.wireguard.port;
      # The other hosts admit only this address, so connections must not come from a temporary one.
      networking.tempAddresses = lib.mkIf (
        host.wireguard == null && isIpv6 host.address && builtins.attrNames hosts != [ host.name ]
      ) (lib.mkDefault "enabled");
      services.tailscale.authKeyFile = lib.mkIf hasTailnet (
        lib.mkDefault host.extraSecrets.tailscale-auth-key
      );
      services.floe = lib.mkMerge [
        (lib.mkIf (!hasTailnet) {
          bindAddress = lib.mkDefault host.address;
          firewallPeers = lib.mkDefault (
            builtins.concatMap addressesOf (
              builtins.filter (other: other.name != host.name) (builtins.attrValues hosts)
            )
            ++ poolPeers
          );
        })
        {
          server.enable = host.isServer;
          client.enable = host.isClient;
          backup = builtins.mapAttrs (_: lib.mkDefault) (backupOf host).options // {
            archive = builtins.mapAttrs (_: lib.mkDefault) (backupOf host).archiveOptions;
          };
        }
        (lib.mkIf (count > 1 || !host.isServer) { joinTokenFile = lib.mkDefault cluster.joinTokenFile; })
        (lib.mkIf host.isServer {
          inherit (cluster) notifications;
          server.clusterName = lib.mkDefault cluster.name;
          server.keyringKeyFile = lib.mkIf (cluster.keyringKeyFile != null) (
            lib.mkDefault cluster.keyringKeyFile
          );
        })
        (lib.mkIf (host.isServer && ingressClients != [ ]) { server.ingressNodes = ingressClients; })
        (lib.mkIf (host.isServer && count > 1) {
          server = {
            bootstrapExpect = count;
            bootstrapSecretFile = lib.mkDefault cluster.bootstrapSecretFile;
            retryJoin = serverList;
          };
        })
        (lib.mkIf hasHostSecrets { hostSecretFile = lib.mkDefault cluster.hostSecretFile; })
        (lib.mkIf (hasHostSecrets && host.isServer) {
          server = {
            bootstrapSecretFile = lib.mkDefault cluster.bootstrapSecretFile;
            hosts = builtins.mapAttrs (_: other: if other.isServer then "server" else "client") hosts;
          };
        })
        (lib.mkIf host.isServer {
          # The pool `default` is built in.
          nodePools = builtins.mapAttrs (_: _: { }) (
            removeAttrs declaredPools ([ "default" ] ++ builtins.attrNames cluster.objects.nodePools)
          );
        })
        (lib.mkIf (host.isServer && cluster.federation != null) (federationOf host))
        (lib.mkIf (host.isServer && scaledPools != { }) {
          autoscaler.hcloud.tokenFile = lib.mkDefault cluster.hcloudTokenFile;
          settings.autoscaler.scaling = builtins.mapAttrs (_: import ./pool-policy.nix cluster) scaledPools;
        })
        (lib.mkIf (host.isServer && cluster.floatingIp != null) {
          floatingIp = {
            inherit (cluster.floatingIp) id address;
            # Also those without ingress, from which the address can then be taken.
            servers = hetznerIds;
            tokenFile = lib.mkDefault cluster.hcloudTokenFile;
          };
        })
        (lib.mkIf host.isClient {
          client = {
            # Services are reached where the cluster's own traffic goes: the default route of a machine in the cloud leads to the public network.
            advertiseAddress = lib.mkIf (!hasTailnet && !lib.hasPrefix "127." host.address) (
              lib.mkDefault host.address
            );
            bindWildcardDefaultHostNetwork = lib.mkIf (cluster.bindWildcardDefaultHostNetwork != null) (
              lib.mkDefault cluster.bindWildcardDefaultHostNetwork
            );
            hostNetworks = builtins.mapAttrs (_: lib.mkDefault) (hostNetworksOf host);
            # Unlike RPC, task traffic is not authenticated, so addresses outside the tunnel are not trusted with it.
            firewall.peers = lib.mkIf (host.address != host.outerAddress) (
              lib.mkDefault (map addressOf (builtins.attrNames (removeAttrs hosts [ host.name ])))
            );
            nodeClass = host.class;
            nodePool = host.pool;
            gpu.enable = lib.mkIf host.gpu true;
            ingress.enable = lib.mkIf host.ingress true;
            meta =
              host.meta
              // lib.optionalAttrs (host.tags != [ ]) { tags = builtins.concatStringsSep "," host.tags; };
          };
        })
        (lib.mkIf (host.isClient && !host.isServer) { client.servers = serverList; })
      ];
    }
    // lib.optionalAttrs (host.hetzner != null) {
      floe.hetzner = {
        inherit (host.hetzner) kind;
        ipv4 = lib.mkDefault (
          host.hetzner.ipv4
            or (if host.publicAddress != null && !isIpv6 host.publicAddress then true else null)
        );
        ipv6 = host.hetzner.ipv6 or null;
        vlan = host.hetzner.vlan or null;
        privateGateway = host.hetzner.gateway or null;
        interface = host.hetzner.interface or null;
        disks = lib.mkIf (host.hetzner.disks or null != null) host.hetzner.disks;
        privateAddress = host.givenAddress;
        privateNetwork = lib.mkDefault cluster.privateNetwork;
        floatingIp = lib.mkIf (
          cluster.floatingIp != null && host.ingress && hetznerIds ? ${host.name}
        ) cluster.floatingIp.address;
      };
    };

  # A file that the inventory names at the key `at`.
  besideInventory =
    at: file:
    if root == null then
      throw "${at}: ${file} is relative to the inventory's file; pass mkCluster the inventory as a file, or set root"
    else if builtins.pathExists (root + "/${file}") then
      root + "/${file}"
    else
      throw "${at}: there is no file ${file} beside the inventory (a flake contains only files tracked by Git: git add it)";
  # `kind` is "hosts" or "pools".
  extraModules =
    kind: machine: map (moduleAt "${kind}.${machine.name}.modules") machine.modules ++ modules;
  moduleAt =
    at: module:
    if builtins.isString module then
      besideInventory at module
    else if !builtins.isPath module then
      {
        _file = "${inventoryName}, ${at}";
        imports = [ module ];
      }
    else if builtins.pathExists module then
      module
    else
      throw "${at}: there is no file ${toString module} (a flake contains only files tracked by Git: git add it)";
  platformModules =
    kind: machine:
    [ { nixpkgs.hostPlatform = lib.mkDefault machine.system; } ]
    ++ lib.optional (machine.hardware != null) (
      besideInventory "${kind}.${machine.name}.hardware" machine.hardware
    );

  # Hetzner's addresses are only in these systems, and not in `nodes`, so that a test cannot call them by accident.
  hcloudApi = "https://api.hetzner.cloud/v1";
  modulesOf =
    host:
    [
      (hostModule host)
      # Not in `nodes`, which lack the `hardware` file and so perhaps the keys.
      (import ./login.nix host)
    ]
    ++ lib.optional (host.isServer && scaledPools != { }) {
      services.floe.settings.autoscaler.hcloud.address = lib.mkDefault hcloudApi;
    }
    ++ lib.optional (host.isServer && cluster.floatingIp != null) {
      services.floe.floatingIp.apiAddress = lib.mkDefault hcloudApi;
    }
    ++ platformModules "hosts" host
    ++ extraModules "hosts" host;
  poolModulesOf =
    pool:
    [
      (poolModule pool)
      self.nixosModules.hetzner
      {
        floe.hetzner.kind = "cloud";
        # A static name would replace the one from the user data.
        networking.hostName = "";
        services.floe.client.userDataSource = lib.mkDefault "http://169.254.169.254/hetzner/v1/userdata";
      }
    ]
    ++ platformModules "pools" pool
    ++ extraModules "pools" pool;
  forPools = make: lib.mapAttrs' (name: pool: lib.nameValuePair "pool-${name}" (make pool)) pools;
  system = modules: nixpkgs'.lib.nixosSystem { inherit specialArgs modules; };
  nixosConfigurations =
    builtins.mapAttrs (_: host: system (modulesOf host)) hosts
    // forPools (pool: system (poolModulesOf pool));
  withImports = module: imports: module // { imports = module.imports ++ imports; };
in
{
  inherit nixosConfigurations;
  inherit (found) warnings;
  inventory = {
    inherit
      cluster
      hosts
      pools
      servers
      ;
  };

  # For NixOS' tests: each host as a module, without hardware and nixpkgs, which the test gives. Its address must be the one that the test gives, too.
  # A pool's machine also needs services.floe.client.userDataSource, and servers that call Hetzner the address of a mock.
  nodes =
    builtins.mapAttrs (_: host: withImports (hostModule host) (extraModules "hosts" host)) hosts
    // forPools (pool: withImports (poolModule pool) (extraModules "pools" pool));

  # For colmena's makeHive: the same modules, and where each host is.
  colmena = {
    meta = {
      nixpkgs = nixpkgs'.legacyPackages.${hosts.${builtins.head (builtins.attrNames hosts)}.system};
      nodeNixpkgs = builtins.mapAttrs (_: host: nixpkgs'.legacyPackages.${host.system}) hosts;
      inherit specialArgs;
    };
  }
  // builtins.mapAttrs (_: host: {
    imports = modulesOf host;
    deployment = {
      inherit (host) targetHost targetUser;
      tags = host.tags ++ [ host.role ];
    };
  }) hosts;

  # For deploy-rs, given its activate.nixos of a system: `deploy = cluster.deploy (system: deploy-rs.lib.${system}.activate.nixos);`
  deploy = activateFor: {
    nodes = builtins.mapAttrs (name: host: {
      hostname = host.targetHost;
      sshUser = host.targetUser;
      profiles.system = {
        user = "root";
        path = activateFor host.system nixosConfigurations.${name};
      };
    }) hosts;
  };
}
