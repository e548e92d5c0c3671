/* A library for LD_PRELOAD, which blocks fdatasync() while the file that KL_BLOCK_SYNC names exists. While the file
 * that KL_DELAY_SYNC names exists, each call takes half a second. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int has_file(const char *variable) {
    const char *path = getenv(variable);
    return path != NULL && access(path, F_OK) == 0;
}

int fdatasync(int fd) {
    while (has_file("KL_BLOCK_SYNC")) {
        usleep(10000); /* polling interval */
    }
    if (has_file("KL_DELAY_SYNC")) {
        usleep(500000); /* simulates a slow disk */
    }
    return (int)syscall(SYS_fdatasync, fd);
}
