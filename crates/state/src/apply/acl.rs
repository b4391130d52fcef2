//! Applies changes to ACL policies and tokens.

use super::writer::Writer;
use crate::versions;
use crate::{
    acl::{AclChange, AclRefusal, MAX_POLICIES, MAX_TOKENS},
    command::{Outcome, Refusal},
    replication::{Kind, Object},
};
use floe_model::acl::{Policy, Token};

impl Writer<'_> {
    pub(super) fn acl(&mut self, change: &AclChange) -> Result<Outcome, Refusal> {
        match change {
            AclChange::PutPolicy(policy) if self.is_replicated_as(&Object::Policy(policy.clone().into())) => {}
            AclChange::PutPolicy(policy) => self.write_policy(policy)?,
            AclChange::DeletePolicy { name } => {
                self.check_own(Kind::Policy, name)?;
                if self.remove::<Policy>(name).is_none() {
                    return Err(AclRefusal::PolicyNotFound(name.clone()).into());
                }
            }
            AclChange::CreateToken(token) => self.create_token(token)?,
            AclChange::Bootstrap(_) if self.state.has_management_token(self.now) => return Err(AclRefusal::Bootstrapped.into()),
            AclChange::Bootstrap(token) => self.create_token(token)?,
            AclChange::UpdateToken(update) => {
                let old = self.state.token(&update.accessor).ok_or(AclRefusal::TokenNotFound)?;
                self.check_own(Kind::Token, &old.hash)?;
                let Token { name, kind, policies, roles, global, .. } = update.clone();
                let token = Token { name, kind, policies, roles, global, ..(**old).clone() };
                self.check_token_policies(&token)?;
                self.put(token);
            }
            AclChange::DeleteToken { accessor } => {
                let hash = self.state.token(accessor).ok_or(AclRefusal::TokenNotFound)?.hash.clone();
                self.check_own(Kind::Token, &hash)?;
                self.remove::<Token>(&hash);
            }
        }
        self.resolve_conflicts();
        Ok(Outcome::Done)
    }

    fn write_policy(&mut self, policy: &Policy) -> Result<(), AclRefusal> {
        self.check_own(Kind::Policy, &policy.name)?;
        if self.state.policy(&policy.name).is_none() && self.state.acl_policies.len() >= MAX_POLICIES {
            return Err(AclRefusal::TooManyPolicies);
        }
        self.put(policy.clone());
        Ok(())
    }

    pub(super) fn create_token(&mut self, token: &Token) -> Result<(), AclRefusal> {
        self.check_own(Kind::Token, &token.hash)?;
        let expired = self.state.acl_tokens.expired(self.now).filter(|hash| self.state.is_own(Kind::Token, hash));
        for hash in expired.collect::<std::collections::BTreeSet<_>>() {
            self.remove::<Token>(&hash);
        }
        if self.state.acl_tokens.len() >= MAX_TOKENS {
            return Err(AclRefusal::TooManyTokens);
        }
        self.check_token_policies(token)?;
        self.put(Token { create_index: self.index, ..token.clone() });
        Ok(())
    }

    fn check_token_policies(&self, token: &Token) -> Result<(), AclRefusal> {
        if self.state.cluster_version() >= versions::DANGLING_POLICIES {
            return Ok(());
        }
        let missing = token.policies.iter().find(|name| self.state.policy(name).is_none());
        missing.map_or(Ok(()), |name| Err(AclRefusal::NoSuchPolicy(name.clone())))
    }
}
