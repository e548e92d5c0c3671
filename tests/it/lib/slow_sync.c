/* A library for LD_PRELOAD, which blocks fdatasync() while the file that KL_BLOCK_SYNC names exists. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    const char *path = getenv("KL_BLOCK_SYNC");
    while (path != NULL && access(path, F_OK) == 0) {
        usleep(10000); /* polling interval */
    }
    return (int)syscall(SYS_fdatasync, fd);
}
