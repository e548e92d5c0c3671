/* Internal declarations for the files that generate the rows of system.*.
 *
 * A function that fills a table appends its rows to a struct kl__sys, and shows only the rows that the session may see.
 * It returns KL_E_TOO_LARGE, possibly without a message, or sets `failed`, if the rows do not fit in the arena. */
#ifndef KL_SYSTEM_SYSTEM_INTERNAL_H
#define KL_SYSTEM_SYSTEM_INTERNAL_H

#include "storage/writer/writer.h"
#include "system/system.h"

/* The users whose rows a query needs. A table may return the rows of other users too. Zero selects all users. */
struct kl__sys_users {
    bool by_email; /* the strings below are addresses (kl_directory_fold) instead of user ids */
    bool is_list;
    struct kl_slice *list; /* if is_list: the distinct values in ascending order */
    size_t n;
    struct kl_slice from, upto, prefix; /* otherwise: inclusive bounds and a common prefix; empty if unrestricted */
};
/* Evaluates the access path of a system table. The result is allocated in ev->arena. */
void kl__sys_users_init(struct kl__sys_users *users, const struct kl_access_path *path, struct kl_eval *ev);
/* Returns false if the users are a list that does not contain `id`. */
bool kl__sys_users_has(const struct kl__sys_users *users, struct kl_slice id);

/* A row builder that allocates from the request's arena. The caller appends values one at a time, in column order, and
 * a new row starts automatically after the last column. After an allocation failure, further appends do nothing. */
struct kl__sys {
    struct kl_engine *engine;
    struct kl_cat *cat;
    const struct kl_session *session;
    const struct kl_deadline *until; /* the statement's deadline; may be NULL */
    /* value ranges from the query's filter; rows outside them may be omitted; may be NULL */
    const struct kl_range_values *ranges;
    struct kl__sys_users users;
    struct kl_notices *notices; /* the statement's notices; may be NULL */
    struct kl_arena *arena;
    struct kl_val *vals;
    size_t width, n, cap;
    size_t at; /* index of the next column to write in the current row */
    bool failed;
};

void kl__sys_put(struct kl__sys *r, struct kl_val v); /* Appends a value without copying the data that it points to. */
/* Appends a NULL of the given type. */
void kl__sys_null(struct kl__sys *r, uint8_t type);
void kl__sys_text(struct kl__sys *r, const char *s); /* Appends a string without copying it, or NULL if s is NULL. */
/* Appends a copy of a string as a value of the given type. */
void kl__sys_copy(struct kl__sys *r, uint8_t type, struct kl_slice s);
/* Appends a copy of a string, or NULL if the string is empty. */
void kl__sys_optional(struct kl__sys *r, uint8_t type, struct kl_slice s);
/* Appends a SMALLINT. */
void kl__sys_i16(struct kl__sys *r, int64_t i);
/* Appends an INT. */
void kl__sys_i32(struct kl__sys *r, int64_t i);
/* Appends a BIGINT. */
void kl__sys_i64(struct kl__sys *r, int64_t i);
/* Appends a BOOLEAN. */
void kl__sys_bool(struct kl__sys *r, bool b);
void kl__sys_time(struct kl__sys *r, int64_t us); /* Appends a TIMESTAMP in Unix microseconds, or NULL if us is 0. */
/* Appends a copy of the buffer's contents, and clears the buffer for reuse. */
void kl__sys_buf(struct kl__sys *r, uint8_t type, struct kl_buf *b);
void kl__sys_type(struct kl__sys *r, struct kl_type t); /* Appends the SQL name of a type. */
/* Appends a column default as SQL text, or NULL if there is no default. d may be NULL. */
void kl__sys_default(struct kl__sys *r, const struct kl_default *d);
/* Appends a whole row and copies its TEXT values. This is a kl__visit_values callback whose ctx is the struct
 * kl__sys. */
enum kl_rc kl__sys_copy_row(void *ctx, const struct kl_val *row, struct kl_err *err);
/* Returns KL_E_TOO_LARGE if an append has failed, otherwise KL_OK. */
static inline enum kl_rc kl__sys_rc(const struct kl__sys *r) { return r->failed ? KL_E_TOO_LARGE : KL_OK; }

/* Returns the next table that the session may query, or NULL at the end. *position starts at 0. Listings use this so
 * that they hide the same tables as pg_catalog. */
const struct kl_table *kl__sys_next_table(const struct kl__sys *r, size_t *position);

/* Describes a column for listings: either a catalog column or one of the system columns _seq and _deleted. */
struct kl__sys_col {
    const char *name;
    uint32_t id, ordinal;
    struct kl_type type;
    bool nullable;
    uint8_t pk_pos;
    const struct kl_default *def;
    const char *comment;
};
typedef void kl__sys_visit_col(struct kl__sys *r, const struct kl_table *t, const struct kl__sys_col *c);
/* Calls `visit` for each column of each table that the session may query. Includes _seq and _deleted, except for views
 * and system tables. */
void kl__sys_each_column(struct kl__sys *r, kl__sys_visit_col *visit);
/* Returns true for a table or view that was created by a statement, and false for a system table. */
static inline bool kl__sys_is_user_defined(const struct kl_table *t) { return t->type != KL_TABLE_SYSTEM; }

/* Fills a table that describes the catalog, such as system.tables. Returns KL_E_DECLINED for any other table. */
enum kl_rc kl__sys_catalog(struct kl__sys *r, uint32_t relation, struct kl_err *err);
/* Fills a table that describes the server's users or activity. Returns KL_E_DECLINED for any other table. */
enum kl_rc kl__sys_server(struct kl__sys *r, uint32_t relation, struct kl_err *err);
/* Fills a table that describes topics. Returns KL_E_DECLINED for any other table. */
enum kl_rc kl__sys_topics(struct kl__sys *r, uint32_t relation, struct kl_err *err);
/* Appends the rows in `list` that were fetched from other nodes for this table and the session's user. */
void kl__sys_remote_rows(struct kl__sys *r, const struct kl_table *t, const struct kl__remote_rows *list);
/* Fills system.stats. */
enum kl_rc kl__sys_stats(struct kl__sys *r, struct kl_err *err);
/* Appends the rows of system.stats that are cheap enough to sample every few seconds. This excludes the server's
 * version and state, and the counts of users and catalog objects. */
enum kl_rc kl__sys_runtime_metrics(struct kl__sys *r);
/* Fills system.stats_history, oldest sample first. */
enum kl_rc kl__sys_stats_history(struct kl__sys *r);
/* Fills system.cluster. */
void kl__sys_cluster(struct kl__sys *r);
/* Fills system.cluster_groups. */
void kl__sys_cluster_groups(struct kl__sys *r);
/* Fills system.shards. */
void kl__sys_shards(struct kl__sys *r);
/* Fills system.placements. */
void kl__sys_placements(struct kl__sys *r);
/* Fills system.raft_groups. */
void kl__sys_raft_groups(struct kl__sys *r);
/* Removes an erased user's entries from system.requests on this node. Any thread. */
void kl__request_log_forget_user(struct kl_engine *e, struct kl_slice user);
/* Fills system.requests, newest request first. */
enum kl_rc kl__sys_requests(struct kl__sys *r);
/* Fills system.problems. */
enum kl_rc kl__sys_problems(struct kl__sys *r);
/* Fills system.digests. Blocks until every node has hashed its entire store or has failed. */
enum kl_rc kl__sys_digests(struct kl__sys *r, struct kl_err *err);
/* Fills system.table_stats from the size cache, which it refreshes if necessary. */
enum kl_rc kl__sys_table_stats(struct kl__sys *r, struct kl_err *err);
/* Fills system.user_stats: from the size cache if the query needs all users, and otherwise by measuring. */
enum kl_rc kl__sys_user_stats(struct kl__sys *r, struct kl_err *err);
/* Fills system.streams with the durable streams of the session's user. */
enum kl_rc kl__sys_streams(struct kl__sys *r, struct kl_err *err);
/* Fills system.changes, reading only the change ids that r->ranges allows. */
enum kl_rc kl__sys_changes(struct kl__sys *r, struct kl_err *err);
/* Fills system.exports with the user's own exports, or with all exports for an administrator. */
enum kl_rc kl__sys_exports(struct kl__sys *r);
/* Fills system.connectors. */
enum kl_rc kl__sys_connectors(struct kl__sys *r, struct kl_err *err);
/* Appends this server's row of system.encryption. */
enum kl_rc kl__sys_encryption(struct kl__sys *r, struct kl_err *err);
/* Fills system.backup_schedules. */
enum kl_rc kl__sys_backup_schedules(struct kl__sys *r, struct kl_err *err);
/* Fills system.manifest. */
enum kl_rc kl__sys_manifest(struct kl__sys *r, struct kl_err *err);

/* ---- tables that have one row for each record of the store (system_records.c) ---- */

/* Opens a source that builds one row at a time, or returns NULL if scan->table is not such a table. */
struct kl_source *kl__sys_open_records(const struct kl__sys *r, const struct kl_scan *scan);
/* Appends the rows for a record, or nothing if the record is not shown. r->cat is set only for system.quotas. */
typedef enum kl_rc kl__sys_record(struct kl__sys *r, struct kl_slice key, struct kl_slice value, struct kl_err *err);
kl__sys_record kl__sys_user, kl__sys_session, kl__sys_token, kl__sys_quota, kl__sys_erasure, kl__sys_audit_entry;
/* Returns the latest time to which the schedule can restore: the end of its log, but at least the time of its newest
 * backup. */
int64_t kl__sys_logged_until(struct kl_engine *e, const struct kl_backup_schedule *s);

#endif
