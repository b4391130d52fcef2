//! Compares, writes and deletes each kind of declared object through the API.

use super::declaration::{Object, digest};
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError, Rows,
    client::Answer,
    problems::HAS_BACKUP_REPOSITORY_TAG,
    route::endpoint,
    types::AclPolicy,
    variable_keys::{VariableEdit, VariableReader},
};
use floe_control::declared_objects::{Kind, ObjectKey, Stored};
use floe_model::{
    HostVolume, NodeId, NodeStatus, StringMap,
    acl::{AclRole, AuthMethod, BindingRule},
    host_volume::HostVolumeState,
    tenancy::{NamespaceSpec, NodePool},
};

/// What the cluster has under an object's name.
pub(super) struct Found {
    pub(super) stored: Stored,
    /// The ID of a role, a binding rule or a volume.
    pub(super) id: String,
}

fn optional<T>(response: Result<Answer<T>, ApiError>) -> Result<Option<T>, ApiError> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        response => Ok(Some(response?.value)),
    }
}

/// Compares an object with the cluster. `secret` is the digest of its value, and `id` is from its mark.
pub(super) async fn find(
    client: &ApiClient,
    key: &ObjectKey,
    declared: Option<&Object>,
    secret: &str,
    id: &str,
) -> Result<Found, ApiError> {
    let (client, name) = (client.in_namespace(key.namespace.as_str()), key.name.clone());
    let (stored, id) = match (key.kind, declared) {
        (_, Some(Object::Key { path, key })) => {
            let value = items(&client, path).await?.remove(key);
            let compare = |value: String| if digest(value.as_bytes()) == secret { Stored::Same } else { Stored::Different };
            return Ok(Found { stored: value.map_or(Stored::Absent, compare), id: String::new() });
        }
        (_, Some(Object::Volume(volume, host))) => return find_volume(&client, volume, host).await,
        // Neither is ever deleted, so only its mark matters.
        (Kind::Key | Kind::Volume, _) => (None, String::new()),
        (Kind::NodePool, _) => {
            let found = optional(client.call(endpoint::NodePool(name), &[], &()).await)?;
            (found.map(|pool| Object::NodePool(NodePool { create_index: 0, modify_index: 0, ..pool })), String::new())
        }
        (Kind::Namespace, _) => {
            let found = optional(client.call(endpoint::ReadNamespace(name), &[], &()).await)?;
            (found.map(|found| Object::Namespace(NamespaceSpec { create_index: 0, modify_index: 0, ..found })), String::new())
        }
        (Kind::Policy, _) => {
            let found = optional(client.call(endpoint::AclPolicy(name), &[], &()).await)?;
            (found.map(|policy| Object::Policy(AclPolicy { create_index: 0, modify_index: 0, ..policy })), String::new())
        }
        (Kind::Role, _) => match optional(client.call(endpoint::AclRoleByName(name), &[], &()).await)? {
            Some(AclRole { id, name, description, mut policies, .. }) => {
                policies.sort_by(|a, b| a.name.cmp(&b.name));
                (Some(Object::Role(AclRole { name, description, policies, ..AclRole::default() })), id)
            }
            None => (None, String::new()),
        },
        (Kind::AuthMethod, _) => {
            let found = optional(client.call(endpoint::ReadAuthMethod(name), &[], &()).await)?;
            return Ok(Found { stored: found.map_or(Stored::Absent, |found| compare_method(found, declared, secret)), id: String::new() });
        }
        (Kind::BindingRule, _) => {
            let rules = client.call(endpoint::BindingRules, &[], &()).await?.value;
            // A rule has no name. Without its ID, as after an interrupted run, it is known by what it says.
            let found = rules.iter().find(|rule| rule.id == id).or_else(|| rules.iter().find(|rule| Some(&bare_rule(rule)) == declared));
            (found.map(bare_rule), found.map(|rule| rule.id.clone()).unwrap_or_default())
        }
    };
    let compare = |stored: Object| if Some(&stored) == declared { Stored::Same } else { Stored::Different };
    Ok(Found { stored: stored.map_or(Stored::Absent, compare), id })
}

fn bare_rule(rule: &BindingRule) -> Object {
    let BindingRule { description, auth_method, selector, bind_type, bind_name, .. } = rule.clone();
    Object::BindingRule(BindingRule { description, auth_method, selector, bind_type, bind_name, ..BindingRule::default() })
}

fn compare_method(mut found: AuthMethod, declared: Option<&Object>, secret: &str) -> Stored {
    let Some(Object::AuthMethod(declared)) = declared else { return Stored::Different };
    let has_secret = !std::mem::take(&mut found.config.client_secret).is_empty();
    // The servers keep a format that a write leaves out.
    let has_format = declared.token_name_format.is_empty() || found.token_name_format == declared.token_name_format;
    let visible = |method: &AuthMethod| (method.kind.clone(), method.token_locality.clone(), method.max_token_ttl, method.is_default);
    if !has_format || visible(&found) != visible(declared) || found.config != declared.config || has_secret == secret.is_empty() {
        Stored::Different
    } else if has_secret {
        Stored::SameButHidden
    } else {
        Stored::Same
    }
}

/// A volume that has moved to another node counts as the declared one: a second one on the declared host would be empty.
async fn find_volume(client: &ApiClient, declared: &HostVolume, host: &str) -> Result<Found, ApiError> {
    let absent = Found { stored: Stored::Absent, id: String::new() };
    let mut volumes = match client.host_volumes(Rows::default(), &[]).await {
        Err(error) if error.is_not_found() => return Ok(absent),
        volumes => volumes?,
    };
    volumes.retain(|volume| volume.name == declared.name);
    let nodes = client.nodes(Rows::default()).await?;
    let on_host = volumes.iter().find(|volume| nodes.iter().any(|node| node.id == volume.node_id && node.name == host));
    let Some(stub) = on_host.or(volumes.first()) else { return Ok(absent) };
    let found = client.host_volume(stub.id.as_str()).await?.volume;
    let requested = |v: &HostVolume| (v.plugin_id.clone(), v.min_bytes, v.max_bytes, v.capabilities.clone(), v.parameters.clone());
    let is_same = requested(&found) == requested(declared) && found.state != HostVolumeState::Pending;
    Ok(Found { stored: if is_same { Stored::Same } else { Stored::Different }, id: found.id.to_string() })
}

/// The objects that this one names, and that must exist when it is written.
pub(super) fn references(object: &Object) -> Vec<ObjectKey> {
    match object {
        Object::Role(role) => role.policies.iter().map(|link| ObjectKey::global(Kind::Policy, &link.name)).collect(),
        Object::BindingRule(rule) => {
            let kind = [("role", Kind::Role), ("policy", Kind::Policy)].into_iter().find(|(name, _)| rule.bind_type == *name);
            // A name with a placeholder is known only at a login.
            let bound = kind.filter(|_| !rule.bind_name.contains("${")).map(|(_, kind)| ObjectKey::global(kind, &rule.bind_name));
            [ObjectKey::global(Kind::AuthMethod, &rule.auth_method)].into_iter().chain(bound).collect()
        }
        Object::Namespace(namespace) => vec![ObjectKey::global(Kind::NodePool, namespace.default_pool())],
        Object::Policy(policy) => {
            let attached = policy.job_acl.iter().filter_map(|attachment| attachment.get("Namespace")?.as_str());
            attached.map(|name| ObjectKey::global(Kind::Namespace, name)).collect()
        }
        _ => Vec::new(),
    }
}

/// The name of the cluster's default auth method.
pub(super) async fn default_method(client: &ApiClient) -> Result<Option<String>, ApiError> {
    Ok(client.call(endpoint::AuthMethods, &[], &()).await?.value.into_iter().find(|method| method.is_default).map(|method| method.name))
}

pub(super) async fn ready_node(client: &ApiClient, host: &str) -> anyhow::Result<NodeId> {
    let node = client.nodes(Rows::default()).await?.into_iter().find(|node| node.name == host && node.status == NodeStatus::Ready);
    Ok(node.with_context(|| format!("its host {host} is no ready node"))?.id)
}

/// The items of a variable; none if it does not exist.
pub(super) async fn items(client: &ApiClient, path: &str) -> Result<StringMap, ApiError> {
    Ok(optional(client.call(endpoint::Variable(path.to_owned()), &[], &()).await)?.map(|found| found.items).unwrap_or_default())
}

/// Creates an object or, with the `id` that [`find`] gave, replaces it. Returns its ID. Keys are written by [`set_keys`].
pub(super) async fn write(client: &ApiClient, object: &Object, secret: &str, id: &str) -> anyhow::Result<String> {
    match object {
        Object::NodePool(pool) => client.put_node_pool(pool).await?,
        Object::Namespace(namespace) => client.put_namespace(namespace).await?,
        Object::Policy(policy) => client.call(endpoint::PutAclPolicy(policy.name.clone()), &[], policy).await?.value,
        Object::Role(role) => {
            return Ok(client.call(endpoint::CreateAclRole, &[], &AclRole { id: id.to_owned(), ..role.clone() }).await?.value.id);
        }
        Object::AuthMethod(method) => {
            let mut method = method.clone();
            secret.clone_into(&mut method.config.client_secret);
            // The servers allow one default. The caller has checked that the old one is the owner's.
            if let Some(old) = default_method(client).await?.filter(|old| method.is_default && *old != method.name) {
                // The old one stays the default if the servers refuse the new one.
                client.call(endpoint::CreateAuthMethod, &[], &AuthMethod { is_default: false, ..AuthMethod::clone(&method) }).await?;
                let old = client.call(endpoint::ReadAuthMethod(old), &[], &()).await?.value;
                client.call(endpoint::CreateAuthMethod, &[], &AuthMethod { is_default: false, ..old }).await?;
            }
            client.call(endpoint::CreateAuthMethod, &[], &method).await?;
        }
        Object::BindingRule(rule) => {
            return Ok(client.call(endpoint::CreateBindingRule, &[], &BindingRule { id: id.to_owned(), ..rule.clone() }).await?.value.id);
        }
        Object::Volume(volume, host) => return write_volume(&client.in_namespace(volume.namespace.as_str()), volume, host, id).await,
        Object::Key { .. } => anyhow::bail!("invariant: the keys of a variable are written together"),
    }
    Ok(String::new())
}

async fn write_volume(client: &ApiClient, volume: &HostVolume, host: &str, id: &str) -> anyhow::Result<String> {
    let node_id = if id.is_empty() { ready_node(client, host).await? } else { client.host_volume(id).await?.volume.node_id };
    Ok(client.put_host_volume("create", HostVolume { id: id.into(), node_id, ..volume.clone() }).await?.volume.id.to_string())
}

/// Sets keys in one write, as `floe var set` does, so that a job rolls once. Returns the jobs that read the variable.
pub(super) async fn set_keys(client: &ApiClient, path: &str, set: StringMap) -> Result<Vec<VariableReader>, ApiError> {
    let edit = VariableEdit { set, ..VariableEdit::default() };
    Ok(client.call(endpoint::EditVariable(path.to_owned()), &[], &edit).await?.value.readers)
}

/// Deletes an object, or returns what still uses it.
pub(super) async fn delete(client: &ApiClient, key: &ObjectKey, id: &str) -> anyhow::Result<Option<String>> {
    let (name, id) = (key.name.clone(), id.to_owned());
    let deleted = match key.kind {
        Kind::NodePool => client.delete_node_pool(&name).await,
        Kind::Namespace => match data_in(&client.in_namespace(&name), &name).await? {
            Some(data) => return Ok(Some(data)),
            None => client.delete_namespace(&name).await,
        },
        Kind::Policy => client.call(endpoint::DeleteAclPolicy(name), &[], &()).await.map(drop),
        Kind::Role => client.call(endpoint::DeleteAclRole(id), &[], &()).await.map(drop),
        Kind::AuthMethod => client.call(endpoint::DeleteAuthMethod(name), &[], &()).await.map(drop),
        Kind::BindingRule => client.call(endpoint::DeleteBindingRule(id), &[], &()).await.map(drop),
        Kind::Volume | Kind::Key => anyhow::bail!("invariant: data is never pruned"),
    };
    match deleted {
        Err(error @ ApiError::Refused { status: 400 | 409, .. }) if matches!(key.kind, Kind::NodePool | Kind::Namespace) => {
            Ok(Some(error.to_string()))
        }
        deleted => Ok(deleted.map(|()| None)?),
    }
}

/// The servers would delete a namespace that has only named volumes, backups or pushed images, and forget those.
async fn data_in(client: &ApiClient, namespace: &str) -> Result<Option<String>, ApiError> {
    let volumes = client.call(endpoint::VolumeOverviews, &[], &()).await?.value;
    if let Some(found) = volumes.iter().find(|found| found.namespace == namespace) {
        return Ok(Some(format!("it has the volume {:?}", found.volume.name)));
    }
    let has_repository = client.agent_self().await?.member.tags.get(HAS_BACKUP_REPOSITORY_TAG).is_none_or(|tag| tag != "false");
    if has_repository && !client.call(endpoint::VolumeBackups, &[], &()).await?.value.is_empty() {
        return Ok(Some("it has backups of volumes".to_owned()));
    }
    Ok((!client.call(endpoint::Uploads, &[], &()).await?.value.is_empty()).then(|| "it has images or packages".to_owned()))
}
