// Preloaded into a node. Each sync takes 300 ms longer while the file $SLOW_DISK exists, and does
// not end while the file $STALLED_DISK exists.

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) {
        usleep(300000);
    }
    while (access(getenv("STALLED_DISK"), F_OK) == 0) {
        usleep(10000);
    }
    return syscall(SYS_fdatasync, fd);
}
