# Cases for mkCluster's checks, which cluster_checks.py runs. One with `says` must fail with that text, and the others must pass. One that is
# `silent` must print nothing.
let
  inherit (import ./stubbed.nix) self lib pkgs;
  single = {
    cluster = {
      name = "test";
      secrets = "files";
    };
    hosts.one = {
      address = "192.0.2.1";
      role = "both";
    };
  };
  # With what the examples' jobs need.
  equipped = lib.recursiveUpdate single {
    cluster.hostNetworks.public.defaultRoute = true;
    cluster.backup.repository = "s3:https://s3.example.com/b";
    hosts.one.ingress = true;
  };
  run =
    {
      says ? null,
      silent ? false,
      check ? "jobs",
      region ? null,
      system ? "x86_64-linux",
      inventory ? equipped,
      jobs ? null,
      floe ? { },
    }:
    let
      cluster = self.lib.mkCluster {
        inherit inventory jobs;
        modules = [ (args: { services.floe = if builtins.isFunction floe then floe args else floe; }) ];
      };
      built = cluster.checks.${system}.${if region == null then check else "${check}-${region}"};
    in
    assert built.system == system;
    {
      inherit
        check
        says
        silent
        ;
      files = builtins.mapAttrs (_: file: file.text or (builtins.readFile file.source)) built.files;
    };

  job = lib.recursiveUpdate {
    group.g.task.t = {
      driver = "docker";
      config.image = "images.floe/app:1";
    };
  };
  serving =
    port:
    job {
      group.g.network.port.http = { };
      group.g.service = {
        inherit port;
        name = "web-\${JOB}";
        hostnames = [ "a.example.com" ];
      };
    };
  site = serving "http";
  after = name: { depends_on.job = name; };
  batch = job { type = "batch"; };
  reading = app: {
    group.g.task.t.secret.${app} = {
      provider = "nomad";
      path = "nomad/apps/${app}";
    };
  };
  inTeam.a = job { namespace = "team"; };
  signed.jobs.a = job {
    group.g.task.t.identity = {
      name = "other";
      aud = [ "other" ];
      env = true;
    };
  };
  template = ../../templates/default/jobs.nix;
  apps = [
    ./jobs/shop.nix
    ./jobs/notes.nix
  ];

  # A flake with three hosts, and these changes to its inventory.
  acme = changes: jobs: {
    inherit jobs;
    inventory = lib.recursiveUpdate {
      cluster = single.cluster // {
        datacenter = "fsn1";
        hostNetworks.public.defaultRoute = true;
      };
      hosts = builtins.mapAttrs (_: host: host // { role = "both"; }) {
        db-1 = {
          address = "192.0.2.1";
          modules = [ { services.floe.client.hostVolumes.pgdata.path = "/srv/pg"; } ];
        };
        gpu-1 = {
          address = "192.0.2.2";
          class = "gpu";
        };
        web-1.address = "192.0.2.3";
      };
    } changes;
  };
  mistake = says: fields: acme { } { a = job fields; } // { inherit says; };
  correct = changes: fields: acme changes { a = job fields; } // { silent = true; };
  withObjects = says: objects: acme { cluster = { inherit objects; }; } { } // { inherit says; };
  onClass = value: {
    constraint = {
      attribute = "$\${node.class}";
      inherit value;
    };
  };
  mounting = source: {
    group.g.volume.data = {
      inherit source;
      type = "host";
    };
  };
  pinnedPort = job (onClass "gpu" // { group.g.network.port.http.static = 9000; });
  withPassword = lib.recursiveUpdate (reading "a") {
    group.g.task.t.env.P = "$\${secret.a.PASSWORD}";
  };
  withGpu.group.g.task.t.resources.device."nvidia/gpu".count = 1;
  writerOf =
    app:
    job (
      lib.recursiveUpdate (mounting "shared") {
        inherit app;
        group.g.task.t.volume_mount = {
          volume = "data";
          destination = "/data";
        };
      }
    );
  backedUp = lib.recursiveUpdate (mounting "pgdata") { group.g.backup.schedule = "@daily"; };
in
builtins.mapAttrs (_: run) {
  new-template = acme { } template // {
    silent = true;
  };
  datacenter = mistake ''there is no datacenter "dc1"; the inventory has: fsn1'' {
    datacenters = [ "dc1" ];
  };
  class = mistake ''did you mean "gpu"?'' (onClass "gpus");
  pool = mistake ''no host in the node pool "gpu"'' { node_pool = "gpu"; };
  volume = mistake ''did you mean "pgdata"?'' (mounting "pg-data");
  volume-elsewhere = mistake ''missing host volume "pgdata"'' (onClass "gpu" // mounting "pgdata");
  network = mistake ''did you mean "public"?'' { group.g.network.port.http.host_network = "pubilc"; };
  driver = mistake ''did you mean "docker"?'' { group.g.task.t.driver = "dockr"; };
  raw-exec =
    acme { } {
      a.group.g.task.t = {
        driver = "raw_exec";
        config.command = "/bin/true";
      };
    }
    // {
      says = "no host with the driver";
    };
  device = mistake "nvidia/gpu" withGpu;
  dependency = mistake ''there is no job "migration"'' (after "migration");
  copies = mistake "has room for only 3" {
    group.g.count = 4;
    group.g.network.port.http.static = 9001;
  };
  one-port =
    acme { } {
      first = pinnedPort;
      second = pinnedPort;
    }
    // {
      says = ''job "second": group "g" cannot be placed'';
    };
  no-ingress = mistake "no host serves a.example.com" site;
  no-repository = mistake "set cluster.backup" backedUp;
  undeclared-key = mistake ''there is no declared key "PASSWORD"'' withPassword;
  file-is-named = acme { } ./jobs/shop.nix // {
    says = ''shop.nix: job "'';
  };
  mac-mistake = mistake "pg-data" (mounting "pg-data") // {
    system = "aarch64-darwin";
    check = "job-files";
  };
  dockerfile = {
    jobs.a.group.g.task.t = {
      driver = "docker";
      config.build.context = ".";
    };
    says = "cannot use build: name an image from floe image push, or build one with dockerTools";
  };

  # No key is declared: the files' own are generated.
  list-of-apps =
    acme {
      hosts.web-1.ingress = true;
      cluster.backup.repository = "s3:https://s3.example.com/b";
    } apps
    // {
      silent = true;
    };
  list-of-apps-without-ingress = acme { } apps // {
    says = ''job "web" in namespace shop: no host serves shop.example.com'';
  };

  with-ingress = correct { hosts.web-1.ingress = true; } site;
  must-survive =
    acme {
      hosts.web-1.ingress = true;
      cluster.survive = [ "a" ];
    } { a = site; }
    // {
      says = "it stops if web-1 dies, because it is the only ingress node";
    };
  unknown-survivor = acme { cluster.survive = [ "shop" ]; } { a = job { }; } // {
    says = ''cluster.survive: there is no declared app or job with a host name called "shop"'';
  };
  with-gpu = correct { hosts.gpu-1.gpu = true; } withGpu;
  with-repository = correct { cluster.backup.repository = "s3:https://s3.example.com/b"; } backedUp;
  with-declared-key = correct {
    cluster.variables."nomad/apps/a".PASSWORD.generate = true;
  } withPassword;
  with-assumed-variable = correct { cluster.assume.variables = [ "nomad/apps/a" ]; } withPassword;
  with-assumed-job = correct { cluster.assume.jobs = [ "db" ]; } (after "db");
  with-assumed-volume = correct { cluster.assume.hosts.web-1.volumes = [ "own" ]; } (mounting "own");
  with-assumed-namespace = correct { cluster.assume.namespaces = [ "team" ]; } {
    namespace = "team";
  };
  unchecked = correct { cluster.assume.unchecked = [ "a" ]; } (mounting "own");
  with-objects = correct {
    cluster.objects = {
      namespaces.team = { };
      volumes."own@team".host = "web-1";
      policies.read.rules.node.policy = "read";
      roles.staff.policies = [ "read" ];
    };
  } (mounting "own" // { namespace = "team"; });
  with-autoscaled-pool =
    correct
      {
        cluster.privateNetwork = "192.0.2.0/24";
        pools.burst = {
          max = 5;
          serverTypes = [ "cx33" ];
          locations = [ "fsn1" ];
          network = 1;
        };
      }
      {
        node_pool = "burst";
        group.g.count = 5;
        group.g.network.port.http.static = 9001;
      };
  manual = {
    inventory = ./declared/hosts.nix;
    silent = true;
    jobs = {
      app = "shop";
      job.web = job (mounting "uploads");
    };
  };
  policy-does-not-parse = withObjects "policy p: " { policies.p.rules = "namespace {"; };
  role-without-its-policy = withObjects "role r: " { roles.r.policies = [ "absent" ]; };
  namespace-twice = withObjects "remove one" { namespaces.team = { }; } // {
    floe.namespaces.team = { };
  };

  no-jobs = { };
  template.jobs = template;
  arm-operator = {
    system = "aarch64-linux";
    jobs = template;
  };
  mac = {
    system = "aarch64-darwin";
    check = "job-files";
    jobs = template;
  };
  mac-typo = {
    system = "x86_64-darwin";
    check = "job-files";
    jobs.a = serving "htp";
    says = "htp";
  };
  app.jobs = {
    m = batch;
    a = lib.recursiveUpdate site (after "m" // reading "shop");
  };
  guide-app-with-a-built-image.jobs = ./jobs/shop.nix;
  guide-app-with-a-pushed-image.jobs =
    { pkgs }:
    import ./jobs/shop.nix {
      inherit pkgs;
      isPushed = true;
    };
  files.floe.client.hostVolumes.db.path = "/srv/db";
  files.floe.jobs = {
    db = ../../examples/stack/1-db.hcl;
    made = self.lib.mkJob {
      inherit pkgs;
      job = template;
    };
  };
  shared-jobs = {
    inventory = ../../hosts/trio.nix;
    floe.csi.hetzner.enable = true;
  };
  without-acls = {
    jobs.a = site;
    floe.acl.enable = false;
  };
  typo = {
    jobs.a = serving "htp";
    says = "htp";
  };
  typo-on-a-host = {
    floe.jobs.a = serving "htp";
    says = "htp";
  };
  two-owners = {
    jobs.a = site;
    floe.jobs.a = site;
    says = "refused";
  };
  cycle = {
    jobs = {
      a = job (after "b");
      b = job (after "a");
    };
    says = "forms a cycle";
  };
  later-job-lacks-the-group = {
    jobs = {
      a = job {
        depends_on = {
          job = "b";
          group = "absent";
        };
      };
      b = site;
    };
    says = "absent";
  };
  host-name-of-two-apps = {
    floe.namespaces.team = { };
    jobs = {
      m = batch;
      n = batch // {
        namespace = "team";
      };
      a = site // after "m";
      b = site // after "n" // { namespace = "team"; };
    };
    says = "a.example.com";
  };
  volume-of-two-apps-by-consent = {
    floe.client.hostVolumes.shared.path = "/srv/shared";
    floe.jobs.a = writerOf "first";
    jobs.b = writerOf "second" // {
      meta."floe.take-over" = "first";
    };
  };
  secret-of-another-app = {
    jobs.shop = job (lib.recursiveUpdate (reading "shop") (reading "blog"));
    says = "nomad/apps/blog";
  };
  other-region = {
    jobs.a = job { region = "moon"; };
    says = "moon";
  };
  undeclared-namespace = {
    jobs = inTeam;
    says = "team";
  };
  namespace-and-pool = {
    jobs = inTeam;
    floe.namespaces.team = { };
    floe.nodePools.edge = { };
  };
  forbidden-driver = {
    jobs = inTeam;
    floe.namespaces.team.capabilities.disabled_task_drivers = [ "docker" ];
    says = "docker";
  };
  replicated-namespace = {
    inventory = ../../hosts/regions/hosts.nix;
    region = "hel";
    jobs = inTeam;
    floe = { region, ... }: lib.optionalAttrs (region == "fsn") { namespaces.team = { }; };
  };
  namespace-of-another-flake = {
    inventory = lib.recursiveUpdate single {
      cluster.region = "hel";
      cluster.federation = {
        authoritativeRegion = "fsn";
        peers.fsn.addresses = [ "192.0.2.9" ];
      };
    };
    jobs = inTeam;
  };
  identity.floe = signed;
  identity-without-keyring = {
    inventory = ../../hosts/single.nix;
    floe = signed;
    says = "need a root key";
  };
  agents = {
    check = "agents";
    inventory = ../../hosts/hetzner.nix;
  };
  agent-typo = {
    check = "agents";
    floe.settings.client.gc_max_alocs = 1;
    says = "gc_max_alocs";
  };
}
