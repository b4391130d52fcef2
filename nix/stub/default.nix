# `import nixpkgs { ... }`.
{
  system,
  config ? { },
  overlays ? [ ],
}:
builtins.foldl' (pkgs: overlay: pkgs // overlay pkgs pkgs)
  ((import ./flake.nix).outputs { }).legacyPackages.${system}
  overlays
