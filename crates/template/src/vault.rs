//! Functions that call Vault with the task's own token: `secret`, `secrets` and `pkiCert`.

use crate::{
    MAX_STORE_PATH_BYTES,
    data::from_json,
    lookup::{deny, deny_unless_missing, expect_args, expect_args_between, fail, has_vault_token, lookup, mark_missing, string_arg},
    values::{Dependency, Found},
};
use gtmpl_ng::{FuncError, Value};
use serde_json::Value as Json;
use std::{collections::BTreeMap, fmt, sync::Arc};

type FuncResult = Result<Value, FuncError>;

/// Maximum number of `KEY=VALUE` arguments of a write.
const MAX_ARGUMENTS: usize = 64;

/// The kind of a Vault request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VaultOperation {
    /// Reads a secret. A dynamic secrets engine generates it on demand.
    #[default]
    Read,
    /// Lists the keys below a path.
    List,
    /// Writes the parameters and returns the response, such as a certificate.
    Write,
}

/// A request to Vault. A task's identical requests share one response. The default value sorts before all other requests.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VaultRequest {
    /// The kind of request.
    pub operation: VaultOperation,
    /// The path, without `/v1/`.
    pub path: String,
    /// The query of a read, or the data of a write.
    pub parameters: BTreeMap<String, String>,
}

impl fmt::Debug for VaultRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VaultRequest").field("operation", &self.operation).field("path", &self.path).finish_non_exhaustive()
    }
}

impl VaultRequest {
    /// Parses `PATH` or `PATH?KEY=VALUE&...` into a read request.
    ///
    /// # Errors
    /// When the path is too long, or has an empty, `.` or `..` segment.
    pub fn read(text: &str) -> Result<Self, String> {
        if text.len() > MAX_STORE_PATH_BYTES {
            return Err(format!("the path has {} bytes, and at most {MAX_STORE_PATH_BYTES} are allowed", text.len()));
        }
        let (path, query) = text.trim().split_once('?').unwrap_or((text.trim(), ""));
        let path = path.trim_matches('/');
        if path.split('/').any(|part| matches!(part, "" | "." | "..")) || path.contains(char::is_control) {
            return Err(format!("{path:?} is not a valid path"));
        }
        let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let parameters = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Ok(Self { operation: VaultOperation::Read, path: path.to_owned(), parameters })
    }
}

/// Builds a request from the function's arguments: a read, or a write if there are arguments after the path.
fn request(name: &str, args: &[Value]) -> Result<VaultRequest, FuncError> {
    expect_args_between(name, args, 1, MAX_ARGUMENTS + 1)?;
    if !has_vault_token() {
        return deny(format!("{name}: listing and writing need the task's own Vault token; add vault {{}} to the task"));
    }
    let mut request = VaultRequest::read(&string_arg(name, args, 0)?).or_else(|reason| deny_unless_missing(format!("{name}: {reason}")))?;
    for index in 1..args.len() {
        request.operation = VaultOperation::Write;
        let argument = string_arg(name, args, index)?;
        match argument.split_once('=') {
            Some((key, value)) => drop(request.parameters.insert(key.trim().to_owned(), value.trim().to_owned())),
            None if argument.is_empty() => {}
            None => return fail(format!("{name}: argument {} is not KEY=VALUE", index + 1)),
        }
    }
    Ok(request)
}

/// Looks up the response to `request`. Rendering waits until there is one.
fn response(name: &str, request: VaultRequest) -> Result<Option<Arc<Json>>, FuncError> {
    // Do not write, or issue a certificate, with a placeholder for a missing value as an argument.
    let is_premature = request.operation == VaultOperation::Write && crate::lookup::has_missing();
    let dependency = Dependency::Vault(request);
    if is_premature && !crate::lookup::is_known(&dependency) {
        return fail(format!("{name}: waiting for the values before it"));
    }
    Ok(match lookup(dependency.clone()) {
        Some(Found::Vault(response)) => Some(response),
        _ => {
            mark_missing(dependency);
            None
        }
    })
}

/// An object whose fields are taken from these JSON pointers.
fn object(response: &Json, fields: &[(&str, &str)], extra: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let field = |(name, pointer): &(&str, &str)| ((*name).to_owned(), from_json(response.pointer(pointer).cloned().unwrap_or_default()));
    Value::Object(fields.iter().map(field).chain(extra.into_iter().map(|(name, value)| (name.to_owned(), value))).collect())
}

/// `secret PATH [KEY=VALUE...]`.
pub(crate) fn secret(args: &[Value]) -> FuncResult {
    const SECRET: [(&str, &str); 6] = [
        ("Data", "/data"),
        ("LeaseID", "/lease_id"),
        ("LeaseDuration", "/lease_duration"),
        ("Renewable", "/renewable"),
        ("Warnings", "/warnings"),
        ("RequestID", "/request_id"),
    ];
    const AUTH: [(&str, &str); 6] = [
        ("ClientToken", "/client_token"),
        ("Accessor", "/accessor"),
        ("Policies", "/policies"),
        ("Metadata", "/metadata"),
        ("LeaseDuration", "/lease_duration"),
        ("Renewable", "/renewable"),
    ];
    Ok(response("secret", request("secret", args)?)?.map_or(Value::NoValue, |response| {
        let auth = response.get("auth").filter(|auth| !auth.is_null()).map_or(Value::Nil, |auth| object(auth, &AUTH, []));
        object(&response, &SECRET, [("Auth", auth)])
    }))
}

/// `secrets PATH`: the keys directly below the path.
pub(crate) fn secrets(args: &[Value]) -> FuncResult {
    expect_args("secrets", args, 1)?;
    let request = VaultRequest { operation: VaultOperation::List, ..request("secrets", args)? };
    let keys = response("secrets", request)?.and_then(|response| response.pointer("/data/keys").cloned());
    Ok(keys.map_or(Value::Array(Vec::new()), from_json))
}

/// `pkiCert PATH KEY=VALUE...`: issues a certificate. The result's fields are also available under `.Data`.
pub(crate) fn pki_cert(args: &[Value]) -> FuncResult {
    const FIELDS: [(&str, &str); 4] =
        [("Cert", "/data/certificate"), ("Key", "/data/private_key"), ("CA", "/data/issuing_ca"), ("CAChain", "/data/ca_chain")];
    let request = VaultRequest { operation: VaultOperation::Write, ..request("pkiCert", args)? };
    Ok(response("pkiCert", request)?.map_or(Value::NoValue, |response| {
        let mut response = Json::clone(&response);
        // End each PEM block with a newline, so that blocks can be concatenated.
        for (_, pointer) in FIELDS {
            match response.pointer_mut(pointer) {
                Some(Json::Array(chain)) => chain.iter_mut().for_each(ensure_trailing_newline),
                Some(pem) => ensure_trailing_newline(pem),
                None => {}
            }
        }
        object(&response, &FIELDS, [("Data", object(&response, &FIELDS, []))])
    }))
}

fn ensure_trailing_newline(pem: &mut Json) {
    if let Json::String(text) = pem
        && !text.ends_with('\n')
    {
        text.push('\n');
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;
    use crate::{RenderOptions, Values, render};
    use serde_json::json;

    /// Renders `source`, answering every Vault request with `response`. Returns the text and the requests in the order in which they were
    /// made.
    fn run(source: &str, response: &Json) -> (String, Vec<VaultRequest>) {
        let (mut values, mut requests) = (Values { has_vault_token: true, ..Values::default() }, Vec::new());
        loop {
            let rendered = render(source, &RenderOptions::default(), &values).unwrap();
            if let Some(text) = rendered.text {
                return (text, requests);
            }
            for dependency in rendered.missing {
                let Dependency::Vault(request) = &dependency else { panic!("{dependency}") };
                requests.push(request.clone());
                values.found.insert(dependency, Found::Vault(Arc::new(response.clone())));
            }
        }
    }

    #[test]
    fn responses_have_the_fields_of_consul_template() {
        let data = json!({ "user": "bo", "keys": ["a", "b/"], "certificate": "C", "private_key": "K" });
        let response = json!({ "data": data, "lease_id": "db/1", "lease_duration": 60, "auth": { "client_token": "t" } });
        let text = |source| run(source, &response).0;
        assert_eq!(
            text("{{ with secret `db` }}{{ .Data.user }} {{ .LeaseID }} {{ .LeaseDuration }} {{ .Auth.ClientToken }}{{ end }}"),
            "bo db/1 60 t"
        );
        assert_eq!(text("{{ range secrets `kv/` }}<{{ . }}>{{ end }}"), "<a><b/>");
        assert_eq!(text("{{ with pkiCert `pki/issue/a` `ttl=1h` }}{{ .Cert }}{{ .Data.Key }}{{ end }}"), "C\nK\n");
        assert_eq!(run("{{ (secret `/kv/a?version=2`).Data.user }}", &response).1, [VaultRequest::read("kv/a?version=2").unwrap()]);
    }

    #[test]
    fn a_write_waits_for_its_arguments() {
        let source = "{{ (secret `pki/issue/a` (printf `name=%v` (secret `kv/a`).Data.user)).Data.user }}";
        let (_, requests) = run(source, &json!({ "data": { "user": "hunter2" } }));
        let sent: Vec<_> = requests.iter().map(|request| (request.operation, request.parameters.get("name").map(String::as_str))).collect();
        assert_eq!(sent, [(VaultOperation::Read, None), (VaultOperation::Write, Some("hunter2"))]);
        assert!(!format!("{requests:?}").contains("hunter2"));
    }

    #[test]
    fn bad_requests_are_refused() {
        let error = |source, has_vault_token| {
            render(source, &RenderOptions::default(), &Values { has_vault_token, ..Values::default() }).unwrap_err()
        };
        assert!(error("{{ secret `a` `b=c` }}", false).to_string().contains("add vault {}"));
        assert!(error("{{ secrets `a` }}", false).to_string().contains("add vault {}"));
        assert!(error("{{ secret `a/../sys` }}", true).to_string().contains("not a valid path"));
        assert!(error("{{ secret `a` `b` }}", true).to_string().contains("argument 2 is not KEY=VALUE"));
    }
}
