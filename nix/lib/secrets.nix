# The module that has agenix or sops-nix decrypt a host's secrets. `floe cluster secrets` writes the files, and inventory.nix knows where they end up.
{
  # "agenix" or "sops-nix".
  tool,
  host,
  hasHcloudToken ? false,
  # Finds a file beside the inventory.
  find,
}:
let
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
    else
      [ ]
  );
  each =
    extension: secret:
    builtins.listToAttrs (
      map (name: {
        name = "floe-${name}";
        value = secret (find "secrets/${host.name}/${name}.${extension}");
      }) names
    );
in
if tool == "agenix" then
  {
    age.secrets = each "age" (file: {
      inherit file;
    });
  }
else
  {
    sops.secrets = each "json" (sopsFile: {
      inherit sopsFile;
      format = "binary";
    });
  }
