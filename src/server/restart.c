/* Restarts a cluster node with exec, after it has received a snapshot transfer or its store has deadlocked. Restarting
 * avoids replacing the store under running queries, and reusing the process means that a supervisor sees no exit. The
 * listening sockets stay open, so connections that arrive during the restart wait. */
#include "base/log_queue.h"
#include "server/server.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>

#define VARIABLE "KL_LISTENERS"

static char *inherited; /* list of inherited listening sockets; set before any thread is created */

void kl_server_inherit(const char *program) {
    const char *listeners = getenv(VARIABLE), *slash = strrchr(program, '/');
    if (listeners) {
        inherited = kl_xstrdup(listeners);
        unsetenv(VARIABLE);
        /* restore the process name, which is "exe" after executing /proc/self/exe */
        prctl(PR_SET_NAME, slash ? slash + 1 : program);
    }
}

const char *kl_server_inherited(void) { return inherited; }

/* Executes /proc/self/exe, because the file at the program's path may have been replaced by another version. */
enum kl_rc kl_server_exec(char *const *argv, const char *listeners, struct kl_err *err) {
    kl_log_flush();
    fflush(NULL);
    if (setenv(VARIABLE, listeners, 1) == 0) {
        execv("/proc/self/exe", argv);
    }
    return kl_fail(err, KL_E_IO, "automatic restart failed (%s); start the server again to continue", strerror(errno));
}
