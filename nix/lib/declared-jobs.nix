# mkCluster's `jobs` for one region. They are evaluated here and not by each host, so that all hosts declare the same ones.
{
  lib,
  # As mkCluster takes them.
  jobs,
  jobSystem,
  jobPkgs,
  specialArgs,
  # The region, as regions.nix gives it. A rehearsal adds `onlySystem`, which replaces the system of every job.
  found,
}:
let
  inherit (builtins)
    attrNames
    attrValues
    filter
    head
    mapAttrs
    ;
  admission = import ./admission.nix { inherit lib; };
  inherit (admission) architectures;
  inherit (import ./jobs { inherit lib; }) read;
  list = builtins.concatStringsSep " and ";
  unique = names: attrNames (lib.genAttrs names (_: null));

  machineOf = label: given: {
    inherit label;
    inherit (given) system datacenter;
    class = toString given.class;
  };
  clients =
    map (
      host:
      machineOf host.name host
      // {
        inherit (host) name;
        pool = if host.pool == null then "default" else host.pool;
      }
    ) (filter (host: host.isClient) (attrValues found.hosts))
    ++ map (pool: machineOf "pool-${pool.name}" pool // { pool = pool.name; }) (attrValues found.pools);
  clientsOf = system: filter (client: client.system == system) clients;
  clientSystems = unique (map (client: client.system) clients);

  # The system of the jobs that do not depend on one.
  baseSystem =
    let
      hosts = attrValues found.hosts;
    in
    if jobSystem != null && !(builtins.isString jobSystem && architectures ? ${jobSystem}) then
      throw "mkCluster: jobSystem must be \"x86_64-linux\" or \"aarch64-linux\""
    else
      found.onlySystem or (
        if jobSystem != null then jobSystem else (head (filter (host: host.isClient) hosts ++ hosts)).system
      );
  systems = unique ([ baseSystem ] ++ attrNames architectures ++ clientSystems);

  pkgsFor =
    system:
    let
      pkgs = if builtins.isFunction jobPkgs then jobPkgs system else null;
    in
    if pkgs.stdenv.hostPlatform.system or null == system then
      pkgs
    else
      throw "mkCluster: jobPkgs must be a function that returns the packages of the system that it is given, such as system: import nixpkgs { inherit system; config.allowUnfree = true; }";
  argumentsOf = system: pkgs: { inherit system; } // specialArgs // { inherit lib pkgs; };

  # The file with these arguments. `declared` is the value of services.floe.cluster.jobs, and each of `entries` describes one of its attributes:
  #   selectors  its jobs by name, of which admission.nix can read the fields without evaluating any package
  #   contents   the file that a server submits, or null if Nix cannot read its jobs
  #   value      the attribute itself
  evaluate =
    args:
    let
      file = read {
        inherit args;
        file = jobs;
      };
      # Resolves mkIf and its relatives, as the NixOS option would.
      byName =
        (lib.evalModules {
          modules = [
            {
              options.jobs = lib.mkOption {
                type = with lib.types; attrsOf (either path (attrsOf anything));
              };
            }
            { config.jobs = file.byName; }
          ];
        }).config.jobs;
      entry =
        name: value:
        let
          nested = read {
            file = value;
            # As in modules/job-files.nix.
            args = removeAttrs args (lib.optional (named.system or false && !(named ? pkgs)) "system");
          };
          named = lib.optionalAttrs (builtins.isFunction (import value)) (
            builtins.functionArgs (import value)
          );
        in
        if builtins.isAttrs value && value.type or "" != "derivation" then
          {
            isInline = true;
            selectors.${name} = value;
            contents.job.${name} = admission.requirePlain name value;
          }
        else if value ? contents then
          {
            inherit (value) contents;
            selectors = value.contents.job;
          }
        else if builtins.isPath value && lib.hasSuffix ".nix" (toString value) && !nested.isApiFormat then
          {
            selectors = nested.merged;
            contents = {
              literal = true;
              job = nested.jobs;
            };
          }
        else
          {
            selectors.${name} = { };
            contents = null;
          };
      literal = mapAttrs (_: job: job // { literal = true; }) file.jobs;
    in
    # Jobs by name may be files, and their strings are HCL templates.
    if file.byName != null then
      {
        declared = file.byName;
        entries = mapAttrs (name: value: entry name value // { inherit value; }) byName;
      }
    else
      {
        declared = literal;
        entries = mapAttrs (name: job: {
          isInline = true;
          selectors.${name} = job;
          contents.job.${name} = literal.${name};
          value = literal.${name};
        }) file.merged;
      };
  packages = lib.genAttrs systems pkgsFor;
  arguments = mapAttrs argumentsOf packages;
  evaluated = mapAttrs (_: evaluate) arguments;
  base = evaluated.${baseSystem};
  withoutSystem = evaluate (argumentsOf (throw "no system") (throw "no packages"));

  # Whether a job reads `pkgs` or `system`, or has a package from elsewhere.
  isBound =
    name: id:
    let
      inherit (withoutSystem.entries.${name}) contents value;
      text =
        if contents != null then
          builtins.toJSON contents.job.${id}
        else if builtins.isPath value then
          ""
        else
          "${value}";
      hasPackage = builtins.any (path: path ? outputs) (attrValues (builtins.getContext text));
      probe = builtins.tryEval (!(withoutSystem.entries.${name}.selectors or { } ? ${id}) || hasPackage);
    in
    !probe.success || probe.value;

  # The system of a job that needs one.
  systemOf =
    name: id:
    let
      fits =
        machinesOf: system:
        let
          selectors = evaluated.${system}.entries.${name}.selectors or { };
        in
        selectors ? ${id} && admission.fits (machinesOf system) selectors.${id};
      isAllowed = fits (system: [ { inherit system; } ]);
      # A job that no client admits still gets a system, so that the check of the placements can give the reason.
      candidates = filter (found: found != [ ]) [
        (filter (fits clientsOf) clientSystems)
        (filter isAllowed clientSystems)
        (filter isAllowed systems)
      ];
      describe =
        system: "${system} (${lib.concatMapStringsSep ", " (client: client.label) (admitting system)})";
      admitting =
        system:
        let
          job = evaluated.${system}.entries.${name}.selectors.${id};
          own = filter (client: admission.admits client job) (clientsOf system);
        in
        if own == [ ] then clientsOf system else own;
    in
    if (jobSystem != null || clients == [ ]) && isAllowed baseSystem then
      baseSystem
    else if candidates == [ ] then
      throw "job ${id}: its packages are built for one system, but its constraints allow none for all of its groups: constrain \${attr.cpu.arch} to \"amd64\" or \"arm64\", and put groups that need different ones into separate jobs"
    else if builtins.length (head candidates) == 1 then
      head (head candidates)
    else
      throw "job ${id}: its packages are built for one system, but its clients have ${list (map describe (head candidates))}: set jobSystem in mkCluster, such as jobSystem = \"x86_64-linux\", or give the job a constraint on \${attr.cpu.arch}";

  constrain =
    isLiteral: system: job:
    let
      own = admission.blocks (job.constraint or null);
      constraint = {
        attribute = "${lib.optionalString (!isLiteral) "$"}\${attr.cpu.arch}";
        value = architectures.${system};
      };
      isNeeded = builtins.any (other: other != system && admission.admits { system = other; } job) (
        attrNames architectures
      );
    in
    if architectures ? ${system} && isNeeded then
      job // { constraint = own ++ [ constraint ]; }
    else
      job;

  build =
    name: entry:
    let
      bound = filter (isBound name) (attrNames entry.selectors);
      chosen = lib.genAttrs bound (systemOf name);
      entryOf = id: evaluated.${chosen.${id} or baseSystem}.entries.${name};
      jobOf =
        id:
        let
          inherit (entryOf id) contents;
          job = contents.job.${id};
        in
        if chosen ? ${id} then
          constrain (contents.literal or job.literal or false) chosen.${id} job
        else
          job;
      first = entryOf (head bound);
      contents = first.contents // {
        job = mapAttrs (id: _: jobOf id) entry.selectors;
      };
    in
    if bound == [ ] then
      entry.value
    else if first.isInline or false then
      jobOf name
    else if first.contents == null then
      first.value
    else
      # The jobs of one file stay together, as in a result of mkJob.
      packages.${chosen.${head bound}}.writeText "${name}.json" (builtins.toJSON contents)
      // {
        inherit contents;
      };

  # The file may declare a job for some systems only.
  entries = builtins.foldl' (all: system: evaluated.${system}.entries // all) base.entries (
    lib.optionals (jobSystem == null) clientSystems
  );
in
{
  jobs = if found ? onlySystem then base.declared else mapAttrs build entries;
  arguments = arguments.${baseSystem};
}
