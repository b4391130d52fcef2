# An agent configuration with every setting (docs/reference/agent.md). A commented line shows the default or an example.
# Start it with: floe agent -config examples/agent.hcl
# A directory of .hcl and .json files works too: they are merged in name order. Flags override files.

# The agent's state: its identity (secret), the server's log and snapshots, the client's allocations. One agent at a time.
data_dir = "/var/lib/floe"

# name       = "the host's name"
# region     = "global"
# datacenter = "dc1"
# bind_addr  = "127.0.0.1" # where the RPC port listens; the HTTP API stays on loopback
# log_level  = "info"      # error, warn, info, debug, trace
# log_json   = false

# The output of floe server token. Only needed until the machine has joined.
# join_token_file = "/etc/floe/token"
# Instead of a token: the secret that floe cluster secrets created for this host.
# host_secret_file = "/etc/floe/host-secret"

# tls {
#   rpc = true # false: plaintext RPC, allowed on loopback only; the default with -dev

#   # TLS for the HTTP API on addresses.http.
#   http      = true # false: plaintext, which exposes tokens
#   cert_file = ""   # PEM certificate chain; default: a certificate from the cluster's CA
#   key_file  = ""
# }

# Where the HTTP API listens for other machines (docs/guide/access.md); default: loopback only.
# addresses {
#   http       = "0.0.0.0"
#   federation = "0.0.0.0" # for other regions; default: bind_addr
# }

# Access control (docs/guide/access.md). Without it, every API caller has all permissions.
# acl {
#   enabled = true # with -dev, and where tls.rpc is false, the default is false
#   open_bootstrap = false # true: while no management token exists, any caller can create one
# }

# ui {
#   enabled = true
# }

# A log of writes and denied requests.
# audit {
#   enabled       = true
#   path          = "audit/audit.log" # relative to data_dir
#   max_file_size = 100               # MiB
#   max_files     = 10
# }

# telemetry {
#   publish_allocation_metrics = false # true: /v1/metrics shows jobs and allocations without a token
# }

# The address (and port) that other agents use, if it differs from the listening one. This, bind_addr and
# client.advertise_ip may also be a network of which this machine has one address ("10.0.0.0/16"), or an interface ("{{ GetInterfaceIP \"enp7s0\" }}").
# advertise {
#   rpc        = "192.0.2.1"
#   federation = "192.0.2.1" # for other regions
# }

# ports {
#   http       = 4646
#   rpc        = 4647
#   federation = 4648
# }

server {
  enabled = true
  # cluster_name = "" # shown in notifications and in the web UI
  # bootstrap_expect = 1 # number of initial servers, at most 7; with 1, other servers join with tokens
  # bootstrap_secret_file = "" # shared by the initial servers: floe server bootstrap-secret
  # ingress_nodes = [] # the clients that may be ingress nodes, such as ["edge-1"]
  # hosts = {} # may join with their host secrets, such as { web-1 = "client" }

  # Other regions (docs/guide/regions.md). Each peer declares this region too, with the same secret.
  # authoritative_region = "global"
  # federation {
  #   peer "hel" {
  #     addresses   = ["198.51.100.1"]
  #     secret_file = "/etc/floe/hel.secret"
  #   }
  # }

  # Other servers, as host or host:port. Used to join, and after address changes.
  # retry_join = ["192.0.2.1", "192.0.2.2:4647"]
  # server_join {
  #   retry_join = [] # merged with the list above
  # }

  # num_schedulers          = 2     # workers; the default is the number of cores
  # raft_multiplier         = 1     # scales Raft timeouts, 1 to 10; raise it for slow networks or machines
  # min_heartbeat_ttl       = "4s" # grows with the number of nodes
  # heartbeat_grace         = "5s" # extra time before a silent node is marked down
  # restart_grace           = "2m" # extra time for a node whose agent stopped cleanly with tasks running
  # eval_gc_threshold       = "1h"  # how long terminal objects are kept
  # batch_eval_gc_threshold = "24h"
  # job_gc_threshold        = "4h"
  # node_gc_threshold       = "24h"
  # deployment_gc_threshold = "1h"
  # How long the last failed allocations of each group keep their events and logs. Off by default if one of the first three above is set.
  # failed_alloc_gc_threshold = "168h"
  # upload_gc_threshold       = "168h" # how long an unused pushed image is kept

  # root_key_rotation_threshold = "720h" # how long a root key is active; the next is prepublished at half that time
  # oidc_issuer = "https://floe.example.com" # the iss claim of workload identities; enables OIDC discovery
  # root_key_gc_threshold       = "1h"   # how long an unused inactive key is kept
}

# Automatic promotion and removal of servers.
# autopilot {
#   server_stabilization_time = "10s"   # how long a new server must be healthy before it votes
#   last_contact_threshold    = "200ms" # a server that is silent for longer is unhealthy
#   max_trailing_logs         = 250     # a server that lags by more entries is unhealthy
#   cleanup_dead_servers      = true    # remove dead servers
#   dead_server_timeout       = "24h"   # how long a server must be silent to be dead; it is added again if it returns
#   min_quorum                = 0       # removing dead servers leaves at least this many voters
# }

# The leader saves and verifies a snapshot at each interval, and deletes the oldest (docs/reference/snapshots.md).
# snapshot {
#   interval = "1h"
#   retain   = 30     # how many are kept
#   prefix   = "floe" # file name prefix
#   local_storage {
#     path = "/var/backups/floe" # on every server, or a shared directory
#   }
#   # An S3-compatible bucket. It can be combined with local storage.
#   aws_storage {
#     s3_bucket           = "my-backups"
#     s3_region           = "fsn1"
#     s3_endpoint         = "https://fsn1.your-objectstorage.com" # default: Amazon's endpoint for the region
#     s3_key_prefix       = "floe/prod" # object key prefix
#     s3_force_path_style = true # https://store/bucket/... in place of https://bucket.store/...; absent: true with an endpoint or a bucket name with dots

#     # Credentials: two files, or one AWS credentials file. A name without / refers to $CREDENTIALS_DIRECTORY.
#     access_key_id_file     = "/etc/floe/s3-key-id"
#     secret_access_key_file = "/etc/floe/s3-key"
#     credentials_file       = "" # [default], aws_access_key_id = ..., aws_secret_access_key = ...
#     sse_customer_key_file  = "" # 32 bytes, raw or base64, with which the store encrypts snapshots (SSE-C)
#     ca_cert                = "" # PEM; default: the system's CAs
#   }
# }

# The leader evaluates the scaling policies of jobs (docs/guide/scaling.md).
# autoscaler {
#   enabled = true # set false on all servers to use an external autoscaler
#   prometheus {
#     address    = "https://prometheus.example:9090" # for checks whose source is prometheus
#     token_file = "" # with its bearer token, read at every call; mode 0640 or less
#     ca_file    = "" # PEM; default: the system's CAs
#     cert_file       = "" # client certificate (PEM), for mutual TLS
#     key_file        = "" # its private key; mode 0640 or less
#     tls_server_name = "" # the name in the server's certificate; default: the host of address
#     username        = "" # Basic authentication, in place of token_file
#     password_file   = ""
#   }
#   # For the policies of node pools (docs/guide/scaling.md).
#   hcloud {
#     address    = "https://api.hetzner.cloud/v1"
#     token_file = "/run/secrets/hcloud"
#     ca_file    = ""
#   }
#   scaling "workers" {
#     min = 0
#     max = 5
#     policy {
#       check "placements" {
#         query = "nodes-needed"
#         strategy "pass-through" {
#         }
#       }
#       target "exec" {
#         command = "/usr/local/bin/machines"
#       }
#     }
#   }
# }

# The restic repository for volumes and the cluster's state, on servers and clients (docs/reference/backups.md).
# backup {
#   repository       = "sftp://backup@store.example.com:23/floe" # or a directory, s3:https://... or rest:https://...
#   password_file    = "/run/keys/restic-password"
#   ssh_key_file     = "/run/keys/restic-ssh-key"
#   known_hosts_file = "/etc/floe/backup-known-hosts"
#   # For S3 and rest-server, these replace the two SSH files:
#   #   environment_file has the credentials, and
#   #   ca_file a private CA.
#
#   # The store for the write-ahead logs of databases with backup.archive (docs/reference/failover.md).
#   archive {
#     repository       = "s3:https://s3.example.com/archives" # or a directory or sftp://...
#     password_file    = "/run/keys/archive-password"
#     environment_file = "/run/keys/archive-credentials"
#   }
# }

# Messages about problems, from the leader (docs/guide/monitoring.md).
# notifications {
#   delay = "30s"
#   ui_url = "https://floe.example.com:4646"
#   webhook "chat" {
#     format   = "slack" # or json, ntfy
#     url_file = "/run/keys/slack-url"
#   }
#   email "ops" {
#     host = "smtp.example.com"
#     from = "floe@example.com"
#     to   = ["ops@example.com"]
#   }
#   heartbeat {
#     url_file = "/run/keys/heartbeat-url"
#   }
# }

# One public address for the ingress nodes (docs/guide/ingress.md).
# floating_ip {
#   id      = 42
#   address = "203.0.113.80"
#   servers = { web-1 = 4711, web-2 = 4712 } # Hetzner's server IDs, by node name
#   hcloud {
#     address    = "https://api.hetzner.cloud/v1"
#     token_file = "/run/secrets/hcloud"
#     ca_file    = ""
#   }
# }

# Key-encryption keys encrypt the root keys in the Raft log and in snapshots (docs/guide/keys.md).
# Every server needs one that decrypts what the others wrote. Keep it outside data_dir.
# A key with active set to false only decrypts.
# keyring "file" {
#   active = true
#   path   = "/run/keys/floe-kek" # 32 random bytes, mode 0600: floe server keyring-key -out FILE
# }
# keyring "credential" {
#   name = "floe-kek" # a systemd credential (LoadCredential, LoadCredentialEncrypted)
# }
# keyring "age" {
#   recipients    = ["age1..."]     # X25519 keys from age-keygen; add an offline one for recovery
#   identity_file = "/run/keys/age" # without it, this server can only encrypt
# }
# keyring "transit" {
#   address    = "https://vault:8200" # Vault or OpenBao
#   key_name   = "floe"
#   mount_path = "transit"
#   token_file = "/run/keys/vault-token" # read at every call
#   namespace  = ""
#   ca_cert    = ""                      # PEM; default: the system's CAs
#   cert_file       = "" # client certificate (PEM), for mutual TLS
#   key_file        = "" # its private key; mode 0640 or less
#   tls_server_name = "" # the name in the server's certificate; default: the host of address
# }

# External stores for templates, on clients (docs/guide/variables.md).
# vault {
#   enabled       = true
#   address       = "https://vault:8200"   # Vault or OpenBao
#   jwt_auth_backend_path = "jwt-nomad"    # where tasks with a vault block log in
#   create_from_role      = ""             # their role, unless they name one
#   default_identity {
#     aud          = ["vault.io"] # servers use this block
#     ttl          = "1h"
#     env          = false
#     file         = false
#     extra_claims = {}
#   }
#   token_file    = "/run/keys/vault-token" # for tasks without a vault block; mode 0640 or less
#   namespace     = ""
#   ca_file       = ""                      # PEM; default: the system's CAs
#   cert_file       = "" # client certificate (PEM), for mutual TLS
#   key_file        = "" # its private key; mode 0640 or less
#   tls_server_name = "" # the name in the server's certificate; default: the host of address
#   paths         = ["secret/data/{{namespace}}/{{job}}"] # path prefixes that a job may read
#   poll_interval = "30s"                   # time between reads of a value
# }
# consul {
#   address       = "http://127.0.0.1:8500"
#   token_file    = "/run/keys/consul-token"
#   ca_file       = ""
#   cert_file       = "" # client certificate (PEM), for mutual TLS
#   key_file        = "" # its private key; mode 0640 or less
#   tls_server_name = "" # the name in the server's certificate; default: the host of address
#   paths         = ["{{namespace}}/{{job}}"]
#   poll_interval = "30s"
# }

client {
  enabled = true
  # servers    = ["127.0.0.1:4647"] # some of the servers, host or host:port; for an agent without the server part
  # node_class = ""
  # node_pool  = "default"
  # cdi_spec_dirs = ["/etc/cdi", "/var/run/cdi"] # CDI device specifications; later directories win
  # raw_exec   = false # allow tasks without a container, with the agent's privileges
  # allow_caps = ["chown", "kill"] # what exec, java and nix tasks may add; default: Nomad's list
  # allow_32_bit = false # let containers run 32-bit x86 programs
  # host_namespaces = false # tasks that see this node's processes, or have its users (pid_mode, ipc_mode, uts_mode, userns = "host")

  # meta {
  #   rack = "r1" # jobs see it as ${meta.rack}
  # }

  # Named addresses on which jobs can publish ports (docs/guide/networking.md).
  # host_network "public" {
  #   cidr           = "203.0.113.0/24"
  #   interface      = "eth0"
  #   reserved_ports = "22"
  # }
  # bind_wildcard_default_host_network = true # map other ports on all addresses; any host_network block turns this off

  # Directories that jobs can mount by name (docs/guide/volumes.md).
  # host_volume "data" {
  #   path      = "/srv/data" # absolute, without symbolic links
  #   read_only = false       # true: no job may write it
  #   shared    = false       # true: other nodes have the same data; detected for network file systems
  # }
  # External task drivers (docs/reference/external-drivers.md).
  # driver "plain" {
  #   socket = "/run/floe-plain/driver.sock"
  # }

  # Directories for dynamic host volumes and their plugins.
  # host_volumes_dir       = "/var/lib/floe/host_volumes"
  # host_volume_plugin_dir = "/var/lib/floe/host_volume_plugins"

  # Drain the node before the machine shuts down (docs/guide/maintenance.md); off by default.
  # drain_on_shutdown {
  #   deadline           = "10m"
  #   force              = false
  #   ignore_system_jobs = false
  # }

  # Forward task logs (docs/guide/monitoring.md). Each destination may have labels.
  # log_forward "journal" {
  #   type = "journald"
  #   labels {
  #     site = "berlin"
  #   }
  # }
  # log_forward "archive" {
  #   type          = "file"
  #   path          = "/var/log/floe-tasks.json"
  #   max_files     = 5
  #   max_file_size = 100 # MB
  # }
  # log_forward "central" {
  #   type          = "loki" # or otlp
  #   address       = "https://logs.example"
  #   token_file    = "" # a file with a token, mode 0640 or less, read for each request
  #   username      = "me" # or a user
  #   password_file = "/run/secrets/loki" # and a file with the password
  #   ca_cert       = "" # PEM; default: the system's CAs
  #   batch_size    = "1MiB"
  #   batch_wait    = "1s" # how long to collect lines for a batch
  #   headers {
  #     X-Scope-OrgID = "me"
  #   }
  # }

  # The node's resources; detected by default.
  # cpu_total_compute = 8000 # MHz
  # memory_total_mb   = 16384
  # disk_total_mb     = 100000

  # Resources that are withheld from jobs.
  # reserved {
  #   cpu            = 500 # MHz
  #   cores          = "0-1" # no task runs on these cores
  #   memory         = 512 # MiB
  #   disk           = 1024 # MiB
  #   reserved_ports = "22,80,8500-8600"
  # }

  # min_dynamic_port            = 20000
  # max_dynamic_port            = 32000
  # advertise_ip                = "192.0.2.1" # absent: the address of the default route
  # bridge_network_name         = "floe" # the nftables table has the same name
  # bridge_network_subnet       = "172.26.64.0/20"
  # bridge_network_mtu, such as 1400, replaces the default: the smallest MTU of the node's links, at most 1500
  # bridge_network_hairpin_mode = true # an allocation reaches itself through its own port
  # bridge_network_subnet_ipv6  = "" # such as fd00:26::/64, for a dual-stack bridge
  # ipv6_defaults               = true # an IPv6 address makes the bridge dual-stack
  # reported_version, such as "0.1.0", replaces the value of ${attr.nomad.version}
  # bridge_network_isolate_namespaces = false # drop direct traffic between allocations of different namespaces
  # cni_path                    = "/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni"
  # cni_config_dir              = "/opt/cni/config"
  # netns_dir                   = "/run/floe/netns"
  # cgroup_parent               = "floe.slice"

  # gc_max_allocs = 1000 # finished allocations that keep their directories; by default there is no limit
  # gc_disk_usage_threshold = 80 # percent; above it, directories of terminal allocations are deleted

  # max_kill_timeout = "30s" # upper bound for a task's kill_timeout

  # Host paths that exec tasks see read-only; default: programs, libraries and a few files in /etc.
  # chroot_env = {
  #   "/usr" = "/usr"
  # }

  # Artifact downloads: docs/guide/host-programs.md.
  # artifact {
  #   http_read_timeout              = "30m"
  #   http_max_size                  = "100GB"
  #   s3_timeout                     = "30m"
  #   git_timeout                    = "30m"
  #   decompression_file_count_limit = 4096 # 0: none
  #   decompression_size_limit       = "100GB"
  #   file_folders                   = [] # directories from which jobs may fetch files
  # }

  # Nix packages: docs/guide/nix-jobs.md.
  # nix {
  #   trust_nodes = false # accept packages from other nodes without a trusted signature
  # }

  # Service names for tasks: docs/guide/services.md.
  # dns {
  #   enabled        = true
  #   upstreams      = [] # by default those in /etc/resolv.conf
  #   host_address   = "" # a loopback address for the host's resolver, such as 127.0.0.153
  #   consul_address = "" # where unknown .consul names go; 127.0.0.1:8600 with a consul block
  # }

  # The catalog on Consul's port, for this machine and its tasks: docs/guide/from-nomad.md.
  # consul_api {
  #   enabled        = false
  #   port           = 8500
  #   all_namespaces = false
  # }

  # allow_drivers = [] # if not empty, the node offers only these drivers
  # deny_drivers  = []

  # service_subnet = "" # for service addresses; 240.0.0.0/12 with the default bridge subnet

  # HTTPS for services with hostnames, through a Caddy on this node: docs/guide/ingress.md.
  # ingress {
  #   directory      = "/var/lib/floe-ingress" # Caddy's working directory
  #   http_port      = 80
  #   https_port     = 443
  #   email          = ""
  #   acme_directory = "" # Let's Encrypt
  #   acme_ca_file   = ""
  #   renew_interval = "10m"
  #   request_log    = true # false keeps no paths and clients
  #   count_requests  = true
  #   probe_instances = true
  #   error_pages     = true
  #   reserve_ports  = true # false if Caddy runs as a job
  #
  #   trusted_proxies = []
  #   proxy_protocol  = []
  #   spool_directory = ""
  #   dns_provider    = { name = "hetzner", api_token = "{file./run/secrets/dns-token}" } # for DNS challenges
  # }

  # Container images: docs/guide/images.md.
  # images {
  #   gc_delay   = "1h"           # how long unused images are kept
  #   max_mb     = 20480          # total unpacked size
  #   sources    = ["/nix/store"] # directories that oci: and docker-archive: may name
  #   host_paths = false          # whether volumes, mounts and devices may name paths of the host
  #   privileged = false          # allow privileged containers
  #   allow_caps       = ["chown", "kill"] # what image tasks may have; default: Nomad's list
  #   allow_runtimes   = []    # "nvidia" lets tasks use GPUs without reserving them
  #   allow_unconfined = false # allow seccomp=unconfined in security_opt
  #   allow_network_volumes = false # let jobs mount NFS and CIFS shares
  #   allow_low_ports  = false # let images in the node's network bind undeclared ports below 1024
  #   allow_setuid     = false # let sudo and other setuid programs work in images
  #   auth_config      = ""    # a Docker config.json with credentials or helpers
  #   auth_helper      = ""    # a credential helper for all other registries
  #   registry "docker.io" {
  #     mirrors       = [] # https://host[:port][/prefix], asked first
  #     insecure      = false # plain HTTP; for trusted networks only
  #     ca_cert       = "" # PEM; default: the system's CAs
  #     username      = ""
  #     password_file = ""
  #   }
  # }
}

# plugin "raw_exec" {
#   config {
#     enabled = false # the same as client.raw_exec
#   }
# }
