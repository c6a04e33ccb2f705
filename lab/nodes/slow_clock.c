/* Preloaded into QEMU: makes CLOCK_MONOTONIC, and so all clocks of the emulated machine, DIVISOR times slower.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <time.h>

#define NS 1000000000

/* Resolved on first use: constructors of other libraries may call before ours would run. */
#define REAL(name) ({ static typeof(name) *next; if (!next) next = dlsym(RTLD_NEXT, #name); next; })

static struct timespec scale(const struct timespec *time, int64_t multiplier, int64_t divisor)
{
    __int128 ns = ((__int128)time->tv_sec * NS + time->tv_nsec) * multiplier / divisor;
    return (struct timespec){ns / NS, ns % NS};
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    int result = REAL(clock_gettime)(clock, now);
    if (result == 0 && clock == CLOCK_MONOTONIC)
        *now = scale(now, 1, DIVISOR);
    return result;
}

int ppoll(struct pollfd *fds, nfds_t count, const struct timespec *timeout, const sigset_t *mask)
{
    struct timespec longer = timeout ? scale(timeout, DIVISOR, 1) : (struct timespec){0};
    return REAL(ppoll)(fds, count, timeout ? &longer : NULL, mask);
}

/* QEMU and GLib compute these deadlines from CLOCK_MONOTONIC. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline)
{
    struct timespec later = scale(deadline, DIVISOR, 1);
    return REAL(pthread_cond_timedwait)(condition, mutex, &later);
}
