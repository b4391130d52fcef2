# A host that decrypts its secrets with agenix. `floe cluster secrets` writes the encrypted files.
{
  cluster.name = "agenix";
  cluster.bindWildcardDefaultHostNetwork = false;
  cluster.extraSecrets = [ "dns-token" ];

  cluster.secrets = "agenix";
  hosts.one = {
    address = "192.0.2.10";
    role = "both";
    recipient = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIReplaceWithTheKeyOfYourHost";
  };
}
