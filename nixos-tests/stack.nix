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
builtins.mapAttrs (_: node: {
  imports = [
    node
    ./stack-images.nix
  ];
  services.floe.settings.client = {
    # The jobs reserve far more than they use.
    memory_total_mb = 2048;
  };
  environment.etc = builtins.listToAttrs (
    map (name: {
      name = "stack/${name}";
      value.text = builtins.readFile (../examples/stack + "/${name}");
    }) files
  );
}) nodes
