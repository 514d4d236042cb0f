// A preloaded library that keeps a journal of what a process has written below DISK_FOLDER, and of what it has synced.
// disk.py reads the journal, and undoes the rest.
//
//   DISK_JOURNAL      a folder for the file `journal`, and for a link to each inode, which outlives the file's names
//   DISK_IGNORES      syncs do nothing for paths that match this pattern
//
// A record is five numbers and some bytes: its kind, the inode, two values, and the number of the bytes.

#define _GNU_SOURCE
#include <dirent.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum kind {
    WRITE = 1,   // the offset, the size of the file before, and the bytes that are overwritten
    SYNC = 2,    // the number of records when the sync began
    LISTING = 3, // the same for a folder, with its path and a line "INODE NAME" for each entry
};

// A slow sync widens the window in which an early answer is caught.
enum { SYNC_MICROSECONDS = 2000 };

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static int journal = -1;
static uint64_t records;

// The caller holds the mutex, so only the last record can be torn by SIGKILL.
static void append(enum kind kind, uint64_t inode, uint64_t first, uint64_t second, void *bytes, size_t length) {
    if (journal < 0) {
        char path[PATH_MAX];
        snprintf(path, sizeof path, "%s/journal", getenv("DISK_JOURNAL"));
        journal = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    }
    uint64_t head[] = {kind, inode, first, second, length};
    struct iovec parts[] = {{head, sizeof head}, {bytes, length}};
    if (syscall(SYS_writev, journal, parts, 2) != (long)(sizeof head + length)) abort();
    records++;
}

static int is_watched(int fd, struct stat *status, char path[PATH_MAX]) {
    if (fstat(fd, status) != 0 || !(S_ISREG(status->st_mode) || S_ISDIR(status->st_mode))) return 0;
    char handle[32];
    snprintf(handle, sizeof handle, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(handle, path, PATH_MAX - 1);
    path[length < 0 ? 0 : length] = 0;
    const char *folder = getenv("DISK_FOLDER");
    return strncmp(path, folder, strlen(folder)) == 0;
}

// The link also keeps the inode's number from being given to another file.
static void keep(int folder, const char *name, uint64_t inode, char link[PATH_MAX]) {
    snprintf(link, PATH_MAX, "%s/%lu", getenv("DISK_JOURNAL"), (unsigned long)inode);
    linkat(folder, name, AT_FDCWD, link, 0);
}

// Notes how to undo a write, and returns with the mutex held if the file is watched. A sync that begins later thus
// covers the write. A negative offset stands for the file's position.
static int begin_write(int fd, size_t length, off_t offset) {
    struct stat status;
    char path[PATH_MAX], link[PATH_MAX];
    if (!is_watched(fd, &status, path)) return 0;
    pthread_mutex_lock(&mutex);
    fstat(fd, &status);
    keep(AT_FDCWD, path, status.st_ino, link);
    if (fcntl(fd, F_GETFL) & O_APPEND) offset = status.st_size;
    if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
    void *old = NULL;
    ssize_t overwritten = 0;
    if (offset < status.st_size) {
        int readable = open(link, O_RDONLY | O_CLOEXEC);
        overwritten = pread(readable, old = malloc(length), length, offset);
        close(readable);
    }
    append(WRITE, status.st_ino, offset, status.st_size, old, overwritten < 0 ? 0 : overwritten);
    free(old);
    return 1;
}

static ssize_t end_write(int is_noted, ssize_t result) {
    if (is_noted) pthread_mutex_unlock(&mutex);
    return result;
}

ssize_t write(int fd, const void *bytes, size_t length) {
    int is_noted = begin_write(fd, length, -1);
    return end_write(is_noted, syscall(SYS_write, fd, bytes, length));
}

ssize_t pwrite(int fd, const void *bytes, size_t length, off_t offset) {
    int is_noted = begin_write(fd, length, offset);
    return end_write(is_noted, syscall(SYS_pwrite64, fd, bytes, length, offset));
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t offset) { return pwrite(fd, bytes, length, offset); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
    size_t length = 0;
    for (int part = 0; part < count; part++) length += parts[part].iov_len;
    int is_noted = begin_write(fd, length, -1);
    return end_write(is_noted, syscall(SYS_writev, fd, parts, count));
}

static void list(const char *path, FILE *lines) {
    DIR *folder = opendir(path);
    if (!folder) return;
    for (struct dirent *entry; (entry = readdir(folder));) {
        char link[PATH_MAX];
        if (entry->d_type == DT_REG) keep(dirfd(folder), entry->d_name, entry->d_ino, link);
        fprintf(lines, "%lu %s\n", (unsigned long)entry->d_ino, entry->d_name);
    }
    closedir(folder);
}

// The machine keeps its power, so the real call is not needed for a watched file.
static int sync_by(long call, int fd) {
    struct stat status;
    char path[PATH_MAX], *listing = NULL;
    size_t length = 0;
    if (!is_watched(fd, &status, path)) return syscall(call, fd);
    const char *ignored = getenv("DISK_IGNORES");
    if (ignored && fnmatch(ignored, path, 0) == 0) return 0;

    pthread_mutex_lock(&mutex);
    uint64_t began = records;
    if (S_ISDIR(status.st_mode)) {
        FILE *lines = open_memstream(&listing, &length);
        fprintf(lines, "%s\n", path);
        list(path, lines);
        fclose(lines);
    }
    pthread_mutex_unlock(&mutex);
    usleep(SYNC_MICROSECONDS);
    pthread_mutex_lock(&mutex);
    append(listing ? LISTING : SYNC, status.st_ino, began, 0, listing, length);
    pthread_mutex_unlock(&mutex);
    free(listing);
    return 0;
}

int fsync(int fd) { return sync_by(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_by(SYS_fdatasync, fd); }
