//! Raises the cluster version. An upgraded cluster keeps its version until the upgrade is finalized, so that its servers can be rolled back.

use super::Consensus;
use crate::{
    ChangeError, ProposeError,
    network::wire::{Change, ChangeResponse},
};
use floe_state::{Command, command::PREVIOUS_VERSION};
use tokio::time::Instant;

impl Consensus {
    /// The highest cluster version that all servers support.
    pub fn common_version(&self) -> u32 {
        let others = self.members().into_iter().filter(|member| member.id != *self.id());
        others.map(|member| member.address.supported_version()).fold(self.inner.address.supported_version(), u32::min)
    }

    /// Raises the cluster version to at least `version`, and waits until this server has applied that. It cannot be undone.
    ///
    /// # Errors
    /// If a server does not support the version, or there is no leader.
    pub async fn finalize_upgrade(&self, version: u32) -> Result<(), ChangeError> {
        let change = Change::Finalize(version);
        self.change(change.clone()).await?;
        let mut states = self.watch();
        let applied = async { states.wait_for(|state| state.cluster_version() >= version).await.is_ok() };
        match tokio::time::timeout(self.timings().deadline, applied).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(ChangeError::Unknown { change: change.to_string() }),
        }
    }

    /// When the upgrade becomes final by itself, given the previous result. The delay starts again if a server is rolled back.
    pub(super) fn finalization_time(&self, previous: Option<Instant>) -> Option<Instant> {
        if self.common_version() <= self.view().cluster_version() {
            return None;
        }
        previous.or_else(|| Some(Instant::now() + self.inner.finalize_delay))
    }

    /// As leader, sets the version of a new cluster, raises that of an old one so that it can serve, and finalizes an upgrade whose time has come.
    pub(super) async fn raise_version(&self, finalization_time: Option<Instant>) -> Result<(), ProposeError> {
        // Hold the membership lock, so that no older server can be added while the version is raised.
        let _guard = self.membership_lock().lock().await;
        let current = self.view().cluster_version();
        let version = if current == 0 || finalization_time.is_some_and(|time| time <= Instant::now()) {
            self.common_version()
        } else if current < PREVIOUS_VERSION && self.common_version() >= PREVIOUS_VERSION {
            PREVIOUS_VERSION
        } else {
            current
        };
        if version > current { self.set_version(version).await } else { Ok(()) }
    }

    /// Carries out [`Change::Finalize`]. The caller holds the membership lock.
    pub(crate) async fn execute_finalization(&self, version: u32) -> ChangeResponse {
        match self.set_version(version).await {
            Ok(()) => ChangeResponse::Done,
            Err(ProposeError::NotLeading { .. }) => ChangeResponse::NotLeader,
            Err(error) => {
                tracing::warn!("failed to finalize the upgrade: {error}");
                ChangeResponse::Failed(ChangeError::Unknown { change: Change::Finalize(version).to_string() })
            }
        }
    }

    async fn set_version(&self, version: u32) -> Result<(), ProposeError> {
        self.propose_as_leader(Command::SetClusterVersion { version }).await?;
        tracing::info!("the cluster runs version {version} from now on");
        Ok(())
    }
}
