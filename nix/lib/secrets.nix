# The module that has agenix or sops-nix decrypt a host's secrets. `floe cluster secrets` writes the files, and inventory.nix knows where they end up.
{
  # "agenix" or "sops-nix".
  tool,
  host,
  hasHcloudToken ? false,
  # The names of the secrets in cluster.notifications.
  notificationSecrets ? [ ],
  # The names of this host's secrets for cluster.backup.
  backupSecrets ? [ ],
  # The names of the secrets of cluster.federation.peers.
  federationSecrets ? [ ],
  # The names of the operator's own secrets for this host.
  extraSecrets ? [ ],
  # The names of the secrets of cluster.variables and cluster.objects.
  variableSecrets ? [ ],
  # Finds a file beside the inventory.
  find,
}:
let
  notifyNames = if host.isServer then map (name: "notify-${name}") notificationSecrets else [ ];
  federationNames = if host.isServer then federationSecrets else [ ];
  names = [
    "host-secret"
  ]
  ++ backupSecrets
  ++ map (name: "extra-${name}") extraSecrets
  ++ (
    if host.isServer then
      [
        "bootstrap-secret"
        "keyring-key"
      ]
      ++ (if hasHcloudToken then [ "hcloud-token" ] else [ ])
      ++ notifyNames
      ++ federationNames
      ++ map (name: "variable-${name}") variableSecrets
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
  # A changed secret keeps its path, so the unit would not copy it again.
  copyAgain =
    unit: copied:
    if copied == [ ] then
      { }
    else
      { ${unit}.restartTriggers = map (name: builtins.hashFile "sha256" (fileOf name)) copied; };
  services =
    copyAgain "floe-notification-secrets" notifyNames
    // copyAgain "floe-backup-secrets" backupSecrets
    // copyAgain "floe-federation-secrets" federationNames;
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
// (if services == { } then { } else { systemd = { inherit services; }; })
