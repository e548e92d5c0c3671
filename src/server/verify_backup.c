/* Implements kalamdb-server --verify-backup and --unseal. The backup's contents are listed on standard output, and
 * progress is shown on standard error if that is a terminal. */
#include "engine/verify_backup.h"
#include "server/server.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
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

static enum kl_rc verify(const char *path, const struct kl_offline_keyring *keyring, struct kl_err *err) {
    int shown = -1;
    const struct kl_backup_report to = {.print_line = print_line, .progress = print_progress, .ctx = &shown};
    enum kl_rc rc = kl_engine_verify_backup(path, keyring, &to, err);
    clear_progress();
    return rc;
}

enum kl_rc kl_server_verify_backup(const char *path, struct kl_err *err) { return verify(path, NULL, err); }

enum kl_rc kl_server_use_keyring(
    const struct kl_config *config, const struct kl_config_args *args, struct kl_err *err) {
    const struct kl_master_key_options o = {.current = config->encryption_master_key,
        .previous = config->encryption_previous_master_key,
        .command = config->encryption_command.items,
        .n_command = config->encryption_command.count};
    struct kl_master_key *master;
    kl_autofree char *path = realpath(args->keyring, NULL);
    if (path == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "there is no readable keyring in %s: %s", args->keyring, strerror(errno));
    }
    setrlimit(RLIMIT_CORE, &(struct rlimit){1, 1}); /* disables core dumps, as in server.c */
    KL_TRY(kl_master_key_new(&o, &master, err));

    const struct kl_offline_keyring keyring = {path, master};
    enum kl_rc rc;
    if (args->unseal != NULL) {
        rc = kl_engine_unseal(args->unseal, &keyring, STDOUT_FILENO, err);
    } else {
        rc = verify(args->backup, &keyring, err);
    }
    kl_master_key_free(master);
    return rc;
}
