//! The 32-bit x86 system calls, each paired with the native call whose rule it gets. A call without an equivalent is denied.

/// `AUDIT_ARCH_I386`.
pub(crate) const ARCHITECTURE: u32 = 0x4000_0003;
/// The multiplexer for socket calls. Its first argument selects the operation, and the second points to the operation's arguments.
pub(crate) const SOCKETCALL: u32 = 102;
/// The operation of [`SOCKETCALL`] that creates a socket.
pub(crate) const SOCKETCALL_SOCKET: u32 = 1;
/// The operation of [`SOCKETCALL`] that binds a socket.
pub(crate) const SOCKETCALL_BIND: u32 = 2;
/// The number of `bind`.
pub(crate) const BIND: u32 = 361;
/// From this number on, calls have the same number on every architecture.
const FIRST_COMMON: u32 = 424;

#[cfg(target_arch = "x86_64")]
macro_rules! equivalents {
    ($($number:literal $native:ident),*) => { &[$(($number, libc::$native)),*] };
}

/// Variants with 32-bit IDs, 64-bit offsets or 64-bit times share one native call. `ipc` (117) multiplexes System V IPC, all of which is
/// allowed.
#[cfg(target_arch = "x86_64")]
const EQUIVALENTS: &[(u32, libc::c_long)] = equivalents! {
    0 SYS_restart_syscall, 1 SYS_exit, 2 SYS_fork, 3 SYS_read, 4 SYS_write, 5 SYS_open, 6 SYS_close, 7 SYS_wait4, 8 SYS_creat, 9 SYS_link,
    10 SYS_unlink, 11 SYS_execve, 12 SYS_chdir, 13 SYS_time, 14 SYS_mknod, 15 SYS_chmod, 16 SYS_lchown, 19 SYS_lseek, 20 SYS_getpid,
    21 SYS_mount, 22 SYS_umount2, 23 SYS_setuid, 24 SYS_getuid, 25 SYS_settimeofday, 26 SYS_ptrace, 27 SYS_alarm, 29 SYS_pause,
    30 SYS_utime, 33 SYS_access, 34 SYS_setpriority, 36 SYS_sync, 37 SYS_kill, 38 SYS_rename, 39 SYS_mkdir, 40 SYS_rmdir, 41 SYS_dup,
    42 SYS_pipe, 43 SYS_times, 45 SYS_brk, 46 SYS_setgid, 47 SYS_getgid, 48 SYS_rt_sigaction, 49 SYS_geteuid, 50 SYS_getegid, 51 SYS_acct,
    52 SYS_umount2, 54 SYS_ioctl, 55 SYS_fcntl, 57 SYS_setpgid, 60 SYS_umask, 61 SYS_chroot, 63 SYS_dup2, 64 SYS_getppid, 65 SYS_getpgrp,
    66 SYS_setsid, 67 SYS_rt_sigaction, 70 SYS_setreuid, 71 SYS_setregid, 72 SYS_rt_sigsuspend, 73 SYS_rt_sigpending, 74 SYS_sethostname,
    75 SYS_setrlimit, 76 SYS_getrlimit, 77 SYS_getrusage, 78 SYS_gettimeofday, 79 SYS_settimeofday, 80 SYS_getgroups, 81 SYS_setgroups,
    82 SYS_select, 83 SYS_symlink, 85 SYS_readlink, 88 SYS_reboot, 90 SYS_mmap, 91 SYS_munmap, 92 SYS_truncate, 93 SYS_ftruncate,
    94 SYS_fchmod, 95 SYS_fchown, 96 SYS_getpriority, 97 SYS_setpriority, 99 SYS_statfs, 100 SYS_fstatfs, 101 SYS_ioperm, 103 SYS_syslog,
    104 SYS_setitimer, 105 SYS_getitimer, 106 SYS_stat, 107 SYS_lstat, 108 SYS_fstat, 110 SYS_iopl, 111 SYS_vhangup, 114 SYS_wait4,
    116 SYS_sysinfo, 117 SYS_semget, 118 SYS_fsync, 119 SYS_rt_sigreturn, 120 SYS_clone, 121 SYS_setdomainname, 122 SYS_uname,
    123 SYS_modify_ldt, 124 SYS_adjtimex, 125 SYS_mprotect, 126 SYS_rt_sigprocmask, 128 SYS_init_module, 129 SYS_delete_module,
    131 SYS_quotactl, 132 SYS_getpgid, 133 SYS_fchdir, 136 SYS_personality, 138 SYS_setfsuid, 139 SYS_setfsgid, 140 SYS_lseek,
    141 SYS_getdents, 142 SYS_select, 143 SYS_flock, 144 SYS_msync, 145 SYS_readv, 146 SYS_writev, 147 SYS_getsid, 148 SYS_fdatasync,
    150 SYS_mlock, 151 SYS_munlock, 152 SYS_mlockall, 153 SYS_munlockall, 154 SYS_sched_setparam, 155 SYS_sched_getparam,
    156 SYS_sched_setscheduler, 157 SYS_sched_getscheduler, 158 SYS_sched_yield, 159 SYS_sched_get_priority_max,
    160 SYS_sched_get_priority_min, 161 SYS_sched_rr_get_interval, 162 SYS_nanosleep, 163 SYS_mremap, 164 SYS_setresuid,
    165 SYS_getresuid, 168 SYS_poll, 170 SYS_setresgid, 171 SYS_getresgid, 172 SYS_prctl, 173 SYS_rt_sigreturn, 174 SYS_rt_sigaction,
    175 SYS_rt_sigprocmask, 176 SYS_rt_sigpending, 177 SYS_rt_sigtimedwait, 178 SYS_rt_sigqueueinfo, 179 SYS_rt_sigsuspend,
    180 SYS_pread64, 181 SYS_pwrite64, 182 SYS_chown, 183 SYS_getcwd, 184 SYS_capget, 185 SYS_capset, 186 SYS_sigaltstack,
    187 SYS_sendfile, 190 SYS_vfork, 191 SYS_getrlimit, 192 SYS_mmap, 193 SYS_truncate, 194 SYS_ftruncate, 195 SYS_stat, 196 SYS_lstat,
    197 SYS_fstat, 198 SYS_lchown, 199 SYS_getuid, 200 SYS_getgid, 201 SYS_geteuid, 202 SYS_getegid, 203 SYS_setreuid, 204 SYS_setregid,
    205 SYS_getgroups, 206 SYS_setgroups, 207 SYS_fchown, 208 SYS_setresuid, 209 SYS_getresuid, 210 SYS_setresgid, 211 SYS_getresgid,
    212 SYS_chown, 213 SYS_setuid, 214 SYS_setgid, 215 SYS_setfsuid, 216 SYS_setfsgid, 217 SYS_pivot_root, 218 SYS_mincore,
    219 SYS_madvise, 220 SYS_getdents64, 221 SYS_fcntl, 224 SYS_gettid, 225 SYS_readahead, 226 SYS_setxattr, 227 SYS_lsetxattr,
    228 SYS_fsetxattr, 229 SYS_getxattr, 230 SYS_lgetxattr, 231 SYS_fgetxattr, 232 SYS_listxattr, 233 SYS_llistxattr, 234 SYS_flistxattr,
    235 SYS_removexattr, 236 SYS_lremovexattr, 237 SYS_fremovexattr, 238 SYS_tkill, 239 SYS_sendfile, 240 SYS_futex,
    241 SYS_sched_setaffinity, 242 SYS_sched_getaffinity, 243 SYS_set_thread_area, 244 SYS_get_thread_area, 245 SYS_io_setup,
    246 SYS_io_destroy, 247 SYS_io_getevents, 248 SYS_io_submit, 249 SYS_io_cancel, 250 SYS_fadvise64, 252 SYS_exit_group,
    254 SYS_epoll_create, 255 SYS_epoll_ctl, 256 SYS_epoll_wait, 257 SYS_remap_file_pages, 258 SYS_set_tid_address, 259 SYS_timer_create,
    260 SYS_timer_settime, 261 SYS_timer_gettime, 262 SYS_timer_getoverrun, 263 SYS_timer_delete, 264 SYS_clock_settime,
    265 SYS_clock_gettime, 266 SYS_clock_getres, 267 SYS_clock_nanosleep, 268 SYS_statfs, 269 SYS_fstatfs, 270 SYS_tgkill, 271 SYS_utimes,
    272 SYS_fadvise64, 274 SYS_mbind, 275 SYS_get_mempolicy, 276 SYS_set_mempolicy, 277 SYS_mq_open, 278 SYS_mq_unlink,
    279 SYS_mq_timedsend, 280 SYS_mq_timedreceive, 281 SYS_mq_notify, 282 SYS_mq_getsetattr, 284 SYS_waitid, 289 SYS_ioprio_set,
    290 SYS_ioprio_get, 291 SYS_inotify_init, 292 SYS_inotify_add_watch, 293 SYS_inotify_rm_watch, 295 SYS_openat, 296 SYS_mkdirat,
    297 SYS_mknodat, 298 SYS_fchownat, 299 SYS_futimesat, 300 SYS_newfstatat, 301 SYS_unlinkat, 302 SYS_renameat, 303 SYS_linkat,
    304 SYS_symlinkat, 305 SYS_readlinkat, 306 SYS_fchmodat, 307 SYS_faccessat, 308 SYS_pselect6, 309 SYS_ppoll, 310 SYS_unshare,
    311 SYS_set_robust_list, 312 SYS_get_robust_list, 313 SYS_splice, 314 SYS_sync_file_range, 315 SYS_tee, 316 SYS_vmsplice,
    318 SYS_getcpu, 319 SYS_epoll_pwait, 320 SYS_utimensat, 321 SYS_signalfd, 322 SYS_timerfd_create, 323 SYS_eventfd, 324 SYS_fallocate,
    325 SYS_timerfd_settime, 326 SYS_timerfd_gettime, 327 SYS_signalfd4, 328 SYS_eventfd2, 329 SYS_epoll_create1, 330 SYS_dup3,
    331 SYS_pipe2, 332 SYS_inotify_init1, 333 SYS_preadv, 334 SYS_pwritev, 335 SYS_rt_tgsigqueueinfo, 336 SYS_perf_event_open,
    337 SYS_recvmmsg, 338 SYS_fanotify_init, 339 SYS_fanotify_mark, 340 SYS_prlimit64, 341 SYS_name_to_handle_at,
    342 SYS_open_by_handle_at, 343 SYS_clock_adjtime, 344 SYS_syncfs, 345 SYS_sendmmsg, 346 SYS_setns, 347 SYS_process_vm_readv,
    348 SYS_process_vm_writev, 349 SYS_kcmp, 350 SYS_finit_module, 351 SYS_sched_setattr, 352 SYS_sched_getattr, 353 SYS_renameat2,
    354 SYS_seccomp, 355 SYS_getrandom, 356 SYS_memfd_create, 357 SYS_bpf, 358 SYS_execveat, 359 SYS_socket, 360 SYS_socketpair,
    361 SYS_bind, 362 SYS_connect, 363 SYS_listen, 364 SYS_accept4, 365 SYS_getsockopt, 366 SYS_setsockopt, 367 SYS_getsockname,
    368 SYS_getpeername, 369 SYS_sendto, 370 SYS_sendmsg, 371 SYS_recvfrom, 372 SYS_recvmsg, 373 SYS_shutdown, 375 SYS_membarrier,
    376 SYS_mlock2, 377 SYS_copy_file_range, 378 SYS_preadv2, 379 SYS_pwritev2, 380 SYS_pkey_mprotect, 381 SYS_pkey_alloc,
    382 SYS_pkey_free, 383 SYS_statx, 384 SYS_arch_prctl, 386 SYS_rseq, 393 SYS_semget, 394 SYS_semctl, 395 SYS_shmget, 396 SYS_shmctl,
    397 SYS_shmat, 398 SYS_shmdt, 399 SYS_msgget, 400 SYS_msgsnd, 401 SYS_msgrcv, 402 SYS_msgctl, 403 SYS_clock_gettime,
    404 SYS_clock_settime, 405 SYS_clock_adjtime, 406 SYS_clock_getres, 407 SYS_clock_nanosleep, 408 SYS_timer_gettime,
    409 SYS_timer_settime, 410 SYS_timerfd_gettime, 411 SYS_timerfd_settime, 412 SYS_utimensat, 413 SYS_pselect6, 414 SYS_ppoll,
    417 SYS_recvmmsg, 418 SYS_mq_timedsend, 419 SYS_mq_timedreceive, 420 SYS_semtimedop, 421 SYS_rt_sigtimedwait, 422 SYS_futex,
    423 SYS_sched_rr_get_interval
};
#[cfg(not(target_arch = "x86_64"))]
const EQUIVALENTS: &[(u32, libc::c_long)] = &[];

/// The 32-bit numbers of a native call.
pub(super) fn numbers(native: libc::c_long) -> Vec<u32> {
    match u32::try_from(native) {
        Ok(common @ FIRST_COMMON..) => vec![common],
        _ => EQUIVALENTS.iter().filter(|(_, call)| *call == native).map(|(number, _)| *number).collect(),
    }
}
