# The module with the typed job options, which it derives from schema.json. An option that is not set is null.
# schema.json is generated: ACCEPT=1 cargo test -p floe --test e2e nix_modules::schema
{
  lib,
  # Only `modular_service` needs it.
  pkgs ? null,
}:
let
  inherit (builtins)
    all
    concatMap
    filter
    isAttrs
    isFunction
    isList
    isString
    mapAttrs
    ;
  inherit (lib) types;
  schema = builtins.fromJSON (builtins.readFile ./schema.json);

  # A path, a package or a flake input.
  isStorePath = value: builtins.isPath value || value ? outPath || value ? __toString;
  isSet = value: isAttrs value && !isStorePath value;
  isNumber = value: builtins.isInt value || builtins.isFloat value;
  isText = value: isString value || isNumber value || builtins.isBool value || isStorePath value;
  withValue = definition: value: definition // { inherit value; };
  fail =
    path: definition: message:
    throw "The option `${builtins.concatStringsSep "." path}' in `${definition.file}' ${message}.";

  # Merges definitions by a type, with its checks, conditions and priorities.
  mergeAs =
    type: path: definitions:
    ((types.attrsOf type).merge (lib.take (builtins.length path - 1) path) (
      map (d: withValue d { ${lib.last path} = d.value; }) definitions
    )).${lib.last path};

  # Definitions must be equal. The checks accept what floe converts, as in HCL: 80 for "80", and "true" for true.
  scalar =
    description: check:
    lib.mkOptionType {
      name = "floeScalar";
      inherit description check;
      merge = path: definitions: mergeAs (types.enum (map (d: d.value) definitions)) path definitions;
    };
  text = scalar "string, number, Boolean, path or package" isText;
  int =
    field:
    let
      isInRange = n: n == builtins.floor n && n >= field.min or n && n <= field.max or n;
      range =
        lib.optionalString (field ? min) " from ${toString field.min}"
        + lib.optionalString (field ? max) " to ${toString field.max}";
    in
    scalar "integer${range}" (
      value:
      if isString value then
        builtins.match "[-+]?[0-9][-+.eE0-9]*" value != null
      else
        isNumber value && isInRange value
    );

  # Driver configuration: sets merge and lists are concatenated.
  untyped = lib.mkOptionType {
    name = "floeUntyped";
    description = "JSON value, path or package";
    check = value: !isFunction value;
    merge =
      path: definitions:
      mergeAs (
        if all (d: isSet d.value) definitions then
          types.attrsOf untyped
        else if all (d: isList d.value) definitions then
          types.listOf untyped
        else
          scalar "single value" (_: true)
      ) path definitions;
  };

  # Gives `merge` the definitions that are not null.
  setOrList =
    inner: description: merge:
    lib.mkOptionType {
      name = "floeBlocks";
      inherit description;
      inherit (inner) getSubOptions;
      check = value: value == null || isList value || isSet value || isFunction value;
      merge =
        path: definitions:
        let
          given = filter (d: d.value != null) definitions;
        in
        if given == [ ] then null else merge path given;
    };

  # At most one, which may be written as a list of one.
  single =
    inner:
    setOrList inner inner.description (
      path: definitions:
      let
        unwrap =
          d:
          let
            items = filter (item: item != null) (if isList d.value then d.value else [ d.value ]);
          in
          if builtins.length items > 1 then
            fail path d "is a list of several, but only one is allowed: merge them"
          else
            map (withValue d) items;
        found = concatMap unwrap definitions;
      in
      if found == [ ] then null else mergeAs inner path found
    );

  # Definitions that are sets merge into one item. Lists add further items.
  repeated =
    inner:
    setOrList inner "${inner.description}, or a list of them" (
      path: definitions:
      let
        parts = builtins.partition (d: isList d.value) definitions;
        merged = mergeAs inner path parts.wrong;
      in
      if parts.right == [ ] then
        merged
      else
        lib.optional (parts.wrong != [ ]) merged
        ++ mergeAs (types.listOf (types.nullOr inner)) path parts.right
    );

  mapOf = inner: single (types.attrsOf inner);
  attributeType =
    field:
    {
      textMap = mapOf (types.nullOr text);
      textListMap = mapOf (types.nullOr (types.listOf text));
      untyped = mapOf untyped;
    }
    .${field.type} or (types.nullOr
      {
        inherit text;
        int = int field;
        bool = scalar "Boolean" (
          value: builtins.isBool value || isString value && builtins.match "true|false|1|0" value != null
        );
        duration = scalar "duration such as \"30s\"" (value: isString value || value == 0);
        textList = types.listOf text;
        intList = types.listOf (int field);
        enum = scalar "one of ${builtins.concatStringsSep ", " field.values}" (
          value: value == "" || builtins.elem value field.values
        );
        unsupported = scalar "nothing, because it is not supported: ${field.reason}" (_: false);
      }
      .${field.type}
    );

  # Lowers the priority of the values in a definition of `defaults`, so that a job's own values win. `field` describes the value.
  asDefault =
    field: value:
    let
      inner = name: if field ? block then schema.${field.block}.${name} or { } else { };
    in
    if value._type or null == "if" then
      value // { content = asDefault field value.content; }
    else if value._type or null == "merge" then
      value // { contents = map (asDefault field) value.contents; }
    else if value ? _type || isFunction value then
      value
    else if isList value then
      if field ? block || value != [ ] && all isSet value then value else lib.mkDefault value
    else if !isSet value then
      lib.mkDefault value
    else if field ? labelled then
      mapAttrs (_: asDefault (removeAttrs field [ "labelled" ])) value
    # Merging into a job's own constraint or template would lose the default. A group has only one network.
    else if field ? repeats && field.block != "network" then
      [ value ]
    else
      mapAttrs (
        name:
        if field.block or null == "task" && name == "modular_service" then
          lib.id
        else
          asDefault (inner name)
      ) value;

  # The options of a block. `defaults` holds lists of definitions by block ID.
  optionsOf =
    defaults: fields:
    mapAttrs (
      _: field:
      let
        body = (if field ? repeats then repeated else single) (block defaults field.block);
      in
      lib.mkOption {
        type =
          if !(field ? block) then
            attributeType field
          else if field ? labelled then
            repeated (types.attrsOf body)
          else
            body;
        default = null;
        description = field.description or "See floe's job reference.";
      }
    ) fields;

  # The one option of a task that is not in the job language.
  modularService =
    path:
    { config, ... }:
    let
      definitions = config.modular_service;
      isUsed = definitions != null;
      process = import ./modular-service.nix {
        inherit lib pkgs definitions;
        path = path ++ [ "modular_service" ];
      };
    in
    {
      _file = "modular_service";
      options.modular_service = lib.mkOption {
        type = types.nullOr (
          deferredAs "modular service" (value: isAttrs value || isFunction value || builtins.isPath value)
        );
        default = null;
        description = "A modular service of nixpkgs, which gives the task its command and arguments.";
      };
      # Stronger than `defaults`, and weaker than the task's own.
      config.driver = lib.mkIf isUsed (lib.mkOverride 900 "nix");
      config.config = lib.mkIf isUsed process;
    };

  # Not types.submodule, which would take a task's `config` for that of a module.
  block =
    defaults: id:
    let
      evaluate =
        path: definitions:
        let
          arguments = {
            inherit (result) config;
            name = lib.last path;
          };
          call =
            value:
            if isFunction value then
              value (builtins.intersectAttrs (builtins.functionArgs value) arguments)
            else
              value;
          toModule = convert: d: {
            _file = d.file;
            config = convert (call d.value);
          };
          result = lib.evalModules {
            prefix = path;
            modules = [
              { options = optionsOf defaults schema.${id}; }
            ]
            ++ lib.optional (id == "task") (modularService path)
            ++ map (toModule (asDefault {
              block = id;
            })) (defaults.${id} or [ ])
            ++ map (toModule lib.id) definitions;
          };
        in
        result;
    in
    lib.mkOptionType {
      name = "floeBlock";
      description = "${id} block";
      check = value: isSet value || isFunction value;
      merge = path: definitions: removeAttrs (evaluate path definitions).config [ "modular_service" ];
      getSubOptions = path: (evaluate path [ ]).options;
    };

  # Each block of that kind merges the definitions with its own.
  deferred = deferredAs "block, or function of { name, config }" (
    value: isSet value || isFunction value
  );
  # Keeps the definitions.
  deferredAs =
    description: check:
    lib.mkOptionType {
      name = "floeDefaults";
      inherit description check;
      merge =
        _:
        map (d: {
          inherit (d) file value;
        });
    };

  plain =
    value:
    if isStorePath value then
      "${value}"
    else if isList value then
      map plain value
    else if isAttrs value then
      mapAttrs (_: plain) value
    else
      value;
  withoutNulls = lib.filterAttrs (_: value: value != null);
  render =
    field: value:
    if value == null || !(field ? block) then
      plain value
    else if isList value then
      map (render field) (filter (item: item != null) value)
    else if field ? labelled then
      mapAttrs (_: render (removeAttrs field [ "labelled" ])) (withoutNulls value)
    else
      mapAttrs (name: render schema.${field.block}.${name}) (withoutNulls value);

  job = {
    block = "job";
    labelled = true;
    description = "Jobs by name.";
  };
  addJobs =
    found: more:
    let
      twice = builtins.attrNames (builtins.intersectAttrs found more);
    in
    if twice == [ ] then
      found // more
    else
      throw "Two jobs are called ${builtins.head twice}: rename one.";

  # Stronger than `defaults`, and weaker than the file's own values.
  asGenerated =
    value: if isSet value then mapAttrs (_: asGenerated) value else lib.mkOverride 900 value;
  # Adds the jobs of an app in the short form to the definitions of `job`.
  withApp =
    app: option:
    let
      inherit (import ./app.nix) without;
      generatedBeside = definitions: {
        file = "app";
        value = asGenerated (
          builtins.foldl' without app.jobs (filter isSet (map (d: d.value) definitions))
        );
      };
    in
    option
    // {
      type = lib.mkOptionType {
        inherit (option.type)
          name
          description
          check
          getSubOptions
          ;
        merge =
          path: definitions:
          option.type.merge path (definitions ++ lib.optional (app != null) (generatedBeside definitions));
      };
    };

  module =
    { config, ... }:
    {
      _file = "floe's job options";
      options = {
        job = withApp config._floe.app (optionsOf config.defaults { inherit job; }).job;
        _floe.app = lib.mkOption {
          type = types.raw;
          default = null;
          internal = true;
          description = "The expansion of an app in the short form.";
        };
        defaults = lib.genAttrs [ "job" "group" "task" "service" "check" ] (
          id:
          lib.mkOption {
            type = deferred;
            default = { };
            description = "Defaults for every `${id}` block.";
          }
        );
        rendered = lib.mkOption {
          type = types.raw;
          readOnly = true;
          description = "The jobs by name as plain data, without the options that are not set.";
        };
      };
      config.rendered = builtins.foldl' addJobs { } (
        render job (if isList config.job then config.job else [ config.job ])
      );
    };
in
{
  key = "floe-job-options";
  imports = [ module ];
}
