// Changes the file operations of an unmodified binary, through LD_PRELOAD.
//
//   SKIP_SYNC=PATTERN   a sync of a file with a matching path does nothing: a planted bug
//   NO_DIRECT_IO=1      O_DIRECT is rejected, as by some file systems, so the WAL uses the page cache
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_skipped(int file) {
    char link[32], path[4096] = {0}, *pattern = getenv("SKIP_SYNC");
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return pattern && readlink(link, path, sizeof path - 1) > 0 && fnmatch(pattern, path, 0) == 0;
}

int fsync(int file) { return is_skipped(file) ? 0 : syscall(SYS_fsync, file); }

int fdatasync(int file) { return is_skipped(file) ? 0 : syscall(SYS_fdatasync, file); }

int open64(const char *path, int flags, ...) {
    if (flags & O_DIRECT && getenv("NO_DIRECT_IO")) {
        errno = EINVAL;
        return -1;
    }
    va_list rest;
    va_start(rest, flags);
    int mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, int) : 0;
    va_end(rest);
    return openat(AT_FDCWD, path, flags, mode);
}
