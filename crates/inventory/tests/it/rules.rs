//! Tests reading inventories without Nix: the shipped ones, invalid ones, and those that only Nix can evaluate.

use crate::support::assert_golden;
use floe_inventory::{
    DeclaredCluster, FileKind, ReadError, Role, Validation, check_data, check_file, diff::diff_federation, file_kind, read::region_files,
    running::RunningFederation,
};
use floe_nixlang::{Limits, MemoryFiles, eval_file};
use std::fmt::Write;

/// Every inventory in the repository.
const SHIPPED: [(&str, &str, &str); 6] = [
    ("hosts/single.nix", "single", include_str!("../../../../hosts/single.nix")),
    ("hosts/trio.nix", "trio", include_str!("../../../../hosts/trio.nix")),
    ("hosts/hetzner.nix", "hetzner", include_str!("../../../../hosts/hetzner.nix")),
    ("hosts/places.nix", "places", include_str!("../../../../hosts/places.nix")),
    ("templates/default/hosts.nix", "mine", include_str!("../../../../templates/default/hosts.nix")),
    ("templates/hetzner/hosts.nix", "mine", include_str!("../../../../templates/hetzner/hosts.nix")),
];

/// The invalid inventories that the Nix module tests also use.
const REFUSED: &str = include_str!("../../../../nix/tests/refused-inventories.nix");

fn check(text: &str) -> Result<Validation, ReadError> {
    check_file("hosts.nix", &MemoryFiles::new([("hosts.nix", text)]).unwrap())
}

fn declared(text: &str) -> DeclaredCluster {
    let validation = check(text).unwrap();
    assert_eq!(validation.errors, [""; 0]);
    validation.regions[0].clone()
}

fn errors(text: &str) -> Vec<String> {
    let validation = check(text).unwrap();
    assert!(validation.regions.is_empty() && !validation.errors.is_empty(), "{text}");
    validation.errors
}

#[test]
fn shipped_inventories_are_valid() {
    let mut output = String::new();
    for (file, name, text) in SHIPPED {
        let inventory = declared(text);
        assert_eq!((inventory.cluster.name.as_str(), check(text).unwrap().warnings.len()), (name, 0), "{file}");
        writeln!(output, "{file}: {} servers, {} may fail", inventory.servers().count(), inventory.failure_tolerance()).unwrap();
        for host in inventory.hosts.values() {
            let (pool, class) = (host.pool(), host.class());
            let line = format!("  {} {} {} {} {pool} {class}", host.name, host.role, inventory.endpoint(host), host.datacenter);
            writeln!(output, "{}", line.trim_end()).unwrap();
        }
    }
    assert_golden("shipped.txt", &output);
}

#[test]
fn invalid_inventories_give_the_same_errors_as_nix() {
    let files = MemoryFiles::new([("refused.nix", REFUSED)]).unwrap();
    let cases = eval_file("all.nix", "{ lib }: import ./refused.nix { inherit lib; }", &files, &Limits::default()).unwrap();
    let mut output = String::new();
    for (name, case) in cases.as_object().unwrap() {
        let validation = check_data(&case["inventory"].to_string()).unwrap();
        let expected = case["says"].as_str().unwrap();
        assert!(
            validation.errors.len() == 1 && validation.errors[0].contains(expected),
            "{name}: expected only {expected:?} in {:?}",
            validation.errors
        );
        writeln!(output, "{name}\n    {}", validation.errors[0]).unwrap();
    }
    assert_golden("refused.txt", &output);
}

#[test]
fn all_errors_are_reported_together() {
    let messages = errors(
        "{
          cluster = { name = \"test\"; rpcPort = 80; nmae = 1; };
          hosts = {
            a = { address = \"10.0.0.1\"; role = \"bath\"; hardware = ./a.nix; };
            b = { address = \"10.0.0.1\"; };
            c = { role = \"server\"; gpu = true; };
          };
        }",
    );
    let paths = [
        "cluster.nmae",
        "cluster.rpcPort",
        "hosts.a.role",
        "hosts.a.hardware",
        "hosts.b.role",
        "hosts.c.address",
        "hosts.c.gpu",
        "hosts.b.address",
    ];
    for path in paths {
        assert!(messages.iter().any(|e| e.starts_with(&format!("{path}:"))), "{path} is not in {messages:#?}");
    }
    assert_eq!(messages.len(), paths.len(), "{messages:#?}");
}

#[test]
fn even_server_count_warns_and_all_fields_are_decoded() {
    let validation = check(
        "{ cluster = { name = \"x\"; evenServers = true; rpcPort = 5000; };
           hosts.a = { address = \"fd00::1\"; role = \"server\"; };
           hosts.b = { address = \"10.0.0.2\"; role = \"both\"; pool = \"fast\"; tags = [ \"t\" \"u\" ]; meta.rack = \"r1\"; publicAddress = \"192.0.2.1\"; }; }",
    )
    .unwrap();
    let [even, mixed] = validation.warnings.as_slice() else { panic!("{:?}", validation.warnings) };
    assert_eq!(even, "2 servers tolerate no more failures than 1");
    assert!(mixed.contains("some addresses are IPv4 (b) and others IPv6 (a)"), "{mixed}");
    let declared = validation.regions[0].clone();
    let (a, b) = (&declared.hosts["a"], &declared.hosts["b"]);
    assert_eq!((declared.endpoint(a).as_str(), declared.endpoint(b).as_str()), ("[fd00::1]:5000", "10.0.0.2:5000"));
    assert_eq!((a.role, b.role, a.pool(), b.pool(), a.class()), (Role::Server, Role::Both, "default", "fast", ""));
    assert_eq!((b.target_host.as_str(), b.target_user.as_str()), ("192.0.2.1", "root"));
    assert_eq!(b.node_meta(), [("rack", "r1".to_owned()), ("tags", "t,u".to_owned())].into());
}

/// A hundred hosts, generated with `lib`.
const GENERATED: &str = "{ lib, ... }: {
  cluster.name = \"many\";
  hosts = lib.listToAttrs (lib.genList (n: lib.nameValuePair \"host-${toString n}\" {
    address = \"10.0.0.${toString n}\"; role = if n < 3 then \"server\" else \"client\"; }) 100);
}";

#[test]
fn function_inventory_receives_lib() {
    let inventory = declared(GENERATED);
    assert_eq!((inventory.servers().count(), inventory.clients().count()), (3, 97));
    let plain = GENERATED.replace("{ lib, ... }:", "{ lib }:");
    assert_eq!(declared(&plain), inventory);
    assert_eq!(declared(&GENERATED.replace("{ lib, ... }:", "args: with args;")), inventory);
    assert_eq!(declared("{ ... }: { cluster.name = \"x\"; hosts.a = { address = \"10.0.0.1\"; role = \"both\"; }; }").hosts.len(), 1);
    assert_eq!(declared(&GENERATED.replace("{ lib, ... }:", "{ lib, size ? 4 }:")), inventory);
}

#[test]
fn needs_nix_error_names_the_construct() {
    let template = "{ cluster.name = NAME; hosts.a = { address = \"10.0.0.1\"; role = \"both\"; }; }";
    for (text, construct) in [
        ("{ lib, pkgs, ... }: { }".to_owned(), "asks for \"pkgs\""),
        (template.replace("NAME", "builtins.getEnv \"CLUSTER\""), "builtins.getEnv"),
        (template.replace("NAME", "(import <nixpkgs> { }).lib.version"), "<nixpkgs>"),
        (template.replace("NAME", "import ../name.nix"), "../name.nix"),
        (template.replace("NAME", "import /etc/name.nix"), "/etc/name.nix"),
        (format!("{{ lib }}: {}", template.replace("NAME", "lib.trivial.release")), "attribute 'trivial' missing"),
        (format!("{{ lib }}: {}", template.replace("NAME", "lib.mkForce \"x\"")), "lib.mkForce"),
    ] {
        match check(&text) {
            Err(ReadError::NeedsNix(message)) => {
                assert!(message.contains(construct) && message.contains("hosts.nix") && !message.contains(".floe-"), "{message}")
            }
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[test]
fn invalid_nix_is_reported_with_its_location() {
    let endless = "let i = { cluster.name = i.cluster.name; hosts.a = { address = \"10.0.0.1\"; role = \"both\"; }; }; in i";
    for (text, expected) in [
        ("{ cluster = ; }", "hosts.nix:1:13"),
        (endless, "infinite recursion"),
        ("{ cluster.name = import ./none.nix; hosts = { }; }", "no such file"),
        ("{ cluster.name = throw \"not yet\"; hosts = { }; }", "not yet"),
        ("let f = n: f (n + 1); in f 0", "limit"),
    ] {
        match check(text) {
            Err(ReadError::Invalid(message)) => assert!(message.contains(expected) && !message.contains(".floe-"), "{message}"),
            other => panic!("{text}: {other:?}"),
        }
    }
    assert!(matches!(check_data("{"), Err(ReadError::Invalid(_))));
    assert_eq!(errors("5"), ["an inventory is a set: { cluster = { name = \"...\"; }; hosts = { ... }; }"]);
}

#[test]
fn inventory_can_import_files_and_have_any_name() {
    let text = "{ cluster.name = import ./sub/name.nix; hosts.a = { address = \"10.0.0.1\"; role = \"both\"; }; }";
    let name = "my \"${hosts}\" \\ file.nix";
    let files = MemoryFiles::new([(name, text), ("sub/name.nix", "\"far\"")]).unwrap();
    assert_eq!(check_file(name, &files).unwrap().regions[0].cluster.name, "far");
}

#[test]
fn file_kinds_are_detected() {
    let kind = |text: &str| file_kind("x.nix", &MemoryFiles::new([("x.nix", text)]).unwrap());
    for (_, _, text) in SHIPPED {
        assert_eq!(kind(text), Ok(FileKind::Inventory));
    }
    assert_eq!(kind(include_str!("../../../../templates/default/flake.nix")), Ok(FileKind::Other));
    assert_eq!(kind(include_str!("../../../../templates/default/common.nix")), Ok(FileKind::Function));
    assert_eq!(kind("{ lib, pkgs, ... }: { }"), Ok(FileKind::Function));
    assert_eq!(kind(r#"{ regions = [ "fsn1" ]; }"#), Ok(FileKind::Other));
    assert_eq!(kind("{ regions = [ { hosts = { }; } ]; }"), Ok(FileKind::Inventory));
    assert_eq!(kind("[ 1 ]"), Ok(FileKind::Other));
    assert!(matches!(kind("{ a = ; }"), Err(ReadError::Invalid(_))));
    assert!(matches!(kind("with import <nixpkgs> { }; mkShell { }"), Err(ReadError::NeedsNix(_))));
}

#[test]
fn regions_are_ordered_for_an_upgrade_and_share_a_secret() {
    let text = include_str!("../../../../hosts/regions/hosts.nix");
    assert_eq!(file_kind("x.nix", &MemoryFiles::new([("x.nix", text)]).unwrap()), Ok(FileKind::Inventory));
    let order = |text: &str| check(text).unwrap().regions.into_iter().map(|declared| declared.cluster.region).collect::<Vec<_>>();
    assert_eq!(order(text), ["fsn", "hel"]);
    assert_eq!(order(&text.replace("authoritativeRegion = \"fsn\"", "authoritativeRegion = \"hel\"")), ["hel", "fsn"]);
    for (declared, other) in check(text).unwrap().regions.iter().zip(["hel", "fsn"]) {
        let peers: Vec<_> = declared.cluster.peers().map(|(region, peer)| (region, peer.cluster.clone())).collect();
        assert_eq!(peers, [(other, Some(format!("shop-{other}")))]);
        assert_eq!(declared.cluster.federation_secrets().collect::<Vec<_>>(), [("federation.fsn.hel", "/etc/floe/federation.fsn.hel")]);
    }
}

#[test]
fn only_files_imported_as_regions_are_parts_of_an_inventory() {
    let files = MemoryFiles::new([
        ("hosts.nix", "{ regions = [ (import ./fsn.nix) (import ./hel.nix) ]; }"),
        ("fsn.nix", "{ cluster.name = \"fsn\"; }"),
        ("hel.nix", "{ cluster.name = \"hel\"; }"),
        ("staging.nix", "import ./fsn.nix // { hosts = { }; }"),
    ])
    .unwrap();
    assert_eq!(region_files("hosts.nix", &files), ["fsn.nix", "hel.nix"]);
    assert_eq!(region_files("staging.nix", &files), [""; 0]);
}

#[test]
fn missing_links_and_another_authoritative_region_are_differences() {
    let fsn = declared(include_str!("../../../../hosts/regions/hosts.nix")).cluster.federation.unwrap();
    let rows = |linked: &[&str], authoritative: Option<&str>| -> Vec<String> {
        let linked = linked.iter().map(|region| (*region).to_owned()).collect();
        let running = RunningFederation { linked, authoritative_region: authoritative.map(str::to_owned) };
        diff_federation(&fsn, &running).iter().map(|d| format!("{}: {}, {}", d.what, d.declared, d.running)).collect()
    };
    assert_eq!(rows(&["ash", "hel"], Some("fsn")), [""; 0]);
    assert_eq!(rows(&["ash"], Some("fsn")), ["link.hel: linked, not linked"]);
    assert_eq!(rows(&["hel"], Some("hel")), ["authoritative region: fsn, hel"]);
    assert_eq!(rows(&[], None), ["link.hel: linked, not linked", "authoritative region: fsn, -"]);
}

#[test]
fn modules_may_be_paths_and_inline_modules() {
    let text = r#"{
      cluster.name = "x";
      hosts.a = { address = "10.0.0.1"; role = "both"; modules = [ "a.nix" ./db.nix { a = ./b; } ({ pkgs, ... }: { b = pkgs.c; }) ]; };
    } # no final newline"#;
    assert_eq!(declared(text).hosts.len(), 1);
    let data = floe_inventory::read::evaluate_source("hosts.nix", text, &MemoryFiles::default()).unwrap();
    assert_eq!(data["hosts"]["a"]["modules"], serde_json::json!(["a.nix", {}, {}, {}]));
    assert_eq!(check_data(&data.to_string()).unwrap().errors, [""; 0]);
}
