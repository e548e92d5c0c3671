/* Process-wide handling of Ctrl+C. The signal handler only sets a flag, which loops check, and writes to a pipe, which
 * wakes blocking waits. */
#include "cli/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <unistd.h>

static volatile sig_atomic_t interrupted;
static int wake_pipe[2] = {-1, -1};

static void on_interrupt(int number) {
    int saved = errno;
    interrupted = 1;
    ssize_t ignored = write(wake_pipe[1], "", 1);
    (void)ignored;
    errno = saved;
}

int kl_cli__signals_init(void) {
    if (wake_pipe[0] < 0 && pipe2(wake_pipe, O_CLOEXEC | O_NONBLOCK) != 0) {
        return -1;
    }
    struct sigaction action = {.sa_handler = on_interrupt}; /* no SA_RESTART, so that reads are interrupted */
    sigemptyset(&action.sa_mask);
    sigaction(SIGINT, &action, NULL);
    signal(SIGPIPE, SIG_IGN); /* a write to a closed pipe then fails with EPIPE instead of killing the process */
    return wake_pipe[0];
}

void kl_cli__catch_termination(void) {
    struct sigaction action;
    kl_cli__signals_init();
    sigaction(SIGINT, NULL, &action);
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGHUP, &action, NULL);
}

int kl_cli__interrupt_fd(void) { return wake_pipe[0]; }

bool kl_cli__interrupted(void) { return interrupted != 0; }

void kl_cli__interrupt_clear(void) {
    char bytes[64];
    interrupted = 0;
    while (wake_pipe[0] >= 0 && read(wake_pipe[0], bytes, sizeof(bytes)) > 0) {
    }
}
