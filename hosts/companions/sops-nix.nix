# A host that decrypts its secrets with sops-nix. `floe cluster secrets` writes the encrypted files.
{
  cluster.name = "sops-nix";
  cluster.bindWildcardDefaultHostNetwork = false;
  cluster.extraSecrets = [ "dns-token" ];

  cluster.secrets = "sops-nix";
  hosts.one = {
    address = "192.0.2.10";
    role = "both";
    recipient = "age1replacewiththekeyofyourhost0000000000000000000000000000000";
  };
}
