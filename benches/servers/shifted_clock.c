// A preloaded library that moves the time of day by CLOCK_SHIFT_NS, which is at least zero. The other clocks stay.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>

static int (*real_clock)(clockid_t, struct timespec *);
static long shift;

__attribute__((constructor)) static void prepare(void) {
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    shift = atol(getenv("CLOCK_SHIFT_NS"));
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    // Another library's constructor may come first.
    if (!real_clock) prepare();
    int result = real_clock(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) {
        long nanoseconds = time->tv_nsec + shift;
        time->tv_sec += nanoseconds / 1000000000;
        time->tv_nsec = nanoseconds % 1000000000;
    }
    return result;
}
