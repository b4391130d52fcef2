# The text of docs/reference/nixos-options.md, generated from the option declarations. `nix/options-reference` writes the page.
let
  inherit (import ./tests/stubbed.nix) self lib;
  inherit
    (lib.nixosSystem {
      system = "x86_64-linux";
      modules = [
        self.nixosModules.default
        self.nixosModules.hetzner
      ];
    })
    options
    ;

  secretPath = "absolute path outside /nix/store, as a string (the store is world-readable; with sops-nix or agenix, use the secret's path attribute)";
  toNix =
    value:
    if value._type or "" == "literalExpression" then
      value.text
    else if builtins.isList value then
      "[ ${lib.concatMapStringsSep "" (item: "${toNix item} ") value}]"
    else if builtins.isAttrs value then
      "{ ${
        lib.concatMapStringsSep "" (name: "${name} = ${toNix value.${name}}; ") (builtins.attrNames value)
      }}"
    else
      builtins.toJSON value;
  field =
    label: text:
    if lib.hasSuffix "\n" text then "${label}:\n\n```nix\n${text}```\n" else "${label}: `${text}`.\n";

  section =
    name: option:
    "\n### `${name}`\n\n"
    + builtins.replaceStrings [ "{option}" ] [ "" ] (lib.removeSuffix "\n" option.description)
    + "\n\n"
    + field "Type" (builtins.replaceStrings [ secretPath ] [ "secret path" ] option.type.description)
    + lib.optionalString (option ? defaultText || option.default or null != null) (
      field "Default" (toNix (option.defaultText or option.default))
    )
    + lib.optionalString (!(option ? defaultText || option ? default)) "No default.\n"
    + lib.optionalString (option ? example) (field "Example" (toNix option.example));

  sections =
    name: node:
    if node._type or "" != "option" then
      lib.concatMapStringsSep "" (child: sections "${name}.${child}" node.${child}) (
        builtins.attrNames node
      )
    else
      lib.optionalString (!(node.internal or false)) (
        section name node
        + sections (name + lib.optionalString (node.type.name == "attrsOf") ".<name>") (
          node.type.getSubOptions [ ]
        )
      );
in
''
  # NixOS options

  <!-- Generated from modules/ by nix/options-reference. Do not edit. -->

  The [NixOS guide](../guide/nixos.md) covers deployment and the inventory, which sets many of these options for you.
  The default is `null` unless stated. A secret path is an ${secretPath}.

  ## Agent

  Provided by `nixosModules.default`, `nixosModules.server` and `nixosModules.client`.
  ${sections "services.floe" options.services.floe}
  ## Hetzner networking

  Provided by `nixosModules.hetzner`.
''
+ sections "floe.hetzner" options.floe.hetzner
