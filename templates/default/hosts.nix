# The inventory: each host's private address and role (server, client or both).
{
  cluster = {
    name = "mine";
    # The NixOS release that the hosts were first installed with. Keep it when you upgrade.
    stateVersion = "26.11";
    # May log in as root on every host. Password logins are disabled.
    sshKeys = [
      "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIExampleExampleExampleExampleExampleExampleExam you@example"
    ];
    # How secrets reach the hosts: "files" (copied over SSH), "agenix" or "sops-nix".
    # Never keep an unencrypted secret in this directory: Nix copies it into the world-readable store.
    secrets = "files";
    # Mapped ports listen only on each host's `address`. To publish one, set `host_network = "public"` on the port in the job.
    bindWildcardDefaultHostNetwork = false;
    hostNetworks.public.defaultRoute = true;

    # Where volumes and the cluster's state are backed up. `floe cluster secrets` then creates the password and the SSH key. See docs/guide/disaster-recovery.md in floe.
    # backup = {
    #   repository = "sftp://u123456@u123456.your-storagebox.de:23/floe";
    #   # From: ssh-keyscan -t ed25519 -p 23 u123456.your-storagebox.de
    #   hostKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIReplaceWithTheKeyOfYourStorageServer0000000";
    # };

    # The secrets of your apps: generated once, or from a file that you create in ~/.floe-secrets/CLUSTER. See docs/reference/declarations.md in floe.
    # variables.example = {
    #   PASSWORD.generate = true;
    #   TOKEN.file = "example-token";
    # };

    # Where problems are reported. Each ...File names a file that you create in ~/.floe-secrets/CLUSTER. See docs/guide/monitoring.md in floe.
    # notifications = {
    #   webhook.chat = {
    #     format = "slack";
    #     urlFile = "slack-url";
    #   };
    #   email.ops = {
    #     host = "smtp.example.com";
    #     username = "floe";
    #     passwordFile = "smtp-password";
    #     from = "floe@example.com";
    #     to = [ "ops@example.com" ];
    #   };
    #   # An outside monitor, which notices when the whole cluster is down.
    #   heartbeat.urlFile = "heartbeat-url";
    # };
  };

  # `floe cluster add root@HOST [-name NAME] [-role ROLE]` writes a machine's entry, and removes the example hosts unless you have edited them.
  # A client with `ingress = true;` serves the host names of your services by HTTPS. See docs/guide/ingress.md in floe.
  hosts = {
    one = {
      address = "10.0.0.1";
      role = "both";
      hardware = "hardware/one.nix";
      # ingress = true;
    };
    two = {
      address = "10.0.0.2";
      role = "both";
      hardware = "hardware/two.nix";
    };
    three = {
      address = "10.0.0.3";
      role = "both";
      hardware = "hardware/three.nix";
      # For an Arm machine:
      # system = "aarch64-linux";
    };
  };
}
