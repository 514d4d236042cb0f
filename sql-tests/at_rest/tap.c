// A preloaded library that sees each write to a file, also to one that is deleted a moment later.
//
//   TAP_REPORT   a file that gets a line for the writes to each path: "1 PATH" if they had a marker, or else "0 PATH"
//   TAP_MARKERS  the texts to look for, with commas between them
//   TAP_KILL_AT  the process gets SIGKILL before this step, from 1, of writing the file `keys`

#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

// Leaves the path empty for pipes, sockets and folders.
static void path_of(int fd, char path[PATH_MAX]) {
    struct stat status;
    char handle[32];
    snprintf(handle, sizeof handle, "/proc/self/fd/%d", fd);
    ssize_t length = fstat(fd, &status) == 0 && S_ISREG(status.st_mode) ? readlink(handle, path, PATH_MAX - 1) : 0;
    path[length < 0 ? 0 : length] = 0;
}

static int has_marker(const void *bytes, size_t length) {
    for (const char *marker = getenv("TAP_MARKERS"); marker && *marker;) {
        size_t size = strcspn(marker, ",");
        if (memmem(bytes, length, marker, size)) return 1;
        marker += size + (marker[size] == ',');
    }
    return 0;
}

// The steps begin with the first write to the new file. Its sync, its rename and the folder's sync follow.
static void step(const char *path) {
    static int steps;
    const char *last = getenv("TAP_KILL_AT");
    if (last && (steps > 0 || strstr(path, "/keys.new")) && ++steps == atoi(last)) raise(SIGKILL);
}

static void note(int fd, const void *bytes, size_t length) {
    static __thread char last[PATH_MAX + 4];
    char path[PATH_MAX], line[sizeof last];
    path_of(fd, path);
    if (strstr(path, "/keys.new")) step(path);
    if (!*path || !getenv("TAP_REPORT")) return;
    int size = snprintf(line, sizeof line, "%d %s\n", has_marker(bytes, length), path);
    if (strcmp(line, last) == 0) return;
    strcpy(last, line);
    int report = open(getenv("TAP_REPORT"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (syscall(SYS_write, report, line, size) != size) abort();
    close(report);
}

ssize_t write(int fd, const void *bytes, size_t length) {
    note(fd, bytes, length);
    return syscall(SYS_write, fd, bytes, length);
}

ssize_t pwrite(int fd, const void *bytes, size_t length, off_t offset) {
    note(fd, bytes, length);
    return syscall(SYS_pwrite64, fd, bytes, length, offset);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t offset) { return pwrite(fd, bytes, length, offset); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
    for (int i = 0; i < count; i++) note(fd, parts[i].iov_base, parts[i].iov_len);
    return syscall(SYS_writev, fd, parts, count);
}

int fsync(int fd) {
    step("");
    return syscall(SYS_fsync, fd);
}

int rename(const char *from, const char *to) {
    step(from);
    return syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}
