//! Apps in the short form, and the files that look like one.

use floe_jobspec::{FileRole, Format, JobFile, ParseErrors, ParseInput, file_role, may_define_job, parse, parse_jobs, to_nix};
use serde_json::Value as Json;
use std::{collections::BTreeMap, fs, path::Path};

fn read(source: &str) -> Result<JobFile, ParseErrors> {
    Ok(parse_jobs(&ParseInput::text(source, "jobs.nix", Format::Nix))?)
}

/// A sample without a record gets one. No setting overwrites a record, because a change to a file's jobs needs a step in the changelog.
#[test]
fn expansions_are_frozen_valid_and_the_same_in_the_long_form() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../formats/apps");
    let mut samples: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    // Packages need Nix, so the tests of the CLI compare that sample.
    samples.retain(|file| file.extension().is_some_and(|ending| ending == "nix") && !file.ends_with("packages.nix"));
    assert!(samples.len() >= 5);
    for sample in samples {
        let (file, record) = (read(&fs::read_to_string(&sample).unwrap()).unwrap(), sample.with_extension("json"));
        let long = file.long_form.unwrap();
        if !record.exists() {
            fs::write(&record, format!("{long:#}\n")).unwrap();
        }
        assert_eq!(long, serde_json::from_str::<Json>(&fs::read_to_string(&record).unwrap()).unwrap(), "{}", sample.display());

        let converted = read(&to_nix(&long)).unwrap();
        let asked = |file: &BTreeMap<_, floe_jobspec::Directives>| {
            Vec::from_iter(
                file.values()
                    .map(|own| (own.generated.clone(), own.upgrade_from.clone(), own.stages.clone()))
                    .filter(|own| *own != Default::default()),
            )
        };
        assert_eq!((&converted.jobs, asked(&converted.directives)), (&file.jobs, asked(&file.directives)), "{}", sample.display());
        for mut job in file.jobs {
            for task in job.task_groups.iter_mut().flat_map(|group| &mut group.tasks) {
                task.config.remove("build").into_iter().for_each(|_| drop(task.config.insert("image".to_owned(), "built:1".into())));
            }
            assert_eq!(floe_admission::validate(&mut job, &[]).unwrap(), [""; 0], "{}: {}", sample.display(), job.id);
        }
    }
}

#[test]
fn a_mistake_is_named_by_its_key_and_line() {
    for (line, expected) in [
        ("wbe.port = 80;", "app.wbe: unknown key: did you mean web?"),
        ("web = { port = 80; hostname = \"a\"; };", "app.web.hostname: unknown key: did you mean hostnames?"),
        ("web.zzz = 1;", "app.web.zzz: unknown key: the keys are allow_from, check, command"),
        ("web.command = \"x\";", "app.web: port is missing"),
        ("web.port = \"80\";", "app.web.port: expected a number from 1 to 65535"),
        ("web = 80;", "app.web: expected a set with port"),
        ("workers.db = \"x\";", "app.workers.db: the job of the database has this name"),
        ("workers.Mail = \"x\";", "app.workers.Mail: a name here has up to 40 lower-case"),
        ("workers.a = \" \";", "app.workers.a: expected a shell command"),
        ("workers.a = \"x\"; crons.a = { schedule = \"@daily\"; command = \"x\"; };", "app.crons.a: a worker has this name"),
        ("crons.a.command = \"x\";", "app.crons.a: schedule is missing"),
        ("secrets.KEY = \"hunter2\";", "app.secrets.KEY: expected \"random\", or \"required\""),
        ("postgres = 17; secrets.DB_PASSWORD = \"random\";", "app.secrets.DB_PASSWORD: floe generates this password"),
        ("secrets.A = \"random\"; env.A = 1;", "app.secrets.A: env has this name too"),
        ("postgres = \"17\";", "app.postgres: expected a number from 13"),
        ("postgres.count = 3;", "app.postgres: version is missing"),
        ("postgres = { version = 17; count = 3; };", "app.postgres.count: this needs Patroni"),
        ("postgres = { version = 17; slots.a = \"pgoutput\"; };", "app.postgres.slots: a single instance keeps every slot"),
        ("postgres = { version = 17; count = 2; };", "app.postgres.count: expected 1, or 3 to 7"),
        ("postgres = { version = 17; archive = true; };", "app.postgres.archive: this needs pgBackRest"),
        ("postgres = { version = 17; upgrade_from = 17; };", "app.postgres.upgrade_from: it is not below"),
        ("mariadb = { version = \"11.4\"; upgrade_from = \"11.10\"; };", "app.mariadb.upgrade_from: it is not below"),
        ("postgres = { version = 17; settings.port = 5433; };", "app.postgres.settings.port: the app's variables"),
        ("web.port = 80; volumes.a = \"/a:ro\";", "app.volumes.a: expected an absolute path"),
        ("web.port = 80; volumes.a = \"/local\";", "app.volumes.a: each task has a directory"),
        ("web = { port = 80; count = 2; exclusive = true; };", "app.web.count: an exclusive site has one instance"),
        ("postgres = 17; mariadb = 11;", "app.mariadb: an app has one database"),
        ("volumes.a = \"/a\";", "app.volumes: volumes need web or a worker"),
        ("volumes.a = \"a\";", "app.volumes.a: expected an absolute path"),
        ("web.port = 80; volumes = { a = \"/a\"; b = \"/a\"; };", "app.volumes.b: volumes.a has this path too"),
        ("web.port = 80; volumes.postgres17 = \"/a\";", "app.volumes.postgres17: the volume of a database"),
        ("build = \".\";", "app.build: build and image exclude each other"),
        ("version = 2;", "app.version: expected 1"),
        ("}; job.migrate = { group.migrate.cuont = 2;", "job.migrate.group.migrate.cuont"),
    ] {
        let source = format!("{{\n  app = {{ name = \"a\"; image = \"a:1\"; migrate = \"x\";\n  {line}\n  }};\n}}");
        let errors = read(&source).err().unwrap_or_else(|| panic!("{line} is accepted")).errors;
        assert!(errors.len() == 1 && errors[0].message.starts_with(expected), "{line}: {errors:#?}");
        assert_eq!(errors[0].position.as_ref().map(|at| at.line), Some(3), "{line}");
    }
    for (app, expected) in
        [("name = \"a\"; web.port = 1;", "build, image or package is missing"), ("name = \"a\"; image = \"a\";", "it runs nothing")]
    {
        assert!(read(&format!("{{ app = {{ {app} }}; }}")).unwrap_err().to_string().contains(expected), "{app}");
    }
}

/// `^` marks where `exec` belongs.
#[test]
fn the_last_command_of_a_line_takes_the_place_of_the_shell() {
    for marked in [
        "^serve -p $PORT",
        "^serve 2>&1 >log",
        "cd app && ^serve",
        "check || ^serve",
        "A=1 B='x y' ^serve a=b",
        "prepare; A=$(nproc) ^serve ${B:-a;b};",
        "prepare\n  ^serve \\\n  -v\n",
        "worker &\n^serve",
        r#"^python3 -c 'print(1); run()' "ä && \"b" a#b"#,
        "exec serve",
        "serve | logger",
        "serve &",
        "a & wait",
        "serve; exit 0",
        "while true; do work; done",
        "(serve)",
        "f() { serve; }; f",
        "trap clean EXIT; serve",
        "cat <<END\ntext\nEND",
        "# it's late\nserve 'a;b'",
    ] {
        let command = Json::from(marked.replace('^', "")).to_string().replace("${", "\\${");
        let file = read(&format!("{{ app = {{ name = \"a\"; image = \"a:1\"; workers.w = {command}; }}; }}")).unwrap();
        assert_eq!(file.long_form.unwrap()["job"]["w"]["group"]["w"]["task"]["w"]["config"]["args"][1], marked.replace('^', "exec "));
    }
}

#[test]
fn a_job_called_app_and_shared_values_keep_their_meaning() {
    for body in ["group.g.task.t.driver = \"exec\";", "task.t.driver = \"exec\";"] {
        let file = read(&format!("{{ app = {{ name = \"shop\"; {body} }}; }}")).unwrap();
        assert_eq!((file.jobs[0].id.as_str(), file.jobs[0].name.as_str(), file.app, file.long_form), ("app", "shop", None, None));
    }
    let values = r#"{ app = { name = "shop"; image = "shop:1"; web.port = 80; }; }"#;
    assert_eq!(file_role(&ParseInput::text(values, "values.nix", Format::Nix)), FileRole::Shared);
    assert_eq!(["web", "other"].map(|id| may_define_job(values, id)), [true, false]);
}

#[test]
fn generate_is_for_the_cli_and_for_a_fixed_variable() {
    let hcl = |more: &str| {
        format!("job \"a\" {{\n secret \"s\" {{\n generate = [\"KEY\"]\n {more}\n }}\n task \"t\" {{ driver = \"exec\" }}\n}}")
    };
    let source = hcl("path = \"nomad/jobs/a\"");
    let input = ParseInput::text(&source, "a.hcl", Format::Hcl2);
    let file = parse_jobs(&input).unwrap();
    assert_eq!(file.directives[&file.jobs[0].key()].generated, [("nomad/jobs/a".to_owned(), ["KEY".to_owned()].into())].into());
    assert!(parse(&input).unwrap().warnings[0].message.contains("only if floe's CLI submits"));
    for more in [
        "",
        "path = \"a@other\"",
        "path = \"a/${NOMAD_JOB_ID}\"",
        "path = \"a\"\nconfig { namespace = \"b\" }",
        "path = \"a\"\nprovider = \"vault\"",
    ] {
        assert!(parse(&ParseInput::text(&hcl(more), "a.hcl", Format::Hcl2)).unwrap_err().to_string().contains("generate "), "{more}");
    }
}
