/* Preloaded into an agent: its wall clock is an hour ahead while the file $CLOCK_AHEAD exists. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time), saved = errno;
    const char *flag = clock == CLOCK_REALTIME ? getenv("CLOCK_AHEAD") : NULL;
    if (result == 0 && flag != NULL && access(flag, F_OK) == 0) {
        time->tv_sec += 3600;
    }
    errno = saved;
    return result;
}
