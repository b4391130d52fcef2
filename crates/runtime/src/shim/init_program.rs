//! The executable that a container's PID 1 runs once it has forked the task's program: a few hundred bytes, executed from a memfd.
//!
//! Images log to `/proc/1/fd/1`, so the task must be able to inspect PID 1. PID 1 therefore must not remain a fork of the shim: that would
//! expose the shim's memory and, as `/proc/1/exe`, the host's floe binary (compare CVE-2019-5736). The replacement has to run in any image,
//! so it is static and uses no C library. It is written in assembly so that floe stays one binary from one compilation. The equivalent C
//! is:
//!
//! ```text
//! prctl(PR_SET_NAME, argv[0]);
//! close(ready);
//! for (;;) {
//!     while ((pid = wait4(-1, &status, WNOHANG, NULL)) > 0)
//!         if (pid == program) { write(link, &status, 4); _exit(0); }
//!     signal = sigwaitinfo(&all, NULL);
//!     if (signal > 0 && signal != SIGCHLD) kill(program, signal);
//! }
//! ```

use std::convert::Infallible;
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::RawFd;

use nix::errno::Errno;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::SigSet;
use nix::unistd::{Pid, fexecve};

const NAME: &CStr = c"task-init";
/// The code is padded to this size. Three 32-bit parameters follow it, at label 9: `program`, `link` and `ready`.
const CODE_BYTES: usize = 256;
const ELF_HEADER_BYTES: u16 = 64;
const PROGRAM_HEADER_BYTES: u16 = 56;
const LOAD_ADDRESS: u64 = 0x40_0000;

#[cfg(target_arch = "x86_64")]
const MACHINE: u16 = libc::EM_X86_64;
#[cfg(target_arch = "aarch64")]
const MACHINE: u16 = libc::EM_AARCH64;

/// Assembles instructions into the read-only array `FLOE_INIT_CODE`. The assembler fails if they do not fit.
macro_rules! init_code {
    ($($line:literal,)*) => {
        std::arch::global_asm!(
            ".pushsection .rodata.floe_init, \"a\"",
            ".balign 4",
            ".globl FLOE_INIT_CODE",
            "FLOE_INIT_CODE:",
            $($line,)*
            ".org {size}",
            "9:",
            ".popsection",
            size = const CODE_BYTES,
            prctl = const libc::SYS_prctl,
            close = const libc::SYS_close,
            wait4 = const libc::SYS_wait4,
            sigwait = const libc::SYS_rt_sigtimedwait,
            kill = const libc::SYS_kill,
            write = const libc::SYS_write,
            exit = const libc::SYS_exit,
            PR_SET_NAME = const libc::PR_SET_NAME,
            WNOHANG = const libc::WNOHANG,
            SIGCHLD = const libc::SIGCHLD,
        );
    };
}

// The word at the top of the stack holds the wait status or the signal set.
#[cfg(target_arch = "x86_64")]
init_code! {
    "   lea rbx, [rip + 9f]",
    "   mov edi, {PR_SET_NAME}; mov rsi, [rsp + 8]; mov eax, {prctl}; syscall",
    "   mov edi, [rbx + 8]; mov eax, {close}; syscall",
    "2: mov edi, -1; mov rsi, rsp; mov edx, {WNOHANG}; xor r10d, r10d; mov eax, {wait4}; syscall",
    "   cmp eax, [rbx]; je 3f",
    "   test eax, eax; jg 2b",
    "   mov qword ptr [rsp], -1",
    "   mov rdi, rsp; xor esi, esi; xor edx, edx; mov r10d, 8; mov eax, {sigwait}; syscall",
    "   test eax, eax; jle 2b",
    "   cmp eax, {SIGCHLD}; je 2b",
    "   mov esi, eax; mov edi, [rbx]; mov eax, {kill}; syscall",
    "   jmp 2b",
    "3: mov edi, [rbx + 4]; mov rsi, rsp; mov edx, 4; mov eax, {write}; syscall",
    "   xor edi, edi; mov eax, {exit}; syscall",
}

#[cfg(target_arch = "aarch64")]
init_code! {
    "   adr x19, 9f; ldr w20, [x19]",
    "   mov x0, {PR_SET_NAME}; ldr x1, [sp, 8]; mov x8, {prctl}; svc 0",
    "   ldr w0, [x19, 8]; mov x8, {close}; svc 0",
    "2: mov x0, -1; mov x1, sp; mov x2, {WNOHANG}; mov x3, 0; mov x8, {wait4}; svc 0",
    "   cmp w0, w20; b.eq 3f",
    "   cmp w0, 0; b.gt 2b",
    "   mov x0, -1; str x0, [sp]",
    "   mov x0, sp; mov x1, 0; mov x2, 0; mov x3, 8; mov x8, {sigwait}; svc 0",
    "   cmp w0, 0; b.le 2b",
    "   cmp w0, {SIGCHLD}; b.eq 2b",
    "   mov w1, w0; mov w0, w20; mov x8, {kill}; svc 0",
    "   b 2b",
    "3: ldr w0, [x19, 4]; mov x1, sp; mov x2, 4; mov x8, {write}; svc 0",
    "   mov x0, 0; mov x8, {exit}; svc 0",
}

// SAFETY: `init_code!` defines the symbol as exactly this many read-only bytes.
unsafe extern "C" {
    safe static FLOE_INIT_CODE: [u8; CODE_BYTES];
}

/// Replaces this process with the init executable, which closes `ready` once it is running and writes the wait status of `program` to the
/// shim's socket `link`.
pub(super) fn exec(program: Pid, link: RawFd, ready: RawFd) -> io::Result<Infallible> {
    // Retry without MFD_EXEC for kernels before 6.3, which reject that flag and make every memfd executable.
    let flags = MFdFlags::MFD_CLOEXEC;
    let memory = memfd_create(NAME, flags | MFdFlags::from_bits_retain(libc::MFD_EXEC)).or_else(|_| memfd_create(NAME, flags))?;
    let mut file = File::from(memory);
    let parameters = [program.as_raw(), link, ready].map(i32::to_le_bytes);
    file.write_all(&elf(&[FLOE_INIT_CODE.as_slice(), parameters.as_flattened()].concat()))?;
    for fd in [link, ready] {
        // SAFETY: only clears the descriptor's close-on-exec flag.
        Errno::result(unsafe { libc::fcntl(fd, libc::F_SETFD, 0) })?;
    }
    SigSet::all().thread_block()?;
    fexecve::<_, _, &CStr>(&file, &[NAME], &[]).map_err(Into::into)
}

/// Wraps code in a static executable with a single segment (elf(5)).
fn elf(code: &[u8]) -> Vec<u8> {
    let headers = u64::from(ELF_HEADER_BYTES + PROGRAM_HEADER_BYTES);
    let size = headers + code.len() as u64;
    // e_ident: 64-bit, little-endian, version 1
    let mut file = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    file.extend([libc::ET_EXEC, MACHINE].map(u16::to_le_bytes).as_flattened());
    file.extend(libc::EV_CURRENT.to_le_bytes());
    // e_entry, e_phoff, e_shoff, e_flags
    file.extend([LOAD_ADDRESS + headers, ELF_HEADER_BYTES.into(), 0].map(u64::to_le_bytes).as_flattened());
    file.extend(0u32.to_le_bytes());
    // e_ehsize, e_phentsize, e_phnum, and no sections
    file.extend([ELF_HEADER_BYTES, PROGRAM_HEADER_BYTES, 1, 0, 0, 0].map(u16::to_le_bytes).as_flattened());
    file.extend([libc::PT_LOAD, libc::PF_R | libc::PF_X].map(u32::to_le_bytes).as_flattened());
    // p_offset, p_vaddr, p_paddr, p_filesz, p_memsz, p_align
    file.extend([0, LOAD_ADDRESS, LOAD_ADDRESS, size, size, 0x1_0000].map(u64::to_le_bytes).as_flattened());
    file.extend(code);
    file
}
