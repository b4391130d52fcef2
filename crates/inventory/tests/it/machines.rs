//! Tests the comparison of a machine with its configuration, and the entry for a new machine.

use crate::support::host;
use floe_inventory::{Host, Role, machine::*};
use serde_json::{Value, json};

const SYSTEM: &str = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_1";
const VOLUME: &str = "/dev/disk/by-id/scsi-0HC_Volume_7";
const SPARE: &str = "/dev/disk/by-id/ata-SPARE";

#[derive(Clone)]
struct Case {
    host: Host,
    hardware: Hardware,
    needs: Requirements,
}

/// A cloud server in its rescue system, whose disks are `sda`, `sdb` and so on, and whose layout is for `device`.
fn cloud(disks: &[&str], device: &str) -> Case {
    let mut hardware = Hardware { architecture: "x86_64".to_owned(), kernel: "6.14.11".to_owned(), ..Hardware::default() };
    for (link, letter) in disks.iter().zip('a'..) {
        let name = format!("/dev/sd{letter}");
        let part = json!({ "name": format!("{name}1"), "type": "part", "size": "1", "fstype": "ext4" });
        let disk = json!({ "name": name, "type": "disk", "size": 40_u64 << 30, "vendor": "ACME  ", "model": "Disk", "children": [part] });
        hardware.devices.push(serde_json::from_value(disk).unwrap());
        hardware.links.extend([(link.to_string(), name.clone()), (format!("/dev/disk/by-path/{letter}"), name)]);
    }
    let addresses = [("eth0", "203.0.113.2"), ("eth0", "3fff:0:0:1::1"), ("eth1", "10.0.0.2"), ("docker0", "172.17.0.1")];
    hardware.addresses = addresses.map(|(name, ip)| Address { interface: name.to_owned(), ip: ip.parse().unwrap() }).to_vec();
    let needs = json!({
        "system": "x86_64-linux", "kernel": "6.18.3", "bootsByUefi": true, "grubDevices": [device],
        "disks": [{ "device": device, "labels": ["disk-main-root"] }],
    });
    Case { host: host("a", 2, Role::Both, "dc1"), hardware, needs: serde_json::from_value(needs).unwrap() }
}

impl Case {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn part(self, disk: usize, change: impl FnOnce(&mut Device)) -> Self {
        self.with(|c| change(&mut c.hardware.devices[disk].children[0]))
    }

    fn mounted(self, disk: usize, path: &str) -> Self {
        self.part(disk, |part| part.mountpoints.push(Some(path.to_owned())))
    }

    fn installed(self) -> Self {
        self.with(|c| c.hardware.is_installed = true)
    }

    fn findings(&self) -> Findings {
        check(&self.host, &self.hardware, &self.needs, &PERSISTENT_PATHS.map(str::to_owned))
    }

    #[track_caller]
    fn passes(&self) {
        assert_eq!(self.findings(), Findings::default());
    }

    #[track_caller]
    fn fails(&self, text: &str) {
        assert!(self.findings().errors.concat().contains(text), "{:?}", self.findings());
    }

    #[track_caller]
    fn warns(&self, text: &str) {
        let found = self.findings();
        assert!(found.errors.is_empty() && found.warnings.concat().contains(text), "{found:?}");
    }

    fn entry(&self, disks: &[&str], change: impl FnOnce(&mut EntryOptions<'_>)) -> Result<Value, String> {
        let disks: Vec<String> = disks.iter().map(|disk| disk.to_string()).collect();
        let mut options = EntryOptions {
            name: "a",
            user: "root",
            target: "203.0.113.2",
            role: Role::Both,
            platform: Some(Platform::Cloud),
            address: None,
            disks: &disks,
            vlan: None,
            peers: &[],
            is_tunnelled: false,
        };
        change(&mut options);
        entry(&self.hardware, &options).map(Value::from_iter)
    }
}

#[test]
fn only_the_system_disk_is_erased_in_either_order() {
    for order in [[SYSTEM, VOLUME], [VOLUME, SYSTEM]] {
        let case = cloud(&order, SYSTEM);
        case.passes();
        let report: Vec<_> = disk_report(&case.hardware, &case.needs).iter().map(|disk| (disk.erased, disk.to_string())).collect();
        assert_eq!(report, [(false, format!("{VOLUME} (40 GiB, ACME Disk): ext4")), (true, format!("{SYSTEM} (40 GiB, ACME Disk): ext4"))]);
        assert_eq!(case.entry(&[], |_| ()).unwrap()["hetzner.disks"], json!([SYSTEM]));
        cloud(&order, VOLUME).fails("is a Hetzner Volume");
        cloud(&order, VOLUME).with(|c| c.needs.disks[0].is_kept = true).fails("is a Hetzner Volume");
    }
}

#[test]
fn a_kernel_name_is_accepted_only_where_it_cannot_change() {
    cloud(&[SYSTEM], "/dev/sda").passes();
    cloud(&[SYSTEM, VOLUME], "/dev/sda").fails("can be another disk after each boot");
    cloud(&[VOLUME, SYSTEM], "/dev/sda").fails("is a Hetzner Volume");
    cloud(&[SYSTEM, VOLUME], "/dev/sda").installed().warns("GRUB is written to /dev/sda, which can be another disk");
    cloud(&[VOLUME, SYSTEM], "/dev/sda").installed().fails("GRUB is written to /dev/sda, which is a Hetzner Volume");
    cloud(&[VOLUME, SYSTEM], "/dev/floe-system-disk").installed().passes();
}

#[test]
fn absent_and_mounted_disks_are_refused() {
    cloud(&[SYSTEM], "/dev/disk/by-id/REPLACE-WITH-DISK").fails("is a placeholder");
    cloud(&[SYSTEM], SPARE).fails("is not a disk of this machine");
    cloud(&[SYSTEM], SPARE).installed().warns("is not a disk of this machine");
    cloud(&[SYSTEM], "/dev/sda1").fails("is not a disk of this machine");
    let case = || cloud(&[SYSTEM], SYSTEM);
    case().with(|c| c.needs.disks.push(LayoutDisk { device: "/dev/sda".to_owned(), ..LayoutDisk::default() })).fails("names twice");
    case().with(|c| c.needs.disks.clear()).fails("has no disk layout");
    case().mounted(0, "/").passes();
    let mounted = case().mounted(0, "/mnt").part(0, |part| part.partlabel = Some("disk-main-root".to_owned()));
    mounted.fails("is mounted at /mnt");
    mounted.clone().with(|c| c.hardware.is_installer = true).passes();
    mounted.part(0, |part| part.mountpoints.clear()).warns("holds an earlier installation");
}

#[test]
fn disko_may_not_reach_an_unlisted_disk() {
    let case = || cloud(&[SYSTEM, SPARE], SYSTEM);
    let member = |part: &mut Device| (part.fstype, part.label) = (Some("linux_raid_member".to_owned()), Some("any:root".to_owned()));
    case().part(1, |part| part.partlabel = Some("disk-main-root".to_owned())).fails("has a partition named disk-main-root");
    case().part(1, member).passes();
    case().part(1, member).with(|c| c.needs.arrays.push("root".to_owned())).fails("belongs to an array named root");
    case().part(0, member).part(1, member).fails("shares the array any:root");
    let group = ["/dev/sda1", "/dev/sdb1"].map(|name| (name.to_owned(), "vg0".to_owned()));
    case().with(|c| c.hardware.volume_groups.extend(group)).fails("shares the volume group vg0");
    case().mounted(1, "/").warns("may boot the old system");
}

#[test]
fn a_machine_that_would_not_boot_is_refused() {
    let case = || cloud(&[SYSTEM], SYSTEM);
    let mount = |path: &str, fs_type: &str| Mount {
        path: path.to_owned(),
        device: Some("/dev/disk/by-label/x".to_owned()),
        fs_type: fs_type.to_owned(),
    };
    case().with(|c| c.hardware.architecture = "aarch64".to_owned()).fails("set system = \"aarch64-linux\"");
    case().with(|c| c.needs.grub_devices.clear()).fails("boots by BIOS");
    case().with(|c| (c.hardware.is_uefi, c.needs.boots_by_uefi) = (true, Some(false))).fails("boots by UEFI");
    case().installed().with(|c| c.needs.mounts = vec![mount("/", "ext4")]).fails("has no /dev/disk/by-label/x");
    case().with(|c| c.needs.mounts = vec![mount("/", "tmpfs"), mount("/var/lib/floe", "none")]).fails("tmpfs: /var/lib/floe-apply.");
    case().with(|c| c.needs.mounts = vec![mount("/", "tmpfs"), mount("/var", "ext4")]).passes();
}

#[test]
fn a_volume_with_the_root_partitions_label_is_reported() {
    let label = |part: &mut Device| part.partlabel = Some("root".to_owned());
    let root = Mount { path: "/".to_owned(), device: Some("/dev/disk/by-partlabel/root".to_owned()), ..Mount::default() };
    let member =
        cloud(&[SYSTEM, VOLUME], SYSTEM).installed().part(0, label).with(|c| (c.hardware.has_joined, c.needs.mounts) = (true, vec![root]));
    member.passes();
    member.part(1, label).warns("may mount the wrong root");
}

#[test]
fn addresses_are_compared() {
    let case = |ipv6: &str| {
        cloud(&[SYSTEM], SYSTEM).with(|c| c.host.hetzner = serde_json::from_value(json!({ "kind": "cloud", "ipv6": ipv6 })).unwrap())
    };
    case("3fff:0:0:1::2/64").passes();
    case("3fff:0:0:1::2/64").with(|c| c.host.target_host = "3fff:0:0:1::1".to_owned()).fails("which it would not have afterwards");
    case("3fff:0:0:2::1/64").warns("is not in the machine's subnet");
    case("2001:db8::1/64").fails("is a placeholder: set it to \"3fff:0:0:1::1/64\"");
    case("2001:db8::1/64").installed().with(|c| c.hardware.has_joined = true).passes();
    cloud(&[SYSTEM], SYSTEM).with(|c| c.host.outer_address = "10.0.0.9".to_owned()).warns("does not have its address 10.0.0.9");
}

#[test]
fn the_installer_is_checked_again() {
    let errors = |before: Case, after: Case| check_installer(&before.hardware, &after.hardware, &after.needs).concat();
    assert_eq!(errors(cloud(&[SYSTEM, VOLUME], SYSTEM), cloud(&[VOLUME, SYSTEM], SYSTEM)), "");
    assert!(errors(cloud(&[SYSTEM], "/dev/sda"), cloud(&[VOLUME, SYSTEM], "/dev/sda")).contains("is a Hetzner Volume"));
    assert!(errors(cloud(&[SYSTEM], "/dev/sda"), cloud(&[SPARE], "/dev/sda")).contains("no longer the disk that was confirmed"));
    for (installer, installed, is_refused) in
        [("6.18.9", "6.12.1", false), ("6.19.0", "6.18.3", true), ("7.0.1", "6.18", true), ("7.0.1", "6.19", false)]
    {
        let plain = cloud(&[SYSTEM], SYSTEM).with(|c| (c.hardware.kernel, c.needs.kernel) = (installer.to_owned(), installed.to_owned()));
        assert_eq!(errors(plain.clone(), plain.clone()), "");
        assert_eq!(errors(plain.clone(), plain.with(|c| c.needs.arrays.push("root".to_owned()))).contains("cannot read"), is_refused);
    }
}

#[test]
fn an_entry_makes_no_guess() {
    let case = || cloud(&[SYSTEM, SPARE, VOLUME], SYSTEM);
    let refusal = |case: Case, disks| case.entry(disks, |_| ()).unwrap_err();
    assert!(refusal(case(), &[]).contains("needs one system disk, and 2 could be meant"));
    assert!(refusal(case(), &["/dev/sdc"]).contains("is a Hetzner Volume"));
    assert!(refusal(cloud(&[VOLUME], VOLUME), &[]).contains("is a Hetzner Volume, which floe never erases"));
    assert!(refusal(case(), &["/dev/sdd"]).contains("is not a disk"));
    assert!(refusal(case().mounted(1, "/data"), &[SPARE]).contains("is mounted at /data"));
    assert!(refusal(case().with(|c| c.hardware.has_joined = true), &[SYSTEM]).contains("already in a cluster"));
    assert!(refusal(case().with(|c| c.hardware.addresses.truncate(2)), &[SYSTEM]).contains("has no private address"));
    assert!(
        refusal(case().with(|c| c.hardware.addresses[3].interface = "eth2".to_owned()), &[SYSTEM]).contains("several private addresses")
    );
    let expected = json!({
        "address": "10.0.0.2", "publicAddress": "203.0.113.2", "role": "both", "system": "x86_64-linux", "hardware": "cloud.nix",
        "hetzner.kind": "cloud", "hetzner.ipv6": "3fff:0:0:1::1/64", "hetzner.disks": [SYSTEM],
    });
    assert_eq!(case().entry(&["/dev/sda"], |_| ()), Ok(expected));
    let dedicated =
        case().entry(&[], |o| (o.platform, o.address, o.vlan) = (Some(Platform::Dedicated), Some("10.0.1.2"), Some(4000))).unwrap();
    assert_eq!((&dedicated["hetzner.disks"], &dedicated["hetzner.gateway"]), (&json!([SPARE, SYSTEM]), &json!("10.0.1.1")));
    let ipv6_only =
        case().with(|c| c.hardware.addresses[0].ip = [100, 65, 0, 1].into()).entry(&[SYSTEM], |o| o.target = "3fff:0:0:1::1").unwrap();
    assert_eq!((&ipv6_only["publicAddress"], &ipv6_only["hetzner.ipv4"]), (&json!("3fff:0:0:1::1"), &json!(false)));
    for reserved in ["10.0.1.0", "10.0.1.1", "10.0.1.255"] {
        let entry = case().entry(&[], |o| (o.platform, o.address, o.vlan) = (Some(Platform::Dedicated), Some(reserved), Some(4000)));
        assert!(entry.unwrap_err().contains("is reserved in the vSwitch subnet"));
    }
}

#[test]
fn a_machine_behind_nat_keeps_ipv4() {
    let mut case = cloud(&[SYSTEM], SYSTEM).with(|c| c.hardware.addresses[0].ip = [192, 168, 0, 2].into());
    assert_eq!(case.entry(&[], |o| (o.target, o.address) = ("192.168.0.2", Some("10.0.0.2"))).unwrap().get("hetzner.ipv4"), None);
    case.host.hetzner = serde_json::from_value(json!({ "kind": "cloud", "ipv4": false, "ipv6": "3fff:0:0:1::1/64" })).unwrap();
    let reached_at = |target: &str| case.clone().with(|c| c.host.target_host = target.to_owned());
    reached_at("10.0.0.2").warns("would lose its address 192.168.0.2");
    reached_at("192.168.0.2").fails("would lose its address 192.168.0.2");
    reached_at("198.51.100.23").fails("would lose its address 192.168.0.2");
    // Hetzner's IPv6-only servers have such an address too, which reaches only the metadata service.
    let shared = |target| reached_at(target).with(|c| c.hardware.addresses[0].ip = [100, 64, 0, 4].into());
    shared("3fff:0:0:1::1").passes();
    shared("100.64.0.4").fails("would lose its address 100.64.0.4");
    assert_eq!(shared("").entry(&[], |o| o.target = "100.64.0.4").unwrap().get("hetzner.ipv4"), None);
}

#[test]
fn a_host_that_is_its_own_gateway_gets_a_warning() {
    let hetzner = serde_json::from_value(json!({ "kind": "dedicated", "vlan": 4000, "gateway": "10.0.0.2" })).unwrap();
    cloud(&[SYSTEM], SYSTEM).with(|c| c.host.hetzner = hetzner).warns("is its hetzner.gateway");
}

#[test]
fn a_small_server_compiles_with_swap_or_is_refused() {
    let server = |kibibytes: u64, file_system: &str, root_size: &str| {
        cloud(&[SYSTEM], SYSTEM).with(|c| {
            c.hardware.memory_bytes = kibibytes << 10;
            c.needs.mounts = serde_json::from_value(json!([{ "path": "/", "fsType": file_system }])).unwrap();
            c.needs.disks[0].partitions =
                serde_json::from_value(json!([{ "size": "1G" }, { "size": root_size, "mountpoint": "/" }])).unwrap();
        })
    };
    let resources = |case: &Case| {
        let resources = BuildResources::of(&case.hardware, &case.needs);
        (resources.swap_bytes >> 30, resources.max_cores)
    };
    for (case, expected) in [
        (server(3_900_000, "ext4", "100%"), (6, 1)),
        (server(3_900_000, "btrfs", "16G"), (6, 1)),
        (server(3_900_000, "zfs", "100%").with(|c| c.needs.has_swap_partition = true), (0, 1)),
        (server(7_900_000, "zfs", "100%"), (0, 3)),
        (server(64_000_000, "ext4", "8G"), (0, 30)),
    ] {
        assert_eq!((check_build(&case.hardware, &case.needs).errors, resources(&case)), (Vec::new(), expected));
    }
    for (case, expected) in [
        (server(1_950_000, "ext4", "100%"), "it has 1.8 GiB of memory"),
        (server(3_900_000, "zfs", "100%"), "cannot hold a swap file"),
        (server(3_900_000, "ext4", "15872M"), "needs 16.0 GiB for /nix, and its disk layout gives 15.5 GiB"),
        (
            server(3_900_000, "ext4", "100%").with(|c| {
                c.needs.mounts.push(serde_json::from_value(json!({ "path": "/nix/store", "fsType": "ext4" })).unwrap());
                c.needs.disks[0].partitions[0].mountpoint = Some("/nix/store".to_owned());
            }),
            "gives 1.0 GiB",
        ),
        (server(3_900_000, "ext4", "100%").with(|c| c.hardware.devices[0].size = 16 << 30), "gives 15.0 GiB"),
    ] {
        let errors = check_build(&case.hardware, &case.needs).errors.concat();
        assert!(errors.contains(expected), "{errors}");
    }
    assert_eq!(resources(&server(16_000_000, "ext4", "100%").installed().with(|c| c.hardware.available_memory_bytes = 2 << 30)).0, 8);
}

#[test]
fn no_two_hosts_talk_over_public_addresses_without_a_tunnel() {
    let tunnel =
        |own, peers: &[(&str, Option<&str>)]| floe_inventory::machine::tunnel_address(own, peers).map(|ip| ip.map(|ip| ip.to_string()));
    assert_eq!(tunnel("10.0.0.2", &[("10.0.0.1", None)]), Ok(None));
    assert_eq!(tunnel("203.0.113.2", &[]), Ok(Some("10.90.0.1".to_owned())));
    assert_eq!(
        tunnel("10.0.0.2", &[("203.0.113.1", Some("10.7.0.9")), ("203.0.113.3", Some("10.7.0.2"))]),
        Ok(Some("10.7.0.10".to_owned()))
    );
    for (own, peer) in [("203.0.113.2", "203.0.113.1"), ("203.0.113.2", "10.0.0.1"), ("10.0.0.2", "203.0.113.1")] {
        assert!(tunnel(own, &[(peer, None)]).unwrap_err().contains("unencrypted"));
    }
}
