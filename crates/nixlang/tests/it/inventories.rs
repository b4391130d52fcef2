//! Cluster inventories are plain Nix without nixpkgs, so this crate can evaluate them and report the same errors as Nix.

use floe_nixlang::{Limits, MemoryFiles, eval_file};
use serde_json::{Value, json};

const VALIDATOR: &str = include_str!("../../../../nix/lib/inventory.nix");
const SHIPPED: [(&str, &str, usize); 3] = [
    ("single", include_str!("../../../../hosts/single.nix"), 1),
    ("trio", include_str!("../../../../hosts/trio.nix"), 3),
    ("hetzner", include_str!("../../../../hosts/hetzner.nix"), 3),
];

/// Validates an inventory with `nix/lib/inventory.nix`.
fn validate(inventory: &str) -> Value {
    let files = MemoryFiles::new([("inventory.nix", VALIDATOR), ("hosts.nix", inventory)]).unwrap();
    eval_file("check.nix", "import ./inventory.nix (import ./hosts.nix)", &files, &Limits::default()).unwrap_or_else(|e| panic!("{e}"))
}

#[test]
fn shipped_inventories_are_plain_data_and_valid() {
    for (name, text, servers) in SHIPPED {
        let data = eval_file("hosts.nix", text, &MemoryFiles::default(), &Limits::default()).unwrap();
        assert_eq!(data["cluster"]["name"], name);
        let result = validate(text);
        assert_eq!((&result["errors"], &result["warnings"]), (&json!([]), &json!([])), "{name}");
        assert_eq!(result["servers"].as_array().unwrap().len(), servers);
    }
}

#[test]
fn invalid_inventories_report_errors() {
    let trio = SHIPPED[1].1;
    let errors = |text: &str| validate(text)["errors"].to_string();
    assert!(errors(&trio.replace("10.0.0.2", "10.0.0.1")).contains("is the address of one as well"));
    assert!(errors(&trio.replace("rack = \"r2\"", "rack = 2")).contains("hosts.three.meta: must be a set of strings"));
    assert!(errors(&trio.replace("role = \"both\"", "role = \"bath\"")).contains("is not a role"));
    assert!(errors("{ cluster.name = \"x\"; hosts.a = { address = \"10.0.0\"; role = \"both\"; }; }").contains("is not an IP address"));
}
