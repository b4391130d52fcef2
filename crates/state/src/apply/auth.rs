//! Applies changes to roles, auth methods, binding rules and one-time tokens.

use super::writer::Writer;
use crate::{
    auth::{AuthChange, AuthRefusal, MAX_AUTH_OBJECTS, OneTimeToken},
    command::{Outcome, Refusal},
    replication::Kind,
};
use floe_model::{
    Sealed,
    acl::{AclRole, AuthMethod, BindingRule},
};
use std::sync::Arc;

const ROLE: &str = "role";
const METHOD: &str = "auth method";
const RULE: &str = "binding rule";

fn not_found(kind: &str) -> AuthRefusal {
    AuthRefusal::NotFound(kind.to_owned())
}

fn check_capacity(kind: &str, count: usize) -> Result<(), AuthRefusal> {
    if count < MAX_AUTH_OBJECTS { Ok(()) } else { Err(AuthRefusal::TooMany(kind.to_owned())) }
}

impl Writer<'_> {
    pub(super) fn auth(&mut self, change: &AuthChange) -> Result<Outcome, Refusal> {
        match change {
            AuthChange::PutRole(AclRole { id, .. }) | AuthChange::DeleteRole(id) => self.check_own(Kind::Role, id)?,
            AuthChange::PutMethod(method, _) => self.check_own(Kind::AuthMethod, &method.name)?,
            AuthChange::DeleteMethod(name) => self.check_own(Kind::AuthMethod, name)?,
            AuthChange::PutRule(rule) => {
                self.check_own(Kind::BindingRule, &rule.id)?;
                self.check_own(Kind::AuthMethod, &rule.auth_method)?;
            }
            AuthChange::DeleteRule(id) => self.check_own(Kind::BindingRule, id)?,
            AuthChange::ImportToken(_) | AuthChange::CreateOneTime(_) | AuthChange::UseOneTime(_) => {}
        }
        let outcome = self.change_auth(change)?;
        self.resolve_conflicts();
        Ok(outcome)
    }

    fn change_auth(&mut self, change: &AuthChange) -> Result<Outcome, Refusal> {
        match change {
            AuthChange::PutRole(role) => return Ok(Outcome::Id(self.put_role(role.clone())?)),
            AuthChange::PutRule(rule) => return Ok(Outcome::Id(self.put_rule(rule.clone())?)),
            AuthChange::PutMethod(method, secret) => self.put_method((**method).clone(), secret.as_ref())?,
            AuthChange::DeleteRole(id) => drop(self.remove::<AclRole>(id).ok_or_else(|| not_found(ROLE))?),
            AuthChange::DeleteRule(id) => drop(self.remove::<BindingRule>(id).ok_or_else(|| not_found(RULE))?),
            AuthChange::DeleteMethod(name) => self.delete_method(name.clone())?,
            AuthChange::ImportToken(token) => {
                if self.state.token(&token.accessor).or(self.state.token_by_hash(&token.hash)).is_some() {
                    return Err(AuthRefusal::TokenExists.into());
                }
                self.create_token(token)?;
            }
            AuthChange::CreateOneTime(token) => self.create_one_time(token)?,
            AuthChange::UseOneTime(hash) => {
                self.state.one_time_token(hash).filter(|token| token.expires > self.now).ok_or(AuthRefusal::OneTimeInvalid)?;
                self.state.one_time_tokens.remove(hash);
            }
        }
        Ok(Outcome::Done)
    }

    fn put_role(&mut self, mut role: AclRole) -> Result<String, AuthRefusal> {
        if role.id.is_empty() {
            check_capacity(ROLE, self.state.acl_roles.len())?;
            role.id = self.ids.next_uuid();
        } else {
            self.state.role(&role.id).ok_or_else(|| not_found(ROLE))?;
        }
        if self.state.role_named(&role.name).is_some_and(|other| other.id != role.id) {
            return Err(AuthRefusal::NameTaken(role.name));
        }
        if let Some(link) = role.policies.iter().find(|link| self.state.policy(&link.name).is_none()) {
            return Err(AuthRefusal::Missing("policy".to_owned(), link.name.clone()));
        }
        let id = role.id.clone();
        self.put(role);
        Ok(id)
    }

    fn put_rule(&mut self, mut rule: BindingRule) -> Result<String, AuthRefusal> {
        if rule.id.is_empty() {
            check_capacity(RULE, self.state.binding_rules.len())?;
            (rule.id, rule.create_time) = (self.ids.next_uuid(), self.now);
        } else {
            rule.create_time = self.state.binding_rule(&rule.id).ok_or_else(|| not_found(RULE))?.create_time;
        }
        if self.state.auth_method(&rule.auth_method).is_none() {
            return Err(AuthRefusal::Missing(METHOD.to_owned(), rule.auth_method));
        }
        let id = rule.id.clone();
        self.put(BindingRule { modify_time: self.now, ..rule });
        Ok(id)
    }

    fn put_method(&mut self, method: AuthMethod, secret: Option<&Sealed>) -> Result<(), Refusal> {
        let create_time = match self.state.auth_method(&method.name) {
            Some(old) => old.create_time,
            None => check_capacity(METHOD, self.state.auth_methods.len()).map(|()| self.now)?,
        };
        if let Some(other) = self.state.auth_methods().find(|other| method.is_default && other.is_default && other.name != method.name) {
            return Err(AuthRefusal::SecondDefault(other.name.clone()).into());
        }
        if let Some(secret) = secret {
            self.put_items(&method.secret_key(), secret, None)?;
        } else if method.config.client_secret.is_empty() {
            self.remove_secret(&method);
        }
        self.put(AuthMethod { create_time, modify_time: self.now, ..method });
        Ok(())
    }

    fn delete_method(&mut self, name: String) -> Result<(), AuthRefusal> {
        let method = self.remove::<AuthMethod>(&name).ok_or_else(|| not_found(METHOD))?;
        let rules: Vec<_> = self.state.binding_rules().filter(|rule| rule.auth_method == name).map(|rule| rule.id.clone()).collect();
        for id in rules {
            self.remove::<BindingRule>(&id);
        }
        self.remove_secret(&method);
        Ok(())
    }

    fn remove_secret(&mut self, method: &AuthMethod) {
        self.remove_variable(&method.secret_key());
        self.finish_rekeying();
    }

    /// Stores a one-time token. Removes expired ones and any earlier one for the same ACL token, which bounds the table size.
    fn create_one_time(&mut self, token: &OneTimeToken) -> Result<(), AuthRefusal> {
        self.state.token(&token.accessor).ok_or_else(|| not_found("token"))?;
        let obsolete = self.state.one_time_tokens.values().filter(|old| old.accessor == token.accessor || old.expires <= self.now);
        for hash in obsolete.map(|old| old.hash.clone()).collect::<Vec<_>>() {
            self.state.one_time_tokens.remove(&hash);
        }
        self.state.one_time_tokens.insert(token.hash.clone(), Arc::new(token.clone()));
        Ok(())
    }
}
