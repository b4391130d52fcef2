//! Read permissions for the routes that span many kinds of objects: the event stream and search.

use super::{Ctx, access::Principal, reply::Failure};
use floe_model::acl::{Area, Capability, Level, PoolCapability, VariableCapability};

/// The permission that guards a kind of object.
#[derive(Clone, Copy)]
pub(super) enum Guard {
    Capability(Capability),
    Namespace,
    Node,
    NodePool,
    Plugin,
    /// Depends on the problem's object, with which its key starts.
    Problem,
    Variable,
    Management,
}

pub(super) const READ_JOB: Guard = Guard::Capability(Capability::ReadJob);

pub(super) struct Viewer {
    pub(super) principal: Principal,
    /// Whether the request came through a client agent. Variables and ACL objects are never sent through one.
    via_client: bool,
}

impl Viewer {
    pub(super) fn new(ctx: &Ctx) -> Self {
        Self { principal: ctx.principal.clone(), via_client: ctx.credentials.is_from_client() }
    }

    /// Whether the caller may see one object.
    pub(super) fn can_see(&self, guard: Guard, namespace: &str, key: &str) -> bool {
        match guard {
            Guard::Capability(capability) => self.principal.has_permission(|permissions| permissions.allows(namespace, capability)),
            Guard::Namespace => self.principal.has_permission(|permissions| permissions.sees_namespace(key)),
            Guard::Node => self.principal.has_permission(|permissions| permissions.allows_area(Area::Node, Level::Read)),
            Guard::Plugin => self.principal.has_permission(|permissions| permissions.allows_area(Area::Plugin, Level::List)),
            Guard::NodePool => self.principal.has_permission(|permissions| permissions.allows_pool(key, PoolCapability::Read)),
            Guard::Problem if !namespace.is_empty() => self.can_see(READ_JOB, namespace, key),
            Guard::Problem if key.starts_with("node/") => self.can_see(Guard::Node, namespace, key),
            Guard::Problem => self.principal.has_permission(|permissions| permissions.allows_area(Area::Operator, Level::Read)),
            Guard::Variable => {
                !self.via_client
                    && self.principal.has_permission(|permissions| permissions.allows_variable(namespace, key, VariableCapability::List))
            }
            Guard::Management => !self.via_client && self.principal.is_operator(),
        }
    }

    /// Refuses a caller who cannot possibly see any object of this kind in `namespace`, which may be `*`.
    pub(super) fn check(&self, guard: Guard, namespace: &str) -> Result<(), Failure> {
        let missing = match guard {
            Guard::Variable | Guard::Management if self.via_client => "a server agent".to_owned(),
            Guard::Capability(capability)
                if namespace == "*" && self.principal.has_permission(|permissions| permissions.allows_anywhere(capability)) =>
            {
                return Ok(());
            }
            Guard::Capability(_) | Guard::Node | Guard::Plugin | Guard::Management if self.can_see(guard, namespace, "") => return Ok(()),
            Guard::Problem if self.can_see(guard, "", "") || self.can_see(Guard::Node, "", "") => return Ok(()),
            Guard::Problem => return self.check(READ_JOB, namespace),
            Guard::Capability(capability) => format!("{capability} in namespace {namespace:?}"),
            Guard::Node => "node:read".to_owned(),
            Guard::Plugin => "plugin:list".to_owned(),
            Guard::Management => "a management token".to_owned(),
            // Namespaces, node pools and variables are granted by name, so accept any caller that has some permission.
            _ if self.principal.has_permission(|permissions| *permissions != Default::default()) => return Ok(()),
            _ => "a token with a policy".to_owned(),
        };
        Err(self.principal.denied(&missing))
    }

    /// Like [`Viewer::check`], but succeeds if any of `guards` passes.
    pub(super) fn check_any(&self, guards: impl Iterator<Item = Guard>, namespace: &str) -> Result<(), Failure> {
        let mut refusal = None;
        for guard in guards {
            let Err(failure) = self.check(guard, namespace) else { return Ok(()) };
            refusal.get_or_insert(failure);
        }
        refusal.map_or(Ok(()), Err)
    }
}
