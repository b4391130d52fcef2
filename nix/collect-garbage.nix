# Returns `value`, after evaluating it and then making Nix's garbage collector run. This affects only memory use.
#
# The collector is conservative: when it runs in the middle of an evaluation, words on the deep stack keep earlier, finished evaluations alive, and the heap
# grows by gigabytes. Between two flake outputs the stack is shallow. Nix has no builtin for a collection, so this fills the heap with short-lived strings.
mebibytes: value:
let
  mebibyte = builtins.foldl' (text: _: text + text) "x" (builtins.genList (n: n) 20);
in
builtins.seq value (
  builtins.foldl' (result: _: builtins.seq (mebibyte + "x") result) value (
    builtins.genList (n: n) mebibytes
  )
)
