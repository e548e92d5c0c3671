/* A server that was filled with a checkpoint starts again in the same process, so that no store changes under running
 * queries and no supervisor sees an end. Its listening sockets stay open: connections that come meanwhile wait. */
#include "server/server.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>

#define VARIABLE "KL_LISTENERS"

static char *inherited; /* written before there are threads */

void kl_server_inherit(const char *program) {
    const char *listeners = getenv(VARIABLE), *slash = strrchr(program, '/');
    if (listeners) {
        inherited = kl_xstrdup(listeners);
        unsetenv(VARIABLE);
        prctl(PR_SET_NAME, slash ? slash + 1 : program); /* it would be "exe" */
    }
}

const char *kl_server_inherited(void) { return inherited; }

/* By /proc: the program's file may be another version by now. */
enum kl_rc kl_server_exec(char *const *argv, const char *listeners, struct kl_err *err) {
    fflush(NULL);
    if (setenv(VARIABLE, listeners, 1) == 0) {
        execv("/proc/self/exe", argv);
    }
    return kl_fail(
        err, KL_E_IO, "cannot start again by itself (%s): start the server, and it goes on", strerror(errno));
}
