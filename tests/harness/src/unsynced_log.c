// Preloaded into a node. While a file of the log has unsynced records, the directory $UNSYNCED_LOG
// has a symbolic link whose target is the offset of the first of them, a space, and the file's path.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define PATH_BYTES 4096

static int name_note(int fd, char *note) {
    struct stat file;
    return fstat(fd, &file) == 0 &&
           snprintf(note, PATH_BYTES, "%s/%lu", getenv("UNSYNCED_LOG"), file.st_ino) > 0;
}

ssize_t pwrite64(int fd, const void *buffer, size_t count, off_t offset) {
    const char *bytes = buffer;
    // The log writes zeros ahead of its records.
    int is_record = count > 0 && (bytes[0] || memcmp(bytes, bytes + 1, count - 1));
    char link[32], note[PATH_BYTES], target[PATH_BYTES] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    int used = snprintf(target, sizeof target, "%ld ", offset);
    if (is_record && readlink(link, target + used, sizeof target - used - 1) > 0 &&
        strstr(target, ".raftlog") && name_note(fd, note)) {
        // This fails if an earlier record is not synced either.
        symlink(target, note);
    }
    return syscall(SYS_pwrite64, fd, buffer, count, offset);
}

static void remove_note(int fd) {
    char note[PATH_BYTES];
    if (name_note(fd, note)) {
        unlink(note);
    }
}

int fdatasync(int fd) {
    remove_note(fd);
    return syscall(SYS_fdatasync, fd);
}

int fsync(int fd) {
    remove_note(fd);
    return syscall(SYS_fsync, fd);
}
