//! Projects whose files are all small enough, but expand without bound.

use floe_compose::{Entry, Facts, Files, Input, MAX_SERVICES, Options, Source};
use std::collections::BTreeMap;

/// Every path leads to this text.
struct Everywhere(String);

impl Files for Everywhere {
    fn read(&self, _: &str) -> Result<Entry, String> {
        Ok(Entry::File { bytes: self.0.clone().into_bytes(), mode: 0o644, is_inside: true })
    }
}

/// The number of jobs. `file` is the text of each file that the document names.
fn convert(document: &str, env: &str, file: &str) -> Result<usize, String> {
    let input = Input {
        documents: &[Source { name: "compose.yaml".to_owned(), text: document.to_owned(), overrides: None }],
        env_files: &[Source { name: ".env".to_owned(), text: env.to_owned(), overrides: None }],
        environment: &BTreeMap::new(),
        directory: "/srv/shop",
        name: None,
        stage: None,
        profiles: &[],
        node: None,
        files: &Everywhere(file.to_owned()),
        options: Options::RELEASE,
        facts: &Facts::default(),
    };
    let conversion = floe_compose::load(&input).and_then(|loaded| floe_compose::convert(&input, &loaded));
    conversion.map(|done| done.jobs.len()).map_err(|error| error.to_string())
}

fn services(count: usize, keys: &str) -> String {
    (0..count).fold("services:\n".to_owned(), |text, number| text + &format!("  s{number}: {{image: a, {keys}}}\n"))
}

#[test]
fn references_do_not_multiply_a_value_or_a_file() {
    let large = format!("A={}\n", "a".repeat(500_000));
    let base = format!("{}\nservices: {{base: {{image: a}}}}", "#".repeat(900_000));
    for (document, env, file) in [
        (services(1, &format!("command: '{}'", "$A ".repeat(5_000))), large.clone(), ""),
        (services(1, ""), format!("{large}B={}", "$A".repeat(5_000)), ""),
        (services(1, ""), format!("{large}{}", "B=$A\n".repeat(5_000)), ""),
        (services(500, "environment: [A]"), large.clone(), ""),
        (services(500, "env_file: a.env"), String::new(), &large),
        (services(500, "extends: {file: base.yaml, service: base}"), String::new(), &base),
        (services(1, &format!("secrets: [{}]", "a,".repeat(500))) + "secrets: {a: {environment: A}}", large.clone(), ""),
        (services(1, &format!("secrets: [{}]", "a,".repeat(500))) + "secrets: {a: {file: a}}", String::new(), &large[..200_000]),
    ] {
        let result = convert(&document, &env, file);
        assert!(result.as_ref().is_err_and(|error| error.contains("expands to more than 64 MiB")), "{document:.80}: {result:?}");
    }
    assert_eq!(convert(&services(3, "env_file: a.env, command: $A"), &large, &large), Ok(3));
}

#[test]
fn the_number_of_services_is_bounded() {
    assert_eq!(convert(&services(MAX_SERVICES, ""), "", ""), Ok(MAX_SERVICES));
    let refusal = "services: there are 2001, and at most 2000 are read; split the project";
    assert_eq!(convert(&services(MAX_SERVICES + 1, ""), "", ""), Err(refusal.to_owned()));
}
