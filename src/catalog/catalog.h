/* The catalog: namespaces and tables with every schema version. Durable in the meta family, held in memory as an
 * immutable snapshot that readers take by reference; a change makes the next snapshot.
 *
 * Writing: only the metadata shard's writer, one change at a time:
 *     kl_catalog_begin -> one kl_cat_* operation (checks, drafts the new snapshot, puts records into the batch)
 *     -> commit the batch -> kl_catalog_publish, or kl_catalog_abort when anything failed.
 * Reading: any thread; kl_catalog_acquire/release around use. A snapshot never changes. Tables are shared between
 * snapshots and counted on their own, so a cached plan may hold a table longer than the snapshot that it came from.
 *
 * System relations (system.*, information_schema.*) are tables of type SYSTEM in every snapshot: their columns stand in
 * catalog/system_tables.def, their rows come from whoever knows them.
 *
 * Names keep their spelling and are found in any. They have 1..64 bytes of [A-Za-z0-9_], no leading digit, and are not
 * reserved. */
#ifndef KL_CATALOG_H
#define KL_CATALOG_H

#include "catalog/enum.h"
#include "catalog/foreign_key.h"
#include "log/log.h"
#include "types/rows.h"
#include <stdatomic.h>

/* Ids of the system relations; those of other tables are below. */
#define KL_SYS_TABLE_BASE 0xF0000000u
enum kl_sys_table {
#define KL_SYS_TABLE(id, ns, name, comment) KL_SYS_INDEX_##id,
#define KL_SYS_COL(id, name, type, flags)
#include "catalog/system_tables.def"
#undef KL_SYS_TABLE
#undef KL_SYS_COL
    KL_SYS_COUNT
};
/* In place of a table's id, in the keys of what requests with an Idempotency-Key were answered (request/once.c). */
#define KL_ANSWERS_ID 0xE0000000u
/* Likewise, of other records that belong to a user and are erased with the user. */
#define KL_PAST_ID 0xE0000001u    /* earlier versions of rows (engine/history/) */
#define KL_CHANGES_ID 0xE0000002u /* the commits that replaced them */
#define KL_CALLS_ID 0xE0000003u   /* what agents have asked for (engine/agents/) */
#define KL_STREAMS_ID 0xE0000004u /* durable streams (engine/durable/) */
#define KL_QUERIES_ID 0xE0000005u /* standing queries (engine/standing/) */
/* In the shared scope only (engine/history/history.h). */
#define KL_CHANGES_BY_USER_ID 0xE0000010u
#define KL_ERASED_ROWS_ID 0xE0000011u
#define KL_USAGE_ID 0xE0000020u /* storage used by a user who has a quota (engine/quota/) */
/* Ids of tables that only one statement has, see kl_table_of_rows. */
#define KL_ROWS_TABLE_BASE 0xFF000000u
/* KL_SYS_NAMESPACES, KL_SYS_IS_COLUMNS ...: usable in a switch over kl_table.id */
enum {
#define KL_SYS_TABLE(id, ns, name, comment) KL_SYS_##id = KL_SYS_TABLE_BASE + KL_SYS_INDEX_##id,
#define KL_SYS_COL(id, name, type, flags)
#include "catalog/system_tables.def"
#undef KL_SYS_TABLE
#undef KL_SYS_COL
};

enum kl_table_type {
    KL_TABLE_USER = 1,
    KL_TABLE_SHARED = 2,
    KL_TABLE_STREAM = 3,
    KL_TABLE_SYSTEM = 4,
    KL_TABLE_VIEW = 5
};
enum kl_access { KL_ACCESS_PUBLIC = 1, KL_ACCESS_PRIVATE = 2, KL_ACCESS_RESTRICTED = 3, KL_ACCESS_DBA = 4 };
#define KL_PK_COLS_MAX 8                              /* columns of one primary key */
#define KL_TABLE_VERSIONS_MAX 10000                   /* schema versions of one table */
const char *kl_table_type_name(enum kl_table_type t); /* "user" */
const char *kl_access_name(enum kl_access a);         /* "private" */

enum kl_default_kind {
    KL_DEFAULT_NONE,
    KL_DEFAULT_LITERAL,
    KL_DEFAULT_NOW,
    KL_DEFAULT_SNOWFLAKE,
    KL_DEFAULT_UUID_V7,
    KL_DEFAULT_ULID,
    KL_DEFAULT_CURRENT_USER,
    KL_DEFAULT_EXPR,
    KL_DEFAULT_SEQUENCE,
};
/* How a SERIAL or identity column counts. Each partition has a counter of its own: engine/shard/sequence.h. */
struct kl_sequence {
    enum kl_sequence_kind { KL_SEQUENCE_SERIAL, KL_SEQUENCE_BY_DEFAULT, KL_SEQUENCE_ALWAYS } kind; /* on disk */
    int64_t start, step, min;
    int64_t max;      /* INT64_MAX: as far as the column's type goes */
    int64_t first;    /* of counters: start, or what RESTART WITH has said */
    int64_t since_us; /* of its definition or last RESTART: a counter from another moment begins anew */
};
int64_t kl_sequence_max(const struct kl_sequence *s, struct kl_type t); /* its highest value in such a column */
bool kl_default_fits(enum kl_default_kind kind, struct kl_type t); /* whether what it makes goes into such a column */
struct kl_default {
    enum kl_default_kind kind;
    struct kl_val
        value; /* LITERAL: of the column's type (may be NULL). EXPR: the expression as TEXT, evaluated for each row.
                  SEQUENCE: its name as TEXT, "table_column_seq", which the catalog makes */
    struct kl_sequence sequence; /* SEQUENCE */
};

/* What the declaration of a column says beyond its type. All zero: nothing. */
struct kl_declared {
    enum kl_declared_name { /* on disk */
        KL_DECLARED_PLAIN,
        KL_DECLARED_VARCHAR,
        KL_DECLARED_CHAR,
        KL_DECLARED_JSON,
        KL_DECLARED_JSONB
    } name;
    const struct kl_enum *enum_type; /* of a TEXT, or NULL */
    bool has_modifier;
    /* Of TEXT: the most characters. Of times: digits after the point. Of a DECIMAL that asks for more digits than it
     * gets: precision << 16 | scale. */
    uint32_t modifier;
};
#define KL_DECLARED_LENGTH_MAX 10485760
/* Makes a value of the column's type what assignment stores: times are rounded, blanks past the length cut. KL_E_TYPE:
 * the text is too long. */
enum kl_rc kl_declared_fit(const struct kl_declared *d, struct kl_val *v, struct kl_err *err);
void kl_declared_text(const struct kl_declared *d, struct kl_type t, struct kl_buf *out); /* "VARCHAR(30)" */

struct kl_column {
    uint32_t id;      /* never reused within the table */
    uint16_t ordinal; /* 1-based position as declared; survivors of a DROP COLUMN keep theirs */
    const char *name;
    struct kl_type type;
    struct kl_declared declared;
    bool nullable;
    uint8_t pk_pos; /* 1-based place in the primary key, 0 when it is no part of it */
    struct kl_default def;
    struct kl_val missing; /* what rows written before the column existed read */
    const char *comment;   /* or NULL */
};

/* Its type as PostgreSQL's clients see it: with `pg`, and the length of a text as `dim`, where that can hold it. */
struct kl_type kl_column_pg_type(const struct kl_column *c);

/* A secondary index. Its entries live in the index family under its own id; ids come from the counter of table ids. */
enum kl_index_state {
    KL_INDEX_BUILDING = 1,
    KL_INDEX_READY = 2
}; /* on disk; BUILDING: kept up by writers, not yet used by reads */
#define KL_INDEX_COLS_MAX KL_PK_COLS_MAX
#define KL_INDEXES_MAX 32 /* of one table */
enum kl_index_method {    /* numbers are on disk */
    KL_INDEX_BTREE = 0,   /* entries in the order of the columns, kept up by every write */
    KL_INDEX_TEXT = 1,    /* which rows have which words: engine/index/text.c */
    KL_INDEX_HNSW = 2,    /* which embeddings are near each other: engine/index/vector.h */
};
const char *kl_index_method_name(enum kl_index_method m); /* "btree" */
/* What the options of a vector index say: "cosine m=16 ef=128". */
struct kl_hnsw {
    enum kl_metric metric;
    unsigned m;  /* neighbours of a vector in the graph */
    unsigned ef; /* candidates that an insertion considers (ef_construction) */
};
#define KL_HNSW_M_MAX 100
#define KL_HNSW_EF_MAX 1000
struct kl_index {
    uint32_t id;
    const char *name; /* unique among the indexes of its namespace */
    bool unique;      /* per partition; NULLs are distinct */
    bool constraint;  /* made by a UNIQUE constraint: dropped with it, not by DROP INDEX */
    enum kl_index_state state;
    enum kl_index_method method;
    const char *options; /* of the method; TEXT: the language. Empty: it has none */
    int64_t created_us;
    size_t n_cols;
    uint32_t column_ids[KL_INDEX_COLS_MAX];
    uint16_t cols[KL_INDEX_COLS_MAX]; /* the same as indexes into the current version's cols */
};
struct kl_check {
    const char *name; /* unique in the table */
    const char *expr; /* SQL of the condition, as written */
};

/* Row-level security, as PostgreSQL has it. All numbers are on disk. */
enum kl_policy_command {
    KL_POLICY_SELECT = 1,
    KL_POLICY_INSERT = 2,
    KL_POLICY_UPDATE = 4,
    KL_POLICY_DELETE = 8,
    KL_POLICY_ALL = 15
};
const char *kl_policy_command_name(unsigned commands); /* "SELECT", "ALL"; NULL: it is none of the five */
enum kl_policy_role {
    KL_POLICY_TO_ANONYMOUS = 1,
    KL_POLICY_TO_USER = 2,
    KL_POLICY_TO_SERVICE = 4, /* matters only with FORCE ROW LEVEL SECURITY */
    KL_POLICY_TO_PUBLIC = 7
};
#define KL_POLICIES_MAX 64 /* of one table */
struct kl_policy {
    const char *name; /* unique in the table */
    uint8_t commands; /* enum kl_policy_command */
    uint8_t roles;    /* bits of enum kl_policy_role */
    bool restrictive;
    const char *using, *check; /* SQL of the conditions, as written; empty: it has none */
};
enum kl_row_security {
    KL_ROW_SECURITY_UNSAID,   /* policies count if there are any; a PUBLIC table is read by all */
    KL_ROW_SECURITY_ENABLED,  /* policies alone open the table to users */
    KL_ROW_SECURITY_DISABLED, /* it is closed to users */
};

/* What becomes of the rows in a SHARED table whose owner is erased. On disk. */
enum kl_on_erase { KL_ON_ERASE_DELETE, KL_ON_ERASE_SET_NULL, KL_ON_ERASE_KEEP };
const char *kl_on_erase_name(enum kl_on_erase e); /* "SET NULL" */

void kl_history_text(uint32_t seconds, struct kl_buf *out); /* '7 days', 'off': with the quotes */

#define KL_RETENTION_HOURS_DEFAULT 168
struct kl_table_options {
    enum kl_access access;                 /* SHARED */
    enum kl_row_security row_security;     /* SHARED, shared STREAM */
    bool force_row_security;               /* row-level security also applies to service accounts */
    uint32_t owner_column;                 /* SHARED: id of the column that says whose a row is; 0: none does */
    enum kl_on_erase on_erase;             /* with an owner_column */
    bool shared_scope;                     /* STREAM: one partition for everybody */
    uint32_t ttl_seconds;                  /* STREAM */
    uint32_t max_buffer;                   /* STREAM: rows of one user, 0: the server's default */
    uint32_t flush_rows, flush_interval_s; /* 0: not given */
    uint32_t deleted_retention_hours;      /* tombstones are kept this long; default 168 */
    uint32_t history_seconds;              /* earlier versions of rows are kept this long; 0: only for agents */
    const char *storage_id;                /* "local" */
    bool use_user_storage;
};

/* One schema version: the columns as they were. */
struct kl_table_version {
    uint32_t version;
    int64_t created_us;
    struct kl_column *cols;
    size_t n_cols;
    struct kl_layout layout;
    int16_t *from_current; /* per column of the current version: index in this layout, or -1 (then `missing` applies) */
    bool recast;           /* one of those columns got another type since */
};

struct kl_table {
    _Atomic uint32_t refs;
    uint32_t id;
    enum kl_table_type type;
    const char *ns, *name;
    struct kl_slice qualified; /* "ns.name" */
    struct kl_table_options options;
    struct kl_table_version *versions; /* ascending; the last is current */
    size_t n_versions;
    /* shortcuts into the current version */
    uint32_t version;
    struct kl_column *cols;
    size_t n_cols;
    bool has_files; /* one of them is a FILE column */
    uint16_t *pk;   /* indexes into cols, in key order */
    size_t n_pk;
    const char *pk_name; /* of that constraint: "table_pkey", unless has_pk_name */
    bool has_pk_name;
    struct kl_index *indexes; /* of every state, oldest first */
    size_t n_indexes;
    struct kl_check *checks;
    size_t n_checks;
    const struct kl_policy *policies; /* in the order of their names */
    size_t n_policies;
    struct kl_foreign_key *foreign_keys; /* oldest first */
    size_t n_foreign_keys;
    const struct kl_qualified *children; /* tables with a foreign key to it, itself too */
    size_t n_children;
    /* VIEW: the SELECT as written, and the namespace in which its unqualified names are found. cols are its output
     * columns. */
    const char *view_sql, *view_ns;
    const struct kl_layout *layout;
    int64_t created_us, updated_us;
    const char *comment;
    /* `_seq` has this ordinal and column id, `_deleted` the next; 0 for SYSTEM. Columns added later come after them. */
    uint16_t system_ordinal, next_ordinal;
    uint32_t next_column_id;
    struct kl_arena arena; /* owns everything above */
};
/* Makes the type of a query's column, which may be that of an expression alone, one that a column can have; in a view,
 * whose rows are not stored, INTERVAL too. Fails when there is none. */
enum kl_rc kl_table_fit_type(struct kl_type *t, bool stored, struct kl_slice column, struct kl_err *err);
/* Rows that a statement has made, as a table for the rest of it: type SYSTEM, in no catalog, with one reference. */
enum kl_rc kl_table_of_rows(uint32_t id, struct kl_slice name, const struct kl_sink_col *cols, size_t n,
    struct kl_table **ret, struct kl_err *err);
/* Its rows are in the store, and archived. */
static inline bool kl_table_is_stored(const struct kl_table *t) {
    return t->type == KL_TABLE_USER || t->type == KL_TABLE_SHARED;
}
/* It has one partition for everybody. */
static inline bool kl_table_is_shared(const struct kl_table *t) {
    return t->type == KL_TABLE_SHARED || t->options.shared_scope;
}
/* Index into cols of the column that says whose a row is; -1: there is none. */
int kl_table_owner_col(const struct kl_table *t);
/* Administrators keep it for themselves: a SHARED table of level DBA, and every table of the namespace `dba`. */
static inline bool kl_table_is_for_admins(const struct kl_table *t) {
    return (t->type == KL_TABLE_SHARED && t->options.access == KL_ACCESS_DBA) || strcmp(t->ns, "dba") == 0;
}
/* Its policies say what users may do with its rows. */
static inline bool kl_table_has_row_security(const struct kl_table *t) {
    enum kl_row_security said = t->options.row_security;
    return (said == KL_ROW_SECURITY_UNSAID ? t->n_policies > 0 : said == KL_ROW_SECURITY_ENABLED) &&
           !kl_table_is_for_admins(t);
}
/* "public", or names with the separator between them: "anon, authenticated". */
void kl_policy_roles_text(unsigned roles, const char *separator, struct kl_buf *out);
const struct kl_policy *kl_table_policy(const struct kl_table *t, const char *name); /* NULL */
/* How long deleted rows are kept, and files that no row names any more. */
static inline int64_t kl_table_retention_ms(const struct kl_table *t) {
    uint32_t hours = t->options.deleted_retention_hours;
    return (int64_t)(hours > 0 ? hours : KL_RETENTION_HOURS_DEFAULT) * 3600 * 1000;
}
void kl_table_ref(struct kl_table *t);
void kl_table_unref(struct kl_table *t);                                      /* accepts NULL */
const struct kl_index *kl_table_index(const struct kl_table *t, uint32_t id); /* NULL */
struct kl_hnsw kl_index_hnsw(const struct kl_index *x);                       /* of one with this method */
void kl_hnsw_options(struct kl_hnsw h, char out[64]);
/* Index of a column by folded name, -1 when there is none. */
int kl_table_col(const struct kl_table *t, struct kl_slice name);
/* Opens row bytes with the layout of the version that wrote them. KL_E_CORRUPT for an unknown version. */
enum kl_rc kl_table_open_row(const struct kl_table *t, struct kl_slice row, int64_t seq, struct kl_row_view *ret);
/* Column of the *current* version out of such a view (cast when the type changed since, `missing` when it did not
 * exist; NULL when a deleted row's value does not fit the new type). */
enum kl_rc kl_table_get(
    const struct kl_table *t, const struct kl_row_view *v, unsigned col, struct kl_arena *arena, struct kl_val *ret);
/* Whether a column of the current version, which `v` has too, got another type since. */
bool kl_table_recast(const struct kl_table *t, const struct kl_table_version *v, unsigned col);
/* Scope of a caller's rows. `shards`: number of user shards. Shards: 0 metadata, 1 shared, 2.. users by XXH3(user
 * id). */
#define KL_SHARD_META 0
#define KL_SHARD_SHARED 1
#define KL_SHARD_USER0 2
uint16_t kl_shard_of_user(struct kl_slice user, unsigned user_shards);
struct kl_scope kl_table_scope(const struct kl_table *t, struct kl_slice user, unsigned user_shards);

/* Pseudo columns in lists of column indexes. */
#define KL_COL_SEQ (-1)
#define KL_COL_DELETED (-2)

struct kl_namespace {
    const char *name;
    const char *options_json; /* or NULL */
    int64_t created_us;
    uint32_t n_tables;
    struct kl_enums *enums; /* NULL: it has none */
};

/* ---- what happened to a row, for live queries and topics ---- */
enum kl_change_op { /* on disk, but for the last one */
    KL_CHANGE_INSERT,
    KL_CHANGE_UPDATE,
    KL_CHANGE_DELETE,
    KL_CHANGE_MANY, /* rows of a partition from prev_seq to seq that nobody has to hear of one by one */
};
const char *kl_change_op_name(enum kl_change_op op); /* "insert" */
struct kl_change {
    enum kl_change_op op;
    struct kl_table *table; /* version that wrote it; borrowed for the call */
    uint16_t shard;
    struct kl_slice user;               /* partition owner; empty for a shared table */
    int64_t seq;                        /* of the new version or tombstone; of an expired STREAM row: a fresh one */
    int64_t prev_seq;                   /* version replaced or removed, 0 for an insert */
    struct kl_slice new_row;            /* row bytes; a tombstone for DELETE; borrowed for the call */
    struct kl_slice old_row;            /* row bytes of prev_seq; empty for an insert */
    const struct kl_verdicts *verdicts; /* of the conditions of topic sources (kl_publisher_test), or NULL; borrowed */
};

/* ---- snapshots ---- */
struct kl_catalog;
struct kl_cat; /* one snapshot */
/* Puts the records that a data directory begins with into the batch, unless it has them. user_shards 0: the default. */
enum kl_rc kl_catalog_init_store(struct kl_batch *b, unsigned user_shards, struct kl_err *err);
enum kl_rc kl_catalog_open(struct kl_store *s, struct kl_catalog **ret, struct kl_err *err);
void kl_catalog_close(struct kl_catalog *c);
unsigned kl_catalog_user_shards(struct kl_catalog *c); /* fixed when the data directory was made */
struct kl_cat *kl_catalog_acquire(struct kl_catalog *c);
struct kl_cat *kl_catalog_try(struct kl_catalog *c); /* the same where nothing may wait: NULL, one is being published */
struct kl_table *kl_catalog_table(
    struct kl_catalog *c, uint32_t id);  /* its newest version, counted; NULL: it is gone */
void kl_cat_release(struct kl_cat *cat); /* accepts NULL */
uint64_t kl_cat_version(const struct kl_cat *cat);
uint64_t kl_catalog_version(struct kl_catalog *c); /* of the newest snapshot; one atomic read */
struct kl_table *kl_cat_table(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name); /* borrowed; NULL */
struct kl_table *kl_cat_table_by_id(const struct kl_cat *cat, uint32_t id);
const struct kl_namespace *kl_cat_namespace(const struct kl_cat *cat, struct kl_slice name);
/* The stored name of the namespace that a statement means by `written`, or `written` if there is none. "public" means
 * "default", unless an older version has made a namespace of that name. Borrowed from either. */
struct kl_slice kl_cat_resolve_namespace(const struct kl_cat *cat, struct kl_slice written);
/* A stored name as PostgreSQL's clients see it: "public" for the namespace that this word means. */
const char *kl_cat_schema_name(const struct kl_cat *cat, const char *ns);
/* Temporary tables are USER tables in a namespace of their connection, which has a number in its name. */
#define KL_TEMPORARY_NAME_BYTES sizeof("pg_temp_18446744073709551615")
void kl_temporary_name(uint64_t number, char out[KL_TEMPORARY_NAME_BYTES]);
uint64_t kl_temporary_number(struct kl_slice ns); /* 0: it is another namespace */
/* The snapshot without temporary namespaces other than `own`, which may be 0. Takes the reference, and gives one. */
struct kl_cat *kl_cat_without_temporary(struct kl_cat *cat, uint64_t own);
/* The index of that name in the namespace; *ret_table is its table (borrowed). NULL. */
const struct kl_index *kl_cat_index(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_table **ret_table);
/* The column that the sequence of this name fills; the same. */
const struct kl_column *kl_cat_sequence(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_table **ret_table);
/* In name order; system relations included. */
size_t kl_cat_n_namespaces(const struct kl_cat *cat);
const struct kl_namespace *kl_cat_namespace_at(const struct kl_cat *cat, size_t i);
size_t kl_cat_n_tables(const struct kl_cat *cat);
struct kl_table *kl_cat_table_at(const struct kl_cat *cat, size_t i);

/* The next table that is not the same in both: `was` NULL, it is new; `is` NULL, it is gone. Borrowed. */
struct kl_cat_diff {
    struct kl_table *was, *is;
    size_t i, j; /* its own */
};
bool kl_cat_diff(const struct kl_cat *from, const struct kl_cat *to, struct kl_cat_diff *d);

/* KL_E_INVALID_SQL with the contract's text. what: "namespace", "table", "column". */
enum kl_rc kl_name_check(const char *what, struct kl_slice name, struct kl_err *err);
/* Whether they are one name to PostgreSQL's parser, which folds case and cuts after 63 bytes; a name here has up to
 * 64. */
bool kl_name_same(struct kl_slice a, struct kl_slice b);
/* Makes a name of an index or constraint of what holds the name of a column: with _ for what cannot stand in it. */
void kl_name_make_plain(char *text);
/* Whether the word is a name only in quotes: "order". */
bool kl_name_is_keyword(struct kl_slice word);
bool kl_namespace_is_system(struct kl_slice ns); /* closed to user DDL */

/* ---- changes (metadata writer only) ---- */
struct kl_column_def {
    struct kl_slice name; /* folded */
    struct kl_type type;
    bool nullable;
    uint8_t pk_pos;
    struct kl_default def;
    struct kl_declared declared;
};
struct kl_table_def {
    struct kl_slice ns, name;
    enum kl_table_type type;
    struct kl_table_options options;
    const struct kl_column_def *cols;
    size_t n_cols;
    const struct kl_index_def *uniques; /* UNIQUE constraints */
    size_t n_uniques;
    const struct kl_check_def *checks;
    size_t n_checks;
    const struct kl_foreign_key_def *foreign_keys;
    size_t n_foreign_keys;
    struct kl_slice comment;
    struct kl_slice pk_name;           /* may be empty */
    struct kl_slice owner_column;      /* its name, for options.owner_column; empty: none */
    struct kl_slice view_sql, view_ns; /* VIEW */
};
enum kl_alter_op {
    KL_ALTER_ADD,
    KL_ALTER_DROP,
    KL_ALTER_RENAME,
    KL_ALTER_ACCESS,
    /* column, type: the caller has checked that every value casts. Of key and index columns only `declared` changes. */
    KL_ALTER_TYPE,
    KL_ALTER_SET_NOT_NULL,  /* column: the caller has checked that no row has NULL */
    KL_ALTER_DROP_NOT_NULL, /* column */
    KL_ALTER_SET_DEFAULT,   /* column, def */
    KL_ALTER_DROP_DEFAULT,  /* column */
    KL_ALTER_RENAME_TABLE,  /* new_name */
    KL_ALTER_ADD_CHECK,  /* new_name (empty: one is made up), check: the caller has checked that no row violates it */
    KL_ALTER_DROP_CHECK, /* column: the name of a CHECK or a foreign key */
    KL_ALTER_ADD_FOREIGN_KEY, /* foreign_key: the caller has checked the rows, unless it is NOT VALID */
    KL_ALTER_VALIDATE,        /* column: the name of a foreign key, whose rows the caller has checked */
    KL_ALTER_COMMENT, /* comment (empty: none) on the table or view, or on `column`; makes no new schema version */
    KL_ALTER_POLICY,  /* old_policy goes, policy comes; either may be NULL. The caller has checked its conditions */
    KL_ALTER_ROW_SECURITY,       /* row_security */
    KL_ALTER_FORCE_ROW_SECURITY, /* force */
    KL_ALTER_ENUM,               /* columns of old_enum get declared.enum_type; for enum.c alone */
    KL_ALTER_OWNER,              /* column (empty: none), on_erase */
    KL_ALTER_ADD_KEY,  /* new_name (may be empty), key: the caller makes the entries of the rows in the same commit */
    KL_ALTER_DROP_KEY, /* column: the constraint's name. The caller removes them */
    KL_ALTER_RENAME_CONSTRAINT, /* column: the name of a constraint or an index; new_name */
    KL_ALTER_HISTORY,           /* history_seconds */
};
struct kl_alter {
    enum kl_alter_op op;
    struct kl_column_def add;    /* ADD. NOT NULL without a default: the caller has checked that the table is empty */
    struct kl_val missing;       /* ADD: the default evaluated once */
    struct kl_slice column;      /* DROP, RENAME */
    struct kl_slice new_name;    /* RENAME */
    enum kl_access access;       /* ACCESS */
    struct kl_type type;         /* TYPE */
    struct kl_declared declared; /* TYPE */
    const struct kl_slice *key;  /* ADD_KEY: its columns */
    size_t n_key;
    enum kl_alter_null {
        KL_ALTER_NULL_KEEP,
        KL_ALTER_NULL_YES,
        KL_ALTER_NULL_NO
    } null;                  /* TYPE: MODIFY .. NULL, MODIFY .. NOT NULL */
    struct kl_default def;   /* SET_DEFAULT */
    struct kl_slice check;   /* ADD_CHECK: SQL text */
    struct kl_slice comment; /* COMMENT */
    const struct kl_foreign_key_def *foreign_key;
    const struct kl_enum *old_enum;
    const char *old_policy;
    const struct kl_policy *policy;
    enum kl_row_security row_security;
    bool force;
    uint32_t history_seconds;
    enum kl_on_erase on_erase;
};
struct kl_index_def {
    struct kl_slice name; /* empty: one is made up as PostgreSQL does: table_col_idx, table_col_key */
    const struct kl_slice *cols;
    size_t n_cols;
    bool unique, constraint;
    enum kl_index_method method;
    struct kl_slice options;
};
struct kl_check_def {
    struct kl_slice name, expr; /* name may be empty */
};

/* Between begin and publish: the catalog as the change so far has left it, for whoever checks what it has done.
 * Borrowed until the next operation. */
struct kl_cat *kl_catalog_draft(struct kl_catalog *c);
enum kl_rc kl_catalog_begin(struct kl_catalog *c, struct kl_batch *batch, struct kl_err *err);
void kl_catalog_publish(struct kl_catalog *c);
void kl_catalog_abort(struct kl_catalog *c);
/* Before a commit that has rows of the new definitions, too: until publish or abort kl_catalog_acquire waits. So a
 * snapshot of the catalog that is acquired after one of the store knows all its rows. */
void kl_catalog_announce(struct kl_catalog *c);
/* What another server has committed is in the batch already: takes over its records of namespaces, storages, tables and
 * topics with these keys of the meta family. KL_E_CORRUPT. */
enum kl_rc kl_cat_reload(struct kl_catalog *c, const struct kl_map *keys, struct kl_err *err);
/* Existing: KL_E_EXISTS; missing: KL_E_NOT_FOUND; texts as in docs/sql.md. System namespaces are refused. */
enum kl_rc kl_cat_create_namespace(struct kl_catalog *c, struct kl_slice name, int64_t now_us, struct kl_err *err);
enum kl_rc kl_cat_set_namespace_options(
    struct kl_catalog *c, struct kl_slice name, struct kl_slice json, struct kl_err *err);
enum kl_rc kl_cat_drop_namespace(struct kl_catalog *c, struct kl_slice name, struct kl_err *err);  /* with its tables */
enum kl_rc kl_cat_empty_namespace(struct kl_catalog *c, struct kl_slice name, struct kl_err *err); /* them alone */
enum kl_rc kl_cat_create_table(
    struct kl_catalog *c, const struct kl_table_def *def, int64_t now_us, uint32_t *ret_id, struct kl_err *err);
/* ret_version: the table's version afterwards; unchanged when nothing had to change. */
enum kl_rc kl_cat_alter_table(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name,
    const struct kl_alter *alter, int64_t now_us, uint32_t *ret_version, struct kl_err *err);
enum kl_rc kl_cat_drop_table(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_err *err);
/* CREATE [OR REPLACE] VIEW: def->type is VIEW. replace: an existing view of that name keeps its id; a table of that
 * name is KL_E_EXISTS either way. */
enum kl_rc kl_cat_create_view(struct kl_catalog *c, const struct kl_table_def *def, bool replace, int64_t now_us,
    uint32_t *ret_id, struct kl_err *err);
/* Indexes are no part of a schema version: making or dropping one leaves the table's version as it is, its struct
 * kl_table is another one. Name taken by a table, view or index of the namespace: KL_E_EXISTS. Table types USER and
 * SHARED only. A new index in state BUILDING (of an empty table: the caller may mark it ready in the same change). Name
 * taken: KL_E_EXISTS "relation already exists". */
enum kl_rc kl_cat_create_index(struct kl_catalog *c, struct kl_slice ns, struct kl_slice table,
    const struct kl_index_def *def, int64_t now_us, uint32_t *ret_id, struct kl_err *err);
enum kl_rc kl_cat_index_ready(struct kl_catalog *c, uint32_t table_id, uint32_t index_id, struct kl_err *err);
/* By id, so that a failed build removes its own. KL_E_NOT_FOUND. */
enum kl_rc kl_cat_drop_index(struct kl_catalog *c, uint32_t table_id, uint32_t index_id, struct kl_err *err);
/* Storages: where cold data will live. "local" always exists and cannot be dropped. */
struct kl_storage {
    const char *id, *name, *description, *type;        /* type: filesystem, s3, gcs, azure; description may be NULL */
    const char *base_directory, *credentials, *config; /* JSON or NULL; credentials never leave the server in clear */
    const char *shared_template, *user_template;
    int64_t created_us, updated_us;
};
const struct kl_storage *kl_cat_storage(const struct kl_cat *cat, struct kl_slice id); /* borrowed; NULL */
size_t kl_cat_n_storages(const struct kl_cat *cat);
const struct kl_storage *kl_cat_storage_at(const struct kl_cat *cat, size_t i); /* in id order */
/* KL_E_EXISTS, KL_E_NOT_FOUND; templates are checked here (docs/sql.md). put: creates, or replaces one that exists
 * (ALTER STORAGE). */
enum kl_rc kl_cat_put_storage(
    struct kl_catalog *c, const struct kl_storage *s, bool replace, int64_t now_us, struct kl_err *err);
size_t kl_cat_storage_tables(const struct kl_cat *cat, struct kl_slice id); /* that name it */
/* Refused while a table uses it: "Cannot drop storage 'x': n table(s) still using it". */
enum kl_rc kl_cat_drop_storage(struct kl_catalog *c, struct kl_slice id, struct kl_err *err);

/* ---- topics (topic.c) ---- */
enum kl_payload { KL_PAYLOAD_FULL, KL_PAYLOAD_KEY, KL_PAYLOAD_DIFF }; /* on disk */
const char *kl_payload_name(enum kl_payload p);                       /* "full" */
/* Changes of a table that become messages. */
struct kl_topic_source {
    uint32_t table_id;
    enum kl_change_op op;
    enum kl_payload payload;
    const char *filter; /* SQL of a condition on the row; NULL: every row */
};
struct kl_topic_options {
    uint32_t partitions;
    uint64_t retention_seconds, retention_bytes; /* 0: for ever, without a limit */
    uint32_t visibility_seconds;                 /* how long a consumer may hold a message before another one gets it */
    uint32_t max_deliveries;                     /* 0: as often as it takes */
    const char *dead_letter; /* "ns.topic" for messages that were delivered that often; NULL: they are dropped */
    uint32_t user_queries;   /* standing queries that each user may add for themselves */
};
#define KL_TOPIC_USER_QUERIES_MAX 100
#define KL_TOPIC_PARTITIONS_MAX 1024
#define KL_TOPIC_SOURCES_MAX 64
#define KL_TOPIC_VISIBILITY_MAX 86400
struct kl_topic {
    _Atomic uint32_t refs;
    uint32_t id; /* of the same counter as tables */
    const char *ns, *name;
    struct kl_slice qualified; /* "ns.name" */
    struct kl_topic_options options;
    const struct kl_topic_source *sources;
    size_t n_sources;
    int64_t created_us, updated_us;
    struct kl_arena arena; /* owns everything above */
};
void kl_topic_ref(struct kl_topic *t);
void kl_topic_unref(struct kl_topic *t); /* accepts NULL */
/* Borrowed; NULL. Topics and tables have names of their own: both may be called chat.messages. */
struct kl_topic *kl_cat_topic(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name);
struct kl_topic *kl_cat_topic_by_id(const struct kl_cat *cat, uint32_t id);
size_t kl_cat_n_topics(const struct kl_cat *cat);
struct kl_topic *kl_cat_topic_at(const struct kl_cat *cat, size_t i); /* in name order */
/* Changes, as above. KL_E_EXISTS, KL_E_NOT_FOUND, KL_E_INVALID_SQL. */
enum kl_rc kl_cat_create_topic(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name,
    const struct kl_topic_options *options, int64_t now_us, uint32_t *ret_id, struct kl_err *err);
/* One source a table and operation: KL_E_EXISTS. */
enum kl_rc kl_cat_add_source(
    struct kl_catalog *c, struct kl_topic *t, const struct kl_topic_source *source, int64_t now_us, struct kl_err *err);
enum kl_rc kl_cat_drop_source(struct kl_catalog *c, struct kl_topic *t, uint32_t table_id, enum kl_change_op op,
    int64_t now_us, struct kl_err *err);
/* Another table takes the place of one that is replaced. */
enum kl_rc kl_cat_move_sources(struct kl_catalog *c, uint32_t from, uint32_t to, int64_t now_us, struct kl_err *err);
enum kl_rc kl_cat_set_topic(struct kl_catalog *c, struct kl_topic *t, const struct kl_topic_options *options,
    int64_t now_us, struct kl_err *err);
/* Before a topic, or a namespace (name empty), is dropped. KL_E_EXEC: a topic that stays has its dead letters there. */
enum kl_rc kl_cat_check_dead_letters(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_err *err);
void kl_cat_drop_topic(struct kl_catalog *c, struct kl_topic *t);

/* ---- schedules of backups (backup_schedule.c) ----
 * Records of the meta family, in no snapshot. */
struct kl_backup_made {
    int64_t at_us;       /* its folder is named after the schedule and this moment */
    struct kl_slice job; /* that made it: its list says so too */
};
struct kl_backup_schedule {
    struct kl_slice name;
    struct kl_slice ns;       /* empty: the whole database */
    struct kl_slice location; /* of the folders, as in BACKUP DATABASE TO: a path, or "storage://id/path" */
    int64_t every_us;
    int64_t at_us; /* after midnight, UTC; -1: at any time */
    uint32_t keep; /* newest backups; 0: all */
    bool with_log; /* and what is written after each of them, until the next one */
    bool paused;
    int64_t created_us; /* tells it from an earlier one of the same name */
    int64_t first_us;   /* it is due then, and every_us after it, and so on */
    int64_t next_us;    /* when it runs next */
    int64_t run_us;     /* moment of the run under way; 0: none */
    int64_t success_us; /* the same of the newest backup */
    uint32_t failures;  /* in a row */
    struct kl_slice error;
    struct kl_backup_made *made; /* what it has, oldest first; none when all are kept without a log */
    size_t n_made;
};
#define KL_BACKUP_EVERY_MIN_US KL_US_PER_SEC
#define KL_BACKUP_EVERY_MAX_US (366 * KL_US_PER_DAY)
#define KL_BACKUP_KEEP_MAX 1000
#define KL_BACKUP_SCHEDULES_MAX 1000
void kl_backup_schedule_encode(const struct kl_backup_schedule *s, struct kl_buf *out);
/* Texts are in the arena, as in the next ones. KL_E_CORRUPT. */
enum kl_rc kl_backup_schedule_decode(struct kl_slice name, struct kl_slice record, struct kl_arena *arena,
    struct kl_backup_schedule *ret, struct kl_err *err);
/* On the metadata writer. KL_E_NOT_FOUND. */
enum kl_rc kl_backup_schedule_get(struct kl_batch *batch, struct kl_slice name, struct kl_arena *arena,
    struct kl_backup_schedule *ret, struct kl_err *err);
void kl_backup_schedule_put(struct kl_batch *batch, const struct kl_backup_schedule *s);
void kl_backup_schedule_drop(struct kl_batch *batch, struct kl_slice name);
/* Of the backup that was begun at that moment: "place/nightly-2026-01-31T03-00-00Z". */
void kl_backup_schedule_folder(const struct kl_backup_schedule *s, int64_t at_us, struct kl_buf *out);
/* In name order; snap NULL: the latest. Stops at the first code that is not KL_OK. One whose record is damaged comes
 * paused, with every_us 0 and an error that says so. Any thread. */
typedef enum kl_rc kl_visit_backup_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err);
enum kl_rc kl_backup_schedules_each(struct kl_store *store, struct kl_snapshot *snap, struct kl_arena *arena,
    kl_visit_backup_schedule *visit, void *ctx, struct kl_err *err);

/* ---- a transaction's own catalog (fork.c) ----
 * It is changed like the real one, between its own kl_catalog_begin and publish, and nobody else sees it. Its ids are
 * nobody else's either. One thread at a time; kl_catalog_close ends it. */
struct kl_catalog *kl_catalog_fork(struct kl_catalog *of);
const struct kl_cat *kl_catalog_base(const struct kl_catalog *fork); /* the real one that it lies over; borrowed */
/* Lays its changes over the newest real one. KL_E_CONFLICT: others have changed one of the same definitions, or taken a
 * name; then it stays where it was. */
enum kl_rc kl_catalog_follow(struct kl_catalog *fork, struct kl_err *err);
/* Its changes become those of the real one, as an operation of a change there. Their records, which the fork has put
 * into a batch, have to be part of the same commit. KL_E_CONFLICT: the change has to be aborted. */
enum kl_rc kl_catalog_merge(struct kl_catalog *c, const struct kl_catalog *fork, struct kl_err *err);
/* For savepoints. Ends in one of the two below. */
struct kl_catalog_state {
    struct kl_cat *base, *own;
};
struct kl_catalog_state kl_catalog_save(struct kl_catalog *fork);
void kl_catalog_restore(struct kl_catalog *fork, struct kl_catalog_state *s);
void kl_catalog_forget(struct kl_catalog_state *s); /* accepts one that is zero */

/* ---- definitions on their way through a backup (copy.c) ---- */
/* The catalog as a store's snapshot has it; not for queries. Any thread. */
enum kl_rc kl_catalog_at(struct kl_catalog *c, struct kl_snapshot *snap, struct kl_cat **ret, struct kl_err *err);
/* Their records, as the meta family has them. A table without its indexes that are still being built. Any thread. */
void kl_namespace_encode(const struct kl_namespace *ns, struct kl_buf *out);
void kl_storage_encode(const struct kl_storage *s, struct kl_buf *out);
enum kl_rc kl_table_encode(const struct kl_table *t, struct kl_buf *out, struct kl_err *err);
/* Ends with the names of its sources' tables, since ids do not leave. */
void kl_topic_encode(const struct kl_cat *cat, const struct kl_topic *t, struct kl_buf *out);
/* With one reference. KL_E_CORRUPT, KL_E_TOO_LARGE. */
/* The same of a record of the meta family. names: of tables by their ids, bytes of a uint32_t -> const char *. ret_ns:
 * its namespace, in the arena. */
enum kl_rc kl_topic_export(struct kl_slice record, const struct kl_map *names, struct kl_arena *arena,
    struct kl_slice *ret_ns, struct kl_buf *out, struct kl_err *err);
enum kl_rc kl_table_decode(uint32_t id, struct kl_slice record, struct kl_table **ret, struct kl_err *err);
/* Changes, as above. Ids: the first of n that nothing else gets. */
enum kl_rc kl_cat_take_ids(struct kl_catalog *c, uint32_t n, uint32_t *ret_first, struct kl_err *err);
/* The counter of ids, if that of the store is lower than those that were given out or are in use. */
enum kl_rc kl_cat_store_counter(struct kl_catalog *c, struct kl_err *err);
/* Replaces the options of a namespace that exists, or makes it. */
enum kl_rc kl_cat_copy_namespace(
    struct kl_catalog *c, struct kl_slice name, struct kl_slice record, struct kl_err *err);
/* KL_E_EXISTS: there is one with this id, which stays as it is. */
enum kl_rc kl_cat_copy_storage(struct kl_catalog *c, struct kl_slice id, struct kl_slice record, struct kl_err *err);
/* KL_E_EXISTS: there is one of this name, which stays as it is. Sources whose table is missing are left out. */
enum kl_rc kl_cat_copy_topic(struct kl_catalog *c, struct kl_slice record, struct kl_err *err);
struct kl_table_as {
    const char *ns, *name;
};
/* first_id becomes the table's id, those after it its indexes'. as: its new name, or NULL. The name must be free:
 * KL_E_EXISTS. */
enum kl_rc kl_cat_copy_table(struct kl_catalog *c, const struct kl_table *t, const struct kl_table_as *as,
    uint32_t first_id, struct kl_err *err);

/* JSON texts of system.schemas: columns array and options object (docs/wire.md). */
void kl_table_columns_json(const struct kl_table *t, const struct kl_table_version *v, struct kl_buf *out);
/* Prints `o`, which is t->options or a copy with the defaults of the configuration filled in. */
void kl_table_options_json(const struct kl_table *t, const struct kl_table_options *o, struct kl_buf *out);
/* A name in quotes where it needs them. */
void kl_name_print(const char *name, struct kl_buf *out);
/* The default as DESCRIBE shows it: NOW(), 'x', 42; nothing when there is none. */
void kl_default_text(const struct kl_default *d, struct kl_buf *out);

#endif
