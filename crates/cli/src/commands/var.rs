//! `floe var ...`: variables, which the servers store encrypted.

mod file;

use crate::{
    args::{ListFormat, VarCommand, VarFormat, VarGetArgs, VarPutArgs},
    files::read_bounded,
    output::{self, REGION, columns},
};
use anyhow::{Context, anyhow, bail};
pub(super) use file::read_spec;
use floe_api::{
    ApiClient, ApiError, Rows,
    types::{Variable, VariableMetadata},
};
use floe_model::StringMap;
use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt, path::Path, process::ExitCode};

/// Maximum size of a specification, the same as that of a request body.
const MAX_SPEC_BYTES: usize = floe_api::MAX_BODY_BYTES;
/// HTTP status of a check-and-set or lock conflict.
const CONFLICT: u16 = 409;

pub(super) async fn command(client: &ApiClient, command: &VarCommand) -> anyhow::Result<ExitCode> {
    match command {
        VarCommand::Put(args) => put(client, args).await,
        VarCommand::Get(args) => get(client, args).await,
        VarCommand::List { prefix, filter, out } => list(client, prefix.as_deref().unwrap_or(""), filter.as_deref(), *out).await,
        VarCommand::Init { file, out } => init(file.as_deref(), out),
        VarCommand::Lock(args) => super::var_lock::command(client, args).await,
        VarCommand::Purge { path, check_index } => purge(client, path, *check_index).await,
    }
}

fn init(file: Option<&Path>, format: &str) -> anyhow::Result<ExitCode> {
    let text = if format == "json" {
        "{\n  \"Path\": \"app/example\",\n  \"Items\": {\n    \"key\": \"value\"\n  }\n}\n"
    } else {
        "path = \"app/example\"\n\nitems {\n  key = \"value\"\n}\n"
    };
    let file = file.map_or_else(|| format!("spec.nv.{format}").into(), Path::to_owned);
    let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&file);
    created.and_then(|mut created| created.write_all(text.as_bytes())).with_context(|| format!("create {}", file.display()))?;
    output::line(format!("Example variable specification written to {0}; store it with floe var put @{0}", file.display()));
    Ok(ExitCode::SUCCESS)
}

async fn put(client: &ApiClient, args: &VarPutArgs) -> anyhow::Result<ExitCode> {
    let request = request(args)?;
    if !args.force && client.namespace().is_none_or(|name| name == floe_model::ids::DEFAULT_NAMESPACE) {
        check_certificate(&request)?;
    }
    let spec_index = (request.modify_index > 0).then_some(request.modify_index);
    let check_index = if args.force { None } else { args.check_index.or(spec_index) };
    let mut written = client.put_variable(&request, check_index).await.map_err(explain_conflict)?;
    if args.out.is_none() {
        written.items.values_mut().for_each(|value| *value = format!("(hidden, {} bytes)", value.len()));
    }
    show(&written, args.out.unwrap_or(VarFormat::Table))?;
    Ok(ExitCode::SUCCESS)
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

async fn get(client: &ApiClient, args: &VarGetArgs) -> anyhow::Result<ExitCode> {
    let variable = match client.variable(&args.path).await {
        Err(error) if error.is_not_found() && output::layout::is_nomad() => return Err(anyhow!("Variable not found")),
        found => found?,
    };
    let Some(item) = &args.item else {
        show(&variable, args.out.unwrap_or(if output::layout::is_piped_nomad() { VarFormat::Json } else { VarFormat::Table }))?;
        return Ok(ExitCode::SUCCESS);
    };
    let known = || variable.items.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let value = variable.items.get(item).ok_or_else(|| anyhow!("the variable {:?} has no item {item:?}; it has {}", args.path, known()))?;
    // Nomad adds no newline, so a redirected item is a copy of the stored file.
    if output::layout::is_piped_nomad() {
        output::raw(value.as_bytes());
    } else {
        output::value(value);
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &ApiClient, prefix: &str, filter: Option<&str>, format: Option<ListFormat>) -> anyhow::Result<ExitCode> {
    let found = client.variables(Rows { prefix, filter }).await?;
    match format.unwrap_or(if output::layout::is_piped_nomad() { ListFormat::Json } else { ListFormat::Table }) {
        ListFormat::Json => output::json(&found)?,
        ListFormat::Terse => found.iter().for_each(|variable| output::line(&variable.path)),
        ListFormat::Table if found.is_empty() => output::line("No variables found"),
        ListFormat::Table => output::line(columns(&table(&found))),
    }
    Ok(ExitCode::SUCCESS)
}

fn table(found: &[VariableMetadata]) -> Vec<Vec<String>> {
    let row = |v: &VariableMetadata| vec![v.namespace.to_string(), v.path.clone(), output::timestamp(v.modify_time)];
    let header = ["Namespace", "Path", "Last Updated"].map(output::bold).to_vec();
    std::iter::once(header).chain(found.iter().map(row)).collect()
}

async fn purge(client: &ApiClient, path: &str, check_index: Option<u64>) -> anyhow::Result<ExitCode> {
    client.delete_variable(path, check_index).await.map_err(explain_conflict)?;
    output::line(output::layout::pick(
        format!("Purged variable {path:?}, if it existed"),
        format!("Successfully purged variable {path:?}!"),
    ));
    Ok(ExitCode::SUCCESS)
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

fn show(variable: &Variable, format: VarFormat) -> anyhow::Result<()> {
    match format {
        VarFormat::None => {}
        VarFormat::Json => output::json(variable)?,
        VarFormat::Table => {
            let header = [
                ["Namespace".to_owned(), variable.namespace.to_string()],
                ["Path".to_owned(), variable.path.clone()],
                ["Create Time".to_owned(), output::timestamp(variable.create_time)],
                ["Last Updated".to_owned(), output::timestamp(variable.modify_time)],
                ["Check Index".to_owned(), variable.modify_index.to_string()],
            ];
            output::line(columns(&header.map(|[name, value]| vec![output::bold(&name), format!("= {value}")])));
            output::title("Items");
            output::line(columns(&items(&variable.items)));
        }
    }
    Ok(())
}

fn items(items: &StringMap) -> Vec<Vec<String>> {
    items.iter().map(|(key, value)| vec![output::bold(key), format!("= {value}")]).collect()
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
