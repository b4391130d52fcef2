# What hosts submit to their cluster, as files for `floe job reconcile`. Each has a `text` or a `source`, as in environment.etc.
{ lib, pkgs }:
let
  merge = builtins.foldl' (all: more: all // more) { };
  unique = builtins.foldl' (seen: item: seen ++ lib.optional (!builtins.elem item seen) item) [ ];

  jobFile =
    texts: name: job:
    if texts ? ${name} then
      lib.nameValuePair "${name}.json" { text = texts.${name}; }
    # Building a result of mkJob would build its packages.
    else if job ? contents then
      lib.nameValuePair "${name}.json" { text = builtins.toJSON job.contents; }
    else
      lib.nameValuePair
        "${name}.${lib.last (builtins.split "\\." (builtins.unsafeDiscardStringContext (toString job)))}"
        { source = job; };
  jobSet = texts: owner: jobs: {
    inherit owner;
    files = lib.mapAttrs' (jobFile texts) jobs;
  };

  hostSets =
    config:
    let
      inherit (config.services.floe)
        jobs
        jobsOwner
        jobTexts
        sharedJobs
        ;
      own = removeAttrs jobs (builtins.concatLists (builtins.attrValues sharedJobs));
    in
    lib.mapAttrsToList (
      owner: names: jobSet jobTexts owner (lib.genAttrs names (name: jobs.${name}))
    ) sharedJobs
    ++ [ (jobSet jobTexts jobsOwner own) ];
  clusterSets =
    config:
    let
      inherit (config.services.floe.cluster) jobs jobArguments owner;
      files = import ../../modules/job-files.nix {
        inherit config lib pkgs;
        args = jobArguments;
      };
    in
    lib.optional (jobs != null) (jobSet (files.texts jobs) owner jobs);

  specs =
    kind: wrap:
    lib.mapAttrs' (
      name: spec: lib.nameValuePair "${kind}/${name}.json" { text = builtins.toJSON (wrap name spec); }
    );
in
{
  # jobs/NUMBER/OWNER/FILE, with one directory for each distinct set of jobs.
  jobs =
    configs:
    let
      sets = unique (builtins.concatMap hostSets configs ++ builtins.concatMap clusterSets configs);
      filesOf =
        number:
        let
          inherit (builtins.elemAt sets number) owner files;
        in
        lib.mapAttrs' (name: lib.nameValuePair "jobs/${toString number}/${owner}/${name}") files;
    in
    merge (builtins.genList filesOf (builtins.length sets));

  # namespace/FILE and node-pool/FILE.
  tenancy =
    configs:
    merge (
      map (
        config:
        specs "namespace" (name: spec: spec // { inherit name; }) config.services.floe.namespaces
        // specs "node-pool" (name: spec: { node_pool.${name} = spec; }) config.services.floe.nodePools
      ) configs
    );
}
