# The module with the option `app` in the short form. Its types follow app-keys.nix, and app.nix checks the values that they merge.
{
  lib,
  # Only an app with a package needs it.
  pkgs ? null,
}:
let
  inherit (builtins) concatStringsSep;
  inherit (lib) types;
  inherit (import ./app-keys.nix) isSet keys long;
  short = import ./app.nix;

  # Definitions must be equal, also lists: two commands do not make a third.
  single =
    description:
    lib.mkOptionType {
      name = "floeAppValue";
      inherit description;
      check = _: true;
      merge =
        path: definitions:
        let
          first = (builtins.head definitions).value;
        in
        if builtins.all (d: d.value == first) (builtins.tail definitions) then
          first
        else
          throw "The option `${concatStringsSep "." path}' has different values in ${
            concatStringsSep " and " (map (d: "`${d.file}'") definitions)
          }: use lib.mkDefault or lib.mkForce.";
    };
  # An unknown key is kept, so that its error can name the nearest valid one.
  typeOf =
    key:
    let
      typeAt = path: typeOf (key.each or key.fields.${lib.last path} or { });
      entries = types.attrsOf (
        lib.mkOptionType {
          name = "floeAppEntry";
          description = "value of the app";
          check = _: true;
          merge = path: (typeAt path).merge path;
        }
      );
      isMergeable = d: d.value != null && isSet (long key d.value);
    in
    if !(key ? fields || key ? each) then
      single (key.expected or "unknown key")
    else
      lib.mkOptionType {
        name = "floeAppSet";
        description = if key ? short then "${key.fields.${key.short}.expected}, or a set" else "set";
        check = _: true;
        merge =
          path: definitions:
          if builtins.length definitions == 1 && !isSet (builtins.head definitions).value then
            (builtins.head definitions).value
          else if builtins.all isMergeable definitions then
            entries.merge path (map (d: d // { value = long key d.value; }) definitions)
          else
            (single "set").merge path definitions;
        getSubOptions =
          path:
          if key ? each then
            (typeOf key.each).getSubOptions (path ++ [ "<name>" ])
          else
            (lib.evalModules {
              prefix = path;
              modules = [ { options = builtins.mapAttrs (_: optionOf) key.fields; } ];
            }).options;
      };
  optionOf =
    key:
    lib.mkOption {
      type = typeOf key;
      description = "See floe's reference of the short form.";
    };

  # Where one of the definitions has the key, or else the nearest set around it.
  positionOf =
    definitions: path:
    let
      inside =
        set: names:
        if names == [ ] || !(isSet set && set ? ${builtins.head names}) then
          [ ]
        else
          [ (builtins.unsafeGetAttrPos (builtins.head names) set) ]
          ++ inside set.${builtins.head names} (builtins.tail names);
      found = map (set: builtins.filter (at: at != null) (inside set path)) definitions;
      deepest = builtins.foldl' (a: b: if builtins.length b > builtins.length a then b else a) [ ] found;
      at = lib.last deepest;
    in
    if deepest == [ ] then "" else "${at.file}:${toString at.line}:${toString at.column}: ";

  module =
    { config, options, ... }:
    let
      expanded = short.expand (
        { inherit (config) app; } // lib.optionalAttrs (pkgs != null) { inherit pkgs; }
      );
      describe =
        error:
        "${
          positionOf (options.app.definitions or [ ]) (builtins.tail error.path)
        }${concatStringsSep "." error.path}: ${error.message}";
    in
    {
      _file = "floe's app options";
      options.app = optionOf keys;
      config._floe.app =
        if expanded.errors == [ ] then
          expanded
        else
          throw (concatStringsSep "\n" (map describe expanded.errors));
    };
in
{
  key = "floe-app-options";
  imports = [ module ];
}
