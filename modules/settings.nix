# The agent's configuration, made of the options: exactly the keys that the agent knows, and none for what is not set.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.floe;
  # Without what is null, and without sets in which nothing is left.
  clean =
    value:
    if builtins.isAttrs value then
      lib.filterAttrs (_: v: v != null && v != { }) (builtins.mapAttrs (_: clean) value)
    else
      value;
  given = list: if list == [ ] then null else list;
  credential = name: file: if file == null then null else "/run/credentials/floe.service/${name}";
  inherit (cfg) server client snapshots;
  inherit (import ./types.nix { inherit lib; }) placeText;
  place = value: if value == null then null else placeText value;

  fromServer = {
    server = {
      enabled = true;
      cluster_name = server.clusterName;
      bootstrap_expect = server.bootstrapExpect;
      bootstrap_secret_file = credential "bootstrap-secret" server.bootstrapSecretFile;
      inherit (server) hosts;
      ingress_nodes = server.ingressNodes;
      retry_join = given server.retryJoin;
      oidc_issuer = server.oidcIssuer;
    };
    autoscaler = {
      # The agent's own default needs no word.
      enabled = if cfg.autoscaler.enable then null else false;
      hcloud.token_file = credential "hcloud-token" cfg.autoscaler.hcloud.tokenFile;
      prometheus = {
        inherit (cfg.autoscaler.prometheus) address;
        token_file = credential "prometheus-token" cfg.autoscaler.prometheus.tokenFile;
        ca_file = cfg.autoscaler.prometheus.caFile;
      };
    };
    floating_ip = lib.optionalAttrs (cfg.floatingIp.id != null) {
      inherit (cfg.floatingIp) id address servers;
      hcloud = {
        address = cfg.floatingIp.apiAddress;
        token_file = credential "floating-ip-token" cfg.floatingIp.tokenFile;
      };
    };
    notifications = cfg.notificationSettings;
    keyring = if server.keyringKeyFile == null then null else { credential.name = "keyring-key"; };
    snapshot = {
      inherit (snapshots) interval retain prefix;
      local_storage.path = snapshots.directory;
      aws_storage = {
        s3_bucket = snapshots.bucket.name;
        s3_region = snapshots.bucket.region;
        s3_endpoint = snapshots.bucket.endpoint;
        s3_key_prefix = snapshots.bucket.keyPrefix;
        access_key_id_file = credential "s3-key-id" snapshots.bucket.accessKeyIdFile;
        secret_access_key_file = credential "s3-key" snapshots.bucket.secretAccessKeyFile;
      };
    };
  };

  fromClient.vault = {
    inherit (client.vault) address;
    ca_file = client.vault.caFile;
    jwt_auth_backend_path = client.vault.authPath;
    create_from_role = client.vault.defaultRole;
  };
  fromClient.client = {
    enabled = true;
    servers = given client.servers;
    node_class = client.nodeClass;
    node_pool = client.nodePool;
    inherit (client) meta;
    host_volume = builtins.mapAttrs (_: volume: {
      inherit (volume) path shared;
      read_only = volume.readOnly;
    }) client.hostVolumes;
    driver = builtins.mapAttrs (_: driver: { inherit (driver) socket; }) client.drivers;
    log_forward = builtins.mapAttrs (_: forwarder: {
      inherit (forwarder)
        type
        path
        address
        username
        labels
        ;
      token_file = forwarder.tokenFile;
      password_file = forwarder.passwordFile;
    }) client.logForwarders;
    bind_wildcard_default_host_network = client.bindWildcardDefaultHostNetwork;
    host_network = builtins.mapAttrs (_: network: {
      inherit (network) cidr;
      interface =
        if network.defaultRoute then "{{ GetDefaultInterfaces | attr \"name\" }}" else network.interface;
      reserved_ports = network.reservedPorts;
    }) client.hostNetworks;
    raw_exec = client.rawExec;
    allow_32_bit = client.allow32Bit;
    allow_caps = client.allowCaps;
    images = {
      allow_caps = client.images.allowCaps;
      allow_low_ports = client.images.allowLowPorts;
      allow_network_volumes = client.images.allowNetworkVolumes;
      allow_runtimes = client.images.allowRuntimes;
      allow_setuid = client.images.allowSetuid;
      allow_unconfined = client.images.allowUnconfined;
      auth_config = client.images.authConfigFile;
      auth_helper = client.images.authHelper;
      host_paths = client.images.allowHostPaths;
      privileged = client.images.allowPrivileged;
    };
    bridge_network_mtu = client.bridge.mtu;
    bridge_network_subnet_ipv6 = client.bridge.subnetIPv6;
    bridge_network_isolate_namespaces = client.bridge.isolateNamespaces;
    cni_config_dir = if client.cni.networks == { } then null else "/etc/floe-cni";
    cni_path = if client.cni.networks == { } then null else "${pkgs.cni-plugins}/bin";
    dns = {
      enabled = if client.dns.enable then null else false;
      upstreams = given client.dns.upstreams;
      host_address = if client.dns.enable && client.dns.configureHost then "127.0.0.153" else null;
    };
    consul_api = {
      enabled = if client.consulApi.enable then true else null;
      all_namespaces = if client.consulApi.allNamespaces then true else null;
    };
    drain_on_shutdown.deadline = client.drainOnShutdown;
    gc_max_allocs = client.gcMaxAllocs;
    max_kill_timeout = client.maxKillTimeout;
    advertise_ip = place client.advertiseAddress;
    reserved = {
      inherit (client.reserved)
        cpu
        cores
        memory
        disk
        ;
      reserved_ports = client.reserved.ports;
    };
  };

  base = {
    # StateDirectory= makes it, with the right owner.
    data_dir = "/var/lib/floe";
    inherit (cfg) name region datacenter;
    bind_addr = place cfg.bindAddress;
    advertise.rpc = place cfg.advertiseAddress;
    ports = { inherit (cfg.ports) http rpc; };
    addresses.http = place cfg.api.address;
    tls.cert_file = cfg.api.certificateFile;
    tls.key_file = cfg.api.keyFile;
    acl.enabled = if cfg.acl.enable then null else false;
    log_level = cfg.logLevel;
    backup = cfg.backupSettings;
    join_token_file = credential "join-token" cfg.joinTokenFile;
    host_secret_file = credential "host-secret" cfg.hostSecretFile;
  };
in
{
  config.services.floe.configuration = lib.mkIf cfg.enable (
    builtins.foldl' lib.recursiveUpdate { } [
      (clean base)
      (lib.optionalAttrs server.enable (clean fromServer))
      (lib.optionalAttrs server.enable (clean cfg.federationSettings))
      (lib.optionalAttrs client.enable (clean fromClient))
      cfg.settings
    ]
  );
}
