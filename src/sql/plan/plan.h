/* Plans: what a statement's text becomes. A plan is made once, shared by many executions, counted and immutable; struct
 * kl_bound adds the values of one execution. */
#ifndef KL_SQL_PLAN_PLAN_H
#define KL_SQL_PLAN_PLAN_H

#include "copy/copy.h"
#include "sql/expr/expr.h"
#include "sql/lex/lex.h"

struct kl_select;   /* sql/exec/exec.h */
struct kl_guard;    /* sql/plan/guard.h */
struct kl_subquery; /* likewise */
struct kl_step;     /* sql/plan/step.h */

enum kl_plan_kind {
    KL_PLAN_SELECT,    /* native: select; table and access, or steps */
    KL_PLAN_DUCK,      /* DuckDB: duck */
    KL_PLAN_INSERT,    /* insert, table */
    KL_PLAN_UPDATE,    /* dml, table, access */
    KL_PLAN_DELETE,    /* dml, table, access */
    KL_PLAN_SUBSCRIBE, /* live, table; or query, row_key, and live NULL. Over HTTP it only describes */
    KL_PLAN_USE,       /* name */
    KL_PLAN_CREATE_NAMESPACE,
    KL_PLAN_ALTER_NAMESPACE,
    KL_PLAN_DROP_NAMESPACE,
    KL_PLAN_CREATE_TABLE,
    KL_PLAN_DROP_TABLE,
    KL_PLAN_ALTER_TABLE, /* alter, table; table NULL: IF EXISTS found none. if_exists, if_not_exists: of the column or
                            constraint; text: the value that every row gets in the column, as SQL, or empty */
    KL_PLAN_CREATE_USER,
    KL_PLAN_ALTER_USER,
    KL_PLAN_DROP_USER,
    KL_PLAN_RESTORE_USER,
    KL_PLAN_DESCRIBE,   /* table: the nine columns of DESCRIBE TABLE; rows come from kl_sql_describe */
    KL_PLAN_SHOW_STATS, /* table */
    KL_PLAN_KILL_LIVE,  /* name */
    KL_PLAN_BEGIN,      /* read_only */
    KL_PLAN_COMMIT,
    KL_PLAN_ROLLBACK,
    KL_PLAN_SAVEPOINT,       /* name, as in the next two */
    KL_PLAN_ROLLBACK_TO,     /* a savepoint */
    KL_PLAN_RELEASE,         /* a savepoint */
    KL_PLAN_CREATE_INDEX,    /* index, table: CREATE INDEX and ALTER TABLE .. ADD UNIQUE; text: the answer, or empty */
    KL_PLAN_DROP_INDEX,      /* table, index_id; table NULL: IF EXISTS found none, name says which; text as above */
    KL_PLAN_CREATE_VIEW,     /* create (view_sql, view_ns; cols are made when query runs), query, replace, columns */
    KL_PLAN_DROP_VIEW,       /* table; NULL: IF EXISTS found none, name says which */
    KL_PLAN_CREATE_TABLE_AS, /* create (cols are made from query's), query, columns, with_data */
    KL_PLAN_COMMENT,         /* alter (op COMMENT), table */
    KL_PLAN_CREATE_STORAGE,
    KL_PLAN_ALTER_STORAGE, /* storage: what is not given is NULL */
    KL_PLAN_DROP_STORAGE,  /* name */
    KL_PLAN_CHECK_STORAGE, /* name, extended */
    KL_PLAN_FLUSH,
    KL_PLAN_COMPACT,                /* table; or name: every table of a namespace */
    KL_PLAN_KILL_JOB,               /* name */
    KL_PLAN_KILL_QUERY,             /* name */
    KL_PLAN_KILL_SESSION,           /* name */
    KL_PLAN_BACKUP,                 /* text: the path; user: the pattern of BACKUP USER, or NULL */
    KL_PLAN_RESTORE,                /* text: the path; name: a namespace, empty: all; moment_us */
    KL_PLAN_RESTORE_TABLE,          /* text: the path; restore_table */
    KL_PLAN_CREATE_BACKUP_SCHEDULE, /* schedule; if_not_exists */
    KL_PLAN_ALTER_BACKUP_SCHEDULE,  /* name, schedule_change */
    KL_PLAN_DROP_BACKUP_SCHEDULE,   /* name, if_exists */
    KL_PLAN_EXPORT,                 /* the caller's data */
    KL_PLAN_DESCRIBE_HISTORY, /* table: one row a column and schema version; rows come from kl_sql_describe_history */
    KL_PLAN_CREATE_TOPIC,     /* topic, as in the next ones; if_not_exists; text: FROM QUERY, or empty */
    KL_PLAN_ALTER_TOPIC,
    KL_PLAN_DROP_TOPIC, /* if_exists */
    KL_PLAN_CLEAR_TOPIC,
    KL_PLAN_CONSUME,
    KL_PLAN_ACK,
    KL_PLAN_NACK,
    KL_PLAN_PUBLISH,
    KL_PLAN_COPY, /* copy, table; query: an INSERT whose rows follow the request */
    KL_PLAN_SET, /* name, text: for the rest of the request; statement_timeout: milliseconds in text, empty: the default
                    again. Any other name has the only value that it can have: nothing to do */
    KL_PLAN_COPY_TO,         /* file, query */
    KL_PLAN_CLUSTER,         /* cluster; name: the action, as its answer calls it */
    KL_PLAN_CREATE_TYPE,     /* enum_change, as in the next two; name: the type */
    KL_PLAN_ALTER_TYPE,      /* if_not_exists: of the label */
    KL_PLAN_DROP_TYPE,       /* if_exists */
    KL_PLAN_SET_CONSTRAINTS, /* constraints */
    KL_PLAN_LOCK,            /* table: the transaction rests on all of its rows */
    KL_PLAN_NOTHING,         /* name: the statement, which has no work here; notice: why */
    KL_PLAN_CREATE_TOKEN,    /* token, as in the next two */
    KL_PLAN_ALTER_TOKEN,
    KL_PLAN_DROP_TOKEN,  /* if_exists */
    KL_PLAN_UNDO,        /* undo */
    KL_PLAN_SHOW_CHANGE, /* undo: the change whose rows are shown */
    KL_PLAN_STANDING,    /* standing: a query that feeds a topic comes or goes */
};

/* What a filter says about one column: the range, or the set, that its values lie in. A scan leaves out files by it,
 * and a change finds the subscriptions that it may concern. It may let in too much, never too little. */
enum kl_range_null { KL_RANGE_VALUE, KL_RANGE_NULL, KL_RANGE_EITHER }; /* whether the column is NULL */
struct kl_predicate_range {
    int16_t col;  /* -1: the filter says nothing */
    uint8_t null; /* enum kl_range_null */
    size_t n_in;  /* a value is one of these; else it lies between lo and hi, either may be NULL */
    const struct kl_expr **in;
    const struct kl_expr *lo, *hi;
    bool lo_excl, hi_excl;
    const struct kl_expr *in_set; /* of a subscription, instead: as in struct kl_access_path */
};
/* The same for one execution (ev->params, session, now_us, arena). */
struct kl_range_values {
    const struct kl_range_values *next; /* another range that a row has to be in as well, or NULL */
    int16_t col;                        /* -1: any row may match */
    uint8_t null;
    bool none;   /* no row can match */
    size_t n_in; /* ascending, each once */
    struct kl_val *in;
    struct kl_val lo, hi; /* null: no bound. All values have the column's type */
    bool lo_excl, hi_excl;
};

/* Words that every row has to have, and a text index that knows which rows have them. */
struct kl_access_search {
    uint32_t index_id;
    int language;
    bool is_tsquery;             /* else words for a search box */
    const struct kl_expr *query; /* needs no row */
};

/* ORDER BY a distance, with a LIMIT: a vector index knows the nearest rows. */
struct kl_access_nearest {
    uint32_t index_id;
    const struct kl_expr *query;                   /* an EMBEDDING of the column's length; needs no row */
    const struct kl_expr *filter, *limit, *offset; /* of the statement; NULL: it has none */
    const int16_t *slots;                          /* what filter sees */
    size_t n_slots;
    const struct kl_access_search *search; /* ORDER BY HYBRID(..): rows that it finds are wanted too; else NULL */
};

/* A condition that limits the values of one column of a key or index. */
struct kl_access_bound {
    enum kl_bound_op { KL_BOUND_GT, KL_BOUND_GE, KL_BOUND_LT, KL_BOUND_LE, KL_BOUND_NOT_NULL, KL_BOUND_LIKE } op;
    const struct kl_expr *value; /* LIKE: the pattern; NOT_NULL: none */
};

/* The parts of a filter that a source may evaluate itself: they read one table, and give the same answer each time. */
struct kl_access_sieve {
    const struct kl_expr *test; /* NULL: there are none */
    const int16_t *slots;       /* that it sees: the first ones of the scan */
    size_t n_slots;
};

/* How a native statement reaches its rows: by primary key, else by an index, else by the partition in _seq order. None
 * of the expressions reads the table's own row. The filter is still evaluated on what comes out. A value that is NULL
 * matches nothing. */
struct kl_access_path {
    const struct kl_expr **pk; /* one per key column: point access; NULL: not by key */
    bool key_alone;            /* with pk: the filter looks at no other column */
    uint32_t index_id;         /* 0: not by index. Else a READY index of the table */
    bool by_key;               /* index_id 0: ranges of the primary key */

    /* Ranges of that key or index, column by column: equalities, a list, more equalities, bounds. Any may be absent. */
    size_t n_eq, n_eq_after;   /* columns with `= value` before the list, and after it */
    const struct kl_expr **eq; /* of both */
    uint32_t null_eqs;         /* bit i: eq[i] is no value but the test `column IS NULL` */
    size_t n_in;               /* the list */
    const struct kl_expr **in;
    const struct kl_expr *in_set; /* instead of `in`: a subquery has the values; or a constant, see plan/skip.h */
    const struct kl_access_bound *bounds;
    size_t n_bounds;
    /* OR, instead: the rows of all these ranges, each once. With index_id or by_key they are all ranges of that one. */
    const struct kl_access_path *arms;
    size_t n_arms;
    const struct kl_expr *when; /* of an arm: it has no rows unless this is true; or NULL */
    bool exact;   /* the ranges say all that the filter says, and there is no guard: entries can be counted */
    bool is_weak; /* they may well hold most rows: they come of flags, NULL tests, patterns or OR */

    const struct kl_expr *after_seq,
        *upto_seq; /* partition scans: no `_seq` below after_seq or above upto_seq matters, or NULL */

    bool ordered;       /* rows come out in the order that ORDER BY asks for: nothing to sort, stop at the LIMIT */
    size_t n_ordered;   /* else: in the order of so many of its leading keys */
    bool backward;      /* from the end of the range to its start */
    size_t n_merged;    /* not 0: ranges differ in so many leading columns, and are merged by the columns after them */
    bool nulls_moved;   /* NULLs of column `nulls_col` come at the other end than they have in the index */
    size_t nulls_col;   /* of the index */
    bool newest_likely; /* ORDER BY .. DESC LIMIT, not served by the path: what was written last is likely to be among
                         * the first, so a scan that may as well start there leaves the sorter less to do */

    /* Other ranges that hold every row of the filter. The engine counts entries when the statement runs, and may read
     * one of them or the whole partition instead. Rows come in the order that is promised above all the same. */
    const struct kl_access_path *others;
    size_t n_others;
    const struct kl_access_sieve *sieve;  /* of a path with an order; NULL: the ranges leave nothing to test */
    const struct kl_expr *limit, *offset; /* of the statement, for that choice; NULL: it has none */
    /* MIN and MAX, instead of all the above: only the first row of each of these paths that passes its sieve. */
    const struct kl_access_path *ends;
    size_t n_ends;

    const struct kl_access_search *search;   /* rows that it finds, where a statement reads at a snapshot. Then nothing
                                              of the above is set: the partition is what is read otherwise */
    const struct kl_access_nearest *nearest; /* may be used in place of reading the whole partition, which is what the
                                                rest of the path says; NULL: none */
    const struct kl_predicate_range *filter_ranges; /* one a column that the filter names; independent of the path */
    size_t n_filter_ranges;
    int score; /* how much it is likely to narrow: 1000 one row by key, 900 by a unique index, from 400 equalities, from
                  200 a list or range, less: not at all */
};
/* It reads entries of the primary key or of indexes. */
static inline bool kl_access_reads_entries(const struct kl_access_path *p) {
    return p->index_id != 0 || p->by_key || p->n_arms > 0 || p->n_ends > 0;
}
/* It is the scan of a whole partition. */
static inline bool kl_access_reads_all(const struct kl_access_path *p) {
    return p->pk == NULL && !kl_access_reads_entries(p) && p->search == NULL && p->after_seq == NULL &&
           p->upto_seq == NULL;
}

/* What INSERT, UPDATE and DELETE share. Expressions see the slots of struct kl_plan_dml: every column in order, then
 * _seq; of the new row, for DELETE of the row that goes. */
struct kl_plan_write {
    const struct kl_expr *
        *checks; /* CHECK constraints of table->checks, same order: FALSE is a violation, NULL is not */
    size_t n_checks;
    const struct kl_expr **defaults; /* by column: of those whose DEFAULT is an expression; NULL: there are none */
    const struct kl_expr *
        *returning; /* RETURNING: one expression per output column; evaluated after the row was written */
    const struct kl_sink_col *ret_cols;
    size_t n_returning; /* 0: the statement answers with a count */
    /* Rows come from a SELECT or DUCK plan over the same values; NULL: from VALUES, or from the native filter.
     * INSERT: one output column per target. UPDATE: _seq of a row of the target (BIGINT), then one per assigned column;
     * the first row for a _seq counts. DELETE: _seq. Its values: kl_sql_query_values. */
    struct kl_plan *query;
    const struct kl_guard *insert_guard, *update_guard; /* that a new row, or a new version, has to pass; or NULL */
    const struct kl_guard *file_guard; /* with either, if the table has files: rows whose files may be named again */
};
/* ON CONFLICT. */
struct kl_plan_conflict {
    bool any;                     /* DO NOTHING without a target: any unique key */
    uint32_t index_id;            /* the unique index that is the target; 0: the primary key */
    bool update;                  /* DO UPDATE; else DO NOTHING */
    const struct kl_expr *filter; /* WHERE of DO UPDATE, or NULL */
    size_t n_set;
    uint16_t *set_cols;
    const struct kl_expr **set_exprs; /* NULL: DEFAULT. filter and these see: every column of the old row, its _seq,
                                         every column of EXCLUDED */
};

struct kl_plan_insert {
    size_t n_targets;
    uint16_t *targets;            /* columns of the table that are given, in the order given */
    size_t n_rows;                /* row shapes: 1 when all rows have one shape, and then values repeat with `stride` */
    const struct kl_expr **cells; /* n_rows * n_targets; NULL: DEFAULT */
    unsigned stride;              /* values per row in a collapsed VALUES list; 0: not collapsed */
    struct kl_plan_conflict *conflict; /* NULL: none */
};
struct kl_plan_dml {
    const int16_t
        *slots; /* what filter and assignments see; always all columns of the table in order, then KL_COL_SEQ */
    size_t n_slots;
    const struct kl_expr *filter;
    size_t n_set; /* UPDATE */
    uint16_t *set_cols;
    const struct kl_expr **set_exprs; /* NULL: DEFAULT */
};
/* A subscription that is kept up to date row by row. */
struct kl_plan_live {
    const int16_t *slots; /* what filter and output columns need */
    size_t n_slots;
    const struct kl_expr *filter;
    size_t n_cols; /* output columns, in order; SELECT * ends with _seq, _deleted; a projection gets _seq appended */
    const int16_t *cols; /* column index of the table or KL_COL_* */
    const struct kl_sink_col *desc;
    bool keyed;                      /* its rows hold the whole primary key */
    bool uses_session;               /* the filter reads the session: users cannot share its result */
    struct kl_predicate_range range; /* the one that narrows most */
};
/* A key of a subscription's ORDER BY, so that its client can sort. */
struct kl_live_order {
    struct kl_slice name; /* of an output column; empty: `place` says which one */
    int place;            /* among the output columns; below 0: from the end */
    bool descending, nulls_first;
    bool hidden; /* the query does not select it: the column is there for the order alone */
};
struct kl_plan_scan {
    struct kl_table *table; /* counted by the plan */
    const int16_t *slots;   /* columns this statement can read of it; kl_sink_col i describes slot i */
    const struct kl_sink_col *cols;
    size_t n_slots;
    const struct kl_guard *guard; /* NULL: the caller has every row */
    struct kl_access_path access; /* as far as the statement's conditions on this table tell */
};
/* Files in a storage: what read_parquet(STORAGE 'id', 'path') and its like read, or COPY .. TO STORAGE writes. Options
 * that are not given are zero. */
enum kl_data_format { KL_DATA_PARQUET, KL_DATA_CSV, KL_DATA_JSON };
/* The first line of CSV: a row, or the names of the columns; MATCH: they say which is which. */
enum kl_header { KL_HEADER_UNSAID, KL_HEADER_NO, KL_HEADER_YES, KL_HEADER_MATCH };
struct kl_plan_file {
    enum kl_data_format format;
    enum kl_header header;
    struct kl_slice storage, path;
    unsigned path_value;         /* of a reader: number of the value that is the path, instead; 0: none */
    char delimiter;              /* CSV */
    bool all_text;               /* read_csv: every column is TEXT */
    bool lines;                  /* JSON: an object a line */
    bool overwrite;              /* COPY */
    const char *compression;     /* COPY, Parquet */
    const char *ending, *packed; /* COPY: ".csv"; ".gz", ".zst" or "" */
};
/* Format, delimiter, lines, ending and packed as the path's ending has them; false: it has none of these. */
bool kl_data_file_name(struct kl_slice path, struct kl_plan_file *ret);
#define KL_DATA_ENDINGS ".parquet, .csv, .tsv, .json, .jsonl or .ndjson, but for Parquet also with .gz or .zst"
char kl_data_delimiter(struct kl_slice s); /* 0: it is none */
#define KL_DATA_DELIMITER "is one ASCII character, not a quote"
#define KL_PLAN_FILES_MAX 8 /* of one statement; each may be a pattern */
struct kl_plan_duck {
    struct kl_slice sql; /* DuckDB's dialect; table n is kl_scan_n(); values are $1.. of bound->vals */
    struct kl_plan_scan *scans;
    size_t n_scans;
    unsigned depth;     /* of its queries and expressions inside each other */
    size_t n_relations; /* that DuckDB may have to join: tables, functions, WITH queries and subqueries without FROM */
    const struct kl_plan_file *files; /* n is kl_file_n() */
    size_t n_files;
    unsigned limit,
        offset;   /* number of the value that is the statement's LIMIT, OFFSET; 0: none; kl_sql_bind has checked it */
    bool limited; /* the statement as a whole has a LIMIT */
    bool reads_catalog;   /* relations or functions of PostgreSQL's catalog */
    bool no_columns;      /* SELECT FROM t: DuckDB is asked for one, which is not shown */
    const uint8_t *flags; /* of the result's columns that are columns of tables; NULL: none known */
    size_t n_flags;
    const struct kl_sink_col *known; /* as in struct kl_duck_query */
    size_t n_known;
    bool known_in_order;
};
struct kl_plan_user {
    struct kl_slice id, password, email, auth_data;
    struct kl_slice old_password; /* ptr NULL: not given */
    struct kl_slice storage_id;   /* empty: DEFAULT */
    struct kl_slice acts_for;
    enum kl_auth_type auth_type;
    enum kl_role role;
    bool set_password, set_role, set_email, set_storage, set_acts_for, if_exists, immediately;
    bool set_create_role, create_role;
    bool set_storage_limit, has_storage_limit; /* the second is false for DEFAULT */
    int64_t storage_limit;                     /* bytes; 0: NONE */
};

/* Functions in a SELECT or DUCK plan whose value is not made of their arguments alone, and those that return rows. */
enum kl_plan_uses {
    KL_USES_CLOCK = 1,
    KL_USES_CHANCE = 2 /* random(), new ids */,
    KL_USES_SESSION = 4,
    KL_USES_SETS = 8,
    KL_USES_CLAIMS = 16,  /* with SESSION: what may differ between two logins of one user */
    KL_USES_SEQUENCE = 32 /* with CHANCE: it moves a counter, which the leader has */
};

/* Statements about topics. What is not given is zero. */
enum kl_consume_from { KL_FROM_NONE, KL_FROM_LATEST, KL_FROM_EARLIEST, KL_FROM_OFFSET, KL_FROM_TIME, KL_FROM_SKIP };
enum kl_topic_option {
    KL_TOPIC_RETENTION_SECONDS = 1,
    KL_TOPIC_RETENTION_BYTES = 2,
    KL_TOPIC_VISIBILITY = 4,
    KL_TOPIC_MAX_DELIVERIES = 8,
    KL_TOPIC_DEAD_LETTER = 16,
    KL_TOPIC_USER_QUERIES = 32
};
struct kl_plan_topic {
    struct kl_slice ns, name;
    enum kl_topic_change {
        KL_TOPIC_ADD_SOURCE,         /* source, table */
        KL_TOPIC_DROP_SOURCE,        /* the same; any_op */
        KL_TOPIC_SET_OPTIONS,        /* options */
        KL_TOPIC_SET_GROUP,          /* group, from, partition */
        KL_TOPIC_DROP_GROUP          /* group */
    } change;                        /* ALTER */
    struct kl_topic_options options; /* CREATE: all of them; ALTER: those of `given` */
    unsigned given;                  /* bits of enum kl_topic_option */
    struct kl_topic_source source;
    bool any_op;
    struct kl_slice group, consumer;
    enum kl_consume_from from;
    uint64_t offset;            /* ACK, NACK, KL_FROM_OFFSET, KL_FROM_SKIP */
    int64_t time_us;            /* KL_FROM_TIME */
    int partition;              /* -1: not given */
    uint32_t limit;             /* CONSUME */
    bool upto;                  /* ACK: and all before */
    uint32_t delay_s;           /* NACK */
    struct kl_slice key, value; /* PUBLISH; key.ptr NULL: it has none. NACK: value says why */
};

/* COPY .. FROM STDIN. */
struct kl_plan_copy {
    enum kl_copy_format format;
    char delimiter, quote;
    const char *null_text;
    const char *encoding; /* of the text, as kl_copy_encoding has it */
    enum kl_header header;
    bool skips_existing;
    unsigned may_refuse; /* rows that may be left out; one more ends it */
};
/* RESTORE TABLE. */
struct kl_plan_restore_table {
    struct kl_slice ns, name;           /* empty: all that the user has */
    struct kl_slice user;               /* whose rows; empty: not given */
    struct kl_slice into_ns, into_name; /* empty: in place */
};
/* What ALTER BACKUP SCHEDULE does. */
enum kl_schedule_change { KL_SCHEDULE_PAUSE, KL_SCHEDULE_RESUME, KL_SCHEDULE_RUN };
/* CLUSTER … */
struct kl_plan_cluster {
    enum kl_cluster_action {
        KL_CLUSTER_TRANSFER_LEADER, /* node */
        KL_CLUSTER_STEPDOWN,
        KL_CLUSTER_TRIGGER_ELECTION,
        KL_CLUSTER_JOIN,   /* node, rpc_addr, api_addr */
        KL_CLUSTER_REMOVE, /* node */
        KL_CLUSTER_SNAPSHOT,
        KL_CLUSTER_PURGE, /* upto */
        KL_CLUSTER_REBALANCE,
        KL_CLUSTER_CLEAR,
        KL_CLUSTER_UPGRADE,
    } action;
    uint16_t node;
    uint64_t upto;
    const char *rpc_addr, *api_addr;
};
/* SET CONSTRAINTS. */
struct kl_plan_constraints {
    const struct kl_qualified *keys;
    size_t n; /* 0: ALL */
    bool deferred;
};

/* A result column that holds a _seq, which is provisional for rows that the transaction has written. */
struct kl_seq_output {
    const char *name; /* of a column that * stands for; NULL: `place` identifies it */
    int place;        /* from 0; negative: from the end */
};

struct kl_plan {
    _Atomic uint32_t refs;
    enum kl_plan_kind kind;
    uint64_t id; /* unique in the process: key of prepared statements elsewhere */
    uint64_t catalog_version;
    bool volatile_;         /* a non-cacheable plan */
    uint8_t uses;           /* enum kl_plan_uses */
    struct kl_table *table; /* counted; NULL when there is no single table */
    bool if_exists, if_not_exists;
    bool only_empty;     /* DROP NAMESPACE: not with tables, views or topics in it */
    bool truncate;       /* DELETE that was written as TRUNCATE; DROP SCHEMA public, which empties it */
    bool restart;        /* TRUNCATE .. RESTART IDENTITY */
    bool cascade;        /* DROP or TRUNCATE .. CASCADE */
    bool drop_on_commit; /* CREATE TEMPORARY TABLE */
    bool replace, with_data, read_only, extended, force;
    struct kl_slice name; /* namespace, live id ... */
    struct kl_slice text; /* options JSON ... */
    int64_t moment_us;    /* RESTORE .. TO TIMESTAMP; 0: that of the backup */
    struct kl_access_path access;
    const struct kl_guard *guard;          /* of the rows that `table` has; NULL: the caller has them all */
    const struct kl_subquery **subqueries; /* of all its guards, inner ones first */
    size_t n_subqueries;
    const struct kl_step **steps; /* SELECT: of all its queries, by their numbers; their tables are counted */
    size_t n_steps;
    size_t n_queries;            /* SELECT: subqueries in its expressions */
    struct kl_plan_write *write; /* INSERT, UPDATE, DELETE */
    struct kl_plan *query; /* CREATE VIEW, CREATE TABLE AS, SUBSCRIBE, COPY_TO: a SELECT or DUCK plan; COPY; counted */
    const uint16_t *row_key; /* SUBSCRIBE with a query: output columns that tell its rows apart, the primary key of its
                                table; NULL: none do */
    size_t n_row_key;
    bool is_window;   /* SUBSCRIBE with a query that reads the clock: time alone only lets rows leave */
    bool has_row_seq; /* SUBSCRIBE: the last column of its query is the _seq of the row, which clients do not get */
    const struct kl_live_order *order; /* SUBSCRIBE; none either when clients cannot sort by it */
    size_t n_order;
    const char *notice;              /* CREATE TABLE: what it asks for and does not get; NULL: nothing */
    const struct kl_plan_file *file; /* COPY_TO */
    const struct kl_slice *columns;  /* CREATE VIEW, CREATE TABLE AS: names given for the query's columns */
    size_t n_columns;
    const struct kl_seq_output *seq_outputs; /* of SELECT or RETURNING; use kl_plan_output_is_seq */
    size_t n_seq_outputs;
    uint32_t index_id;
    union {
        struct kl_select *select;
        struct kl_plan_duck *duck;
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
        struct kl_enum_change *enum_change;
        struct kl_plan_constraints *constraints;
        struct kl_plan_token *token;       /* sql/plan/token.h */
        struct kl_plan_undo *undo;         /* sql/plan/undo.h */
        struct kl_plan_standing *standing; /* sql/plan/standing.h */
        enum kl_schedule_change schedule_change;
    };
    /* which values the statement needs: literals and parameters first, then values derived from them by a cast */
    unsigned n_values, n_derived;
    struct kl_plan_derived {
        unsigned from;
        struct kl_type to;
    } * derived;
    const struct kl_type *inferred; /* n_values, when it was bound with kl_sql_ctx.inferred */
    struct kl_arena arena;
};
void kl_plan_ref(struct kl_plan *p);
void kl_plan_unref(struct kl_plan *p);          /* accepts NULL */
bool kl_plan_is_write(const struct kl_plan *p); /* DML or DDL */
static inline bool kl_plan_has_steps(const struct kl_plan *p) { return p->n_steps > 0 || p->n_queries > 0; }
/* The tables that it names, one by one, some perhaps twice: `for (size_t i = 0; (t = kl_plan_next_table(p, &i));)`.
 * With those of a native SELECT's version for DuckDB; not those of policies, nor of a write's query. */
struct kl_table *kl_plan_next_table(const struct kl_plan *p, size_t *position);
/* Returns true if column i of the plan's n result columns holds a _seq. */
bool kl_plan_output_is_seq(const struct kl_plan *p, const struct kl_sink_col *cols, size_t n, size_t i);
const char *kl_plan_kind_name(enum kl_plan_kind k);

/* A plan cache belongs to one thread. */
struct kl_plan_cache;
struct kl_plan_cache *kl_plan_cache_new(size_t max_plans); /* 0: never caches */
void kl_plan_cache_free(struct kl_plan_cache *c);
size_t kl_plan_cache_size(const struct kl_plan_cache *c);
struct kl_plan_cache_stats {
    uint64_t hits, misses;
};
void kl_plan_cache_stats(const struct kl_plan_cache *c, struct kl_plan_cache_stats *ret); /* any thread */

enum kl_executor { KL_EXECUTOR_AUTO, KL_EXECUTOR_NATIVE, KL_EXECUTOR_DUCKDB };
/* Rows of an earlier step of the statement, under the name of its WITH item. */
struct kl_given {
    struct kl_slice name;
    struct kl_table *table;
    const struct kl_plan *plan; /* of that step */
};
/* The CPU time for binding on an event loop, if the caller cannot move to the query pool. */
#define KL_SQL_LOOP_ONLY_NS 50000000
struct kl_sql_ctx {
    const struct kl_given *given;
    size_t n_given;
    struct kl_plan_cache *cache; /* may be NULL; is NULL with given rows */
    struct kl_cat *cat;
    const struct kl_session *session;
    enum kl_executor
        executor; /* NATIVE: a statement that needs DuckDB is KL_E_UNSUPPORTED; DUCKDB: every SELECT goes there */
    bool live;    /* kl_sql_bind_live sets it: what is read is subscribed to */
    bool as_of;   /* rows of the past are read: indexes give neither their order nor their number */
    /* One for each parameter, or NULL. Those that are KL_T_NULL get the type that the parameter meets, if there is one.
     * The plan is not for running then. */
    struct kl_type *inferred;
    struct kl_sql_budget *budget; /* limits parsing and binding; may be NULL */
};

enum kl_explain { KL_EXPLAIN_NONE, KL_EXPLAIN_PLAN, KL_EXPLAIN_ANALYZE, KL_EXPLAIN_POLICIES /* and ANALYZE */ };
/* What only one caller's text of a subscription says; its plan is shared. */
struct kl_bound_live {
    struct kl_slice sql;                 /* its SELECT, without OPTIONS; borrowed from the text, or in the arena */
    int64_t last_rows, batch_size, from; /* OPTIONS: -1 when not given */
    bool from_number;                    /* written as a number, not as text */
};
/* One statement, ready to run. */
struct kl_bound {
    struct kl_plan *plan;      /* one reference, given up by kl_bound_release */
    const struct kl_val *vals; /* plan->n_values (times rows of a collapsed VALUES list), then derived; from the arena
                                  or borrowed from text and params */
    size_t n_vals;
    size_t n_rows;             /* INSERT: rows of the VALUES list */
    struct kl_slice as_user;   /* EXECUTE AS USER target; ptr NULL when there is none */
    int64_t as_of_us;          /* SELECT .. AS OF: the moment; 0: now */
    enum kl_explain explain;   /* EXPLAIN: the plan is that of the statement inside */
    struct kl_bound_live live; /* plan kind SUBSCRIBE */
    struct kl_slice cache_key; /* of the plan, in the arena; empty if no cache was used */
};
void kl_bound_release(struct kl_bound *b);
/* Adds a plan that another thread has bound to the calling thread's cache, if both have the same catalog version. */
void kl_plan_cache_adopt(struct kl_plan_cache *c, const struct kl_bound *b);

/* ---- making plans ---- */
struct kl_plan *kl_sql__plan_new(enum kl_plan_kind kind, const struct kl_sql_ctx *ctx); /* one reference */
/* Empties a plan that could not be built, so that it can be built in another way. */
void kl_sql__plan_reset(struct kl_plan *p, enum kl_plan_kind kind);
void kl_sql__plan_set_table(struct kl_plan *p, struct kl_table *t); /* counts it */
/* Copies into the plan's arena. */
enum kl_rc kl_sql__plan_dup(struct kl_plan *p, struct kl_slice s, struct kl_slice *ret, struct kl_err *err);

/* ---- what a thread's cache holds ---- */
struct kl_cached {
    struct kl_plan *plan; /* NULL: this shape must be planned as written */
};
/* NULL: not known, or the cache is of another catalog version (kl_sql__cache_follow moves it on). */
const struct kl_cached *kl_sql__cache_get(struct kl_plan_cache *c, uint64_t catalog_version, struct kl_slice key);
/* Takes a reference of its own; plan NULL remembers that the shape is of no use. */
void kl_sql__cache_put(struct kl_plan_cache *c, uint64_t catalog_version, struct kl_slice key, struct kl_plan *plan);

#endif
