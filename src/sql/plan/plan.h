/* Plans, the compiled form of statements. A plan is built once and shared by many executions. It is reference-counted
 * and immutable; struct kl_bound adds the values of one execution. */
#ifndef KL_SQL_PLAN_PLAN_H
#define KL_SQL_PLAN_PLAN_H

#include "copy/copy.h"
#include "sql/expr/expr.h"
#include "sql/lex/lex.h"
#include "sql/plan/executor.h"
#include "sql/plan/lock_mode.h"

struct kl_select;        /* defined in sql/exec/exec.h */
struct kl_policy_filter; /* defined in sql/plan/policy_filter.h */
struct kl_subquery;      /* defined in sql/plan/policy_filter.h */
struct kl_step;          /* defined in sql/plan/step.h */

/* The kinds of plans. api/statements.def describes each, and names the fields of struct kl_plan that it uses. */
enum kl_plan_kind {
#define KL_STATEMENT(kind, ...) KL_PLAN_##kind,
#include "../../../api/statements.def"
#undef KL_STATEMENT
};
/* The flags and the row of a kind in api/statements.def, which explains them. */
enum kl_statement_flag {
    KL_STATEMENT_WRITES = 1,
    KL_STATEMENT_IN_TXN = 2,
    KL_STATEMENT_TXN_DDL = 4,
    KL_STATEMENT_PAUSES = 8,
    KL_STATEMENT_TENANT = 16,
    KL_STATEMENT_ELEVATES = 32,
};
struct kl_statement_info {
    const char *name, *counted_tag, *audit_action;
    unsigned agent_scope, flags;
};
/* Returns the static description of a kind of statement. */
const struct kl_statement_info *kl_statement_info(enum kl_plan_kind kind);
/* Returns true if statements of this kind have the flag. */
static inline bool kl_statement_has(enum kl_plan_kind kind, enum kl_statement_flag flag) {
    return (kl_statement_info(kind)->flags & flag) != 0;
}

/* A predicate range is the range or set of values that a filter allows for one column. Scans use it to skip segments,
 * and live queries use it to find the subscriptions that a change may affect. It may cover too many rows, but never too
 * few. */
/* Whether a predicate range matches only non-NULL values, only NULL, or both. */
enum kl_range_null { KL_RANGE_VALUE, KL_RANGE_NULL, KL_RANGE_EITHER };
struct kl_predicate_range {
    int16_t col;  /* column number, or -1 if the filter implies no range */
    uint8_t null; /* whether the range matches NULL, as an enum kl_range_null */
    /* If n_in > 0, the value is one of `in`. Otherwise it lies between lo and hi, either of which may be NULL. */
    size_t n_in;
    const struct kl_expr **in;
    const struct kl_expr *lo, *hi;
    bool lo_excl, hi_excl;
    const struct kl_expr *in_set; /* in a subscription: subquery that supplies the values instead of `in` */
    /* In a subscription, the arms of an OR if they are more selective than this range. Each has a list of values, or
     * else a condition `when` that reads no row and must be true for the arm to match anything. */
    const struct kl_predicate_range *arms;
    size_t n_arms;
    const struct kl_expr *when;
};
/* A predicate range evaluated for one execution, using its parameters, session, now_us and arena. */
struct kl_range_values {
    const struct kl_range_values *next; /* another range that a row must also be in, or NULL */
    int16_t col;                        /* column number, or -1 if any row may match */
    uint8_t null;
    bool none;   /* set if no row can match */
    size_t n_in; /* number of values in `in`, which are distinct and ascending */
    struct kl_val *in;
    struct kl_val lo, hi; /* bounds; a NULL value means unbounded. All values have the column's type. */
    bool lo_excl, hi_excl;
};

/* A text search that every row must match, and the text index that finds the matching rows. */
struct kl_access_search {
    uint32_t index_id;
    int language;
    bool is_tsquery;             /* whether the query is a tsquery, rather than words typed into a search box */
    const struct kl_expr *query; /* search query; must not depend on the table's row */
};

/* A nearest-neighbor search (ORDER BY a distance, with a LIMIT) that a vector index can serve. */
struct kl_access_nearest {
    uint32_t index_id;
    const struct kl_expr *query; /* vector to search for, with the column's dimension; independent of the row */
    const struct kl_expr *filter, *limit, *offset; /* the statement's clauses; each is NULL if absent */
    const int16_t *slots;                          /* columns that the filter reads */
    size_t n_slots;
    /* for ORDER BY HYBRID(...): text search whose rows are also needed; otherwise NULL */
    const struct kl_access_search *search;
};

/* A condition that bounds the values of one column of a primary key or index. */
struct kl_access_bound {
    enum kl_bound_op { KL_BOUND_GT, KL_BOUND_GE, KL_BOUND_LT, KL_BOUND_LE, KL_BOUND_NOT_NULL, KL_BOUND_LIKE } op;
    const struct kl_expr *value; /* the bound, or the pattern for KL_BOUND_LIKE; unused for KL_BOUND_NOT_NULL */
};

/* A residual filter: the conditions of a filter that a table scan may evaluate itself, because they read only its table
 * and are deterministic. */
struct kl_residual_filter {
    const struct kl_expr *test; /* the residual condition, or NULL if the scan can evaluate no part of the filter */
    const int16_t *slots;       /* columns that the condition reads; the scan returns them first in each row */
    size_t n_slots;
};

/* An access path describes how a native statement finds its rows: by primary key, by an index, or by scanning the
 * partition in _seq order. None of its expressions reads the table's own row. The filter is still evaluated on the rows
 * that the path returns. A NULL value matches nothing. */
struct kl_access_path {
    const struct kl_expr **pk; /* for a point lookup, one value per primary key column; otherwise NULL */
    bool key_only;             /* in a point lookup: the filter reads no columns outside the primary key */
    uint32_t index_id;         /* ID of the index to read, which must be in state READY; 0 for none */
    bool by_key;               /* if index_id is 0, whether the path reads ranges of the primary key */
    /* For a system table, `in`, `in_set` and `bounds` restrict the user id, or the email address if this is set. */
    bool by_email;

    /* The ranges to read from the key or index. Its columns are constrained in this order: equalities, an IN list, more
     * equalities, and bounds. Each part is optional. */
    size_t n_eq, n_eq_after;   /* numbers of equality columns before and after the IN list */
    const struct kl_expr **eq; /* values of all n_eq + n_eq_after equalities */
    uint32_t null_eqs;         /* bit i is set if eq[i] stands for `column IS NULL` rather than a value */
    size_t n_in;               /* number of values in the IN list */
    const struct kl_expr **in;
    /* replaces `in`: a subquery that provides the values, or a constant for a skip scan (plan/skip.h) */
    const struct kl_expr *in_set;
    const struct kl_access_bound *bounds;
    size_t n_bounds;
    /* For an OR condition, the access path is the union of these paths (its arms), without duplicates. If index_id or
     * by_key is set, all arms are ranges of that index or of the primary key. */
    const struct kl_access_path *arms;
    size_t n_arms;
    /* for one branch of an OR: optional condition that must be true for the branch to return rows */
    const struct kl_expr *when;
    /* The index or key ranges are equivalent to the filter and there is no policy filter, so counting index entries
     * counts the matching rows. */
    bool exact;
    /* the index ranges may cover most rows, because they come from booleans, NULL tests, patterns or OR */
    bool is_weak;

    /* For partition scans, optional bounds on _seq. Rows below after_seq or above upto_seq can be skipped. */
    const struct kl_expr *after_seq, *upto_seq;

    bool ordered;     /* rows are returned in ORDER BY order, so no sort is needed and the scan can stop at the LIMIT */
    size_t n_ordered; /* if not `ordered`: number of leading ORDER BY keys by which the rows are sorted */
    bool backward;    /* whether the range is read from its end to its start */
    /* If nonzero, the index ranges differ in this many leading columns, and their rows are merged in the order of the
     * following columns. */
    size_t n_merged;
    bool nulls_moved; /* true if NULLs in column nulls_col must be returned last instead of first, or vice versa */
    size_t nulls_col; /* for nulls_moved: position in the index of the column whose NULLs are moved */
    /* Set for ORDER BY ... DESC LIMIT if the path does not return rows in that order. Recently written rows are likely
     * to be in the result, so a scan that can start with them saves the sorter work. */
    bool newest_likely;

    /* Alternative paths, each of which also covers every row that matches the filter. At run time, the engine counts
     * index entries and may read one of them, or the whole partition, instead. Rows are still returned in the order
     * that this path promises. */
    const struct kl_access_path *alternatives;
    size_t n_alternatives;
    /* for an ordered path: conditions that the index ranges do not guarantee, or NULL if there are none */
    const struct kl_residual_filter *residual;
    /* the statement's LIMIT and OFFSET, or NULL; used to choose among the alternative paths */
    const struct kl_expr *limit, *offset;
    /* For MIN and MAX, these paths are read instead of the main path. Only the first row of each path that passes its
     * residual filter is read. */
    const struct kl_access_path *ends;
    size_t n_ends;

    /* A text index search that finds the rows if the statement reads from a snapshot. When this is set, the path has no
     * key or index ranges, and the fallback is a scan of the partition. */
    const struct kl_access_search *search;
    /* An optional vector search. It may be used instead of the rest of the path, and is part of a
     * struct kl_nearest_plan (plan/nearest.h). */
    const struct kl_access_nearest *nearest;
    /* one predicate range per column that the filter constrains, whichever key or index the path uses */
    const struct kl_predicate_range *filter_ranges;
    size_t n_filter_ranges;
    const struct kl_predicate_range *arm_ranges; /* the arms of an OR, as in kl_predicate_range.arms */
    size_t n_arm_ranges;
    /* Estimated selectivity: 1000 for one row by primary key, 900 for one row by a unique index, at least 400 for
     * equalities, and at least 200 for a list or range. A path with a lower score does not narrow the scan. */
    int score;
};
/* Returns true if the path reads entries of the primary key or of an index. */
static inline bool kl_access_reads_entries(const struct kl_access_path *p) {
    return p->index_id != 0 || p->by_key || p->n_arms > 0 || p->n_ends > 0;
}
/* Returns true if the path scans a whole partition. */
static inline bool kl_access_reads_all(const struct kl_access_path *p) {
    return p->pk == NULL && !kl_access_reads_entries(p) && p->search == NULL && p->after_seq == NULL &&
           p->upto_seq == NULL;
}

/* The parts of a plan that all writes of rows share. Its expressions read the slots of struct kl_plan_dml: all
 * columns in order, then _seq. These hold the new row or, for DELETE, the deleted row. */
struct kl_plan_write {
    /* All of table->checks, in that order. FALSE is a violation, but NULL is not. */
    const struct kl_expr **checks;
    size_t n_checks;
    const struct kl_expr **defaults; /* DEFAULT expressions indexed by column, or NULL if no column has one */
    /* One RETURNING expression per output column, evaluated after the row is written. In an INSERT, outer parameter 0
     * is true if ON CONFLICT has updated the row. */
    const struct kl_expr **returning;
    const struct kl_sink_col *ret_cols;
    size_t n_returning; /* number of RETURNING columns; if 0, the statement returns a row count */
    /* A SELECT plan that produces the rows to write, or NULL if they come from VALUES or from the native
     * filter. It uses the statement's values; bind them with kl_sql_query_values. Its output columns are:
     * - INSERT: one per target column.
     * - UPDATE: the target row's _seq (BIGINT), then one per assigned column. The first row for each _seq wins.
     * - DELETE: the target row's _seq.
     * - MERGE: the target row's _seq, or NULL for a source row without a match.
     * Except in an INSERT, any further columns are outer parameters of RETURNING and of the WHEN clauses. */
    struct kl_plan *query;
    /* Policy filters that an inserted row and an updated row must pass, or NULL. */
    const struct kl_policy_filter *insert_policy_filter, *update_policy_filter;
    /* The policy filter that selects the rows whose files the user may reference in a written row. It is set along with
     * insert_policy_filter or update_policy_filter if the table has FILE columns. */
    const struct kl_policy_filter *file_policy_filter;
    /* The BEFORE triggers (exec/routine.h) that the statement fires for each kind of write, or NULL. */
    const struct kl_bound_trigger *before_insert, *before_update, *before_delete;
    const struct kl_bound_trigger *after_insert, *after_update, *after_delete; /* the AFTER triggers, or NULL */
    bool fires_triggers; /* true if the statement's foreign key actions fire triggers */
    /* True if the statement and its foreign key actions ignore NOT VALID checks. A restore, an erasure or a rewrite
     * must also handle the old rows that violate them. */
    bool skips_unvalidated_checks;
};
/* The ON CONFLICT clause of an INSERT. */
struct kl_plan_conflict {
    bool any;                     /* DO NOTHING without a conflict target, which applies to every unique key */
    uint32_t index_id;            /* unique index that is the conflict target, or 0 for the primary key */
    bool update;                  /* true for DO UPDATE, false for DO NOTHING */
    const struct kl_expr *filter; /* WHERE condition of DO UPDATE, or NULL */
    size_t n_set;
    uint16_t *set_cols;
    /* The assigned values; a NULL element means DEFAULT. These expressions and the filter read all columns of the old
     * row, its _seq, and then all columns of EXCLUDED. */
    const struct kl_expr **set_exprs;
};

struct kl_plan_insert {
    size_t n_targets;
    uint16_t *targets; /* target columns, in the order that the statement lists them */
    /* Number of rows in `cells`. It is 1 for a collapsed VALUES list (fingerprint.h), whose rows share the same
     * expressions and have `stride` values each. */
    size_t n_rows;
    const struct kl_expr **cells;      /* n_rows * n_targets expressions; a NULL element means DEFAULT */
    unsigned stride;                   /* values per row if all VALUES rows share one row of expressions; otherwise 0 */
    struct kl_plan_conflict *conflict; /* ON CONFLICT clause, or NULL */
};
struct kl_plan_dml {
    /* The columns that the filter and the assignments read: always all columns of the table in order, then
     * KL_COL_SEQ. */
    const int16_t *slots;
    size_t n_slots;
    const struct kl_expr *filter;
    size_t n_set; /* number of assignments in an UPDATE */
    uint16_t *set_cols;
    const struct kl_expr **set_exprs; /* assigned values; a NULL element means DEFAULT */
};
/* The plan of a subscription that is maintained incrementally, one changed row at a time. */
struct kl_plan_live {
    const int16_t *slots; /* columns that the filter and the output need */
    size_t n_slots;
    const struct kl_expr *filter;
    /* Number of output columns. SELECT * ends with _seq and _deleted, and an explicit column list gets _seq
     * appended. Sort keys that the query does not select follow, with the flag KL_COL_HIDDEN. */
    size_t n_cols;
    const int16_t *cols; /* for each output column, a table column number or a KL_COL_* constant */
    const struct kl_sink_col *desc;
    bool keyed;                      /* whether the output includes the whole primary key */
    bool uses_session;               /* the filter reads the session, so different users cannot share its result */
    struct kl_predicate_range range; /* most selective predicate range of the filter */
};
/* A column by which the client sorts the rows of a subscription. */
struct kl_live_order {
    uint16_t column; /* index among the columns that the client receives */
    bool descending, nulls_first;
};
/* How the output of a re-run subscription becomes the rows that its clients identify and sort. */
struct kl_live_layout {
    const uint16_t *key; /* output columns that identify a row; without any, all of its values do */
    size_t n_key;
    /* Clients receive the first n_sent output columns. Those after the first n_selected are only sort keys. */
    size_t n_selected, n_sent;
    /* The sent columns cannot express the order, so each row gets a number that does, in column n_sent. */
    bool has_positions;
    bool has_row_seq; /* the last output column is the row's _seq, which is not sent */
};
struct kl_plan_scan {
    struct kl_table *table; /* the table to scan; the plan holds a reference to it */
    const int16_t *slots;   /* columns of the table that the statement can read; cols[i] describes slot i */
    const struct kl_sink_col *cols;
    size_t n_slots;
    const struct kl_policy_filter *policy_filter; /* policy filter, or NULL if the user may read every row */
    struct kl_access_path access; /* access path derived from the statement's conditions on this table */
};
/* Whether the first line of a CSV file holds column names. With MATCH, the names determine which field belongs to which
 * column. */
enum kl_header { KL_HEADER_UNSPECIFIED, KL_HEADER_NO, KL_HEADER_YES, KL_HEADER_MATCH };
/* The version of a SELECT plan that runs in DuckDB, whose SQL reads scans[n] as kl_scan_n(). */
struct kl_plan_duck {
    struct kl_plan_scan *scans;
    size_t n_scans;
    /* the SQL, and the expressions that supply its parameters and compute the result (accelerate/accelerate.h) */
    const struct kl_accelerated *native;
    /* Number of relations that DuckDB may have to join: tables, functions, WITH queries and subqueries without FROM. */
    size_t n_relations;
};
struct kl_plan_user {
    struct kl_slice id, password, email, auth_data;
    struct kl_slice old_password; /* the user's current password; ptr is NULL if not specified */
    struct kl_slice storage_id;   /* ID of the user's storage; empty for DEFAULT */
    struct kl_slice acts_for;
    enum kl_auth_type auth_type;
    enum kl_role role;
    bool set_password, set_role, set_email, set_storage, set_acts_for, if_exists, immediately;
    bool set_create_role, create_role;
    bool set_login, is_suspended;
    bool set_all_users;
    enum kl_all_users all_users;
    bool set_storage_limit, has_storage_limit; /* has_storage_limit is false if the limit is set to DEFAULT */
    int64_t storage_limit;                     /* storage limit in bytes; 0 for NONE */
};

/* Flags for the functions that a SELECT plan calls: those whose result depends on more than their arguments,
 * and those that return rows. */
enum kl_plan_uses {
    KL_USES_CLOCK = 1,
    KL_USES_RANDOM = 2 /* random() and functions that generate IDs */,
    KL_USES_SESSION = 4,
    KL_USES_SETS = 8,
    KL_USES_CLAIMS = 16,   /* token claims, which may differ between logins of one user; set with KL_USES_SESSION */
    KL_USES_SEQUENCE = 32, /* advances a sequence, which only the leader can do; set with KL_USES_RANDOM */
    KL_USES_LOCKS = 64,    /* not a function: the query has a locking clause such as FOR UPDATE */
    KL_USES_ROUTINE = 128, /* a user-defined function, which DuckDB cannot call; set with KL_USES_RANDOM */
    KL_USES_NOTIFY = 256,  /* calls pg_notify(); set with KL_USES_SEQUENCE, because it must not restart either */
    KL_USES_CATALOG = 512, /* relations or functions of PostgreSQL's catalog; set with KL_USES_SESSION */
    KL_USES_UUID = 1024,   /* may call auth.uid(), which fails for some accounts; set with KL_USES_SESSION */
    /* calls a function that runs SQL statements; set with KL_USES_SEQUENCE, because it must not restart either */
    KL_USES_STATEMENTS = 2048,
    KL_USES_INLINED_VOLATILE = 4096, /* contains the query of a VOLATILE function */
    KL_USES_SEVERAL_CALLS = 8192,    /* a write has more than one call that runs statements */
    KL_USES_POLICY_SESSION = 16384,  /* in a SELECT, only its policies read the session; set with KL_USES_SESSION */
    KL_USES_FILE_URL = 32768,        /* calls file_url(), whose links must be renewed; set with KL_USES_SESSION */
};

/* The types below describe statements about topics. Options that were not specified are zero. */
enum kl_consume_from { KL_FROM_NONE, KL_FROM_LATEST, KL_FROM_EARLIEST, KL_FROM_OFFSET, KL_FROM_TIME, KL_FROM_SKIP };
enum kl_topic_option {
    KL_TOPIC_RETENTION_SECONDS = 1,
    KL_TOPIC_RETENTION_BYTES = 2,
    KL_TOPIC_VISIBILITY = 4,
    KL_TOPIC_MAX_DELIVERIES = 8,
    KL_TOPIC_DEAD_LETTER = 16,
    KL_TOPIC_FAIR = 32,
    KL_TOPIC_REPLACE_ON_RESTORE = 64
};
struct kl_plan_topic {
    struct kl_slice ns, name;
    enum kl_topic_change {
        KL_TOPIC_ADD_SOURCE,         /* uses the field `source` and kl_plan.table */
        KL_TOPIC_DROP_SOURCE,        /* uses the fields `source` and `any_op`, and kl_plan.table */
        KL_TOPIC_SET_OPTIONS,        /* uses the field `options` */
        KL_TOPIC_SET_GROUP,          /* uses the fields `group`, `from` and `partition` */
        KL_TOPIC_DROP_GROUP          /* uses the field `group` */
    } change;                        /* action of ALTER TOPIC */
    struct kl_topic_options options; /* CREATE sets all options; ALTER sets only those in `specified` */
    unsigned specified;              /* bit mask of enum kl_topic_option */
    struct kl_topic_source source;
    bool any_op;
    struct kl_slice group, consumer;
    enum kl_consume_from from;
    uint64_t offset;  /* message offset for ACK, NACK, KL_FROM_OFFSET and KL_FROM_SKIP */
    int64_t time_us;  /* start time for KL_FROM_TIME */
    int partition;    /* partition number, or -1 if not specified */
    uint32_t limit;   /* maximum number of messages for CONSUME */
    bool upto;        /* for ACK: also acknowledge all earlier messages */
    uint32_t delay_s; /* for NACK: redelivery delay in seconds */
    /* for PUBLISH: the message (key.ptr is NULL if it has no key); for NACK: value is the reason */
    struct kl_slice key, value;
};

/* The options of COPY ... FROM STDIN. */
struct kl_plan_copy {
    enum kl_copy_format format;
    char delimiter, quote;
    const char *null_text;
    const char *encoding; /* encoding of the input, as named by kl_copy_encoding */
    enum kl_header header;
    const struct kl_copy_layout *layout; /* replaces the options above if it is not NULL (copy/import.h) */
    bool skips_existing;
    unsigned max_rejected; /* number of invalid rows that may be skipped before the COPY fails */
};
/* The arguments of RESTORE TABLE. All of them are empty for RESTORE SHARDS. */
struct kl_plan_restore_table {
    struct kl_slice ns, name;           /* table to restore; empty for all of the user's data */
    struct kl_slice user;               /* user whose rows are restored; empty if not specified */
    struct kl_slice into_ns, into_name; /* destination table; empty to restore in place */
};
/* The action of ALTER BACKUP SCHEDULE. */
enum kl_schedule_change { KL_SCHEDULE_PAUSE, KL_SCHEDULE_RESUME, KL_SCHEDULE_RUN };
/* The action and arguments of a CLUSTER statement. */
struct kl_plan_cluster {
    enum kl_cluster_action {
        KL_CLUSTER_TRANSFER_LEADER, /* the field `node` is the new leader */
        KL_CLUSTER_STEPDOWN,
        KL_CLUSTER_TRIGGER_ELECTION,
        KL_CLUSTER_JOIN,   /* uses the fields `node`, `rpc_addr` and `api_addr` */
        KL_CLUSTER_REMOVE, /* the field `node` is the node to remove */
        KL_CLUSTER_SNAPSHOT,
        KL_CLUSTER_PURGE, /* uses the field `upto` */
        KL_CLUSTER_REBALANCE,
        KL_CLUSTER_CLEAR,
        KL_CLUSTER_UPGRADE,
        KL_CLUSTER_ENABLE_SHARDING, /* this and the following actions run in cluster/sharding/ */
        KL_CLUSTER_REBALANCE_SHARDS,
        KL_CLUSTER_STOP_REBALANCE,
        KL_CLUSTER_MOVE_SHARD,
        KL_CLUSTER_DRAIN_GROUP,
        KL_CLUSTER_RESUME_GROUP,
        KL_CLUSTER_REMOVE_GROUP,
        KL_CLUSTER_RESET_SHARD,
        KL_CLUSTER_SET_TAG, /* this and the following actions use the field `tag` */
        KL_CLUSTER_CREATE_PLACEMENT,
        KL_CLUSTER_DROP_PLACEMENT,
        KL_CLUSTER_ADD_PREFIX,
        KL_CLUSTER_DROP_PREFIX,
    } action;
    uint16_t node, group;
    uint16_t shard; /* as in system.shards, so without KL_SHARD_USER0 */
    bool force;
    uint64_t upto;
    const char *rpc_addr, *api_addr;
    const char *tag; /* empty for DROP TAG */
    struct kl_slice storage_id, prefix;
    uint16_t n_shards;
};
/* The arguments of SET CONSTRAINTS. */
struct kl_plan_constraints {
    const struct kl_qualified *keys;
    size_t n; /* number of named constraints, or 0 for ALL */
    bool deferred;
};

struct kl_plan {
    _Atomic uint32_t refs;
    enum kl_plan_kind kind;
    uint64_t id; /* unique within the process; other modules use it as the key of prepared statements */
    uint64_t catalog_version;
    bool volatile_;               /* whether the plan must not be cached */
    uint16_t uses;                /* bit mask of enum kl_plan_uses: the kinds of functions that the plan calls */
    bool http_options;            /* that of the struct kl_sql_ctx in which it was bound */
    struct kl_time_settings time; /* the settings that the plan was made for */
    struct kl_table *table;       /* the statement's only target table, or NULL; the plan holds a reference to it */
    bool if_exists, if_not_exists;
    bool only_empty; /* for DROP NAMESPACE: fail if it contains tables, views or topics */
    bool truncate; /* set for a DELETE written as TRUNCATE, and for DROP SCHEMA public, which only empties the schema */
    bool restart;  /* set for TRUNCATE ... RESTART IDENTITY */
    bool cascade;  /* set for DROP or TRUNCATE with CASCADE */
    bool drop_on_commit; /* for CREATE TEMPORARY TABLE: drop the table at commit */
    bool is_call;        /* for a SELECT: the statement was written as CALL */
    bool replace, with_data, read_only, extended, force;
    /* Object name whose meaning depends on the plan kind, such as a namespace or a live query ID. */
    struct kl_slice name;
    struct kl_slice text;    /* string whose meaning depends on the plan kind, such as options in JSON */
    int64_t restore_time_us; /* target of RESTORE ... TO TIMESTAMP, or 0 for the time of the backup */
    struct kl_slice keyring; /* location in RESTORE ... KEYRING; ptr is NULL without that clause */
    /* name in FROM SCHEDULE, or empty. If it is set, `text` is the location of the schedule instead of a backup. */
    struct kl_slice source_schedule;
    struct kl_access_path access;
    const struct kl_policy_filter
        *policy_filter;                    /* policy filter for `table`, or NULL if the user may access every row */
    const struct kl_subquery **subqueries; /* subqueries of all policy filters of the plan */
    size_t n_subqueries;
    /* The catalog in which the functions of its policies bind their statements, or NULL if they have none. Owned. */
    struct kl_cat *policy_cat;
    /* The join steps (one per FROM item, see step.h) of all queries of a SELECT, or of the subqueries that a write
     * evaluates for each row, indexed by step number. The plan holds references to their tables. */
    const struct kl_step **steps;
    size_t n_steps;
    size_t n_queries;            /* number of subqueries in its expressions */
    struct kl_plan_write *write; /* set for INSERT, UPDATE, DELETE and MERGE */
    /* An owned reference to a nested plan: a SELECT plan for CREATE VIEW, CREATE TABLE AS and SUBSCRIBE, or an INSERT
     * for COPY. */
    struct kl_plan *query;
    struct kl_live_layout layout; /* for SUBSCRIBE with a query */
    /* For SUBSCRIBE with a query that reads the clock: true if the passage of time can only remove rows from the
     * result, never add any. */
    bool is_window;
    /* sort keys of SUBSCRIBE; empty only if the query has no order */
    const struct kl_live_order *order;
    size_t n_order;
    const char *notice;             /* for CREATE TABLE: notice about requested features that are ignored, or NULL */
    const struct kl_slice *columns; /* explicit column names of CREATE VIEW or CREATE TABLE AS */
    size_t n_columns;
    uint32_t index_id;
    struct kl_plan_duck *duck; /* the accelerated form of a SELECT, or NULL */
    union {
        struct kl_select *select;
        struct kl_plan_insert *insert;
        struct kl_plan_dml *dml;
        struct kl_plan_live *live;
        struct kl_table_def *create;
        struct kl_alter *alter;
        struct kl_plan_user *user;
        struct kl_index_def *index;
        struct kl_storage *storage;
        struct kl_plan_topic *topic;
        struct kl_plan_copy *copy;
        struct kl_plan_restore_table *restore_table;
        struct kl_backup_schedule *schedule;
        struct kl_plan_cluster *cluster;
        struct kl_type_change *type_change;
        struct kl_plan_constraints *constraints;
        struct kl_allow_change *allowed;     /* defined in catalog/allow_list.h */
        struct kl_plan_merge *merge;         /* defined in sql/plan/merge.h */
        struct kl_plan_token *token;         /* defined in sql/plan/token.h */
        struct kl_plan_undo *undo;           /* defined in sql/plan/undo.h */
        struct kl_plan_connector *connector; /* defined in sql/plan/connector.h */
        struct kl_plan_routine *routine;     /* defined in sql/exec/routine.h */
        const struct kl_plan_grant *grant;   /* defined in sql/plan/grant.h */
        const struct kl_routine *block;      /* defined in sql/exec/routine.h */
        enum kl_schedule_change schedule_change;
        struct {
            enum kl_lock_mode mode;
            bool is_nowait;
        } lock;
    };
    /* The numbers of values that an execution needs: n_values literals and parameters, followed by n_derived values
     * that are computed by casting one of them. */
    unsigned n_values, n_derived;
    struct kl_plan_derived {
        unsigned from;
        struct kl_type to;
    } * derived;
    /* n_values inferred parameter types, if the plan was bound with kl_sql_ctx.inferred */
    const struct kl_inferred *inferred;
    struct kl_arena arena;
};
/* Adds a reference to the plan. Thread-safe. */
void kl_plan_ref(struct kl_plan *p);
/* Releases a reference, and frees the plan with the last one. Thread-safe. Accepts NULL. */
void kl_plan_unref(struct kl_plan *p);
bool kl_plan_is_write(const struct kl_plan *p); /* Returns true if the statement is DML or DDL. */
/* Returns true if the plan has join steps or subqueries, and so must be run through exec/join.h. */
static inline bool kl_plan_has_steps(const struct kl_plan *p) { return p->n_steps > 0 || p->n_queries > 0; }
/* Returns true for INSERT, UPDATE, DELETE and MERGE. */
static inline bool kl_plan_is_dml(const struct kl_plan *p) {
    return p->kind == KL_PLAN_INSERT || p->kind == KL_PLAN_UPDATE || p->kind == KL_PLAN_DELETE ||
           p->kind == KL_PLAN_MERGE;
}
/* Returns true if the expressions that a write evaluates for each row read tables or the catalog. */
static inline bool kl_write_has_subqueries(const struct kl_plan *p) {
    return kl_plan_has_steps(p) || p->uses & KL_USES_CATALOG;
}
/* Returns true if a write has a source query or such expressions, which cannot run on a writer thread. */
static inline bool kl_write_runs_queries(const struct kl_plan *p) {
    return p->write->query != NULL || kl_write_has_subqueries(p);
}
/* Returns the keyword of a write, such as "INSERT". */
const char *kl_write_keyword(const struct kl_plan *p);
/* Returns the verb with which the result of a write reports its row count, such as "Inserted". */
const char *kl_write_result_verb(const struct kl_plan *p);
/* Returns the next table that the plan references, or NULL after the last one. A table may be returned more than once.
 * Use it as `for (size_t i = 0; (t = kl_plan_next_table(p, &i));)`. Includes the tables of a native SELECT's DuckDB
 * fallback, but not those of policies or of a write's query. */
struct kl_table *kl_plan_next_table(const struct kl_plan *p, size_t *position);
/* Returns true if one of the tables of kl_plan_next_table covers all users. */
bool kl_plan_reads_all_users(const struct kl_plan *p);
/* Returns a static lowercase name for the kind of statement, for use in messages. */
const char *kl_plan_kind_name(enum kl_plan_kind k);

/* An LRU cache of plans. Each cache belongs to one thread. */
struct kl_plan_cache;
/* Creates a cache for up to max_plans plans. Nothing is cached if max_plans is 0. */
struct kl_plan_cache *kl_plan_cache_new(size_t max_plans);
/* Frees the cache and releases its plans. Accepts NULL. */
void kl_plan_cache_free(struct kl_plan_cache *c);
/* Returns the number of entries in the cache. */
size_t kl_plan_cache_size(const struct kl_plan_cache *c);
struct kl_plan_cache_stats {
    uint64_t hits, misses;
};
/* Reads the hit and miss counters. May be called from any thread. */
void kl_plan_cache_stats(const struct kl_plan_cache *c, struct kl_plan_cache_stats *ret);

/* The rows that a data-modifying WITH item returned, which the rest of the statement reads under the item's name. */
struct kl_cte_result {
    struct kl_slice name;
    struct kl_table *table;
    const struct kl_plan *plan; /* plan of the WITH item that produced the rows */
};
/* The limit for binding on an event loop, if the caller cannot move the work to the query pool. */
#define KL_SQL_LOOP_ONLY_STEPS 50000000
/* The rows that the name of a USER table stands for in a query. */
enum kl_users_mode {
    KL_USERS_OWN,
    KL_USERS_ALL,
    KL_USERS_NONE, /* the name is an error: all users were requested, but this context cannot cover them */
};
struct kl_sql_ctx {
    const struct kl_cte_result *cte_results;
    size_t n_cte_results;
    const struct kl_sql_step *step;    /* the part of a data-modifying WITH to bind, or NULL for a whole statement */
    const struct kl_sql_piece *action; /* the action of ALTER TABLE to bind, or NULL if there is only one */
    struct kl_plan_cache *cache;       /* plan cache, or NULL; must be NULL if there are cte_results */
    struct kl_cat *cat;
    const struct kl_session *session;
    const struct kl_table *view; /* the innermost view whose query is being bound, or NULL */
    /* Set for a client's own statement over HTTP or a WebSocket: `*` includes the system columns, and UPDATE and DELETE
     * need WHERE. Never set for stored code or a migration. */
    bool http_options;
    enum kl_executor executor; /* NATIVE accelerates no query, and DUCKDB every query that it can */
    bool forbids_source_query; /* rejects DML that needs a query to supply its rows, such as UPDATE with a subquery */
    enum kl_users_mode users;
    bool live;                /* set by kl_sql_bind_live: the query is bound for a subscription */
    bool sends_only_selected; /* the subscriber is restricted to allowed statements, so sort keys may be secret */
    bool restores;            /* the statement belongs to a restore, which treats a sequence as a table without rows */
    bool as_of;               /* the query reads past rows (AS OF), so indexes cannot be used to order or count them */
    bool skips_triggers;      /* set for the writes of restores and ALTER TABLE, which also skip NOT VALID checks */
    bool keeps_checks;        /* NOT VALID checks apply despite skips_triggers, as in the preview of an erasure */
    bool avoids_inlining;     /* scalar functions that read tables are called */
    /* Set for the statement of a routine, which alone may call KL_ROUTINE_SET_CONFIG. A client that called it could
     * forge a parameter that a trigger trusts. */
    bool is_stored_code;
    /* These two limit the binder's recursion, so a context for a part of a function must inherit them. */
    uint8_t inline_depth; /* the number of nested bodies and parameter defaults that are being inlined */
    const struct kl_compiled_function *compiling; /* the innermost function that is being compiled, or NULL */
    /* An optional array with one type per parameter. Each KL_T_NULL element receives the type that the parameter's
     * context implies, if any. A plan that is bound this way must not be executed. */
    struct kl_type *inferred;
    bool *has_inlined;              /* unless NULL, set if the binder tries to inline a scalar call */
    bool *misses_constants;         /* unless NULL, set if the plan might differ if its parameters were constants */
    struct kl_role_uses *role_uses; /* unless NULL, receives the uses in a routine that is checked (role_tests.h) */
    struct kl_sql_budget *budget;   /* limits parsing and binding; may be NULL */
};

/* Returns the mode for SQL that assumes a single partition, such as a view, whose joins would mix users' rows. */
static inline enum kl_users_mode kl_users_nested(enum kl_users_mode outer) {
    return outer == KL_USERS_OWN ? KL_USERS_OWN : KL_USERS_NONE;
}

enum kl_explain { KL_EXPLAIN_NONE, KL_EXPLAIN_PLAN, KL_EXPLAIN_ANALYZE, KL_EXPLAIN_POLICIES /* implies ANALYZE */ };
/* The parts of a subscription statement that are specific to one client, whereas the plan is shared. */
struct kl_bound_live {
    struct kl_slice sql;                 /* the SELECT without OPTIONS; borrowed from the statement text or the arena */
    int64_t last_rows, batch_size, from; /* values from OPTIONS; -1 if not specified */
    bool from_number;                    /* whether `from` was written as a number rather than a string */
};
/* The inferred types of a statement's n values, and their key in the plan cache. n is 0 for a fingerprint that cannot
 * be planned. */
struct kl_inference {
    struct kl_slice key;
    const struct kl_inferred *types;
    size_t n;
};
/* A statement that is ready to run: a plan and the values for one execution. */
struct kl_bound {
    struct kl_plan *plan; /* owned reference, released by kl_bound_release */
    /* The statement's plan->n_values literals and parameters, followed by their casts that plan->derived lists. If all
     * VALUES rows share one row of expressions, the array has one such group per row. The values are allocated from the
     * arena or borrowed from the statement text and parameters. */
    const struct kl_val *vals;
    size_t n_vals;
    size_t n_rows;                 /* for INSERT: number of rows in the VALUES list */
    struct kl_slice as_user;       /* target of EXECUTE AS USER; ptr is NULL if there is none */
    int64_t as_of_us;              /* timestamp of SELECT ... AS OF, or 0 for the present */
    enum kl_explain explain;       /* EXPLAIN mode; if set, `plan` is the plan of the explained statement */
    struct kl_bound_live live;     /* set for plans of kind KL_PLAN_SUBSCRIBE */
    struct kl_slice cache_key;     /* the plan's cache key, in the arena; empty if no cache was used */
    struct kl_inference inference; /* for JSON parameters, in the arena; the key is empty if it was already cached */
};
/* Releases the reference to the plan and sets b->plan to NULL. */
void kl_bound_release(struct kl_bound *b);
/* Adds a plan that another thread has bound to the calling thread's cache, if both have the same catalog version. */
void kl_plan_cache_adopt(struct kl_plan_cache *c, const struct kl_bound *b);

/* ---- building plans ---- */
/* Creates an empty plan for the catalog version of ctx. The caller owns one reference. */
struct kl_plan *kl_sql__plan_new(enum kl_plan_kind kind, const struct kl_sql_ctx *ctx);
/* Clears a plan after a failed attempt to build it, so that it can be built again as `kind`. */
void kl_sql__plan_reset(struct kl_plan *p, enum kl_plan_kind kind);
/* Sets the plan's table and takes a reference to it, releasing the previous table. */
void kl_sql__plan_set_table(struct kl_plan *p, struct kl_table *t);
/* Copies a string into the plan's arena. Returns KL_E_TOO_LARGE if the arena is full. */
enum kl_rc kl_sql__plan_dup(struct kl_plan *p, struct kl_slice s, struct kl_slice *ret, struct kl_err *err);

/* ---- entries of a thread's plan cache ---- */
struct kl_cached {
    /* cached plan, or NULL if statements with this fingerprint must be planned from their original text */
    struct kl_plan *plan;
    const struct kl_inferred *inferred; /* the types of a struct kl_inference, which is cached without a plan */
    size_t n_inferred;
};
/* Looks up a key. Returns NULL if it is not cached, or if the cache is for another catalog version (see
 * kl_sql__cache_sync). */
const struct kl_cached *kl_sql__cache_get(struct kl_plan_cache *c, uint64_t catalog_version, struct kl_slice key);
/* Adds a plan to the cache, which takes its own reference. A NULL plan records that the fingerprint cannot be
 * planned. */
void kl_sql__cache_put(struct kl_plan_cache *c, uint64_t catalog_version, struct kl_slice key, struct kl_plan *plan);
/* Adds a copy of inferred types to the cache, unless their key is empty. Any change to the catalog evicts them. */
void kl_sql__cache_put_inference(
    struct kl_plan_cache *c, uint64_t catalog_version, const struct kl_inference *inference);

#endif
