# The flake.nix of a stub nixpkgs. Its packages are in the nodes' store already. The test adds nix/stub/lib as ./lib, and row.json.
{
  outputs =
    _:
    let
      row = builtins.fromJSON (builtins.readFile ./row.json);
      packages = builtins.mapAttrs (_: outPath: { inherit outPath; }) row.packages;
      tools = packages.${row.client};
      pkgs = packages // {
        bash = tools;
        cacert = tools;
        coreutils = tools;
        gnugrep = tools;
        gnused = tools;
        patroni = tools;
      };
    in
    {
      lib = import ./lib;
      legacyPackages = {
        x86_64-linux = pkgs;
        aarch64-linux = pkgs;
      };
    };
}
