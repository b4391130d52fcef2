//! Builds the seccomp BPF filter for `exec` tasks. System calls that are not on the allowlist fail with EPERM.
//!
//! The filter is compiled here because libseccomp takes several milliseconds per container and needs a C library, and because libcontainer
//! 0.7 swaps the mask and the value of a masked comparison, which leaves `clone` unrestricted. The kernel caches which calls a filter
//! always allows, so the order of the list has no runtime cost.
//!
//! Programs for a foreign architecture are killed by SIGSYS, because their system call numbers differ. If the node allows 32-bit x86
//! programs, their calls get the rules of the equivalent native calls.

pub(crate) mod i386;
mod notifier;
mod profile;

use nix::errno::Errno;

use crate::TaskSpec;

/// The socket families that no task may use. vsock reaches the hypervisor regardless of the network namespace. `AF_ALG` has let processes
/// modify the page cache of read-only files (CVE-2026-31431), and `exec` tasks can read the host's executables.
pub(crate) const DENIED_FAMILIES: [u32; 2] = [libc::AF_VSOCK.unsigned_abs(), libc::AF_ALG.unsigned_abs()];
/// `SECCOMP_FILTER_FLAG_NEW_LISTENER`.
const NEW_LISTENER: u32 = 1 << 3;

/// `clone` flags that create a namespace.
const NAMESPACE_FLAGS: u32 = (libc::CLONE_NEWNS
    | libc::CLONE_NEWCGROUP
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET)
    .unsigned_abs();
/// Allowed `personality` arguments: default, 32-bit, `UNAME26`, no address randomisation, 32-bit with `UNAME26`, and the query value.
const PERSONALITIES: &[u32] = &[0x0, 0x8, 0x2_0000, 0x4_0000, 0x2_0008, 0xffff_ffff];

#[cfg(target_arch = "x86_64")]
const ARCHITECTURE: u32 = 0xc000_003e;
#[cfg(target_arch = "aarch64")]
const ARCHITECTURE: u32 = 0xc000_00b7;

/// Offsets in `seccomp_data`: the call number, the architecture, and the low halves of the first two arguments.
const OFFSET_NUMBER: u32 = 0;
const OFFSET_ARCHITECTURE: u32 = 4;
const OFFSET_FIRST_ARGUMENT: u32 = 16;
const OFFSET_SECOND_ARGUMENT: u32 = 24;

const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;
const KILL: u32 = libc::SECCOMP_RET_KILL_PROCESS;
const NOT_PERMITTED: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM.unsigned_abs();
const BUSY: u32 = libc::SECCOMP_RET_ERRNO | libc::EBUSY.unsigned_abs();
const NOT_IMPLEMENTED: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.unsigned_abs();

/// A filter, ready to be loaded.
#[derive(Debug, Clone)]
pub(crate) struct Filter {
    program: Vec<libc::sock_filter>,
}

/// How a filter treats 32-bit x86 programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compat {
    Killed,
    /// They cannot create sockets through `socketcall`, whose address family is in memory, where a filter cannot read it.
    Filtered,
    /// As `Filtered`, but the shim creates those sockets.
    Brokered,
}

impl Filter {
    /// The filter of a container, if it has one.
    pub(crate) fn of(spec: &TaskSpec) -> Option<Self> {
        Self::for_task(spec, Compat::Filtered)
    }

    /// Like [`Self::of`], for a process that has loaded the task's [`Self::notifier`]. Any other process could create every kind of socket.
    pub(crate) fn with_notifier(spec: &TaskSpec) -> Option<Self> {
        Self::for_task(spec, Compat::Brokered)
    }

    fn for_task(spec: &TaskSpec, compat: Compat) -> Option<Self> {
        spec.is_filtered().then(|| Self::build(&spec.capabilities, if spec.runs_32_bit() { compat } else { Compat::Killed }))
    }

    /// The filter of a process with these capabilities.
    pub(crate) fn new(capabilities: &[String]) -> Self {
        Self::build(capabilities, Compat::Killed)
    }

    fn build(capabilities: &[String], compat: Compat) -> Self {
        let mut builder = Builder::default();
        builder.load(OFFSET_ARCHITECTURE);
        let mut native = Builder::default();
        native.load(OFFSET_NUMBER);
        native.allowlist(|call| vec![number(call)], capabilities, compat);
        builder.if_architecture(ARCHITECTURE, native);
        if compat != Compat::Killed {
            let mut foreign = Builder::default();
            foreign.load(OFFSET_NUMBER);
            let socket = if compat == Compat::Brokered { ALLOW } else { NOT_PERMITTED };
            foreign.if_equal(i386::SOCKETCALL, &[(Condition::Equal(i386::SOCKETCALL_SOCKET), socket), (Condition::Always, ALLOW)]);
            foreign.allowlist(i386::numbers, capabilities, compat);
            builder.if_architecture(i386::ARCHITECTURE, foreign);
        }
        builder.ret(KILL);
        Self { program: builder.program }
    }

    /// Irreversibly applies the filter to this process and its future children. Requires `no_new_privs` or `CAP_SYS_ADMIN`.
    pub(crate) fn load(&self) -> nix::Result<()> {
        self.load_with_flags(0).map(drop)
    }

    fn load_with_flags(&self, flags: libc::c_ulong) -> nix::Result<libc::c_long> {
        let program = libc::sock_fprog {
            len: u16::try_from(self.program.len()).map_err(|_| Errno::E2BIG)?,
            filter: self.program.as_ptr().cast_mut(),
        };
        // SAFETY: the kernel copies the program during the call and does not write to it.
        Errno::result(unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) })
    }
}

/// Converts a system call number for the filter. The constants are small and non-negative.
fn number(call: libc::c_long) -> u32 {
    u32::try_from(call).unwrap_or(u32::MAX)
}

/// Merges consecutive numbers into ranges, to keep the program short.
fn ranges(mut calls: Vec<u32>) -> Vec<(u32, u32)> {
    calls.sort_unstable();
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for call in calls {
        match ranges.last_mut() {
            Some((_, high)) if *high + 1 == call => *high = call,
            _ => ranges.push((call, call)),
        }
    }
    ranges
}

/// A condition on one argument of a call.
#[derive(Debug, Clone, Copy)]
enum Condition {
    Always,
    Equal(u32),
    AnyBit(u32),
}

/// Emits BPF instructions. Every conditional jump skips at most one block that ends in a return, so jump offsets never overflow.
#[derive(Debug, Default)]
struct Builder {
    program: Vec<libc::sock_filter>,
}

impl Builder {
    fn push(&mut self, code: u32, k: u32, jt: u8, jf: u8) {
        let code = u16::try_from(code).expect("invariant: instruction codes are below 256");
        self.program.push(libc::sock_filter { code, jt, jf, k });
    }

    fn load(&mut self, offset: u32) {
        self.push(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0);
    }

    fn ret(&mut self, verdict: u32) {
        self.push(libc::BPF_RET | libc::BPF_K, verdict, 0, 0);
    }

    fn compare(&mut self, operation: u32, k: u32, jt: u8, jf: u8) {
        self.push(libc::BPF_JMP | operation | libc::BPF_K, k, jt, jf);
    }

    /// Emits `block` for the calls of one architecture, which must be loaded. Every path through the block must return.
    fn if_architecture(&mut self, architecture: u32, mut block: Self) {
        self.compare(libc::BPF_JEQ, architecture, 1, 0);
        let length = u32::try_from(block.program.len()).expect("invariant: a filter has a few hundred instructions");
        self.compare(libc::BPF_JA, length, 0, 0);
        self.program.append(&mut block.program);
    }

    /// Emits the rules for all calls of one architecture, in which `numbers` gives the numbers of a native call. The call number must be
    /// loaded.
    fn allowlist(&mut self, numbers: fn(libc::c_long) -> Vec<u32>, capabilities: &[String], compat: Compat) {
        self.if_greater(number(profile::NEWEST_KNOWN), NOT_IMPLEMENTED);
        if compat == Compat::Brokered {
            // A task's own listener would take precedence over the shim's. The kernel refuses it in the same way, but only while the shim
            // lives.
            let rules = [(Condition::AnyBit(NEW_LISTENER), BUSY), (Condition::Always, ALLOW)];
            numbers(libc::SYS_seccomp).into_iter().for_each(|call| self.if_equal_at(call, OFFSET_SECOND_ARGUMENT, &rules));
        }
        let mut add = |call, rules: &[(Condition, u32)]| numbers(call).into_iter().for_each(|call| self.if_equal(call, rules));
        for call in capabilities.iter().flat_map(|name| profile::allowed_by(name)) {
            add(*call, &[(Condition::Always, ALLOW)]);
        }
        // Fail clone3 with ENOSYS, because a filter cannot inspect its argument struct. C libraries then fall back to clone.
        add(libc::SYS_clone3, &[(Condition::Always, NOT_IMPLEMENTED)]);
        add(libc::SYS_clone, &[(Condition::AnyBit(NAMESPACE_FLAGS), NOT_PERMITTED), (Condition::Always, ALLOW)]);
        let [vsock, crypto] = DENIED_FAMILIES.map(|family| (Condition::Equal(family), NOT_PERMITTED));
        add(libc::SYS_socket, &[vsock, crypto, (Condition::Always, ALLOW)]);
        let mut personalities: Vec<(Condition, u32)> = PERSONALITIES.iter().map(|value| (Condition::Equal(*value), ALLOW)).collect();
        personalities.push((Condition::Always, NOT_PERMITTED));
        add(libc::SYS_personality, &personalities);
        for (low, high) in ranges(profile::allowed().into_iter().flat_map(numbers).collect()) {
            self.if_less(low, NOT_PERMITTED);
            self.unless_greater(high, ALLOW);
        }
        self.ret(NOT_PERMITTED);
    }

    fn if_greater(&mut self, k: u32, verdict: u32) {
        self.compare(libc::BPF_JGT, k, 0, 1);
        self.ret(verdict);
    }

    fn unless_greater(&mut self, k: u32, verdict: u32) {
        self.compare(libc::BPF_JGT, k, 1, 0);
        self.ret(verdict);
    }

    fn if_less(&mut self, k: u32, verdict: u32) {
        self.compare(libc::BPF_JGE, k, 1, 0);
        self.ret(verdict);
    }

    /// Emits the rules for one system call; the first condition that its first argument matches decides. The last condition must be
    /// `Always`, because the call number is no longer loaded afterwards.
    fn if_equal(&mut self, call: u32, rules: &[(Condition, u32)]) {
        self.if_equal_at(call, OFFSET_FIRST_ARGUMENT, rules);
    }

    /// Like [`Self::if_equal`], for the argument at `offset`.
    fn if_equal_at(&mut self, call: u32, offset: u32, rules: &[(Condition, u32)]) {
        let mut block = Self::default();
        block.load(offset);
        for (condition, verdict) in rules {
            match *condition {
                Condition::Always => {}
                Condition::Equal(value) => block.compare(libc::BPF_JEQ, value, 0, 1),
                Condition::AnyBit(bits) => block.compare(libc::BPF_JSET, bits, 0, 1),
            }
            block.ret(*verdict);
        }
        let length = u8::try_from(block.program.len()).expect("invariant: a call has a handful of tests");
        self.compare(libc::BPF_JEQ, call, 0, length);
        self.program.append(&mut block.program);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;

    fn verdict(architecture: u32, call: u32, argument: u32) -> u32 {
        evaluate(&Filter::new(&[]), architecture, call, argument)
    }

    /// Evaluates a filter as the kernel would, by interpreting the few instructions that it uses. All arguments have the same value.
    pub(super) fn evaluate(filter: &Filter, architecture: u32, call: u32, argument: u32) -> u32 {
        let program = &filter.program;
        let (mut pc, mut value) = (0usize, 0u32);
        loop {
            let instruction = program[pc];
            let (code, k) = (u32::from(instruction.code), instruction.k);
            pc += 1;
            if code == libc::BPF_JMP | libc::BPF_JA {
                pc += usize::try_from(k).unwrap();
                continue;
            }
            let mut jump = |holds: bool| pc += usize::from(if holds { instruction.jt } else { instruction.jf });
            match code & 0x07 {
                libc::BPF_LD => {
                    value = match k {
                        OFFSET_NUMBER => call,
                        OFFSET_ARCHITECTURE => architecture,
                        OFFSET_FIRST_ARGUMENT | OFFSET_SECOND_ARGUMENT => argument,
                        other => panic!("load from {other}"),
                    }
                }
                libc::BPF_JMP => match code & 0xf0 {
                    libc::BPF_JEQ => jump(value == k),
                    libc::BPF_JGT => jump(value > k),
                    libc::BPF_JGE => jump(value >= k),
                    libc::BPF_JSET => jump(value & k != 0),
                    other => panic!("jump {other}"),
                },
                libc::BPF_RET => return k,
                other => panic!("instruction {other}"),
            }
        }
    }

    fn native_verdict(call: libc::c_long, argument: u32) -> u32 {
        verdict(ARCHITECTURE, number(call), argument)
    }

    #[test]
    fn every_call_follows_the_allowlist() {
        let special = [libc::SYS_clone, libc::SYS_clone3, libc::SYS_socket, libc::SYS_personality];
        let allowed = profile::allowed();
        for call in (0..=profile::NEWEST_KNOWN).filter(|call| !special.contains(call)) {
            let expected = if allowed.contains(&call) { ALLOW } else { NOT_PERMITTED };
            assert_eq!(native_verdict(call, 0), expected, "call {call}");
        }
    }

    #[test]
    fn unknown_calls_return_enosys() {
        assert_eq!(native_verdict(profile::NEWEST_KNOWN + 1, 0), NOT_IMPLEMENTED);
        assert_eq!(native_verdict(libc::SYS_clone3, 0), NOT_IMPLEMENTED);
        // The x32 calls of x86_64.
        assert_eq!(verdict(ARCHITECTURE, 0x4000_0000, 0), NOT_IMPLEMENTED);
    }

    #[test]
    fn foreign_architectures_are_killed() {
        assert_eq!(verdict(0x4000_0003, 1, 0), KILL);
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn every_32_bit_call_gets_the_verdict_of_its_native_call() {
        for capabilities in [Vec::new(), vec!["SYS_ADMIN".to_owned(), "SYS_PTRACE".to_owned()]] {
            let filter = Filter::build(&capabilities, Compat::Filtered);
            for call in (0..=profile::NEWEST_KNOWN + 1).map(number).filter(|call| *call != i386::SOCKETCALL) {
                let native = (0..=profile::NEWEST_KNOWN + 1).find(|native| i386::numbers(*native).contains(&call));
                for argument in [0, NAMESPACE_FLAGS, DENIED_FAMILIES[0], DENIED_FAMILIES[1]] {
                    let expected = native.map_or(NOT_PERMITTED, |native| evaluate(&filter, ARCHITECTURE, number(native), argument));
                    assert_eq!(evaluate(&filter, i386::ARCHITECTURE, call, argument), expected, "call {call}");
                }
            }
        }
        // mount, umount, ptrace, vm86, keyctl, unshare, setns, bpf and userfaultfd
        let filter = Filter::build(&[], Compat::Brokered);
        for call in [21, 22, 26, 166, 288, 310, 346, 357, 374] {
            assert_eq!(evaluate(&filter, i386::ARCHITECTURE, call, 0), NOT_PERMITTED, "call {call}");
        }
    }

    #[test]
    fn socketcall_creates_sockets_only_through_the_shim() {
        let (alone, brokered) = (Filter::build(&[], Compat::Filtered), Filter::build(&[], Compat::Brokered));
        let socketcall = |filter, operation| evaluate(filter, i386::ARCHITECTURE, i386::SOCKETCALL, operation);
        assert_eq!([socketcall(&alone, i386::SOCKETCALL_SOCKET), socketcall(&alone, i386::SOCKETCALL_BIND)], [NOT_PERMITTED, ALLOW]);
        assert_eq!(socketcall(&brokered, i386::SOCKETCALL_SOCKET), ALLOW);
        assert_eq!([NEW_LISTENER, 0].map(|flags| evaluate(&brokered, ARCHITECTURE, number(libc::SYS_seccomp), flags)), [BUSY, ALLOW]);
        assert_eq!(evaluate(&brokered, 0x4000_0028, 1, 0), KILL, "32-bit ARM");
    }

    #[test]
    fn clone_makes_threads_and_processes_but_no_namespaces() {
        assert_eq!(native_verdict(libc::SYS_clone, libc::SIGCHLD.unsigned_abs()), ALLOW);
        let thread = (libc::CLONE_VM | libc::CLONE_FS | libc::CLONE_FILES | libc::CLONE_SIGHAND | libc::CLONE_THREAD).unsigned_abs();
        assert_eq!(native_verdict(libc::SYS_clone, thread), ALLOW);
        for bit in (0..32).map(|bit| 1u32 << bit).filter(|bit| NAMESPACE_FLAGS & bit != 0) {
            assert_eq!(native_verdict(libc::SYS_clone, thread | bit), NOT_PERMITTED);
        }
        assert_eq!(NAMESPACE_FLAGS.count_ones(), 7);
    }

    #[test]
    fn sockets_and_personalities() {
        assert_eq!(native_verdict(libc::SYS_socket, libc::AF_INET.unsigned_abs()), ALLOW);
        assert_eq!(native_verdict(libc::SYS_socket, libc::AF_VSOCK.unsigned_abs()), NOT_PERMITTED);
        assert_eq!(native_verdict(libc::SYS_socket, libc::AF_ALG.unsigned_abs()), NOT_PERMITTED);
        assert_eq!(native_verdict(libc::SYS_personality, 0xffff_ffff), ALLOW);
        assert_eq!(native_verdict(libc::SYS_personality, 0x40_0000), NOT_PERMITTED);
    }

    #[test]
    fn the_program_is_short_enough_for_the_kernel() {
        let length = Filter::build(&[], Compat::Brokered).program.len();
        assert!(length < 4096 && length > 100, "{length} instructions");
    }
}
