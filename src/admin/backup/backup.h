/* BACKUP and RESTORE DATABASE, which run as background jobs. This header defines the contents of a backup's files.
 * directory.h manages the directory and the files without interpreting them.
 *
 * A backup contains the definitions, rows, key entries and index entries at one snapshot of the store, so it is
 * consistent. Hot rows are stored in the store's row format instead of Parquet, so a partition of three rows needs a
 * few hundred bytes and no file of its own, and is restored without decoding. Segments are copied unchanged.
 *
 * Ids are local to a data directory, so a backup identifies a table by its row file, a partition by its user, and an
 * index by its position in the table definition. The exception is history, which refers to tables by the ids in the
 * manifest (directory.h).
 *
 * In the records below, integers are little-endian, and `s` is a LEB128 length followed by that many bytes. The last
 * file of a backup contains the definitions:
 *   'n'  s name | namespace record                 'g'  s id | storage record (credentials are encrypted)
 *   'u'  s id   | user record                      't'  u32 number of the row file, or 0 | table record
 *   'o'  s namespace | topic record
 *   'b'  s name | backup schedule record (its state and list of backups are not included)
 *   'c'  s qualified name | connector record (secrets are encrypted; counters and positions are not included)
 *   'a'  s key without its kind byte | agent token record (auth/agent.c)
 *   'l'  s key without its kind byte | record of an incomplete backfill (storage/jobs/backfill_record.h)
 *   'v'  s key without its kind byte               a reserved name (modules/users/reserved_names.h)
 *   'q'  s session id | record                     a revoked session (auth/revoked.c); since format 29
 *   'w'  s key without its kind byte | record      the database and its locations (origin.h)
 *   'h'  u32 number of the user records file
 *   'm'  u32 number of the topic records file (backup_topics.h)
 * Each row file contains:
 *   'p'  user, empty for a SHARED table            starts a partition
 *   'r'  i64 _seq | row bytes                      a hot row or a tombstone
 *   'k'  s encoded primary key | row location      'i'  u8 index | s key suffix of the index entry | value
 *   's'  i64 last _seq | u32 file, or 0 if no rows remain | segment record
 *   'd'  i64 _seq                                  an archived row version that is dead
 *   'f'  i64 id | u32 file | file record           a file of a FILE column; several may share their content
 *   'e'  s key suffix | value                      other metadata of FILE columns (file_column/file_column.h)
 * The user records file contains history, agent calls and durable streams (kv/kv.h):
 *   'p'  user, empty for the shared scope
 *   'x'  u32 id, such as KL_CALLS_ID | s key suffix | value
 *
 * A partition record may be repeated. encrypt.h describes the additional file of an encrypted backup, index.h the files
 * of the index, and parts.h a backup of several Raft groups.
 *
 * Clients that subscribed to a table before it was restored receive all of its rows again. */
#ifndef KL_ADMIN_BACKUP_BACKUP_H
#define KL_ADMIN_BACKUP_BACKUP_H

#include "admin/backup/directory.h"
#include "auth/agent.h"
#include "request/run.h"
#include "storage/files/storages.h"
#include "storage/jobs/jobs.h"

enum kl__backup_kind {
    KL__BACKUP_NAMESPACE = 'n',
    KL__BACKUP_STORAGE = 'g',
    KL__BACKUP_USER = 'u',
    KL__BACKUP_TABLE = 't',
    KL__BACKUP_TOPIC = 'o',
    KL__BACKUP_SCHEDULE = 'b',
    KL__BACKUP_CONNECTOR = 'c',
    KL__BACKUP_TOKEN = 'a',
    KL__BACKUP_BACKFILL = 'l',
    KL__BACKUP_RESERVATION = 'v',
    KL__BACKUP_REVOCATION = 'q',
    KL__BACKUP_ORIGIN = 'w',
    KL__BACKUP_TOPIC_RECORDS = 'm',
    KL__BACKUP_USER_RECORDS = 'h',
    KL__BACKUP_USER_RECORD = 'x',
    KL__BACKUP_PARTITION = 'p',
    KL__BACKUP_ROW = 'r',
    KL__BACKUP_KEY = 'k',
    KL__BACKUP_INDEX = 'i',
    KL__BACKUP_SEGMENT = 's',
    KL__BACKUP_DEAD = 'd',
    KL__BACKUP_FILE = 'f',
    KL__BACKUP_FILE_ENTRY = 'e',
};

/* ---- locations and job submission (submit.c) ---- */
struct kl__backup_location {
    struct kl_backup_rules rules;
    char data[4096], base[4096]; /* buffers for the directories in `rules`; `data` has its symbolic links resolved */
};
/* Sets *ret to the rules for backup paths on this server. Relative paths start at storage.backups_path, or by default
 * at the parent of the data directory. ret->rules points into *ret. Returns KL_E_IO or KL_E_INVALID_INPUT on
 * failure. */
enum kl_rc kl__backup_location(struct kl_engine *e, struct kl__backup_location *ret, struct kl_err *err);
#define KL__BACKUP_KEY_BYTES (KL_BACKUP_PATH_MAX + 16)
/* Builds in `ret` and returns the job key of a backup to `path`. */
struct kl_slice kl__backup_key(const char *path, char ret[KL__BACKUP_KEY_BYTES]);
/* Parameters for submitting a backup or restore job. */
struct kl__backup_request {
    enum kl__backup_action { KL__BACKUP_WRITE, KL__BACKUP_RESTORE, KL__BACKUP_VERIFY } action;
    int64_t restore_time_us; /* target time of a point-in-time restore; 0 restores the state in the backup */
    struct kl_slice ns;      /* namespace to back up or restore; empty means the whole database */
    struct kl_slice users;   /* user pattern of BACKUP USER; empty means all users */
    const char *path;
    const char *keyring;      /* location in RESTORE .. KEYRING; NULL or empty if there is none */
    struct kl_slice schedule; /* name of the schedule that requests the backup; empty if a statement does */
};
/* Queues a backup, restore or verification job and stores its id in ret_id. Blocks and fails like kl__job_submit. */
enum kl_rc kl__backup_submit(
    struct kl_engine *e, const struct kl__backup_request *o, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* Queues the job of RESTORE TABLE, USER or SHARDS in the same way. restore/table.c describes its subject. */
enum kl_rc kl__restore_table_submit(struct kl_engine *e, const struct kl_plan *p, const char *path, const char *keyring,
    char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* Summary of a backup's manifest, and the node that stores the backup. */
struct kl__backup_summary {
    char job[KL__JOB_ID_BYTES]; /* id of the job that created the backup; empty if the manifest does not record it */
    /* log position from which commits are archived for point-in-time restore; 0 if the backup cannot have such a log */
    uint64_t position;
    int64_t log_id, taken_us; /* id of the cluster's Raft log and time of the snapshot, as in struct kl_backup_info */
    uint64_t database;        /* id of the database that made the backup; 0 if another node stores it */
    uint16_t node; /* id of the node that stores the backup (peer.h); 0 if this node can access the backup directly */
    uint16_t unreachable_node; /* a node that could not be queried, or 0; also set if the result is KL_E_NOT_FOUND */
};
/* Reads the manifest of the backup at `path` into *ret. In a cluster, it also queries the other nodes for a directory
 * path and picks the newest backup. Blocks. Returns KL_E_NOT_FOUND if there is no backup. */
enum kl_rc kl__backup_read_summary(struct kl_engine *e, const struct kl_backup_rules *rules, const char *path,
    struct kl__backup_summary *ret, struct kl_err *err);
/* The parsed subject of a backup or restore job, which is the two-line string that stores the job's parameters. The
 * first line is the namespace (empty for the whole database), optionally followed by '@' and the target time. For
 * BACKUP USER, it is '=' and the user pattern instead. The second line is the backup's location. */
struct kl__backup_subject {
    struct kl_slice ns, users;
    int64_t restore_time_us;
    const char *path;
};
/* Parses the parameter string (subject) of a backup or restore job. The result points into the job and is valid while
 * the job runs. */
struct kl__backup_subject kl__backup_subject(const struct kl__job *job);
/* Returns a job's subject without its optional first line, which is '+' and the location in RESTORE .. KEYRING. Sets
 * *ret_keyring to that location, or to an empty string. */
const char *kl__backup_split_subject(const struct kl__job *job, struct kl_slice *ret_keyring);
/* Fails if the manifest shows that the backup cannot be restored with, or without, a KEYRING clause. */
enum kl_rc kl__restore_check_encryption(
    struct kl_engine *e, const struct kl_backup *b, bool has_keyring, struct kl_err *err);
/* The keys that a statement may use: those of its server, and those of its KEYRING clause. */
struct kl__key_source {
    struct kl_engine *engine;
    const struct kl_backup_rules *rules;
    struct kl_slice keyring; /* empty without that clause */
    const _Atomic bool *stop;
};
/* Adds those keys. A keyring must have `page`, which contains the database key of the backup. */
enum kl_rc kl__backup_keys_open(
    struct kl__backup_keys *k, const struct kl__key_source *source, uint64_t page, struct kl_err *err);
/* What a statement requires of its backup. */
struct kl__source_needs {
    struct kl_slice ns;      /* a namespace that it must contain, or empty */
    int64_t restore_time_us; /* if positive, it must have been taken by then */
    bool has_keyring;        /* if false, this server must have its keys */
};
/* Checks that a backup exists at `path`, and meets the needs. A backup that is still in progress passes, because it has
 * no manifest yet. */
enum kl_rc kl__backup_check_source(struct kl_engine *e, const struct kl_backup_rules *rules, const char *path,
    const struct kl__source_needs *needs, struct kl_err *err);
/* Fails if the backup was taken after the target time of a point-in-time restore. */
enum kl_rc kl__backup_require_taken_by(const struct kl_backup *b, int64_t restore_time_us, struct kl_err *err);
/* Returns true if a backup job for this path is queued or running. A restore from the path waits for that job. */
bool kl__backup_in_progress(struct kl_engine *e, const char *path);
/* Waits until there is no such job, or *stop is set. On a job's thread, that cannot deadlock, because jobs start in
 * submission order, so the backup is already running on another thread. */
void kl__backup_await(struct kl_engine *e, const char *path, const _Atomic bool *stop);
/* Returns true if the namespace `name` matches the filter `ns`, ignoring case. An empty filter matches all
 * namespaces. */
static inline bool kl__backup_has_namespace(struct kl_slice ns, const char *name) {
    return ns.len == 0 || kl_slice_ieq_str(ns, name);
}

/* ---- backups in a storage (backup_storage.c) ---- */
/* Resolves the path or URL in a statement to a location, which is an absolute local path or "storage://id/path". In a
 * cluster, a relative path stays relative, because each node has its own base directory. Returns KL_E_NOT_FOUND if no
 * storage covers the URL. */
enum kl_rc kl__backup_find_location(struct kl_engine *e, const struct kl_backup_rules *rules, struct kl_slice input,
    char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);
/* Returns true for a remote location, which has the form "storage://id/path". */
bool kl__backup_is_remote(const char *location);
/* Opens the storage of a remote location, and points *ret_path at the path within it. The caller closes *ret with
 * kl__archive_close. */
enum kl_rc kl__backup_storage(struct kl_engine *e, const char *location, struct kl__open_storage **ret,
    const char **ret_path, struct kl_err *err);
/* Checks that a new backup can be written to a remote location. Returns KL_E_EXISTS if the location is not empty. */
enum kl_rc kl__backup_remote_check_empty(struct kl_engine *e, const char *location, struct kl_err *err);
/* Builds the path of the local staging directory for the job `id`, and returns rules that allow that path. The caller
 * that uses the directory must remove it. */
struct kl_backup_rules kl__backup_stage(const struct kl_engine *e, const char *id, char ret_path[KL_BACKUP_PATH_MAX]);
/* Uploads a finished backup from the job's staging directory to a remote location. The job can no longer be cancelled
 * once the upload of the manifest, which completes the backup, has begun. */
enum kl_rc kl__backup_upload(
    struct kl_engine *e, struct kl__job *job, struct kl_backup *b, const char *location, struct kl_err *err);
/* Opens the backup at any location. If it is in a storage or on another node, only the manifest is downloaded, into the
 * directory `stage`. The caller closes *ret with kl_backup_close. */
enum kl_rc kl__backup_open(struct kl_engine *e, const struct kl_backup_rules *rules, const char *location,
    const char *stage, struct kl_backup **ret, struct kl_err *err);
/* Downloads one file of a backup from kl__backup_open into its staging directory. Does nothing for a local backup. */
enum kl_rc kl__backup_fetch(struct kl_engine *e, const char *location, const struct kl_backup *b, uint32_t number,
    const _Atomic bool *stop, struct kl_err *err);
/* Makes kl_backup_in_new read from the remote location of a backup, so that its file need not be fetched. `location`
 * and `stop` must outlive those reads. */
void kl__backup_stream(struct kl_engine *e, const char *location, struct kl_backup *b, const _Atomic bool *stop);
/* Removes a complete or partial backup from a remote location. */
enum kl_rc kl__backup_remote_remove(
    struct kl_engine *e, const char *location, const _Atomic bool *stop, struct kl_err *err);

/* ---- reading a backup (backup_read.c) ---- */
struct kl__backup_definition {
    enum kl__backup_kind kind;
    uint32_t id; /* id of the table or topic in the data directory that was backed up; 0 if unknown */
    /* the table's original record in the backup if log replay has changed its definition (restore/replay.c); otherwise
     * ptr is NULL */
    struct kl_slice base;
    uint32_t file; /* number of the table's row file or of the user records file; 0 if there is none */
    struct kl_slice name, record;
};
/* Callback that receives one definition, which is valid only during the call. */
typedef enum kl_rc kl__visit_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err);
/* Calls `visit` for each definition in the backup. Stops at the first result other than KL_OK and returns it. Returns
 * KL_E_CORRUPT if a record is malformed. */
enum kl_rc kl__backup_definitions(struct kl_backup *b, kl__visit_definition *visit, void *ctx, struct kl_err *err);
/* Returns the kind of the definition that an operation on KL_CF_META changes, or 0 if backups have no such record. */
enum kl__backup_kind kl__backup_kind_of(const struct kl_op *op);
/* Decodes a KL__BACKUP_TOKEN definition. The token points into `key`, which is a buffer that the caller provides.
 * Returns KL_E_UNCHANGED if the definition is an entry of the index that finds tokens by id; such entries occur only in
 * a backup's log. */
enum kl_rc kl__backup_token_read(
    struct kl_slice name, struct kl_slice record, struct kl_key *key, struct kl_agent_token *ret, struct kl_err *err);
/* A decoded record of a backup's row file or user records file (history, agent calls and durable streams). */
struct kl__backup_entry {
    enum kl__backup_kind kind;
    uint8_t index;
    uint32_t file;
    uint32_t id;           /* kind of a user record, such as KL_CALLS_ID */
    int64_t seq;           /* the _seq of a row, or the id of a file in a FILE column */
    struct kl_slice key;   /* key suffix, without the partition prefix */
    struct kl_slice value; /* the record's value; for a partition record, the user who owns the partition */
};
/* Decodes a record into *ret, which borrows from `bytes`. Returns false if the record is malformed. */
bool kl__backup_entry_read(struct kl_slice bytes, struct kl__backup_entry *ret);
/* Callback that receives one user record, that is, a record of history, agent calls or durable streams. `user` is empty
 * for the shared scope. The arguments are valid only during the call. */
typedef enum kl_rc kl__visit_user_record(
    void *ctx, struct kl_slice user, const struct kl__backup_entry *x, struct kl_err *err);
/* Calls `visit` for each record of history, agent calls or durable streams in the backup. Stops at the first result
 * other than KL_OK and returns it. Returns KL_E_CORRUPT if a record is malformed. */
enum kl_rc kl__backup_each_user_record(
    struct kl_backup *b, uint32_t file, kl__visit_user_record *visit, void *ctx, struct kl_err *err);
/* Sets an error that reports that the backup's history, agent calls or durable streams are corrupt, and returns
 * KL_E_CORRUPT. */
enum kl_rc kl__backup_fail_records(struct kl_err *err);

/* ---- writing rows (backup_rows.c) ---- */
struct kl__backup_run {
    struct kl_engine *engine;
    struct kl_backup *backup;
    struct kl_snapshot *snap;
    const _Atomic bool *stop;
    struct kl_slice users; /* user pattern of BACKUP USER; empty means all users and the shared scope */
    bool is_part;          /* omit the shared scope, which the main backup has */
    struct kl__backup_encryption *encryption; /* NULL without a master key; see encrypt.h */
};
/* Returns true if the backup includes the user, or the shared scope if the name is empty. */
static inline bool kl__backup_has_user(const struct kl__backup_run *run, struct kl_slice user) {
    if (user.len == 0) {
        return run->users.len == 0 && !run->is_part;
    }
    return run->users.len == 0 || kl_acts_for_user(run->users, user);
}
/* Writes the included partitions of `n` USER or SHARED tables to a new row file each, all of which are open at once.
 * Sets ret_files[i] to the number of a table's file, or to 0 if it has no rows. */
enum kl_rc kl__backup_rows(
    struct kl__backup_run *run, struct kl_table *const *tables, size_t n, uint32_t *ret_files, struct kl_err *err);

/* ---- writing user records (backup_records.c) ---- */
/* Writes the user records file. It contains the history of the tables whose ids are the keys of `tables`, and if
 * `with_activity` is set, also agent calls and durable streams. Sets *ret_file to the file's number, or to 0 if there
 * are no records. */
enum kl_rc kl__backup_user_records(struct kl__backup_run *run, const struct kl_map *tables, bool with_activity,
    uint32_t *ret_file, struct kl_err *err);

/* Starts BACKUP, RESTORE, VERIFY BACKUP or SHOW BACKUPS. Calls kl__run_resume when it has finished. */
void kl__backup_start(struct kl__run *r, struct kl__stmt *s);
/* Starts ALTER ORIGINAL (adoption.c). Calls kl__run_resume when it has finished. */
void kl__alter_original_start(struct kl__run *r, struct kl__stmt *s);
/* Starts DROP RESTORED COPY (drop_copy.c). Calls kl__run_resume when it has finished. */
void kl__drop_restored_copy_start(struct kl__run *r, struct kl__stmt *s);
/* Starts ALTER ENCRYPTION (ddl_encryption.c). Calls kl__run_resume when it has finished. */
void kl__alter_encryption_start(struct kl__run *r, struct kl__stmt *s);
/* Starts a CREATE, ALTER or DROP BACKUP SCHEDULE statement (ddl_schedule.c). Calls kl__run_resume when it has
 * finished. */
void kl__backup_schedule_start(struct kl__run *r, struct kl__stmt *s);
extern const struct kl__job_kind kl__backup_kind, kl__restore_kind, kl__restore_table_kind, kl__verify_backup_kind;

#endif
