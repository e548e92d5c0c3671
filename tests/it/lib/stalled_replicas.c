/* A library for LD_PRELOAD, which blocks the sync of files that are fetched from another node while the file that
 * KL_BLOCK_REPLICAS names exists. The node's log keeps working, so the cluster does not detect a stalled disk. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    int is_replica = readlink(link, path, sizeof(path) - 1) > 0 &&
                     (strstr(path, "/replica-") != NULL || strstr(path, "/export-") != NULL);
    while (is_replica && access(getenv("KL_BLOCK_REPLICAS"), F_OK) == 0) {
        usleep(10000); /* polling interval */
    }
    return (int)syscall(SYS_fdatasync, fd);
}
