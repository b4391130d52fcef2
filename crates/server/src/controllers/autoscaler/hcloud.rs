//! The `hcloud` autoscaling target, which creates and deletes Hetzner Cloud servers.

use super::target::{CreateError, CreateRequest, Created};
use crate::controllers::hcloud::{Api, Failure, HcloudConfig};
use bytes::Bytes;
use floe_control::autoscaler::machines::ListedServer;
use floe_model::scaling::{HcloudTarget, TOKEN_PLACEHOLDER};
use hyper::Method;
use serde_json::{Value, json};
use std::time::Duration;

const POOL_LABEL: &str = "floe-pool";
const MACHINE_LABEL: &str = "floe-machine";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Each page lists up to 50 servers.
const MAX_PAGES: u64 = 100;
/// The error codes for a server type that is sold out in a location.
const SOLD_OUT: [&str; 2] = ["resource_unavailable", "placement_error"];
/// Other error codes after which another type or location may work: types are retired per location, and quotas differ by type.
const UNSUITABLE: [&str; 4] = ["invalid_input", "invalid_server_type", "resource_limit_exceeded", "maintenance"];

pub(super) struct Hcloud {
    pub(super) api: Api,
    pool: String,
    target: HcloudTarget,
}

impl Hcloud {
    pub(super) fn new(config: &HcloudConfig, pool: &str, target: &HcloudTarget) -> Result<Self, String> {
        Ok(Self { api: Api::new(config, "autoscaler.hcloud", REQUEST_TIMEOUT)?, pool: pool.to_owned(), target: target.clone() })
    }

    pub(super) async fn list(&self) -> Result<Vec<ListedServer>, String> {
        let mut listed = Vec::new();
        for page in 1..=MAX_PAGES {
            let path = format!("/servers?label_selector={POOL_LABEL}%3D{}&sort=id%3Aasc&per_page=50&page={page}", self.pool);
            let body = self.api.call(Method::GET, &path, Bytes::new()).await.map_err(|failure| failure.message)?;
            let servers = body.get("servers").and_then(Value::as_array);
            let servers = servers.ok_or_else(|| format!("{} did not return a list of servers: check the address", self.api.origin()))?;
            listed.extend(servers.iter().filter_map(|server| self.parse_server(server)));
            if body.pointer("/meta/pagination/next_page").is_none_or(Value::is_null) {
                return Ok(listed);
            }
        }
        Err(format!("the list of servers has more than {MAX_PAGES} pages"))
    }

    fn parse_server(&self, server: &Value) -> Option<ListedServer> {
        let label = |name: &str| server.get("labels")?.get(name)?.as_str();
        (label(POOL_LABEL)? == self.pool).then_some(ListedServer {
            id: server.get("id")?.as_u64()?.to_string(),
            machine: label(MACHINE_LABEL).unwrap_or_default().to_owned(),
            is_foreign: self.target.labels.iter().any(|(key, value)| label(key).is_some_and(|other| other != value)),
        })
    }

    /// Tries each server type in each location, while `may_send` allows another request.
    pub(super) async fn create(&self, machine: &CreateRequest, may_send: impl Fn() -> bool) -> Result<Created, CreateError> {
        let mut skipped = Vec::new();
        let choices = self
            .target
            .server_types
            .iter()
            .flat_map(|server_type| self.target.locations.iter().map(move |location| (server_type, location)));
        for (server_type, location) in choices.collect::<Vec<_>>() {
            if !may_send() {
                return Err(CreateError::Failed("the request was not sent in time".to_owned()));
            }
            let choice = format!("{server_type} in {location}");
            match self.api.call(Method::POST, "/servers", self.request_body(machine, server_type, location).to_string().into()).await {
                Ok(body) => {
                    let id = |path: &str| body.pointer(path).and_then(Value::as_u64);
                    let server = id("/server/id").ok_or_else(|| CreateError::Unknown("the response has no server ID".to_owned()))?;
                    let skipped_note = if skipped.is_empty() { String::new() } else { format!("; unavailable: {}", skipped.join(", ")) };
                    // Starting the server and attaching it to its networks are separate actions.
                    let next = body.get("next_actions").and_then(Value::as_array).into_iter().flatten();
                    let actions = id("/action/id").into_iter().chain(next.filter_map(|action| action.get("id")?.as_u64())).collect();
                    return Ok(Created { id: server.to_string(), actions, detail: format!(" ({choice}{skipped_note})") });
                }
                Err(Failure { code: Some(code), .. }) if SOLD_OUT.contains(&code.as_str()) => skipped.push(choice),
                Err(Failure { code: Some(code), reason, .. }) if UNSUITABLE.contains(&code.as_str()) => {
                    skipped.push(format!("{choice} ({code}: {reason})"));
                }
                Err(Failure { code: Some(_), message, .. }) => return Err(CreateError::Failed(format!("{choice}: {message}"))),
                Err(Failure { code: None, message, .. }) => return Err(CreateError::Unknown(message)),
            }
        }
        Err(CreateError::Failed(format!(
            "unavailable at Hetzner: {}; add server_types or locations, or correct the target",
            skipped.join(", ")
        )))
    }

    fn request_body(&self, machine: &CreateRequest, server_type: &str, location: &str) -> Value {
        let target = &self.target;
        let mut labels = target.labels.clone();
        labels.extend([(POOL_LABEL.to_owned(), self.pool.clone()), (MACHINE_LABEL.to_owned(), machine.name.clone())]);
        let user_data = (target.user_data.replace("{{name}}", &machine.name).replace("{{node_pool}}", &self.pool))
            .replace("{{servers}}", &json!(machine.servers).to_string())
            .replace(TOKEN_PLACEHOLDER, &machine.join_token);
        let name_or_id = |text: &String| text.parse::<u64>().map_or_else(|_| json!(text), Value::from);
        let mut body = json!({
            "name": machine.name,
            "server_type": server_type,
            "location": location,
            "image": name_or_id(&target.image),
            "start_after_create": true,
            "labels": labels,
            "user_data": user_data,
            "ssh_keys": target.ssh_keys.iter().map(name_or_id).collect::<Vec<_>>(),
            "networks": target.networks,
            "firewalls": target.firewalls.iter().map(|id| json!({ "firewall": id })).collect::<Vec<_>>(),
            "public_net": { "enable_ipv4": target.public_ipv4, "enable_ipv6": target.public_ipv6 },
        });
        if let (Some(fields), Some(group)) = (body.as_object_mut(), target.placement_group) {
            fields.insert("placement_group".to_owned(), group.into());
        }
        body
    }

    /// Deletes a server, provided that its labels still match the listing.
    pub(super) async fn delete(&self, server: &ListedServer) -> Result<(), String> {
        let path = format!("/servers/{}", server.id);
        let delete = async {
            let body = self.api.call(Method::GET, &path, Bytes::new()).await?;
            if body.get("server").and_then(|current| self.parse_server(current)).as_ref() != Some(server) {
                return Err(Failure { code: None, reason: String::new(), message: "its labels have changed".to_owned() });
            }
            self.api.call(Method::DELETE, &path, Bytes::new()).await
        };
        match delete.await {
            Err(failure) if failure.code.as_deref() != Some("not_found") => Err(failure.message),
            _ => Ok(()),
        }
    }
}
