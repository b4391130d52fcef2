# Hosts without a private network, which communicate through Tailscale.
{
  cluster = {
    name = "tailnet";
    secrets = "files";
    tailnet = "tail1234.ts.net";
    bindWildcardDefaultHostNetwork = false;
  };

  hosts.cloud = {
    address = "192.0.2.10";
    role = "server";
  };
  hosts.home = {
    address = "192.168.0.10";
    role = "client";
    extraSecrets = [ "dns-token" ];
  };
}
