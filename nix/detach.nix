# Keeps the memory of `nix flake check` at that of its largest output instead of the sum of all.
#
# Nix keeps every evaluated flake output until it exits, and a NixOS system or test refers to its whole module evaluation, several hundred megabytes per
# machine. `detach path evaluate` has the same attributes and values as `evaluate { }`, which holds a derivation at `path`. What `nix flake check` and
# `nix build` read of that derivation is copied from an evaluation that the garbage collector can then free. Reading anything else evaluates once more.
path: evaluate:
let
  copied = {
    type = null;
    name = null;
    system = null;
    drvPath = null;
    outPath = null;
    outputs = null;
    outputName = null;
  };

  # Plain data only: once forced, it holds no reference to `value`.
  summarize = path: value: {
    names = builtins.attrNames value;
    inner =
      if path == [ ] then
        builtins.intersectAttrs copied value
      else
        summarize (builtins.tail path) value.${builtins.head path};
  };

  restore =
    path: summary: value:
    builtins.listToAttrs (
      map (name: {
        inherit name;
        value = value.${name};
      }) summary.names
    )
    // (
      if path == [ ] then
        summary.inner
      else
        { ${builtins.head path} = restore (builtins.tail path) summary.inner value.${builtins.head path}; }
    );

  summary = summarize path (evaluate { });
in
builtins.deepSeq summary (restore path summary (evaluate { }))
