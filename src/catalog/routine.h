/* User-defined functions and triggers. A function is stored in the record of its namespace, and a trigger in the record
 * of its table, so replication, transactions and backups cover both. The catalog stores SQL text, which sql/ compiles.
 *
 * A function is identified by its name and its signature. A procedure is stored as a function without a result type.
 *
 * A trigger refers to its function by name. If the function is missing, as after the restore of a single table, the
 * writes that would fire the trigger fail. */
#ifndef KL_CATALOG_ROUTINE_H
#define KL_CATALOG_ROUTINE_H

#include "catalog/catalog.h"

#define KL_FUNCTIONS_MAX 1000 /* maximum number of functions per namespace */
#define KL_OVERLOADS_MAX 32   /* maximum number of functions of one name per namespace */
#define KL_TRIGGERS_MAX 64    /* maximum number of triggers per table */
#define KL_TRIGGER_ARGUMENTS_MAX 100

struct kl_function {
    const char *name;
    const char *signature;             /* normalized types of the input arguments, such as "int4, text" */
    const char *result;                /* normalized result type, such as "trigger"; empty for a procedure */
    const char *definition;            /* text of CREATE FUNCTION after the name */
    const char *comment;               /* text set by COMMENT ON, or NULL */
    uint8_t granted;                   /* mask of the grantees (enum kl_grantee) of EXECUTE, and KL_DENIED_TO */
    uint8_t revoked;                   /* roles (enum kl_policy_role) that have lost the initial EXECUTE privilege */
    bool is_allowed;                   /* set by ALLOW CALL */
    struct kl_slice allowed_arguments; /* the names that ALLOW CALL has listed, each written with kl_buf_lstr */
};
/* Returns true if f was defined with CREATE PROCEDURE. */
static inline bool kl_function_is_procedure(const struct kl_function *f) { return f->result[0] == '\0'; }
/* Returns "function" or "procedure", for messages. */
static inline const char *kl_function_noun(const struct kl_function *f) {
    return kl_function_is_procedure(f) ? "procedure" : "function";
}
/* Immutable, reference-counted list of a namespace's functions. */
struct kl_functions {
    _Atomic uint32_t refs;
    struct kl_function *all;
    size_t n;
    struct kl_slice record;
    struct kl_arena arena;
};

/* The bits of PostgreSQL's pg_trigger.tgtype, which are stored on disk. */
enum kl_trigger_type {
    KL_TRIGGER_ROW = 1,    /* if not set, the trigger fires once per statement */
    KL_TRIGGER_BEFORE = 2, /* if not set, the trigger fires after the write */
    KL_TRIGGER_INSERT = 4,
    KL_TRIGGER_DELETE = 8,
    KL_TRIGGER_UPDATE = 16,
    KL_TRIGGER_TRUNCATE = 32, /* only without KL_TRIGGER_ROW; stored from format 29 */
};
struct kl_trigger {
    const char *name;
    unsigned type; /* bit mask of enum kl_trigger_type */
    bool is_disabled;
    struct kl_qualified function;
    const char *when;     /* SQL text of the WHEN condition; empty if absent */
    uint32_t *column_ids; /* columns of UPDATE OF */
    size_t n_columns;
    const char **arguments;
    size_t n_arguments;
    const char *old_table, *new_table; /* names of the transition tables; empty if absent */
};

/* Returns the function with exactly this name and signature, borrowed from the snapshot, or NULL. If `signature` is
 * NULL, returns any function of that name. */
const struct kl_function *kl_cat_function(const struct kl_cat *cat, struct kl_qualified name, const char *signature);
/* Returns the number of functions that have this name. */
size_t kl_cat_count_overloads(const struct kl_cat *cat, struct kl_qualified name);
/* Returns the table's trigger with this name, or NULL. */
const struct kl_trigger *kl_table_trigger(const struct kl_table *t, const char *name);
/* Returns true if the trigger's UPDATE OF clause lists the column. */
bool kl_trigger_lists_column(const struct kl_trigger *trigger, uint32_t column_id);
/* Returns true if the trigger has a REFERENCING clause. */
static inline bool kl_trigger_has_transition(const struct kl_trigger *trigger) {
    return trigger->old_table[0] != '\0' || trigger->new_table[0] != '\0';
}
/* Appends an identifier as SQL. */
typedef void kl_write_name(const char *name, struct kl_buf *out);
/* Appends the statement that creates a function of the namespace `ns`. */
void kl_function_text(const struct kl_cat *cat, const char *ns, const struct kl_function *f, kl_write_name *write_name,
    struct kl_buf *out);
/* Appends the statements that restore a function's comment and privileges, each preceded by a semicolon and a
 * newline. */
void kl_function_properties_text(const struct kl_cat *cat, const char *ns, const struct kl_function *f,
    kl_write_name *write_name, struct kl_buf *out);
/* Appends the statement that creates a trigger. */
void kl_trigger_text(const struct kl_cat *cat, const struct kl_table *t, const struct kl_trigger *trigger,
    kl_write_name *write_name, struct kl_buf *out);

/* Replaces a function of the namespace `ns`. If `old` is NULL, adds `function`. If `function` is NULL, drops `old` and
 * its triggers. Only the name and signature of `old` are used. After an error, the caller must abort the change. */
enum kl_rc kl_cat_change_function(struct kl_catalog *c, const char *ns, const struct kl_function *old,
    const struct kl_function *function, int64_t now_us, struct kl_err *err);
/* Moves the function that has the name and signature of `function` to the namespace `to`, where it gets the definition
 * of `function`. Its triggers follow it. After an error, the caller must abort the change. */
enum kl_rc kl_cat_move_function(struct kl_catalog *c, const char *from, const char *to,
    const struct kl_function *function, int64_t now_us, struct kl_err *err);
/* Drops the triggers that call any function of the namespace. */
enum kl_rc kl_cat_drop_triggers_using(struct kl_catalog *c, const char *ns, int64_t now_us, struct kl_err *err);

/* ---- internal to catalog/ ---- */
/* Decodes a namespace's functions. The caller owns the only reference to *ret. */
enum kl_rc kl_catalog__functions_decode(struct kl_slice record, struct kl_functions **ret);
/* Adds a reference to the list and returns it. Accepts NULL. */
struct kl_functions *kl_catalog__functions_ref(struct kl_functions *list);
/* Releases a reference to the list. Accepts NULL. */
void kl_catalog__functions_unref(struct kl_functions *list);
/* Replaces the functions of an existing namespace with `list`, which may be NULL. Consumes the reference. */
void kl_catalog__store_functions(struct kl_catalog *c, struct kl_slice ns, struct kl_functions *list);
/* Appends the table's triggers. */
void kl_catalog__triggers_encode(struct kl_buf *out, const struct kl_table *t);
/* Decodes the triggers of `t` into its arena. Returns KL_E_CORRUPT or KL_E_TOO_LARGE on failure. */
enum kl_rc kl_catalog__triggers_decode(struct kl_reader *r, struct kl_table *t);
/* Applies KL_ALTER_TRIGGER to `spec`, which afterwards borrows from `alter` and `arena`. */
enum kl_rc kl_catalog__change_trigger(
    struct kl_table *spec, const struct kl_alter *alter, struct kl_arena *arena, struct kl_err *err);
/* Applies KL_ALTER_ENABLE_TRIGGERS or KL_ALTER_ENABLE_ALL to `spec`, and stores the tables that reference it. */
enum kl_rc kl_catalog__enable_triggers(struct kl_catalog *c, struct kl_table *spec, const struct kl_alter *alter,
    struct kl_arena *arena, struct kl_err *err);

#endif
