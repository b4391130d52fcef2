// Moves the wall clock and the monotonic clocks of a program forward together, by the steps that clock.py writes to CLOCK_FILE.
// libfaketime does not translate the absolute futex deadlines of Rust's standard library, or the times that statx reports.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define DAY 86400
#define LOAD_NEXT(name)           \
    static __typeof__(name) *next; \
    if (!next) next = dlsym(RTLD_NEXT, #name)

// The number of days, and then the real time in nanoseconds at which each began.
static const volatile int64_t *steps;

__attribute__((constructor)) static void map_steps(void) {
    int file = open(CLOCK_FILE, O_RDONLY | O_CLOEXEC);
    steps = mmap(NULL, lseek(file, 0, SEEK_END), PROT_READ, MAP_SHARED, file, 0);
    if (steps == MAP_FAILED) abort();
    close(file);
}

static int64_t days(void) { return steps ? steps[0] : 0; }

static struct timespec real_deadline(struct timespec deadline) {
    deadline.tv_sec -= days() * DAY;
    return deadline.tv_sec < 0 ? (struct timespec){0} : deadline;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    LOAD_NEXT(clock_gettime);
    int result = next(clock, time);
    if (result == 0 && clock >= 0 && clock != CLOCK_PROCESS_CPUTIME_ID && clock != CLOCK_THREAD_CPUTIME_ID) time->tv_sec += days() * DAY;
    return result;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    LOAD_NEXT(clock_nanosleep);
    struct timespec real = flags & TIMER_ABSTIME ? real_deadline(*time) : *time;
    return next(clock, flags, &real, left);
}

long syscall(long number, ...) {
    LOAD_NEXT(syscall);
    long args[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && ((int)args[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && args[3]) {
        deadline = real_deadline(*(struct timespec *)args[3]);
        args[3] = (long)&deadline;
    }
    return next(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

// A file gets the day on which it was written. A time after its last change was set by the program, and so is simulated already.
int statx(int directory, const char *path, int flags, unsigned mask, struct statx *file) {
    int result = syscall(SYS_statx, directory, path, flags, mask, file);
    if (result != 0 || file->stx_mtime.tv_sec > file->stx_ctime.tv_sec + 1) return result;
    int64_t day = days(), written = file->stx_mtime.tv_sec * 1000000000 + file->stx_mtime.tv_nsec;
    while (day > 0 && steps[day] > written) day--;
    file->stx_mtime.tv_sec += day * DAY;
    return 0;
}
