# What can be said about a machine's agent. An option is here when floe acts on it today; everything else that the agent knows goes into `settings`.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib)
    literalExpression
    mkEnableOption
    mkOption
    types
    ;
  inherit (import ./types.nix { inherit lib; })
    runtimeFile
    duration
    address
    place
    ;
  cfg = config.services.floe;
  json = pkgs.formats.json { };
  maybe =
    type: example: description:
    mkOption {
      type = types.nullOr type;
      default = null;
      inherit example description;
    };
in
{
  options.services.floe = {
    enable = mkEnableOption "the floe agent";

    package = mkOption {
      type = types.package;
      defaultText = literalExpression "floe.packages.\${system}.floe";
      description = "The floe package that runs the agent. It is also added to the system path.";
    };

    name = mkOption {
      type = types.strMatching "[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?";
      # Images for clouds leave the host name empty.
      default =
        if config.networking.hostName == "" && cfg.client.userDataSource != null then
          "unnamed"
        else
          config.networking.hostName;
      defaultText = literalExpression "config.networking.hostName";
      example = "web-1";
      description = "Name of this host in the cluster.";
    };

    region =
      maybe types.nonEmptyStr "eu"
        "Region of the cluster, the same on all hosts. The agent's default is `global`.";
    datacenter =
      maybe types.nonEmptyStr "fsn1"
        "Datacenter of this host, matched against a job's `datacenters`. The agent's default is `dc1`.";

    bindAddress = mkOption {
      type = place;
      default = "127.0.0.1";
      example = {
        interface = "enp7s0";
      };
      description = ''
        Address on which the RPC port listens for other agents: an IP address, a CIDR range that contains one of this host's addresses (`10.0.0.0/16`), or
        an interface. It is resolved when the agent starts. With the default, no other host can connect.
        For the HTTP API, see {option}`services.floe.api.address`.
      '';
    };

    advertiseAddress =
      maybe place "192.0.2.1"
        "RPC address advertised to other agents, if it differs from `bindAddress`: an IP address with an optional port, a CIDR range or an interface.";

    ports = {
      http = mkOption {
        type = types.ints.between 1024 65535;
        default = 4646;
        description = "Port of the HTTP API, on 127.0.0.1 and on {option}`services.floe.api.address`.";
      };
      rpc = mkOption {
        type = types.ints.between 1024 65535;
        default = 4647;
        description = "Port for RPC between agents, which uses mutual TLS.";
      };
    };

    openFirewall = mkOption {
      type = types.bool;
      default = false;
      example = true;
      description = "Whether to open the RPC port to all sources. Use {option}`services.floe.firewallPeers` to allow only some.";
    };

    firewallPeers = mkOption {
      type = types.listOf types.nonEmptyStr;
      default = [ ];
      example = [
        "10.0.0.2"
        "10.0.0.0/24"
      ];
      description = "IP addresses and CIDR ranges allowed to reach the RPC port. Also the default of {option}`services.floe.client.firewall.peers`. Requires {option}`networking.nftables.enable`.";
    };

    acl.enable = mkOption {
      type = types.bool;
      default = true;
      description = ''
        Whether API requests need an ACL token. Root on a server uses a local token automatically, and creates others with `floe acl token create`.
        If false, every local user and every task in `host` network mode has full access.
      '';
    };

    api = {
      address =
        maybe place "0.0.0.0"
          "Address on which the API is served to other hosts over HTTPS, in the same forms as `bindAddress`. If null, the API listens only on 127.0.0.1.";
      certificateFile =
        maybe runtimeFile "/var/lib/acme/floe.example/fullchain.pem"
          "PEM certificate for the HTTPS API. The agent must be able to read it, and reloads it when it changes. If null, a server uses a certificate from the cluster CA.";
      keyFile =
        maybe runtimeFile "/var/lib/acme/floe.example/key.pem"
          "Private key of `certificateFile`. A server-only agent runs as the user `floe`, which needs read access (see `users.users.floe.extraGroups`).";
      openFirewall = mkOption {
        type = types.bool;
        default = false;
        description = "Whether to open the API port to all sources.";
      };
    };

    joinTokenFile =
      maybe runtimeFile "/run/secrets/floe-join-token"
        "File containing this host's join token (`floe server token`). It may be emptied or removed after the host has joined.";

    hostSecretFile =
      maybe runtimeFile "/run/secrets/floe-host-secret"
        "File containing this host's secret (`floe cluster secrets`), with which it joins by itself if the servers declare it. A join token takes precedence. It may be removed after the host has joined.";

    logLevel = mkOption {
      type = types.enum [
        "error"
        "warn"
        "info"
        "debug"
        "trace"
      ];
      default = "info";
      description = "Log level of the agent, which logs to the journal.";
    };

    server = {
      enable = mkEnableOption "the server role, which stores cluster state and schedules jobs";
      clusterName =
        maybe types.nonEmptyStr "production"
          "Name of the cluster in notifications. Set the same on all servers. An inventory sets this to `cluster.name`.";
      bootstrapExpect =
        maybe (types.ints.between 1 7) 3
          "Number of servers that bootstrap the cluster together. Ignored once this server is a cluster member.";
      bootstrapSecretFile =
        maybe runtimeFile "/run/secrets/floe-bootstrap"
          "File containing the bootstrap secret (`floe server bootstrap-secret`), the same on all initial servers. It may be emptied or removed after bootstrap, unless `hosts` is set.";
      hosts = mkOption {
        type = types.attrsOf (
          types.enum [
            "server"
            "client"
          ]
        );
        default = { };
        example.web-1 = "client";
        description = "The hosts that may join with a host secret, with their roles. A host that is both server and client counts as a server. Requires `bootstrapSecretFile`.";
      };
      ingressNodes =
        maybe (types.listOf types.str) [ "edge-1" ]
          "The names of the clients that may be ingress nodes, and so read the certificate keys. A server that is also a client needs no entry. An inventory sets this from the hosts with `ingress = true`.";
      retryJoin = mkOption {
        type = types.listOf address;
        default = [ ];
        example = [
          "10.0.0.1"
          "10.0.0.2"
          "10.0.0.3"
        ];
        description = "Addresses of all servers; set the same list on each. Used to join the cluster and to find servers whose address has changed.";
      };
      oidcIssuer =
        maybe types.nonEmptyStr "https://floe.example.com"
          "URL at which other services reach the API. It is the issuer of workload identities, and enables OIDC discovery.";
      keyringKeyFile =
        maybe runtimeFile "/run/secrets/floe-kek"
          "File containing the key-encryption key that wraps the root keys: 32 random bytes (`floe server keyring-key -out FILE`). Keep it outside the data directory. Configure age or Vault keys in `settings.keyring`.";
    };

    client = {
      enable = mkEnableOption "the client role, which runs tasks and requires root";
      servers = mkOption {
        type = types.listOf address;
        default = [ ];
        example = [ "10.0.0.1" ];
        description = "Addresses of one or more servers. Required on a client-only host.";
      };
      vault = {
        address =
          maybe types.nonEmptyStr "https://vault.example.com:8200"
            "URL of the Vault or OpenBao server that tasks with a `vault` block log in to.";
        caFile =
          maybe runtimeFile "/etc/ssl/vault-ca.pem"
            "PEM file of the CAs to trust for Vault, instead of the system's.";
        authPath =
          maybe types.nonEmptyStr "jwt-floe"
            "Mount path of Vault's JWT auth method. The agent's default is `jwt-nomad`.";
        defaultRole = maybe types.nonEmptyStr "workloads" "Vault role for `vault` blocks that name none.";
      };
      nodeClass = maybe types.nonEmptyStr "big" "Node class, for use in job constraints.";
      nodePool = maybe types.nonEmptyStr "edge" "Node pool. The agent's default is `default`.";
      meta = mkOption {
        type = types.attrsOf types.str;
        default = { };
        example = {
          rack = "r1";
        };
        description = "Node metadata, available to jobs as `\${meta.NAME}`.";
      };
      rawExec = mkOption {
        type = types.bool;
        default = false;
        description = "Whether to enable the `raw_exec` driver, which runs tasks without a container and with the agent's privileges. Anyone who can submit jobs then has root on this host.";
      };
      hostVolumes = mkOption {
        type = types.attrsOf (
          types.submodule {
            options = {
              path = mkOption {
                type = types.strMatching "/[^/].*";
                example = "/srv/postgres";
                description = "Path of the directory, file or socket, without symbolic links. It is not created, so that an unmounted disk is never mistaken for an empty volume.";
              };
              shared =
                maybe types.bool true
                  "Whether other nodes have the same data under this name, so that allocations may move. If null, network file systems count as shared.";
              readOnly = mkOption {
                type = types.bool;
                default = false;
                description = "Whether the volume is read-only for all jobs.";
              };
            };
          }
        );
        default = { };
        example = {
          postgres.path = "/srv/postgres";
          models = {
            path = "/srv/models";
            readOnly = true;
          };
        };
        description = "Host volumes: directories that jobs request by name in `volume` blocks of type `host`.";
      };
      drivers = mkOption {
        type = types.attrsOf (
          types.submodule {
            options.socket = mkOption {
              type = types.strMatching "/.*";
              example = "/run/floe-plain/driver.sock";
              description = "Unix socket of the driver. Both the socket and the listening process must belong to root.";
            };
          }
        );
        default = { };
        example.plain.socket = "/run/floe-plain/driver.sock";
        description = "External task drivers, by the name that jobs use. Each runs as a separate unit that you define.";
      };
      drainOnShutdown =
        maybe duration "10m"
          "Deadline for draining this node before a shutdown or reboot. The node becomes eligible again when it returns. If null, tasks end with the host.";
      gcMaxAllocs =
        maybe types.ints.unsigned 1000
          "Number of finished allocations whose directories and logs this node keeps. If null or 0, they stay until the servers garbage-collect them or the disk fills up.";
      maxKillTimeout =
        maybe duration "5m"
          "Upper limit for a task's `kill_timeout`, the time it has to exit after its kill signal. The agent's default is 30 seconds.";
      logForwarders = mkOption {
        type = types.attrsOf (
          types.submodule {
            options = {
              type = mkOption {
                type = types.enum [
                  "journald"
                  "file"
                  "loki"
                  "otlp"
                ];
                example = "journald";
                description = "Destination: the host's journal, a file, Loki, or an OTLP/HTTP endpoint.";
              };
              path = maybe (types.strMatching "/.*") "/var/log/floe-tasks.json" "Output file, for type `file`.";
              address =
                maybe types.nonEmptyStr "https://logs.example"
                  "Base URL, for types `loki` and `otlp`. The API path is appended.";
              tokenFile = maybe runtimeFile "/run/secrets/loki" "File containing the bearer token.";
              username = maybe types.nonEmptyStr "me" "User name for basic authentication.";
              passwordFile =
                maybe runtimeFile "/run/secrets/loki"
                  "File containing the password for basic authentication.";
              labels = mkOption {
                type = types.attrsOf types.nonEmptyStr;
                default = { };
                example = {
                  site = "berlin";
                };
                description = "Labels added to each line, besides node, namespace, job, group, task and allocation.";
              };
            };
          }
        );
        default = { };
        example = {
          journal.type = "journald";
          central = {
            type = "loki";
            address = "https://logs.example";
            tokenFile = "/run/secrets/loki";
          };
        };
        description = "Destinations for task logs, in addition to the files that `floe alloc logs` reads. Further keys go in `settings.client.log_forward`.";
      };
      advertiseAddress =
        maybe place "10.0.0.0/16"
          "Address advertised for this node's ports and services, in the same forms as `bindAddress`. If null, the address of the default route's interface.";
      bindWildcardDefaultHostNetwork = maybe types.bool false ''
        Whether mapped ports without a `host_network` listen on all of the host's addresses, public ones included, regardless of the NixOS firewall.
        If false, they listen only on {option}`services.floe.client.advertiseAddress`. Null means false if
        {option}`services.floe.client.hostNetworks` is set. Otherwise it means all addresses, with an evaluation warning, but dynamic ports and those of
        databases then accept only the cluster and private networks.
      '';
      hostNetworks = mkOption {
        type = types.attrsOf (
          types.submodule {
            options = {
              cidr =
                maybe (types.strMatching "([0-9.]+|[0-9a-fA-F:]*:[0-9a-fA-F:.]*)/[0-9]+") "203.0.113.0/24"
                  "IPv4 or IPv6 range. The host's first address in it is used. If an interface is also given, both must match.";
              interface = maybe types.nonEmptyStr "enp1s0" "Interface whose address is used.";
              defaultRoute = mkOption {
                type = types.bool;
                default = false;
                description = "Whether to use the interface of the default route, instead of naming one in `interface`.";
              };
              reservedPorts =
                maybe types.nonEmptyStr "22,8500-8600"
                  "Ports in this network that are never assigned to jobs.";
            };
          }
        );
        default = { };
        example.public.defaultRoute = true;
        description = "Named addresses of this host, which a job's port selects with `host_network`. A mapped port is reachable there regardless of the NixOS firewall.";
      };
      firewall = {
        peers = mkOption {
          type = types.listOf types.nonEmptyStr;
          default = cfg.firewallPeers;
          defaultText = literalExpression "config.services.floe.firewallPeers";
          example = [ "10.0.0.0/24" ];
          description = "IP addresses and CIDR ranges allowed to reach tasks in `host` network mode, on the dynamic port range and on `staticPorts`. Requires {option}`networking.nftables.enable`.";
        };
        allowBridge = mkOption {
          type = types.bool;
          default = true;
          description = "Whether this host's containers may reach tasks in `host` network mode, on the dynamic port range and on `staticPorts`.";
        };
        staticPorts = mkOption {
          type = types.listOf types.port;
          default = [ ];
          example = [ 5432 ];
          description = "Static TCP and UDP ports of tasks in `host` network mode to open to `peers` and to this host's containers.";
        };
      };
      openDynamicPorts = mkOption {
        type = types.bool;
        default = false;
        description = "Whether to open the dynamic port range (20000 to 32000 unless changed in `settings.client`) to all sources, for tasks in `host` network mode. Ports mapped in `bridge` mode bypass the firewall's input rules.";
      };
      reserved = {
        cpu = maybe types.ints.unsigned 500 "CPU reserved for the host, in MHz.";
        cores =
          maybe types.nonEmptyStr "0-1"
            "CPU cores on which no task runs, by kernel number. Their capacity is reserved instead of `cpu` if it is larger.";
        memory = maybe types.ints.unsigned 512 "Memory reserved for the host, in MiB.";
        disk = maybe types.ints.unsigned 1024 "Disk space reserved for the host, in MiB.";
        ports = maybe types.nonEmptyStr "22,80,8500-8600" "Ports that are never assigned to jobs.";
      };
    };

    snapshots = {
      directory =
        maybe (types.strMatching "/.*") "/var/backups/floe"
          "Directory in which the leader saves cluster snapshots. Created if missing.";
      interval = maybe duration "1h" "Interval between snapshots.";
      retain = maybe (types.ints.between 1 65535) 30 "Number of snapshots to keep.";
      prefix = maybe types.nonEmptyStr "floe" "Prefix of snapshot file names.";
      bucket = {
        name = maybe types.nonEmptyStr "my-backups" "S3-compatible bucket in which snapshots are saved.";
        region = maybe types.nonEmptyStr "fsn1" "Region of the bucket.";
        endpoint =
          maybe types.nonEmptyStr "https://fsn1.your-objectstorage.com"
            "S3 endpoint URL. If null, Amazon S3.";
        keyPrefix = maybe types.nonEmptyStr "floe/prod" "Key prefix (directory) within the bucket.";
        accessKeyIdFile = maybe runtimeFile "/run/secrets/floe-s3-id" "File containing the access key ID.";
        secretAccessKeyFile =
          maybe runtimeFile "/run/secrets/floe-s3-key"
            "File containing the secret access key.";
      };
    };

    autoscaler = {
      enable = mkOption {
        type = types.bool;
        default = true;
        description = "Whether the leader applies the scaling policies of jobs. Set it to false on all servers to use an external autoscaler.";
      };
      hcloud.tokenFile =
        maybe runtimeFile "/run/secrets/hcloud"
          "File containing the Hetzner Cloud API token for node autoscaling. The address and the policies go into {option}`services.floe.settings.autoscaler`.";
      prometheus = {
        address =
          maybe types.nonEmptyStr "https://prometheus.example:9090"
            "URL of the Prometheus server for scaling policies with the source `prometheus`.";
        tokenFile =
          maybe runtimeFile "/run/secrets/prometheus"
            "File containing the bearer token for Prometheus.";
        caFile =
          maybe (types.strMatching "/.*") "/etc/ssl/my-ca.pem"
            "PEM CA certificate for Prometheus. If null, the system's CAs are used.";
      };
    };

    telemetry.scrape = mkOption {
      type = types.bool;
      default = false;
      description = "Whether this host's Prometheus ({option}`services.prometheus`) scrapes the agent. Metrics are served at `/v1/metrics?format=prometheus` and need no token.";
    };

    jobs = mkOption {
      type = types.attrsOf (types.either types.path (types.attrsOf types.anything));
      default = { };
      example = literalExpression ''
        {
          web = ./web.hcl;
          report = {
            type = "batch";
            group.all.task.count = {
              driver = "nix";
              config.packages = [ pkgs.hello ];
              config.command = "hello";
            };
          };
        }
      '';
      description = ''
        Jobs to run in the cluster. Each is a file (`.nix`, `.hcl`, `.nomad` or `.json`) or the attributes of `job.NAME`. The `floe-cluster-jobs` unit submits them at
        boot and when a switch changes them. Declare each job on one host only. Jobs are world-readable in the Nix store.
        A `.nix` file gets `pkgs` and may hold several jobs. In attributes, strings are HCL templates unless the job sets `literal = true`.
        A package that a job refers to is installed only on the declaring host: use the `nix` driver, which fetches it on the node that runs the task.
      '';
    };

    jobsOwner = mkOption {
      type = types.strMatching "[a-zA-Z0-9._-]{1,64}";
      default = cfg.name;
      defaultText = literalExpression "config.services.floe.name";
      example = "production";
      description = ''
        Owner recorded in each of {option}`services.floe.jobs`. This host updates and stops only jobs with this owner, never jobs of another owner or jobs
        submitted by hand. Hosts may share an owner only if they declare identical jobs; otherwise each stops the other's jobs.
      '';
    };

    jobsTokenFile = maybe runtimeFile "/run/secrets/floe-jobs-token" ''
      File containing the ACL token used to submit {option}`services.floe.jobs`. Not needed on a server. The token needs a policy with
      `namespace "default" { policy = "write" }` and a rule for each host volume that the jobs use.
    '';

    pruneJobs = mkOption {
      type = types.bool;
      default = true;
      description = "Whether to stop jobs of {option}`services.floe.jobsOwner` that are no longer in {option}`services.floe.jobs`.";
    };

    settings = mkOption {
      type = types.submodule {
        freeformType = json.type;
      };
      default = { };
      example = {
        autopilot.dead_server_timeout = "1h";
      };
      description = ''
        Additional agent configuration, using the agent's key names (all are in `examples/agent.hcl`). It overrides values generated from other options.
        It is world-readable in the Nix store, so refer to secrets by file path.
      '';
    };

    jobTexts = mkOption {
      type = types.attrsOf types.str;
      internal = true;
      default = { };
      description = "Inline jobs and Nix job files, serialized as JSON.";
    };

    namespaces = mkOption {
      type = types.attrsOf (types.attrsOf types.anything);
      default = { };
      example.apps.description = "Team apps";
      description = "Namespaces to apply before the jobs, with the attributes of a `floe namespace apply` file. Removing one does not delete it.";
    };
    nodePools = mkOption {
      type = types.attrsOf (types.attrsOf types.anything);
      default = { };
      example.edge.description = "Public nodes";
      description = "Node pools to apply before the jobs, with the attributes of a `floe node pool apply` file. Removing one does not delete it.";
    };
    sharedJobs = mkOption {
      type = types.attrsOf (types.listOf types.str);
      internal = true;
      default = { };
      description = "Those of `jobs` that every server declares, by their common owner.";
    };
    jobsFolder = mkOption {
      type = types.package;
      internal = true;
      description = "Directory of all declared job files.";
    };

    configuration = mkOption {
      type = types.submodule { freeformType = json.type; };
      internal = true;
      description = "The generated agent configuration.";
    };
  };
}
