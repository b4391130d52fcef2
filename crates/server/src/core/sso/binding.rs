//! Maps verified claims to a token's name and permissions.

use floe_api::Filter;
use floe_model::{
    StringMap,
    acl::{AuthMethod, BindingRule, MAX_TEXT_BYTES, Token, TokenKind},
};
use floe_state::{
    State,
    replication::{Kind, ReplicaStatus},
};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

const DEFAULT_NAME_FORMAT: &str = "${auth_method_type}-${auth_method_name}";

/// The mapped claims, which binding rule selectors are evaluated against.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Identity {
    value: StringMap,
    list: BTreeMap<String, Vec<String>>,
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

impl Identity {
    /// Applies the method's claim mappings. A mapping names a claim by its key or by a JSON pointer. A missing claim maps to an empty
    /// value.
    pub(crate) fn new(method: &AuthMethod, claims: &Value) -> Self {
        let find = |name: &str| if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
        let list = |value: &Value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(text).collect();
        let (values, lists) = (method.config.claim_mappings.iter(), method.config.list_claim_mappings.iter());
        Self {
            value: values.map(|(claim, name)| (name.clone(), find(claim).and_then(text).unwrap_or_default())).collect(),
            list: lists.map(|(claim, name)| (name.clone(), find(claim).map(list).unwrap_or_default())).collect(),
        }
    }

    fn matches(&self, selector: &str) -> Result<bool, String> {
        if selector.is_empty() {
            return Ok(true);
        }
        let filter = Filter::parse(selector).map_err(|error| error.to_string())?;
        let mut selection = filter.selection();
        selection.keeps(self).and_then(|matches| selection.finish().map(|()| matches)).map_err(|error| error.to_string())
    }

    fn value(&self, variable: &str) -> Option<String> {
        self.value.get(variable.strip_prefix("value.")?).cloned()
    }

    fn bind_name(&self, rule: &BindingRule) -> Result<String, String> {
        interpolate(&rule.bind_name, |variable| Some(self.value(variable)?.to_ascii_lowercase()))
            .map_err(|error| format!("BindName: {error}"))
    }

    pub(crate) fn token_name(&self, method: &AuthMethod) -> Result<String, String> {
        let format = if method.token_name_format.is_empty() { DEFAULT_NAME_FORMAT } else { &method.token_name_format };
        let name = interpolate(format, |variable| match variable {
            "auth_method_type" => Some(method.kind.clone()),
            "auth_method_name" => Some(method.name.clone()),
            _ => self.value(variable),
        });
        let mut name = name.map_err(|error| format!("TokenNameFormat: {error}"))?.replace(char::is_control, " ");
        name.truncate(name.floor_char_boundary(MAX_TEXT_BYTES));
        Ok(name)
    }

    /// Builds a token with the roles and policies that the method's binding rules grant, or returns `None` if they grant nothing. A rule
    /// that cannot be evaluated is skipped. A replicated rule binds only replicated roles and policies.
    ///
    /// # Errors
    /// If a replicated rule names a role or policy that conflicts with one of this region. Skipping it could drop a denial.
    pub(crate) fn bind(&self, method: &AuthMethod, state: &State) -> Result<Option<Token>, String> {
        let mut token = Token::default();
        for rule in state.binding_rules().filter(|rule| rule.auth_method == method.name && self.matches(&rule.selector) == Ok(true)) {
            let Ok(name) = self.bind_name(rule) else { continue };
            if let Some(region) = state.replicated_from(Kind::BindingRule, &rule.id).filter(|_| rule.bind_type != "management") {
                let kind = if rule.bind_type == "role" { Kind::Role } else { Kind::Policy };
                let Some(replica) = state.replica_named(kind, &name) else { continue };
                if replica.status == ReplicaStatus::Conflict {
                    return Err(format!(
                        "this login needs the {kind} {name:?} of region {region:?}, but this region has its own: see floe problems"
                    ));
                }
            }
            match rule.bind_type.as_str() {
                "management" => return Ok(Some(Token { kind: TokenKind::Management, ..Token::default() })),
                "role" => token.roles.extend(state.role_named(&name).map(|role| role.id.clone())),
                _ => token.policies.extend(state.policy(&name).map(|policy| policy.name.clone())),
            }
        }
        for names in [&mut token.roles, &mut token.policies] {
            names.sort();
            names.dedup();
        }
        Ok((!token.roles.is_empty() || !token.policies.is_empty()).then_some(token))
    }
}

/// Refuses a rule whose selector or name could never be evaluated for this method.
pub(crate) fn check_rule(rule: &BindingRule, method: &AuthMethod) -> Result<(), String> {
    let blank = Identity::new(method, &Value::Null);
    blank.matches(&rule.selector).map_err(|error| format!("Selector: {error}"))?;
    blank.bind_name(rule).map(drop)
}

/// Replaces each `${variable}`. Values are not scanned again.
fn interpolate(mut template: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut result = String::new();
    while let Some((before, rest)) = template.split_once("${") {
        let (variable, after) = rest.split_once('}').ok_or("a ${ is not closed")?;
        result += before;
        result += &lookup(variable.trim()).ok_or_else(|| format!("unknown variable {variable:?}: use value.NAME from ClaimMappings"))?;
        template = after;
    }
    Ok(result + template)
}
