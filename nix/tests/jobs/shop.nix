# The app of examples/django as declared jobs: it gets an image in place of `build`.
{
  pkgs,
  isPushed ? false,
}:
let
  source = ../../../examples/django;
  python = pkgs.python3.withPackages (ps: [
    ps.django
    ps.gunicorn
    ps.psycopg
  ]);
  built = pkgs.dockerTools.buildLayeredImage {
    name = "shop";
    contents = [
      pkgs.busybox
      python
    ];
    extraCommands = "mkdir -m 1777 tmp && mkdir app && cp -r ${source + "/shop"} app/shop";
    config = {
      User = "999";
      WorkingDir = "/app";
      Env = [
        "PATH=/bin"
        "DJANGO_SETTINGS_MODULE=shop.settings"
        "PYTHONUNBUFFERED=1"
      ];
    };
  };
  image = if isPushed then "images.floe/shop:v1" else "docker-archive:${built}";
  inherit (import (source + "/jobs.nix")) app;
in
{
  app = removeAttrs app [ "build" ] // {
    inherit image;
  };
}
