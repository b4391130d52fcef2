//! `floe var ...`: variables, which the servers store encrypted.

mod file;
mod keys;

use super::other_source;
use crate::{
    args::{Global, ListFormat, VarCommand, VarFormat, VarGetArgs, VarPutArgs},
    files::read_bounded,
    output::{self, REGION, Sink, View, either, row, table},
};
use anyhow::{Context, anyhow, bail};
pub(super) use file::read_spec;
use floe_api::{
    ApiClient, ApiError, Rows,
    types::{Variable, VariableMetadata},
    variable_keys::VariableEdit,
};
use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

/// Maximum size of a specification, the same as that of a request body.
const MAX_SPEC_BYTES: usize = floe_api::MAX_BODY_BYTES;
/// HTTP status of a check-and-set or lock conflict.
const CONFLICT: u16 = 409;

pub(super) async fn command(global: &Global, client: &ApiClient, command: &VarCommand) -> anyhow::Result<View> {
    match command {
        VarCommand::Put(args) => {
            let request = request(args)?;
            // A specification that states its namespace does not take it from the directory.
            if request.namespace.is_empty() {
                check_source(global, client, &request.path, |_| true).await?;
            }
            put(client, &request, args).await
        }
        VarCommand::Set { path, items, detach } => {
            let edit = keys::to_set(path, items)?;
            check_source(global, client, path, |key| edit.set.contains_key(key)).await?;
            keys::edit(client, path, &edit, *detach).await
        }
        VarCommand::Unset { path, keys, force } => {
            check_source(global, client, path, |key| keys.contains(key)).await?;
            keys::edit(client, path, &VariableEdit { unset: keys.clone(), force: *force, ..VariableEdit::default() }, false).await
        }
        VarCommand::Get(args) => get(client, args).await,
        VarCommand::List { prefix, filter, out } => list(client, prefix.as_deref().unwrap_or(""), filter.as_deref(), *out).await,
        VarCommand::Init { file, out } => init(file.as_deref(), out),
        VarCommand::Lock(args) => Ok(View::default().exit(super::var_lock::command(client, args).await?)),
        VarCommand::Purge { path, check_index } => {
            check_source(global, client, path, |_| true).await?;
            purge(client, path, *check_index).await
        }
    }
}

/// Variables have no history, so a key of another repository's app would be lost for good.
async fn check_source(global: &Global, client: &ApiClient, path: &str, is_changed: impl Fn(&String) -> bool) -> anyhow::Result<()> {
    match other_source::find(global, client).await? {
        Some(other) => other.check_keys(client, path, is_changed).await,
        None => Ok(()),
    }
}

fn init(file: Option<&Path>, format: &str) -> anyhow::Result<View> {
    let text = if format == "json" {
        "{\n  \"Path\": \"app/example\",\n  \"Items\": {\n    \"key\": \"value\"\n  }\n}\n"
    } else {
        "path = \"app/example\"\n\nitems {\n  key = \"value\"\n}\n"
    };
    let file = file.map_or_else(|| format!("spec.nv.{format}").into(), Path::to_owned);
    let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&file);
    created.and_then(|mut created| created.write_all(text.as_bytes())).with_context(|| format!("create {}", file.display()))?;
    Ok(View::line(format!("Example variable specification written to {0}; store it with floe var put @{0}", file.display())))
}

async fn put(client: &ApiClient, request: &Variable, args: &VarPutArgs) -> anyhow::Result<View> {
    if !args.force && client.namespace().is_none_or(|name| name == floe_model::ids::DEFAULT_NAMESPACE) {
        check_certificate(request)?;
    }
    let spec_index = (request.modify_index > 0).then_some(request.modify_index);
    let check_index = if args.force { None } else { args.check_index.or(spec_index) };
    let warnings = keys::dropped_by(client, request).await;
    let mut written = client.put_variable(request, check_index).await.map_err(explain_conflict)?;
    if args.out.is_none() {
        written.items.values_mut().for_each(|value| *value = format!("(hidden, {} bytes)", value.len()));
    }
    Ok(show(&written, args.out.unwrap_or(VarFormat::Table))?.warnings(warnings))
}

/// Rejects an invalid or out-of-date ingress certificate, because storing it would take its site down.
fn check_certificate(variable: &Variable) -> anyhow::Result<()> {
    let Some(host) = floe_model::service::ingress::certificate_host(&variable.path) else { return Ok(()) };
    let item = |name: &str| variable.items.get(name).map_or("", String::as_str);
    let problem = match floe_pki::web::inspect(&host, item("certificate"), item("key")) {
        Err(reason) => reason,
        Ok(validity) if (validity.not_before.0..validity.not_after.0).contains(&output::now_nanos()) => return Ok(()),
        Ok(validity) => format!("it is valid only from {} to {}", validity.not_before, validity.not_after),
    };
    bail!("ingress cannot use this certificate for {host}: {problem}; correct the items certificate and key, or store them with -force")
}

/// Builds the variable to write from the specification and the item arguments.
fn request(args: &VarPutArgs) -> anyhow::Result<Variable> {
    let is_spec = |arg: &str| arg == "-" || arg.starts_with('@');
    let mut argv = std::iter::once(&args.target).chain(&args.items).peekable();
    let path = argv.next_if(|arg| !is_spec(arg)).cloned();
    let mut request = match argv.next_if(|arg| is_spec(arg)) {
        Some(arg) => read_spec(arg)?,
        None => Variable::default(),
    };
    for arg in argv {
        let (key, value) = arg.split_once('=').ok_or_else(|| anyhow!("{arg:?} is not a valid item: use KEY=VALUE, or KEY=@FILE"))?;
        request.items.insert(key.to_owned(), read_value(key, value)?);
    }
    match path {
        Some(path) if !request.path.is_empty() && request.path != path => {
            bail!("the specification is for {:?}, but the path argument is {path:?}", request.path);
        }
        Some(path) => request.path = path,
        None if request.path.is_empty() => bail!("the specification has no Path: pass one, as in floe var put PATH @FILE"),
        None => {}
    }
    if request.items.is_empty() {
        bail!("there is nothing to write: give items, as in floe var put {} KEY=VALUE", request.path);
    }
    Ok(request)
}

fn read_value(key: &str, arg: &str) -> anyhow::Result<String> {
    if let Some(file) = arg.strip_prefix('@') {
        let bytes = read_bounded(Path::new(file), MAX_SPEC_BYTES).with_context(|| format!("read the value of {key:?} from {file}"))?;
        let value = floe_jobspec::decode_text(bytes).map_err(|reason| anyhow!("{file}: {reason}, or encode binary data with base64"))?;
        if value.ends_with('\n') && value.lines().count() == 1 {
            output::warning(&format!(
                "the value of {key:?} ends with the newline of {file}; if it should not, write the file with printf instead of echo"
            ));
        }
        return Ok(value);
    }
    Ok(if arg.starts_with("\\@") { arg.replacen('\\', "", 1) } else { arg.to_owned() })
}

async fn get(client: &ApiClient, args: &VarGetArgs) -> anyhow::Result<View> {
    let variable = match client.variable(&args.path).await {
        Err(error) if error.is_not_found() => return Err(output::either_error(error, "Variable not found")),
        found => found?,
    };
    let Some(item) = &args.item else {
        return args.out.map_or_else(|| by_default(&variable, describe), |format| show(&variable, format));
    };
    let known = || variable.items.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let value = variable.items.get(item).ok_or_else(|| anyhow!("the variable {:?} has no item {item:?}; it has {}", args.path, known()))?;
    // Nomad adds no newline, so a redirected item is a copy of the stored file.
    let nomad = if output::is_terminal() { Sink::Value } else { Sink::Raw };
    Ok(View::either(View::text(Sink::Value, value), View::text(nomad, value)))
}

/// The output without `-out`. Nomad's CLI writes JSON to a pipe or a file.
fn by_default<T: serde::Serialize>(data: &T, view: impl Fn(&T) -> View) -> anyhow::Result<View> {
    Ok(View::either(view(data), View::json_or(!output::is_terminal(), data, view)?))
}

async fn list(client: &ApiClient, prefix: &str, filter: Option<&str>, format: Option<ListFormat>) -> anyhow::Result<View> {
    let found = client.variables(Rows { prefix, filter }).await?;
    match format {
        None => by_default(&found, |found| listing(found)),
        Some(ListFormat::Json) => View::json(&found),
        Some(ListFormat::Terse) => Ok(found.iter().map(|variable| View::line(&variable.path)).collect()),
        Some(ListFormat::Table) => Ok(listing(&found)),
    }
}

fn listing(found: &[VariableMetadata]) -> View {
    table(["Namespace", "Path", "Last Updated"], found, |v| row![v.namespace, v.path, output::time(v.modify_time)]).or("No variables found")
}

async fn purge(client: &ApiClient, path: &str, check_index: Option<u64>) -> anyhow::Result<View> {
    client.delete_variable(path, check_index).await.map_err(explain_conflict)?;
    Ok(View::line(either(format!("Purged variable {path:?}, if it existed"), format!("Successfully purged variable {path:?}!"))))
}

/// Explains a conflict error, whose body is the conflicting variable as JSON.
fn explain_conflict(error: ApiError) -> anyhow::Error {
    let ApiError::Refused { status: CONFLICT, message, .. } = &error else { return error.into() };
    match serde_json::from_str::<Variable>(message) {
        Ok(found) if found.lock.is_some() => anyhow!("the variable {:?} is locked: wait until its holder releases it", found.path),
        Ok(found) if found.modify_index == 0 => anyhow!("the variable {:?} does not exist, so the given index does not match", found.path),
        Ok(found) => anyhow!(
            "the variable {:?} has a different modify index: {}. Review it (floe var get{REGION} {0}) and pass that index as -check-index",
            found.path,
            found.modify_index
        ),
        Err(_) => error.into(),
    }
}

fn show(variable: &Variable, format: VarFormat) -> anyhow::Result<View> {
    match format {
        VarFormat::None => Ok(View::default()),
        VarFormat::Json => View::json(variable),
        VarFormat::Table => Ok(describe(variable)),
    }
}

fn describe(variable: &Variable) -> View {
    let cells = |key: &str, value: &str| row![output::bold(key), format!("= {value}")];
    let header = [
        cells("Namespace", variable.namespace.as_str()),
        cells("Path", &variable.path),
        cells("Create Time", &output::timestamp(variable.create_time)),
        cells("Last Updated", &output::timestamp(variable.modify_time)),
        cells("Check Index", &variable.modify_index.to_string()),
    ];
    let items = View::grid(Vec::new(), variable.items.iter().map(|(key, value)| cells(key, value)));
    View::grid(Vec::new(), header).then(items.titled("Items"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn args(argv: &[&str]) -> VarPutArgs {
        let (target, items) = argv.split_first().unwrap();
        VarPutArgs {
            target: (*target).to_owned(),
            items: items.iter().map(|&arg| arg.to_owned()).collect(),
            check_index: None,
            force: false,
            out: None,
        }
    }

    fn error_of(argv: &[&str]) -> String {
        format!("{:#}", request(&args(argv)).unwrap_err())
    }

    #[test]
    fn items_come_from_arguments_files_and_specifications() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let (pem, spec) =
            (file("pem", "line\nline\n"), file("spec", r#"{"path": "from/spec", "items": {"a": "1", "b": "2"}, "modifyindex": 7}"#));
        let plain = request(&args(&["p", "a=x=y", &format!("b=@{pem}"), "c=\\@z", "d="])).unwrap();
        let expected = [("a", "x=y"), ("b", "line\nline\n"), ("c", "@z"), ("d", "")].map(|(k, v)| (k.to_owned(), v.to_owned()));
        assert_eq!((plain.path.as_str(), plain.items), ("p", expected.into()));
        let given = request(&args(&[&format!("@{spec}"), "b=3"])).unwrap();
        assert_eq!(
            (given.path.as_str(), given.modify_index, given.items["a"].as_str(), given.items["b"].as_str()),
            ("from/spec", 7, "1", "3")
        );
        assert!(error_of(&["other", &format!("@{spec}")]).contains("is for \"from/spec\""));
        let hcl = request(&args(&[&format!("@{}", file("hcl", "path = \"p\"\nmodify_index = 7\nitems { a_b = \"1\" }"))])).unwrap();
        assert_eq!((hcl.path.as_str(), hcl.modify_index, hcl.items["a_b"].as_str()), ("p", 7, "1"));
        assert!(!error_of(&[&format!("@{}", file("bad", "items { a = \"hunter2 }"))]).contains("hunter2"));
        assert!(error_of(&[&format!("@{}", file("odd", r#"{"Itemz": {}}"#))]).contains("Itemz"));
        assert!(error_of(&[&format!("@{}", file("none", r#"{"Items": {"a": "b"}}"#))]).contains("has no Path"));
        std::fs::write(dir.path().join("binary"), [0xff]).unwrap();
        assert!(error_of(&["p", &format!("a=@{}/binary", dir.path().display())]).contains("is not valid UTF-8"));
        assert!(error_of(&["p", "a=@/nowhere"]).contains("/nowhere"));
        assert!(error_of(&["p", "word"]).contains("is not a valid item"));
        assert!(error_of(&["p"]).contains("nothing to write"));
    }
}
