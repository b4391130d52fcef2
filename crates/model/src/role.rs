//! Roles in a replicated service. Checks with a `role` say which instance is the primary, and which standbys have caught up.

use crate::{
    AllocClientStatus, Allocation, TaskGroup,
    service::{CheckState, CheckStates, CheckStatus, Service, requirements::group_services},
};

string_enum! {
    /// The role in which a check passes.
    #[non_exhaustive]
    pub enum CheckRole { Primary = "primary", Standby = "standby" }

    /// What an instance of a replicated service is. One that is `behind` is neither the primary nor fit to replace it.
    #[non_exhaustive]
    pub enum MemberRole { Primary = "primary", Standby = "standby", Behind = "behind" }
}

impl MemberRole {
    /// The role that the results of an instance's checks give it; `None` if it has no role checks.
    pub fn of(checks: &CheckStates) -> Option<Self> {
        let with_role = |role| checks.values().filter(move |check| check.role == Some(role));
        let passes = |check: &CheckState| check.status == CheckStatus::Passing;
        with_role(CheckRole::Primary).next()?;
        Some(match (with_role(CheckRole::Primary).all(passes), with_role(CheckRole::Standby).all(passes)) {
            (true, _) => Self::Primary,
            (false, true) => Self::Standby,
            (false, false) => Self::Behind,
        })
    }
}

/// The checks that say something about an instance's health: all without a role, and the standby checks of one that is behind.
pub fn health_checks(checks: &CheckStates) -> impl Iterator<Item = (&String, &CheckState)> + Clone {
    let is_behind = MemberRole::of(checks) == Some(MemberRole::Behind);
    checks.iter().filter(move |(_, check)| check.role.is_none_or(|role| is_behind && role == CheckRole::Standby))
}

impl Service {
    /// Whether only the primary takes this service's traffic.
    pub fn follows_primary(&self) -> bool {
        self.checks.iter().any(|check| check.role == Some(CheckRole::Primary))
    }
}

impl TaskGroup {
    /// Whether the group's instances are a primary and its standbys.
    pub fn has_roles(&self) -> bool {
        group_services(self).any(Service::follows_primary)
    }
}

impl Allocation {
    /// The allocation's role; `None` if its group has no roles. One that does not run, or has not reported its checks, is behind.
    pub fn role(&self) -> Option<MemberRole> {
        crate::disconnect::group_of(self).filter(|group| group.has_roles())?;
        let is_running = self.client_status == AllocClientStatus::Running && !self.is_server_terminal();
        Some(match MemberRole::of(&self.checks).filter(|_| is_running) {
            Some(MemberRole::Standby) if self.up_since().is_none() => MemberRole::Behind,
            role => role.unwrap_or(MemberRole::Behind),
        })
    }
}
