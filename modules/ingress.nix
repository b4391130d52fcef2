# HTTPS ingress: a Caddy that the agent configures through its admin socket.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  cfg = config.services.floe;
  inherit (cfg.client) ingress;
  directory = "/var/lib/floe-ingress";
  spool = "/run/floe-ingress";
in
{
  options.services.floe.client.ingress = {
    enable = mkOption {
      type = types.bool;
      default = false;
      description = "Whether this node serves the `hostnames` of services by HTTPS. This runs Caddy and opens ports 80 and 443.";
    };
    package = mkOption {
      type = types.package;
      default = pkgs.caddy;
      defaultText = lib.literalExpression "pkgs.caddy";
      description = "The Caddy to run. Use `pkgs.caddy.withPlugins` to add a DNS provider.";
    };
    trustedProxies = mkOption {
      type = types.listOf types.nonEmptyStr;
      default = [ ];
      example = [ "10.0.0.0/16" ];
      description = "Addresses and CIDR ranges of load balancers whose `X-Forwarded-*` headers are believed.";
    };
    proxyProtocol = mkOption {
      type = types.listOf types.nonEmptyStr;
      default = [ ];
      example = [ "10.0.0.2" ];
      description = "Addresses and CIDR ranges of load balancers that may send a PROXY protocol header.";
    };
    dnsProvider = mkOption {
      type = types.attrsOf types.str;
      default = { };
      example = {
        name = "hetzner";
        api_token = "{file./run/credentials/floe-ingress.service/dns-token}";
      };
      description = "`name` and settings of the Caddy module that answers DNS challenges, for wildcards and names that the CA cannot reach. They are world-readable, so pass a token through `credentials`.";
    };
    credentials = mkOption {
      type = types.attrsOf (import ./types.nix { inherit lib; }).runtimeFile;
      default = { };
      example.dns-token = "/run/secrets/dns-token";
      description = "Secret files that Caddy reads as `/run/credentials/floe-ingress.service/NAME`. A missing one is empty until `floe-ingress` restarts, so that other sites keep working.";
    };
    requestLog = mkOption {
      type = types.nullOr types.bool;
      default = null;
      description = "Whether the request log has paths, client addresses and user agents. By default it does.";
    };
    email = mkOption {
      type = types.nullOr types.str;
      default = null;
      description = "The contact of the ACME account.";
    };
    acmeDirectory = mkOption {
      type = types.nullOr types.str;
      default = null;
      description = "The URL of the ACME directory. By default, Let's Encrypt, whose terms of service you then accept.";
    };
  };

  config = lib.mkIf (cfg.enable && ingress.enable) {
    assertions = [
      {
        assertion = cfg.client.enable && cfg.client.dns.enable;
        message = "services.floe.client.ingress needs a client with its DNS server: set client.enable and client.dns.enable.";
      }
    ];
    services.floe.settings.client.ingress = {
      inherit directory;
      spool_directory = spool;
      trusted_proxies = lib.mkIf (ingress.trustedProxies != [ ]) ingress.trustedProxies;
      proxy_protocol = lib.mkIf (ingress.proxyProtocol != [ ]) ingress.proxyProtocol;
      dns_provider = lib.mkIf (ingress.dnsProvider != { }) ingress.dnsProvider;
      request_log = lib.mkIf (ingress.requestLog != null) ingress.requestLog;
      email = lib.mkIf (ingress.email != null) ingress.email;
      acme_directory = lib.mkIf (ingress.acmeDirectory != null) ingress.acmeDirectory;
    };
    networking.firewall.allowedTCPPorts = [
      (cfg.configuration.client.ingress.http_port or 80)
      (cfg.configuration.client.ingress.https_port or 443)
    ];
    users.users.floe-ingress = {
      isSystemUser = true;
      group = "floe-ingress";
    };
    users.groups.floe-ingress = { };
    environment.etc."floe-ingress.json".text = builtins.toJSON {
      admin = {
        listen = "unix/admin.sock";
        origins = [ "floe" ];
      };
    };
    # It does not depend on floe.service: it resumes its last configuration, and serves while the agent restarts.
    systemd.services.floe-ingress = {
      description = "floe ingress (Caddy)";
      wantedBy = [ "multi-user.target" ];
      after = [ "network.target" ];
      startLimitIntervalSec = 0;
      stopIfChanged = false;
      serviceConfig = import ./sandbox.nix // {
        ExecStart = "${lib.getExe ingress.package} run --resume --config /etc/floe-ingress.json";
        LoadCredential = lib.mapAttrsToList (name: path: "${name}:${path}") ingress.credentials;
        SetCredential = lib.mapAttrsToList (name: _: "${name}:\\n") ingress.credentials;
        User = "floe-ingress";
        # Caddy owns the mount point, so that it can still log there after a rollback to a unit without the spool.
        StateDirectory = "floe-ingress floe-ingress/spool";
        StateDirectoryMode = "0700";
        RuntimeDirectory = "floe-ingress";
        RuntimeDirectoryMode = "0700";
        RuntimeDirectoryPreserve = true;
        BindPaths = "${spool}:${directory}/spool";
        WorkingDirectory = directory;
        Environment = [
          "XDG_CONFIG_HOME=${directory}"
          "XDG_DATA_HOME=${directory}"
        ];
        Restart = "always";
        RestartSec = 1;
        TimeoutStopSec = 10;
        LimitNOFILE = 1048576;
        # In a user namespace the capability would not count for the host's ports.
        PrivateUsers = false;
        AmbientCapabilities = "CAP_NET_BIND_SERVICE";
        CapabilityBoundingSet = "CAP_NET_BIND_SERVICE";
      };
    };
  };
}
