# Turns declared jobs into the files that floe submits.
{
  config,
  lib,
  pkgs,
  # Arguments of Nix job files. Null for the host's own.
  args ? null,
  # Whether the directory depends on the packages of the jobs that Nix can read.
  keepsPackages ? true,
}:
let
  cfg = config.services.floe;
  admission = import ../nix/lib/admission.nix { inherit lib; };
  isInline = job: builtins.isAttrs job && job.type or "" != "derivation";
  ending = file: builtins.head (builtins.match ".*\\.(nix|hcl|nomad|json)" (toString file));

  hostArguments =
    builtins.intersectAttrs {
      self = null;
      inputs = null;
    } (config._module.args or { } // config._module.specialArgs or { })
    // {
      inherit pkgs;
      inherit (pkgs.stdenv.hostPlatform) system;
    };
  read =
    file:
    let
      value = import file;
      named = lib.optionalAttrs (builtins.isFunction value) (builtins.functionArgs value);
      # To floe's built-in evaluator, `system ? "x"` is an ordinary variable.
      kept = lib.optional (named.system or false && !(named ? pkgs)) "system";
    in
    (import ../nix/lib/jobs { inherit lib; }).read {
      inherit file;
      args = removeAttrs (if args == null then hostArguments else args) kept;
    };
  # Evaluated here, where its packages and the files that it imports are available.
  isNixFile =
    job: builtins.isPath job && lib.hasSuffix ".nix" (toString job) && !(read job).isApiFormat;
  isRendered = job: isInline job || isNixFile job;
  text =
    name: job:
    builtins.toJSON (
      if isInline job then
        lib.optionalAttrs (job.literal or false) { literal = true; }
        // {
          job.${name} = removeAttrs (admission.requirePlain name job) [ "literal" ];
        }
      else
        {
          literal = true;
          job = (read job).jobs;
        }
    );
  copy =
    name: job:
    let
      write = text: "cp ${pkgs.writeText "${name}.json" text} $out/${name}.json";
      release = if keepsPackages then lib.id else builtins.unsafeDiscardStringContext;
    in
    if isRendered job then
      write (release (text name job))
    else if job ? contents && !keepsPackages then
      write (release (builtins.toJSON job.contents))
    else
      "cp ${job} $out/${name}.${ending job}";
  canValidate = pkgs.stdenv.buildPlatform.canExecute pkgs.stdenv.hostPlatform;
in
{
  # The inline jobs and Nix files as JSON.
  texts = jobs: builtins.mapAttrs text (lib.filterAttrs (_: isRendered) jobs);

  # The contents of the directory's files, by name.
  contents = lib.mapAttrs' (
    name: job:
    if isRendered job then
      lib.nameValuePair "${name}.json" (text name job)
    # Reading a result of mkJob would build its packages.
    else if job ? contents then
      lib.nameValuePair "${name}.json" (builtins.toJSON job.contents)
    else
      lib.nameValuePair "${name}.${ending job}" (builtins.readFile job)
  );

  # A file that depends on the packages of the jobs that may run on a machine, as admission.nix describes one.
  packagesFor =
    machine: jobs:
    let
      jobsIn =
        job:
        if isInline job then
          [ job ]
        else
          builtins.attrValues (if isNixFile job then (read job).jobs else job.contents.job or { });
      # Any other file may have come from a derivation.
      isOpaque = job: !isRendered job && !(job ? contents);
    in
    pkgs.writeText "floe-job-packages" (
      builtins.toJSON (
        builtins.filter (admission.admits machine) (builtins.concatMap jobsIn (builtins.attrValues jobs))
        ++ map (job: "${job}") (builtins.filter isOpaque (builtins.attrValues jobs))
      )
    );

  # A job with an error fails the build, not the switch.
  directory =
    jobs:
    pkgs.runCommand "floe-jobs" { } ''
      mkdir $out
      ${builtins.concatStringsSep "\n" (lib.mapAttrsToList copy jobs)}
      for file in $out/*; do
        [ ! -e "$file" ] || ${
          if canValidate then "${lib.getExe cfg.package} job validate \"$file\"" else "true"
        }
      done
    '';
}
