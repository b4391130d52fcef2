# Server secrets from sops-nix. Pass this and the sops-nix module to mkCluster. Create secrets.yaml with sops.
{ config, lib, ... }:
let
  inherit (config.sops) secrets;
in
lib.mkIf config.services.floe.server.enable {
  sops.defaultSopsFile = ./secrets.yaml;
  sops.secrets.floe-bootstrap = { };
  sops.secrets.floe-keyring-key = { };

  services.floe.server.bootstrapSecretFile = secrets.floe-bootstrap.path;
  services.floe.server.keyringKeyFile = secrets.floe-keyring-key.path;
}
