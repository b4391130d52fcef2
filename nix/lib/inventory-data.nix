# An inventory as data that JSON can hold: each entry of `modules` that is a path or an inline module becomes an empty module. Only floe's CLI uses this.
let
  inherit (builtins) isAttrs isList mapAttrs;
  update =
    key: change: set:
    if set ? ${key} then set // { ${key} = change set.${key}; } else set;
  eachItem = change: list: if isList list then map change list else list;
  eachValue = change: set: if isAttrs set then mapAttrs (_: change) set else set;

  module =
    value: if isAttrs value || builtins.isFunction value || builtins.isPath value then { } else value;
  machines = eachValue (update "modules" (eachItem module));
  region = inventory: update "hosts" machines (update "pools" machines inventory);
in
inventory: update "regions" (eachItem region) (region inventory)
