/* A library for LD_PRELOAD, which blocks fdatasync() while the file that KL_BLOCK_SYNC names exists. While the file
 * that KL_DELAY_SYNC names exists, each call takes the number of milliseconds in that file. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int has_file(const char *variable) {
    const char *path = getenv(variable);
    return path != NULL && access(path, F_OK) == 0;
}

static unsigned delay_ms(void) {
    const char *path = getenv("KL_DELAY_SYNC");
    FILE *file = path != NULL ? fopen(path, "re") : NULL;
    if (file == NULL) {
        return 0;
    }
    unsigned ms;
    int n = fscanf(file, "%u", &ms);
    fclose(file);
    return n == 1 ? ms : 0;
}

int fdatasync(int fd) {
    while (has_file("KL_BLOCK_SYNC")) {
        usleep(10000); /* polling interval */
    }
    unsigned ms = delay_ms();
    if (ms > 0) {
        usleep(ms * 1000); /* simulates a slow disk */
    }
    return (int)syscall(SYS_fdatasync, fd);
}
