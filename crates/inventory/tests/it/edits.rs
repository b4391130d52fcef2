//! Tests adding and removing hosts in an inventory's text.

use floe_inventory::edit::{add_host, host_text, remove_host};
use floe_nixlang::{Limits, MemoryFiles, eval_file};
use proptest::prelude::*;
use serde_json::json;

fn add(source: &str) -> Option<String> {
    add_host(source, "b", &[("role", json!("both"))])
}

#[test]
fn comments_and_layout_are_kept() {
    let start = "# hosts = { };\nlet hosts = { }; in {\n  c.hosts = { };\n  hosts = {\n    a   = { x = \"};${y}\"; }; # one }\n    # More follow.\n";
    let end = "  };\n} # end\n";
    let (before, after) = ([start, end].concat(), [start, "    b = {\n      role = \"both\";\n    };\n", end].concat());
    let forms: [fn(&str) -> String; 3] = [str::to_owned, |s| format!("\u{feff}{}", s.replace('\n', "\r\n")), |s| s.replace("  ", "\t")];
    for form in forms {
        assert_eq!(add(&form(&before)), Some(form(&after)));
        assert_eq!(remove_host(&form(&after), "b"), Some(form(&before)));
    }
}

#[test]
fn short_forms_are_extended() {
    assert_eq!(add("{\n  hosts = { };\n}").unwrap(), "{\n  hosts = {\n    b = {\n      role = \"both\";\n    };\n  };\n}");
    assert_eq!(add("{ hosts.a = { }; }").unwrap(), "{ hosts.a = { };\n  hosts.b = {\n    role = \"both\";\n  };\n}");
}

#[test]
fn computed_hosts_are_left_alone() {
    for source in ["import ./x.nix", "{ hosts = import ./x.nix; }", "{ hosts = builtins.mapAttrs f { a = 1; }; }", ""] {
        assert_eq!(add(source), None, "{source}");
    }
}

proptest! {
    #[test]
    fn any_text_stays_text(name in "in|or|[a-z0-9-]{1,3}", text in "[a$\\\\{}\"'\n\r ]{0,8}") {
        let source = format!("{{ {} }}", host_text(&name, &[("x.y", json!([text, text]))], "  "));
        let value = eval_file("hosts.nix", &source, &MemoryFiles::default(), &Limits::default()).unwrap();
        prop_assert_eq!(value, json!({ name: { "x": { "y": [text, text] } } }));
    }
}
