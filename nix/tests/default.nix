# Tests of the modules and of the inventory, by evaluation: what they give, and what they refuse with which words. A failure stops the evaluation.
# What is derived from each is handed on, for the checks that need a machine: the agent itself reads the configurations, systemd the units.
{
  self,
  nixpkgs,
  # Builds the result. It need not come from `nixpkgs`, so no test may use it.
  buildPkgs,
}:
let
  inherit (nixpkgs) lib;
  inherit (buildPkgs.stdenv.hostPlatform) system;
  pkgs = nixpkgs.legacyPackages.${system};
  base = {
    nixpkgs.hostPlatform = system;
    system.stateVersion = "26.05";
    networking.hostName = "here";
    imports = [ ../../hosts/hardware/example.nix ];
  };
  machine =
    module:
    nixpkgs.lib.nixosSystem {
      modules = [
        self.nixosModules.default
        base
        module
      ];
    };
  cases = import ./cases.nix { inherit self lib; };
  inventories = import ./inventories.nix { inherit self lib; };
  jobs = import ./jobs {
    inherit
      self
      lib
      pkgs
      machine
      ;
  };
  switches = import ./switches.nix { inherit lib machine; };
  values =
    import ./hetzner.nix { inherit self nixpkgs; }
    // import ./job-systems.nix { inherit self nixpkgs; }
    // import ./inventory-modules { inherit self nixpkgs; }
    // import ./declared { inherit self nixpkgs; }
    // import ./modular-services.nix { inherit self nixpkgs; }
    // import ./package.nix { inherit self pkgs; }
    // import ./rehearsals.nix { inherit self pkgs; }
    // import ./relink.nix { inherit self pkgs machine; };

  machines = builtins.mapAttrs (_: case: (machine case.module).config) cases.accepted;
  all =
    machines
    // inventories.machines
    // builtins.mapAttrs (_: host: host.config) self.nixosConfigurations;
  configurations = builtins.mapAttrs (_: config: config.services.floe.configuration) all;
  units = builtins.mapAttrs (
    _: config: import ./unit.nix { inherit lib; } config.systemd.services.floe
  ) all;
  jobUnits = builtins.mapAttrs (
    _: config: import ./unit.nix { inherit lib; } config.systemd.services.floe-cluster-jobs
  ) (lib.filterAttrs (_: config: config.systemd.services ? floe-cluster-jobs) all);
  templateJobs =
    assert
      builtins.readFile ../../templates/default/jobs.nix
      == builtins.readFile ../../templates/hetzner/jobs.nix;
    builtins.mapAttrs (name: job: builtins.toJSON { job.${name} = job; }) (
      self.lib.evalJobs {
        inherit pkgs;
        file = ../../templates/default/jobs.nix;
      }
    );
  jobTexts = builtins.foldl' (found: config: found // config.services.floe.jobTexts) templateJobs (
    builtins.attrValues all
  );
  # The arguments with which the unit submits the host's own jobs, without their directory.
  arguments =
    service:
    builtins.filter builtins.isString (
      builtins.split " " (
        builtins.head (builtins.match ".* (job reconcile .* -wait 10m) .*" service.serviceConfig.ExecStart)
      )
    );
  failed = config: map (a: a.message) (builtins.filter (a: !a.assertion) config.assertions);

  # The values of a set that differ from what is expected, each with its name.
  differences =
    path: expected: found:
    builtins.concatMap (
      name:
      let
        at = path ++ [ name ];
        e = expected.${name};
        f = found.${name} or "nothing";
      in
      if builtins.isAttrs e && builtins.isAttrs f then
        differences at e f
      else if e == f || (e == "nothing" && !(found ? ${name})) then
        [ ]
      else
        [ "${builtins.concatStringsSep "." at} is ${builtins.toJSON f} and not ${builtins.toJSON e}" ]
    ) (builtins.attrNames expected);
  contains =
    words: text:
    builtins.match ".*${lib.escapeRegex words}.*" (builtins.replaceStrings [ "\n" ] [ " " ] text)
    != null;
  saysNothingElse = name: words: texts: {
    ok = builtins.length texts == 1 && contains words (builtins.head texts);
    what = "${name}: it should say \"${words}\" and nothing else, and it says: ${builtins.toJSON texts}";
  };

  # Starting such a unit would cancel a stop of the agent, or start it again in the middle of a recovery.
  startsAgent =
    service:
    builtins.any (kind: builtins.elem "floe.service" (service.${kind} or [ ])) [
      "wants"
      "requires"
      "requisite"
      "bindsTo"
      "upholds"
    ];
  agentStarters =
    config:
    builtins.attrNames (lib.filterAttrs (_: startsAgent) config.systemd.services)
    ++ builtins.filter (unit: unit != "multi-user.target") config.systemd.services.floe.wantedBy;

  problems =
    builtins.concatMap (
      name:
      let
        config = machines.${name};
        view = {
          inherit (config.services.floe) configuration;
          inherit (config)
            networking
            users
            hardware
            services
            ;
          stopsBefore = lib.genAttrs config.systemd.services.floe.after (_: true);
          logindTriggers =
            let
              logind = config.systemd.services.systemd-logind or { };
            in
            builtins.length (logind.restartTriggers or [ ] ++ logind.reloadTriggers or [ ]);
          unit = config.systemd.services.floe;
          ingressUnit = config.systemd.services.floe-ingress or { };
          hasNix = builtins.elem config.nix.package config.systemd.services.floe.path;
          hasGit = builtins.any (
            package: lib.hasPrefix "git" (package.name or "")
          ) config.systemd.services.floe.path;
          warnsAbout = map (warning: builtins.head (builtins.split ":" warning)) config.warnings;
          inherit (config) warnings;
        }
        // lib.optionalAttrs (config.systemd.services ? floe-cluster-jobs) {
          jobs = arguments config.systemd.services.floe-cluster-jobs;
        };
      in
      map (m: "${name}: it is refused: ${m}") (failed config)
      ++ map (d: "${name}: ${d}") (differences [ ] cases.accepted.${name}.gives view)
    ) (builtins.attrNames machines)
    ++ builtins.concatMap (
      name:
      let
        result = saysNothingElse name cases.refused.${name}.says (
          failed (machine cases.refused.${name}.module).config
        );
      in
      lib.optional (!result.ok) result.what
    ) (builtins.attrNames cases.refused)
    ++ builtins.concatMap (
      name: map (unit: "${name}: ${unit} would start a stopped agent") (agentStarters all.${name})
    ) (builtins.attrNames all)
    ++ inventories.problems saysNothingElse
    ++ differences [ ] (builtins.mapAttrs (_: case: case.is) values) (
      builtins.mapAttrs (_: case: case.found) values
    )
    ++ jobs.problems
    ++ switches.problems;
in
if problems != [ ] then
  throw "\n${builtins.concatStringsSep "\n" problems}"
else
  buildPkgs.runCommand "floe-module-tests" {
    passthru = {
      inherit
        configurations
        units
        jobUnits
        jobTexts
        ;
      dataDisks = {
        mounts = builtins.mapAttrs (_: mount: {
          inherit (mount) device fsType options;
        }) machines.data-disks.fileSystems;
        units = lib.genAttrs [ "floe" "floe-mounts" ] (
          name: import ./unit.nix { inherit lib; } machines.data-disks.systemd.services.${name}
        );
      };
      scenarios = import ./scenarios.nix { inherit self lib pkgs; };
      count =
        builtins.length (builtins.attrNames cases.accepted)
        + builtins.length (builtins.attrNames cases.refused)
        + inventories.count
        + builtins.length (builtins.attrNames values)
        + jobs.count
        + switches.count;
    };
  } "touch $out"
