/* The catalog: namespaces, and tables with all their schema versions. Definitions are stored in the meta column family
 * and held in memory as an immutable, reference-counted snapshot. Each change creates a new snapshot.
 *
 * Writing: only the writer thread of the metadata shard changes the catalog, one change at a time:
 *     kl_catalog_begin -> one kl_cat_* operation (validates, updates the draft snapshot, adds records to the batch)
 *     -> commit the batch -> kl_catalog_publish, or kl_catalog_abort if any step failed.
 * Reading: any thread, between kl_catalog_acquire and kl_cat_release. Snapshots share tables, and each table has its
 * own reference count, so a cached plan can hold a table longer than the snapshot that it came from.
 *
 * System relations (system.*) appear in every snapshot as tables of type SYSTEM. Their columns
 * are defined in catalog/system_tables.def, and other modules produce their rows.
 *
 * Names keep their case, but lookups are case-insensitive. A name has 1 to 64 bytes of [A-Za-z0-9_], does not start
 * with a digit, and is not reserved. The names of relations and their parts may also contain other characters (see
 * names.c). A namespace has no dot, so "ns.name" is split at its first dot. */
#ifndef KL_CATALOG_H
#define KL_CATALOG_H

#include "catalog/foreign_key.h"
#include "catalog/user_type.h"
#include "commit/commit.h"
#include "types/conform.h"
#include "types/rows.h"
#include <stdatomic.h>

/* First ID of the system relations. User-defined tables have lower IDs. */
#define KL_SYS_TABLE_BASE 0xF0000000u
/* Pseudo table ID in the keys of the stored responses to requests with an Idempotency-Key (request/idempotency.c). */
#define KL_IDEMPOTENCY_ID 0xE0000000u
/* Pseudo table IDs in the keys of internal records that belong to a user and are erased with that user. */
#define KL_HISTORY_ID 0xE0000001u /* earlier versions of rows (storage/history/) */
#define KL_CHANGES_ID 0xE0000002u /* records that describe each commit in the row history */
#define KL_CALLS_ID 0xE0000003u   /* log of the calls that agents have made */
#define KL_STREAMS_ID 0xE0000004u /* durable streams (modules/durable/) */
/* Pseudo table IDs of row history records that belong to no user: the index of commits by user, and the list of rows
 * that an erasure has changed (storage/history/history.h). */
#define KL_CHANGES_BY_USER_ID 0xE0000010u
#define KL_ERASED_ROWS_ID 0xE0000011u
/* Pseudo table ID of the record that tracks the storage used by a user who has a quota (storage/quota/). */
#define KL_USAGE_ID 0xE0000020u
/* First ID of the transient tables that exist only within one statement. See kl_table_of_rows. */
#define KL_ROWS_TABLE_BASE 0xFF000000u

enum kl_table_type {
    KL_TABLE_USER = 1,
    KL_TABLE_SHARED = 2,
    KL_TABLE_STREAM = 3,
    KL_TABLE_SYSTEM = 4,
    KL_TABLE_VIEW = 5
};
enum kl_access { KL_ACCESS_PUBLIC = 1, KL_ACCESS_PRIVATE = 2, KL_ACCESS_RESTRICTED = 3, KL_ACCESS_DBA = 4 };
#define KL_PK_COLS_MAX 8            /* maximum number of columns in a primary key */
#define KL_TABLE_VERSIONS_MAX 10000 /* maximum number of schema versions per table */
/* Returns the lowercase name of a table type, such as "user". */
const char *kl_table_type_name(enum kl_table_type t);
/* Returns the lowercase name of an access level, such as "private". */
const char *kl_access_name(enum kl_access a);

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
    KL_DEFAULT_NEXTVAL,   /* nextval() of a standalone sequence (sequence.h); the value is "namespace.name" as TEXT */
    KL_DEFAULT_GENERATED, /* GENERATED ALWAYS AS (...) STORED; the value is the expression as NUL-terminated TEXT */
};
/* Sequence parameters of a SERIAL or identity column. Each partition has its own counter
 * (storage/writer/sequence.h). */
struct kl_sequence {
    /* The numeric values are stored on disk. */
    enum kl_sequence_kind {
        KL_SEQUENCE_SERIAL,
        KL_SEQUENCE_BY_DEFAULT,
        KL_SEQUENCE_ALWAYS,
        KL_SEQUENCE_STANDALONE
    } kind;
    int64_t start, step, min;
    int64_t max;   /* upper bound; INT64_MAX means the maximum of the column's type */
    int64_t first; /* initial value of each counter: `start`, or the value set by RESTART WITH */
    /* Time at which the sequence was defined or last restarted. A partition's counter is reset if its stored timestamp
     * differs from this one. */
    int64_t since_us;
    /* OWNED BY of a standalone sequence: a table in the same namespace and a column ID, which is 0 for NONE */
    const char *owner;
    uint32_t owner_column;
    const char *name; /* for the sequence of a column: its name, or NULL if that derives from the table and column */
};
/* Returns the highest value that the sequence can produce in a column of type `t`. */
int64_t kl_sequence_max(const struct kl_sequence *s, struct kl_type t);
/* Returns true if a column of type `t` can store the values that this kind of default generates. */
bool kl_default_fits(enum kl_default_kind kind, struct kl_type t);
struct kl_default {
    enum kl_default_kind kind;
    /* Depends on the kind of default. LITERAL: a value of the column's type, possibly NULL. EXPR: the expression as
     * TEXT, evaluated for each row. SEQUENCE: the generated sequence name as TEXT, such as "table_column_seq". */
    struct kl_val value;
    struct kl_sequence sequence; /* used only by KL_DEFAULT_SEQUENCE */
};

/* Applies kl_val_fit for an assignment to a column of type t. Returns KL_E_UNSUPPORTED for an array that has several
 * dimensions or does not start at index 1, which columns do not allow. */
enum kl_rc kl_column_fit(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err);
/* Appends a type as it is declared in SQL, such as "VARCHAR(30)". */
void kl_column_type_text(struct kl_type t, struct kl_buf *out);

struct kl_column {
    uint32_t id;      /* column ID, never reused within the table */
    uint16_t ordinal; /* 1-based position in the declaration; DROP COLUMN does not renumber other columns */
    const char *name;
    struct kl_type type;
    bool nullable;
    uint8_t pk_pos; /* 1-based position in the primary key, or 0 if the column is not part of it */
    struct kl_default def;
    struct kl_val missing;             /* value returned for rows that were written before the column was added */
    const char *comment;               /* text set by COMMENT ON, or NULL */
    const struct kl_user_type *domain; /* the domain (domain.h) whose base type is `type`, or NULL */
};
/* Returns the column's enum or domain, or NULL. */
static inline const struct kl_user_type *kl_column_user_type(const struct kl_column *c) {
    return c->domain != NULL ? c->domain : c->type.labels;
}

/* A secondary index. Its entries are stored in the index column family under the index's ID, which comes from the same
 * counter as table IDs. */
enum kl_index_state {      /* the numeric values are stored on disk */
    KL_INDEX_BUILDING = 1, /* writes maintain the index, but reads do not use it yet */
    KL_INDEX_READY = 2,
};
#define KL_INDEX_COLS_MAX KL_PK_COLS_MAX
#define KL_INDEXES_MAX 32 /* maximum number of indexes per table */
enum kl_index_method {    /* the numeric values are stored on disk */
    KL_INDEX_BTREE = 0,   /* entries sorted by the indexed columns, updated by every write */
    KL_INDEX_TEXT = 1,    /* full-text index that maps words to rows (storage/index/text.c) */
    KL_INDEX_HNSW = 2,    /* nearest-neighbor graph of embeddings (storage/index/vector.h) */
    KL_INDEX_NONE = 3,    /* index that exists only in the catalog; it has no entries, and n_cols is 0 */
};
const char *kl_index_method_name(enum kl_index_method m); /* Returns the name of an index method, such as "btree". */
/* Parsed options of a vector index. Their text form is "cosine m=16 ef=128". */
struct kl_hnsw {
    enum kl_metric metric;
    unsigned m;  /* number of neighbors per vector in the graph */
    unsigned ef; /* number of candidates that an insertion considers (ef_construction) */
};
#define KL_HNSW_M_MAX 100
#define KL_HNSW_EF_MAX 1000
#define KL_INDEX_EXPRESSION UINT16_MAX
struct kl_index {
    uint32_t id;
    const char *name; /* index name, unique among the indexes of its namespace */
    bool unique;      /* uniqueness is enforced per partition */
    /* The index implements a UNIQUE constraint, and is dropped with the constraint rather than by DROP INDEX. */
    bool constraint;
    enum kl_index_state state;
    enum kl_index_method method;
    const char *options; /* options of the index method, such as the language of a text index; may be empty */
    int64_t created_us;
    size_t n_cols;
    uint32_t column_ids[KL_INDEX_COLS_MAX]; /* 0 for an expression */
    /* positions of the indexed columns in the current version's `cols`, or KL_INDEX_EXPRESSION */
    uint16_t cols[KL_INDEX_COLS_MAX];
    /* clauses of CREATE INDEX (index.h), or NULL if the fields above describe the index completely */
    const struct kl_index_declaration *declared;
    const char *comment; /* text set by COMMENT ON, or NULL */
};
struct kl_check {
    const char *name;                  /* constraint name, unique within the table */
    const char *expr;                  /* SQL text of the condition, as the user wrote it */
    bool not_valid;                    /* NOT VALID: rows that predate the constraint have not been checked */
    const struct kl_user_type *domain; /* the domain that imposes the constraint, or NULL */
};

/* Row-level security, modeled on PostgreSQL. The values of the following enums are stored on disk. */
enum kl_policy_command {
    KL_POLICY_SELECT = 1,
    KL_POLICY_INSERT = 2,
    KL_POLICY_UPDATE = 4,
    KL_POLICY_DELETE = 8,
    KL_POLICY_ALL = 15
};
/* Returns the command's name, such as "SELECT" or "ALL", or NULL if `commands` is not an enum kl_policy_command
 * value. */
const char *kl_policy_command_name(unsigned commands);
enum kl_policy_role {
    KL_POLICY_TO_ANONYMOUS = 1,
    KL_POLICY_TO_USER = 2,
    KL_POLICY_TO_SERVICE = 4, /* a policy for service accounts has an effect only with FORCE ROW LEVEL SECURITY */
    KL_POLICY_TO_PUBLIC = 7,
    KL_POLICY_TO_NOBODY = 8 /* the policy names only roles without members; never combined with other bits */
};
#define KL_POLICIES_MAX 64 /* maximum number of policies per table */
struct kl_policy {
    const char *name; /* policy name, unique within the table */
    uint8_t commands; /* enum kl_policy_command */
    uint8_t roles;    /* bit mask of enum kl_policy_role values */
    bool restrictive;
    const char *using, *check; /* SQL text of the USING and WITH CHECK conditions; empty if absent */
};
enum kl_row_security {
    KL_ROW_SECURITY_UNSET,    /* not set: policies apply if any exist, and all users can read a PUBLIC table */
    KL_ROW_SECURITY_ENABLED,  /* users have only the access that policies grant */
    KL_ROW_SECURITY_DISABLED, /* unlike in PostgreSQL, ordinary users have no access to the table */
};

/* Table privileges (privilege.h). The values are stored on disk. */
enum kl_privilege {
    KL_PRIVILEGE_SELECT = 1,
    KL_PRIVILEGE_INSERT = 2,
    KL_PRIVILEGE_UPDATE = 4,
    KL_PRIVILEGE_DELETE = 8,
    KL_PRIVILEGE_TRUNCATE = 16,
    KL_PRIVILEGE_ALL = 31
};
/* The recipients of privileges. Grantee g is the bit 1 << g of a mask, which for a role is its enum kl_policy_role. */
enum kl_grantee { KL_GRANTEE_ANONYMOUS, KL_GRANTEE_USER, KL_GRANTEE_SERVICE, KL_GRANTEE_PUBLIC, KL_GRANTEES };
#define KL_USER_ROLES 2 /* number of leading grantees that are users */
#define KL_ROLES 3      /* number of grantees other than PUBLIC */
#define KL_GRANTED_TO_PUBLIC (1u << KL_GRANTEE_PUBLIC)
/* The mask of a function or a namespace also has these bits, for the roles that a REVOKE has excluded from PUBLIC. */
#define KL_DENIED_TO(roles) ((roles) << KL_GRANTEES)
#define KL_DENIED_TO_SERVICE KL_DENIED_TO(1u << KL_GRANTEE_SERVICE)
/* Returns the roles (enum kl_policy_role) that a mask of grantees covers. */
static inline unsigned kl_grantee_roles(unsigned grantees) {
    unsigned granted = grantees & KL_GRANTED_TO_PUBLIC ? KL_POLICY_TO_PUBLIC : grantees & KL_POLICY_TO_PUBLIC;
    return granted & ~(grantees >> KL_GRANTEES);
}
/* The privileges on a table, as bit masks of enum kl_privilege. Initially, every role has all of them. */
struct kl_privileges {
    uint8_t revoked[KL_ROLES];             /* privileges that a role lacks on the whole table */
    uint8_t granted[KL_GRANTEES];          /* grants on the whole table */
    uint8_t allowed, returning;            /* allowed operations (allow_list.h), and those that may return the row */
    const struct kl_column_grant *columns; /* grants on single columns */
    size_t n_columns;
};

/* The effect of ALTER DEFAULT PRIVILEGES. Each element is a bit mask of enum kl_privilege, KL_PRIVILEGE_EXECUTE and
 * KL_PRIVILEGE_USAGE. A privilege that is in neither mask has not been named. */
#define KL_PRIVILEGE_EXECUTE 32
#define KL_PRIVILEGE_USAGE 64
struct kl_default_privileges {
    uint8_t granted[KL_GRANTEES], revoked[KL_GRANTEES];
};

/* Action for the rows of a SHARED table when their owner is erased. The values are stored on disk. */
enum kl_on_erase { KL_ON_ERASE_DELETE, KL_ON_ERASE_SET_NULL, KL_ON_ERASE_KEEP };
const char *kl_on_erase_name(enum kl_on_erase e); /* Returns the SQL name of the action, such as "SET NULL". */

/* Appends a history retention period as a quoted SQL literal, such as '7 days', or 'off' for 0. */
void kl_history_text(uint32_t seconds, struct kl_buf *out);

/* The periods of USER_WRITES. The values are stored on disk. */
enum kl_period { KL_PERIOD_SECOND, KL_PERIOD_MINUTE, KL_PERIOD_HOUR, KL_PERIOD_DAY, KL_PERIODS };
const char *kl_period_name(enum kl_period p); /* Returns the name of a period, such as "minute". */
/* The limits that a table sets for each user (storage/quota/). A limit of 0 means that there is none. */
struct kl_table_quotas {
    uint32_t writes[KL_PERIODS]; /* USER_WRITES: inserted and updated rows per period */
    uint64_t bytes;              /* USER_BYTES */
    uint32_t bytes_since;        /* schema version that turned USER_BYTES on, or 0 if CREATE TABLE did */
};
/* Returns true if USER_WRITES is set. */
static inline bool kl_quotas_limit_writes(const struct kl_table_quotas *q) {
    return (q->writes[KL_PERIOD_SECOND] | q->writes[KL_PERIOD_MINUTE] | q->writes[KL_PERIOD_HOUR] |
               q->writes[KL_PERIOD_DAY]) != 0;
}
/* Returns true if USER_WRITES or USER_BYTES is set. */
static inline bool kl_quotas_any(const struct kl_table_quotas *q) { return q->bytes > 0 || kl_quotas_limit_writes(q); }
/* Appends the selected options as the clause SET (USER_WRITES = '...', USER_BYTES = '...'). */
void kl_quotas_text(const struct kl_table_quotas *q, bool with_writes, bool with_bytes, struct kl_buf *out);

#define KL_RETENTION_HOURS_DEFAULT 168
#define KL_PURGE_DAYS_DEFAULT 7
#define KL_PURGE_DAYS_MAX 365
struct kl_table_options {
    enum kl_access access;             /* access level of a SHARED table */
    enum kl_row_security row_security; /* applies to SHARED tables and shared STREAM tables */
    bool force_row_security;           /* row-level security also applies to service accounts */
    bool declines_force;               /* ALTER TABLE has stated NO FORCE ROW LEVEL SECURITY */
    bool shares_history;               /* SHARED: users may read earlier row versions */
    bool lacks_invoker;                /* VIEW: without security_invoker, users cannot read tables with policies */
    uint32_t owner_column;             /* SHARED: ID of the column that names each row's owner, or 0 if there is none */
    enum kl_on_erase on_erase;         /* used only if owner_column is set */
    bool shared_scope;                 /* STREAM: all users share one partition */
    uint32_t ttl_seconds;              /* STREAM: lifetime of a row */
    uint32_t max_buffer;               /* STREAM: maximum number of rows per user, or 0 for the server's default */
    /* row count and time interval that trigger archiving; 0 means that the value was not specified */
    uint32_t flush_rows, flush_interval_s;
    uint32_t deleted_retention_hours; /* retention period of tombstones; the default is 168 */
    /* Retention period of earlier row versions. If it is 0, history is recorded only for writes made with an agent
     * token. */
    uint32_t history_seconds;
    bool ignores_history; /* HISTORY = 'ignore': UNDO reverts a change without the rows that it wrote here */
    uint32_t purge_days;  /* PURGE_WITHIN: time in which an expired value leaves all files; 0 means the default */
    struct kl_retain {    /* the deletion of old rows (retain/retain.h); all zero if it is off */
        uint32_t seconds; /* RETAIN */
        uint32_t column;  /* ID of the column RETAIN_BY */
        uint32_t version; /* the schema version that has set or shortened the period, or changed the column */
    } retain;
    struct kl_table_quotas quotas;
    const char *storage_id; /* storage for the archived rows, such as "local" */
    bool use_user_storage;
    bool empties_on_commit; /* ON COMMIT DELETE ROWS of a temporary table */
};

/* One schema version: the columns that a table had at that version. */
struct kl_table_version {
    uint32_t version;
    int64_t created_us;
    struct kl_column *cols;
    size_t n_cols;
    struct kl_layout layout;
    /* For each column of the current version, its index in this version's layout, or -1 if it did not exist yet. In
     * that case, readers use the column's `missing` value. */
    int16_t *from_current;
    bool recast; /* a later version changed the type of a column, so reads may need a cast */
};

struct kl_table {
    _Atomic uint32_t refs;
    uint32_t id;
    enum kl_table_type type;
    const char *ns, *name;
    struct kl_slice qualified; /* "ns.name" */
    struct kl_table_options options;
    struct kl_table_version *versions; /* all schema versions in ascending order; the last one is current */
    size_t n_versions;
    /* The following fields duplicate those of the current schema version, for convenience. */
    uint32_t version;
    struct kl_column *cols;
    size_t n_cols;
    bool has_files;     /* the table has at least one FILE or DOCUMENT column */
    bool has_generated; /* the table has at least one generated column */
    uint16_t *pk;       /* positions of the primary key columns in `cols`, in key order */
    size_t n_pk;
    const char *pk_name; /* name of the primary key constraint; "<table>_pkey" unless has_pk_name is set */
    bool has_pk_name;
    const uint32_t *pk_included; /* IDs of the columns in the INCLUDE clause of the primary key */
    size_t n_pk_included;
    struct kl_index *indexes; /* secondary indexes, oldest first, including those that are being built */
    size_t n_indexes;
    struct kl_check *checks; /* the table's own constraints, followed by those of its columns' domains */
    size_t n_checks, n_domain_checks;
    const struct kl_policy *policies; /* row-level security policies, sorted by name */
    size_t n_policies;
    struct kl_privileges privileges;
    const struct kl_trigger *triggers; /* triggers (routine.h), sorted by name */
    size_t n_triggers;
    struct kl_foreign_key *foreign_keys; /* foreign keys that this table declares, oldest first */
    size_t n_foreign_keys;
    const struct kl_qualified *children; /* tables whose foreign keys reference this table; may include itself */
    size_t n_children;
    /* For a view: the text of its query, and the namespace in which its unqualified names are resolved. `cols` holds
     * the output columns. */
    const char *view_sql, *view_ns;
    const struct kl_layout *layout;
    int64_t created_us, updated_us;
    const char *comment;
    /* system_ordinal is the ordinal and column ID of `_seq`, or 0 for SYSTEM tables. `_deleted` has the next number,
     * and columns that are added later follow these two. */
    uint16_t system_ordinal, next_ordinal;
    uint32_t next_column_id;
    struct kl_arena arena;                /* owns all memory that the fields above point to */
    _Atomic(struct kl_table *) all_users; /* the owned result of kl_table_all_users, or NULL before the first call */
    struct kl_table *per_user; /* in a result of kl_table_all_users, the table that owns it; otherwise NULL */
    /* Memory of the bound expressions (sql/bind/table_expressions.h), or NULL before their first use. The arena is the
     * first member of a heap block, which the table owns. */
    _Atomic(struct kl_arena *) expressions;
};
/* Returns the number of entries in t->checks, all of which a row must satisfy. */
static inline size_t kl_table_n_conditions(const struct kl_table *t) { return t->n_checks + t->n_domain_checks; }
/* Returns true if each user has a partition of the table, and the table is not temporary. */
bool kl_table_has_owners(const struct kl_table *t);
/* Returns the definition of a USER table for queries over all users. Its additional last column, _user, leads the
 * primary key. It describes no stored rows, and shares its reference count with `t`. Thread-safe. */
struct kl_table *kl_table_all_users(struct kl_table *t);
/* Returns the `any_scale` argument of kl_pk_encode and kl_index_encode for n columns of a key. */
uint32_t kl_table_any_scale(const struct kl_table *t, const uint16_t *cols, size_t n);
/* Calls kl_pk_encode for the values of the table's whole primary key. */
enum kl_rc kl_table_encode_pk(
    const struct kl_table *t, const struct kl_val *key, struct kl_buf *out, struct kl_err *err);
/* Converts the type of a query's output column, which may be valid only for expressions, to a valid column type.
 * INTERVAL is allowed only in views (`stored` is false). Returns KL_E_TYPE if there is no suitable type. */
enum kl_rc kl_table_fit_type(struct kl_type *t, bool stored, struct kl_slice column, struct kl_err *err);
/* Creates a transient table definition for rows that a statement has produced and reads later. The table has type
 * SYSTEM and belongs to no catalog. The caller owns its only reference. */
enum kl_rc kl_table_of_rows(uint32_t id, struct kl_slice name, const struct kl_sink_col *cols, size_t n,
    struct kl_table **ret, struct kl_err *err);
/* Returns true if every schema version that t has gained since its earlier definition `old` has added a column. Indexes
 * and comments may differ too, because they create no version. */
static inline bool kl_table_extends(const struct kl_table *t, const struct kl_table *old) {
    return t->version >= old->version && t->version - old->version == t->n_cols - old->n_cols;
}
/* Returns true for USER and SHARED tables, whose rows are written to the store and later archived. */
static inline bool kl_table_is_stored(const struct kl_table *t) {
    return t->type == KL_TABLE_USER || t->type == KL_TABLE_SHARED;
}
/* Returns true if all users share a single partition of the table. */
static inline bool kl_table_is_shared(const struct kl_table *t) {
    return t->type == KL_TABLE_SHARED || t->options.shared_scope;
}
/* Returns the index in `cols` of the column that names each row's owner, or -1 if there is none. */
int kl_table_owner_col(const struct kl_table *t);
/* Returns true if the table is reserved for administrators: it is a SHARED table with access level DBA, or it belongs
 * to the namespace `dba`. */
static inline bool kl_table_is_for_admins(const struct kl_table *t) {
    return (t->type == KL_TABLE_SHARED && t->options.access == KL_ACCESS_DBA) || strcmp(t->ns, "dba") == 0;
}
/* Returns true if policies control which rows of the table users can access. */
static inline bool kl_table_has_row_security(const struct kl_table *t) {
    enum kl_row_security setting = t->options.row_security;
    return (setting == KL_ROW_SECURITY_UNSET ? t->n_policies > 0 : setting == KL_ROW_SECURITY_ENABLED) &&
           !kl_table_is_for_admins(t);
}
/* Appends "public", or the role names joined by `separator`, such as "anon, authenticated". */
void kl_policy_roles_text(unsigned roles, const char *separator, struct kl_buf *out);
/* Returns the table's policy with this name, or NULL. */
const struct kl_policy *kl_table_policy(const struct kl_table *t, const char *name);
/* Returns the retention period of deleted rows, and of files that no row references, in milliseconds. */
static inline int64_t kl_table_retention_ms(const struct kl_table *t) {
    uint32_t hours = t->options.deleted_retention_hours;
    return (int64_t)(hours > 0 ? hours : KL_RETENTION_HOURS_DEFAULT) * 3600 * 1000;
}
/* Returns the table's PURGE_WITHIN, in days. */
static inline uint32_t kl_table_purge_days(const struct kl_table *t) {
    return t->options.purge_days > 0 ? t->options.purge_days : KL_PURGE_DAYS_DEFAULT;
}

/* Adds a reference to the table. The caller must already hold one, directly or through a snapshot. */
void kl_table_ref(struct kl_table *t);
/* Releases a reference, and frees the table if it was the last. Accepts NULL. */
void kl_table_unref(struct kl_table *t);
/* Declares a reference that is released when it goes out of scope: `kl_auto_table *t = ...;` */
#define kl_auto_table __attribute__((cleanup(kl_table_unref_ptr_))) struct kl_table
static inline void kl_table_unref_ptr_(struct kl_table **p) { kl_table_unref(*p); } /* used by the macro */
/* Returns the table's index with this ID, or NULL. */
const struct kl_index *kl_table_index(const struct kl_table *t, uint32_t id);
/* Parses the options of an index, whose method must be KL_INDEX_HNSW. */
struct kl_hnsw kl_index_hnsw(const struct kl_index *x);
/* Formats the options of a vector index as a string, such as "cosine m=16 ef=128". */
void kl_hnsw_options(struct kl_hnsw h, char out[64]);
/* Returns the index in `cols` of the column with this name, ignoring case, or -1 if there is none. */
int kl_table_col(const struct kl_table *t, struct kl_slice name);
/* Opens an encoded row with the layout of the schema version that wrote it. Returns KL_E_CORRUPT if that version is
 * unknown. */
enum kl_rc kl_table_open_row(const struct kl_table *t, struct kl_slice row, int64_t seq, struct kl_row_view *ret);
/* Reads column `col` of the *current* schema version from a row opened by kl_table_open_row. Casts the value if the
 * column's type has changed since the row was written, and uses `missing` if the column did not exist. The result is
 * NULL if the value of a deleted row cannot be cast to the new type. */
enum kl_rc kl_table_get(
    const struct kl_table *t, const struct kl_row_view *v, unsigned col, struct kl_arena *arena, struct kl_val *ret);
/* Returns true if the type of the current column `col` has changed since version `v`. The column must exist in `v`. */
bool kl_table_recast(const struct kl_table *t, const struct kl_table_version *v, unsigned col);
/* Shard numbers: 0 holds metadata, 1 holds shared tables, and users are distributed over the rest. */
#define KL_SHARD_META 0
#define KL_SHARD_SHARED 1
#define KL_SHARD_USER0 2
#define KL_RAFT_GROUPS_MAX 256
/* Returns the shard of a user, chosen by the XXH3 hash of the user ID. `user_shards` is the number of user shards. If
 * the ID matches a placement (tag_map.h), the choice is among that placement's shards. Any thread. */
uint16_t kl_shard_of_user(struct kl_slice user, unsigned user_shards);
/* Returns the location (shard and owner) of the partition that holds the user's rows of the table. A shared table has
 * one partition without an owner. The result borrows `user`. The table must not be a view or a SYSTEM table. */
struct kl_scope kl_table_scope(const struct kl_table *t, struct kl_slice user, unsigned user_shards);

/* Values that stand for `_seq` and `_deleted` in lists of column indexes. */
#define KL_COL_SEQ (-1)
#define KL_COL_DELETED (-2)

struct kl_namespace {
    const char *name;
    const char *options_json; /* namespace options as a JSON object, or NULL */
    int64_t created_us;
    uint32_t n_tables;
    struct kl_user_types *types;    /* enums and domains of the namespace, or NULL if it has none */
    struct kl_functions *functions; /* functions of the namespace (routine.h), or NULL if it has none */
    struct kl_allow_list *allowed;  /* allowed statements (allow_list.h), or NULL if it has none */
    /* Default privileges for this namespace and, only in the namespace "default", for all namespaces (privilege.h). */
    struct kl_default_privileges own_privileges, global_privileges;
    uint8_t usage; /* mask of the grantees that have the USAGE privilege */
};

/* ---- row change events, for live queries and topics ---- */
enum kl_change_op { /* the numeric values are stored on disk, except KL_CHANGE_MANY */
    KL_CHANGE_INSERT,
    KL_CHANGE_UPDATE,
    KL_CHANGE_DELETE,
    /* Represents all changes to a partition between the _seq values prev_seq and seq. The changed rows are not reported
     * individually. */
    KL_CHANGE_MANY,
};
/* Returns the operation's name, such as "insert". `op` must not be KL_CHANGE_MANY. */
const char *kl_change_op_name(enum kl_change_op op);
/* The reason for a row change. The values are stored on disk. No client's session can have KL_CAUSE_RESTORE. */
enum kl_cause {
    KL_CAUSE_WRITE,
    KL_CAUSE_UNDO,
    KL_CAUSE_MIGRATION,
    KL_CAUSE_RESTORE,
    KL_CAUSE_ALL_USERS,
    KL_CAUSE_RETENTION, /* the server's session has no caller, and its user only names the partition */
    KL_CAUSES
};
/* The causes that a topic's source omits by default. */
#define KL_RARE_CAUSES (1u << KL_CAUSE_UNDO | 1u << KL_CAUSE_MIGRATION | 1u << KL_CAUSE_RESTORE)
/* Returns true for the causes of a statement that writes for all users, whose rows do not count toward USER_WRITES. */
static inline bool kl_cause_is_for_all_users(enum kl_cause cause) {
    return cause == KL_CAUSE_ALL_USERS || cause == KL_CAUSE_MIGRATION;
}
const char *kl_cause_name(enum kl_cause cause); /* Returns the name of a cause, such as "undo". */
struct kl_change {
    enum kl_change_op op;
    enum kl_cause cause;
    struct kl_slice actor;  /* account that wrote on behalf of a user, or empty; valid only until the commit */
    struct kl_table *table; /* table definition that the row was written with; borrowed during the call */
    uint16_t shard;
    bool is_erasure; /* an erasure made the change, so topics must not receive the old values; set only on the leader */
    struct kl_slice user; /* owner of the partition; empty for a shared table */
    /* _seq (row version number) of the new version or tombstone; newly assigned for an expired STREAM row */
    int64_t seq;
    int64_t prev_seq;        /* _seq of the replaced or deleted version; 0 for an insert */
    struct kl_slice new_row; /* encoded new row, or the tombstone for a DELETE; borrowed during the call */
    struct kl_slice old_row; /* encoded row at prev_seq; empty for an insert */
    /* Cached results of the conditions that decide which topics publish this change (see kl_publisher_test), or NULL.
     * Borrowed. */
    const struct kl_verdicts *verdicts;
};

/* ---- snapshots ---- */
struct kl_catalog;
struct kl_cat; /* an immutable snapshot of the catalog */
/* Adds the initial records of a new data directory to the batch, unless they already exist. If `user_shards` is 0, the
 * default is used. */
enum kl_rc kl_catalog_init_store(struct kl_batch *b, unsigned user_shards, struct kl_err *err);
/* Loads the catalog from the store, which must outlive it. Returns KL_E_CORRUPT for an invalid record, and
 * KL_E_UNSUPPORTED if the data directory has a newer format. */
enum kl_rc kl_catalog_open(struct kl_kv *s, struct kl_catalog **ret, struct kl_err *err);
/* Frees the main catalog or a transaction's private catalog (see kl_catalog_fork). No other thread may be using it.
 * Accepts NULL. */
void kl_catalog_close(struct kl_catalog *c);
/* Returns the number of user shards, which is fixed when the data directory is created. */
unsigned kl_catalog_user_shards(struct kl_catalog *c);
/* Returns a reference to the current snapshot, which the caller releases with kl_cat_release. Blocks from a call of
 * kl_catalog_announce until that change is published or aborted. */
struct kl_cat *kl_catalog_acquire(struct kl_catalog *c);
/* Acquires the current snapshot like kl_catalog_acquire, but returns NULL if that function would block. */
struct kl_cat *kl_catalog_try_acquire(struct kl_catalog *c);
/* Returns a new reference to the latest definition of the table, or NULL if the table has been dropped. */
struct kl_table *kl_catalog_table(struct kl_catalog *c, uint32_t id);
void kl_cat_release(struct kl_cat *cat); /* Releases a reference to a snapshot. Accepts NULL. */
/* Declares a reference that is released when it goes out of scope: `kl_auto_cat *cat = ...;` */
#define kl_auto_cat __attribute__((cleanup(kl_cat_release_ptr_))) struct kl_cat
static inline void kl_cat_release_ptr_(struct kl_cat **p) { kl_cat_release(*p); } /* used by the macro */
/* Returns the snapshot's version number, which changes with every catalog change. */
uint64_t kl_cat_version(const struct kl_cat *cat);
/* Returns the version of the latest snapshot, using a single atomic read. */
uint64_t kl_catalog_version(struct kl_catalog *c);
/* Returns the table or view with this name, borrowed from the snapshot, or NULL. */
struct kl_table *kl_cat_table(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name);
/* Returns the table or view with this ID, borrowed from the snapshot, or NULL. */
struct kl_table *kl_cat_table_by_id(const struct kl_cat *cat, uint32_t id);
/* Returns the namespace with this name, borrowed from the snapshot, or NULL. */
const struct kl_namespace *kl_cat_namespace(const struct kl_cat *cat, struct kl_slice name);
/* Returns the stored name of the namespace that a statement calls `written`, or `written` itself if there is no such
 * namespace. "public" is an alias of "default", unless an older server version created a namespace named "public". The
 * result is borrowed from the snapshot or from `written`. */
struct kl_slice kl_cat_resolve_namespace(const struct kl_cat *cat, struct kl_slice written);
/* Returns the schema name that PostgreSQL clients see for a namespace: "public" for the namespace that this alias
 * resolves to, and `ns` otherwise. */
const char *kl_cat_schema_name(const struct kl_cat *cat, const char *ns);
/* Temporary tables are USER tables in a per-connection namespace, whose name contains a number. */
#define KL_TEMPORARY_NAME_BYTES sizeof("pg_temp_18446744073709551615")
/* Writes the name of the temporary namespace with this number to `out`. */
void kl_temporary_name(uint64_t number, char out[KL_TEMPORARY_NAME_BYTES]);
/* Returns the number in the name of a temporary namespace, or 0 if `ns` is not temporary. */
uint64_t kl_temporary_number(struct kl_slice ns);
/* Returns a snapshot that hides all temporary namespaces except the one with the number `own`, or all of them if `own`
 * is 0. Consumes the caller's reference to `cat`, and returns a reference to the result. */
struct kl_cat *kl_cat_without_temporary(struct kl_cat *cat, uint64_t own);
/* Returns the index with this name in the namespace, or NULL. On success, sets *ret_table to the index's table. Both
 * are borrowed from the snapshot. */
const struct kl_index *kl_cat_index(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_table **ret_table);
/* Returns the column that the named sequence belongs to, or NULL. On success, sets *ret_table to the column's table.
 * Both are borrowed from the snapshot. */
const struct kl_column *kl_cat_sequence(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_table **ret_table);
/* Returns the number of namespaces, including the system namespaces. */
size_t kl_cat_n_namespaces(const struct kl_cat *cat);
/* Returns the i-th namespace in name order, borrowed from the snapshot. */
const struct kl_namespace *kl_cat_namespace_at(const struct kl_cat *cat, size_t i);
/* Returns the number of tables, including views and system relations. */
size_t kl_cat_n_tables(const struct kl_cat *cat);
/* Returns the i-th table in order of namespace and name, borrowed from the snapshot. */
struct kl_table *kl_cat_table_at(const struct kl_cat *cat, size_t i);

/* Iterator over the tables that differ between two snapshots. `old_table` is NULL for a created table, and `new_table`
 * is NULL for a dropped one. Both are borrowed. */
struct kl_cat_diff {
    struct kl_table *old_table, *new_table;
    size_t i, j; /* private iteration state */
};
/* Advances `d`, which must start zeroed, to the next table that differs between `from` and `to`. Returns false if there
 * are no more. */
bool kl_cat_diff(const struct kl_cat *from, const struct kl_cat *to, struct kl_cat_diff *d);
/* Returns a copy of `cat`, with the same version, in which the indexes that tables of the earlier snapshot `old` have
 * gained are still being built. The caller releases it. Plans that are bound against it must not be cached. */
struct kl_cat *kl_cat_hide_later_indexes(const struct kl_cat *cat, const struct kl_cat *old);

/* Validates the name of an object. `what` is the kind of object, such as "namespace", "table" or "column". Returns
 * KL_E_INVALID_SQL with the message that the client contract specifies. */
enum kl_rc kl_name_check(const char *what, struct kl_slice name, struct kl_err *err);
#define KL_NAME_PARSED_BYTES 63 /* length to which PostgreSQL's parser truncates names */
/* Returns true if the name belongs to a system column or field, so that no other column can have it. */
bool kl_column_is_reserved(struct kl_slice name);
/* Returns true if PostgreSQL's parser treats the two names as equal. The parser folds case and truncates names to 63
 * bytes, whereas catalog names can have 64. */
bool kl_name_same(struct kl_slice a, struct kl_slice b);
/* Returns true if the name consists only of ASCII letters, digits and underscores. */
bool kl_name_is_word(struct kl_slice name);
/* Appends a name as one component of a path, an object key or a URI. Every byte other than an ASCII letter, a digit or
 * an underscore is percent-encoded, so different names stay different, and the result is never "." or "..". */
void kl_name_to_path(const char *name, struct kl_buf *out);
/* Returns true if the word is a reserved keyword, such as "order", and must be quoted to be used as a name. */
bool kl_name_is_keyword(struct kl_slice word);
/* Returns true for system namespaces, which DDL statements cannot modify. */
bool kl_namespace_is_system(struct kl_slice ns);

/* ---- changes (only on the metadata shard's writer thread) ---- */
struct kl_column_def {
    struct kl_slice name; /* column name, already case-folded */
    struct kl_type type;
    bool nullable;
    uint8_t pk_pos;
    struct kl_default def;
    const struct kl_user_type *domain; /* may be NULL */
    const char *comment;               /* only for CREATE TABLE; may be NULL */
};
/* The columns in the INCLUDE clause of a constraint. */
#define KL_INCLUDED_MAX 24
struct kl_included {
    const struct kl_slice *names;
    size_t n;
};
struct kl_table_def {
    struct kl_slice ns, name;
    enum kl_table_type type;
    struct kl_table_options options;
    const struct kl_column_def *cols;
    size_t n_cols;
    const struct kl_index_def *uniques; /* UNIQUE constraints */
    size_t n_uniques;
    const struct kl_index_def *indexes; /* indexes and UNIQUE constraints that LIKE copies */
    size_t n_indexes;
    struct kl_included pk_included;
    uint8_t revoked[KL_ROLES], granted[KL_GRANTEES]; /* as in struct kl_privileges */
    const struct kl_check_def *checks;
    size_t n_checks;
    const struct kl_foreign_key_def *foreign_keys;
    size_t n_foreign_keys;
    struct kl_slice comment;
    struct kl_slice pk_name;           /* name of the primary key constraint; empty for the default name */
    struct kl_slice owner_column;      /* name of the column to store in options.owner_column, or empty */
    struct kl_slice retain_by;         /* name of the column to store in options.retain, or empty */
    struct kl_slice view_sql, view_ns; /* for a view: its query, and the namespace of its unqualified names */
};
enum kl_alter_op {
    KL_ALTER_ADD,
    KL_ALTER_DROP,
    KL_ALTER_RENAME,
    KL_ALTER_ACCESS,
    /* Changes the type of `column` to `type`. The caller has verified that every value can be cast. Fails if
     * kl_table_type_needs_rebuild returns true, unless only a primary key uses the column and changes_keys is set. */
    KL_ALTER_TYPE,
    KL_ALTER_SET_NOT_NULL,  /* makes `column` NOT NULL; the caller has verified that it contains no NULLs */
    KL_ALTER_DROP_NOT_NULL, /* makes `column` nullable */
    KL_ALTER_SET_DEFAULT,   /* sets the default of `column` to `def` */
    KL_ALTER_DROP_DEFAULT,  /* removes the default of `column`, or its generation expression with `force` */
    KL_ALTER_RENAME_TABLE,  /* renames the table to `new_name` */
    /* Adds the CHECK constraint `check` under the name `new_name`, which is generated if empty. The caller has verified
     * that no row violates the constraint, unless `not_valid` is set. */
    KL_ALTER_ADD_CHECK,
    KL_ALTER_DROP_CHECK,      /* drops the CHECK constraint or foreign key whose name is `column` */
    KL_ALTER_ADD_FOREIGN_KEY, /* adds `foreign_key`; the caller has verified the rows, unless it is NOT VALID */
    KL_ALTER_VALIDATE, /* marks the constraint whose name is `column` as valid; the caller has verified the rows */
    /* Sets `comment` on the table or view, or on `column`. An empty comment removes it. Creates no schema version. */
    KL_ALTER_COMMENT,
    /* Removes `old_policy` and adds `policy`; either may be NULL. The caller has validated the policy's conditions. */
    KL_ALTER_POLICY,
    KL_ALTER_PRIVILEGES,         /* applies `privileges` */
    KL_ALTER_ROW_SECURITY,       /* sets the table's row-level security mode to `row_security` */
    KL_ALTER_FORCE_ROW_SECURITY, /* turns FORCE ROW LEVEL SECURITY on or off according to `force` */
    KL_ALTER_USER_TYPE,          /* changes columns of type `old_type` to `new_type`; used only by user_type.c */
    /* Makes `column` the column that names each row's owner, with the erasure action `on_erase`. If `column` is empty,
     * the table no longer has an owner column. */
    KL_ALTER_OWNER,
    /* Adds a primary key on the columns `key`, with the optional name `new_name`. The caller writes the primary key
     * entries of the existing rows in the same commit. The key replaces the index `column`, if there is one. */
    KL_ALTER_ADD_KEY,
    /* drops the primary key whose name is `column`; the caller deletes the rows' primary key entries */
    KL_ALTER_DROP_KEY,
    /* Enables or disables the trigger `column`, or all triggers if it is empty, according to `disables`. */
    KL_ALTER_ENABLE_TRIGGERS,
    KL_ALTER_ENABLE_ALL,        /* does the same for all triggers, and for the foreign keys from and to the table */
    KL_ALTER_DROP_DEPENDENTS,   /* drops the indexes and CHECK constraints that `key` selects */
    KL_ALTER_USE_INDEX,         /* makes the unique index `column` a UNIQUE constraint named `new_name` */
    KL_ALTER_RENAME_CONSTRAINT, /* renames the constraint or index `column` to `new_name` */
    KL_ALTER_DEFERRAL,          /* sets `deferrable` and `initially_deferred` for the foreign key `column` */
    KL_ALTER_QUOTAS,            /* sets USER_WRITES, USER_BYTES or both to the values in `quotas` */
    KL_ALTER_HISTORY,           /* sets the option HISTORY to `history_seconds` and `ignores_history` */
    KL_ALTER_SHARE_HISTORY,     /* sets the option SHARE_HISTORY to `shares_history` */
    KL_ALTER_RETAIN,            /* sets RETAIN to `retain_seconds`, and RETAIN_BY to `column` unless that is empty */
    KL_ALTER_ARCHIVING,         /* sets FLUSH_POLICY, STORAGE_ID or DELETED_RETENTION_HOURS from `archiving` */
    KL_ALTER_SECURITY_INVOKER,  /* gives a view the option security_invoker */
    KL_ALTER_TRIGGER,           /* removes the trigger named `column`, if any, and adds `trigger` unless it is NULL */
};
struct kl_alter {
    enum kl_alter_op op;
    /* KL_ALTER_ADD: the new column. If it is NOT NULL without a default, the caller has verified that the table is
     * empty. */
    struct kl_column_def add;
    struct kl_val missing;      /* KL_ALTER_ADD: value for existing rows, which is the default evaluated once */
    struct kl_slice column;     /* name of the column or constraint that the operation applies to */
    struct kl_slice new_name;   /* new name of the renamed or added object */
    enum kl_access access;      /* KL_ALTER_ACCESS: the new access level */
    struct kl_type type;        /* KL_ALTER_TYPE: the new base type */
    const struct kl_slice *key; /* KL_ALTER_ADD_KEY: names of the key columns */
    size_t n_key;
    struct kl_included included; /* KL_ALTER_ADD_KEY */
    enum kl_alter_null {
        KL_ALTER_NULL_KEEP,
        KL_ALTER_NULL_YES,
        KL_ALTER_NULL_NO
        /* For KL_ALTER_TYPE: whether MODIFY ... NULL or MODIFY ... NOT NULL also changes the column's nullability. */
    } null;
    struct kl_default def;   /* KL_ALTER_SET_DEFAULT: the new default */
    struct kl_slice check;   /* KL_ALTER_ADD_CHECK: SQL text of the condition */
    struct kl_slice comment; /* KL_ALTER_COMMENT: the new comment */
    uint32_t index_id;       /* KL_ALTER_COMMENT: the index that gets the comment, or 0 */
    const struct kl_foreign_key_def *foreign_key;
    const struct kl_user_type *domain; /* KL_ALTER_TYPE: the new domain, or NULL; the caller enforces its constraints */
    const struct kl_user_type *old_type, *new_type;
    const char *old_policy;
    const struct kl_policy *policy;
    const struct kl_privilege_change *privileges;
    const struct kl_trigger *trigger;
    enum kl_row_security row_security;
    bool force;
    bool disables;
    bool shares_history, ignores_history;
    bool deferrable, initially_deferred;
    bool not_valid;    /* KL_ALTER_ADD_CHECK: the constraint applies only to rows that are written later */
    bool changes_keys; /* KL_ALTER_TYPE, KL_ALTER_DROP: the caller rebuilds or deletes the entries of keys */
    uint32_t history_seconds, retain_seconds;
    struct kl_table_quotas quotas;
    bool sets_writes, sets_bytes; /* KL_ALTER_QUOTAS: the options that the statement names */
    enum kl_on_erase on_erase;
    struct {
        bool sets_flush; /* if both thresholds are 0, the table returns to the configured policy */
        uint32_t flush_rows, flush_interval_s;
        uint32_t retention_hours; /* 0 keeps the current value */
        uint32_t purge_days;      /* 0 keeps the current value */
        const char *storage_id;   /* NULL keeps the current value */
    } archiving;
};
struct kl_index_def {
    struct kl_slice name;        /* If empty, a name is generated as in PostgreSQL: table_col_idx or table_col_key. */
    const struct kl_slice *cols; /* column names; an expression has an empty name */
    size_t n_cols;
    const struct kl_index_declaration *declared; /* may be NULL */
    bool unique, constraint;
    enum kl_index_method method;
    struct kl_slice options;
    const char *comment; /* may be NULL */
};
/* Returns the table's CHECK constraint with this name, or NULL. */
const struct kl_check *kl_table_check(const struct kl_table *t, struct kl_slice name);
struct kl_check_def {
    struct kl_slice name, expr; /* constraint name (generated if empty) and SQL text of the condition */
};

/* Returns a snapshot that includes the operations of the change in progress, so that the caller can validate their
 * result. Call it between begin and publish. The snapshot is borrowed until the next operation. */
struct kl_cat *kl_catalog_draft(struct kl_catalog *c);
/* Starts a change, whose operations add their records to `batch`. The batch is borrowed until publish or abort. Returns
 * KL_E_IO if the store has failed. */
enum kl_rc kl_catalog_begin(struct kl_catalog *c, struct kl_batch *batch, struct kl_err *err);
/* Ends the catalog change and makes the snapshot that it has built the current one. Call it after the batch has been
 * committed. */
void kl_catalog_publish(struct kl_catalog *c);
/* Ends the catalog change and discards the snapshot that it has built. Does not roll back the batch. */
void kl_catalog_abort(struct kl_catalog *c);
/* Makes kl_catalog_acquire block until the change is published or aborted. Call it before a commit that also contains
 * rows written with the new table definitions. This guarantees that a catalog snapshot acquired after a store snapshot
 * can decode all rows of that store snapshot. */
void kl_catalog_announce(struct kl_catalog *c);
/* Applies a catalog change that another node has committed and that is already in the batch. Reloads the namespace,
 * storage, table and topic records whose meta keys are in `keys`. Returns KL_E_CORRUPT for an invalid record. */
enum kl_rc kl_cat_reload(struct kl_catalog *c, const struct kl_map *keys, struct kl_err *err);
/* Creates a namespace. This and the following operations return KL_E_EXISTS for a duplicate name and KL_E_NOT_FOUND for
 * a missing object, with the messages that clients see. They reject changes to system namespaces. */
enum kl_rc kl_cat_create_namespace(struct kl_catalog *c, struct kl_slice name, int64_t now_us, struct kl_err *err);
/* Merges the members of the JSON object `json` into the namespace's options. */
enum kl_rc kl_cat_set_namespace_options(
    struct kl_catalog *c, struct kl_slice name, struct kl_slice json, struct kl_err *err);
/* Drops a namespace with all its tables, topics and enum types. */
enum kl_rc kl_cat_drop_namespace(struct kl_catalog *c, struct kl_slice name, struct kl_err *err);
/* Drops all tables, topics and enum types of a namespace, but not the namespace itself. */
enum kl_rc kl_cat_empty_namespace(struct kl_catalog *c, struct kl_slice name, struct kl_err *err);
/* Creates a table with its constraints, and sets *ret_id to its ID. */
enum kl_rc kl_cat_create_table(
    struct kl_catalog *c, const struct kl_table_def *def, int64_t now_us, uint32_t *ret_id, struct kl_err *err);
/* Returns true if a key or index that lists the column must be rebuilt for this type. Ignores expressions. */
bool kl_table_type_needs_rebuild(const struct kl_table *t, const struct kl_column *c, struct kl_type type);
/* Applies one ALTER TABLE operation. Sets *ret_version to the resulting schema version, which stays the same if the
 * operation had no effect. */
enum kl_rc kl_cat_alter_table(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name,
    const struct kl_alter *alter, int64_t now_us, uint32_t *ret_version, struct kl_err *err);
/* Drops a table or view, and the foreign keys that reference it. Does not delete the rows. */
enum kl_rc kl_cat_drop_table(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_err *err);
/* Implements CREATE [OR REPLACE] VIEW; def->type must be KL_TABLE_VIEW. With `replace`, an existing view of that name
 * is replaced and keeps its ID. Returns KL_E_EXISTS if a table has that name, even with `replace`. */
enum kl_rc kl_cat_create_view(struct kl_catalog *c, const struct kl_table_def *def, bool replace, int64_t now_us,
    uint32_t *ret_id, struct kl_err *err);
/* Creates an index in state BUILDING on a USER or SHARED table. If the table is empty, the caller may mark the index
 * ready in the same change. Returns KL_E_EXISTS if a table, view or index of the namespace has that name.
 *
 * Indexes are not part of a schema version. Creating or dropping one replaces the struct kl_table, but does not change
 * its version number. */
enum kl_rc kl_cat_create_index(struct kl_catalog *c, struct kl_slice ns, struct kl_slice table,
    const struct kl_index_def *def, int64_t now_us, uint32_t *ret_id, struct kl_err *err);
/* Marks an index as ready, so that reads can use it. Returns KL_E_NOT_FOUND if it has been dropped. */
enum kl_rc kl_cat_index_ready(struct kl_catalog *c, uint32_t table_id, uint32_t index_id, struct kl_err *err);
/* Drops an index, or returns KL_E_NOT_FOUND. Takes an ID rather than a name, so that a failed build cannot drop another
 * index of the same name. */
enum kl_rc kl_cat_drop_index(struct kl_catalog *c, uint32_t table_id, uint32_t index_id, struct kl_err *err);
/* A storage: a location for archived data. The storage "local" always exists and cannot be dropped. */
struct kl_storage {
    const char *id, *name, *description, *type; /* `type` is filesystem, s3, gcs or azure. `description` may be NULL. */
    /* `credentials` and `config` are JSON or NULL. Credentials never leave the server in plain text. */
    const char *base_directory, *credentials, *config;
    const char *shared_template, *user_template;
    int64_t created_us, updated_us;
};
/* Returns the storage with this ID, borrowed from the snapshot, or NULL. */
const struct kl_storage *kl_cat_storage(const struct kl_cat *cat, struct kl_slice id);
/* Returns the number of storages, including "local". */
size_t kl_cat_n_storages(const struct kl_cat *cat);
/* Returns the i-th storage in ID order, borrowed from the snapshot. */
const struct kl_storage *kl_cat_storage_at(const struct kl_cat *cat, size_t i);
/* Creates a storage or, with `replace`, alters an existing one (ALTER STORAGE). Validates the path templates
 * (see CREATE STORAGE). Returns KL_E_EXISTS for a duplicate ID, and KL_E_NOT_FOUND if the storage to alter does not
 * exist. */
enum kl_rc kl_cat_put_storage(
    struct kl_catalog *c, const struct kl_storage *s, bool replace, int64_t now_us, struct kl_err *err);
/* Returns the number of tables that use the storage. */
size_t kl_cat_storage_tables(const struct kl_cat *cat, struct kl_slice id);
/* Drops a storage. If it is in use, fails with "Cannot drop storage 'x': n table(s) still using it". */
enum kl_rc kl_cat_drop_storage(struct kl_catalog *c, struct kl_slice id, struct kl_err *err);

/* ---- topics (topic.c) ---- */
enum kl_payload {
    KL_PAYLOAD_FULL,
    KL_PAYLOAD_KEY,
    KL_PAYLOAD_DIFF,
    KL_PAYLOAD_BOTH
};                                              /* the values are stored on disk */
const char *kl_payload_name(enum kl_payload p); /* Returns the name of a payload mode, such as "full". */
/* A topic source: one kind of change to one table, which the topic publishes as messages. */
struct kl_topic_source {
    uint32_t table_id;
    enum kl_change_op op;
    enum kl_payload payload;
    unsigned omitted_causes; /* bit 1 << cause is set if changes with that cause are not published */
    const char *filter;      /* SQL condition that selects the rows to publish, or NULL for all rows */
};
struct kl_topic_options {
    uint32_t partitions;
    uint64_t retention_seconds, retention_bytes; /* retention limits; 0 means unlimited */
    uint32_t visibility_seconds;                 /* time that a consumer may hold a message before it is redelivered */
    uint32_t max_deliveries;                     /* maximum number of deliveries per message; 0 means unlimited */
    /* Topic ("ns.topic") that receives the messages that reach max_deliveries. If NULL, they are discarded. */
    const char *dead_letter;
    bool fair;                 /* groups receive messages round-robin across users */
    bool keeps_unacknowledged; /* retention_seconds does not remove a message that a group has not acknowledged */
    bool replace_on_restore;   /* RESTORE DATABASE replaces the topic even if it has had messages */
};
#define KL_TOPIC_DEFAULTS                                                                                              \
    ((struct kl_topic_options){.partitions = 1,                                                                        \
        .retention_seconds = 604800,                                                                                   \
        .retention_bytes = 1u << 30,                                                                                   \
        .visibility_seconds = 60,                                                                                      \
        .keeps_unacknowledged = true})
#define KL_TOPIC_PARTITIONS_MAX 1024
#define KL_TOPIC_SOURCES_MAX 64
#define KL_TOPIC_VISIBILITY_MAX 86400
/* The accounts that may read a message, from the widest to the narrowest. The values are stored on disk. */
enum kl_audience { KL_AUDIENCE_ALL, KL_AUDIENCE_UNBOUND, KL_AUDIENCE_ADMINS };
/* The restrictions that remain from a topic's removed sources and dead-letter links (topic_audience.h). */
struct kl_topic_legacy {
    enum kl_audience rows;    /* applies to the rows of tables that no longer exist */
    enum kl_audience keys;    /* applies to the messages with the payload 'key' that were written until keys_us */
    enum kl_audience letters; /* applies to dead letters */
    int64_t keys_us;
};
struct kl_topic {
    _Atomic uint32_t refs;
    uint32_t id; /* allocated from the same counter as table IDs */
    const char *ns, *name;
    struct kl_slice qualified; /* "ns.name" */
    struct kl_topic_options options;
    const struct kl_topic_source *sources;
    size_t n_sources;
    struct kl_topic_legacy legacy;
    int64_t created_us, updated_us;
    struct kl_arena arena; /* owns all memory that the fields above point to */
};
/* Adds a reference to the topic. */
void kl_topic_ref(struct kl_topic *t);
/* Releases a reference, and frees the topic if it was the last. Accepts NULL. */
void kl_topic_unref(struct kl_topic *t);
/* Returns the topic with this name, borrowed from the snapshot, or NULL. A topic and a table can have the same name,
 * such as chat.messages. */
struct kl_topic *kl_cat_topic(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name);
/* Returns the topic with the name "namespace.topic", borrowed from the snapshot, or NULL. Accepts a NULL name. */
struct kl_topic *kl_cat_topic_named(const struct kl_cat *cat, const char *qualified);
/* Returns the topic with this ID, borrowed from the snapshot, or NULL. */
struct kl_topic *kl_cat_topic_by_id(const struct kl_cat *cat, uint32_t id);
/* Returns the number of topics. */
size_t kl_cat_n_topics(const struct kl_cat *cat);
/* Returns the i-th topic in name order, borrowed from the snapshot. */
struct kl_topic *kl_cat_topic_at(const struct kl_cat *cat, size_t i);
/* Creates a topic and sets *ret_id. Returns KL_E_EXISTS for a duplicate name, KL_E_NOT_FOUND for a missing namespace,
 * and KL_E_INVALID_SQL for an invalid name or option. Call this and the other functions that modify topics after
 * kl_catalog_begin. */
enum kl_rc kl_cat_create_topic(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name,
    const struct kl_topic_options *options, int64_t now_us, uint32_t *ret_id, struct kl_err *err);
/* Adds a source, that is, one kind of change to one table that the topic publishes. Returns KL_E_EXISTS if the topic
 * already has a source for that table and operation. */
enum kl_rc kl_cat_add_source(
    struct kl_catalog *c, struct kl_topic *t, const struct kl_topic_source *source, int64_t now_us, struct kl_err *err);
/* Removes the topic's source for a table and operation. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl_cat_drop_source(struct kl_catalog *c, struct kl_topic *t, uint32_t table_id, enum kl_change_op op,
    int64_t now_us, struct kl_err *err);
/* Makes all topics that publish changes of table `from` publish those of table `to`, which replaces it. */
enum kl_rc kl_cat_move_sources(struct kl_catalog *c, uint32_t from, uint32_t to, int64_t now_us, struct kl_err *err);
/* Validates `options` and replaces the topic's options with them. */
enum kl_rc kl_cat_set_topic(struct kl_catalog *c, struct kl_topic *t, const struct kl_topic_options *options,
    int64_t now_us, struct kl_err *err);
/* Checks that a topic, or a whole namespace if `name` is empty, can be dropped. Returns KL_E_EXEC if a topic that would
 * remain sends its dead letters there. */
enum kl_rc kl_cat_check_dead_letters(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_err *err);
/* Drops a topic's definition. The caller is responsible for calling kl_cat_check_dead_letters first. */
void kl_cat_drop_topic(struct kl_catalog *c, struct kl_topic *t);

/* ---- backup schedules (backup_schedule.c) ----
 * Schedules are records in the meta column family, and are not part of catalog snapshots. */
struct kl_scheduled_backup {
    int64_t at_us;       /* start time; the backup's directory is named after the schedule and this time */
    struct kl_slice job; /* ID of the job that created the backup, which the backup's manifest also records */
};
struct kl_backup_schedule {
    struct kl_slice name;
    struct kl_slice ns; /* namespace to back up, or empty for the whole database */
    /* Parent of the backup directories, as in BACKUP DATABASE TO: a path or "storage://id/path". */
    struct kl_slice location;
    int64_t every_us;
    int64_t at_us; /* time of day since midnight UTC, or -1 for any time */
    uint32_t keep; /* number of most recent backups to retain; 0 retains all */
    bool with_log; /* also back up the writes between each backup and the next */
    bool paused;
    int64_t created_us; /* distinguishes this schedule from an earlier one with the same name */
    int64_t first_us;   /* time of the first run; later runs are due at multiples of every_us after it */
    int64_t next_us;    /* time of the next run */
    int64_t run_us;     /* start time of the run in progress, or 0 */
    int64_t success_us; /* start time of the latest successful run, or 0 */
    uint32_t failures;  /* number of consecutive failed runs */
    struct kl_slice error;
    /* Retained backups, oldest first. The list is empty if the schedule retains all backups and with_log is not set. */
    struct kl_scheduled_backup *backups;
    size_t n_backups;
};
#define KL_BACKUP_EVERY_MIN_US KL_US_PER_SEC
#define KL_BACKUP_EVERY_MAX_US (366 * KL_US_PER_DAY)
#define KL_BACKUP_KEEP_MAX 1000
#define KL_BACKUP_SCHEDULES_MAX 1000
/* Appends the schedule's record to `out`. */
void kl_backup_schedule_encode(const struct kl_backup_schedule *s, struct kl_buf *out);
/* Decodes a schedule's record. Here and in the following functions, strings are allocated from `arena`. Returns
 * KL_E_CORRUPT for an invalid record. */
enum kl_rc kl_backup_schedule_decode(struct kl_slice name, struct kl_slice record, struct kl_arena *arena,
    struct kl_backup_schedule *ret, struct kl_err *err);
/* Reads a schedule through the batch, or returns KL_E_NOT_FOUND. Call it on the metadata shard's writer thread. */
enum kl_rc kl_backup_schedule_get(struct kl_batch *batch, struct kl_slice name, struct kl_arena *arena,
    struct kl_backup_schedule *ret, struct kl_err *err);
/* Adds the schedule's record to the batch, replacing any schedule with the same name. */
void kl_backup_schedule_put(struct kl_batch *batch, const struct kl_backup_schedule *s);
/* Adds the deletion of the schedule's record to the batch. */
void kl_backup_schedule_drop(struct kl_batch *batch, struct kl_slice name);
/* Appends the directory of the backup that started at `at_us`, such as "location/nightly-2026-01-31T03-00-00Z". */
void kl_backup_schedule_dir(const struct kl_backup_schedule *s, int64_t at_us, struct kl_buf *out);
/* Callback of kl_backup_schedules_each. A result other than KL_OK stops the iteration. */
typedef enum kl_rc kl_visit_backup_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err);
/* Calls `visit` for each schedule in name order, reading from `snap`, or from the latest state if `snap` is NULL.
 * Returns the first error. A schedule with a corrupt record is reported as paused, with every_us 0 and an explanation
 * in `error`. Any thread. */
enum kl_rc kl_backup_schedules_each(struct kl_kv *store, struct kl_snapshot *snap, struct kl_arena *arena,
    kl_visit_backup_schedule *visit, void *ctx, struct kl_err *err);

/* ---- private catalog of a transaction (fork.c) ----
 * kl_catalog_fork creates a fork, which is modified like the main catalog, between kl_catalog_begin and
 * kl_catalog_publish. Its changes are invisible to other transactions, and the IDs that it allocates are globally
 * unique. Only one thread at a time may use a fork. Free it with kl_catalog_close. */
struct kl_catalog *kl_catalog_fork(struct kl_catalog *parent);
/* Returns the snapshot of the main catalog that `fork`, a transaction's private catalog, is based on. The result is
 * borrowed. */
const struct kl_cat *kl_catalog_base(const struct kl_catalog *fork);
/* Reapplies the changes in `fork`, a transaction's private catalog, to the latest snapshot of the main catalog. Returns
 * KL_E_CONFLICT and leaves the fork unchanged if another transaction has changed one of the same definitions or taken
 * one of the names. */
enum kl_rc kl_catalog_rebase(struct kl_catalog *fork, struct kl_err *err);
/* Applies the changes in `fork`, a transaction's private catalog, to the main catalog `c`, as an operation of its
 * current change. The records that the fork added to a batch must be part of the same commit. After KL_E_CONFLICT, the
 * caller must abort the change. */
enum kl_rc kl_catalog_merge(struct kl_catalog *c, const struct kl_catalog *fork, struct kl_err *err);
/* State of a transaction's private catalog at a savepoint. Pass it to kl_catalog_restore or kl_catalog_state_release
 * when done. */
struct kl_catalog_state {
    struct kl_cat *base, *own;
};
/* Returns the current state of a transaction's private catalog. The state holds references to the snapshot that the
 * private catalog is based on and to its own snapshot. */
struct kl_catalog_state kl_catalog_save(struct kl_catalog *fork);
/* Rolls a transaction's private catalog back to a saved state. Consumes the state's references and zeroes *s. */
void kl_catalog_restore(struct kl_catalog *fork, struct kl_catalog_state *s);
void kl_catalog_state_release(
    struct kl_catalog_state *s); /* Releases a saved state and zeroes *s. Accepts a zeroed state. */

/* ---- backup and restore of definitions (copy.c) ---- */
/* Loads the catalog as of a store snapshot. The caller releases the result, and must not use it for queries. Any
 * thread. */
enum kl_rc kl_catalog_at(struct kl_catalog *c, struct kl_snapshot *snap, struct kl_cat **ret, struct kl_err *err);
/* Appends the namespace's record, in the format of the meta column family. Any thread may call the encode functions. */
void kl_namespace_encode(const struct kl_namespace *ns, struct kl_buf *out);
/* Appends the storage's record, including its credentials. */
void kl_storage_encode(const struct kl_storage *s, struct kl_buf *out);
/* Appends the table's record, omitting indexes in state BUILDING. Returns KL_E_TOO_LARGE if `out` overflows. */
enum kl_rc kl_table_encode(const struct kl_table *t, struct kl_buf *out, struct kl_err *err);
/* Appends the topic's record, followed by the names of its source tables, because IDs are not portable. */
void kl_topic_encode(const struct kl_cat *cat, const struct kl_topic *t, struct kl_buf *out);
/* Converts a topic's record from the meta column family to the format of kl_topic_encode. `names` maps the bytes of a
 * uint32_t table ID to the table's name (const char *). Sets *ret_ns to the topic's namespace, allocated from
 * `arena`. */
enum kl_rc kl_topic_export(struct kl_slice record, const struct kl_map *names, struct kl_arena *arena,
    struct kl_slice *ret_ns, struct kl_buf *out, struct kl_err *err);
/* Decodes a table's record. The caller owns the only reference to *ret. Returns KL_E_CORRUPT for an invalid record, and
 * KL_E_TOO_LARGE if the definition needs too much memory. */
enum kl_rc kl_table_decode(uint32_t id, struct kl_slice record, struct kl_table **ret, struct kl_err *err);
/* Allocates `n` consecutive unused object IDs, and sets *ret_first to the first. Call this and the kl_cat_copy_*
 * functions after kl_catalog_begin. */
enum kl_rc kl_cat_allocate_ids(struct kl_catalog *c, uint32_t n, uint32_t *ret_first, struct kl_err *err);
/* Adds the ID counter to the batch if its stored value lags behind the IDs that have been allocated or are in use. */
enum kl_rc kl_cat_store_counter(struct kl_catalog *c, struct kl_err *err);
/* Restores a namespace from its record. If the namespace exists, replaces its options and enum types. */
enum kl_rc kl_cat_copy_namespace(
    struct kl_catalog *c, struct kl_slice name, struct kl_slice record, struct kl_err *err);
/* Restores a storage from its record. Returns KL_E_EXISTS and changes nothing if the ID is in use. */
enum kl_rc kl_cat_copy_storage(struct kl_catalog *c, struct kl_slice id, struct kl_slice record, struct kl_err *err);
/* Restores a topic from the output of kl_topic_encode, omitting sources whose table is missing. Returns KL_E_EXISTS and
 * changes nothing if the topic exists. */
enum kl_rc kl_cat_copy_topic(struct kl_catalog *c, struct kl_slice record, struct kl_err *err);
struct kl_table_as {
    const char *ns, *name;
};
/* Restores a table definition. The table gets the ID `first_id`, and its indexes get the following IDs. `as` is its new
 * name, or NULL to keep the name. Returns KL_E_EXISTS if the name is taken. */
enum kl_rc kl_cat_copy_table(struct kl_catalog *c, const struct kl_table *t, const struct kl_table_as *as,
    uint32_t first_id, struct kl_err *err);

/* Appends the columns of version `v` as the JSON array that system.schemas shows. */
void kl_table_columns_json(const struct kl_table *t, const struct kl_table_version *v, struct kl_buf *out);
/* Appends `o` as the JSON object that system.schemas shows. `o` is t->options, or a copy with the configured defaults
 * filled in. */
void kl_table_options_json(const struct kl_table *t, const struct kl_table_options *o, struct kl_buf *out);
/* Appends an identifier, in double quotes if necessary. */
void kl_name_print(const char *name, struct kl_buf *out);
/* Appends a column default as DESCRIBE shows it, such as NOW(), 'x' or 42. Appends nothing if there is no default. */
void kl_default_text(const struct kl_default *d, struct kl_buf *out);

#endif
