# The database and the app of examples/stack, on two ingress nodes.
{ cluster, ... }:
let
  nodes = cluster {
    hosts = {
      left = {
        address = "192.168.1.1";
        role = "both";
        ingress = true;
      };
      right = {
        address = "192.168.1.2";
        role = "client";
        ingress = true;
      };
    };
  };
  files = [
    "1-db.hcl"
    "2-app.hcl"
    "app.py"
    "db.volume.hcl"
  ];
in
builtins.mapAttrs (
  _: node:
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
    imports = [ node ];
    services.floe.settings.client = {
      images.sources = [
        "/nix/store"
        "/var/cache/floe-stack"
      ];
      # The jobs reserve far more than they use.
      memory_total_mb = 2048;
    };
    systemd.tmpfiles.rules = lib.mapAttrsToList (
      name: package: "L+ /var/cache/floe-stack/${name}.tar - - - - ${image name package}"
    ) images;
    environment.etc = builtins.listToAttrs (
      map (name: {
        name = "stack/${name}";
        value.text = builtins.readFile (../examples/stack + "/${name}");
      }) files
    );
  }
) nodes
