/* Preloaded into nodes, to make their disks hang.
 *
 * While $MERIDIAN_TEST_FOLDER/hang exists, some calls wait. The file's first byte names them: s for syncs, w for writes,
 * r for reads. With e, syncs fail instead. The rest is a pattern for the beginning of their paths, in which * stands
 * for any text. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int hangs(char kind, int fd) {
    char name[PATH_MAX], rule[PATH_MAX], path[PATH_MAX];
    snprintf(name, sizeof name, "%s/hang", getenv("MERIDIAN_TEST_FOLDER"));
    int file = open(name, O_RDONLY);
    if (file < 0) return 0;
    ssize_t length = read(file, rule, sizeof rule - 2);
    close(file);
    if (length < 2 || rule[0] != kind) return 0;
    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    strcpy(rule + length, "*");
    length = readlink(name, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return !fnmatch(rule + 1, path, 0);
}

static void await(char kind, int fd) {
    int before = errno;
    while (hangs(kind, fd)) usleep(20000);
    errno = before;
}

static int sync_by(long call, int fd) {
    await('s', fd);
    int before = errno, fails = hangs('e', fd);
    errno = fails ? EIO : before;
    return fails ? -1 : syscall(call, fd);
}

int fsync(int fd) { return sync_by(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_by(SYS_fdatasync, fd); }
ssize_t write(int fd, const void *from, size_t n) { await('w', fd); return syscall(SYS_write, fd, from, n); }
ssize_t pread(int fd, void *to, size_t n, off_t at) { await('r', fd); return syscall(SYS_pread64, fd, to, n, at); }
ssize_t pread64(int fd, void *to, size_t n, off64_t at) { return pread(fd, to, n, at); }
