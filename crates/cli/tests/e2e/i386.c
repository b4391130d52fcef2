/* A 32-bit x86 program without a C library. It exits with the number of the first check that fails.
 * Its task runs as user 101 in the node's network, and its group declares port 81. */

enum { EXIT = 1, MOUNT = 21, PTRACE = 26, FCNTL = 55, SOCKETCALL = 102, CLONE = 120, FSTAT64 = 197, UNSHARE = 310, SOCKET = 359, BIND = 361 };
enum { EPERM = 1, EACCES = 13, EFAULT = 14 };
enum { AF_INET = 2, AF_ALG = 38, AF_VSOCK = 40, STREAM = 1, RAW = 3, SEQPACKET = 5, CLOEXEC = 02000000, NEWUSER = 0x10000000 };

static long call(long number, long a, long b, long c) {
    long result;
    __asm__ volatile("int $0x80" : "=a"(result) : "a"(number), "b"(a), "c"(b), "d"(c) : "memory");
    return result;
}

static long multiplexed(long operation, long a, long b, long c) {
    long arguments[3] = {a, b, c};
    return call(SOCKETCALL, operation, (long)arguments, 0);
}

static void check(int number, int holds) {
    if (!holds) call(EXIT, number, 0, 0);
}

void _start(void) {
    static unsigned char declared[16] = {AF_INET, 0, 0, 81, 127, 0, 0, 1}, also[16] = {AF_INET, 0, 0, 81, 127, 0, 0, 2};
    static unsigned char other[16] = {AF_INET, 0, 0, 82, 127, 0, 0, 1};
    static unsigned long status[24];
    long fd = multiplexed(1, AF_INET, STREAM | CLOEXEC, 0);
    check(1, fd >= 0 && call(FCNTL, fd, 1, 0) == 1);
    /* The socket belongs to the task's user, not to the shim's. */
    check(2, call(FSTAT64, fd, (long)status, 0) == 0 && status[6] == 101);
    check(3, multiplexed(2, fd, (long)other, 16) == -EACCES);
    check(4, multiplexed(2, fd, (long)declared, 16) == 0);
    check(5, call(BIND, call(SOCKET, AF_INET, STREAM, 0), (long)also, 16) == 0);
    check(6, multiplexed(1, AF_ALG, SEQPACKET, 0) == -EPERM && multiplexed(1, AF_VSOCK, STREAM, 0) == -EPERM);
    check(7, call(SOCKET, AF_ALG, SEQPACKET, 0) == -EPERM && call(SOCKET, AF_VSOCK, STREAM, 0) == -EPERM);
    check(8, multiplexed(1, AF_INET, RAW, 1) == -EPERM);
    check(9, call(SOCKETCALL, 1, 0, 0) == -EFAULT);
    check(10, call(UNSHARE, NEWUSER, 0, 0) == -EPERM && call(CLONE, NEWUSER, 0, 0) == -EPERM);
    check(11, call(PTRACE, 0, 0, 0) == -EPERM && call(MOUNT, 0, 0, 0) == -EPERM);
    call(EXIT, 0, 0, 0);
}
