# Where the servers report problems. The agent reads copies of the secrets, which a unit of their own makes. As credentials of the agent's unit, they
# would restart the agent whenever one is added, and a missing one would keep it from starting.
{ config, lib, ... }:
let
  inherit (lib) mkOption types;
  inherit (import ./types.nix { inherit lib; }) runtimeFile duration;
  cfg = config.services.floe;
  inherit (cfg.notifications) webhook email heartbeat;
  maybe =
    type: example: description:
    mkOption {
      type = types.nullOr type;
      default = null;
      inherit example description;
    };
  required =
    type: example: description:
    mkOption { inherit type example description; };

  caFile =
    maybe (types.strMatching "/.*") "/etc/ssl/my-ca.pem"
      "PEM file of the CAs to trust instead of the system's. The agent must be able to read it.";
  endpointOptions = {
    url =
      maybe (types.strMatching "https?://.+") "https://alerts.example.com/floe"
        "The URL, if it is not secret. It is world-readable in the Nix store.";
    urlFile = maybe runtimeFile "/run/secrets/floe-url" "File containing the URL, instead of `url`.";
    tokenFile = maybe runtimeFile "/run/secrets/floe-token" "File containing a bearer token.";
    inherit caFile;
  };
  routeOptions = {
    minSeverity = maybe (types.enum [
      "warning"
      "critical"
    ]) "critical" "Lowest severity that this receiver gets. If null, it gets all.";
    namespaces = maybe (types.listOf types.nonEmptyStr) [
      "shop"
    ] "Namespaces whose problems this receiver gets. If null, it gets all problems.";
    includeOutput =
      maybe types.bool true
        "Whether messages include task output, which may contain secrets. The agent's default is false.";
  };
  webhookOptions =
    endpointOptions
    // routeOptions
    // {
      format = maybe (types.enum [
        "json"
        "slack"
        "ntfy"
      ]) "slack" "Format of the request. The agent's default is `json`.";
    };
  emailOptions = routeOptions // {
    host = required types.nonEmptyStr "smtp.example.com" "Name or address of the SMTP server.";
    port =
      maybe types.port 587
        "Port of the SMTP server. If null, 587 for `starttls`, 465 for `implicit` and 25 for `none`.";
    tls = maybe (types.enum [
      "starttls"
      "implicit"
      "none"
    ]) "implicit" "Encryption. If null, `implicit` on port 465 and otherwise `starttls`.";
    username = maybe types.nonEmptyStr "floe" "User name for the SMTP login.";
    passwordFile =
      maybe runtimeFile "/run/secrets/floe-smtp"
        "File containing the password for the SMTP login.";
    from = required types.nonEmptyStr "floe@example.com" "Sender address.";
    to = required (types.listOf types.nonEmptyStr) [ "ops@example.com" ] "Recipient addresses.";
    inherit caFile;
  };

  directory = "floe-notifications";
  secretKeys = {
    urlFile = "url_file";
    tokenFile = "token_file";
    passwordFile = "password_file";
  };
  agentKeys = secretKeys // {
    caFile = "ca_file";
    minSeverity = "min_severity";
    includeOutput = "include_output";
  };
  given = lib.filterAttrs (_: value: value != null);
  copyOf = name: key: "/run/${directory}/${name}.${key}";
  settingsOf =
    name: receiver:
    lib.mapAttrs' (
      key: value:
      lib.nameValuePair (agentKeys.${key} or key) (if secretKeys ? ${key} then copyOf name key else value)
    ) (given receiver);

  hasHeartbeat = given heartbeat != { };
  receivers = webhook // email // lib.optionalAttrs hasHeartbeat { inherit heartbeat; };
  # The path of each secret, followed by that of its copy.
  copies = builtins.concatMap (
    name:
    builtins.concatMap (
      key:
      lib.optionals (receivers.${name}.${key} or null != null) [
        receivers.${name}.${key}
        (copyOf name key)
      ]
    ) (builtins.attrNames secretKeys)
  ) (builtins.attrNames receivers);

  check = assertion: option: text: {
    inherit assertion;
    message = "services.floe.notifications${option}: ${text}";
  };
  hasOneUrl =
    option: endpoint:
    check (
      (endpoint.url == null) != (endpoint.urlFile == null)
    ) option "set either url or, if the URL is secret, urlFile";
in
{
  options.services.floe = {
    notifications = {
      delay =
        maybe duration "2m"
          "How long a problem must last before it is notified. The agent's default is 30 seconds.";
      uiUrl =
        maybe types.str "https://floe.example.com:4646"
          "Where your browser reaches the web UI. Messages then link to their job or node.";
      webhook = mkOption {
        type = types.attrsOf (types.submodule { options = webhookOptions; });
        default = { };
        example.chat = {
          format = "slack";
          urlFile = "/run/secrets/floe-slack-url";
        };
        description = "Receivers that get HTTP requests, by name. Set the same on all servers.";
      };
      email = mkOption {
        type = types.attrsOf (types.submodule { options = emailOptions; });
        default = { };
        description = "Receivers that get e-mail, by name. Set the same on all servers.";
      };
      heartbeat = endpointOptions // {
        interval =
          maybe duration "5m"
            "Interval between the leader's requests to an outside monitor. The agent's default is one minute.";
      };
    };
    notificationSettings = mkOption {
      type = types.attrsOf types.anything;
      internal = true;
      description = "The agent's `notifications` block.";
    };
  };

  config = lib.mkIf cfg.enable {
    services.floe.notificationSettings = {
      inherit (cfg.notifications) delay;
      ui_url = cfg.notifications.uiUrl;
      webhook = builtins.mapAttrs settingsOf webhook;
      email = builtins.mapAttrs settingsOf email;
      heartbeat = settingsOf "heartbeat" heartbeat;
    };

    assertions = [
      (check (
        receivers != { } || cfg.notifications.delay != null || cfg.notifications.uiUrl != null
        -> cfg.server.enable
      ) "" "is for servers: set services.floe.server.enable, or remove it")
    ]
    ++ lib.optional hasHeartbeat (hasOneUrl ".heartbeat" heartbeat)
    ++ lib.mapAttrsToList (name: hasOneUrl ".webhook.${name}") webhook;

    systemd.services = lib.mkIf (cfg.server.enable && copies != [ ]) {
      floe-notification-secrets = import ./secret-copies.nix { inherit config lib; } {
        description = "floe: notification secrets for the agent";
        inherit directory copies;
      };
    };
  };
}
