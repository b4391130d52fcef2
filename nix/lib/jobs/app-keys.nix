# The keys of an app in the short form, and the rules for their values. floe's own evaluator reads this file too, so it uses only builtins.
#
# A key is a value with a `check`, a set of `fields`, or a set in which `each` entry has a name that the user chooses.
# A set with `short` may be written as the value of that one field.
let
  inherit (builtins)
    all
    attrNames
    concatMap
    concatStringsSep
    elem
    elemAt
    filter
    foldl'
    genList
    head
    isAttrs
    isInt
    isList
    isString
    match
    stringLength
    substring
    ;

  isPackage = value: isAttrs value && value ? outPath;
  isSet = value: isAttrs value && !isPackage value;
  matches = pattern: value: isString value && match pattern value != null;
  isText = matches ".*[^[:space:]].*";
  isListOf = check: value: isList value && value != [ ] && all check value;

  value = expected: check: { inherit expected check; };
  text = example: value "a string, such as \"${example}\"" isText;
  flag = value "true or false" builtins.isBool;
  number =
    min: max:
    value "a number from ${toString min} to ${toString max}" (n: isInt n && n >= min && n <= max);
  scalar = value "a string, a number or a Boolean" (
    v: isString v || isInt v || builtins.isFloat v || builtins.isBool v || isPackage v
  );
  named = rule: pattern: each: {
    inherit each rule;
    isName = matches pattern;
  };
  variables = named "letters, digits and _, and starts with no digit" "[A-Za-z_][A-Za-z0-9_]*";
  labelRule = "up to 40 lower-case letters, digits and single inner dashes";
  isLabel = name: matches "[a-z0-9]+(-[a-z0-9]+)*" name && stringLength name <= 40;
  labels = each: {
    inherit each;
    rule = labelRule;
    isName = isLabel;
  };

  memory = value "a number of MiB from 10, such as 512" (n: isInt n && n >= 10 && n <= 16777216);
  count = number 0 1000;
  env = variables scalar;
  command = value "a shell command, or a list of a program and its arguments" (
    v: isText v || isListOf (word: isString word || isPackage word) v
  );
  process = { inherit command env memory; };

  # Where the programs come from.
  source = {
    image = text "ghcr.io/acme/shop:1.4";
    package = value "a Nix package, or a list of them" (v: isPackage v || isListOf isPackage v);
    build = {
      short = "context";
      fields = {
        context = value "the name of a directory in quotes, such as \".\"" isText;
        dockerfile = text "Dockerfile";
        target = text "production";
        args = variables scalar;
        secrets = named "no comma or quote" "[^,\"]+" (text "npmrc.secret");
        inputs = value "a list of paths in quotes, such as [ \".\" ]" (isListOf isText);
      };
    };
  };
  allow_from = value "a list of apps or namespaces, such as [ \"blog\" ], or [ \"*\" ]" (
    isListOf (matches "\\*|[A-Za-z0-9_-]+")
  );
  server = version: more: {
    short = "version";
    required = [ "version" ];
    fields = {
      inherit version memory allow_from;
      inherit (source) image build;
    }
    // more;
  };
  release =
    example:
    value "a version, such as ${example}" (v: isInt v && v > 0 || matches "[0-9]+(\\.[0-9]+)?" v);
  postgresVersion = number 13 99;
  mariadbVersion = release "11 or \"11.4\"";

  keys = {
    required = [ "name" ];
    fields = source // {
      inherit env memory;
      name = value "a name of ${labelRule}" isLabel;
      version = value "1, because this floe knows no later version of the short form" (v: v == 1);
      backup = flag;
      secrets = variables (
        value "\"random\", or \"required\" for a value that you store with floe var set" (
          v:
          elem v [
            "random"
            "required"
          ]
        )
      );
      stages.fields = {
        inherit env;
        secrets = variables (value "a string" isString);
        public = flag;
        crons = flag;
        copy_redis = flag;
      };
      postgres = server postgresVersion {
        inherit (source) package;
        count = value "1, or 3 to 7 for failover" (n: isInt n && (n == 1 || n >= 3 && n <= 7));
        archive = flag;
        slots = named "lower-case letters, digits and _" "[a-z0-9_]+" (text "pgoutput");
        settings = named "lower-case letters, digits, _ and dots" "[a-z][a-z0-9_.]*" scalar;
        upgrade_from = postgresVersion;
      };
      mariadb = server mariadbVersion { upgrade_from = mariadbVersion; };
      redis = server (release "8 or \"7.4\"") { };
      migrate = {
        short = "command";
        required = [ "command" ];
        fields = process;
      };
      web = {
        required = [ "port" ];
        fields = process // {
          inherit count allow_from;
          port = number 1 65535;
          exclusive = flag;
          check = value "a path, such as \"/up\"" (matches "/[^[:space:]]*");
          hostnames = value "a list of host names, such as [ \"shop.example.com\" ]" (
            v: isList v && all (matches "(\\*\\.)?[A-Za-z0-9.-]+") v
          );
        };
      };
      workers = labels {
        short = "command";
        required = [ "command" ];
        fields = process // {
          inherit count;
        };
      };
      crons = labels {
        required = [
          "schedule"
          "command"
        ];
        fields = process // {
          schedule = text "@daily";
          time_zone = text "Europe/Berlin";
        };
      };
      volumes = labels (
        value "an absolute path without a colon or a final slash, such as \"/app/media\"" (
          v: matches "(/[^/:]+)+" v && !matches ".*/\\.\\.?(/.*)?" v
        )
      );
    };
  };

  # The Levenshtein distance.
  distance =
    a: b:
    let
      letters = word: genList (i: substring i 1 word) (stringLength word);
      min = x: y: if x < y then x else y;
      nextRow =
        above: letter:
        foldl' (
          row: i:
          let
            replaced = elemAt above i + (if letter == substring i 1 b then 0 else 1);
          in
          row ++ [ (min replaced (1 + min (elemAt row i) (elemAt above (i + 1)))) ]
        ) [ (head above + 1) ] (genList (i: i) (stringLength b));
    in
    elemAt (foldl' nextRow (genList (i: i) (stringLength b + 1)) (letters a)) (stringLength b);
  advice =
    name: known:
    let
      ranked = builtins.sort (x: y: x.cost < y.cost) (
        map (key: {
          inherit key;
          cost = distance (substring 0 32 name) key;
        }) known
      );
      best = head ranked;
    in
    if best.cost <= 2 || 2 * best.cost <= stringLength best.key then
      "did you mean ${best.key}?"
    else
      "the keys are ${concatStringsSep ", " known}";

  # A key that is null counts as not set, so that `if ... then ... else null` works.
  entries = set: filter (name: set.${name} != null) (attrNames set);
  long = key: given: if key ? short && !isSet given then { ${key.short} = given; } else given;
  keyOf = key: name: key.each or key.fields.${name};

  # Each error has the `path` of a key, and a `message`.
  errorsOf =
    key: path: given:
    let
      error = path: message: [ { inherit path message; } ];
      ofEntry =
        name:
        if key ? fields && !(key.fields ? ${name}) then
          error (path ++ [ name ]) "unknown key: ${advice name (attrNames key.fields)}"
        else if key ? each && !key.isName name then
          error (path ++ [ name ]) "a name here has ${key.rule}"
        else
          errorsOf (keyOf key name) (path ++ [ name ]) given.${name};
      missing = filter (name: given.${name} or null == null) (key.required or [ ]);
      found = concatMap ofEntry (entries given);
    in
    if key ? check then
      if key.check given then [ ] else error path "expected ${key.expected}"
    else if !isSet given then
      if key ? short then
        errorsOf key.fields.${key.short} path given
      else
        error path "expected a set${
          if key ? required then " with ${concatStringsSep " and " key.required}" else ""
        }"
    # A misspelt key would also be reported as missing.
    else if found != [ ] then
      found
    else
      concatMap (name: error path "${name} is missing: it is ${key.fields.${name}.expected}") missing;

  normalize =
    key: given:
    if key ? check then
      given
    else
      builtins.listToAttrs (
        map (name: {
          inherit name;
          value = normalize (keyOf key name) (long key given).${name};
        }) (entries (long key given))
      );
in
{
  inherit
    isSet
    keys
    long
    ;
  errors = errorsOf keys [ "app" ];
  # A valid app without shorthands and nulls.
  normalize = normalize keys;
}
