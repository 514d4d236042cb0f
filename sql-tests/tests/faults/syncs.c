/* Preloaded into nodes: appends the path of everything that fsync is called on to $MERIDIAN_TEST_FOLDER/synced. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int fd) {
    char name[PATH_MAX], path[PATH_MAX];
    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(name, path, sizeof path);
    snprintf(name, sizeof name, "%s/synced", getenv("MERIDIAN_TEST_FOLDER"));
    int list = open(name, O_WRONLY | O_APPEND | O_CREAT, 0600);
    if (list >= 0) {
        if (length > 0) dprintf(list, "%.*s\n", (int)length, path);
        close(list);
    }
    return syscall(SYS_fsync, fd);
}
