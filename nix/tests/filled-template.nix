# What the nixosConfigurations of a template must give once nix/check has uncommented its inventory.
systems:
let
  configs = map (system: system.config) (builtins.attrValues systems);
  runs = unit: builtins.any (config: config.systemd.services ? ${unit}) configs;
in
assert builtins.all (config: config.services.floe.package ? compiled) configs;
assert runs "floe-ingress";
assert runs "floe-backup-secrets";
assert runs "floe-notification-secrets";
assert builtins.any (config: config.system.build.toplevel.system == "aarch64-linux") configs;
builtins.deepSeq (map (config: config.system.build.toplevel.drvPath) configs) true
