# Which machines a job excludes by system, datacenter, pool, class or name. Whatever else the scheduler considers counts as admitted.
#
# A job is in the job language, and may have null for what is not set. Only the fields that select nodes are evaluated.
# A machine has `system`, `datacenter`, `pool`, `class` and `name`, each null or absent if it is unknown.
{ lib }:
let
  inherit (builtins)
    all
    any
    concatMap
    elem
    filter
    isString
    match
    ;

  architectures = {
    x86_64-linux = "amd64";
    aarch64-linux = "arm64";
  };

  orElse = default: value: if value == null then default else value;
  blocks = value: filter builtins.isAttrs (if builtins.isList value then value else [ value ]);
  labelled = value: concatMap (set: concatMap blocks (builtins.attrValues set)) (blocks value);
  parts = separator: text: filter isString (builtins.split separator text);

  # A task that is written directly in the job is a group of its own.
  groupsOf =
    job:
    labelled (job.group or null) ++ map (task: { task.only = task; }) (labelled (job.task or null));
  tasksOf = group: labelled (group.task or null);

  propertiesOf =
    machine:
    let
      system = machine.system or null;
    in
    {
      "\${attr.cpu.arch}" = architectures.${toString system} or null;
      "\${attr.kernel.arch}" = if system == null then null else builtins.head (parts "-" system);
      "\${node.datacenter}" = machine.datacenter or null;
      "\${node.pool}" = machine.pool or null;
      "\${node.class}" = machine.class or null;
      "\${node.unique.name}" = machine.name or null;
    };

  # An HCL template escapes ${ as $${.
  unescape = text: if lib.hasPrefix "$$" text then builtins.substring 1 (-1) text else text;
  # Nix has another dialect than the scheduler, so only the patterns that mean the same in both are decided.
  mayMatch =
    text: pattern:
    let
      found = match "(\\^?)(([a-zA-Z0-9_-]|\\.[*+]?)*)(\\$?)" pattern;
      open = index: lib.optionalString (builtins.elemAt found index == "") ".*";
    in
    found == null || match "${open 0}${builtins.elemAt found 1}${open 3}" text != null;
  operators = rec {
    "=" = left: right: left == right;
    "==" = operators."=";
    is = operators."=";
    "!=" = left: right: left != right;
    not = operators."!=";
    regexp = mayMatch;
    set_contains_any = left: right: any (item: elem item (listed left)) (listed right);
    set_contains_all = left: right: all (item: elem item (listed left)) (listed right);
    set_contains = set_contains_all;
  };
  listed =
    text:
    map (item: builtins.concatStringsSep "" (parts "^[[:space:]]+|[[:space:]]+$" item)) (
      parts "," text
    );
  shorthands = [
    "version"
    "semver"
    "regexp"
    "set_contains"
    "set_contains_all"
    "set_contains_any"
    "is_set"
    "is_not_set"
    "distinct_property"
    "distinct_hosts"
  ];
  mayHold =
    properties: constraint:
    let
      short = filter (key: constraint.${key} or null != null) shorthands;
      operator = if short == [ ] then orElse "=" (constraint.operator or null) else builtins.head short;
      attribute = constraint.attribute or null;
      left = if isString attribute then properties.${unescape attribute} or null else null;
      right = if short == [ ] then constraint.value or null else constraint.${operator};
    in
    left == null
    || !(isString operator && operators ? ${operator} && isLiteral right)
    || operators.${operator} left right;
  isLiteral = value: isString value && match ".*[$%][{].*" value == null;

  isInDatacenter =
    job: machine:
    let
      patterns = orElse [ ] (job.datacenters or null);
      covers =
        pattern:
        !isLiteral pattern
        ||
          match (lib.concatMapStringsSep ".*" lib.escapeRegex (parts "[*]" pattern)) machine.datacenter
          != null;
    in
    machine.datacenter or null == null
    || !builtins.isList patterns
    || patterns == [ ]
    || any covers patterns;
  isInPool =
    job: machine:
    let
      named = orElse "" (job.node_pool or null);
      # Another namespace may have its own default pool.
      implied =
        if
          elem (job.namespace or null) [
            null
            ""
            "default"
          ]
        then
          "default"
        else
          "all";
      pool = if named == "" then implied else named;
    in
    machine.pool or null == null || !isLiteral pool || pool == "all" || pool == machine.pool;

  admitsGroup =
    job: group: machine:
    isInDatacenter job machine
    && isInPool job machine
    && all (mayHold (propertiesOf machine)) (
      concatMap (block: blocks (block.constraint or null)) (
        [
          job
          group
        ]
        ++ tasksOf group
      )
    );
in
{
  inherit architectures blocks;
  # Whether some group of the job may run on the machine.
  admits =
    machine: job: groupsOf job == [ ] || any (group: admitsGroup job group machine) (groupsOf job);
  # Whether each group of the job may run on one of the machines.
  fits =
    machines: job: machines != [ ] && all (group: any (admitsGroup job group) machines) (groupsOf job);
  # Throws if a job that the job modules have not evaluated needs them.
  requirePlain =
    name: job:
    if any (task: task ? modular_service) (concatMap tasksOf (groupsOf job)) then
      throw "job ${name}: modular_service needs the job modules: write it as job.${name} in a Nix job file"
    else
      job;
}
