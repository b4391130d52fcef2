//! An `rtnetlink` connection for links, addresses and routes.
//!
//! The kernel does the work inside the call that sends a request, so the connection must never run on an async worker. It has a
//! current-thread runtime instead, which the calling network thread drives only during a call.

use std::sync::Arc;

use futures::StreamExt;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::AsyncSocket;
use nix::errno::Errno;
use rtnetlink::{Handle, proto::Connection};
use tokio::runtime::{Builder, Runtime};

use crate::error::KernelError;
use crate::netlink::{CALL_TIMEOUT, DUMP_ATTEMPTS, errno_error};
use crate::rtnl::Request;

const OPEN: &str = "open the routing netlink socket";

/// The runtime of one network thread, which its connections share.
#[derive(Clone)]
pub(crate) struct Reactor(Arc<Runtime>);

impl Reactor {
    pub(crate) fn new() -> Result<Self, KernelError> {
        let runtime = Builder::new_current_thread().enable_io().enable_time().build();
        Ok(Self(Arc::new(runtime.map_err(|e| KernelError::refused(OPEN, e))?)))
    }
}

pub(crate) struct RouteChannel {
    /// Not a task, so that dropping the channel closes the socket at once: it keeps its namespace alive.
    connection: Connection<RouteNetlinkMessage>,
    handle: Handle,
    pub(crate) reactor: Reactor,
}

impl RouteChannel {
    /// Opens a socket in the network namespace of the calling thread.
    pub(crate) fn open(reactor: &Reactor) -> Result<Self, KernelError> {
        let _context = reactor.0.enter();
        let (mut connection, handle, _) = rtnetlink::new_connection().map_err(|e| KernelError::refused(OPEN, e))?;
        // Do not echo the request in ACKs.
        connection.socket_mut().socket_mut().set_cap_ack(true).map_err(|e| KernelError::refused(OPEN, e))?;
        // The end of a dump can carry an error.
        connection.set_forward_done(true);
        Ok(Self { connection, handle, reactor: reactor.clone() })
    }

    /// Sends the requests in order, and stops at the first error.
    pub(crate) fn call(&mut self, requests: &[Request]) -> Result<(), KernelError> {
        requests.iter().try_for_each(|request| self.exchange(request, &mut drop).map(drop))
    }

    /// Collects the results of `parse` for one object or a dump. A dump that the kernel marks as inconsistent is retried.
    pub(crate) fn query<T>(
        &mut self,
        request: &Request,
        mut parse: impl FnMut(RouteNetlinkMessage) -> Option<T>,
    ) -> Result<Vec<T>, KernelError> {
        for _ in 0..DUMP_ATTEMPTS {
            let mut found = Vec::new();
            if self.exchange(request, &mut |message| found.extend(parse(message)))? {
                return Ok(found);
            }
        }
        Err(KernelError::refused(request.operation.as_str(), Errno::EBUSY))
    }

    /// Returns whether the response was consistent, which the typed requests of `rtnetlink` do not tell.
    fn exchange(&mut self, request: &Request, visit: &mut dyn FnMut(RouteNetlinkMessage)) -> Result<bool, KernelError> {
        let failed = |errno| errno_error(&request.operation, request.feature, errno);
        let mut message = NetlinkMessage::from(request.message.clone());
        message.header.flags = NLM_F_REQUEST | NLM_F_ACK | request.flags;
        let mut responses = self.handle.request(message).map_err(|_| failed(libc::EPIPE))?;
        let read = async {
            let mut is_consistent = true;
            while let Some(response) = responses.next().await {
                is_consistent &= response.header.flags & NLM_F_DUMP_INTR == 0;
                match response.payload {
                    NetlinkPayload::InnerMessage(message) => visit(message),
                    NetlinkPayload::Error(error) => return Err(failed(-error.raw_code())),
                    NetlinkPayload::Done(done) if done.code < 0 => return Err(failed(-done.code)),
                    _ => {}
                }
            }
            Ok(is_consistent)
        };
        self.reactor.0.block_on(async {
            tokio::select! {
                biased;
                () = &mut self.connection => Err(failed(libc::EPIPE)),
                result = read => result,
                // The timer starts after the request is sent, which may wait for the kernel's lock.
                () = async { tokio::time::sleep(CALL_TIMEOUT).await } => {
                    Err(KernelError::Timeout { operation: request.operation.clone(), timeout: CALL_TIMEOUT })
                }
            }
        })
    }
}
