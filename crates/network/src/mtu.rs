//! Keeps the MTU of the bridge and its allocations equal to that of the node's uplinks.
//!
//! With a larger MTU, tasks advertise packet sizes that the uplink cannot carry, and depend on ICMP errors that many networks do not send.

use crate::actor::NetworkActor;
use crate::attachment::Attachment;
use crate::config::{MIN_IPV6_MTU, MTU};
use crate::error::KernelError;
use crate::{netns, rtnl};

/// Upper limit of an MTU taken from the uplinks: jumbo frames on one link do not mean that other paths carry them.
const MAX_AUTOMATIC_MTU: u32 = 1_500;

impl NetworkActor {
    /// Applies the desired MTU to the bridge and to running allocations. Does nothing if no MTU is configured and none of the uplinks
    /// exists.
    pub(crate) fn sync_mtu(&mut self, uplinks: &[String]) -> Result<(), KernelError> {
        let Some(mtu) = self.desired_mtu(uplinks)? else { return Ok(()) };
        self.config.mtu = Some(mtu);
        if self.check_cache.mtu != Some(mtu) {
            for attachment in self.attached.values().map(|entry| entry.attachment.clone()).collect::<Vec<_>>() {
                self.set_mtu_of(&attachment, mtu)?;
            }
            self.check_cache.mtu = Some(mtu);
        }
        // The kernel may change the bridge's MTU when ports are added or removed.
        if self.kernel.find_link(&self.config.bridge)?.is_some_and(|bridge| bridge.mtu != mtu) {
            self.kernel.route.call(&[rtnl::set_mtu(&self.config.bridge, mtu)])?;
        }
        Ok(())
    }

    fn desired_mtu(&mut self, uplinks: &[String]) -> Result<Option<u32>, KernelError> {
        if self.configured_mtu.is_some() {
            return Ok(self.configured_mtu);
        }
        let mut found = Vec::new();
        for name in uplinks.iter().filter(|name| **name != self.config.bridge) {
            found.extend(self.kernel.find_link(name)?.map(|link| link.mtu));
        }
        let min_mtu = if self.config.subnet_ipv6.is_some() { MIN_IPV6_MTU } else { *MTU.start() };
        Ok(found.into_iter().min().map(|mtu| mtu.clamp(min_mtu, MAX_AUTOMATIC_MTU)))
    }

    /// Sets the MTU on both ends of an attachment's veth pair. Only the host end is compared, and it is set last, so a task that chose its
    /// own MTU keeps it when the agent restarts.
    fn set_mtu_of(&mut self, attachment: &Attachment, mtu: u32) -> Result<(), KernelError> {
        let Some(link) = &attachment.link else { return Ok(()) };
        if self.kernel.find_link(&link.host_interface)?.is_none_or(|host_end| host_end.mtu == mtu) {
            return Ok(());
        }
        let Some(mut namespace) = netns::open(&attachment.netns, &self.kernel.route.reactor)? else { return Ok(()) };
        match namespace.channel.call(&[rtnl::set_mtu(&link.interface, mtu)]) {
            // Ignore a missing interface: a task with NET_ADMIN may have renamed it.
            Err(error) if error.is(nix::errno::Errno::ENODEV) => Ok(()),
            other => other.and_then(|()| self.kernel.route.call(&[rtnl::set_mtu(&link.host_interface, mtu)])),
        }
    }
}
