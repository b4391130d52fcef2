//! ACL roles.

use super::{
    Ctx,
    acl::{path_id, require_acls},
    page::{Key, Order, Row},
    reply::{Failure, Reply},
    shared_objects::listed,
};
use floe_model::acl::AclRole;
use floe_state::{Change, Command, Outcome, State, Table, auth::AuthChange, replication::Kind};
use std::sync::Arc;

const ROLE: &str = "ACL role";

impl Row for Arc<AclRole> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.id }
    }
}

impl Ctx {
    /// Proposes an auth change. Returns its index, and the ID of the role or binding rule that it stored (empty if none).
    pub(super) async fn change_auth(&self, change: AuthChange) -> Result<(u64, String), Failure> {
        require_acls(self)?;
        Ok(match self.write(Command::Auth(Box::new(change))).await? {
            (index, Outcome::Id(id)) => (index, id),
            (index, _) => (index, String::new()),
        })
    }
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    let rows = |state: &State| Ok(state.roles().filter(|role| ctx.matches_prefix(&role.id)).cloned().collect());
    ctx.list(&[Table::AclRoles], Order::Id, rows, |state, role: &Arc<AclRole>| listed(state, Kind::Role, &role.id, role.clone())).await
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    ctx.read(Change::Role(id.clone()), ROLE, |state| state.role(&id).map(|role| (role.modify_index, role.clone()))).await
}

pub(super) async fn read_by_name(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    require_acls(ctx)?;
    ctx.read_across(&[Table::AclRoles], ROLE, |state| state.role_named(&name).map(|role| (role.modify_index, role.clone()))).await
}

pub(super) async fn put(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let mut role = ctx.decode::<AclRole>()?.value;
    role.id = path_id(id, role.id)?;
    role.check().map_err(Failure::bad)?;
    let (index, id) = ctx.change_auth(AuthChange::PutRole(role)).await?;
    Reply::written(ctx.server()?.view().role(&id).ok_or_else(|| Failure::not_found(ROLE))?, index)
}

pub(super) async fn delete(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    Reply::written(&(), ctx.change_auth(AuthChange::DeleteRole(id)).await?.0)
}
