# A source filter that keeps what the compiler reads, so that a change to anything else neither compiles floe nor restarts its agents.
# nix/check compares it with cargo's own list.
root: path: type:
let
  name = builtins.substring (builtins.stringLength (toString root) + 1) (-1) (toString path);
  matches = builtins.any (pattern: builtins.match pattern name != null);
  directories = [
    "crates(/[^/]+)?"
    "nix(/lib)?"
  ];
  included = [
    "Cargo\\.(toml|lock)"
    "crates/[^/]+/(Cargo\\.toml|build\\.rs|src(/.*)?)"
    "crates/consensus/base2histogram(/.*)?"
    "nix/lib/(inventory|inventory-data|regions)\\.nix"
    "nix/lib/jobs(/.*)?"
    "templates(/.*)?"
  ];
  # Only tests use these.
  excluded = [
    ".*/tests(\\.rs)?"
    "crates/(api/src/route|cli/src)/reference(\\.rs)?"
    "crates/(history|sim)/src/.*"
  ];
  # Cargo refuses a workspace in which any member lacks its targets.
  targets = [
    "crates/(history|sim)/src/lib\\.rs"
    "crates/sim/tests(/planted\\.rs)?"
    "xtask(/Cargo\\.toml|/src(/main\\.rs)?)?"
  ];
in
matches targets
|| (matches included || type == "directory" && matches directories) && !matches excluded
