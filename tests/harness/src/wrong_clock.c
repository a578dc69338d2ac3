/* Shifts the wall clock of a process by CLOCK_SHIFT_MS, and speeds up its monotonic clock by
 * CLOCK_FAST_PERCENT. The file CLOCK_STEP_FILE has a further shift, which can change at any time. */
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile long long *step_seconds;

__attribute__((constructor)) static void map_step(void) {
    const char *path = getenv("CLOCK_STEP_FILE");
    if (!path) return;
    int file = open(path, O_RDONLY);
    step_seconds = mmap(NULL, sizeof *step_seconds, PROT_READ, MAP_SHARED, file, 0);
    if (step_seconds == MAP_FAILED) abort();
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int status = syscall(SYS_clock_gettime, clock, time);
    int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    const char *shift = is_wall ? getenv("CLOCK_SHIFT_MS") : NULL;
    const char *fast = clock == CLOCK_MONOTONIC ? getenv("CLOCK_FAST_PERCENT") : NULL;
    if (status == 0 && (shift || fast)) {
        long long ns = time->tv_sec * 1000000000LL + time->tv_nsec;
        /* The gain counts from the first reading, since the kernel gets deadlines on this clock. */
        static long long start_ns;
        if (fast && !start_ns) start_ns = ns;
        ns += shift ? atoll(shift) * 1000000 : (ns - start_ns) / 100 * atoll(fast);
        time->tv_sec = ns / 1000000000;
        time->tv_nsec = ns % 1000000000;
    }
    if (status == 0 && is_wall && step_seconds) time->tv_sec += *step_seconds;
    return status;
}
