/* Names and stored expressions, bound against the catalog. What needs PostgreSQL's tree is in binder.h. */
#ifndef KL_SQL_BIND_BIND_H
#define KL_SQL_BIND_BIND_H

#include "sql/exec/exec.h"

/* ---- relations and columns ---- */
struct kl_rel_name {
    struct kl_slice ns, name; /* ns may be empty. A database in front of it is this one, whatever its name */
    int position;
};
/* The stored name of the namespace that a relation is looked for in. ns: as written, or empty: then a temporary
 * table of that name comes first. Those of other connections are in none. */
struct kl_slice kl_sql_namespace_of(
    const struct kl_cat *cat, const struct kl_session *s, struct kl_slice ns, struct kl_slice name);
/* Finds a table; unqualified names are looked up in the session's namespace. KL_E_NOT_FOUND "Table
 * not found: ns.t". No permission check. */
enum kl_rc kl_sql__find_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err);
/* Finds a table for a statement that shows its definition. A table that the caller may not query is reported as
 * missing, because pg_catalog hides it too. */
enum kl_rc kl_sql__visible_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err);
/* Whether the namespace of a qualified column is the table's. */
bool kl_sql__is_in_namespace(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_slice written);
/* Both, for everything that a SELECT names. */
enum kl_rc kl_sql__readable_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err);
/* column "x" does not exist, at the position, with a near name as hint. qualifier may be empty. */
enum kl_rc kl_sql__no_column(
    const struct kl_table *t, struct kl_slice qualifier, struct kl_slice name, int position, struct kl_err *err);
/* Index of a column, or KL_COL_SEQ, KL_COL_DELETED (not in system relations); -3: none. */
#define KL_COL_NONE (-3)
int kl_sql__column(const struct kl_table *t, struct kl_slice name);
struct kl_sink_col kl_sql__sink_col(
    const struct kl_table *t, int col); /* name, type, flags of a column or pseudo column */

/* ---- expressions that the catalog keeps as text ---- */
/* A DEFAULT that is an expression, of its column's type. Lives in `arena`. */
enum kl_rc kl_sql_bind_default(
    const struct kl_column *c, struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);
/* The condition of a CHECK constraint over the table's columns (slots as in kl_plan_dml), for checking the rows that
 * are there. Lives in `arena`. */
enum kl_rc kl_sql_bind_check(
    const struct kl_table *t, struct kl_slice expr, struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);
/* Whether the condition of a topic's source can be worked out for each row of the table, by kl_sql_bind_check. */
enum kl_rc kl_sql__check_filter(
    const struct kl_table *t, struct kl_slice expr, struct kl_arena *arena, struct kl_err *err);

/* Whether the conditions of a policy mean something for the table, and the caller may read what they name. ret_names:
 * a hash of the tables and columns that their names stand for. */
enum kl_rc kl_sql_check_policy(const struct kl_sql_ctx *ctx, const struct kl_table *t, const struct kl_policy *p,
    uint64_t *ret_names, struct kl_err *err);
/* Returns a table that a subquery of p reads and that has row-level security once p is a policy of t, or NULL. */
const struct kl_table *kl_sql__protected_table_read(
    const struct kl_cat *cat, const struct kl_table *t, const struct kl_policy *p);
/* Returns a table with a policy whose subquery reads t, or NULL. */
const struct kl_table *kl_sql__policy_reader(const struct kl_cat *cat, const struct kl_table *t);

/* The columns that a stored expression names, each once, in the order of the text. ret: has room for all. */
size_t kl_sql_named_columns(const struct kl_table *t, struct kl_slice expr, uint16_t *ret);
/* Every name in a FROM of a query, as written (ns may be empty), unless a WITH anywhere in it has that name. */
typedef void kl_visit_relation(void *ctx, struct kl_slice ns, struct kl_slice name);
enum kl_rc kl_sql_each_relation(const char *query, kl_visit_relation *visit, void *ctx, struct kl_err *err);
/* The text of a view, in which `t` has a new name; the old one stays as its alias. `cat` has the old name. */
enum kl_rc kl_sql_rename_relation(const struct kl_cat *cat, const struct kl_table *view, const struct kl_table *t,
    struct kl_slice new_name, struct kl_buf *out, struct kl_err *err);
/* category: as catcode of pg_get_keywords(). */
void kl_sql_each_keyword(void (*visit)(void *ctx, struct kl_slice word, char category), void *ctx);

/* ---- a statement that PostgreSQL's parser reads ---- */
/* A statement that PostgreSQL's parser reads: plan kinds SELECT, DUCK, INSERT, UPDATE, DELETE. text
 * is NUL-terminated. types: of $1..; values are numbered from 1. plain: text is what the caller
 * wrote, positions mean something. internal: no permission check (SHOW ...). */
struct kl_query_input {
    const char *text;
    const struct kl_type *types;
    unsigned n_types;
    bool plain, internal;
    bool unordered;           /* rows may come in any order unless the statement says one */
    bool declared;            /* its rows do not go straight to a client: * is without _seq and _deleted */
    bool narrow;              /* integer literals are INT where they fit */
    struct kl_type *inferred; /* n_types, as in struct kl_sql_ctx; or NULL */
};

/* The type for a DECIMAL of more digits than there are: it keeps 20 before the point, if it asks for them. */
struct kl_type kl_sql__wide_decimal(int64_t precision, int64_t scale);

#endif
