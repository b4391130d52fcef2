//! Input files with quirks from editors and other systems: byte order marks, CRLF line endings, long integers and dotenv syntax.

use crate::{
    command::Outcome,
    keyring::kek,
    world::{World, eventually, world},
};
use serde_json::{Value, json};

const BOM: &str = "\u{feff}";

pub(crate) fn write_file(world: &World, name: &str, content: impl AsRef<[u8]>) -> String {
    world.file(name, content).to_str().unwrap().to_owned()
}

/// Parses a job file without an agent.
fn parse(world: &World, name: &str, source: &str, flags: &[&str]) -> Outcome {
    world.floe(&[&["job", "run", "-output"], flags, &[&write_file(world, name, source)]].concat())
}

fn env(outcome: Outcome) -> Value {
    outcome.json()["Job"]["TaskGroups"][0]["Tasks"][0]["Env"].take()
}

fn hcl_job(preamble: &str, task: &str) -> String {
    format!("{preamble}\njob \"j\" {{\n task \"t\" {{\n driver = \"exec\"\n config {{ command = \"true\" }}\n{task}\n }}\n}}\n")
}

fn nix_job(pattern: &str, task: &str) -> String {
    format!("{pattern}\n{{ job.j.group.g.task.t = {{ driver = \"exec\"; config.command = \"true\";\n{task} }}; }}\n")
}

#[test]
fn byte_order_marks_and_upper_case_extensions_are_accepted() {
    world(|world| {
        let job = hcl_job("variable \"v\" {}", "env {\n V = var.v\n F = file(\"word.txt\")\n}");
        write_file(world, "word.txt", format!("{BOM}word"));
        for (name, text) in [("a.vars", "v = \"2\""), ("prod.JSON", r#"{"v": "2"}"#)] {
            let variables = write_file(world, name, format!("{BOM}{text}"));
            assert_eq!(env(parse(world, "J.HCL", &format!("{BOM}{job}"), &["-var-file", &variables])), json!({"V": "2", "F": "word"}));
        }
        write_file(world, "shared.nix", format!("{BOM}\"shared\""));
        assert_eq!(env(parse(world, "j.nix", &nix_job("", "env.A = import ./shared.nix;"), &[])), json!({"A": "shared"}));

        let hosts = write_file(world, "hosts.nix", format!("{BOM}{{ cluster.name = \"home\"; hosts = {{ }}; }}"));
        let checked = world.floe(&["cluster", "check", &hosts]);
        assert!(checked.code == Some(1) && format!("{checked:?}").contains("byte order mark"), "{checked:#?}");
        let utf16: Vec<u8> = format!("{BOM}{job}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        world.floe(&["job", "run", "-output", &write_file(world, "wide.hcl", utf16)]).fails(1, &["UTF-16: save it as UTF-8"]);
    });
}

#[test]
fn crlf_in_a_script_is_reported() {
    world(|world| {
        let hcl = hcl_job("", "template {\n destination = \"local/run.sh\"\n data = <<-EOT\n  set -e\n  EOT\n}");
        let nix = nix_job("", "config.args = [ \'\'\n  set -e\n\'\' ];");
        for (name, source, what) in [("j.hcl", &hcl, "the template \"local/run.sh\""), ("j.nix", &nix, "the value of \"args\"")] {
            assert_eq!(parse(world, name, source, &[]).stderr, "");
            let warned = parse(world, name, &source.replace('\n', "\r\n"), &[]);
            assert!(warned.stderr.contains(&format!("{what} has CRLF")), "{warned:#?}");
        }
        let intended = parse(world, "j.hcl", &hcl_job("", r#"env { REQUEST = "GET /\r\n" }"#), &[]);
        assert_eq!((intended.code, intended.stderr.as_str()), (Some(0), ""));
    });
}

#[test]
fn long_integers_keep_their_digits() {
    world(|world| {
        for long in ["12345678901234567890", "123456789012345678901234567890", "-9223372036854775809"] {
            let task = format!("env {{\n A = {long}\n B = \"x${{var.n}}\"\n}}");
            let parsed = parse(world, "j.hcl", &hcl_job("variable \"n\" { type = number }", &task), &["-var", &format!("n={long}")]);
            assert_eq!(env(parsed), json!({"A": long, "B": format!("x{long}")}));
        }
        let decoded = |long: &str| parse(world, "j.hcl", &hcl_job("", &format!("env {{ A = jsondecode(\"{long}\") }}")), &[]);
        assert_eq!(env(decoded("12345678901234567890")), json!({"A": "12345678901234567890"}));
        decoded("123456789012345678901234567890").fails(1, &["put it in quotes"]);
    });
}

#[test]
fn nix_variables_take_the_type_of_their_default_and_typos_are_refused() {
    world(|world| {
        let job = nix_job("{ debug ? false, n ? 1, m ? n * 2, tag ? \"v1\", ... }:", "env.V = builtins.toJSON [ debug n m tag ];");
        let var_flags = ["-var", "debug=true", "-var", "n=3", "-var", "m=4", "-var", "tag=5"];
        assert_eq!(env(parse(world, "j.nix", &job, &var_flags)), json!({"V": r#"[true,3,4,"5"]"#}));
        parse(world, "j.nix", &job, &["-var", "debug=yes"]).fails(1, &["variable debug: expected true or false"]);
        parse(world, "j.nix", &job, &["-var", "n=1x"]).fails(1, &["variable n: expected a number"]);
        parse(world, "j.nix", &job, &["-var", "tga=v2"]).fails(1, &["no variable tga"]);
        let lenient = parse(world, "j.nix", &job, &["-hcl2-strict=false", "-var", "tga=v2"]);
        assert!(lenient.code == Some(0) && lenient.stderr.contains("no variable tga"), "{lenient:#?}");
        assert_eq!(env(parse(world, "j.nix", &nix_job("{ ... }@all:", "env.V = all.v;"), &["-var", "v=1"])), json!({"V": "1"}));
    });
}

#[test]
fn nix_job_that_takes_a_number_as_text_gets_a_warning() {
    world(|world| {
        let job = nix_job("{ n ? 1 }: assert n != 0;", "env.V = \"v${n}\";");
        let parsed = parse(world, "j.nix", &job, &["-var", "n=1.10"]);
        assert!(parsed.stderr.contains("passing n as text"), "{parsed:#?}");
        assert_eq!(env(parsed), json!({"V": "v1.10"}));
        parse(world, "j.nix", &job, &["-var", "n=0"]).fails(1, &["assertion"]);
    });
}

#[test]
fn var_put_reads_common_files_and_does_not_print_the_values() {
    world(|world| {
        let key = kek(world, "kek");
        std::fs::write(&key, [BOM.as_bytes(), &std::fs::read(&key).unwrap()].concat()).unwrap();
        let agent = world.agent("n1").server_only().set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
        let address = format!("http://{}", agent.http());
        let var = |arguments: &[&str]| world.floe(&[&["var"], arguments, &["-address", &address]].concat());
        eventually("the root key exists", || (var(&["put", "app", "a=b"]).code == Some(0)).then_some(()));
        for (name, text) in [
            ("prod.env", "# database\nDB_PASSWORD=hunter2\nport=5432\n"),
            ("secrets", "export DB_PASSWORD=\"hunter2\"\r\nport='5432'\r\n"),
            ("flat.json", r#"{"DB_PASSWORD": "hunter2", "port": 5432}"#),
            ("app.nv.hcl", "path = \"app\"\nitems {\n DB_PASSWORD = \"hunter2\"\n port = 5432\n}\n"),
        ] {
            let printed = var(&["put", "app", &format!("@{}", write_file(world, name, format!("{BOM}{text}")))]).ok();
            assert!(printed.contains("DB_PASSWORD") && !printed.contains("hunter2"), "{printed}");
            assert_eq!(var(&["get", "-out", "json", "app"]).json()["Items"], json!({"DB_PASSWORD": "hunter2", "port": "5432"}), "{name}");
        }
        var(&["put", "app", &format!("@{}", write_file(world, ".env", "KEY=\"first\nsecond==\"\n"))]).fails(1, &["line 1", "KEY=@FILE"]);
        var(&["put", "app", &format!("@{}", write_file(world, "v.json", r#"{"version": 1.10}"#))]).fails(1, &["\"version\" in quotes"]);
        var(&["put", "app", &format!("@{}", write_file(world, ".env", "A=1\rB=2\r"))]).fails(1, &["CR alone"]);
        let echoed = var(&["put", "-out", "json", "app", &format!("password=@{}", write_file(world, "password", "hunter2\n"))]);
        assert!(echoed.stderr.contains("ends with the newline"), "{echoed:#?}");
        assert_eq!(echoed.json()["Items"]["password"], "hunter2\n");
    });
}
