// Preloaded into a node. In place of a sync, it sends "<process> <descriptor>" to the Unix socket
// $SYNC_SOCKET, and waits until the test closes the connection.

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

int fsync(int fd) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", getenv("SYNC_SOCKET"));
    int test = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(test, (struct sockaddr *)&address, sizeof address) != 0) {
        _exit(1);
    }
    dprintf(test, "%d %d\n", getpid(), fd);
    char byte;
    while (read(test, &byte, 1) < 0 && errno == EINTR) {
    }
    return close(test);
}

int fdatasync(int fd) {
    return fsync(fd);
}
