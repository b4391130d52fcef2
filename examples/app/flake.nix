{
  description = "A small web app for `floe deploy`";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.11";

  outputs =
    { nixpkgs, ... }:
    {
      packages = nixpkgs.lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (
        system:
        let
          pkgs = nixpkgs.legacyPackages.${system};
        in
        {
          default = pkgs.writeShellScriptBin "app" ''
            exec ${pkgs.busybox}/bin/httpd -f -p 8080 -h ${./site}
          '';
        }
      );
    };
}
