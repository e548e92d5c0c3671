/* Restores: jobs that load tables out of a backup.
 *
 *   find    definitions in the backup, or at the moment that is asked for (replay.c)
 *   begin   one change of the catalog: storages that are missing, ids for the tables, a clean-up record for each id
 *   load    rows, keys and segments under these ids, which nobody can see (restore_rows.c), then the log (replay.c)
 *   show    one change of the catalog: the tables take their names, their clean-up records go
 *
 * Until then everybody sees the old state. Whatever ends the job before, the clean-up records are there, and what was
 * loaded is removed as if its tables had been dropped. The last step leaves a mark, so that a job whose end was not
 * recorded is not done again.
 *
 * Each file of the backup is verified before it is read; of a backup in a storage only those come here that are needed.
 *
 * RESTORE DATABASE (restore.c) replaces the existing tables. RESTORE TABLE and RESTORE USER .. FROM
 * (restore_table.c) add one table, or write its rows into the existing table (restore_in_place.c).
 * restore_users.c does both for the users of one tenant. restore_records.c adds history, calls and durable streams. */
#ifndef KL_ENGINE_BACKUP_RESTORE_H
#define KL_ENGINE_BACKUP_RESTORE_H

#include "engine/backup/backup.h"

struct kl__restore_table {
    struct kl_table *table; /* as it was backed up, or at the moment that was asked for; counted. Its id is new, and its
                               indexes have those after it */
    struct kl_table *base;  /* with a log: as it was backed up; counted; NULL: the same */
    uint32_t old_id;        /* in the data directory that was backed up; 0: not known */
    uint32_t file;          /* of its rows; 0: none */
    bool with_history;      /* set before the load, for a table that will be shown under its own name */
    bool in_place;          /* set before the load: it stays hidden when others are shown */
    int64_t history_start_us, rewritten_us; /* see history/history.h; 0: none */
};
struct kl__restore_list {
    struct kl__restore_item {
        struct kl_slice name, record;
        size_t position; /* in the list as it was read from the backup */
    } * items;
    size_t n, cap;
};
struct kl__replay;
struct kl__restore_run {
    const char *location; /* of the backup */
    int64_t moment_us;    /* 0: that of the backup */
    struct kl_slice user; /* whose rows alone are wanted; ptr NULL: everybody's */
    bool is_pattern;      /* % in `user` matches any text */
    bool all_storages;    /* not only those that the tables need */
    bool with_activity;   /* calls and durable streams are wanted, if the backup has them */
    bool continues;       /* the job has steps after the commit with its mark, so it runs even if that is found */
    /* set by kl__restore_job */
    struct kl_engine *engine;
    struct kl__job *job;
    const _Atomic bool *stop;
    struct kl_backup *backup;
    struct kl__replay *replay; /* of the log, up to the moment; or NULL */
    struct kl__restore_table *tables;
    size_t n_tables, cap_tables;
    struct kl__restore_list storages;
    struct kl__restore_list namespaces, users, tokens; /* filled by the job's own visitor */
    struct kl_map new_accounts; /* user -> 1 + token_epoch in the backup: accounts that this server did not have */
    uint32_t records_file;      /* of the users' records; 0: none */
    uint32_t staging_id;        /* under which they are loaded; 0: they are not */
    struct kl_map histories;    /* old id of a table with_history -> its struct kl__restore_table */
    struct kl_arena arena;      /* of lists */
    struct kl_map erased;       /* user -> time: rows that were written until then stay away */
    uint64_t token;             /* in the names of files, so that they meet no others */
    uint64_t files;             /* of segments so far */
    uint64_t partitions;        /* that were loaded */
    bool begun, shown;
    bool was_done;        /* an earlier run of the job has committed its mark */
    size_t activity_done; /* earlier runs have restored the streams and calls of the users below this position */
};
/* Returns true if the restore includes the user, or the shared scope if the name is empty. */
static inline bool kl__restore_has_user(const struct kl__restore_run *run, struct kl_slice user) {
    if (run->user.ptr == NULL) {
        return true;
    }
    return run->is_pattern ? user.len > 0 && kl_acts_for_user(run->user, user) : kl_slice_eq(run->user, user);
}

/* ---- the steps (restore_steps.c) ---- */
/* Opens the backup, calls `steps`, removes what was loaded and not shown. A job that was done before does nothing. */
enum kl_rc kl__restore_job(struct kl_engine *e, struct kl__job *job, struct kl__restore_run *run,
    enum kl_rc (*steps)(struct kl__restore_run *run, struct kl_err *err), struct kl_err *err);
/* Tables that are wanted, storages, and users who were erased since. visit: what else there is; or NULL. */
enum kl_rc kl__restore_find(struct kl__restore_run *run,
    bool (*wants)(const struct kl__restore_run *run, const struct kl_table *t), kl__visit_definition *visit,
    struct kl_err *err);
enum kl_rc kl__restore_keep(struct kl__restore_run *run, struct kl__restore_list *l, struct kl_slice name,
    struct kl_slice record, struct kl_err *err);
enum kl_rc kl__restore_load(struct kl__restore_run *run, struct kl_err *err); /* begins, too */
/* Runs op as the last step, with the run as its ctx. pause: see ddl.h. */
struct kl__ddl_change;
enum kl_rc kl__restore_show(struct kl__restore_run *run, enum kl_rc (*op)(struct kl__ddl_change *c, struct kl_err *err),
    bool pause, struct kl_err *err);
/* Inside such an op: the loaded table appears; as: under another name, or NULL. */
enum kl_rc kl__restore_put(
    struct kl__ddl_change *c, const struct kl__restore_table *t, const struct kl_table_as *as, struct kl_err *err);
/* The user's rows up to that time stay away; 0: all come. */
int64_t kl__restore_erased_us(const struct kl__restore_run *run, struct kl_slice user);
/* Returns true if the account with this name at the restored moment has been erased since. */
bool kl__restore_skips_account(const struct kl__restore_run *run, struct kl_slice user);
/* Notes until when the user's rows stay away. The latest time counts. */
void kl__restore_erase(struct kl__restore_run *run, struct kl_slice user, int64_t until_us);
/* Users who were erased since the backup, into run->erased. */
enum kl_rc kl__restore_find_erased(struct kl__restore_run *run, struct kl_err *err);
/* Fails if another user was erased since then. Called in the last step, while no erasure can begin. */
enum kl_rc kl__restore_check_erased(struct kl__restore_run *run, struct kl_err *err);
/* Repeats the erasures since the restored moment in the SHARED tables of the current catalog that `is_restored`
 * accepts. The load cannot leave those rows out, because ON_ERASE may change them instead, and foreign keys may
 * cascade. It is idempotent, and follows the last step directly, also in a job that resumes. */
enum kl_rc kl__restore_repeat_erasures(struct kl__restore_run *run,
    bool (*is_restored)(const struct kl__restore_run *run, const struct kl_table *t), struct kl_err *err);
/* Notes that the last step creates this account of the backup, which allows its tokens to be restored. */
void kl__restore_new_account(struct kl__restore_run *run, const struct kl_user *u);
/* Puts the tokens of those accounts, after the accounts. Other accounts keep the tokens that they have: a token that
 * they lack was dropped on purpose. */
enum kl_rc kl__restore_tokens(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err);
/* What was restored is marked in the commit that shows it.
 * Key: KL_META_MARK u8 | "restored " | id of the job | '.' and a table or user, when it may restore several.
 * Value: u8 1, or 2 when files came that are in no log. The part "/activity" has u64 activity_done instead. */
#define KL__RESTORED_KEY KL_S("\x0drestored ")
#define KL__RESTORED_FILES KL_S("\x02")
void kl__restore_mark(
    const struct kl__restore_run *run, struct kl_batch *batch, struct kl_slice table, bool with_files);
enum kl_rc kl__restore_was_done(
    const struct kl__restore_run *run, struct kl_slice table, bool *ret, struct kl_err *err);
/* Records that the streams and calls of the users below this position are restored. */
void kl__restore_mark_activity(const struct kl__restore_run *run, struct kl_batch *batch, size_t position);
/* The file is here, and what was written. */
enum kl_rc kl__restore_need_file(const struct kl__restore_run *run, uint32_t number, struct kl_err *err);

/* ---- rows (restore_rows.c) ---- */
/* Rows, keys, index entries and segments under the new ids, which nobody can see yet. Waits for writers. */
enum kl_rc kl__restore_rows(struct kl__restore_run *run, const struct kl__restore_table *t, struct kl_err *err);
/* The folder of a partition in a storage, with a slash at its end; in the arena. */
enum kl_rc kl__restore_folder(const struct kl__restore_run *run, const struct kl_table *t, const struct kl_scope *scope,
    const char *storage_id, struct kl_arena *arena, const char **ret, struct kl_err *err);

/* ---- on their way to the writers (restore_out.c) ---- */
struct kl__restore_out;
struct kl__restore_out *kl__restore_out_new(struct kl_engine *e);
void kl__restore_out_free(struct kl__restore_out *o); /* accepts NULL */
enum kl_rc kl__restore_out_add(struct kl__restore_out *o, uint16_t shard, const struct kl_op *op, struct kl_err *err);
/* The same below the key of a partition of table or index `id`. KL_E_CORRUPT: there can be no such key. */
enum kl_rc kl__restore_out_below(
    struct kl__restore_out *o, const struct kl_scope *scope, uint32_t id, const struct kl_op *op, struct kl_err *err);
void kl__restore_out_seq(struct kl__restore_out *o, uint16_t shard, int64_t seq); /* of a row */
bool kl__restore_out_is_full(const struct kl__restore_out *o);                    /* it should be committed */
enum kl_rc kl__restore_out_commit(struct kl__restore_out *o, struct kl_err *err); /* all of it; waits for writers */

/* ---- history, calls and durable streams (restore_records.c); all wait for writers ---- */
/* Returns true if the restore needs any of them, and the backup or its log may have some. */
bool kl__restore_needs_records(const struct kl__restore_run *run);
/* Loads those of the backup. run->staging_id has been taken. */
enum kl_rc kl__restore_records(struct kl__restore_run *run, struct kl_err *err);
/* An operation on the dead family, from the backup or its log. */
struct kl__user_record {
    struct kl_slice user; /* empty: the shared scope */
    uint32_t id;          /* such as KL_CALLS_ID */
    int64_t time_us;      /* of the log entry; 0: from the backup */
    struct kl_op op;      /* with the rest of the key */
};
/* Loads it, unless the restore does not need it. */
enum kl_rc kl__restore_record(
    struct kl__restore_run *run, struct kl__restore_out *out, const struct kl__user_record *x, struct kl_err *err);
/* Adds the loaded changes to the history of their scopes: once before the tables are shown, and once with `is_final`
 * when the job ends, whatever its outcome. */
enum kl_rc kl__restore_changes(struct kl__restore_run *run, bool is_final, struct kl_err *err);
/* Replaces the user's durable streams and adds the missing calls, in one commit, unless an earlier run of the job has.
 * `position` is that of the user in the backup; a job must pass ascending positions. */
enum kl_rc kl__restore_activity(struct kl__restore_run *run, struct kl_slice user, size_t position, struct kl_err *err);

/* ---- in place (restore_in_place.c) ---- */
struct kl__in_place {
    struct kl_table *const *loaded;
    size_t n;
    struct kl_slice user;                                       /* whose rows; empty for SHARED tables */
    enum { KL__MARK_JOB, KL__MARK_TABLES, KL__MARK_USER } mark; /* what the commit completes, see kl__restore_mark */
};
/* The rows of the loaded tables take the place of those in the tables of their names, in one commit. */
enum kl_rc kl__restore_in_place(
    struct kl__restore_run *run, const struct kl__in_place *what, uint64_t *ret_rows, struct kl_err *err);

/* ---- one tenant (restore_users.c) ---- */
/* Runs the steps of a job that restores the users that run->user names, and changes nothing of any other user. */
enum kl_rc kl__restore_users(struct kl__restore_run *run, struct kl_err *err);

#endif
