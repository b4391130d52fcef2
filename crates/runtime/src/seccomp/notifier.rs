//! The second filter of a task, which passes some calls to the shim; see `shim::broker`.

use std::os::fd::{FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;

use super::{ALLOW, ARCHITECTURE, Builder, Condition, Filter, OFFSET_ARCHITECTURE, OFFSET_NUMBER, i386, number};
use crate::TaskSpec;

const NOTIFY: u32 = libc::SECCOMP_RET_USER_NOTIF;

impl Filter {
    /// The filter that passes calls to the shim; `None` if the task needs none.
    pub(crate) fn notifier(spec: &TaskSpec) -> Option<Self> {
        let (binds, sockets) = (spec.brokers_binds(), spec.is_filtered() && spec.runs_32_bit());
        let verdict = |is_passed: bool| if is_passed { NOTIFY } else { ALLOW };
        (binds || sockets).then(|| Self::notifier_with(verdict(binds), verdict(sockets)))
    }

    /// It checks the architecture itself, because a task may have no other filter, and the same number is another call elsewhere.
    fn notifier_with(bind: u32, socket: u32) -> Self {
        let [mut builder, mut native, mut foreign] = [OFFSET_ARCHITECTURE, OFFSET_NUMBER, OFFSET_NUMBER].map(|offset| {
            let mut builder = Builder::default();
            builder.load(offset);
            builder
        });
        native.if_equal(number(libc::SYS_bind), &[(Condition::Always, bind)]);
        foreign.if_equal(i386::BIND, &[(Condition::Always, bind)]);
        let operations = [
            (Condition::Equal(i386::SOCKETCALL_BIND), bind),
            (Condition::Equal(i386::SOCKETCALL_SOCKET), socket),
            (Condition::Always, ALLOW),
        ];
        foreign.if_equal(i386::SOCKETCALL, &operations);
        for (architecture, mut block) in [(ARCHITECTURE, native), (i386::ARCHITECTURE, foreign)] {
            block.ret(ALLOW);
            builder.if_architecture(architecture, block);
        }
        builder.ret(ALLOW);
        Self { program: builder.program }
    }

    /// Like [`Self::load`], and returns the descriptor that receives the calls.
    pub(crate) fn load_with_listener(&self) -> nix::Result<OwnedFd> {
        let load = |flag| self.load_with_flags(libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | flag);
        // Try WAIT_KILLABLE_RECV (Linux 5.19) first: it keeps a signal from restarting a call that the shim has already performed.
        let listener = load(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV).or_else(|_| load(0))?;
        let listener = RawFd::try_from(listener).map_err(|_| Errno::EMFILE)?;
        // SAFETY: the descriptor is new, and nothing else owns it.
        Ok(unsafe { OwnedFd::from_raw_fd(listener) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seccomp::tests::evaluate;

    #[test]
    fn call_numbers_are_read_by_architecture() {
        let (filter, native_bind) = (Filter::notifier_with(NOTIFY, ALLOW), number(libc::SYS_bind));
        for (architecture, call, argument, expected) in [
            (ARCHITECTURE, native_bind, 0, NOTIFY),
            (ARCHITECTURE, i386::SOCKETCALL, i386::SOCKETCALL_BIND, ALLOW),
            (i386::ARCHITECTURE, native_bind, 0, ALLOW),
            (i386::ARCHITECTURE, i386::BIND, 0, NOTIFY),
            (i386::ARCHITECTURE, i386::SOCKETCALL, i386::SOCKETCALL_BIND, NOTIFY),
            (i386::ARCHITECTURE, i386::SOCKETCALL, i386::SOCKETCALL_SOCKET, ALLOW),
            (0x4000_0028, native_bind, 0, ALLOW),
        ] {
            assert_eq!(evaluate(&filter, architecture, call, argument), expected, "{architecture:x} {call} {argument}");
        }
        assert_eq!(evaluate(&Filter::notifier_with(ALLOW, NOTIFY), i386::ARCHITECTURE, i386::SOCKETCALL, i386::SOCKETCALL_SOCKET), NOTIFY);
    }
}
