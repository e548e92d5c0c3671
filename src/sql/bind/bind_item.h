/* Adds the items of a FROM to a query and its scope: for bind_from.c. */
#ifndef KL_SQL_BIND_BIND_ITEM_H
#define KL_SQL_BIND_BIND_ITEM_H

#include "sql/bind/scope.h"

/* Where an item of FROM goes. */
struct kl_from_side {
    struct kl_select_scope *s;
    struct kl_query_block *q;
    bool is_optional; /* an outer join may fill it with NULLs */
};

/* The names that an item of FROM gets. */
struct kl_from_naming {
    const char *name;
    const PgQuery__Alias *alias;
    const PgQuery__CommonTableExpr *with; /* or NULL */
    const struct kl_table *view;          /* or NULL */
};

enum kl_rc kl_from__add_names(struct kl_select_scope *s, struct kl_scope_item *item, const struct kl_from_naming *n);
enum kl_rc kl_from__add_table(const struct kl_from_side *to, struct kl_table *t, const struct kl_from_naming *n);
/* The names, types and expressions of its outputs. */
enum kl_rc kl_from__describe(struct kl_select_scope *inner, struct kl_scope_item *item);
/* A view keeps its columns when a table under its * has got others. */
enum kl_rc kl_from__name_as_view(
    const struct kl_select_scope *inner, const struct kl_table *view, struct kl_scope_item *item);
/* The columns of the item become variables of r. */
enum kl_rc kl_from__add_query(
    const struct kl_from_side *to, struct kl_relation *r, struct kl_scope_item *item, const struct kl_from_naming *n);
/* The rows of an item of WITH that runs once for all who name it. */
enum kl_rc kl_from__add_shared(
    const struct kl_from_side *to, const struct kl_scope_with_use *use, const struct kl_from_naming *n);
/* names: of its first two columns, of which the last that is not NULL goes on; NULL: column1, column2 .. */
enum kl_rc kl_from__add_list(const struct kl_from_side *to, const struct kl_list *l, const char *const *names,
    bool is_numbered, const struct kl_from_naming *n);
enum kl_rc kl_from__add_function(const struct kl_from_side *to, const PgQuery__RangeFunction *f);
/* A function in the select list that gives rows is one more relation, without a name, after all others. */
enum kl_rc kl_from__add_set_call(struct kl_select_scope *s);

#endif
