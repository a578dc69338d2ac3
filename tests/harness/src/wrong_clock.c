/* Shifts the wall clock of a process by CLOCK_SHIFT_MS. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int status = syscall(SYS_clock_gettime, clock, time);
    const char *shift = clock == CLOCK_REALTIME ? getenv("CLOCK_SHIFT_MS") : NULL;
    if (status == 0 && shift) {
        long long ns = time->tv_sec * 1000000000LL + time->tv_nsec + atoll(shift) * 1000000;
        time->tv_sec = ns / 1000000000;
        time->tv_nsec = ns % 1000000000;
    }
    return status;
}
