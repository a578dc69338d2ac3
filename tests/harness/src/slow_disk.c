// Preloaded into a node. Each sync takes 300 ms longer while the file $SLOW_DISK exists, and does
// not end while the file $STALLED_DISK exists. No read of the disk tier ends while $STALLED_READS does,
// and no sync of its values while $STALLED_SPILLS does; each adds a byte to that file. No sync of the
// copies of the cluster's users, settings, policies and roster ends while $STALLED_TABLES exists.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int has_in_path(int fd, const char *part) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, part);
}

static void stall_if_table(int fd) {
    while (access(getenv("STALLED_TABLES"), F_OK) == 0 &&
           (has_in_path(fd, "USERS") || has_in_path(fd, "SETTINGS") ||
            has_in_path(fd, "POLICIES") || has_in_path(fd, "ROSTER"))) {
        usleep(10000);
    }
}

static void stall_if_values(int fd, const char *variable) {
    int mark = open(getenv(variable), O_WRONLY | O_APPEND);
    if (mark >= 0) {
        int stalls = has_in_path(fd, "/blobs/") && write(mark, "r", 1) == 1;
        close(mark);
        while (stalls && access(getenv(variable), F_OK) == 0) {
            usleep(10000);
        }
    }
}

int fsync(int fd) {
    stall_if_table(fd);
    stall_if_values(fd, "STALLED_SPILLS");
    __typeof__(fsync) *next = dlsym(RTLD_NEXT, "fsync");
    return next(fd);
}

int fdatasync(int fd) {
    stall_if_table(fd);
    if (access(getenv("SLOW_DISK"), F_OK) == 0) {
        usleep(300000);
    }
    while (access(getenv("STALLED_DISK"), F_OK) == 0) {
        usleep(10000);
    }
    // Another preloaded library may follow the syncs.
    __typeof__(fdatasync) *next = dlsym(RTLD_NEXT, "fdatasync");
    return next(fd);
}

ssize_t pread64(int fd, void *buffer, size_t count, off_t offset) {
    stall_if_values(fd, "STALLED_READS");
    return syscall(SYS_pread64, fd, buffer, count, offset);
}
