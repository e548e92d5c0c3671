/* BACKUP and RESTORE DATABASE: jobs over backup/, which knows folders and files, not what is in them.
 *
 * A backup is the state at one snapshot of the store: definitions, rows and the entries of keys and indexes, so nothing
 * in it can contradict. Rows of the hot store are kept as their bytes, not as Parquet: a partition of three rows costs
 * some hundred bytes and no file, and comes back without being read. Segments are copied as they are.
 *
 * Ids do not leave the data directory: a table is told by the file of its rows, a partition by its user, an index by
 * its place in the definition. The exception is history, which names tables by the ids in the list (folder.h).
 *
 * The last file has the definitions. Records, integers little-endian, `s` a LEB128 length and bytes:
 *   'n'  s name | record of the namespace          'g'  s id | record of the storage (credentials are sealed)
 *   'u'  s id   | record of the user               't'  u32 file of its rows, 0: it has none | record of the table
 *   'o'  s namespace | record of the topic, which has no messages
 *   'q'  s namespace | s name of the topic | s key | record of a standing query, which has told nothing yet
 *   'b'  s name | record of the backup schedule, which has made nothing yet
 *   'a'  s key after its kind | record of an agent's token (auth/agent.c)
 *   'h'  u32 file of the users' records
 * and each file of rows:
 *   'p'  user, empty: SHARED                       what follows is in this partition
 *   'r'  i64 _seq | row bytes                      a row of the hot store, or the tombstone of one
 *   'k'  s encoded primary key | place             'i'  u8 index | s rest of the entry's key | value
 *   's'  i64 last _seq | u32 file, 0: no rows are left | record of the segment
 *   'd'  i64 _seq                                  an archived version that is dead
 *   'f'  i64 id | u32 file | record of the file    a file of a FILE column; several may have the same content
 *   'e'  s rest of the entry's key | value         what else is known of files (file/file.h)
 * and the file of the users' records, which are history, calls of agents and durable streams (store/store.h):
 *   'p'  user, empty: the shared scope
 *   'x'  u32 id, such as KL_CALLS_ID | s rest of the key | value
 *
 * Clients that followed the table before it was restored get all rows anew. */
#ifndef KL_ENGINE_BACKUP_H
#define KL_ENGINE_BACKUP_H

#include "auth/agent.h"
#include "engine/backup/folder.h"
#include "engine/scan/storages.h"
#include "engine/jobs/jobs.h"
#include "engine/request/run.h"

enum kl__backup_kind {
    KL__BACKUP_NAMESPACE = 'n',
    KL__BACKUP_STORAGE = 'g',
    KL__BACKUP_USER = 'u',
    KL__BACKUP_TABLE = 't',
    KL__BACKUP_TOPIC = 'o',
    KL__BACKUP_SCHEDULE = 'b',
    KL__BACKUP_QUERY = 'q',
    KL__BACKUP_TOKEN = 'a',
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

/* ---- where, and what (ddl_backup.c) ---- */
struct kl__backup_location {
    struct kl_backup_rules rules;
    char data[4096], base[4096]; /* without symbolic links */
};
enum kl_rc kl__backup_location(struct kl_engine *e, struct kl__backup_location *ret, struct kl_err *err);
#define KL__RESTORE_KEY KL_S("restore") /* of all jobs that read one: there is one at a time */
#define KL__BACKUP_KEY_BYTES (KL_BACKUP_PATH_MAX + 16)
/* Of the job that writes a backup there. */
struct kl_slice kl__backup_key(const char *path, char ret[KL__BACKUP_KEY_BYTES]);
/* Asks for the job of a backup or restore. */
struct kl__backup_order {
    bool restore;
    int64_t moment_us;     /* to restore to; 0: that of the backup */
    struct kl_slice ns;    /* empty: the whole database */
    struct kl_slice users; /* the pattern of BACKUP USER; empty: all */
    const char *path;
    struct kl_slice schedule; /* that wants it; empty: a statement does */
};
enum kl_rc kl__backup_submit(
    struct kl_engine *e, const struct kl__backup_order *o, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* What the list of the backup there says. */
struct kl__backup_listed {
    char job[KL__JOB_ID_BYTES]; /* that made it; empty: it does not say */
    uint64_t position;          /* where its log begins; 0: it can have none */
    int64_t log_id, taken_us;   /* as in struct kl_backup_about */
    uint16_t node;              /* of the other server in whose folder it lies (peer.h); 0: it is reached from here */
    uint16_t away;              /* a server that could not be asked, also after KL_E_NOT_FOUND; 0: none */
};
enum kl_rc kl__backup_read_list(struct kl_engine *e, const struct kl_backup_rules *rules, const char *path,
    struct kl__backup_listed *ret, struct kl_err *err);
/* Subject of the jobs: namespace, empty for the whole database; '@' and a moment, if there is one; newline; place.
 * For BACKUP USER the first line is '=' and the pattern. */
struct kl__backup_subject {
    struct kl_slice ns, users;
    int64_t moment_us;
    const char *path;
};
struct kl__backup_subject kl__backup_subject(const struct kl__job *job);
/* Whether a backup is being written to the path, or will be: a restore from there waits for it. */
bool kl__backup_under_way(struct kl_engine *e, const char *path);
static inline bool kl__backup_wants(struct kl_slice ns, const char *name) {
    return ns.len == 0 || kl_slice_ieq_str(ns, name);
}

/* ---- in a storage (backup_storage.c) ---- */
/* What a statement names, as a place: an absolute path of this machine, or "storage://id/path". In a cluster a relative
 * path stays so: each server has a base of its own. KL_E_NOT_FOUND: no storage covers the address. */
enum kl_rc kl__backup_find_location(struct kl_engine *e, const struct kl_backup_rules *rules, struct kl_slice given,
    char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);
bool kl__backup_is_remote(const char *location); /* the latter; the rest is for such places */
enum kl_rc kl__backup_storage(struct kl_engine *e, const char *location, struct kl__open_storage **ret,
    const char **ret_path, struct kl_err *err); /* ended with kl__archive_close */
/* Whether a backup could begin there. */
enum kl_rc kl__backup_remote_free(struct kl_engine *e, const char *location, struct kl_err *err);
/* The folder of this machine that a backup passes through, by the job's id. Whoever uses it removes it. */
struct kl_backup_rules kl__backup_stage(const struct kl_engine *e, const char *id, char ret_path[KL_BACKUP_PATH_MAX]);
/* Takes a finished backup there, and cannot be cancelled once it is whole. */
enum kl_rc kl__backup_upload(
    struct kl_engine *e, struct kl__job *job, struct kl_backup *b, const char *location, struct kl_err *err);
/* Opens the backup of any place. Of one in a storage, or at another server, the list alone comes, into the folder
 * `stage`. */
enum kl_rc kl__backup_open(struct kl_engine *e, const struct kl_backup_rules *rules, const char *location,
    const char *stage, struct kl_backup **ret, struct kl_err *err);
/* One more file of such a backup; those of others are here. */
enum kl_rc kl__backup_fetch(struct kl_engine *e, const char *location, const struct kl_backup *b, uint32_t number,
    const _Atomic bool *stop, struct kl_err *err);
/* Removes the backup there, or what is left of one. */
enum kl_rc kl__backup_remote_remove(
    struct kl_engine *e, const char *location, const _Atomic bool *stop, struct kl_err *err);

/* ---- reading one (backup_read.c) ---- */
struct kl__backup_definition {
    enum kl__backup_kind kind;
    uint32_t id;          /* of a table or topic, in the data directory that was backed up; 0: not known */
    struct kl_slice base; /* of a table that the log has changed (replay.c): its record in the backup; or ptr NULL */
    uint32_t file;        /* of a table's rows, or of the users' records; 0: none */
    struct kl_slice name, record;
};
/* All of them, borrowed for the call. Stops at the first code that is not KL_OK. KL_E_CORRUPT. */
typedef enum kl_rc kl__visit_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err);
enum kl_rc kl__backup_definitions(struct kl_backup *b, kl__visit_definition *visit, void *ctx, struct kl_err *err);
/* Decodes a KL__BACKUP_TOKEN; the token borrows from `key`, a buffer of the caller. Returns KL_E_UNCHANGED for an entry
 * of the index by id, which only a log has. */
enum kl_rc kl__backup_token_read(
    struct kl_slice name, struct kl_slice record, struct kl_key *key, struct kl_agent_token *ret, struct kl_err *err);
/* A record of a file of rows or of users' records. False: it is none. */
struct kl__backup_entry {
    enum kl__backup_kind kind;
    uint8_t index;
    uint32_t file;
    uint32_t id;           /* of a user's record */
    int64_t seq;           /* or the id of a file */
    struct kl_slice key;   /* the rest of it */
    struct kl_slice value; /* of a partition: its user */
};
bool kl__backup_entry_read(struct kl_slice bytes, struct kl__backup_entry *ret);
/* Visits the file of the users' records. `user` is empty for the shared scope; all is borrowed for the call. */
typedef enum kl_rc kl__visit_user_record(
    void *ctx, struct kl_slice user, const struct kl__backup_entry *x, struct kl_err *err);
enum kl_rc kl__backup_each_user_record(
    struct kl_backup *b, uint32_t file, kl__visit_user_record *visit, void *ctx, struct kl_err *err);
/* Returns KL_E_CORRUPT with a message about that file. */
enum kl_rc kl__backup_fail_records(struct kl_err *err);

/* ---- rows out (backup_rows.c) ---- */
struct kl__backup_run {
    struct kl_engine *engine;
    struct kl_backup *backup;
    struct kl_snapshot *snap;
    const _Atomic bool *stop;
    struct kl_slice users; /* the pattern of BACKUP USER; empty: all users, and the shared scope */
};
/* Returns true if the backup includes the user, or the shared scope if the name is empty. */
static inline bool kl__backup_has_user(const struct kl__backup_run *run, struct kl_slice user) {
    return run->users.len == 0 || (user.len > 0 && kl_acts_for_user(run->users, user));
}
/* All partitions of a USER or SHARED table; ret_file 0: it has no rows. */
enum kl_rc kl__backup_rows(struct kl__backup_run *run, struct kl_table *t, uint32_t *ret_file, struct kl_err *err);

/* ---- the users' records out (backup_records.c) ---- */
/* Writes the history of the tables whose ids are the keys of `tables`, and if `with_activity` also calls and durable
 * streams. Sets *ret_file to 0 if there is nothing. */
enum kl_rc kl__backup_user_records(struct kl__backup_run *run, const struct kl_map *tables, bool with_activity,
    uint32_t *ret_file, struct kl_err *err);

/* BACKUP DATABASE, RESTORE DATABASE, RESTORE TABLE; ends in kl__run_resume. */
void kl__backup_start(struct kl__run *r, struct kl__stmt *s);
/* CREATE, ALTER and DROP BACKUP SCHEDULE (ddl_schedule.c); the same. */
void kl__backup_schedule_start(struct kl__run *r, struct kl__stmt *s);
extern const struct kl__job_kind kl__backup_kind, kl__restore_kind, kl__restore_table_kind;

#endif
