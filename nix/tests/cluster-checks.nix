# Cases for mkCluster's checks, which cluster_checks.py runs. One with `says` must fail with that text, and the others must pass.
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
  run =
    {
      says ? null,
      check ? "jobs",
      region ? null,
      system ? "x86_64-linux",
      inventory ? single,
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
      inherit check says;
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
in
builtins.mapAttrs (_: run) {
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
    { pkgs, lib }:
    import ./jobs/shop.nix {
      inherit pkgs lib;
      isPushed = true;
    };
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
