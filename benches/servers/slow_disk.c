// A preloaded library that slows the disk while the file SLOW_DISK exists: 1 ms for a read, and 2 ms for a sync. Like a
// network volume, it serves any number of them at once.

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(useconds_t microseconds) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(microseconds);
}

ssize_t pread(int fd, void *bytes, size_t length, off_t offset) {
    delay(1000);
    return syscall(SYS_pread64, fd, bytes, length, offset);
}

ssize_t pread64(int fd, void *bytes, size_t length, off_t offset) { return pread(fd, bytes, length, offset); }

int fsync(int fd) {
    delay(2000);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay(2000);
    return syscall(SYS_fdatasync, fd);
}
