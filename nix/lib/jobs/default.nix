# Evaluates a Nix job file with the module system. The floe binary embeds this directory, so it refers to nothing outside.
{ lib }:
let
  inherit (builtins) attrNames isAttrs isFunction;
  module = import ./options.nix { inherit lib; };
  short = import ./app.nix;

  isFile = value: builtins.isPath value || builtins.isString value;

  # Nix has no other way to tell `{ a }:` from `{ a, ... }@all:` and `all:`.
  takesAnyArgument = f: builtins.match ".*(<varpat|ellipsis=\"1\").*" (builtins.toXML f) != null;
  missingArguments =
    f: args:
    attrNames (
      lib.filterAttrs (name: hasDefault: !hasDefault && !(args ? ${name})) (builtins.functionArgs f)
    );
  call =
    file: args: f:
    let
      missing = missingArguments f args;
      name = builtins.head missing;
    in
    if !isFunction f then
      f
    else if missing != [ ] then
      throw "${file} needs the argument `${name}': give it with -var ${name}=VALUE, or in `args' of lib.evalJobs and lib.mkJob, or in `specialArgs' of lib.mkCluster."
    else
      f (if takesAnyArgument f then args else builtins.intersectAttrs (builtins.functionArgs f) args);

  # Whether only the module system can call it.
  needsConfig =
    args: value:
    isFunction value
    && builtins.any (name: name == "config" || name == "options") (missingArguments value args);

  # Needed because a job may have a name that modules reserve, such as `config` or `job`.
  isJob =
    value:
    let
      children =
        name: set: if isAttrs (set.${name} or null) then builtins.attrValues set.${name} else [ ];
      tasks = builtins.concatMap (children "task") ([ value ] ++ children "group" value);
    in
    builtins.any (task: builtins.isString (task.driver or null)) tasks;
  # Whether it has the form `{ NAME = JOB; }`. An imported file may instead set options that the project declares.
  isJobsByName =
    isImported: body:
    let
      reserved = [
        "job"
        "imports"
        "options"
        "config"
        "defaults"
      ];
      isEntry = name: isJob body.${name} || isFile body.${name} || body.${name} ? outPath;
    in
    if body ? _type then
      builtins.all (isJobsByName isImported) (body.contents or [ body.content ])
    else if isImported then
      isAttrs body && body != { } && builtins.all isJob (builtins.attrValues body)
    else
      isAttrs body
      && !(body ? app && short.isShortForm body.app)
      && builtins.all isEntry (builtins.filter (name: body ? ${name}) reserved);
  isApiFormat =
    body:
    body ? Job && !isJob body.Job
    || builtins.isString (body.ID or body.job.ID or body.job.id or null)
    || body ? TaskGroups;

  # Imported files get their arguments here, because the module system ignores defaults and needs `...`.
  load =
    isImported: args: origin: given:
    let
      file = if isFile given then toString given else origin;
      value = if isFile given then import given else given;
      toModule =
        body:
        if !isAttrs body then
          throw "${file} is not a job file: it must be an attribute set, or a function that returns one."
        else if body ? _type then
          {
            _file = file;
            config = body;
          }
        else
          body
          // {
            _file = body._file or file;
            imports = map (load true args (body._file or file)) (body.imports or [ ]);
          };
      body = call file args value;
      loaded =
        if needsConfig args value then
          { config, options, ... }: toModule (call file (args // { inherit config options; }) value)
        else if isApiFormat body then
          throw "${file} is a job in API format, which cannot use modules or packages: write { job.NAME = { ... }; }."
        else
          toModule (if isJobsByName isImported body then { job = body; } else body);
    in
    lib.optionalAttrs (isFile given) { key = file; } // { imports = [ loaded ]; };

  # `file` is a path or its value.
  read =
    {
      file,
      args ? { },
    }:
    let
      all = {
        inherit lib;
      }
      // args;
      name = if isFile file then toString file else "<jobs>";
      value = if isFile file then import file else file;
      body = call name all value;
      isPlain = !needsConfig all value;
      evaluate =
        extra:
        lib.evalModules {
          modules = [
            (import ./options.nix {
              inherit lib;
              pkgs = args.pkgs or null;
            })
            (load false all name file)
            extra
          ];
        };
      # A module's own attributes do not depend on its configuration.
      top = call name (
        {
          config = { };
          options = { };
        }
        // all
      ) value;
      # A project may have declared an option of that name for itself.
      namesApp =
        (if isPlain then body ? app && !isJobsByName false body else top ? app)
        && !((evaluate { _module.check = false; }).options ? app);
      isShortForm = namesApp && short.isShortForm top.app;
      appOptions = import ./app-options.nix {
        inherit lib;
        pkgs = args.pkgs or null;
      };
      withoutGeneratedJobs = evaluate {
        imports = [ appOptions ];
        _floe.app = lib.mkForce null;
      };
      evaluated = evaluate (
        if isShortForm then
          appOptions
        else
          lib.optionalAttrs namesApp { options.app = lib.mkOption { type = lib.types.str; }; }
      );
      named = lib.optionalAttrs namesApp {
        app = if isShortForm then evaluated.config._floe.app.name else evaluated.config.app;
      };
    in
    {
      # The file's jobs by name, as plain data in the job language.
      jobs = builtins.mapAttrs (_: job: named // job) evaluated.config.rendered;
      # The same jobs with null for what is not set. Reading one field evaluates no other.
      merged = builtins.foldl' (found: more: found // lib.filterAttrs (_: job: job != null) more) { } (
        builtins.filter isAttrs (
          if builtins.isList evaluated.config.job then evaluated.config.job else [ evaluated.config.job ]
        )
      );
      # For an app in the short form, the keys that each generated job comes from.
      origins = lib.optionalAttrs isShortForm (
        short.markChanged evaluated.config._floe.app.origins (
          attrNames withoutGeneratedJobs.config.rendered
        )
      );
      # The file's unchecked value if it has the form `{ NAME = JOB; }`, and otherwise null.
      byName = if isPlain && isJobsByName false body then body else null;
      isApiFormat = isPlain && isApiFormat body;
    };
in
{
  inherit module;
  inherit read;
  eval = request: (read request).jobs;
}
