#include "cli/snapshot.h"

#include <stdlib.h>

#define KEEP_ALIVE_MS 1000
#define BEGIN "BEGIN READ ONLY; SAVEPOINT page"
#define EMPTY_QUERY "SELECT 1" KL_CLI_COMPLETE

static enum kl_rc send_in_transaction(
    struct kl_cli_snapshot *s, const char *prefix, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err) {
    const struct kl_query query = {.sql = sql,
        .prefix = prefix,
        .namespace_id = s->cli->namespace_id,
        .keep_transaction = true,
        .transaction_id = s->transaction};
    s->used_ms = kl_clock_mono_ms();
    KL_TRY(kl_cli__send_query(s->cli, query, ret, err));
    s->has_conflict |= ret->sqlstate != NULL && strcmp(ret->sqlstate, "40001") == 0;
    return KL_OK;
}

/* Runs statements whose results are not needed, and fails unless the transaction is open afterward. */
static enum kl_rc run(struct kl_cli_snapshot *s, const char *prefix, const char *sql, struct kl_err *err) {
    __attribute__((cleanup(kl_reply_deinit))) struct kl_reply reply = {0};
    KL_TRY(send_in_transaction(s, prefix, kl_slice_str(sql), &reply, err));

    const char *id = json_string_value(json_object_get(reply.root, "transaction_id"));
    if (s->transaction == NULL && id != NULL) {
        s->transaction = kl_xstrdup(id);
    }
    if (reply.failed || id == NULL) {
        return kl_fail(err, KL_E_EXEC, "cannot read at one snapshot: %s",
            reply.failed ? reply.message : "its transaction has ended");
    }
    return KL_OK;
}

enum kl_rc kl_cli__snapshot_take(
    struct kl_cli_snapshot *s, struct kl_cli *cli, const char *prefix, struct kl_err *err) {
    *s = (struct kl_cli_snapshot){.cli = cli};
    KL_TRY(run(s, prefix, BEGIN, err));
    return run(s, NULL, EMPTY_QUERY, err);
}

enum kl_rc kl_cli__snapshot_begin(struct kl_cli_snapshot *s, struct kl_cli *cli, struct kl_err *err) {
    *s = (struct kl_cli_snapshot){.cli = cli};
    return run(s, NULL, BEGIN, err);
}

enum kl_rc kl_cli__snapshot_query(
    struct kl_cli_snapshot *s, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err) {
    KL_ASSERT(s->transaction != NULL);
    KL_TRY(send_in_transaction(s, NULL, sql, ret, err));
    if (ret->failed) { /* If the rollback fails too, so does the next query. */
        (void)!run(s, NULL, "ROLLBACK TO page", &(struct kl_err){0});
    }
    return KL_OK;
}

enum kl_rc kl_cli__snapshot_keep_alive(struct kl_cli_snapshot *s, struct kl_err *err) {
    bool is_due = s->transaction != NULL && kl_clock_mono_ms() - s->used_ms >= KEEP_ALIVE_MS;
    return is_due ? run(s, NULL, EMPTY_QUERY, err) : KL_OK;
}

void kl_cli__snapshot_end(struct kl_cli_snapshot *s) {
    if (s->transaction != NULL) { /* After an error, the server's idle timeout ends the transaction. */
        (void)!run(s, NULL, "ROLLBACK", &(struct kl_err){0});
    }
    free(s->transaction);
    s->transaction = NULL;
}
