# The images of examples/stack, for a client.
{ lib, pkgs, ... }:
let
  # What examples/stack/prepare builds from Debian packages.
  image =
    name: package:
    pkgs.dockerTools.buildImage {
      inherit name;
      copyToRoot = [ pkgs.busybox ];
      extraCommands = ''
        mkdir -p etc
        mkdir -m 1777 tmp
        echo '${name}:x:999:999::/tmp:/bin/sh' >etc/passwd
        echo '${name}:x:999:' >etc/group
      '';
      config = {
        User = name;
        Env = [ "PATH=${package}/bin:/bin" ];
      };
    };
  images = {
    postgres = pkgs.postgresql;
    python = pkgs.python3.withPackages (packages: [ packages.psycopg2 ]);
  };
in
{
  services.floe.settings.client.images.sources = [
    "/nix/store"
    "/var/cache/floe-stack"
  ];
  systemd.tmpfiles.rules = lib.mapAttrsToList (
    name: package: "L+ /var/cache/floe-stack/${name}.tar - - - - ${image name package}"
  ) images;
}
