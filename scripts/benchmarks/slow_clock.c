// Makes the timers of a dynamically linked Rust program run SLOWDOWN times slower; delays_run.py preloads it.
//
// It covers the calls through which std and tokio measure time and wait. The wall clock stays, for certificates.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_SECOND 1000000000L

// The definition that this library hides. It is looked up at the first call, which can precede any constructor.
#define HIDDEN(function)                                  \
    ({                                                    \
        static typeof(function) *found;                   \
        if (!found) found = dlsym(RTLD_NEXT, #function);  \
        found;                                            \
    })

static struct timespec to_slow(struct timespec real) {
    long carried_ns = real.tv_sec % SLOWDOWN * NS_PER_SECOND;
    return (struct timespec){real.tv_sec / SLOWDOWN, (carried_ns + real.tv_nsec) / SLOWDOWN};
}

// Both clocks have the same zero, so this converts deadlines as well as durations.
static struct timespec to_real(struct timespec slow) {
    if (slow.tv_sec >= LONG_MAX / SLOWDOWN - 1) return slow;
    long ns = slow.tv_nsec * SLOWDOWN;
    return (struct timespec){slow.tv_sec * SLOWDOWN + ns / NS_PER_SECOND, ns % NS_PER_SECOND};
}

static int is_slowed(clockid_t clock) { return clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE; }

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = HIDDEN(clock_gettime)(clock, now);
    if (result == 0 && is_slowed(clock)) *now = to_slow(*now);
    return result;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *remaining) {
    int is_relative = !(flags & TIMER_ABSTIME);
    struct timespec real = is_relative || is_slowed(clock) ? to_real(*time) : *time;
    int result = HIDDEN(clock_nanosleep)(clock, flags, &real, remaining);
    if (result != 0 && is_relative && remaining) *remaining = to_slow(*remaining);
    return result;
}

int nanosleep(const struct timespec *duration, struct timespec *remaining) {
    struct timespec real = to_real(*duration);
    int result = HIDDEN(nanosleep)(&real, remaining);
    if (result != 0 && remaining) *remaining = to_slow(*remaining);
    return result;
}

int epoll_wait(int epoll, struct epoll_event *events, int events_max, int timeout_ms) {
    if (timeout_ms > 0) timeout_ms = timeout_ms < INT_MAX / SLOWDOWN ? timeout_ms * SLOWDOWN : INT_MAX;
    return HIDDEN(epoll_wait)(epoll, events, events_max, timeout_ms);
}

// libc has no function for futexes, on which condition variables and parked threads wait.
long syscall(long number, ...) {
    long words[6];
    va_list arguments;
    va_start(arguments, number);
    for (int index = 0; index < 6; index++) words[index] = va_arg(arguments, long);
    va_end(arguments);

    struct timespec real;
    int command = words[1] & ~FUTEX_PRIVATE_FLAG;
    if (number == SYS_futex && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET) && words[3]) {
        real = to_real(*(const struct timespec *)words[3]);
        words[3] = (long)&real;
    }
    return HIDDEN(syscall)(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
