//! The forms of Nix job files, files that need real Nix, and shared files.

use floe_jobspec::{
    FileRole, Format, JobFileError, ParseErrors, ParseInput, file_role, may_define_job, parse, parse_jobs, parse_rendered, referenced_files,
};
use floe_model::Job;
use serde_json::json;

const BODY: &str = r#"{ group.g.task.t.driver = "exec"; }"#;

fn jobs(source: &str, name: &str) -> Result<Vec<Job>, JobFileError> {
    parse_jobs(&ParseInput::text(&source.replace("BODY", BODY), name, Format::from_path(name))).map(|file| file.jobs)
}

fn invalid(source: &str) -> String {
    match jobs(source, "j.nix") {
        Err(JobFileError::Invalid(errors)) => errors.to_string(),
        other => panic!("{source}: {other:?}"),
    }
}

#[test]
fn both_forms_give_the_same_jobs() {
    let long = jobs("{ job.a = BODY; job.config = BODY; job.off = null; }", "j.nix").unwrap();
    assert_eq!(long.iter().map(|job| job.id.as_str()).collect::<Vec<_>>(), ["a", "config"]);
    assert_eq!(jobs("{ a = BODY; config = BODY; off = null; }", "j.nix").unwrap(), long);
    let two = format!("{{ job.a = {BODY}; job.b = {BODY}; }}");
    assert!(parse(&ParseInput::text(&two, "j.nix", Format::Nix)).unwrap_err().to_string().contains("exactly one job"));
}

#[test]
fn mistakes_in_either_form_are_named() {
    for (source, expected) in [
        ("{ jobs.web = BODY; }", "j.nix:1:3: jobs: unknown key jobs: did you mean job?"),
        ("{ web.groups.g = { }; }", "j.nix:1:7: web.groups: unknown key groups: did you mean group?"),
        ("{ job.web = BODY; db = BODY; }", "write job.db"),
        ("BODY", "the job has no name"),
        ("{ web = BODY; tag = \"v1\"; }", "tag: expected a job, found \"v1\""),
        ("{ base.priority = 1; }", "base: this is read as a job, but it has no group"),
        ("{ }", "write { job.NAME = { ... }; }"),
        ("{ job.a = BODY; job.b = BODY // { id = \"a\"; }; }", "two jobs have the ID \"a\""),
        ("{ job.a.name = \"${NOMAD_PORT_http}\"; }", "write \\${NOMAD_PORT_http} in a"),
        ("{ lib }: with lib; { job.a.name = \"${attr.cpu.arch}\"; }", "write \\${attr.NAME} in a"),
        ("{ tag }: { job.a = BODY; }", "tag"),
        ("{ job.a.name = { x = 1; }.y; }", "attribute 'y' missing"),
    ] {
        let message = invalid(source);
        assert!(message.contains(expected), "{source}: {message}");
    }
}

#[test]
fn rendered_json_is_literal() {
    let nix = jobs(r#"{ job.a = BODY // { meta.x = "\${1} $\${2} %{if} \${PORT:-80}"; }; }"#, "j.nix").unwrap();
    let job =
        json!({ "a": { "group": { "g": { "task": { "t": { "driver": "exec" } } } }, "meta": { "x": "${1} $${2} %{if} ${PORT:-80}" } } });
    assert_eq!(parse_rendered(&json!({ "job": job }).to_string(), "j.nix", "").unwrap().jobs, nix);
    assert_eq!(jobs(&json!({ "literal": true, "job": job }).to_string(), "j.json").unwrap(), nix);
    let errors = parse_rendered(r#"{"job": {"a": {"tpye": "batch"}}}"#, "j.nix", "{ pkgs }:\n{ job.a.tpye = \"batch\"; }").unwrap_err();
    assert!(errors.to_string().starts_with("j.nix:2:9: job.a.tpye: unknown key"), "{errors}");
}

#[test]
fn files_that_need_nix_are_recognized() {
    for (source, expected) in [
        ("{ pkgs, ... }: { job.a = BODY; }", "the argument pkgs"),
        ("{ config, ... }: { job.a = BODY; }", "the argument config"),
        ("{ imports = [ ]; job.a = BODY; }", "attribute imports"),
        ("{ imports = [ ({ ... }: { }) ]; }", "attribute imports"),
        ("{ config.job.a = BODY; }", "attribute config"),
        ("{ lib }: { job.a = lib.mkIf true BODY; }", "lib.mkIf"),
        ("{ lib }: { job.a.name = lib.generators.toPlist { } { }; }", "'toPlist' missing from floe's built-in lib"),
        ("{ lib }: with lib; { job.a.name = getName \"a-1\"; }", "getName"),
    ] {
        let error = jobs(source, "j.nix").unwrap_err();
        assert!(matches!(error, JobFileError::NeedsNix(_)), "{source}: {error:?}");
        assert!(ParseErrors::from(error).to_string().contains(expected), "{source}");
    }
    assert!(jobs("{ system ? \"x\", pkgs ? null }: { job.a = BODY; }", "j.nix").is_ok());
}

#[test]
fn arguments_for_nix_are_typed() {
    let mut input = ParseInput::text("{ pkgs, n ? 1, debug ? false }: { }", "j.nix", Format::Nix);
    input.variables.flags.extend([("n".to_owned(), "2".to_owned()), ("debug".to_owned(), "true".to_owned())]);
    let Err(JobFileError::NeedsNix(needs)) = parse_jobs(&input) else { panic!("the file takes pkgs") };
    assert_eq!(json!(needs.arguments), json!({ "n": 2, "debug": true }));
}

#[test]
fn shared_files_are_told_from_job_files() {
    for (name, source, expected) in [
        ("c.nix", "{ image = \"web:1\"; resources.cpu = 1; }", FileRole::Shared),
        ("c.nix", "{ defaults.priority = 1; }", FileRole::Shared),
        ("c.nix", "{ name }: { job.${name} = BODY; }", FileRole::Shared),
        ("c.nix", "{ service = name: BODY; }", FileRole::Shared),
        ("c.nix", "{ job.a = throw \"broken\"; }", FileRole::Jobs),
        ("c.nix", "{ a = ", FileRole::Jobs),
        ("c.nix", "{ a = BODY; }", FileRole::Ambiguous),
        ("c.json", r#"{"web": "v1"}"#, FileRole::Shared),
        ("c.json", r#"{"Job": {}}"#, FileRole::Jobs),
    ] {
        assert_eq!(file_role(&ParseInput::text(&source.replace("BODY", BODY), name, Format::from_path(name))), expected, "{source}");
    }
    assert_eq!(referenced_files("# ./a.nix\n[ \"./b.nix\" (import ./c.nix) ../d.nix lib/e.nix ]"), ["c.nix", "lib/e.nix"]);
    for source in ["{ tag }: { job.web = 1; }", "{ job = { \"web\" = 1; }; }", "{ jobs.web.group.g = 1; }", "f { job.\"web\" = 1; }"] {
        assert!(may_define_job(source, "web"), "{source}");
    }
    assert!(!may_define_job("{ job.web2 = 1; ports.web = 80; host = \"web\"; }", "web"));
}
