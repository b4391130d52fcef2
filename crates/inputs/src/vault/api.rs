//! HTTP calls to Vault with a task's token.

use crate::{
    settings::StoreSettings,
    values::stores::{Failure, classify, connect, encode_path},
};
use floe_https::service::{Response, Service};
use floe_template::{Store, VaultOperation, VaultRequest, is_kv2_api_path};
use hyper::Method;
use serde_json::{Value, json};

pub(super) struct Api {
    settings: StoreSettings,
    /// The HTTP client. Dropped after an outage, because the CA file may have changed.
    service: Option<Service>,
}

/// The secrets engine of a path.
#[derive(Default)]
struct Mount {
    is_kv: bool,
    /// The mount path with its slash, for version 2 of the KV engine.
    kv2_prefix: Option<String>,
}

impl Api {
    pub(super) fn new(settings: StoreSettings) -> Api {
        Api { settings, service: None }
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.settings.namespace.as_deref()
    }

    /// The JSON response, or `None` for 404.
    pub(super) async fn call(&mut self, token: &str, path: &str, query: &str, body: Option<&Value>) -> Result<Option<Value>, Failure> {
        let service = match self.service.take() {
            Some(service) => service,
            None => connect(Store::Vault, self.settings.clone()).await?,
        };
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let (target, body) = (format!("/v1/{}{query}", encode_path(path)), body.map(Value::to_string).unwrap_or_default());
        let result =
            classify(service.call_with_token(token, method, &target, body.into()).await, Response::errors, &format!("access to {path}"));
        self.service = (!matches!(result, Err(Failure::Unavailable(_)))).then_some(service);
        // Omit the parser's message, which may quote the response.
        let not_json = |_| Failure::Unavailable("not a Vault response: check the address".to_owned());
        let parse = |response: Response| {
            if response.body.is_empty() { Ok(json!({})) } else { serde_json::from_slice(&response.body).map_err(not_json) }
        };
        result
            .and_then(|response| response.map(parse).transpose())
            .map_err(|failure| failure.with_context(&format!("Vault at {}", self.settings.address)))
    }

    pub(super) async fn write(&mut self, token: &str, path: &str, body: &Value) -> Result<Value, Failure> {
        self.call(token, path, "", Some(body)).await?.ok_or_else(|| Failure::Transient(format!("Vault has no path {path}")))
    }

    async fn mount(&mut self, token: &str, path: &str) -> Result<Mount, Failure> {
        let response = match self.call(token, &format!("sys/internal/ui/mounts/{path}"), "", None).await {
            Err(outage @ Failure::Unavailable(_)) => return Err(outage),
            // Ignore other errors. If the token may not use the path, the actual request reports that.
            other => other.ok().flatten().unwrap_or_default(),
        };
        let text = |pointer: &str| response.pointer(pointer).and_then(Value::as_str);
        let is_kv = matches!(text("/data/type"), Some("kv" | "generic" | "cubbyhole"));
        Ok(Mount {
            is_kv,
            kv2_prefix: text("/data/path").filter(|_| is_kv && text("/data/options/version") == Some("2")).map(str::to_owned),
        })
    }

    /// Makes a template's request. Returns the response, and whether it is from a KV engine.
    pub(super) async fn request(&mut self, token: &str, request: &VaultRequest) -> Result<Option<(Value, bool)>, Failure> {
        let mount = self.mount(token, &request.path).await?;
        let path = mount.api_path(request);
        let response = match request.operation {
            VaultOperation::Read => {
                let pairs: Vec<_> =
                    request.parameters.iter().map(|(key, value)| format!("{}={}", encode_path(key), encode_path(value))).collect();
                let query = if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) };
                self.call(token, &path, &query, None).await?
            }
            // Treat 404 as an empty list, which is how Vault reports one.
            VaultOperation::List => Some(self.call(token, &path, "?list=true", None).await?.unwrap_or_else(|| json!({}))),
            VaultOperation::Write if mount.kv2_prefix.is_some() => {
                Some(self.write(token, &path, &json!({ "data": request.parameters })).await?)
            }
            VaultOperation::Write => Some(self.write(token, &path, &json!(request.parameters)).await?),
        };
        Ok(response.map(|response| (response, mount.is_kv)))
    }
}

impl Mount {
    /// Inserts `data/` or `metadata/` after a KV v2 mount path, as `vault kv` does.
    fn api_path(&self, request: &VaultRequest) -> String {
        let endpoint = if request.operation == VaultOperation::List { "metadata" } else { "data" };
        let path = format!("{}/", request.path);
        match self.kv2_prefix.as_ref().and_then(|prefix| Some((prefix, path.strip_prefix(prefix)?))) {
            Some((prefix, relative)) if !is_kv2_api_path(relative) => format!("{prefix}{endpoint}/{}", relative.trim_end_matches('/')),
            _ => request.path.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kv2_paths_get_their_endpoint() {
        let mount = Mount { is_kv: true, kv2_prefix: Some("team/kv/".to_owned()) };
        let path = |operation, path: &str| mount.api_path(&VaultRequest { operation, path: path.to_owned(), ..VaultRequest::default() });
        assert_eq!(path(VaultOperation::Read, "team/kv/db"), "team/kv/data/db");
        assert_eq!(path(VaultOperation::Read, "team/kv/data/db"), "team/kv/data/db");
        assert_eq!(path(VaultOperation::List, "team/kv"), "team/kv/metadata/");
        assert_eq!(path(VaultOperation::List, "team/kv/metadata"), "team/kv/metadata");
    }
}
