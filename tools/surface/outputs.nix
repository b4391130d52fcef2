# The flake outputs and NixOS options of a source tree, evaluated with the stubs, as a list of facts.
{ tree }:
let
  inherit (builtins) attrNames concatMap;
  flake = import "${tree}/flake.nix";
  nixpkgs = (import ../../nix/stub/flake.nix).outputs { };
  crane = (import ../../nix/stub-crane/flake.nix).outputs { };
  self = flake.outputs (
    builtins.intersectAttrs (builtins.functionArgs flake.outputs) { inherit self nixpkgs crane; }
  );
  inherit (nixpkgs) lib;
  each = set: f: concatMap (name: f name set.${name}) (attrNames set);

  arguments =
    path: f: map (name: "flake ${path} argument ${name}") (attrNames (builtins.functionArgs f));
  function =
    path: f:
    let
      required = each (builtins.functionArgs f) (name: hasDefault: lib.optional (!hasDefault) name);
    in
    lib.optionals (builtins.isFunction f) (
      arguments path f ++ [ (toString ([ "flake ${path} requires" ] ++ required)) ]
    );
  outputs =
    path: set:
    each set (
      name: value:
      [ "flake ${path}.${name}" ]
      ++ lib.optionals (path != "formatter" && nixpkgs.legacyPackages ? ${name}) (
        outputs "${path}.${name}" value
      )
    );

  # The alternatives of a type, so that a wider type keeps every fact of a narrower one. Patterns, bounds and advice are left out.
  alternatives =
    type:
    builtins.filter (part: builtins.isString part && part != "") (
      builtins.split " or |, |one of |[()]| (of a file|outside /nix/store|the pattern).*| [0-9]+ and [0-9]+" type.description
    );
  options =
    path: node:
    if node._type or "" != "option" then
      each (removeAttrs node [ "_module" ]) (name: options "${path}.${name}")
    else
      lib.optionals (!(node.internal or false)) (
        [ "option ${path}" ]
        ++ map (type: "option ${path} takes ${type}") (alternatives node.type)
        ++ lib.optional (
          node ? default && !(node ? defaultText)
        ) "option ${path} default ${builtins.toJSON node.default}"
        ++ options path (node.type.getSubOptions [ ])
      );
  host = lib.nixosSystem {
    system = "x86_64-linux";
    modules = [
      self.nixosModules.default
      self.nixosModules.hetzner
    ];
  };
in
each self outputs
++ map (name: "flake inputs.${name}") (attrNames flake.inputs)
++ each self.lib (name: function "lib.${name}")
++ arguments "floe.override" (import "${tree}/nix/package.nix")
++ options "services.floe" host.options.services.floe
++ options "floe" host.options.floe
