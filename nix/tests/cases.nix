# Machines that floe's modules accept, with a part of what they give; and machines that they refuse, with a part of what they say.
{ self, lib }:
let
  server = {
    services.floe = {
      enable = true;
      server.enable = true;
      server.keyringKeyFile = "/run/secrets/kek";
    };
  };
  client = {
    services.floe = {
      enable = true;
      client = {
        enable = true;
        servers = [ "10.0.0.1" ];
      };
      joinTokenFile = "/run/secrets/token";
    };
  };
  founder = {
    services.floe = {
      enable = true;
      bindAddress = "10.0.0.1";
      server = {
        enable = true;
        keyringKeyFile = "/run/secrets/kek";
        bootstrapExpect = 3;
        bootstrapSecretFile = "/run/secrets/bootstrap";
        retryJoin = [
          "10.0.0.1"
          "10.0.0.2"
          "10.0.0.3"
        ];
      };
    };
  };
  floe = settings: { services.floe = settings; };
  # The secrets' options of sops-nix and of agenix, as far as our examples write to them, with where the files are when the machine runs.
  secretsOf = tool: folder: options: {
    options.${tool} = {
      defaultSopsFile = lib.mkOption { type = lib.types.path; };
      secrets = lib.mkOption {
        default = { };
        type = lib.types.attrsOf (
          lib.types.submodule (
            { name, ... }:
            {
              options = options // {
                path = lib.mkOption {
                  type = lib.types.str;
                  default = "${folder}/${name}";
                };
              };
            }
          )
        );
      };
    };
  };
  withSecrets =
    { tool, example }:
    {
      imports = [
        tool
        example
        {
          services.floe = {
            enable = true;
            bindAddress = "10.0.0.1";
            server = {
              inherit (founder.services.floe.server) enable bootstrapExpect retryJoin;
            };
          };
        }
      ];
    };
  both = one: settings: {
    imports = [
      one
      (floe settings)
    ];
  };
  network = import ./network-cases.nix {
    onClient = both client;
    onServer = both server;
  };
in
{
  accepted = network.accepted // {
    # What nobody enabled leaves nothing behind; the unit is looked at in the others.
    a-server-alone = {
      module = server;
      gives = {
        configuration = {
          name = "here";
          data_dir = "/var/lib/floe";
          bind_addr = "127.0.0.1";
          server.enabled = true;
          server.bootstrap_expect = "nothing";
          client = "nothing";
          region = "nothing";
          join_token_file = "nothing";
          snapshot = "nothing";
          keyring.credential.name = "keyring-key";
        };
        unit.serviceConfig = {
          Type = "notify";
          User = "floe";
          KillMode = "process";
          CapabilityBoundingSet = "";
          LoadCredential = [ "keyring-key:/run/secrets/kek" ];
          SetCredential = [ "keyring-key:floe-missing-secret /run/secrets/kek" ];
        };
        users.users.floe.isSystemUser = true;
        networking.firewall.allowedTCPPorts = [ ];
        warnings = [ ];
      };
    };
    # Other machines get the API by HTTPS, with a certificate that somebody else renews.
    api-for-others = {
      module = both server {
        api = {
          address = "0.0.0.0";
          certificateFile = "/var/lib/acme/floe.example/fullchain.pem";
          keyFile = "/var/lib/acme/floe.example/key.pem";
          openFirewall = true;
        };
      };
      gives = {
        configuration = {
          addresses.http = "0.0.0.0";
          tls.cert_file = "/var/lib/acme/floe.example/fullchain.pem";
          tls.key_file = "/var/lib/acme/floe.example/key.pem";
        };
        networking.firewall.allowedTCPPorts = [ 4646 ];
      };
    };
    logs = {
      module = both client {
        client.logForwarders = {
          journal.type = "journald";
          central = {
            type = "loki";
            address = "https://logs.example";
            tokenFile = "/run/secrets/loki";
            labels.site = "berlin";
          };
        };
      };
      gives.configuration.client.log_forward = {
        journal = {
          type = "journald";
          address = "nothing";
          labels = "nothing";
        };
        central = {
          type = "loki";
          address = "https://logs.example";
          token_file = "/run/secrets/loki";
          labels.site = "berlin";
        };
      };
    };
    volumes = {
      module = both client {
        client.hostVolumes = {
          data.path = "/srv/data";
          models = {
            path = "/srv/models";
            readOnly = true;
          };
        };
      };
      gives.configuration.client.host_volume = {
        data = {
          path = "/srv/data";
          read_only = false;
        };
        models = {
          path = "/srv/models";
          read_only = true;
        };
      };
    };
    # mounts.py also gives this machine to systemd.
    data-disks = {
      module = {
        imports = [
          (both client {
            client.bindWildcardDefaultHostNetwork = false;
            client.hostVolumes = {
              rows.path = "/srv/pg-data/rows/";
              odd.path = "/.odd 100%";
              served.path = "/mnt/served";
              strict.path = "/mnt/strict";
            };
            settings.client.host_volumes_dir = "/mnt/dynamic";
          })
        ];
        fileSystems =
          builtins.mapAttrs
            (path: options: {
              device = "/dev/disk/by-uuid/${builtins.hashString "md5" path}";
              fsType = "ext4";
              inherit options;
            })
            {
              "/srv/pg-data" = [ "nofail" ];
              "/srv/pg-data/rows/wal" = [ "nofail" ];
              "/srv/pg" = [ "nofail" ];
              "/.odd 100%" = [ "nofail" ];
              "/mnt/dynamic" = [ "nofail" ];
              "/mnt/served" = [
                "nofail"
                "x-systemd.after=floe.service"
              ];
              "/mnt/strict" = [ "defaults" ];
              "/var/lib/floe" = [ "defaults" ];
              "/var/lib/floe/named_volumes" = [ "nofail" ];
            };
      };
      gives.warnsAbout = [ ''fileSystems."/mnt/strict".options'' ];
    };
    drivers = {
      module = both client { client.drivers.plain.socket = "/run/floe-plain/driver.sock"; };
      gives.configuration.client.driver.plain.socket = "/run/floe-plain/driver.sock";
    };
    hetzner-volumes = {
      module.imports = [
        server
        (floe {
          client.enable = true;
          csi.hetzner.enable = true;
        })
      ];
      gives.configuration.client.images.privileged = true;
    };
    a-shared-host-volume = {
      module = both client {
        client.hostVolumes.media = {
          path = "/mnt/media";
          shared = true;
        };
        client.hostVolumes.local.path = "/srv/local";
      };
      gives.configuration.client.host_volume = {
        media.shared = true;
        local.shared = "nothing";
      };
    };
    drains-before-the-network-stops = {
      module = {
        imports = [ (both client { client.drainOnShutdown = "2m"; }) ];
        networking.interfaces.eth7.useDHCP = false;
        networking.wireguard.interfaces.wg0.privateKeyFile = "/run/secrets/wg";
        networking.wg-quick.interfaces.wg1.privateKeyFile = "/run/secrets/wg";
        services.tailscale.enable = true;
      };
      gives = {
        stopsBefore = {
          "network.target" = true;
          "network-addresses-eth7.service" = true;
          "wireguard-wg0.target" = true;
          "wg-quick-wg1.service" = true;
          "tailscaled.service" = true;
        };
        logindTriggers = 1;
        warnsAbout = [ "services.floe.client.bindWildcardDefaultHostNetwork" ];
      };
    };
    consul-api-opens-only-the-bridge = {
      module = {
        imports = [ client ];
        services.floe.client = {
          dns.enable = false;
          consulApi.enable = true;
          consulApi.allNamespaces = true;
        };
      };
      gives = {
        networking.firewall.interfaces.floe.allowedTCPPorts = [ 8500 ];
        services.floe.configuration.client.consul_api = {
          enabled = true;
          all_namespaces = true;
        };
      };
    };
    resolved-delegates-service-names = {
      module = {
        imports = [ client ];
        services.resolved.enable = true;
      };
      gives.services.resolved.dnsDelegates.floe.Delegate = {
        DNS = "127.0.0.153";
        Domains = "~floe ~consul";
      };
    };
    gpus = {
      module = {
        imports = [ (both client { client.gpu.enable = true; }) ];
        services.xserver.videoDrivers = [ "nvidia" ];
        hardware.nvidia.open = true;
      };
      gives = {
        hardware.nvidia-container-toolkit.enable = true;
        stopsBefore."nvidia-container-toolkit-cdi-generator.service" = true;
        unit = {
          wants = [
            "network-online.target"
            "floe-mounts.service"
            "nvidia-container-toolkit-cdi-generator.service"
          ];
          requires = [ ];
        };
        configuration.client.cdi_spec_dirs = "nothing";
      };
    };
    gpus-of-a-data-centre = {
      module = {
        imports = [ (both client { client.gpu.enable = true; }) ];
        hardware.nvidia.datacenter.enable = true;
      };
      gives.hardware.nvidia-container-toolkit.enable = true;
    };
    secrets-by-sops-nix = {
      module = withSecrets {
        tool = secretsOf "sops" "/run/secrets" { };
        example = ../../hosts/secrets/sops-nix.nix;
      };
      gives.unit.serviceConfig.LoadCredential = [
        "bootstrap-secret:/run/secrets/floe-bootstrap"
        "keyring-key:/run/secrets/floe-keyring-key"
      ];
    };
    secrets-by-agenix = {
      module = withSecrets {
        tool = secretsOf "age" "/run/agenix" {
          file = lib.mkOption { type = lib.types.path; };
        };
        example = ../../hosts/secrets/agenix.nix;
      };
      gives.unit.serviceConfig.LoadCredential = [
        "bootstrap-secret:/run/agenix/floe-bootstrap"
        "keyring-key:/run/agenix/floe-keyring-key"
      ];
    };
    vault-login = {
      module = both client {
        client.vault = {
          address = "https://vault.test:8200";
          caFile = "/etc/ssl/vault.pem";
          authPath = "jwt";
          defaultRole = "web";
        };
      };
      gives.configuration.vault = {
        address = "https://vault.test:8200";
        ca_file = "/etc/ssl/vault.pem";
        jwt_auth_backend_path = "jwt";
        create_from_role = "web";
      };
    };
    oidc-issuer = {
      module = both server { server.oidcIssuer = "https://floe.test"; };
      gives.configuration.server.oidc_issuer = "https://floe.test";
    };
    a-client = {
      module = both client {
        client = {
          nodeClass = "big";
          nodePool = "edge";
          meta.rack = "r1";
          reserved = {
            cpu = 500;
            cores = "0";
            memory = 512;
            disk = 1024;
            ports = "22";
          };
          openDynamicPorts = true;
          rawExec = true;
          drainOnShutdown = "5m";
          gcMaxAllocs = 200;
          maxKillTimeout = "2m";
          advertiseAddress.interface = "enp7s0";
        };
        bindAddress = "10.0.0.0/16";
        openFirewall = true;
        logLevel = "debug";
      };
      gives = {
        configuration = {
          server = "nothing";
          join_token_file = "/run/credentials/floe.service/join-token";
          bind_addr = "10.0.0.0/16";
          log_level = "debug";
          client = {
            enabled = true;
            servers = [ "10.0.0.1" ];
            node_class = "big";
            node_pool = "edge";
            meta.rack = "r1";
            raw_exec = true;
            drain_on_shutdown.deadline = "5m";
            gc_max_allocs = 200;
            max_kill_timeout = "2m";
            advertise_ip = "{{ GetInterfaceIP \"enp7s0\" }}";
            reserved = {
              cpu = 500;
              cores = "0";
              memory = 512;
              disk = 1024;
              reserved_ports = "22";
            };
          };
        };
        unit.serviceConfig = {
          User = "nothing";
          Delegate = true;
          KillMode = "process";
          LoadCredential = [ "join-token:/run/secrets/token" ];
          SetCredential = [ "join-token:\\n" ];
        };
        networking.firewall = {
          allowedTCPPorts = [ 4647 ];
          allowedTCPPortRanges = [
            {
              from = 20000;
              to = 32000;
            }
          ];
        };
      };
    };
    founders = {
      module =
        both founder {
          firewallPeers = [
            "10.0.0.2"
            "fd00::3"
          ];
          region = "eu";
          datacenter = "fsn1";
          advertiseAddress = "192.0.2.1:14647";
          snapshots = {
            directory = "/var/backups/floe";
            interval = "1h";
            retain = 30;
            prefix = "prod";
            bucket = {
              name = "backups";
              region = "fsn1";
              endpoint = "https://fsn1.your-objectstorage.com";
              keyPrefix = "floe";
              accessKeyIdFile = "/run/secrets/s3-id";
              secretAccessKeyFile = "/run/secrets/s3-key";
            };
          };
          autoscaler.hcloud.tokenFile = "/run/secrets/hcloud";
          settings.autoscaler.hcloud.address = "http://127.0.0.1:1/v1";
          autoscaler.prometheus = {
            address = "https://prometheus.example";
            tokenFile = "/run/secrets/prometheus";
          };
          telemetry.scrape = true;
          settings.autopilot.dead_server_timeout = "1h";
          settings.server.num_schedulers = 1;
        }
        // {
          networking.nftables.enable = true;
        };
      gives = {
        configuration = {
          region = "eu";
          datacenter = "fsn1";
          bind_addr = "10.0.0.1";
          advertise.rpc = "192.0.2.1:14647";
          autoscaler = {
            enabled = "nothing";
            hcloud = {
              address = "http://127.0.0.1:1/v1";
              token_file = "/run/credentials/floe.service/hcloud-token";
            };
            prometheus = {
              address = "https://prometheus.example";
              token_file = "/run/credentials/floe.service/prometheus-token";
            };
          };
          autopilot.dead_server_timeout = "1h";
          server = {
            num_schedulers = 1;
            bootstrap_expect = 3;
            bootstrap_secret_file = "/run/credentials/floe.service/bootstrap-secret";
            retry_join = [
              "10.0.0.1"
              "10.0.0.2"
              "10.0.0.3"
            ];
          };
          snapshot = {
            interval = "1h";
            retain = 30;
            prefix = "prod";
            local_storage.path = "/var/backups/floe";
            aws_storage = {
              s3_bucket = "backups";
              s3_key_prefix = "floe";
              access_key_id_file = "/run/credentials/floe.service/s3-key-id";
              secret_access_key_file = "/run/credentials/floe.service/s3-key";
            };
          };
        };
        unit.serviceConfig.ReadWritePaths = [ "/var/backups/floe" ];
        networking.firewall.extraInputRules = "ip saddr { 10.0.0.2 } tcp dport 4647 accept comment \"floe\"\nip6 saddr { fd00::3 } tcp dport 4647 accept comment \"floe\"";
      };
    };
    both-at-once = {
      module = both server {
        client.enable = true;
        settings.client.min_dynamic_port = 25000;
        client.openDynamicPorts = true;
      };
      gives = {
        configuration.server.enabled = true;
        configuration.client.enabled = true;
        unit.serviceConfig.User = "nothing";
        networking.firewall.allowedUDPPortRanges = [
          {
            from = 25000;
            to = 32000;
          }
        ];
      };
    };
    an-even-number-is-warned-of = {
      module = both founder {
        server.bootstrapExpect = lib.mkForce 2;
      };
      gives.warnings = [
        "services.floe.server.bootstrapExpect: 2 servers tolerate no more failures than 1; use an odd number"
      ];
    };
    # Where secrets come from is nobody's business: these are the paths that sops-nix and agenix give.
    secrets-of-sops-and-agenix = {
      module = both client { joinTokenFile = lib.mkForce "/run/agenix/floe-token"; };
      gives.unit.serviceConfig.LoadCredential = [ "join-token:/run/agenix/floe-token" ];
    };
    # What was declared once and is no longer is stopped, so a server has the unit without jobs, too.
    a-server-without-jobs = {
      module = server;
      gives.jobs = [
        "job"
        "reconcile"
        "-address"
        "http://127.0.0.1:4646"
        "-owner"
        "here"
        "-prune"
        "-wait"
        "10m"
      ];
    };
    a-client-without-jobs = {
      module = client;
      gives.jobs = "nothing";
    };
    declared-jobs = {
      module =
        { pkgs, ... }:
        {
          imports = [
            client
            {
              services.floe.jobs.packaged = self.lib.mkJob {
                inherit pkgs;
                job = import ../demo.nix { };
              };
            }
          ];
          services.floe = {
            jobs = {
              demo = ../demo.nix;
              report = {
                type = "batch";
                group.all.task.count = {
                  driver = "nix";
                  config.packages = [ pkgs.hello ];
                  config.command = "hello";
                };
              };
            };
            jobsOwner = "production";
            jobsTokenFile = "/run/secrets/jobs";
            pruneJobs = false;
            client.bindWildcardDefaultHostNetwork = false;
            ports.http = 14646;
          };
        };
      gives = {
        jobs = [
          "job"
          "reconcile"
          "-address"
          "http://127.0.0.1:14646"
          "-owner"
          "production"
          "-wait"
          "10m"
        ];
        warnings = [ ];
      };
    };
    # A package stands for its path in the store, also in a job.
    packages-in-jobs = {
      module =
        { pkgs, ... }:
        {
          imports = [ client ];
          services.floe.jobsTokenFile = "/run/secrets/jobs";
          services.floe.jobs.tools.group.all.task.greet = {
            driver = "nix";
            config = {
              packages = [ pkgs.busybox ];
              command = "${pkgs.busybox}/bin/sh";
            };
          };
        };
      gives.unit.environment.NIX_REMOTE = "daemon";
      gives.hasNix = true;
    };
    a-client-without-nix = {
      module = {
        imports = [ client ];
        nix.enable = false;
      };
      gives.unit.environment.NIX_REMOTE = "nothing";
      gives.hasNix = false;
      gives.hasGit = true;
    };
  };

  refused = network.refused // {
    user-data-on-a-server = {
      module = both server { client.userDataSource = "/run/user-data"; };
      says = "services.floe.client.userDataSource: is for client-only machines";
    };
    notifications-on-a-client = {
      module = both client { notifications.heartbeat.url = "https://monitor.example.com"; };
      says = "services.floe.notifications: is for servers";
    };
    federation-on-a-client = {
      module = both client { federation.authoritativeRegion = "fsn"; };
      says = "services.floe.federation: is for servers";
    };
    a-peer-without-a-secret = {
      module = both server { federation.peers.hel.addresses = [ "198.51.100.1" ]; };
      says = "services.floe.federation.peers.hel.secretFile: is missing";
    };
    a-peer-without-addresses = {
      module = both server { federation.peers.hel.secretFile = "/run/secrets/hel"; };
      says = "services.floe.federation.peers.hel.addresses: is empty";
    };
    a-peer-in-the-own-region = {
      module = both server {
        federation.peers.global = {
          addresses = [ "198.51.100.1" ];
          secretFile = "/run/secrets/global";
        };
      };
      says = "services.floe.federation.peers.global: is this host's own region";
    };
    federation-on-the-rpc-port = {
      module = both server {
        ports.federation = 4647;
        federation.openFirewall = true;
      };
      says = "services.floe.ports.federation: is the same as the RPC or HTTP port";
    };
    a-backup-password-without-a-repository = {
      module = both client { backup.passwordFile = "/run/secrets/password"; };
      says = "services.floe.backup.repository: is missing";
    };
    a-repository-without-a-password = {
      module = both server { backup.repository = "/srv/backups"; };
      says = "services.floe.backup.passwordFile: is missing";
    };
    sftp-without-keys = {
      module = both server {
        backup.repository = "sftp:me@box.example.com:floe";
        backup.passwordFile = "/run/secrets/password";
      };
      says = "services.floe.backup.sshKeyFile: or hostKey is missing";
    };
    a-webhook-without-a-url = {
      module = both server { notifications.webhook.chat = { }; };
      says = "services.floe.notifications.webhook.chat: set either url or";
    };
    half-a-floating-ip = {
      module = both server {
        floatingIp = {
          id = 42;
          address = "203.0.113.80";
        };
      };
      says = "services.floe.floatingIp: is incomplete: also set apiAddress, servers, tokenFile";
    };
    nothing-to-do = {
      module = floe { enable = true; };
      says = "services.floe.enable: the agent has no role: set services.floe.server.enable";
    };
    a-client-without-servers = {
      module = both client { client.servers = lib.mkForce [ ]; };
      says = "services.floe.client.servers: is empty, so this client cannot find the cluster";
    };
    a-client-without-token = {
      module = both client { joinTokenFile = lib.mkForce null; };
      says = "services.floe.joinTokenFile: is missing: a client needs a join token";
    };
    volumes-for-nobody = {
      module = both server { client.hostVolumes.data.path = "/srv/data"; };
      says = "services.floe.client.hostVolumes: is set, but services.floe.client.enable is not";
    };
    drivers-for-nobody = {
      module = both server { client.drivers.plain.socket = "/run/plain"; };
      says = "services.floe.client.drivers: is set, but services.floe.client.enable is not";
    };
    founders-without-secret = {
      module = both founder { server.bootstrapSecretFile = lib.mkForce null; };
      says = "services.floe.server.bootstrapSecretFile: is missing: 3 servers bootstrap the cluster together";
    };
    a-secret-for-nobody = {
      module = both server { server.bootstrapSecretFile = "/run/secrets/bootstrap"; };
      says = "services.floe.server.bootstrapExpect: is 1, so no other server shares";
    };
    founders-that-are-not-named = {
      module = both founder { server.retryJoin = lib.mkForce [ "10.0.0.1" ]; };
      says = "services.floe.server.retryJoin: names 1 servers, but services.floe.server.bootstrapExpect is 3";
    };
    founders-that-nobody-reaches = {
      module = both founder { bindAddress = lib.mkForce "127.0.0.1"; };
      says = "services.floe.bindAddress: is 127.0.0.1, where the other servers cannot reach this one";
    };
    joining-without-token = {
      module = both server { server.retryJoin = [ "10.0.0.1" ]; };
      says = "services.floe.joinTokenFile: is missing: services.floe.server.retryJoin names servers to join";
    };
    everywhere-and-nowhere = {
      module = both server { bindAddress = "0.0.0.0"; };
      says = "services.floe.advertiseAddress: is missing: services.floe.bindAddress is 0.0.0.0";
    };
    one-port-for-two = {
      module = both server { ports.rpc = 4646; };
      says = "services.floe.ports.rpc: is the same as services.floe.ports.http";
    };
    peers-without-nftables = {
      module = both server { firewallPeers = [ "10.0.0.2" ]; };
      says = "services.floe.firewallPeers: needs networking.nftables.enable = true";
    };
    a-clients-keyring = {
      module = both client { server.keyringKeyFile = "/run/secrets/kek"; };
      says = "services.floe.server.keyringKeyFile: is for servers";
    };
    a-clients-snapshots = {
      module = both client { snapshots.directory = "/var/backups"; };
      says = "services.floe.snapshots: are saved by servers";
    };
    a-clients-autoscaler = {
      module = both client { autoscaler.enable = false; };
      says = "services.floe.autoscaler: is for servers";
    };
    a-hetzner-token-on-a-client = {
      module = both client { autoscaler.hcloud.tokenFile = "/run/secrets/hcloud"; };
      says = "services.floe.autoscaler.hcloud.tokenFile: is for servers";
    };
    a-token-for-no-prometheus = {
      module = both server { autoscaler.prometheus.tokenFile = "/run/secrets/prometheus"; };
      says = "services.floe.autoscaler.prometheus.address: is missing";
    };
    snapshots-nowhere = {
      module = both server { snapshots.retain = 3; };
      says = "services.floe.snapshots.directory: is missing, and so are services.floe.snapshots.bucket.name and services.floe.backup.repository";
    };
    a-bucket-without-region = {
      module = both server {
        snapshots.bucket = {
          name = "b";
          accessKeyIdFile = "/a";
          secretAccessKeyFile = "/b";
        };
      };
      says = "services.floe.snapshots.bucket.region: is missing";
    };
    a-bucket-without-key = {
      module = both server {
        snapshots.bucket = {
          name = "b";
          region = "r";
          accessKeyIdFile = "/a";
        };
      };
      says = "services.floe.snapshots.bucket.accessKeyIdFile: or secretAccessKeyFile is missing";
    };
    a-key-without-bucket = {
      module = both server { snapshots.bucket.region = "r"; };
      says = "services.floe.snapshots.bucket.name: is missing, but other bucket options are set";
    };
    another-data-folder = {
      module = both server { settings.data_dir = "/srv/floe"; };
      says = "services.floe.settings.data_dir: must be /var/lib/floe, which systemd creates and protects";
    };
    what-is-not-supported-yet = {
      module = both server { settings.sentinel.import = true; };
      says = "services.floe.settings: not supported yet: sentinel; remove it";
    };
    what-is-not-supported-yet-further-down = {
      module = both server { settings.tls.verify_https_client = true; };
      says = "services.floe.settings: not supported yet: tls.verify_https_client";
    };
    a-key-that-nobody-knows = {
      module = both server { settings.datacentre = "x"; };
      says = "services.floe.settings: unknown key datacentre; valid keys are acl, addresses";
    };
    a-secret-in-the-store = {
      module = both server { settings.keyring.transit.token_file = "${builtins.storeDir}/abc-token"; };
      says = "services.floe.settings: keyring.transit.token_file is in the world-readable Nix store";
    };
    gpus-without-a-driver = {
      module = both client { client.gpu.enable = true; };
      # NixOS' own words.
      says = "services.xserver.videoDrivers";
    };
    gpus-without-a-client = {
      module = {
        imports = [ (both server { client.gpu.enable = true; }) ];
        services.xserver.videoDrivers = [ "nvidia" ];
        hardware.nvidia.open = true;
      };
      says = "services.floe.client.gpu.enable: requires the client role";
    };
    servers-for-no-client = {
      module = both server { client.servers = [ "10.0.0.1" ]; };
      says = "services.floe.client.servers: is set, but services.floe.client.enable is not";
    };
    a-jobs-name-that-is-no-files = {
      module = both server { jobs."a/b".group = { }; };
      says = "services.floe.jobs: a/b is not a valid file name";
    };
    a-job-in-a-job = {
      module = both server { jobs.web.job.web = { }; };
      says = "services.floe.jobs: web has a nested job attribute: give only the contents of job.NAME";
    };
    a-job-of-no-known-kind = {
      module = both server { jobs.web = ./cases.txt; };
      says = "services.floe.jobs: web is not a .nix, .hcl, .nomad or .json file";
    };
    a-job-outside-of-the-store = {
      module = both server { jobs.web = "/etc/web.hcl"; };
      says = "services.floe.jobs: web is a quoted path";
    };
    hosts-without-a-bootstrap-secret = {
      module = both server { server.hosts.web = "client"; };
      says = "services.floe.server.hosts: needs services.floe.server.bootstrapSecretFile";
    };
    cluster-jobs-without-a-keyring = {
      module = both server {
        cluster.jobs = { };
        server.keyringKeyFile = lib.mkForce null;
      };
      says = "services.floe.cluster.jobs: needs a keyring";
    };
    a-cluster-job-outside-of-the-store = {
      module = both client { cluster.jobs.web = "/etc/web.hcl"; };
      says = "services.floe.cluster.jobs: web is a quoted path";
    };
    a-secret-for-no-server = {
      module = both client { server.retryJoin = [ "10.0.0.1" ]; };
      says = "services.floe.server.enable: is not set, but other options of services.floe.server are";
    };
  };
}
