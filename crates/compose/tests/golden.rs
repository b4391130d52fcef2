//! A project in; its jobs, notes and refusals out, in each mode. `ACCEPT=1` rewrites the files in `golden/`.
//!
//! Each mode lists what differs from the one before. The first two are plain `job convert`, on whose jobs released scripts depend.
#![allow(clippy::unwrap_used)]

use floe_compose::{Conversion, Entry, Facts, Files, Input, Item, Options, Source};
use floe_model::container::image_details::ImageDetails;
use std::{collections::BTreeMap, fs, path::PathBuf};

const ENV: &str = "APP_SECRET=hidden-1\nDB_PASSWORD=hidden-2";

fn modes() -> [(&'static str, Options); 5] {
    [
        ("job convert, for an older cluster", Options::job_files(false, false)),
        ("job convert", Options::job_files(false, true)),
        ("job convert -full, for an older cluster", Options::job_files(true, false)),
        ("job convert -full", Options::job_files(true, true)),
        ("deploy", Options::RELEASE),
    ]
}

struct Directory(PathBuf);

impl Files for Directory {
    fn read(&self, path: &str) -> Result<Entry, String> {
        let file = self.0.join(path);
        if let Ok(entries) = fs::read_dir(&file) {
            let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
            names.sort();
            return Ok(Entry::Directory(names));
        }
        let content = if path == ".env" { Ok(ENV.into()) } else { fs::read(file) };
        Ok(content.map_or(Entry::Missing, |bytes| Entry::File { bytes, mode: 0o600, is_inside: true }))
    }
}

fn convert(directory: &Directory, options: Options) -> Result<Conversion, floe_compose::Error> {
    let source = |name: &str, text: &str| [Source { name: name.to_owned(), text: text.to_owned(), overrides: None }];
    let input = Input {
        documents: &source("compose.yaml", &fs::read_to_string(directory.0.join("compose.yaml")).unwrap()),
        env_files: &source(".env", ENV),
        environment: &BTreeMap::new(),
        directory: "/srv/shop",
        name: None,
        stage: None,
        profiles: &[],
        node: None,
        files: directory,
        options,
        facts: &Facts::default(),
    };
    let details = |name: String| {
        let volumes = Vec::from_iter(name.starts_with("postgres").then(|| "/var/lib/postgresql/data".to_owned()));
        (name.clone(), ImageDetails { image: format!("{name}@DIGEST"), ports: vec![8000], volumes, ..ImageDetails::default() })
    };
    let loaded = floe_compose::load(&input)?;
    let images = floe_compose::convert(&input, &loaded)?.images.into_keys().map(details).collect();
    floe_compose::convert(&Input { facts: &Facts { images, ..Facts::default() }, ..input }, &loaded)
}

/// One line for each block or attribute of a job, group or task, after the name of its group or task.
fn flatten(hcl: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut scope = "job";
    let mut depth = 0;
    for line in hcl.lines().filter(|line| !line.is_empty() && !line.trim_start().starts_with('#')) {
        let text = line.split_whitespace().collect::<Vec<_>>().join(" ");
        if depth > 0 {
            lines.last_mut().unwrap().push_str(&format!(" {text}"));
        } else if ["job \"", "group \"", "task \""].iter().any(|start| text.starts_with(start)) {
            let name = line.split('"').nth(1).unwrap();
            lines.push(format!("{} in {scope}", text.trim_end_matches(" {")));
            scope = name;
            continue;
        } else if text == "}" {
            continue;
        } else {
            lines.push(format!("{scope}: {text}"));
        }
        depth = depth + text.matches('{').count() - text.matches('}').count();
    }
    lines
}

fn describe(conversion: &Conversion) -> Vec<String> {
    let mut lines: Vec<_> = conversion.jobs.iter().flat_map(|job| flatten(&job.text)).collect();
    for (kind, notes) in [("skipped", &conversion.skipped), ("note", &conversion.notes)] {
        lines.extend(notes.iter().map(|note| format!("{} {}: {:?}", if note.is_fatal { "refused" } else { kind }, note.path, note.text)));
    }
    assert!(!lines.concat().contains("hidden-"), "a secret is visible: {lines:#?}");
    for variable in &conversion.variables {
        lines.extend(variable.items.iter().map(|(key, item)| match item {
            Item::Value(value) => format!("secret {} {key} = {value:?}", variable.path),
            Item::File(file) => format!("secret {} {key} from {file}", variable.path),
            Item::External => format!("secret {} {key} from the user", variable.path),
        }));
    }
    lines.extend(conversion.builds.iter().map(|build| format!("build {} from {} {:?}", build.pushed_name, build.context, build.options)));
    lines.extend(
        conversion
            .builds
            .iter()
            .filter(|build| !build.bases.is_empty())
            .map(|build| format!("bases of {}: {:?}", build.service, build.bases)),
    );
    lines.extend(conversion.copies.iter().map(|copy| format!("copy {} without {:?}", copy.path, copy.excluded)));
    lines
}

fn check(parent: &str, name: &str) {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let directory = Directory(root.join(parent).join(name));
    let mut text = String::new();
    let mut before = Vec::new();
    for (title, options) in modes() {
        let lines = convert(&directory, options).map_or_else(|error| vec![format!("error {error}")], |done| describe(&done));
        text += &format!("# {title}\n");
        text.extend(before.iter().filter(|line| !lines.contains(line)).map(|line| format!("- {}\n", format!("{line:.80}").trim_end())));
        text.extend(lines.iter().filter(|line| !before.contains(*line)).map(|line| format!("+ {line}\n")));
        before = lines;
    }
    let file = root.join(format!("tests/golden/{name}.txt"));
    if std::env::var_os("ACCEPT").is_some() {
        fs::write(&file, &text).unwrap();
    }
    assert!(text == fs::read_to_string(&file).unwrap(), "{} differs: run with ACCEPT=1, and read git diff", file.display());
}

#[test]
fn the_stacks_convert_as_recorded() {
    for name in ["php", "postgres", "proxy", "queue", "replicas", "sidecar", "sqlite", "traefik"] {
        check("../../tests/compose/stacks", name);
    }
}

#[test]
fn rarer_keys_convert_as_recorded() {
    for name in ["builds", "failover", "keys", "refused"] {
        check("tests/projects", name);
    }
}
