# Server secrets from agenix. Pass this and the agenix module to mkCluster. Create the .age files with `agenix -e`.
{ config, lib, ... }:
let
  inherit (config.age) secrets;
in
lib.mkIf config.services.floe.server.enable {
  age.secrets.floe-bootstrap.file = ./floe-bootstrap.age;
  age.secrets.floe-keyring-key.file = ./floe-keyring-key.age;

  services.floe.server.bootstrapSecretFile = secrets.floe-bootstrap.path;
  services.floe.server.keyringKeyFile = secrets.floe-keyring-key.path;
}
