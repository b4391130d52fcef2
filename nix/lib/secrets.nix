# The module that has agenix or sops-nix decrypt a host's secrets. `floe cluster secrets` writes the files, and inventory.nix knows where they end up.
{
  # "agenix" or "sops-nix".
  tool,
  host,
  hasHcloudToken ? false,
  # The names of the secrets in cluster.notifications.
  notificationSecrets ? [ ],
  # Finds a file beside the inventory.
  find,
}:
let
  notifyNames = if host.isServer then map (name: "notify-${name}") notificationSecrets else [ ];
  names = [
    "host-secret"
  ]
  ++ (
    if host.isServer then
      [
        "bootstrap-secret"
        "keyring-key"
      ]
      ++ (if hasHcloudToken then [ "hcloud-token" ] else [ ])
      ++ notifyNames
    else
      [ ]
  );
  fileOf = name: find "secrets/${host.name}/${name}.${if tool == "agenix" then "age" else "json"}";
  each =
    secret:
    builtins.listToAttrs (
      map (name: {
        name = "floe-${name}";
        value = secret (fileOf name);
      }) names
    );
in
(
  if tool == "agenix" then
    {
      age.secrets = each (file: {
        inherit file;
      });
    }
  else
    {
      sops.secrets = each (sopsFile: {
        inherit sopsFile;
        format = "binary";
      });
    }
)
// (
  if notifyNames == [ ] then
    { }
  else
    {
      # A changed secret keeps its path, so the unit would not copy it again.
      systemd.services.floe-notification-secrets.restartTriggers = map (
        name: builtins.hashFile "sha256" (fileOf name)
      ) notifyNames;
    }
)
