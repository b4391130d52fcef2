{
  description = "A stand-in for nixpkgs: the module system, declarations of the NixOS options that floe's modules write to, and derivations that are never built";

  outputs =
    inputs:
    let
      lib = import ./lib;
      systems = lib.platforms.linux ++ lib.platforms.darwin;
      # As a flake input, the stub has other store paths than in nix/tests/stubbed.nix, like a real nixpkgs. A test that mixes the two then fails.
      salt = if inputs ? self then "input" else "";
      pkgsFor =
        system:
        import ./pkgs.nix {
          inherit
            lib
            pkgsFor
            salt
            system
            ;
        };
    in
    {
      isStub = true;
      legacyPackages = lib.genAttrs systems pkgsFor;
      lib = lib // {
        nixosSystem =
          {
            modules,
            specialArgs ? { },
            system ? null,
          }:
          import ./nixos {
            inherit
              lib
              pkgsFor
              modules
              specialArgs
              system
              ;
          };
      };
    };
}
