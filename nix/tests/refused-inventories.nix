# Inventories that are refused, each for one reason, and with which words. The modules' tests ask Nix, and crates/inventory floe's own evaluator.
{ lib }:
let
  host = address: {
    inherit address;
    role = "server";
  };
  good = {
    cluster.name = "test";
    hosts = {
      a = host "10.0.0.1";
      b = host "10.0.0.2";
      c = host "10.0.0.3";
    };
  };
  with' = change: lib.recursiveUpdate good change;
  region = name: peer: address: {
    cluster = {
      inherit name;
      region = name;
      federation.peers.${peer} = { };
    };
    hosts."${name}-1" = host address;
  };
  fsn = region "fsn" "hel" "10.0.0.1";
  hel = region "hel" "fsn" "10.1.0.1";
  regions = first: second: {
    regions = [
      (lib.recursiveUpdate fsn first)
      (lib.recursiveUpdate hel second)
    ];
  };
  authority = name: { cluster.federation.authoritativeRegion = name; };
  # Of the right form, and of nobody.
  keyOf = name: builtins.concatStringsSep "" (builtins.genList (_: name) 42) + "A=";
  tunnelled =
    change:
    lib.recursiveUpdate (with' {
      cluster.wireguard = { };
      hosts = {
        a.wireguard = {
          address = "10.90.0.1";
          publicKey = keyOf "a";
        };
        b.wireguard = {
          address = "10.90.0.2";
          publicKey = keyOf "b";
        };
        c.wireguard = {
          address = "10.90.0.3";
          publicKey = keyOf "c";
        };
      };
    }) change;
  only = hosts: {
    cluster.name = "test";
    inherit hosts;
  };
  pooled = change: {
    pools.workers = {
      max = 11;
      serverTypes = [ "cx33" ];
      locations = [ "fsn1" ];
      network = 7;
    }
    // change;
  };
  floating =
    change:
    lib.recursiveUpdate (with' {
      cluster.floatingIp = {
        id = 42;
        address = "203.0.113.80";
      };
      hosts.a = {
        role = "both";
        ingress = true;
        hetzner = {
          kind = "cloud";
          id = 1;
        };
      };
    }) change;
in
{
  a-secret-in-the-inventory = {
    inventory = with' { cluster.variables."nomad/apps/shop".KEY = "s3cret"; };
    says = "a value would be in the Nix store";
  };
  a-key-without-a-value = {
    inventory = with' { cluster.variables.mail.KEY = { }; };
    says = "cluster.variables.mail.KEY: has no value";
  };
  a-secret-file-in-the-store = {
    inventory = with' { cluster.variables.mail.KEY.file = "/nix/store/a-key"; };
    says = "cluster.variables.mail.KEY.file: must be the name of a file";
  };
  a-file-that-is-generated-and-supplied = {
    inventory = with' {
      cluster.variables.mail = {
        A.file = "key";
        B = {
          file = "key";
          generate = true;
        };
      };
    };
    says = "the file key is generated for one key, and not for another";
  };
  an-unknown-kind-of-object = {
    inventory = with' { cluster.objects.quotas.a = { }; };
    says = "cluster.objects.quotas: unknown key";
  };
  a-volume-on-a-server = {
    inventory = with' { cluster.objects.volumes.data.host = "a"; };
    says = "cluster.objects.volumes.data.host: must be one of the hosts that run tasks";
  };
  a-client-secret-in-the-inventory = {
    inventory = with' { cluster.objects.authMethods.sso.config.OIDCClientSecret = "s3cret"; };
    says = "use clientSecretFile";
  };
  an-assumption-about-no-host = {
    inventory = with' { cluster.assume.hosts.d.volumes = [ "data" ]; };
    says = "cluster.assume.hosts.d: is none of the hosts";
  };
  a-pool-behind-wireguard = {
    inventory = tunnelled (pooled { });
    says = "pools: cannot be combined with WireGuard";
  };
  a-pool-without-a-limit = {
    inventory = with' (pooled {
      max = null;
    });
    says = "pools.workers.max: must be the most machines";
  };
  a-pool-with-a-named-snapshot = {
    inventory = with' (pooled {
      image = "nixos";
    });
    says = "pools.workers.image: must be the numeric ID";
  };
  a-pool-larger-than-its-placement-group = {
    inventory = with' (pooled {
      target.placement_group = 3;
    });
    says = "pools.workers.max: is 11, but a placement group holds at most 10";
  };
  a-pool-that-cannot-reach-a-host = {
    inventory = with' (pooled { } // { cluster.privateNetwork = "10.0.0.2/31"; });
    says = "hosts.a.address: is outside cluster.privateNetwork (10.0.0.2/31)";
  };
  a-floating-ip-without-a-holder = {
    inventory = floating { hosts.a.ingress = false; };
    says = "cluster.floatingIp: no host can hold it";
  };
  a-floating-ip-of-ipv6 = {
    inventory = floating { cluster.floatingIp.address = "2001:db8::1"; };
    says = "cluster.floatingIp.address: must be its IPv4 address";
  };
  a-server-id-on-two-hosts = {
    inventory = floating {
      hosts.b.hetzner = {
        kind = "cloud";
        id = 1;
      };
    };
    says = "hosts.b.hetzner.id: 1 is the hetzner.id of a as well";
  };
  two-hosts-with-one-address = {
    inventory = with' {
      hosts.b.address = "10.0.0.1";
      hosts.b.targetHost = "b.example";
    };
    says = "hosts.b.address: \"10.0.0.1\" is the address of a as well; give each host its own";
  };
  two-hosts-in-one-place = {
    inventory = with' {
      hosts.a.targetHost = "x";
      hosts.b.targetHost = "x";
    };
    says = "hosts.b.targetHost: \"x\" is the targetHost of a as well";
  };
  an-even-number = {
    inventory = only {
      a = host "10.0.0.1";
      b = host "10.0.0.2";
    };
    says = "hosts: 2 are servers (a, b), which tolerate no more failures than 1; use an odd number, or acknowledge it: cluster.evenServers = true";
  };
  too-many = {
    inventory = only (
      lib.genAttrs [
        "a"
        "b"
        "c"
        "d"
        "e"
        "f"
        "g"
        "h"
        "i"
      ] (n: host "fd00::${n}")
      // {
        # "g", "h" and "i" are no digits of an address.
        g = host "fd00::10";
        h = host "fd00::11";
        i = host "fd00::12";
      }
    );
    says = "hosts: 9 are servers, and at most 7 can bootstrap a cluster";
  };
  no-server = {
    inventory = only {
      a = host "10.0.0.1" // {
        role = "client";
      };
    };
    says = "hosts: none is a server; give one host the role server or both";
  };
  an-unknown-role = {
    inventory = with' {
      hosts.d = host "10.0.0.4" // {
        role = "sever";
      };
    };
    says = "hosts.d.role: \"sever\" is not a role; use one of server, client, both";
  };
  no-role = {
    inventory = with' { hosts.d.address = "10.0.0.4"; };
    says = "hosts.d.role: is missing";
  };
  no-address = {
    inventory = with' { hosts.d.role = "client"; };
    says = "hosts.d.address: is missing; set the IP address";
  };
  a-name-for-an-address = {
    inventory = with' { hosts.a.address = "a.example"; };
    says = "hosts.a.address: \"a.example\" is not an IP address";
  };
  an-address-that-cannot-be = {
    inventory = with' { hosts.a.address = "10.0.0.256"; };
    says = "hosts.a.address: \"10.0.0.256\" is not an IP address";
  };
  a-host-that-cannot-be-called-so = {
    inventory = with' {
      hosts.Web_1 = host "10.0.0.4" // {
        role = "client";
      };
    };
    says = "hosts.Web_1: a host name may contain lowercase letters";
  };
  an-unknown-key = {
    inventory = with' { hosts.a.adress = "10.0.0.9"; };
    says = "hosts.a.adress: unknown key; remove it, or use one of address, class";
  };
  an-unknown-key-of-the-cluster = {
    inventory = with' { cluster.nmae = "x"; };
    says = "cluster.nmae: unknown key";
  };
  wireguard-without-a-set = {
    inventory = with' { cluster.wireguard = true; };
    says = "cluster.wireguard: must be a set";
  };
  a-host-outside-of-the-tunnel = {
    inventory = tunnelled { hosts.b.wireguard = null; };
    says = "hosts.b.wireguard: is missing; the other hosts communicate through WireGuard";
  };
  a-tunnel-without-address = {
    inventory = tunnelled { hosts.b.wireguard.address = null; };
    says = "hosts.b.wireguard.address: null is not an IP address; use one from a network";
  };
  a-tunnel-that-is-no-other-place = {
    inventory = tunnelled { hosts.b.wireguard.address = "10.0.0.1"; };
    says = "hosts.b.wireguard.address: \"10.0.0.1\" is already a host's address outside the tunnel";
  };
  two-hosts-at-one-end = {
    inventory = tunnelled { hosts.b.wireguard.address = "10.90.0.1"; };
    says = "hosts.b.wireguard.address: \"10.90.0.1\" is the wireguard.address of a as well; give each host its own";
  };
  two-hosts-with-one-key = {
    inventory = tunnelled { hosts.b.wireguard.publicKey = keyOf "a"; };
    says = "hosts.b.wireguard.publicKey: \"${keyOf "a"}\" is the wireguard.publicKey of a as well";
  };
  half-a-key = {
    inventory = tunnelled { hosts.b.wireguard.publicKey = "abc="; };
    says = "hosts.b.wireguard.publicKey: \"abc=\" is not a public key; use the output of wg pubkey for the host's private key";
  };
  a-private-key-in-the-inventory = {
    inventory = tunnelled { hosts.b.wireguard.privateKey = keyOf "b"; };
    says = "hosts.b.wireguard.privateKey: unknown key; remove it, or use one of address, privateKeyFile, publicKey";
  };
  a-private-key-in-the-store = {
    inventory = tunnelled { cluster.wireguard.privateKeyFile = "/nix/store/abc-key"; };
    says = "cluster.wireguard.privateKeyFile: \"/nix/store/abc-key\" is not a runtime path";
  };
  packets-that-are-too-small = {
    inventory = tunnelled { cluster.wireguard.mtu = 576; };
    says = "cluster.wireguard.mtu: must be 1280 to 8920";
  };
  a-port-that-cannot-be = {
    inventory = tunnelled { cluster.wireguard.port = 0; };
    says = "cluster.wireguard.port: must be a port from 1 to 65535";
  };
  gpus-of-a-server = {
    inventory = with' {
      hosts.a.gpu = true;
      hosts.a.role = "server";
    };
    says = "hosts.a.gpu: is for hosts that run tasks";
  };
  gpus-that-are-counted = {
    inventory = with' { hosts.a.gpu = 2; };
    says = "hosts.a.gpu: 2 is neither true nor false";
  };
  several-regions = {
    inventory = with' { hosts.a.region = "us"; };
    says = "hosts.a.region: is not the cluster's, \"global\"; each region is a cluster of its own";
  };
  regions-as-a-set = {
    inventory = {
      regions = { inherit fsn hel; };
    };
    says = "regions: must be a list of inventories";
  };
  regions-beside-hosts = {
    inventory = regions { } { } // {
      hosts = { };
    };
    says = "inventory.hosts: cannot be combined with regions";
  };
  regions-with-one-that-is-no-inventory = {
    inventory = {
      regions = [
        fsn
        5
      ];
    };
    says = "regions, entry 2: an inventory is a set";
  };
  regions-with-a-bad-host = {
    inventory = regions { } { hosts.hel-1.gpu = 2; };
    says = "region hel: hosts.hel-1.gpu: 2 is neither";
  };
  regions-with-one-name = {
    inventory = {
      regions = [
        fsn
        (region "fsn" "hel" "10.1.0.1")
      ];
    };
    says = "regions: two clusters are in the region fsn";
  };
  regions-with-one-cluster-name = {
    inventory = regions { } { cluster.name = "fsn"; };
    says = "region hel: cluster.name: fsn is the name of the cluster in fsn as well";
  };
  regions-with-one-host-name = {
    inventory = regions { } {
      hosts.fsn-1 = {
        address = "10.1.0.2";
        role = "client";
      };
    };
    says = "region hel: fsn-1 is a host or pool of fsn as well";
  };
  regions-with-one-ssh-target = {
    inventory = regions { } { hosts.hel-1.targetHost = "10.0.0.1"; };
    says = "region hel: a host is deployed at 10.0.0.1, and so is one of fsn";
  };
  regions-with-one-federation-address = {
    inventory = regions { } { hosts.hel-1.federationAddress = "10.0.0.1"; };
    says = "region hel: a server federates at 10.0.0.1, and so does one of fsn";
  };
  regions-with-a-one-sided-entry = {
    inventory = regions { } { cluster.federation = null; };
    says = "region fsn: cluster.federation.peers.hel: region hel has no entry for fsn";
  };
  regions-with-an-unknown-authority = {
    inventory = regions { } (authority "ash");
    says = "region hel: cluster.federation.authoritativeRegion: ash is neither this region nor a peer";
  };
  regions-with-two-authorities = {
    inventory = regions (authority "fsn") (authority "hel");
    says = "region hel: cluster.federation.authoritativeRegion: is hel, but its peer fsn has fsn";
  };
  regions-with-an-unaware-authority = {
    inventory = regions { } (authority "fsn");
    says = "region hel: cluster.federation.authoritativeRegion: is fsn, but that region does not name itself";
  };
  regions-with-half-a-secret = {
    inventory = regions { cluster.federation.peers.hel.secretFile = "/run/keys/link"; } { };
    says = "region hel: cluster.federation.peers.fsn.secretFile: is missing";
  };
  regions-with-repeated-addresses = {
    inventory = regions { cluster.federation.peers.hel.addresses = [ "10.1.0.1" ]; } { };
    says = "region fsn: cluster.federation.peers.hel: region hel is in this inventory";
  };
  a-peer-without-addresses = {
    inventory = fsn;
    says = "cluster.federation.peers.hel.addresses: is missing, and this inventory has no region hel";
  };
  a-peer-with-a-port-in-its-address = {
    inventory = with' { cluster.federation.peers.hel.addresses = [ "10.1.0.1:4648" ]; };
    says = "cluster.federation.peers.hel.addresses: must be a list of the IP addresses";
  };
  a-peer-in-the-own-region = {
    inventory = with' { cluster.federation.peers.global = { }; };
    says = "cluster.federation.peers.global: is this cluster's own region";
  };
  a-peers-secret-in-the-store = {
    inventory = with' { cluster.federation.peers.hel.secretFile = "/nix/store/abc-secret"; };
    says = "cluster.federation.peers.hel.secretFile: must be an absolute path";
  };
  federation-as-a-flag = {
    inventory = with' { cluster.federation = true; };
    says = "cluster.federation: must be a set";
  };
  federation-on-the-rpc-port = {
    inventory = with' { cluster.federation.port = 4647; };
    says = "cluster.federation.port: is the same as cluster.rpcPort";
  };
  a-federation-address-without-federation = {
    inventory = with' { hosts.a.federationAddress = "192.0.2.1"; };
    says = "hosts.a.federationAddress: is for the servers of a cluster with cluster.federation";
  };
  a-secret-in-the-store = {
    inventory = with' { cluster.joinTokenFile = "/nix/store/abc-token"; };
    says = "cluster.joinTokenFile: \"/nix/store/abc-token\" is not a runtime path";
  };
  no-cluster = {
    inventory = removeAttrs good [ "cluster" ];
    says = "cluster: is missing";
  };
  no-hosts = {
    inventory = removeAttrs good [ "hosts" ];
    says = "hosts: is missing or empty";
  };
  no-inventory = {
    inventory = [ ];
    says = "an inventory is a set";
  };
  a-host-that-is-no-set = {
    inventory = with' { hosts.a = "10.0.0.1"; } // {
      cluster.name = "test";
      cluster.evenServers = true;
    };
    says = "hosts.a: must be a set";
  };
  host-network-without-address = {
    inventory = with' { cluster.hostNetworks.public = { }; };
    says = "cluster.hostNetworks.public: selects no address";
  };
  host-network-as-a-string = {
    inventory = with' { cluster.hostNetworks.public = "eth0"; };
    says = "cluster.hostNetworks.public: must be a set";
  };
  host-network-with-a-bad-range = {
    inventory = with' { cluster.hostNetworks.public.cidr = "203.0.113.0/33"; };
    says = "is not an IPv4 range";
  };
  host-network-on-a-server = {
    inventory = with' { hosts.a.hostNetworks.public.interface = "eth0"; };
    says = "hosts.a.hostNetworks: is for hosts that run tasks";
  };
  host-network-with-wildcard = {
    inventory = with' {
      cluster.hostNetworks.public.defaultRoute = true;
      cluster.bindWildcardDefaultHostNetwork = true;
    };
    says = "cluster.hostNetworks: cannot be combined";
  };
  wildcard-as-a-string = {
    inventory = with' { cluster.bindWildcardDefaultHostNetwork = "no"; };
    says = "cluster.bindWildcardDefaultHostNetwork: must be true or false";
  };
  modules-as-a-string = {
    inventory = with' { hosts.a.modules = "jobs.nix"; };
    says = "hosts.a.modules: must be a list";
  };
  dedicated-without-ipv6 = {
    inventory = with' { hosts.a.hetzner.kind = "dedicated"; };
    says = "hosts.a.hetzner.ipv6: is missing";
  };
  a-cloud-server-with-vlan = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "cloud";
        vlan = 4000;
      };
    };
    says = "hosts.a.hetzner.vlan: is for dedicated servers";
  };
  a-vlan-that-cannot-be = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "dedicated";
        ipv6 = "2001:db8::1/64";
        vlan = 1;
      };
    };
    says = "hosts.a.hetzner.vlan: must be the VLAN ID of the vSwitch";
  };
  a-datacenter-that-is-no-string = {
    inventory = with' { cluster.datacenter = 1; };
    says = "cluster.datacenter: must be a string";
  };
  an-unknown-secrets-tool = {
    inventory = with' { cluster.secrets = "vault"; };
    says = "cluster.secrets: \"vault\" is not one of agenix, files, sops-nix";
  };
  an-ssh-key-for-sops = {
    inventory = {
      cluster = {
        name = "test";
        secrets = "sops-nix";
      };
      hosts.a = host "10.0.0.1" // {
        recipient = "ssh-ed25519 AAAA";
      };
    };
    says = "hosts.a.recipient: is missing or invalid";
  };
  a-path-that-agenix-chooses = {
    inventory = {
      cluster = {
        name = "test";
        secrets = "agenix";
        keyringKeyFile = "/etc/key";
      };
      hosts.a = host "10.0.0.1" // {
        recipient = "ssh-ed25519 AAAA root@a";
      };
    };
    says = "cluster.keyringKeyFile: agenix chooses this path";
  };
  a-recipient-without-encryption = {
    inventory = with' { hosts.a.recipient = "ssh-ed25519 AAAA"; };
    says = "hosts.a.recipient: is for encrypted secrets";
  };
  an-ssh-key-of-two-lines = {
    inventory = with' { cluster.sshKeys = [ "ssh-ed25519 AAAA\nssh-rsa BBBB" ]; };
    says = "cluster.sshKeys: must be a list of public keys";
  };
  disks-by-unstable-names = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "dedicated";
        ipv6 = "2001:db8::1/64";
        disks = [
          "/dev/nvme0n1"
          "/dev/nvme1n1"
        ];
      };
    };
    says = "hosts.a.hetzner.disks: must be two different paths under /dev/disk/by-id/";
  };
  a-cloud-disk-by-an-unstable-name = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "cloud";
        disks = [ "/dev/sda" ];
      };
    };
    says = "hosts.a.hetzner.disks: must be a list of one path";
  };
  two-cloud-disks = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "cloud";
        disks = [
          "/dev/disk/by-id/a"
          "/dev/disk/by-path/b"
        ];
      };
    };
    says = "hosts.a.hetzner.disks: must be a list of one path";
  };
  a-volume-as-system-disk = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "cloud";
        disks = [ "/dev/disk/by-id/scsi-0HC_Volume_42" ];
      };
    };
    says = "is a Hetzner Volume";
  };
  ipv6-without-a-prefix-length = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "cloud";
        ipv6 = "2001:db8::1";
      };
    };
    says = "hosts.a.hetzner.ipv6: must be an IPv6 address with its prefix length";
  };
  a-tailnet-without-a-domain = {
    inventory = with' { cluster.tailnet = true; };
    says = "cluster.tailnet: true is not a domain";
  };
  a-tailnet-with-wireguard = {
    inventory = tunnelled { cluster.tailnet = "tail1234.ts.net"; };
    says = "cluster.tailnet: cannot be combined with WireGuard";
  };
  a-tailnet-with-pools = {
    inventory = with' (pooled { } // { cluster.tailnet = "tail1234.ts.net"; });
    says = "cluster.tailnet: cannot be combined with pools";
  };
  a-server-secret-as-an-extra-one = {
    inventory = with' { cluster.extraSecrets = [ "keyring-key" ]; };
    says = "cluster.extraSecrets: must be a list of names";
  };
  an-extra-secret-by-path = {
    inventory = with' { hosts.a.extraSecrets = [ "../key" ]; };
    says = "hosts.a.extraSecrets: must be a list of names";
  };
  a-truncated-ipv6-address = {
    inventory = with' { hosts.a.address = "2001:db8:1"; };
    says = "is not an IP address";
  };
  an-ipv6-address-with-two-gaps = {
    inventory = with' { hosts.a.address = "2001::1::2"; };
    says = "is not an IP address";
  };
  host-network-with-a-bad-ipv6-range = {
    inventory = with' { cluster.hostNetworks.public.cidr = "2001:db8::/129"; };
    says = "nor an IPv6 range";
  };
  an-address-as-hetzner-ipv4 = {
    inventory = with' {
      hosts.a.hetzner = {
        kind = "cloud";
        ipv4 = "192.0.2.1";
      };
    };
    says = "hosts.a.hetzner.ipv4: must be true or false";
  };
  a-public-ipv4-address-without-ipv4 = {
    inventory = with' {
      hosts.a.publicAddress = "192.0.2.1";
      hosts.a.hetzner = {
        kind = "cloud";
        ipv4 = false;
      };
    };
    says = "hosts.a.hetzner.ipv4: is false";
  };
  archive-on-a-rest-server = {
    inventory = with' {
      cluster.backup.repository = "rest:https://backup.example.com/floe";
      cluster.backup.archive.repository = "rest:https://backup.example.com/archives";
    };
    says = "cluster.backup.archive.repository: pgBackRest needs";
  };
  backup-as-a-string = {
    inventory = with' { cluster.backup = "s3:https://s3.example.com/floe"; };
    says = "cluster.backup: must be a set";
  };
  backup-with-a-password-in-the-url = {
    inventory = with' { cluster.backup.repository = "rest:https://me:secret@backup.example.com/"; };
    says = "cluster.backup.repository: must be a directory, or an sftp:, s3: or rest: location without a password";
  };
  backup-without-a-host-key = {
    inventory = with' { cluster.backup.repository = "sftp://me@box.example.com:23/floe"; };
    says = "cluster.backup.hostKey: is missing";
  };
  backup-without-a-repository = {
    inventory = with' { cluster.backup = { }; };
    says = "cluster.backup.repository: is missing";
  };
  notifications-as-a-list = {
    inventory = with' { cluster.notifications = [ ]; };
    says = "cluster.notifications: must be a set";
  };
  notifications-with-a-secret-in-the-store = {
    inventory = with' { cluster.notifications.heartbeat.urlFile = "/nix/store/x-url"; };
    says = "cluster.notifications.heartbeat.urlFile: must be the name of a file in the secrets directory";
  };
  notifications-with-the-keyring-key = {
    inventory = with' { cluster.notifications.webhook.a.urlFile = "keyring-key"; };
    says = "cluster.notifications.webhook.a.urlFile: must be the name of a file";
  };
  notifications-with-an-inline-token = {
    inventory = with' {
      cluster.notifications.webhook.a = {
        urlFile = "a";
        token = "b";
      };
    };
    says = "cluster.notifications.webhook.a.token: unknown key";
  };
  notifications-without-a-url = {
    inventory = with' { cluster.notifications.webhook.a.format = "slack"; };
    says = "cluster.notifications.webhook.a: set either url or";
  };
  notifications-with-a-reserved-name = {
    inventory = with' { cluster.notifications.webhook.heartbeat.urlFile = "a"; };
    says = "cluster.notifications.webhook.heartbeat: a receiver's name";
  };
  notifications-without-recipients = {
    inventory = with' {
      cluster.notifications.email.a = {
        host = "smtp.example.com";
        from = "a@example.com";
      };
    };
    says = "cluster.notifications.email.a.to: is missing";
  };
  notifications-with-one-name-twice = {
    inventory = with' {
      cluster.notifications = {
        webhook.a.urlFile = "a";
        email.a = {
          host = "smtp.example.com";
          from = "a@example.com";
          to = [ "b@example.com" ];
        };
      };
    };
    says = "cluster.notifications.email.a: a webhook has the same name";
  };
  a-path-for-hardware = {
    inventory = with' { hosts.a.hardware = [ "one.nix" ]; };
    says = "hosts.a.hardware: must be a string";
  };
}
