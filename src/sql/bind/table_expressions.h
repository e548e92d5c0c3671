/* The immutable expressions in a table's definition. They depend on no statement or session, so they are bound once for
 * each struct kl_table, which owns them. Each reads a row whose value i is the table's column i. Any thread. */
#ifndef KL_SQL_BIND_TABLE_EXPRESSIONS_H
#define KL_SQL_BIND_TABLE_EXPRESSIONS_H

#include "catalog/index.h"
#include "sql/expr/expr.h"

struct kl_bound_index {
    struct kl_expr *predicate; /* NULL unless the index is partial */
    /* The parts of the key. A number of at least the table's n_cols stands for the expression keys[number - n_cols]. */
    uint16_t cols[KL_INDEX_COLS_MAX];
};
struct kl_table_expressions {
    struct kl_arena arena;                         /* must be the first member; see struct kl_table */
    struct kl_bound_index indexes[KL_INDEXES_MAX]; /* in the order of the table's indexes */
    /* the distinct expressions in the keys of all indexes */
    const struct kl_expr *keys[KL_INDEXES_MAX * KL_INDEX_COLS_MAX];
    size_t n_keys;
    struct kl_expr **generated; /* for each column, its generation expression or NULL */
};
/* Returns the expressions of a table from the catalog, and binds them on the first call. */
enum kl_rc kl_sql_table_expressions(
    const struct kl_table *t, const struct kl_table_expressions **ret, struct kl_err *err);
/* Returns true if a B-tree can store the values of an expression of this type. */
bool kl_sql_is_key_type(struct kl_type t);
/* Returns the type of part i of an index key. If the part is an expression, the table's expressions must be bound. */
struct kl_type kl_sql_index_type(const struct kl_table *t, const struct kl_index *x, size_t i);
/* Sets *ret_indexed to whether the index `x` of `t` has an entry for ev->row, and if so, ret_key to its x->n_cols
 * values. They may borrow from the row and from ev->arena. */
enum kl_rc kl_sql_index_values(const struct kl_table *t, const struct kl_index *x, struct kl_eval *ev,
    struct kl_val *ret_key, bool *ret_indexed, struct kl_err *err);

enum kl_stored_use { KL_STORED_CHECK, KL_STORED_PREDICATE, KL_STORED_KEY, KL_STORED_GENERATED };
/* Binds SQL text over the table's columns, in `arena`. Fails if its value can change while the row does not. */
enum kl_rc kl_sql_bind_immutable(const struct kl_table *t, const char *sql, enum kl_stored_use use,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);

/* Binds the generation expression `sql` of a column of type `type`, which need not be in `t` yet. */
enum kl_rc kl_sql_bind_generated(const struct kl_table *t, const char *sql, struct kl_type type, struct kl_arena *arena,
    struct kl_expr **ret, struct kl_err *err);

/* Returns true if a cast between the types cannot fail and preserves every value. */
bool kl_sql__is_widening(struct kl_type from, struct kl_type to);
/* Compares the expressions of a statement with those of an index. */
struct kl_index_matcher {
    const int16_t *slots; /* the statement's row[first + i] holds column slots[i], or column i if this is NULL */
    size_t first, n_slots;
    bool trusts_params; /* a parameter is assumed to equal any constant */
};
/* Returns true if the statement's expression `e` has the same value as `indexed` in every row. */
bool kl_sql__matches_indexed(const struct kl_index_matcher *m, const struct kl_expr *e, const struct kl_expr *indexed);
/* Returns true if every row that satisfies `filter`, which may be NULL, provably satisfies the index's predicate. */
bool kl_sql__implies(const struct kl_index_matcher *m, const struct kl_expr *filter, const struct kl_expr *predicate);

#endif
