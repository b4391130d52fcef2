# The system that a declared job is built for, and the hosts that get its packages.
{ self, nixpkgs }:
let
  inherit (nixpkgs) lib;
  x86 = "x86_64-linux";
  arm = "aarch64-linux";
  hostsWith =
    more:
    {
      db-1.address = "10.0.0.1";
      gpu-1 = {
        address = "10.0.0.2";
        class = "gpu";
      };
      web-1 = {
        address = "10.0.0.3";
        datacenter = "hel1";
      };
    }
    // more;
  # Its name sorts first.
  withArm = host: {
    cax-1 = {
      address = "10.0.0.4";
      role = "client";
      system = arm;
    }
    // host;
  };
  clusterOf =
    more: arguments:
    self.lib.mkCluster (
      {
        inventory = {
          cluster = {
            name = "test";
            datacenter = "fsn1";
            secrets = "files";
            bindWildcardDefaultHostNetwork = false;
          };
          hosts = builtins.mapAttrs (_: host: { role = "both"; } // host) (hostsWith more);
        };
      }
      // arguments
    );
  configsOf =
    more: arguments:
    builtins.mapAttrs (_: host: host.config) (clusterOf more arguments).nixosConfigurations;
  filesOf = more: arguments: (configsOf more arguments).db-1.services.floe.cluster.jobFiles;
  parse = text: (builtins.fromJSON (builtins.unsafeDiscardStringContext text)).job;
  jobOf = more: arguments: (parse (filesOf more arguments)."a.json").a;

  running =
    pkgs:
    lib.recursiveUpdate {
      group.g.task.t = {
        driver = "nix";
        config.command = "${pkgs.hello}/bin/hello";
      };
    };
  declaring = fields: { jobs = { pkgs }: { job.a = running pkgs fields; }; };
  plain = declaring { };
  image.group.g.task.t = {
    driver = "docker";
    config.image = "nginx";
  };
  is = attribute: value: {
    constraint = {
      attribute = "\${${attribute}}";
      inherit value;
    };
  };
  # The system of the job's program, and the values of its constraints.
  describe = job: {
    system =
      builtins.filter
        (system: job.group.g.task.t.config.command == "${nixpkgs.legacyPackages.${system}.hello}/bin/hello")
        [
          x86
          arm
        ];
    constraints = map (constraint: constraint.value) (
      if builtins.isAttrs (job.constraint or [ ]) then [ job.constraint ] else job.constraint or [ ]
    );
  };
  expect = is: found: { inherit is found; };
  builtFor =
    system: constraints: job:
    expect {
      system = [ system ];
      inherit constraints;
    } (describe job);
  unchanged = more: arguments: expect (filesOf { } arguments) (filesOf more arguments);

  dependsOn =
    package: text: builtins.getContext text ? ${builtins.unsafeDiscardStringContext package.drvPath};
  keepers =
    more: arguments:
    builtins.attrNames (
      lib.filterAttrs (
        _: config:
        builtins.any (
          kept: dependsOn nixpkgs.legacyPackages.${x86}.hello (kept.text or "")
        ) config.system.extraDependencies
      ) (configsOf more arguments)
    );
  keptBy = names: fields: expect names (keepers { } (declaring fields));
  everyHost = [
    "db-1"
    "gpu-1"
    "web-1"
  ];
  directoryOf =
    arguments:
    (builtins.fromJSON (
      builtins.unsafeDiscardStringContext
        (configsOf { } arguments).db-1.environment.etc."floe/cluster-jobs.json".text
    )).directory;
in
lib.mapAttrs' (name: lib.nameValuePair "job-systems-${name}") {
  constrained = builtFor x86 [ "amd64" ] (jobOf { } plain);
  named-system = unchanged (withArm { }) (plain // { jobSystem = x86; });
  host-in-another-pool = unchanged (withArm { pool = "arm"; }) plain;
  host-of-another-class = unchanged (withArm { }) (declaring (is "node.class" "gpu"));
  arm-server = unchanged (
    withArm { role = "server"; }
    // {
      cax-2 = {
        address = "10.0.0.5";
        role = "server";
      };
    }
  ) plain;
  image = expect image (jobOf (withArm { }) { jobs.job.a = image; });
  image-beside-packages = expect image (
    jobOf (withArm { }) {
      jobSystem = x86;
      jobs = { pkgs }: {
        job.a = image;
        job.b = running pkgs { };
      };
    }
  );
  system-in-a-string = expect [ "amd64" ] (
    map (constraint: constraint.value)
      (jobOf { } {
        jobs = { system }: {
          job.a = image // {
            meta = { inherit system; };
          };
        };
      }).constraint
  );
  package-of-an-input = builtFor x86 [ "amd64" ] (
    jobOf { } { jobs.job.a = running nixpkgs.legacyPackages.${x86} { }; }
  );
  by-pool = builtFor arm [ "arm64" ] (
    jobOf (withArm { pool = "arm"; }) (declaring {
      node_pool = "arm";
    })
  );
  by-constraint = builtFor arm [ "arm64" ] (
    jobOf (withArm { }) (declaring (is "attr.cpu.arch" "arm64") // { jobSystem = x86; })
  );
  by-task-constraint = builtFor arm [ ] (
    jobOf (withArm { }) (declaring {
      group.g.task.t = is "attr.kernel.arch" "aarch64";
    })
  );
  without-a-client = builtFor x86 [ "none" "amd64" ] (jobOf { } (declaring (is "node.class" "none")));
  # Not even the absence of the other system's package is noticed.
  other-system-is-not-evaluated = builtFor x86 [ "gpu" "amd64" ] (
    jobOf (withArm { }) {
      jobs = { system }: {
        job.a = running { ${x86} = nixpkgs.legacyPackages.${x86}; }.${system} (is "node.class" "gpu");
      };
    }
  );
  short-form = expect [ "$\${attr.cpu.arch}" ] (
    map (constraint: constraint.attribute)
      (jobOf { } {
        jobs = { pkgs }: { a = running pkgs { constraint = lib.mkIf false { }; }; };
      }).constraint
  );
  nix-file = expect [ "amd64" ] (
    map (constraint: constraint.value)
      (parse (filesOf { } { jobs.a = ../../templates/default/jobs.nix; })."a.json").welcome.constraint
  );
  made-job = builtFor x86 [ "amd64" ] (
    jobOf { } {
      jobs = { pkgs }: {
        a = self.lib.mkJob {
          inherit pkgs;
          job.job.a = running pkgs { };
        };
      };
    }
  );
  hcl-file = expect [ "a.hcl" ] (
    builtins.attrNames (filesOf (withArm { }) { jobs.a = ../../examples/stack/1-db.hcl; })
  );
  overlay =
    expect "${nixpkgs.legacyPackages.${x86}.busybox}/bin/hello"
      (jobOf { } (
        plain
        // {
          jobPkgs =
            system: nixpkgs.legacyPackages.${system} // { hello = nixpkgs.legacyPackages.${system}.busybox; };
        }
      )).group.g.task.t.config.command;
  manual =
    expect "${nixpkgs.legacyPackages.${arm}.hello}/bin/hello"
      (parse
        (import ./jobs/mixed.nix {
          floe = self;
          nixpkgs = nixpkgs.legacyPackages.${x86}.path;
        }).nixosConfigurations.one.config.services.floe.cluster.jobFiles."report.json"
      ).report.task.report.config.command;
  rehearsal =
    builtFor x86 [ ]
      (parse
        ((clusterOf (withArm { }) (plain // { jobSystem = arm; })).rehearse { system = x86; })
        .nodes.db-1.services.floe.cluster.jobFiles."a.json"
      ).a;

  kept-by-all = keptBy everyHost { };
  kept-by-system = expect everyHost (keepers (withArm { }) (plain // { jobSystem = x86; }));
  kept-by-class = keptBy [ "gpu-1" ] (is "node.class" "gpu");
  kept-by-name = keptBy [ "db-1" ] { group.g = is "node.unique.name" "db-1"; };
  kept-by-datacenter = keptBy [ "web-1" ] { datacenters = [ "hel*" ]; };
  kept-by-pool = keptBy [ ] { node_pool = "edge"; };
  kept-by-all-pools = keptBy everyHost { node_pool = "all"; };
  kept-by-inequality = keptBy [ "db-1" "web-1" ] (
    lib.recursiveUpdate (is "node.class" "gpu") { constraint.operator = "!="; }
  );
  kept-by-pattern = keptBy [ "gpu-1" ] {
    constraint = {
      attribute = "\${node.unique.name}";
      regexp = "^gpu-.*";
    };
  };
  kept-by-set = keptBy [ "db-1" "web-1" ] {
    constraint = {
      attribute = "\${node.unique.name}";
      set_contains_any = "db-1, web-1";
    };
  };
  kept-despite-other-pattern = keptBy everyHost {
    constraint = {
      attribute = "\${node.unique.name}";
      regexp = "(?i)\\d";
    };
  };
  kept-despite-metadata = keptBy everyHost (is "meta.rack" "r1");
  kept-by-a-module's-class = expect everyHost (
    keepers { } (
      declaring (is "node.class" "big")
      // {
        modules = [ { services.floe.client.nodeClass = lib.mkForce "big"; } ];
      }
    )
  );
  # The directory is the same as that of a job with the same text and no package.
  servers-keep-none = expect (directoryOf plain) (directoryOf {
    jobs.job.a = jobOf { } plain;
  });

  flake-version-selects-nothing = expect (filesOf { } plain) (
    filesOf { } (plain // { flakeVersion = 17; })
  );
}
