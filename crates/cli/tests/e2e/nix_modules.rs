//! The flake's typed job options (`nix/lib/jobs`), evaluated by real Nix with the stub of nixpkgs.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::Value as Json;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

/// Descriptions from the job reference, by the field's path, with links reduced to their text.
fn descriptions() -> BTreeMap<String, String> {
    let source = fs::read_to_string(repository().join("crates/model/tests/jobs/reference.txt")).unwrap();
    let mut found = BTreeMap::new();
    for section in source.split("\n## ").skip(1) {
        let block = section.split_whitespace().next().unwrap();
        let path = if block == "job" { block.to_owned() } else { format!("job.{block}") };
        for line in section.lines() {
            if let [name, _, meaning, ..] = line.split(" | ").collect::<Vec<_>>()[..] {
                found.insert(format!("{path}.{name}"), without_links(meaning));
            }
        }
    }
    found
}

fn without_links(text: &str) -> String {
    let Some((before, rest)) = text.split_once("](") else { return text.to_owned() };
    let ((start, label), (_, after)) = (before.rsplit_once('[').unwrap(), rest.split_once(')').unwrap());
    format!("{start}{label}{}", without_links(after))
}

#[test]
fn schema_file_is_current() {
    let (descriptions, outline) = (descriptions(), floe_jobspec::job_outline());
    let mut blocks = BTreeMap::new();
    for block in &outline {
        let mut lines = Vec::new();
        for (name, field) in &block.fields {
            let mut field = field.clone();
            assert_ne!(field["values"].as_array().map(Vec::len), Some(0), "{}.{name} is an enum without values", block.id);
            if let Some(text) = block.paths.iter().find_map(|path| descriptions.get(&format!("{path}.{name}"))) {
                field["description"] = text.as_str().into();
            }
            // Sorted, whichever features serde_json has.
            let sorted: BTreeMap<&String, &Json> = field.as_object().unwrap().iter().filter(|(_, value)| **value != false).collect();
            lines.push(format!("\n    \"{name}\": {}", serde_json::to_string(&sorted).unwrap()));
        }
        let text = format!("  \"{}\": {{{}\n  }}", block.id, lines.join(","));
        assert!(blocks.insert(&block.id, text).is_none(), "two blocks have the ID {}", block.id);
    }
    let text = format!("{{\n{}\n}}\n", blocks.into_values().collect::<Vec<_>>().join(",\n"));
    let file = repository().join("nix/lib/jobs/schema.json");
    if std::env::var_os("ACCEPT").is_some() {
        fs::write(&file, &text).unwrap();
    }
    assert!(fs::read_to_string(file).unwrap() == text, "nix/lib/jobs/schema.json is stale: run this test with ACCEPT=1");
}

struct Evaluator {
    program: PathBuf,
    dir: tempfile::TempDir,
}

impl Evaluator {
    fn new() -> Self {
        let bin = stdout(&Command::new(repository().join("nix/get-nix")).output().unwrap());
        Self { program: Path::new(bin.trim()).join("nix-instantiate"), dir: tempfile::tempdir().unwrap() }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let file = self.dir.path().join(name);
        fs::write(&file, text).unwrap();
        file
    }

    /// Evaluates `expression` with `self`, `lib` and `pkgs` in scope.
    fn evaluate(&self, expression: &str) -> Output {
        let expression = format!("with import {}/nix/tests/stubbed.nix; {expression}", repository().display());
        let mut command = Command::new(&self.program);
        command.args(["--eval", "--strict", "--json", "--store"]).arg(self.dir.path().join("store")).args(["--expr", &expression]);
        command.env("HOME", self.dir.path()).output().unwrap()
    }

    fn render(&self, file: &Path) -> Output {
        self.evaluate(&format!("{{ literal = true; job = self.lib.evalJobs {{ inherit pkgs; file = {}; }}; }}", file.display()))
    }
}

fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// A job as the CLI would submit it, without Nix on its path.
fn api_json(file: &Path, flags: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_floe"));
    stdout(&command.args(["job", "run", "-output"]).args(flags).arg(file).env_clear().env("PATH", "/nonexistent").output().unwrap())
}

#[test]
fn plain_files_give_the_same_jobs_as_the_built_in_evaluator() {
    let nix = Evaluator::new();
    let examples = fs::read_dir(repository().join("examples")).unwrap().map(|entry| entry.unwrap().path());
    let others = ["crates/cli/src/commands/init/example.nix", "crates/jobspec/tests/golden/plain.nix", "nix/tests/jobs/spellings.nix"];
    let files: Vec<PathBuf> =
        examples.filter(|file| file.extension().is_some_and(|e| e == "nix")).chain(others.map(|name| repository().join(name))).collect();
    assert!(files.len() > others.len());
    for file in files {
        let rendered = nix.write("rendered.json", &stdout(&nix.render(&file)));
        assert_eq!(api_json(&rendered, &[]), api_json(&file, &[]), "{}", file.display());
    }
}

#[test]
fn modules_merge_into_the_expected_jobs() {
    let nix = Evaluator::new();
    let tests = repository().join("nix/tests/jobs");
    let rendered = nix.write("rendered.json", &stdout(&nix.render(&tests.join("stack.nix"))));
    for flags in [["-job", "web"], ["-job", "report"]] {
        assert_eq!(api_json(&rendered, &flags), api_json(&tests.join("stack-merged.nix"), &flags));
    }
}

#[test]
fn errors_name_the_file_and_the_option() {
    let nix = Evaluator::new();
    let cases = [
        ("{ job.a.group.g.cuont = 1; }", "job.a.group.g.cuont"),
        ("{ job.a.group.g.count = \"many\"; }", "job.a.group.g.count"),
        ("{ job.a.group.g.count = -1; }", "job.a.group.g.count"),
        ("{ job.a.type = \"cron\"; }", "sysbatch"),
        ("{ job.a.task.t.env.A = [ 1 ]; }", "job.a.task.t.env.A"),
        ("{ job.a.task.t.kill_timeout = 5; }", "job.a.task.t.kill_timeout"),
        ("{ job.a.task.t.config.args = [ (x: x) ]; }", "job.a.task.t.config.args"),
        ("{ job.a.update = [ { } { } ]; }", "job.a.update"),
        ("{ job.a.vault_token = \"x\"; }", "workload identity"),
        ("{ job.a.task.t = { }; defaults.task.drivre = \"nix\"; }", "drivre"),
        ("{ imports = [ { job.a.priority = 1; } ]; job.a.priority = 2; }", "job.a.priority"),
        ("{ job.a = { }; jbo.b = { }; }", "jbo"),
        ("{ tag }: { job.a.meta.tag = tag; }", "argument `tag'"),
        ("{ Job.ID = \"a\"; }", "API format"),
        ("{ web = ./web.hcl; }", "job.web"),
    ];
    for (source, expected) in cases {
        let file = nix.write("wrong.nix", source);
        let output = nix.render(&file);
        let stderr = String::from_utf8_lossy(&output.stderr);
        // The trace before the last `error:` quotes source code.
        let message = stderr.rsplit("error:").next().unwrap();
        assert!(!output.status.success() && message.contains(expected) && message.contains("wrong.nix"), "{source}: {stderr}");
    }
}

/// The jobs of a file as the CLI reads them, with what it would generate and upgrade.
fn parsed(name: &str, text: &str) -> String {
    let file = floe_jobspec::parse_jobs(&floe_jobspec::ParseInput::text(text, name, floe_jobspec::Format::from_path(name))).unwrap();
    let asked = file.directives.values().filter(|own| !own.generated.is_empty()).map(|own| (&own.generated, &own.upgrade_from));
    format!("{:#?}", (file.app, &file.jobs, Vec::from_iter(asked)))
}

#[test]
fn an_app_in_the_short_form_has_the_same_jobs_with_nix() {
    let (nix, samples) = (Evaluator::new(), repository().join("formats/apps"));
    for name in ["changed", "django", "exclusive", "failover", "least", "mariadb", "stages"] {
        let file = samples.join(format!("{name}.nix"));
        assert_eq!(parsed("a.json", &stdout(&nix.render(&file))), parsed("a.nix", &fs::read_to_string(&file).unwrap()), "{name}");
    }
    let tools =
        r#"lib.genAttrs [ "bash" "cacert" "coreutils" "gnugrep" "gnused" "patroni" "pgbackrest" ] (name: { outPath = "/${name}"; })"#;
    let jobs = nix.evaluate(&format!("self.lib.evalJobs {{ args.pkgs = {tools}; file = {}/packages.nix; }}", samples.display()));
    let [found, frozen] =
        [stdout(&jobs), fs::read_to_string(samples.join("packages.json")).unwrap()].map(|text| text.parse::<Json>().unwrap());
    assert_eq!(found, frozen);
}

#[test]
fn a_package_of_another_major_version_is_refused() {
    let nix = Evaluator::new();
    let app = |name: &str| {
        format!(
            r#"{{ app = {{ name = "a"; image = "a:1"; migrate = "x"; postgres = {{ version = 17; package = {{ outPath = "/p"; name = "{name}"; }}; }}; }}; }}"#
        )
    };
    let tools = r#"lib.genAttrs [ "bash" "coreutils" "gnugrep" "gnused" ] (name: { outPath = "/${name}"; })"#;
    for (name, is_refused) in [("postgresql-17.10", false), ("postgresql-18.7", true), ("postgresql-and-plugins-18.7", true)] {
        let file = nix.write("app.nix", &app(name));
        let output = nix.evaluate(&format!("self.lib.evalJobs {{ args.pkgs = {tools}; file = {}; }}", file.display()));
        let errors = String::from_utf8_lossy(&output.stderr);
        let is_named = errors.contains("the package has PostgreSQL 18, but version is 17");
        assert_eq!((!output.status.success(), is_named), (is_refused, is_refused), "{name}: {errors}");
    }
}

#[test]
fn the_short_form_merges_as_options_do_and_takes_no_name_from_a_project() {
    let nix = Evaluator::new();
    let render = |source: &str| nix.render(&nix.write("app.nix", source));
    let modules = r#"{ lib, config, ... }: {
      imports = [ { app = { postgres = 17; env.A = "a"; web.count = lib.mkDefault 9; redis = lib.mkIf false 8; }; } ];
      app = { name = "a"; image = "a:1"; postgres.memory = 100; env.B = config.app.name; web = { port = 80; count = 3; }; };
      defaults.job.priority = 70;
      defaults.task.kill_timeout = "1s";
      job.web.update.auto_revert = lib.mkIf false false;
      job.db.group.db.backup = lib.mkForce null;
    }"#;
    let plain = r#"{
      app = { name = "a"; image = "a:1"; postgres = { version = 17; memory = 100; }; env = { A = "a"; B = "a"; }; web = { port = 80; count = 3; }; };
      job = { web.priority = 70; db = { priority = 70; group.db.backup = null; }; };
    }"#;
    assert_eq!(parsed("a.json", &stdout(&render(modules))), parsed("a.nix", plain));
    let own = nix.evaluate(&format!(
        "(lib.evalModules {{ modules = [ (self.lib.appModule {{ }}) {plain} ]; }}).config.rendered.web.group.web.count"
    ));
    assert_eq!(stdout(&own).trim(), "3");

    let refusal = String::from_utf8(render("{\n app = { name = \"a\"; image = \"a\";\n  wbe.port = 1; };\n}").stderr).unwrap();
    assert!(refusal.contains("app.wbe: unknown key: did you mean web?"), "{refusal}");
    let task = r#"group.g.task.t.driver = "exec";"#;
    let option = format!(
        r#"{{ lib, config, ... }}: {{ options.app.name = lib.mkOption {{ }}; config = {{ app.name = "own"; job.${{config.app.name}}.{task} }}; }}"#
    );
    let imported = format!(
        r#"{{ lib, config, ... }}: {{ imports = [ {{ options.app.name = lib.mkOption {{ }}; }} ]; app.name = "own"; job.${{config.app.name}}.{task} }}"#
    );
    for (source, name) in [(format!("{{ app.{task} }}"), "app"), (option, "own"), (imported, "own")] {
        let jobs = stdout(&render(&source)).parse::<Json>().unwrap()["job"].clone();
        assert_eq!(jobs, serde_json::json!({ name: { "group": { "g": { "task": { "t": { "driver": "exec" } } } } } }), "{source}");
    }
}
