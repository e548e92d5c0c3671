/* Restore jobs, which load tables from a backup in four steps:
 *
 *   find     reads the definitions in the backup, or those at the target time (replay.c)
 *   begin    one catalog change: creates missing storages, allocates table ids, adds a cleanup record for each id
 *   load     loads rows, keys and segments under these still invisible ids (rows.c), then the log (replay.c)
 *   publish  one catalog change: gives the tables their names, and deletes their cleanup records
 *
 * Clients see the old state until the last step. If the job ends earlier for any reason, the cleanup records remain,
 * and the loaded data is removed like that of a dropped table. The last step commits a completion marker, so that a job
 * whose completion was not recorded does not restore the data twice.
 *
 * Each file of the backup is verified before it is read. From a backup in a storage, only the required files are
 * downloaded. A restore of one user or one SHARED table reads and verifies only parts of them (scope.h).
 *
 * RESTORE DATABASE (restore.c) replaces the existing tables. RESTORE TABLE and RESTORE USER .. FROM (table.c)
 * add one table, or write its rows into the existing table (in_place.c). users.c does both for the
 * users of one tenant. records.c adds history, agent calls and durable streams. groups.h
 * describes how several Raft groups share the work. */
#ifndef KL_ADMIN_BACKUP_RESTORE_RESTORE_H
#define KL_ADMIN_BACKUP_RESTORE_RESTORE_H

#include "admin/backup/backup.h"
#include "admin/backup/keys.h"
#include "catalog/tag_map.h"
#include "topic_log/backup.h"

#define KL__RESTORE_TEXT_BYTES ((size_t)1 << 30) /* memory limit for the lists of one restore */

struct kl__restore_table {
    /* The table's definition in the backup or at the target time; holds a reference. It has a newly allocated id, and
     * its indexes use the ids that follow. */
    struct kl_table *table;
    /* the definition in the backup if the replayed log has changed it, otherwise NULL; holds a reference */
    struct kl_table *base;
    uint32_t old_id; /* the table's id in the data directory that was backed up; 0 if unknown */
    uint32_t file;   /* number of the table's row file; 0 if there is none */
    /* also load the table's history; set before the load, unless the table is restored with INTO */
    bool with_history;
    /* the rows are copied into an existing table, so this one is not added to the catalog; set before the load */
    bool in_place;
    uint32_t target_id; /* id of that existing table */
    bool is_kept;       /* an earlier run of the job created that table, so its rows are not replaced */
    /* RESTORE SHARDS omits the rows, but advances the sequences so that the rows can be copied back later */
    bool is_skipped;
    /* start of the table's history and time of its last rewrite (history/history.h); 0 if not set */
    int64_t history_start_us, rewritten_us;
};
struct kl__restore_list {
    struct kl__restore_item {
        struct kl_slice name, record;
        size_t position; /* the item's original index, in the order in which the backup was read */
        uint32_t old_id; /* for a topic, its id in the backup */
    } * items;
    size_t n, cap;
};
/* The main backup or the part (parts.h) whose files are being read. */
struct kl__restore_source {
    const char *location;
    struct kl_backup *backup;
    uint64_t token; /* makes the names of restored files unique; differs between restores, parts and loading groups */
};
struct kl__replay;
struct kl__restore_run {
    const char *location;    /* path or URL of the backup */
    struct kl_slice keyring; /* location in the KEYRING clause, or empty */
    int64_t restore_time_us; /* target time of a point-in-time restore; 0 restores the state in the backup */
    struct kl_slice user;    /* restore only this user's rows; if ptr is NULL, restore those of all users */
    bool is_pattern;         /* `user` is a pattern in which % matches any text */
    bool expects_shared;     /* one table is restored for all users, and is not known to be a USER table */
    bool is_whole;           /* restore the whole database, including storages and keys that no table needs */
    bool with_activity;      /* also restore agent calls and durable streams, if the backup has them */
    /* true if the job has more steps after committing its completion marker, so that it must run again even if that
     * marker exists */
    bool continues;
    bool is_by_table; /* the existing tables of `user` are replaced in separate commits; set before the last step */
    /* One byte for each shard, as numbered in struct kl_scope. The data of a shard whose byte is 0 is not restored. If
     * empty, all shards are restored. */
    struct kl_slice shards;
    const struct kl__task_kind *task; /* kl__restore_task, which kl__restore_job resets if there is only one group */
    /* The remaining fields are set while kl__restore_job runs. */
    struct kl_engine *engine;
    struct kl__job *job;
    const _Atomic bool *stop;
    struct kl_backup *backup;
    struct kl__restore_source source;
    struct kl__replay *replay; /* state of the log replay; NULL unless this is a point-in-time restore */
    struct kl__restore_table *tables;
    size_t n_tables, cap_tables;
    struct kl__restore_list storages;
    struct kl__restore_list shared_schedules; /* existing schedules that write where those of the origin do */
    struct kl__restore_list origins;          /* the records that describe the backup's database; see origin.h */
    struct kl__restore_list dropped; /* USER tables of the backup that are skipped because they no longer exist */
    /* definitions collected by the `visit` callback of kl__restore_find */
    struct kl__restore_list namespaces, users, tokens;
    struct kl__restore_list revocations; /* the revoked sessions, if the whole database is restored */
    /* Accounts that the restore creates; maps each user to its token_epoch in the backup plus 1. */
    struct kl_map new_accounts;
    uint32_t records_file; /* number of the user records file; 0 if there is none */
    /* id under which history, agent calls and durable streams are temporarily loaded; 0 if they are not loaded */
    uint32_t staging_id;
    struct kl_map histories;       /* tables whose history is restored: old table id -> struct kl__restore_table */
    struct kl_arena arena;         /* owns the names and records in the lists */
    struct kl_map erased;          /* erased users: user -> time up to which that user's rows are not restored */
    struct kl_buf receipts;        /* the erasure receipts beside the backup (receipts.h) */
    uint64_t token;                /* random number that identifies this run of the job */
    uint64_t losses;               /* identifies the shards that were lost when the load began; see groups.c */
    uint64_t files;                /* number of segment files restored so far */
    uint64_t partitions;           /* number of partitions loaded so far */
    uint64_t rows;                 /* number of rows written into existing tables */
    uint64_t lost_files;           /* number of uploaded files whose content is missing from the log */
    uint64_t lost_versions;        /* number of history entries that could not be copied into an existing table */
    uint64_t erased_rows;          /* SHARED rows that repeated erasures have deleted or changed */
    size_t n_incomplete_erasures;  /* users of whom they had to keep rows */
    uint64_t omitted_messages;     /* number of topic messages that were loaded without their content */
    struct kl_tag_map *placements; /* those of the backup; set only in group 0, once the load has begun; owned */
    struct kl__backup_keys keys;
    struct kl__restore_list key_lists; /* users and their key ids, if this database's lists lack one of them */
    struct kl_map key_list_bytes;      /* user -> size of the user's last record in key_lists */
    struct kl_map erased_owners;       /* set of the users in SHARED tables whose keys are destroyed */
    bool has_stopped_jobs;             /* the load has stopped a job of pg_cron */
    bool is_latest;                    /* restore_time_us comes from TO LATEST */
    bool begun, published;
    bool omits_messages;  /* rows were replaced in a closed table, whose changes are not published */
    bool needs_scrub;     /* the load may have written rows of erased users */
    bool has_plain_files; /* the run has requested the encryption of the files that it adds */
    bool was_done;        /* an earlier run of the job has committed the completion marker */
    /* earlier runs of the job have restored the durable streams and agent calls of the users before this position in
     * the backup */
    size_t activity_done;
};
/* Returns true if the restore includes the user, or the shared scope if the name is empty. */
static inline bool kl__restore_has_user(const struct kl__restore_run *run, struct kl_slice user) {
    if (run->user.ptr == NULL) {
        return true;
    }
    return run->is_pattern ? user.len > 0 && kl_acts_for_user(run->user, user) : kl_slice_eq(run->user, user);
}
/* Returns true if this Raft group restores the shard's data. */
bool kl__restore_loads_shard(const struct kl__restore_run *run, uint16_t shard);
/* Returns true if the restore includes the user or the shared scope, and this Raft group restores that data. */
bool kl__restore_loads_user(const struct kl__restore_run *run, struct kl_slice user);

/* ---- common steps (steps.c) ---- */
/* Runs a restore job: opens the backup, calls `steps`, and removes any data that was loaded but not made visible. If an
 * earlier run has committed the completion marker, `steps` is called only if run->continues is set. Frees the contents
 * of *run. */
enum kl_rc kl__restore_job(struct kl_engine *e, struct kl__job *job, struct kl__restore_run *run,
    enum kl_rc (*steps)(struct kl__restore_run *run, struct kl_err *err), struct kl_err *err);
/* Prepares a run whose parameters are set, and reads its completion markers. Always call kl__restore_deinit later. */
enum kl_rc kl__restore_init(struct kl_engine *e, struct kl__job *job, struct kl__restore_run *run, struct kl_err *err);
/* Opens the backup, and its log for a point-in-time restore. */
enum kl_rc kl__restore_open(struct kl__restore_run *run, struct kl_err *err);
/* Finishes restoring the history, starts the cleanup of data that was not made visible, and frees the run's state. */
void kl__restore_deinit(struct kl__restore_run *run);
/* Reads the backup's definitions into `run`: the tables that `wants` accepts, and the storages. Also finds the users
 * who were erased since the backup. `visit` receives all other definitions, with `run` as its context, and may be
 * NULL. */
enum kl_rc kl__restore_find(struct kl__restore_run *run,
    bool (*wants)(const struct kl__restore_run *run, const struct kl_table *t), kl__visit_definition *visit,
    struct kl_err *err);
/* Appends a copy of a name and a record to the list. Returns KL_E_TOO_LARGE if run->arena is full. */
enum kl_rc kl__restore_list_add(struct kl__restore_run *run, struct kl__restore_list *l, struct kl_slice name,
    struct kl_slice record, struct kl_err *err);
/* Allocates ids for run->tables and loads their data, which stays invisible to clients. Waits for the writer
 * threads. */
enum kl_rc kl__restore_load(struct kl__restore_run *run, struct kl_err *err);
/* Loads the messages and groups of the topics in `load`, which stay invisible too. Group 0 loads those of all parts. */
enum kl_rc kl__restore_load_topics(struct kl__restore_run *run, struct kl_topic_load *load, struct kl_err *err);
struct kl__ddl_change;
/* Runs `op` as a catalog change with this context, and waits for the commit. */
enum kl_rc kl__restore_change_catalog(struct kl__restore_run *run,
    enum kl_rc (*op)(struct kl__ddl_change *c, struct kl_err *err), void *ctx, bool pause, struct kl_err *err);
/* Runs `op` as the catalog change that makes the restored tables visible, with `run` as its context, and waits for the
 * commit. If `pause` is set, the other writer threads are paused (see ddl.h). Returns KL_E_CANCELLED if the job was
 * stopped first. */
enum kl_rc kl__restore_publish(struct kl__restore_run *run,
    enum kl_rc (*op)(struct kl__ddl_change *c, struct kl_err *err), bool pause, struct kl_err *err);
/* Adds a loaded table to the catalog, under the name in `as`, or under its own name if `as` is NULL. Call from the `op`
 * of kl__restore_publish. */
enum kl_rc kl__restore_add_table(
    struct kl__ddl_change *c, const struct kl__restore_table *t, const struct kl_table_as *as, struct kl_err *err);
/* Returns the time up to which the user's rows must not be restored because of an erasure, or 0 if the user was not
 * erased. */
int64_t kl__restore_erased_us(const struct kl__restore_run *run, struct kl_slice user);
/* Returns true if the account that had this name at the restored time has been erased since. */
bool kl__restore_skips_account(const struct kl__restore_run *run, struct kl_slice user);
/* Records that the user's rows up to `until_us` must not be restored. If called repeatedly, the latest time applies. */
void kl__restore_record_erasure(struct kl__restore_run *run, struct kl_slice user, int64_t until_us);
struct kl__erasure;
/* Records an erasure in the run `ctx`, unless it was complete before the backup began. */
enum kl_rc kl__restore_add_erased(void *ctx, const struct kl__erasure *x);
/* Adds the users who were erased since the backup, or are being erased, to run->erased. */
enum kl_rc kl__restore_find_erased(struct kl__restore_run *run, struct kl_err *err);
/* Returns KL_E_EXEC if another user has been erased since kl__restore_find_erased. Call in the restore's final catalog
 * change, while no erasure can begin. */
enum kl_rc kl__restore_check_erased(struct kl__restore_run *run, struct kl_err *err);
/* Creates auth.users if a restored table references it, and neither the server nor the restore has it. */
enum kl_rc kl__restore_create_accounts_table(struct kl__restore_run *run, struct kl_err *err);
/* Records that the restore creates this account of the backup, which allows its tokens to be restored. */
void kl__restore_new_account(struct kl__restore_run *run, const struct kl_user *u);
/* Writes the agent tokens of the newly created accounts to the batch. Call after writing the accounts. Existing
 * accounts keep their current tokens, because a token that they lack was dropped on purpose. */
enum kl_rc kl__restore_tokens(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err);
/* Completion markers record what a job has restored, in the commit that makes the data visible.
 *   key     KL_META_RESTORED u8 | job id | '.' and a table or user, if the job may restore several
 *   value   u8 1, or 2 if the restore added segment files, which a backup's log does not contain
 * The marker with the suffix "/activity" stores u64 activity_done instead. */
#define KL__RESTORED_FILES KL_S("\x02")
/* Adds the job's completion marker to the batch. `table` names the completed table or user, and is empty for the whole
 * job. Set `with_files` if the restore added segment files. */
void kl__restore_mark(
    const struct kl__restore_run *run, struct kl_batch *batch, struct kl_slice table, bool with_files);
/* Sets *ret to true if the job's completion marker for `table` (empty for the whole job) exists, and then also sets the
 * job's status message. */
enum kl_rc kl__restore_was_done(
    const struct kl__restore_run *run, struct kl_slice table, bool *ret, struct kl_err *err);
/* Adds a marker to the batch which records that the durable streams and agent calls of the users before this position
 * in the backup have been restored. */
void kl__restore_mark_activity(const struct kl__restore_run *run, struct kl_batch *batch, size_t position);
/* Sets run->activity_done from the progress marker of an earlier run of the job, if there is one. */
enum kl_rc kl__restore_read_activity_mark(struct kl__restore_run *run, struct kl_err *err);
#define KL__TOPIC_PART_BYTES 24
/* Builds and returns the suffix of the marker which records, for other Raft groups, that the job created a topic. */
struct kl_slice kl__restore_topic_part(uint32_t topic, char ret[KL__TOPIC_PART_BYTES]);
/* Downloads a file of run->source if necessary, and verifies its checksum unless its reader will verify the selected
 * chunks. Returns KL_E_CORRUPT on a mismatch. */
enum kl_rc kl__restore_prepare_file(const struct kl__restore_run *run, uint32_t number, struct kl_err *err);

/* ---- placements (placements.c) ---- */
/* Sets run->placements. In a sharded cluster, fails if a user that may be restored would lose its placement, or if a
 * shard of its placement is misplaced. */
enum kl_rc kl__restore_check_placements(struct kl__restore_run *run, struct kl_err *err);
/* Returns true if the backup has the same tag map as this server. */
bool kl__restore_has_same_placements(const struct kl__restore_run *run);
/* Works like kl__restore_prepare_file for a file with the records of many users. With placements, a file in a bucket is
 * not downloaded to this group's disk. It is then verified only at the end of each read. */
enum kl_rc kl__restore_prepare_records(const struct kl__restore_run *run, uint32_t number, struct kl_err *err);
/* Returns true, and counts the message, if group 0, which stores all restored messages, may not store its content. */
bool kl__restore_omits_message(struct kl__restore_run *run, struct kl_slice user, uint32_t partition);

/* ---- encryption (keys.c) ---- */
/* Reads the keyring and unlocks run->backup, if that is encrypted, and calls kl__restore_select. Fails if a page is
 * missing. Changes nothing. */
enum kl_rc kl__restore_unlock(struct kl__restore_run *run, const struct kl_backup_rules *rules, struct kl_err *err);
/* Adds a record that encrypt.h describes to run->key_lists or run->erased_owners. Fails if a page is missing. */
enum kl_rc kl__restore_key_record(
    struct kl__restore_run *run, uint8_t kind, struct kl_slice user, struct kl_slice ids, struct kl_err *err);
/* Commits the keyring's pages and the key ids of the restored users. Is idempotent. */
enum kl_rc kl__restore_import_keys(const struct kl__restore_run *run, struct kl_err *err);
/* Fails if this database cannot decrypt the segment or upload with this header, which is empty for plaintext. */
enum kl_rc kl__restore_check_file_key(const struct kl__restore_run *run, struct kl_slice header, struct kl_err *err);
/* Adds the number of erased users, or a warning about a plaintext backup, to the job's message. */
void kl__restore_report_keys(const struct kl__restore_run *run);

/* ---- rows (rows.c) ---- */
/* Loads a table's rows, keys, index entries and segments under its new ids, which are not visible yet. Waits for the
 * writer threads. */
enum kl_rc kl__restore_rows(struct kl__restore_run *run, const struct kl__restore_table *t, struct kl_err *err);
/* Returns the storage for a restored file that was in `storage_id`. If the table has left that storage and it does not
 * exist here, the result is the table's current storage. */
const char *kl__restore_storage_of(
    const struct kl__restore_run *run, const struct kl_table *t, struct kl_slice user, const char *storage_id);
/* Sets *ret to the directory of a partition in a storage, with a trailing slash, allocated in the arena. Returns
 * KL_E_NOT_FOUND if the storage does not exist. */
enum kl_rc kl__restore_partition_dir(const struct kl__restore_run *run, const struct kl_table *t,
    const struct kl_scope *scope, const char *storage_id, struct kl_arena *arena, const char **ret, struct kl_err *err);

/* ---- buffering operations for the writer threads (out.c) ---- */
struct kl__restore_out;
/* Creates an empty buffer of store operations. The caller frees it with kl__restore_out_free. */
struct kl__restore_out *kl__restore_out_new(struct kl_engine *e);
/* Frees the buffer and discards uncommitted operations. Accepts NULL. */
void kl__restore_out_free(struct kl__restore_out *o);
/* Copies an operation with a complete key into the shard's buffer. */
enum kl_rc kl__restore_out_add(struct kl__restore_out *o, uint16_t shard, const struct kl_op *op, struct kl_err *err);
/* Buffers an operation whose keys are relative to the scope's partition of the table or index `id`. Returns
 * KL_E_CORRUPT if a key is too long or a range is reversed. */
enum kl_rc kl__restore_out_add_relative(
    struct kl__restore_out *o, const struct kl_scope *scope, uint32_t id, const struct kl_op *op, struct kl_err *err);
/* Records the _seq of a restored row, so that later sequence numbers are higher. */
void kl__restore_out_seq(struct kl__restore_out *o, uint16_t shard, int64_t seq);
/* Returns true if the buffer is large enough that the caller should commit it. */
bool kl__restore_out_is_full(const struct kl__restore_out *o);
/* Commits all buffered operations and waits for the writer threads. Returns the first error. */
enum kl_rc kl__restore_out_commit(struct kl__restore_out *o, struct kl_err *err);

/* ---- history, agent calls and durable streams (records.c); these may wait for the writer threads ---- */
/* Returns true if the restore needs history, agent calls or durable streams, and the backup or its log may have
 * some. */
bool kl__restore_needs_records(const struct kl__restore_run *run);
/* Fills run->histories, if run->staging_id has been allocated. */
void kl__restore_find_histories(struct kl__restore_run *run);
/* Loads history, agent calls and durable streams from a file of run->source, if there is one and they are needed. */
enum kl_rc kl__restore_records(struct kl__restore_run *run, uint32_t file, struct kl_err *err);
/* An operation on a record of history, agent calls or durable streams in KL_CF_DEAD, read from the backup or its
 * log. */
struct kl__user_record {
    struct kl_slice user; /* owner of the record; empty for the shared scope */
    uint32_t id;          /* kind of the record, such as KL_CALLS_ID */
    int64_t time_us;      /* time of the log entry; 0 if the record comes from the backup */
    struct kl_op op;      /* the store operation; its keys omit the prefix that holds the scope and the record kind */
};
/* Buffers the operation in `out`, unless the restore does not need it. */
enum kl_rc kl__restore_record(
    struct kl__restore_run *run, struct kl__restore_out *out, const struct kl__user_record *x, struct kl_err *err);
/* Adds the history's change records that were loaded from the backup to the history of their scopes. Call once before
 * the tables become visible, and once with `is_final` when the job ends, whatever its outcome. */
enum kl_rc kl__restore_changes(struct kl__restore_run *run, bool is_final, struct kl_err *err);
/* Builds the key prefix of a scope's records of the kind `id` in the staging area. */
void kl__restore_staged_key(
    struct kl_key *k, const struct kl__restore_run *run, const struct kl_scope *scope, uint32_t id);
struct kl__change_record;
/* Adds a loaded change record to the transaction `w`, or adds its tables to the existing record of that change. */
enum kl_rc kl__restore_put_change(const struct kl__restore_run *run, struct kl__writer *w, const struct kl_scope *scope,
    struct kl__change_record *c, struct kl_err *err);
/* Adds the users who have activity, in the store or in the staging area, to a set. Visits all users. */
enum kl_rc kl__restore_find_activity(const struct kl__restore_run *run, struct kl_map *users, struct kl_err *err);
/* Replaces the user's durable streams and adds the missing agent calls in one commit, unless an earlier run of the job
 * has done so. `position` is the user's index in the backup; a job must pass ascending positions. */
enum kl_rc kl__restore_activity(struct kl__restore_run *run, struct kl_slice user, size_t position, struct kl_err *err);

/* ---- copying history into an existing table (history.c) ---- */
struct kl__history_copy {
    struct kl__restore_run *run;
    const struct kl__restore_table *source;
    const struct kl_table *decoder; /* definition for decoding the loaded rows: `target`, or that of the backup */
    const struct kl_table *target;
    const struct kl_scope *scope;
    struct kl__writer *writer;  /* the transaction that replaces the rows */
    uint64_t n_changes, n_lost; /* out: numbers of copied changes, and of omitted entries */
    int64_t start_us; /* out: time from which the history is complete; 0 if the partition keeps its own history */
};
/* Adds the loaded history of a partition to the transaction, unless the target partition has a history of its own. The
 * target partition must have no rows. */
enum kl_rc kl__restore_history(struct kl__history_copy *copy, struct kl_err *err);

/* ---- matching the tables of a backup with existing tables (match.c) ---- */
/* Returns true if the definition `now` is `before` or was created by altering it. */
bool kl__restore_has_evolved(const struct kl_table *now, const struct kl_table *before);
/* Returns KL_E_EXEC if a migration since the backup makes the rows of `t` unfit for its target table in `cat`. Any
 * thread. */
enum kl_rc kl__restore_check_migrations(
    const struct kl_cat *cat, const struct kl__restore_table *t, struct kl_err *err);
/* Returns the index in `decoder` of the values for the target's column `c`, or -1 if it gets its default. `decoder` is
 * either `loaded`, the definition in the backup, or a target that has evolved from it. */
int kl__restore_source_column(const struct kl_table *decoder, const struct kl_table *loaded, const struct kl_column *c);
/* Sets in_place and target_id for run->tables, which must be all USER tables of the backup. Tables that no longer exist
 * move to run->dropped, unless `keeps_missing` is set. Returns KL_E_EXEC if a table has no unambiguous target. */
enum kl_rc kl__restore_match_tables(struct kl__restore_run *run, bool keeps_missing, struct kl_err *err);

/* ---- restoring into existing tables (in_place.c) ---- */
struct kl__in_place {
    const struct kl__restore_table *const *loaded;
    size_t n;
    struct kl_slice user; /* the user whose rows are replaced; empty for SHARED tables */
    /* whether the commit marks the whole job, its tables or its user as restored; see kl__restore_mark */
    enum { KL__MARK_JOB, KL__MARK_TABLES, KL__MARK_USER } mark;
};
/* Replaces the user's rows in the existing tables with those of the loaded tables, in one commit.
 * Sets *ret_rows to the number of inserted rows. Retries on conflicts, and returns KL_E_CONFLICT or KL_E_STALE_PLAN if
 * they persist. */
enum kl_rc kl__restore_in_place(
    struct kl__restore_run *run, const struct kl__in_place *request, uint64_t *ret_rows, struct kl_err *err);
/* Removes the values from the error of a rejected row, because the job stores it. */
void kl__restore_redact_error(enum kl_rc rc, struct kl_err *err);

/* ---- one tenant (users.c) ---- */
/* Runs the steps of a job that restores the users who match run->user, without changing any other user. */
enum kl_rc kl__restore_users(struct kl__restore_run *run, struct kl_err *err);
/* Requests the encryption job if a file with this header is plaintext. Call it before committing the file's record. */
enum kl_rc kl__restore_note_header(struct kl__restore_run *run, struct kl_slice header, struct kl_err *err);

#endif
