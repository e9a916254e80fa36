// Copies the current directory to a block device, from which machine.py reads it: export DEVICE
//
// Each entry is a block with "SIZE STORED PATH" and then STORED bytes, the file without its final hole. A directory has
// the size -1, and an empty block ends the list. Unlike tar it uses direct I/O, which spares the emulated CPU the copying.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <unistd.h>

enum { BLOCK = 4096, HUGE_PAGE = 2 << 20 };
static _Alignas(HUGE_PAGE) char buffer[HUGE_PAGE];
static int device;

static void emit(ssize_t length) {
    length = roundup(length, BLOCK);
    if (write(device, buffer, length) != length) err(1, "write");
}

static int visit(const char *path, const struct stat *status, int type) {
    int file = open(path, O_RDONLY);
    if (file < 0 || type == FTW_NS || type == FTW_DNR) err(1, "open %s", path);
    off_t stored = 0, data;
    while (type == FTW_F && (data = lseek(file, stored, SEEK_DATA)) >= 0) stored = lseek(file, data, SEEK_HOLE);
    snprintf(buffer, BLOCK, "%ld %ld %s", type == FTW_F ? status->st_size : -1, stored, path);
    emit(BLOCK);
    // tmpfs rejects the flag, and is read without it.
    fcntl(file, F_SETFL, O_DIRECT);
    for (off_t offset = 0; offset < stored; offset += sizeof buffer) {
        ssize_t length = MIN(stored - offset, HUGE_PAGE);
        if (pread(file, buffer, roundup(length, BLOCK), offset) < length) err(1, "read %s at %ld", path, offset);
        emit(length);
    }
    return close(file);
}

int main(int count, char **arguments) {
    if (count != 2) errx(2, "usage: export DEVICE");
    madvise(buffer, sizeof buffer, MADV_HUGEPAGE);
    device = open(arguments[1], O_WRONLY | O_DIRECT);
    if (device < 0 || ftw(".", visit, 16) != 0) err(1, "export to %s", arguments[1]);
    memset(buffer, 0, BLOCK);
    emit(BLOCK);
}
