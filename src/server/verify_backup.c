/* Implements kalamdb-server --verify-backup. The backup's contents are listed on standard output, and progress is shown
 * on standard error if that is a terminal. */
#include "engine/engine.h"
#include "server/server.h"

#include <stdio.h>
#include <unistd.h>

static void clear_progress(void) {
    if (isatty(STDERR_FILENO)) {
        fputs("\r\033[K", stderr);
    }
}

static void print_line(void *ctx, const char *line) {
    (void)ctx;
    clear_progress();
    puts(line);
    fflush(stdout);
}

static void print_progress(void *ctx, double done) {
    int *shown = ctx, percent = (int)(100 * done);
    if (percent != *shown && isatty(STDERR_FILENO)) {
        *shown = percent;
        fprintf(stderr, "\rVerifying: %d %%", percent);
    }
}

enum kl_rc kl_server_verify_backup(const char *path, struct kl_err *err) {
    int shown = -1;
    const struct kl_backup_report to = {.print_line = print_line, .progress = print_progress, .ctx = &shown};
    enum kl_rc rc = kl_engine_verify_backup(path, &to, err);
    clear_progress();
    return rc;
}
