/* Resolves names and binds stored expressions against the catalog. Functions that need the types of PostgreSQL's parse
 * tree are declared in binder.h. */
#ifndef KL_SQL_BIND_BIND_H
#define KL_SQL_BIND_BIND_H

#include "sql/exec/exec.h"

/* ---- relations and columns ---- */
struct kl_rel_name {
    /* ns is empty for an unqualified name; kl_sql__bind_query has checked any database qualifier */
    struct kl_slice ns, name;
    int position;
};
/* Returns the catalog name of the namespace in which to look up a relation. `ns` is the namespace as written, or empty.
 * For an unqualified name, the session's temporary tables take precedence over the search path. Temporary tables of
 * other connections are never found. */
struct kl_slice kl_sql_namespace_of(
    const struct kl_cat *cat, const struct kl_session *s, struct kl_slice ns, struct kl_slice name);
/* Finds a table without checking permissions. Unqualified names are resolved by kl_sql_namespace_of. Fails with
 * KL_E_NOT_FOUND ("Table not found: ns.t") if there is no such table. */
enum kl_rc kl_sql__find_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err);
/* Finds a table for a statement that shows its definition. A table that the caller may not query is reported as
 * missing, because pg_catalog hides it too. */
enum kl_rc kl_sql__visible_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err);
/* Returns true if `written`, the namespace qualifier of a column reference, resolves to the namespace of table t. */
bool kl_sql__is_in_namespace(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_slice written);
/* Finds a relation that a SELECT refers to and checks that the caller may read it, or subscribe to it in a live query.
 * Also finds pg_catalog relations and the results of earlier steps of the statement. */
enum kl_rc kl_sql__readable_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err);
/* Returns the column that has the counter of the named sequence, and its table in *ret_table. Returns NULL if the
 * caller sees no such sequence. */
const struct kl_column *kl_sql__visible_sequence(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret_table);
/* Sets the error `column "x" does not exist` at `position`, suggests a similar column name in the hint, and returns
 * KL_E_EXEC. `qualifier` may be empty. */
kl_failure kl_sql__no_column(
    const struct kl_table *t, struct kl_slice qualifier, struct kl_slice name, int position, struct kl_err *err);
/* The column index that means "no such column". */
#define KL_COL_NONE (-3)
/* Returns the index of the named column, or KL_COL_NONE. Returns KL_COL_SEQ for _seq and KL_COL_DELETED for _deleted,
 * which system relations do not have. */
int kl_sql__column(const struct kl_table *t, struct kl_slice name);
/* Returns the name, type and flags of a column or pseudo-column, as they are reported in a result. */
struct kl_sink_col kl_sql__sink_col(const struct kl_table *t, int col);

/* ---- expressions that the catalog stores as text ---- */
struct kl_stored_ctx {
    struct kl_time_settings time;
    const struct kl_cat *cat;         /* has the functions that the expression may call; NULL if it may call none */
    const struct kl_session *session; /* needs their EXECUTE privilege; NULL if the expression is only validated */
    bool is_stored_code;              /* as in struct kl_sql_ctx */
};
/* Binds the DEFAULT expression of a column and casts it to the column's type. The result is allocated in `arena`. */
enum kl_rc kl_sql_bind_default(struct kl_stored_ctx ctx, const struct kl_table *t, const struct kl_column *c,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);
/* Binds the condition of a CHECK constraint over the table's columns, for example to validate existing rows. The
 * condition expects the row layout of kl_plan_dml. The result is allocated in `arena`. */
enum kl_rc kl_sql_bind_check(struct kl_stored_ctx ctx, const struct kl_table *t, struct kl_slice expr,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);
/* Binds t->checks[i] for a write. The result is NULL if the write is exempt from that constraint. */
enum kl_rc kl_sql_bind_constraint(struct kl_stored_ctx ctx, const struct kl_plan_write *write, const struct kl_table *t,
    size_t i, struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);
/* Checks that the condition of a topic source is accepted by kl_sql_bind_check and does not depend on the session, so
 * that it can be evaluated for each row of the table. */
enum kl_rc kl_sql__check_filter(
    const struct kl_table *t, struct kl_slice expr, struct kl_arena *arena, struct kl_err *err);

/* Checks that the conditions of a policy are valid for the table, and that the caller may read the tables that they
 * refer to. Sets *ret_uses to their enum kl_plan_uses. */
enum kl_rc kl_sql_check_policy(const struct kl_sql_ctx *ctx, const struct kl_table *t, const struct kl_policy *p,
    uint16_t *ret_uses, struct kl_err *err);

/* Calls `visit` for every SQL keyword. `category` is the catcode that pg_get_keywords() reports. */
void kl_sql_each_keyword(void (*visit)(void *ctx, struct kl_slice word, char category), void *ctx);

/* ---- statements that are parsed by PostgreSQL's parser ---- */
/* Input for binding a statement with PostgreSQL's parser, which yields a SELECT, DUCK, INSERT, UPDATE or DELETE plan.
 * `text` is NUL-terminated, and `types` lists the types of $1, $2 and so on. `plain` means that `text` is exactly what
 * the client wrote, so that error positions are meaningful. `internal` skips permission checks, as for the queries that
 * implement SHOW. */
struct kl_query_input {
    const char *text;
    const struct kl_type *types;
    unsigned n_types;
    bool plain, internal;
    bool unordered; /* true if rows may be returned in any order unless the statement has an ORDER BY */
    /* true if * expands to the declared columns only, without _seq and _deleted, as when the rows are not sent directly
     * to a client */
    bool declared;
    /* receives the inferred types of the n_types parameters, as in struct kl_sql_ctx; may be NULL */
    struct kl_inferred *inferred;
    /* For the source of an INSERT: its table, and the columns that receive the first n_targets outputs. */
    const struct kl_table *target;
    const uint16_t *targets;
    size_t n_targets;
};

#endif
