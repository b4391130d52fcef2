# What mkCluster makes of cluster.notifications, and the templates of task logs. Each case has what is `found` and what it `is` meant to be.
{ self, lib }:
let
  # The templates' commented example.
  notifications = {
    webhook.chat = {
      format = "slack";
      urlFile = "slack-url";
    };
    email.ops = {
      host = "smtp.example.com";
      username = "floe";
      passwordFile = "smtp-password";
      from = "floe@example.com";
      to = [ "ops@example.com" ];
    };
    heartbeat.urlFile = "heartbeat-url";
  };
  inventory =
    cluster:
    lib.recursiveUpdate (import ../../templates/hetzner/hosts.nix) {
      inherit cluster;
      hosts.control-2.role = "both";
    };
  make =
    cluster:
    builtins.mapAttrs (_: system: system.config)
      (self.lib.mkCluster {
        root = ../../templates/hetzner;
        inventory = inventory cluster;
        modules = [
          { options.disko.devices = lib.mkOption { type = lib.types.anything; }; }
          ../../templates/hetzner/common.nix
        ];
      }).nixosConfigurations;
  plain = make { };
  inherit
    (make {
      notifications = lib.recursiveUpdate notifications {
        delay = "1m";
        webhook.phone = {
          url = "https://ntfy.example.com/floe";
          tokenFile = "/run/keys/100%";
          caFile = "/etc/ssl/my-ca.pem";
          minSeverity = "critical";
          namespaces = [ "shop" ];
          includeOutput = true;
        };
      };
    })
    control-1
    control-2
    worker-1
    ;
  copyCommand = config: config.systemd.services.floe-notification-secrets.serviceConfig.ExecStart;
  groups =
    pattern: text: builtins.concatLists (builtins.filter builtins.isList (builtins.split pattern text));
  withoutReload = config: removeAttrs config.systemd.services.floe [ "reloadTriggers" ];
  encrypted =
    isServer:
    import ../lib/secrets.nix {
      tool = "agenix";
      host = {
        name = "a";
        inherit isServer;
      };
      notificationSecrets = [ "slack-url" ];
      find = _: ./notifications.nix;
    };
in
{
  # For the agent to validate.
  machines.notifying-server = control-1;

  expected = {
    servers-get-the-notifications-and-the-cluster-name = {
      found = with control-1.services.floe; {
        inherit (configuration.server) cluster_name;
        inherit (configuration.notifications) delay heartbeat;
        inherit (configuration.notifications.webhook) phone;
        inherit (configuration.notifications.email.ops) password_file;
      };
      is = {
        cluster_name = "mine";
        delay = "1m";
        heartbeat.url_file = "/run/floe-notifications/heartbeat.urlFile";
        password_file = "/run/floe-notifications/ops.passwordFile";
        phone = {
          url = "https://ntfy.example.com/floe";
          token_file = "/run/floe-notifications/phone.tokenFile";
          ca_file = "/etc/ssl/my-ca.pem";
          min_severity = "critical";
          namespaces = [ "shop" ];
          include_output = true;
        };
      };
    };
    clients-and-clusters-without-notifications-get-none = {
      found =
        builtins.concatMap
          (config: [
            (config.services.floe.configuration ? notifications)
            (config.systemd.services ? floe-notification-secrets)
          ])
          [
            worker-1
            plain.control-1
          ];
      is = builtins.genList (_: false) 4;
    };
    notification-secrets-are-copied-for-the-agents-user = {
      found =
        groups "-o ([a-z]+)" (copyCommand control-1 + copyCommand control-2)
        ++ groups "\"(/[^\"]+)\" \"/run/floe-notifications/" (copyCommand control-1);
      is = [
        "floe"
        "root"
        "/etc/floe/notify-slack-url"
        "/etc/floe/notify-heartbeat-url"
        "/etc/floe/notify-smtp-password"
        "/run/keys/100%%"
      ];
    };
    new-receivers-with-secrets-reload-a-sandboxed-server = {
      found = [
        (withoutReload control-1 == withoutReload plain.control-1)
        (
          control-1.systemd.services.floe.reloadTriggers
          == plain.control-1.systemd.services.floe.reloadTriggers
        )
      ];
      is = [
        true
        false
      ];
    };
    only-servers-decrypt-notification-secrets = {
      found = [
        (self.lib.readInventory (inventory {
          inherit notifications;
          secrets = "agenix";
        })).cluster.notificationSecrets.slack-url
        ((encrypted true).age.secrets ? floe-notify-slack-url)
        ((encrypted false).age.secrets ? floe-notify-slack-url)
        (builtins.length (encrypted true).systemd.services.floe-notification-secrets.restartTriggers)
      ];
      is = [
        "/run/agenix/floe-notify-slack-url"
        true
        false
        1
      ];
    };
    the-template-forwards-task-logs-to-the-journal = {
      found = plain.worker-1.services.floe.configuration.client.log_forward;
      is.journal.type = "journald";
    };
  };
}
