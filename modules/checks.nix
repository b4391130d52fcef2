# What cannot work, said when the system is evaluated: the option's name first, then what to do.
{ config, lib, ... }:
let
  cfg = config.services.floe;
  inherit (import ./types.nix { inherit lib; }) inStore placeText;
  bindAddress = placeText cfg.bindAddress;
  inherit (cfg) server client;
  inherit (cfg.snapshots) bucket;
  keys = lib.importJSON ./keys.json;
  expect = if server.bootstrapExpect == null then 1 else server.bootstrapExpect;
  hasUserData = client.userDataSource != null;
  canJoin = cfg.joinTokenFile != null || cfg.hostSecretFile != null || hasUserData;
  check = assertion: option: words: {
    inherit assertion;
    message = "services.floe.${option}: ${words}";
  };

  hasHostNetworks = cfg.configuration.client.host_network or { } != { };
  hostNetworkChecks = name: network: [
    (check (
      network.cidr != null || network.interface != null || network.defaultRoute
    ) "client.hostNetworks.${name}" "selects no address: set cidr, interface or defaultRoute")
    (check (
      network.defaultRoute -> network.interface == null
    ) "client.hostNetworks.${name}" "sets both interface and defaultRoute: remove one")
  ];

  # Every value below a set, with its name.
  leaves =
    prefix: value:
    if builtins.isAttrs value then
      builtins.concatMap (name: leaves (prefix ++ [ name ]) value.${name}) (builtins.attrNames value)
    else
      [
        {
          path = prefix;
          inherit value;
        }
      ];
  dotted = builtins.concatStringsSep ".";
  # As the agent counts: a key at the top, or the whole name of one further down.
  refusals = map (path: builtins.head (builtins.split "\\." path)) (keys.notYet ++ keys.ignored);
  prefixes = path: builtins.genList (n: dotted (lib.take (n + 1) path)) (builtins.length path);
  settings = leaves [ ] cfg.settings;
  notYet = builtins.concatMap (
    leaf: builtins.filter (p: builtins.elem p keys.notYet) (prefixes leaf.path)
  ) settings;
  unknown = builtins.filter (
    name: !(builtins.elem name keys.known) && !(builtins.elem name refusals)
  ) (builtins.attrNames cfg.settings);
  isSecret =
    leaf: leaf.path != [ ] && builtins.match ".*(_file|token|secret)" (lib.last leaf.path) != null;
  isInline = job: builtins.isAttrs job && job.type or "" != "derivation";
  jobChecks =
    option: declared:
    let
      jobs = builtins.attrNames declared;
      named = words: names: "${builtins.concatStringsSep ", " names} ${words}";
      misnamed = builtins.filter (name: builtins.match "[a-zA-Z0-9._-]+" name == null) jobs;
      wrapped = builtins.filter (name: isInline declared.${name} && declared.${name} ? job) jobs;
      strange = builtins.filter (
        name:
        !(isInline declared.${name})
        && builtins.match ".*\\.(nix|hcl|nomad|json)" (toString declared.${name}) == null
      ) jobs;
      outside = builtins.filter (
        name: builtins.isString declared.${name} && !(inStore declared.${name})
      ) jobs;
    in
    [
      (check (misnamed == [ ]) option (
        named "is not a valid file name: use letters, digits, '.', '_' and '-'; for any other job ID, use a job file" misnamed
      ))
      (check (wrapped == [ ]) option (
        named "has a nested job attribute: give only the contents of job.NAME, or a file path" wrapped
      ))
      (check (strange == [ ]) option (
        named "is not a .nix, .hcl, .nomad or .json file, so its format is unknown" strange
      ))
      (check (outside == [ ]) option (
        named "is a quoted path, which is not available at build time: write it without quotes, as ./web.hcl" outside
      ))
    ];
  stored = builtins.filter (
    leaf: isSecret leaf && builtins.isString leaf.value && inStore leaf.value
  ) settings;
in
{
  config = lib.mkIf cfg.enable {
    assertions = [
      (check (server.enable || client.enable) "enable"
        "the agent has no role: set services.floe.server.enable, services.floe.client.enable or both"
      )
      (check (
        client.enable -> server.enable || client.servers != [ ] || hasUserData
      ) "client.servers" "is empty, so this client cannot find the cluster: list one or more servers")
      (check (cfg.api.address == null -> cfg.api.certificateFile == null && !cfg.api.openFirewall)
        "api.address"
        "is not set, so the API listens only on loopback: set it, or remove the other services.floe.api options"
      )
      (check (cfg.api.address != null -> cfg.acl.enable) "api.address"
        "requires ACLs, or anyone who can connect has full access: remove services.floe.acl.enable = false"
      )
      (check (
        (cfg.api.certificateFile == null) == (cfg.api.keyFile == null)
      ) "api.keyFile" "must be set together with services.floe.api.certificateFile: set both or neither")
      (check (cfg.api.address != null -> server.enable || cfg.api.certificateFile != null)
        "api.certificateFile"
        "is missing: only servers can issue their own certificate; set a certificate and its key"
      )
      (check (cfg.jobs != { } && cfg.acl.enable -> server.enable || cfg.jobsTokenFile != null)
        "jobsTokenFile"
        "is missing: a client-only host needs an ACL token to submit services.floe.jobs. Declare the jobs for the cluster instead (mkCluster { jobs = ...; }), or create a token (floe acl token create) and set its file here"
      )
      (check (client.hostVolumes != { } -> client.enable) "client.hostVolumes"
        "is set, but services.floe.client.enable is not: enable the client, or remove the volumes"
      )
      (check (client.hostNetworks != { } -> client.enable) "client.hostNetworks"
        "is set, but services.floe.client.enable is not: enable the client, or remove the host networks"
      )
      (check (hasHostNetworks -> client.bindWildcardDefaultHostNetwork != true)
        "client.bindWildcardDefaultHostNetwork"
        "cannot be true when host networks are defined: set it to false, or remove the host networks"
      )
      (check
        (
          client.enable && client.firewall.peers != [ ] && cfg.firewallPeers == [ ]
          -> config.networking.nftables.enable
        )
        "client.firewall.peers"
        "needs networking.nftables.enable = true; or set services.floe.client.openDynamicPorts, which opens the ports to all sources"
      )
      (check (client.drivers != { } -> client.enable) "client.drivers"
        "is set, but services.floe.client.enable is not: enable the client, or remove the drivers"
      )
      (check (client.logForwarders != { } -> client.enable) "client.logForwarders"
        "is set, but services.floe.client.enable is not: enable the client, or remove the forwarders"
      )
      (check (client.servers != [ ] -> client.enable) "client.servers"
        "is set, but services.floe.client.enable is not: enable the client, or remove the servers"
      )
      (check
        (
          server.retryJoin != [ ]
          || server.bootstrapSecretFile != null
          || server.bootstrapExpect != null
          || server.hosts != { }
          -> server.enable
        )
        "server.enable"
        "is not set, but other options of services.floe.server are: enable the server, or remove them"
      )
      (check (expect > 1 -> server.bootstrapSecretFile != null) "server.bootstrapSecretFile"
        "is missing: ${toString expect} servers bootstrap the cluster together and authenticate with a shared secret; create one (floe server bootstrap-secret) and set its file on all of them"
      )
      (check (server.bootstrapSecretFile != null -> expect > 1 || server.hosts != { })
        "server.bootstrapExpect"
        "is ${toString expect}, so no other server shares services.floe.server.bootstrapSecretFile: set the number of initial servers, or remove the secret"
      )
      (check (server.hosts != { } -> server.bootstrapSecretFile != null) "server.hosts"
        "needs services.floe.server.bootstrapSecretFile, from which host secrets are derived: set it, or remove the hosts"
      )
      (check (expect > 1 -> builtins.length server.retryJoin >= expect) "server.retryJoin"
        "names ${toString (builtins.length server.retryJoin)} servers, but services.floe.server.bootstrapExpect is ${toString expect}: list all servers on every server"
      )
      (check (expect > 1 -> !lib.hasPrefix "127." bindAddress) "bindAddress"
        "is ${bindAddress}, where the other servers cannot reach this one: set an address that they can reach"
      )
      (check (server.enable && expect == 1 && server.retryJoin != [ ] -> canJoin) "joinTokenFile"
        "is missing: services.floe.server.retryJoin names servers to join, which requires a join token (floe server token); to bootstrap a new cluster with this server, remove retryJoin"
      )
      (check (client.enable && !server.enable -> canJoin) "joinTokenFile"
        "is missing: a client needs a join token; set the file that contains the output of floe server token (it may be removed after the host has joined)"
      )
      (check
        (
          !(builtins.elem bindAddress [
            "0.0.0.0"
            "::"
          ])
          || cfg.advertiseAddress != null
        )
        "advertiseAddress"
        "is missing: services.floe.bindAddress is ${bindAddress}, so set the address at which other agents reach this one"
      )
      (check (
        cfg.ports.http != cfg.ports.rpc
      ) "ports.rpc" "is the same as services.floe.ports.http: choose a different port")
      (check (cfg.firewallPeers != [ ] -> config.networking.nftables.enable) "firewallPeers"
        "needs networking.nftables.enable = true; or set services.floe.openFirewall, which opens the RPC port to all sources"
      )
      (check (
        server.keyringKeyFile != null -> server.enable
      ) "server.keyringKeyFile" "is for servers: set services.floe.server.enable, or remove it")
      (check (
        cfg.snapshots.directory != null || bucket.name != null -> server.enable
      ) "snapshots" "are saved by servers: set services.floe.server.enable, or remove them")
      (check
        (
          cfg.snapshots.interval != null || cfg.snapshots.retain != null || cfg.snapshots.prefix != null
          ->
            cfg.snapshots.directory != null
            || bucket.name != null
            || server.enable && cfg.backup.repository != null
        )
        "snapshots.directory"
        "is missing, and so are services.floe.snapshots.bucket.name and services.floe.backup.repository: set at least one destination"
      )
      (check
        (
          cfg.autoscaler.prometheus.tokenFile != null || cfg.autoscaler.prometheus.caFile != null
          -> cfg.autoscaler.prometheus.address != null
        )
        "autoscaler.prometheus.address"
        "is missing, but other Prometheus options are set: set it, or remove them"
      )
      (check (
        cfg.autoscaler.prometheus.address != null || !cfg.autoscaler.enable -> server.enable
      ) "autoscaler" "is for servers: set services.floe.server.enable, or remove it")
      (check (
        cfg.autoscaler.hcloud.tokenFile != null -> server.enable
      ) "autoscaler.hcloud.tokenFile" "is for servers: set services.floe.server.enable, or remove it")
      (check (bucket.name != null -> bucket.region != null) "snapshots.bucket.region"
        "is missing: if the provider has no regions, use the name that it documents, often us-east-1"
      )
      (check (
        bucket.name != null -> bucket.accessKeyIdFile != null && bucket.secretAccessKeyFile != null
      ) "snapshots.bucket.accessKeyIdFile" "or secretAccessKeyFile is missing: set both files")
      (check (
        bucket.name == null
        ->
          bucket.region == null
          && bucket.endpoint == null
          && bucket.accessKeyIdFile == null
          && bucket.secretAccessKeyFile == null
      ) "snapshots.bucket.name" "is missing, but other bucket options are set")
      (check ((cfg.settings.data_dir or "/var/lib/floe") == "/var/lib/floe") "settings.data_dir"
        "must be /var/lib/floe, which systemd creates and protects; to use another disk, mount it there"
      )
      (check (
        notYet == [ ]
      ) "settings" "not supported yet: ${builtins.concatStringsSep ", " notYet}; remove it")
      (check (unknown == [ ]) "settings"
        "unknown key ${builtins.concatStringsSep ", " unknown}; valid keys are ${builtins.concatStringsSep ", " keys.known}"
      )
      (check (stored == [ ]) "settings"
        "${
          builtins.concatStringsSep ", " (map (leaf: dotted leaf.path) stored)
        } is in the world-readable Nix store: use a path that exists only at run time"
      )
    ]
    ++ jobChecks "jobs" cfg.jobs
    ++ lib.optionals (cfg.cluster.jobs != null) (jobChecks "cluster.jobs" cfg.cluster.jobs)
    ++ builtins.concatLists (lib.mapAttrsToList hostNetworkChecks client.hostNetworks);

    warnings =
      lib.optional
        (
          client.enable
          && !hasHostNetworks
          && !(cfg.configuration.client ? bind_wildcard_default_host_network)
        )
        "services.floe.client.bindWildcardDefaultHostNetwork: is not set, so static mapped ports listen on all addresses, public ones included, regardless of the firewall. Set it to false to bind them to the advertised address, or to true to make dynamic ports and those of databases public too (in an inventory: cluster.bindWildcardDefaultHostNetwork)"
      ++
        lib.optional (server.enable && expect > 1 && lib.mod expect 2 == 0)
          "services.floe.server.bootstrapExpect: ${toString expect} servers tolerate no more failures than ${toString (expect - 1)}; use an odd number"
      ++
        lib.optional
          (
            server.enable
            && cfg.joinTokenFile == null
            && expect == 1
            && server.keyringKeyFile == null
            && !(cfg.settings ? keyring)
          )
          "services.floe.server.keyringKeyFile: is not set, so snapshots do not include the CA key; see docs/guide/keys.md";
  };
}
