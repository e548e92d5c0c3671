/* Commits a change of an account together with its row in auth.users (catalog/account_table.h).
 *
 * A change is a command for the metadata writer. If it needs no row, that command is all that runs. Otherwise:
 *
 *   1  kl__account_save describes the row and returns KL_E_DECLINED, which rolls the command back.
 *   2  A transaction writes that row and fires its triggers (engine/account_rows.h).
 *   3  Its commit hook applies the command again. If the command now needs another row or none, because the account or
 *      the table has changed, the transaction is rolled back and the change returns to step 1.
 *
 * The command must therefore be repeatable, and have no effect outside its batch before it saves the account. Only the
 * metadata writer decides whether the table exists, so no account can miss both this path and the first fill. */
#ifndef KL_MODULES_USERS_ACCOUNT_CHANGE_H
#define KL_MODULES_USERS_ACCOUNT_CHANGE_H

#include "catalog/account_table.h"
#include "storage/writer/writer.h"

/* The values of a row, and the columns that a change sets. Rows are compared bytewise. */
struct kl__account_row {
    uint32_t table;
    char id[37], email[KL_EMAIL_MAX + 1];
    enum kl_auth_type auth_type;
    int64_t created_us, updated_us, deleted_us;
    int64_t signed_in_us; /* 0 in a change other than a login */
    bool is_new, sets_email, sets_anonymous, sets_deleted;
    char metadata[KL_ACCOUNT_METADATA_MAX + 1];     /* a JSON object to merge into raw_user_meta_data, or empty */
    char app_metadata[KL_ACCOUNT_METADATA_MAX + 1]; /* likewise for raw_app_meta_data */
};
/* Returns a new row with the values of an account that has a UUID. The caller frees it. */
struct kl__account_row *kl__account_row_new(const struct kl_user *u);

struct kl__account_change {
    struct kl__cmd cmd;           /* the caller sets engine and apply; for an event loop, also loop and finish */
    struct kl_engine_loop *loop;  /* the event loop of cmd.finish */
    struct kl_arena *arena;       /* optional; receives `metadata` */
    int64_t signed_in_us;         /* the time of a login, if the change is one */
    struct kl_slice app_metadata; /* optional; a normalized JSON object to merge into raw_app_meta_data */
    /* results */
    bool is_rejected;         /* cmd.err comes from a trigger or constraint, and may reveal other users' data */
    struct kl_slice metadata; /* raw_user_meta_data after an update */
    /* private */
    struct kl__account_row *row; /* owned; the result of step 1 */
    bool is_verified;            /* step 3 has found the same row */
    unsigned attempts;
    struct kl__wait wait;
};

/* ---- in the command ---- */
/* Fails with SQLSTATE 55000 for a new account of a placement, if its shard has not reached a group with the tag. */
enum kl_rc kl__account_check_placed(struct kl__writer *w, struct kl_slice id, struct kl_err *err);
/* Works like kl_user_change with KL_EMAIL_REJECT. `metadata` is empty or a result of kl__account_metadata_parse, and
 * is ignored if the account has no row. The command must return the result unless it is KL_OK or KL_E_EXISTS. */
enum kl_rc kl__account_save(
    struct kl__account_change *c, struct kl__writer *w, const struct kl_user *u, struct kl_slice metadata);
/* Works like kl__account_save for a change of only the row: new metadata or a login. */
enum kl_rc kl__account_update_row(
    struct kl__account_change *c, struct kl__writer *w, const struct kl_user *u, struct kl_slice metadata);

/* ---- running the command ---- */
/* Starts the next step and returns true, unless the change has ended. cmd.finish must call this function first, and is
 * called again after that step. */
bool kl__account_change_continue(struct kl__account_change *c);
/* Runs all steps, and returns cmd.rc. Blocks. */
enum kl_rc kl__account_change_run(struct kl__account_change *c);
/* Applies the command for step 3. Returns KL_E_DECLINED if the row is outdated. */
enum kl_rc kl__account_change_verify(struct kl__account_change *c, struct kl__writer *w);
/* Logs the error of a change that is_rejected, and replaces it with one that a client may see. */
void kl__account_change_hide_error(struct kl__account_change *c);

/* Validates a client's metadata, and returns its normal form in the arena. */
enum kl_rc kl__account_metadata_parse(
    struct kl_slice json, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);
/* Sets the error for metadata above KL_ACCOUNT_METADATA_MAX, and returns KL_E_INVALID_INPUT. */
enum kl_rc kl__account_metadata_too_large(struct kl_err *err);

/* An UPDATE or DELETE of a SHARED table for an erasure. */
struct kl__erasure_statement {
    struct kl_slice sql;
    const struct kl_val *params;
    size_t n_params;
    struct kl__erasure_hooks *hooks;
    enum kl_role role; /* anonymous, unless the table is closed even to SECURITY DEFINER code */
    bool skips_triggers;
    /* If this table is not NULL, the statement is not run. Instead, the ON DELETE actions of the table's rows that
     * match `condition` run in batches (engine/cascade.h). */
    const struct kl_table *cascades_from;
    struct kl_slice condition;
};

/* The operations that run SQL, which a higher layer provides. */
struct kl__account_row_ops {
    /* Runs steps 2 and 3 on c->loop, stores the result in c->cmd, frees c->row, and calls cmd.finish. */
    void (*start)(struct kl__account_change *c);
    /* Works like `start`, but blocks instead of calling cmd.finish. */
    void (*run)(struct kl__account_change *c);
    /* Adds the missing rows and corrects the outdated ones, without triggers, if the table exists. Blocks. */
    enum kl_rc (*synchronize)(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err);
    /* Creates and fills the table, or completes an interrupted fill. Does nothing if the application has a relation of
     * that name. Runs in the query pool. */
    enum kl_rc (*create_table)(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err);
    /* Runs and commits the statement in the same session as the changes of accounts. Blocks. */
    enum kl_rc (*erase)(struct kl_engine *e, const struct kl__erasure_statement *s, struct kl_err *err);
    /* Runs DROP USER IF EXISTS as a request of the session's user, which is authorized and audited. Blocks. */
    enum kl_rc (*drop)(
        struct kl_engine *e, const struct kl_session *as, struct kl_slice user, bool immediately, struct kl_err *err);
};

#endif
