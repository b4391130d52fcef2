//! The attribute `app`, with which a file names its app.

use crate::{ParseInput, nix, schema::APP_KEY, short_form::is_short_form};
use floe_model::app::check_name;
use serde_json::Value as Json;

/// Takes the name out of the jobs, and puts them into its namespace.
pub(crate) fn take(of_file: Option<Json>, jobs: &mut [Json]) -> Result<Option<String>, String> {
    let names: Vec<_> = jobs.iter_mut().filter_map(Json::as_object_mut).map(|job| job.remove(APP_KEY).or(of_file.clone())).collect();
    let Some(name) = of_file.iter().chain(names.iter().flatten()).find_map(Json::as_str) else { return Ok(None) };
    check_name(name)?;
    if names.iter().any(|other| other.as_ref().is_none_or(|other| other != name)) {
        return Err("a file holds one app: set app once, beside job".to_owned());
    }
    for job in jobs.iter_mut().filter_map(Json::as_object_mut) {
        if job.insert("Namespace".to_owned(), name.into()).is_some_and(|stated| stated != name) {
            return Err(format!("app {name:?} has the namespace of that name: remove namespace from its jobs"));
        }
        if job.contains_key("Multiregion") {
            return Err("an app is in one region: remove app, or the multiregion block".to_owned());
        }
    }
    Ok(Some(name.to_owned()))
}

/// The app that a Nix file names. Nothing else is evaluated, so the file may need Nix or variables, or be broken.
pub fn app_name(input: &ParseInput<'_>) -> Option<String> {
    let name = match nix::attribute(input, "app") {
        Ok(value) if is_short_form(&value) => value.get("name")?.as_str()?.to_owned(),
        Ok(value) => value.as_str()?.to_owned(),
        Err(_) => written_name(input.source)?.to_owned(),
    };
    check_name(&name).is_ok().then_some(name)
}

/// The name in a line `app = "NAME";` that follows an unindented brace, or is inherited there. The short form has it on the next line.
fn written_name(source: &str) -> Option<&str> {
    let (_, body) = source.rsplit_once("\n{").or_else(|| Some(("", source.strip_prefix('{')?)))?;
    let mut lines = body.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let first = lines.next()?;
    if first == "app = {" && !body.contains("group.") && !body.contains("group =") {
        return Some(lines.next()?.strip_prefix("name = \"")?.split_once("\";")?.0);
    }
    let line = if first == "inherit app;" { source.lines().map(str::trim).find(|line| line.starts_with("app = "))? } else { first };
    Some(line.strip_prefix("app = \"")?.split_once("\";")?.0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::{Format, ParseInput, app_name, parse_jobs};

    #[test]
    fn the_name_is_found_in_a_file_that_cannot_be_evaluated() {
        for (source, expected) in [
            (r#"{ pkgs, v ? 1 }: let app = "shop"; in { inherit app; job = pkgs.jobs; }"#, Some("shop")),
            ("let a = ; in\n{\n  app = \"shop\";\n  job", Some("shop")),
            ("\u{feff}{ app = \"shop\"; job = { }; }", Some("shop")),
            (r#"let app = "shop"; in { job.${app} = { }; }"#, None),
            ("let\n  app = \"shop\";\nin\n{\n  inherit app;\n  job", Some("shop")),
            (r#"{ app.group.g = { }; }"#, None),
            (r#"{ app = { name = "shop"; group.g = { }; }; }"#, None),
            (r#"{ pkgs }: { app = { name = "shop"; package = pkgs.shop; }; }"#, Some("shop")),
            ("{\n  app = {\n    name = \"shop\";\n    web", Some("shop")),
            ("let\n  app = \"shop\";\nin\n{\n  job", None),
        ] {
            assert_eq!(app_name(&ParseInput::text(source, "jobs.nix", Format::Nix)).as_deref(), expected, "{source}");
        }
    }

    #[test]
    fn a_file_has_one_app_and_its_namespace() {
        for (source, format) in [
            (r#"{ app = "shop"; job.a = { }; job.b.namespace = "shop"; }"#, Format::Nix),
            ("app = \"shop\"\njob \"a\" {}", Format::Hcl2),
            (r#"{ "job": { "a": { "app": "shop" } } }"#, Format::Json),
        ] {
            let file = parse_jobs(&ParseInput::text(source, "jobs", format)).unwrap();
            assert!(file.app.as_deref() == Some("shop") && file.jobs.iter().all(|job| job.namespace == "shop"), "{source}");
        }
        for body in [
            r#"app = "a"; job.a.app = "b";"#,
            r#"job.a.app = "a"; job.b = { };"#,
            r#"app = "a"; job.a.namespace = "b";"#,
            r#"app = "A"; job.a = { };"#,
        ] {
            assert!(parse_jobs(&ParseInput::text(&format!("{{ {body} }}"), "jobs.nix", Format::Nix)).is_err(), "{body}");
        }
    }
}
