# Attach cloud hosts to a private network (10.0.0.0/16, subnet 10.0.0.0/24). For dedicated hosts, connect it to a vSwitch (subnet
# 10.0.1.0/24, VLAN 4000) that contains them.
{
  cluster = {
    name = "mine";
    datacenter = "fsn1";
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
    control-1 = {
      address = "10.0.0.2";
      publicAddress = "203.0.113.2";
      role = "server";
      hardware = "cloud.nix";
      hetzner = {
        kind = "cloud";
        ipv6 = "2001:db8:a::1/64";
        # From `ls -l /dev/disk/by-id`: the server's own disk, not a volume. The installation erases it.
        disks = [ "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_REPLACE-WITH-NUMBER" ];
      };
    };
    control-2 = {
      address = "10.0.0.3";
      publicAddress = "203.0.113.3";
      role = "server";
      hardware = "cloud.nix";
      hetzner = {
        kind = "cloud";
        ipv6 = "2001:db8:b::1/64";
        disks = [ "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_REPLACE-WITH-NUMBER" ];
      };
    };
    control-3 = {
      address = "10.0.0.4";
      publicAddress = "203.0.113.4";
      role = "server";
      # For an Arm server (CAX):
      # system = "aarch64-linux";
      hardware = "cloud.nix";
      hetzner = {
        kind = "cloud";
        ipv6 = "2001:db8:c::1/64";
        disks = [ "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_REPLACE-WITH-NUMBER" ];
      };
    };
    worker-1 = {
      address = "10.0.1.2";
      publicAddress = "198.51.100.10";
      role = "client";
      hardware = "dedicated.nix";
      # ingress = true;
      hetzner = {
        kind = "dedicated";
        ipv6 = "2001:db8:1::1/64";
        vlan = 4000;
        gateway = "10.0.1.1";
        # From `ls -l /dev/disk/by-id` in the rescue system. The installation erases both.
        disks = [
          "/dev/disk/by-id/nvme-REPLACE-WITH-FIRST-DISK"
          "/dev/disk/by-id/nvme-REPLACE-WITH-SECOND-DISK"
        ];
      };
    };
  };

  # Cloud servers that come and go with demand. See docs/guide/scaling.md in floe.
  # pools.workers = {
  #   max = 5;
  #   serverTypes = [ "cx33" "cpx32" ];
  #   locations = [ "fsn1" ];
  #   network = 4711;
  #   hardware = "pool.nix";
  # };
}
