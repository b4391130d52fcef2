//! A blocking netlink socket that sends requests and reads ACKs and dumps, with a timeout.
//!
//! It must only be used on the network's own threads, never on an async worker. A socket stays in the network namespace where it was
//! opened, even if its thread later moves. Late responses to an abandoned call are recognised by their sequence number and dropped.

use std::time::Duration;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP_INTR, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkHeader, NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};
use netlink_sys::{Socket, SocketAddr};
use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::TimeVal;

use crate::attributes::{Frame, frames};
use crate::error::KernelError;

/// Timeout for one response from the kernel.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of the receive buffer; the kernel never sends a larger datagram of messages.
const REPLY_BYTES: usize = 64 * 1024;
/// Largest nftables transaction, in bytes: more than 100,000 port maps.
pub(crate) const MAX_TRANSACTION_BYTES: usize = 32 * 1024 * 1024;
/// The nftables subsystem ID (`NFNL_SUBSYS_NFTABLES`), used in batch headers.
const SUBSYSTEM_NFTABLES: u16 = 10;
/// Maximum attempts at a dump that concurrent changes interrupt.
pub(crate) const DUMP_ATTEMPTS: u32 = 5;

/// The netlink protocol family of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    /// nftables and connection tracking.
    Netfilter,
    /// Socket diagnostics (`sock_diag`).
    Sockets,
}

/// An encoded message, with context for errors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    /// The operation and its object, phrased to follow "cannot".
    pub(crate) operation: String,
    /// The kernel feature that is missing if this message type is unsupported.
    pub(crate) feature: Option<&'static str>,
    bytes: Vec<u8>,
}

impl Request {
    /// Encodes a message. `flags` are added to `NLM_F_REQUEST`.
    pub(crate) fn new<M>(operation: impl Into<String>, message: M, flags: u16) -> Self
    where
        M: NetlinkSerializable,
        NetlinkPayload<M>: From<M>,
    {
        let mut header = NetlinkHeader::default();
        header.flags = NLM_F_REQUEST | flags;
        let mut message = NetlinkMessage::new(header, NetlinkPayload::from(message));
        message.finalize();
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        Self { operation: operation.into(), feature: None, bytes }
    }

    /// Names the kernel feature that this message requires.
    pub(crate) fn needs(self, feature: &'static str) -> Self {
        Self { feature: Some(feature), ..self }
    }

    /// The encoded message with sequence number 0.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Appends the message to a datagram under this sequence number.
    fn append(&self, datagram: &mut Vec<u8>, sequence: u32, extra_flags: u16) {
        let start = datagram.len();
        datagram.extend_from_slice(&self.bytes);
        if let Some(header) = datagram.get_mut(start..).and_then(|m| m.first_chunk_mut::<12>()) {
            let [_, _, _, _, _, _, f0, f1, s0, s1, s2, s3] = header;
            [*f0, *f1] = (u16::from_ne_bytes([*f0, *f1]) | extra_flags).to_ne_bytes();
            [*s0, *s1, *s2, *s3] = sequence.to_ne_bytes();
        }
        datagram.resize(datagram.len().next_multiple_of(4), 0);
    }
}

/// Converts an errno to an error, naming `feature` if the errno indicates missing kernel support.
pub(crate) fn errno_error(operation: &str, feature: Option<&'static str>, errno: i32) -> KernelError {
    let source = std::io::Error::from_raw_os_error(errno);
    let operation = operation.to_owned();
    let unsupported = [Errno::EOPNOTSUPP, Errno::EPROTONOSUPPORT, Errno::EAFNOSUPPORT, Errno::ENOENT];
    match feature.filter(|_| unsupported.iter().any(|e| *e as i32 == errno)) {
        Some(feature) => KernelError::MissingFeature { operation, feature, source },
        None => KernelError::Refused { operation, source },
    }
}

/// A netlink socket.
pub(crate) struct Channel {
    socket: Socket,
    sequence: u32,
    reply: Vec<u8>,
    send_buffer: usize,
}

impl Channel {
    /// Opens a socket in the network namespace of the calling thread.
    pub(crate) fn open(family: Family) -> Result<Self, KernelError> {
        let (protocol, name, feature) = match family {
            Family::Sockets => (netlink_sys::protocols::NETLINK_SOCK_DIAG, "sock_diag", Some("CONFIG_INET_DIAG (module tcp_diag)")),
            Family::Netfilter => {
                (netlink_sys::protocols::NETLINK_NETFILTER, "netfilter", Some("CONFIG_NETFILTER_NETLINK (module nfnetlink)"))
            }
        };
        let operation = format!("open the {name} netlink socket");
        let socket = open_socket(protocol).map_err(|e| errno_error(&operation, feature, e.raw_os_error().unwrap_or(libc::EIO)))?;
        Ok(Self { socket, sequence: 0, reply: vec![0; REPLY_BYTES], send_buffer: 0 })
    }

    /// Sends the requests in one datagram and waits for all ACKs. The kernel processes every request; the first error is returned.
    pub(crate) fn call(&mut self, requests: &[Request]) -> Result<(), KernelError> {
        let Some(last) = requests.last() else { return Ok(()) };
        let first = self.sequence.wrapping_add(1);
        let mut datagram = Vec::with_capacity(requests.iter().map(|r| r.bytes.len() + 4).sum());
        for request in requests {
            self.sequence = self.sequence.wrapping_add(1);
            request.append(&mut datagram, self.sequence, NLM_F_ACK);
        }
        self.send(&datagram, &last.operation)?;
        let mut outcome = Ok(());
        let mut waiting = requests.len();
        while waiting > 0 {
            self.receive(&last.operation, |frame| {
                let index = frame.sequence.wrapping_sub(first) as usize;
                let (Some(request), NLMSG_ERROR) = (requests.get(index), frame.kind) else { return };
                waiting = waiting.saturating_sub(1);
                let errno = frame.status().unwrap_or(-libc::EIO);
                if errno != 0 && outcome.is_ok() {
                    outcome = Err(errno_error(&request.operation, request.feature, -errno));
                }
            })?;
        }
        outcome
    }

    /// Requests one object, or all with the dump flag, and collects the results of `parse`. A dump that the kernel marks as inconsistent is
    /// retried.
    pub(crate) fn query<T>(&mut self, request: &Request, mut parse: impl FnMut(u16, &[u8]) -> Option<T>) -> Result<Vec<T>, KernelError> {
        for _ in 0..DUMP_ATTEMPTS {
            let (found, interrupted) = self.query_once(request, &mut parse)?;
            if !interrupted {
                return Ok(found);
            }
        }
        Err(KernelError::refused(request.operation.as_str(), Errno::EBUSY))
    }

    fn query_once<T>(&mut self, request: &Request, parse: &mut impl FnMut(u16, &[u8]) -> Option<T>) -> Result<(Vec<T>, bool), KernelError> {
        self.sequence = self.sequence.wrapping_add(1);
        let sequence = self.sequence;
        let mut datagram = Vec::with_capacity(request.bytes.len());
        request.append(&mut datagram, sequence, NLM_F_ACK);
        self.send(&datagram, &request.operation)?;
        let (mut found, mut interrupted, mut status) = (Vec::new(), false, None);
        while status.is_none() {
            self.receive(&request.operation, |frame| {
                if frame.sequence != sequence {
                    return;
                }
                interrupted |= frame.flags & NLM_F_DUMP_INTR != 0;
                match frame.kind {
                    NLMSG_DONE | NLMSG_ERROR => status = Some(frame.status().unwrap_or(0)),
                    kind => found.extend(parse(kind, frame.payload)),
                }
            })?;
        }
        match status {
            Some(errno) if errno < 0 => Err(errno_error(&request.operation, request.feature, -errno)),
            _ => Ok((found, interrupted)),
        }
    }

    /// Submits nftables requests as one atomic transaction.
    pub(crate) fn transaction(&mut self, requests: &[Request]) -> Result<(), KernelError> {
        let Some((last, others)) = requests.split_last() else { return Ok(()) };
        let size: usize = requests.iter().map(|r| r.bytes.len() + 4).sum();
        self.reserve_send_buffer(size, &last.operation)?;
        let begin = self.sequence.wrapping_add(1);
        let mut datagram = Vec::with_capacity(size + 64);
        let mut push = |request: &Request, flags| {
            self.sequence = self.sequence.wrapping_add(1);
            request.append(&mut datagram, self.sequence, flags);
            self.sequence
        };
        push(&batch_marker(ControlMessage::BatchBegin), 0);
        others.iter().for_each(|request| {
            push(request, 0);
        });
        // Request an ACK for the last message only: errors are reported for every message anyway, and thousands of ACKs would overflow the
        // receive buffer.
        let awaited = push(last, NLM_F_ACK);
        push(&batch_marker(ControlMessage::BatchEnd), 0);
        self.send(&datagram, &last.operation)?;
        self.await_batch_result(requests, begin, awaited)
    }

    fn await_batch_result(&mut self, requests: &[Request], begin: u32, last: u32) -> Result<(), KernelError> {
        let operation = requests.last().map_or("", |r| &r.operation);
        let (mut outcome, mut done) = (Ok(()), false);
        while !done {
            self.receive(operation, |frame| {
                let index = frame.sequence.wrapping_sub(begin) as usize;
                if frame.kind != NLMSG_ERROR || index > requests.len() {
                    return;
                }
                let errno = frame.status().unwrap_or(-libc::EIO);
                // An error for the batch header aborts the batch, and the awaited ACK may never arrive.
                done |= frame.sequence == last || (index == 0 && errno != 0);
                if errno == 0 || outcome.is_err() {
                    return;
                }
                outcome = Err(match index.checked_sub(1).and_then(|i| requests.get(i)) {
                    Some(request) => errno_error(&request.operation, request.feature, -errno),
                    None => errno_error(operation, Some("CONFIG_NF_TABLES (module nf_tables)"), -errno),
                });
            })?;
        }
        outcome
    }

    /// Grows the send buffer to fit a datagram of `size` bytes.
    fn reserve_send_buffer(&mut self, size: usize, operation: &str) -> Result<(), KernelError> {
        if size > MAX_TRANSACTION_BYTES {
            let (bytes, limit) = (size, MAX_TRANSACTION_BYTES);
            return Err(KernelError::TooLarge { operation: operation.into(), bytes, limit });
        }
        let needed = size.next_multiple_of(REPLY_BYTES) + REPLY_BYTES;
        if needed > self.send_buffer {
            setsockopt(&self.socket, sockopt::SndBufForce, &needed).map_err(|e| KernelError::refused(operation, e))?;
            self.send_buffer = needed;
        }
        Ok(())
    }

    fn send(&mut self, datagram: &[u8], operation: &str) -> Result<(), KernelError> {
        loop {
            match self.socket.send(datagram, 0) {
                Ok(_) => return Ok(()),
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(e) => return Err(KernelError::refused(operation, e)),
            }
        }
    }

    fn receive(&mut self, operation: &str, mut visit: impl FnMut(Frame<'_>)) -> Result<(), KernelError> {
        let length = loop {
            let mut buffer = self.reply.as_mut_slice();
            match self.socket.recv(&mut buffer, libc::MSG_TRUNC) {
                Ok(length) => break length,
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {
                    let operation = operation.to_owned();
                    return Err(KernelError::Timeout { operation, timeout: CALL_TIMEOUT });
                }
                Err(e) => return Err(KernelError::refused(operation, e)),
            }
        };
        let malformed = || KernelError::Malformed { operation: operation.to_owned() };
        let datagram = self.reply.get(..length).ok_or_else(malformed)?;
        frames(datagram).for_each(&mut visit);
        Ok(())
    }
}

fn open_socket(protocol: isize) -> std::io::Result<Socket> {
    let mut socket = Socket::new(protocol)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    // Do not echo the request in ACKs.
    socket.set_cap_ack(true)?;
    let timeout = i64::try_from(CALL_TIMEOUT.as_secs()).unwrap_or(i64::MAX);
    setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::new(timeout, 0))?;
    Ok(socket)
}

/// Builds the begin or end marker of an nftables batch.
fn batch_marker(message: ControlMessage) -> Request {
    let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, SUBSYSTEM_NFTABLES);
    Request::new("frame a transaction", NetfilterMessage::new(header, message), 0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::cast_possible_truncation)]
    use super::*;

    #[test]
    fn requests_carry_their_sequence_and_flags_and_stay_aligned() {
        let request = batch_marker(ControlMessage::BatchBegin);
        let mut datagram = Vec::new();
        request.append(&mut datagram, 7, 0);
        request.append(&mut datagram, 8, NLM_F_ACK);
        let parsed: Vec<_> = frames(&datagram).map(|f| (f.sequence, f.flags)).collect();
        assert_eq!(parsed, [(7, NLM_F_REQUEST), (8, NLM_F_REQUEST | NLM_F_ACK)]);
        assert_eq!(datagram.len() % 4, 0);
    }

    #[test]
    fn missing_feature_is_named_only_for_unsupported_requests() {
        let unsupported = errno_error("create the bridge floe", Some("CONFIG_BRIDGE (module bridge)"), libc::EOPNOTSUPP);
        assert_eq!(
            unsupported.to_string(),
            "cannot create the bridge floe: the kernel lacks CONFIG_BRIDGE (module bridge); load the \
             module or use a kernel that has it"
        );
        let busy = errno_error("create the bridge floe", Some("CONFIG_BRIDGE"), libc::EBUSY);
        assert!(matches!(busy, KernelError::Refused { .. }));
        let unknown = errno_error("delete the link x", None, libc::ENOENT);
        assert!(matches!(unknown, KernelError::Refused { .. }));
    }
}
