//! Validates and plans membership changes. Performs no I/O.

use super::{ChangeError, Member};
use crate::{ServerId, config::MAX_PROMOTE_LAG, network::wire::Change};
use floe_store::fault_injection::{self, Bug};
use std::collections::BTreeMap;

/// The leader's view of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberState {
    pub(super) member: Member,
    /// The member responded recently. Always true for the leader itself.
    pub(super) is_reachable: bool,
    /// The member's lag in entries, or `None` if this leader has not seen it replicate any.
    pub(super) lag: Option<u64>,
}

/// All inputs needed to plan a change.
#[derive(Clone, Debug)]
pub(super) struct Planner {
    pub(super) own_id: ServerId,
    /// The current cluster version, which every added server must support.
    pub(super) cluster_version: u32,
    pub(super) members: BTreeMap<ServerId, MemberState>,
}

/// The action that implements a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// The change is already in effect.
    Nothing,
    /// Transfer leadership so that the new leader makes the change.
    StepDown,
    /// Update the member's address.
    UpdateAddress,
    /// Add the server as a learner.
    Add,
    /// Promote a learner to voter.
    Promote(ServerId),
    /// Demote a voter, then remove it.
    DemoteAndRemove(ServerId),
    /// Remove a learner.
    Remove(ServerId),
    /// Transfer leadership to the first available of these servers.
    Transfer(Vec<ServerId>),
    /// Raise the cluster version.
    Finalize(u32),
}

impl Planner {
    /// Validates a change and returns its plan.
    pub(super) fn plan(&self, change: &Change) -> Result<Plan, ChangeError> {
        self.check_version(change)?;
        match change {
            Change::AddLearner { id, address } => Ok(match self.members.get(id) {
                None => Plan::Add,
                Some(state) if state.member.address == *address => Plan::Nothing,
                Some(_) => Plan::UpdateAddress,
            }),
            Change::Move { id, address } if self.member(change, id)?.member.address == *address => Ok(Plan::Nothing),
            Change::Move { .. } => Ok(Plan::UpdateAddress),
            Change::Promote(id) => self.promote(change, id),
            Change::Remove(id) => match self.member(change, id)?.member.is_voter {
                // A server can win an election while its demotion is uncommitted, and then leads as a learner.
                false if *id == self.own_id => Ok(Plan::StepDown),
                false => Ok(Plan::Remove(id.clone())),
                true => self.remove_voter(change, id),
            },
            Change::Transfer(to) => self.transfer(change, to.as_ref()),
            Change::Finalize(version) => self.finalize(change, *version),
        }
    }

    fn finalize(&self, change: &Change, version: u32) -> Result<Plan, ChangeError> {
        if version <= self.cluster_version {
            return Ok(Plan::Nothing);
        }
        match self.members.values().find(|state| state.member.address.supported_version() < version) {
            Some(old) => Err(ChangeError::NotUpgraded { change: change.to_string(), server: old.member.address.name.clone() }),
            None => Ok(Plan::Finalize(version)),
        }
    }

    /// Rejects a server that does not support the cluster version, since it would stop at the next command.
    fn check_version(&self, change: &Change) -> Result<(), ChangeError> {
        let (Change::AddLearner { address, .. } | Change::Move { address, .. }) = change else { return Ok(()) };
        let (supported, cluster) = (address.supported_version(), self.cluster_version);
        if supported < cluster { Err(ChangeError::TooOld { change: change.to_string(), known: supported, cluster }) } else { Ok(()) }
    }

    fn member(&self, change: &Change, id: &ServerId) -> Result<&MemberState, ChangeError> {
        self.members.get(id).ok_or_else(|| ChangeError::NotMember { change: change.to_string(), id: id.clone() })
    }

    fn promote(&self, change: &Change, id: &ServerId) -> Result<Plan, ChangeError> {
        let state = self.member(change, id)?;
        if state.member.is_voter {
            return Ok(Plan::Nothing);
        }
        if fault_injection::is_on(Bug::PromotionUnchecked) {
            return Ok(Plan::Promote(id.clone()));
        }
        if !state.is_reachable {
            return Err(self.unreachable_error(change, state));
        }
        let Some(behind) = state.lag else { return Err(ChangeError::Empty { change: change.to_string() }) };
        if behind > MAX_PROMOTE_LAG {
            return Err(ChangeError::Behind { change: change.to_string(), behind, limit: MAX_PROMOTE_LAG });
        }
        let voters = self.voters().chain([state]);
        self.check_quorum(change, voters.collect())?;
        Ok(Plan::Promote(id.clone()))
    }

    /// Plans the removal of a voter, provided that the remaining voters have a quorum.
    fn remove_voter(&self, change: &Change, id: &ServerId) -> Result<Plan, ChangeError> {
        let others: Vec<&MemberState> = self.voters().filter(|state| state.member.id != *id).collect();
        if others.is_empty() {
            return Err(ChangeError::LastVoter { change: change.to_string() });
        }
        self.check_quorum(change, others)?;
        Ok(if *id == self.own_id { Plan::StepDown } else { Plan::DemoteAndRemove(id.clone()) })
    }

    fn transfer(&self, change: &Change, to: Option<&ServerId>) -> Result<Plan, ChangeError> {
        if let Some(to) = to {
            let state = self.member(change, to)?;
            if !state.member.is_voter {
                return Err(ChangeError::NotVoter { change: change.to_string(), id: to.clone() });
            }
            if *to == self.own_id {
                return Ok(Plan::Nothing);
            }
            return if state.is_reachable { Ok(Plan::Transfer(vec![to.clone()])) } else { Err(self.unreachable_error(change, state)) };
        }
        let mut others: Vec<&MemberState> = self.voters().filter(|state| state.member.id != self.own_id).collect();
        others.sort_by_key(|state| (!state.is_reachable, state.lag.unwrap_or(u64::MAX)));
        match others.first() {
            None => Err(ChangeError::LastVoter { change: change.to_string() }),
            Some(first) if !first.is_reachable => Err(self.unreachable_error(change, first)),
            Some(_) => Ok(Plan::Transfer(
                others.iter().filter(|candidate| candidate.is_reachable).map(|candidate| candidate.member.id.clone()).collect(),
            )),
        }
    }

    fn voters(&self) -> impl Iterator<Item = &MemberState> {
        self.members.values().filter(|state| state.member.is_voter)
    }

    fn unreachable_error(&self, change: &Change, state: &MemberState) -> ChangeError {
        ChangeError::Silent { change: change.to_string(), server: name(state) }
    }

    /// Fails unless a majority of `voters` is reachable.
    fn check_quorum(&self, change: &Change, voters: Vec<&MemberState>) -> Result<(), ChangeError> {
        let needed = voters.len() / 2 + 1;
        let unreachable: Vec<String> = voters.iter().filter(|state| !state.is_reachable).map(|state| name(state)).collect();
        let reachable = voters.len() - unreachable.len();
        if reachable >= needed {
            return Ok(());
        }
        Err(ChangeError::NoQuorum {
            change: change.to_string(),
            voters: voters.len(),
            here: reachable,
            needed,
            silent: unreachable.join(", "),
        })
    }
}

fn name(state: &MemberState) -> String {
    format!("{} ({} at {})", state.member.address.name, state.member.id, state.member.address.rpc)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::ServerAddress;

    fn id(name: &str) -> ServerId {
        name.to_owned().into()
    }

    /// A planner for leader "a". `members` is a space-separated list of one-letter names, in upper case for voters. The suffix "!" marks a
    /// member as unreachable, "+" as lagging too far, and "0" as having an empty log.
    fn planner(members: &str) -> Planner {
        let parse = |spec: &str| {
            let letter: String = spec.chars().take(1).collect();
            let member = Member {
                id: id(&letter.to_lowercase()),
                address: ServerAddress::new(letter.to_lowercase(), format!("{letter}:1")),
                is_voter: letter.chars().all(char::is_uppercase),
            };
            let lag = (!spec.contains('0')).then_some(if spec.contains('+') { MAX_PROMOTE_LAG + 1 } else { MAX_PROMOTE_LAG });
            (member.id.clone(), MemberState { member, is_reachable: !spec.contains('!'), lag })
        };
        Planner { own_id: id("a"), cluster_version: 1, members: members.split(' ').map(parse).collect() }
    }

    fn rejection(members: &str, change: Change) -> String {
        planner(members).plan(&change).unwrap_err().to_string()
    }

    fn plan(members: &str, change: Change) -> Plan {
        planner(members).plan(&change).unwrap()
    }

    #[test]
    fn only_reachable_caught_up_learners_are_promoted() {
        assert_eq!(plan("A b", Change::Promote(id("b"))), Plan::Promote(id("b")));
        assert_eq!(plan("A B", Change::Promote(id("b"))), Plan::Nothing);
        assert!(rejection("A b+", Change::Promote(id("b"))).contains("251 entries behind"));
        assert!(rejection("A b0", Change::Promote(id("b"))).contains("not replicated any entries yet"));
        assert!(rejection("A b!", Change::Promote(id("b"))).contains("does not respond"));
        assert!(rejection("A", Change::Promote(id("b"))).contains("not a member"));
        assert!(rejection("A B! c", Change::Promote(id("x"))).contains("not a member"));
        assert_eq!(plan("A B! C d", Change::Promote(id("d"))), Plan::Promote(id("d")));
        assert!(rejection("A B! C! D e", Change::Promote(id("x"))).contains("not a member"));
        assert!(rejection("A B! c", Change::Remove(id("a"))).contains("0 of the resulting 1 voters are reachable"));
    }

    #[test]
    fn voter_removal_requires_remaining_quorum() {
        assert_eq!(plan("A B C!", Change::Remove(id("c"))), Plan::DemoteAndRemove(id("c")));
        let refused = rejection("A B C!", Change::Remove(id("b")));
        assert!(refused.contains("1 of the resulting 2 voters are reachable, 2 required") && refused.contains("c (c at C:1)"), "{refused}");
        assert!(rejection("A b", Change::Remove(id("a"))).contains("it is the only voter"));
        assert!(rejection("A", Change::Remove(id("a"))).contains("promote another server first"));
        assert_eq!(plan("A B!", Change::Remove(id("b"))), Plan::DemoteAndRemove(id("b")), "the last reachable voter continues alone");
        assert_eq!(plan("A b!", Change::Remove(id("b"))), Plan::Remove(id("b")));
    }

    #[test]
    fn removing_the_leader_transfers_leadership_first() {
        assert_eq!(plan("A B C", Change::Remove(id("a"))), Plan::StepDown);
        assert_eq!(plan("a B C", Change::Remove(id("a"))), Plan::StepDown);
    }

    #[test]
    fn transfer_prefers_most_up_to_date_voter() {
        let all = |ids: &[&str]| Plan::Transfer(ids.iter().map(|i| id(i)).collect());
        assert_eq!(plan("A B+ C d", Change::Transfer(None)), all(&["c", "b"]));
        assert_eq!(plan("A B! C+", Change::Transfer(None)), all(&["c"]));
        assert_eq!(plan("A B C", Change::Transfer(Some(id("b")))), all(&["b"]));
        assert_eq!(plan("A B", Change::Transfer(Some(id("a")))), Plan::Nothing);
        assert!(rejection("A B!", Change::Transfer(None)).contains("b (b at B:1) does not respond"));
        assert!(rejection("A B!", Change::Transfer(Some(id("b")))).contains("does not respond"));
        assert!(rejection("A b", Change::Transfer(Some(id("b")))).contains("promote it first"));
        assert!(rejection("A b", Change::Transfer(None)).contains("it is the only voter"));
    }

    #[test]
    fn an_address_is_written_only_when_it_is_new() {
        let at = |rpc: &str| ServerAddress::new("b".to_owned(), rpc.to_owned());
        assert_eq!(plan("A b", Change::Move { id: id("b"), address: at("b:1") }), Plan::Nothing);
        assert_eq!(plan("A b", Change::Move { id: id("b"), address: at("b:2") }), Plan::UpdateAddress);
        assert_eq!(plan("A b", Change::AddLearner { id: id("b"), address: at("b:2") }), Plan::UpdateAddress);
        assert_eq!(plan("A b", Change::AddLearner { id: id("b"), address: at("b:1") }), Plan::Nothing);
        assert_eq!(plan("A", Change::AddLearner { id: id("b"), address: at("b:1") }), Plan::Add);
        assert!(rejection("A", Change::Move { id: id("b"), address: at("b:1") }).contains("not a member"));
    }

    #[test]
    fn outdated_server_is_rejected() {
        let planner = |cluster_version| Planner { cluster_version, ..planner("A b") };
        let old = ServerAddress { version: 0, ..ServerAddress::new("x".to_owned(), "x:1".to_owned()) };
        let add = Change::AddLearner { id: id("x"), address: old.clone() };
        assert_eq!(planner(1).plan(&add), Ok(Plan::Add), "an unreported version counts as version 1");
        let refused = planner(2).plan(&add).unwrap_err().to_string();
        assert!(refused.contains("up to 1") && refused.contains("runs version 2") && refused.contains("upgrade"), "{refused}");
        assert!(planner(2).plan(&Change::Move { id: id("b"), address: old }).is_err(), "a member cannot downgrade either");
    }
}
