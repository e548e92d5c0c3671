/* A query with several relations or with subqueries, between its text and its steps (docs/adr/064).
 *
 *     bind_from.c, bind_link.c            clauses become a struct kl_query_block; scope.c has the names in sight
 *     simplify.c                          rewrites it into one that is cheaper to run
 *     join_order.c                        finds up to three orders for its relations
 *     layout.c                            makes steps (plan/step.h) of each order
 *
 * Expressions are bound once, over *variables*: slots whose number says which column of which relation they are, the
 * same in all queries of the statement. So a condition can move into another query as it is, and a column of an outer
 * query needs no special form. The layout copies expressions, and gives each variable its place in the row or among
 * the given values.
 *
 * Any error on the way leaves the statement to DuckDB, whose printer says what is wrong with it. */
#ifndef KL_SQL_BIND_QUERY_H
#define KL_SQL_BIND_QUERY_H

#include "sql/bind/binder.h"
#include "sql/plan/step.h"

#define KL_RELATIONS_MAX 128      /* of a statement */
#define KL_QUERY_RELATIONS_MAX 32 /* of one query */
#define KL_ARMS_MAX 16            /* queries of one UNION */
#define KL_STARTS_MAX 3

/* Bit n is relation n of the statement. */
typedef unsigned __int128 kl_relation_set;

/* Column c of a table is its column c, then _seq and _deleted; of a query its output c, then one that is TRUE. */
static inline unsigned kl_variable(unsigned relation, size_t column) { return relation << 16 | (unsigned)column; }
static inline unsigned kl_variable_relation(unsigned variable) { return variable >> 16; }
static inline unsigned kl_variable_column(unsigned variable) { return variable & 0xffff; }
static inline bool kl_variable_is_of(unsigned variable, kl_relation_set set) {
    return set >> kl_variable_relation(variable) & 1;
}

struct kl_condition {
    struct kl_expr *expr;
    kl_relation_set reads;
    const struct kl_semi_join *semi; /* IN or EXISTS that can be turned round; else NULL */
};
/* All of them have to be true. A list that is copied by value and then added to leaves the original alone. */
struct kl_conditions {
    const struct kl_condition *list;
    size_t n;
};
/* A join with `keys`, which has the values of the subquery once each, finds the same rows as the condition. */
struct kl_semi_join {
    const struct kl_relation *keys;
    struct kl_conditions ties;
};

struct kl_relation {
    unsigned number;
    struct kl_slice name;
    struct kl_table *table;
    const struct kl_query_block *query; /* where table is NULL */
    const struct kl_query_block **more; /* the queries after that one; the next three as in struct kl_step */
    size_t n_more;
    enum kl_set_operation operation;
    bool is_distinct;
    bool is_recursive;               /* more[0] reads the variables of this relation */
    const struct kl_step_list *list; /* the query's row is spread out */
    const struct kl_step *shared;    /* the query has been laid out, as it is */
    bool is_join;             /* the query has no columns of its own: it hands on the variables of its relations */
    kl_relation_set provides; /* whose variables its rows have */
    kl_relation_set needs;    /* that the query reads outside itself */
    struct kl_conditions on;  /* of a LEFT JOIN */
};

struct kl_query_block {
    const struct kl_relation *relations[KL_QUERY_RELATIONS_MAX];
    size_t n_relations;
    kl_relation_set provides;
    kl_relation_set left;       /* the numbers of those that are the right side of a LEFT JOIN */
    struct kl_conditions where; /* and ON of inner joins */
    struct kl_select select;    /* outputs, groups, order and limit */
    bool is_volatile;
};

/* What all queries of one statement share. */
struct kl_planner {
    struct kl_binder *top;
    struct kl_expr_builder *eb; /* in the plan's arena */
    struct kl_arena scratch;    /* for all that the plan does not keep */
    struct kl_err *err;
    struct kl_relation *relations[KL_RELATIONS_MAX];
    unsigned n_relations;
    const struct kl_guard *guards[KL_RELATIONS_MAX]; /* by relation */
    size_t work;                                     /* nodes visited so far */
    size_t repeated;                                 /* nodes that have taken the place of a column */
    uint8_t uses;                                    /* enum kl_plan_uses */
    unsigned n_shared;
    bool has_series;
    const char *stack; /* where it stood at the beginning */
    /* Binds the WHERE of a scope, whose subqueries have a FROM in their turn. */
    enum kl_rc (*bind_where)(struct kl_select_scope *s, const PgQuery__Node *where);
};

/* ---- query.c ---- */
enum kl_rc kl_planner__decline(struct kl_planner *p, const char *what);
/* Derived tables and items of WITH that name each other multiply. KL_E_UNSUPPORTED: it has been too much. */
enum kl_rc kl_planner__charge(struct kl_planner *p, size_t work);
/* e takes the place of a column, and will be evaluated there once more. The next charge says if that was too much. */
void kl_planner__repeat(struct kl_planner *p, const struct kl_expr *e);
enum kl_rc kl_planner__new_query(struct kl_planner *p, const struct kl_query_block *like, struct kl_query_block **ret);
/* Of a table, or else of a query. */
enum kl_rc kl_planner__new_relation(
    struct kl_planner *p, struct kl_table *t, const struct kl_query_block *q, struct kl_relation **ret);
/* The relations of q as one. */
enum kl_rc kl_planner__new_join(struct kl_planner *p, const struct kl_query_block *q, struct kl_relation **ret);
enum kl_rc kl_planner__variable(struct kl_planner *p, const struct kl_relation *r, size_t column, struct kl_type type,
    bool nullable, struct kl_expr **ret);

enum kl_rc kl_query__add(struct kl_planner *p, struct kl_query_block *q, const struct kl_relation *r, bool left);
/* Adds the relations and conditions of another query. */
enum kl_rc kl_query__merge(struct kl_planner *p, struct kl_query_block *q, const struct kl_query_block *from);
static inline bool kl_query__is_left(const struct kl_query_block *q, const struct kl_relation *r) {
    return q->left >> r->number & 1;
}
/* Each row of its FROM and WHERE is one of its answer. */
static inline bool kl_query__is_plain(const struct kl_query_block *q) {
    const struct kl_select *s = &q->select;
    return s->n_aggs == 0 && s->stages == NULL && s->limit == NULL && s->offset == NULL;
}
bool kl_query__has_one_row(const struct kl_query_block *q); /* aggregates without groups: at most */
/* Its rows are those of one query. */
static inline bool kl_relation__is_query(const struct kl_relation *r) {
    return r->query != NULL && r->n_more == 0 && r->list == NULL;
}
/* Its queries give all of their columns and rows, whatever is read of it. */
static inline bool kl_relation__has_whole_rows(const struct kl_relation *r) {
    return r->is_recursive || r->operation != KL_SET_UNION;
}
/* The relations outside of it that it reads. */
enum kl_rc kl_query__needs(struct kl_planner *p, const struct kl_query_block *q, kl_relation_set *ret);

/* AND is taken apart. */
enum kl_rc kl_conditions__add(struct kl_planner *p, struct kl_conditions *to, const struct kl_expr *e);
enum kl_rc kl_conditions__append(struct kl_planner *p, struct kl_conditions *to, struct kl_conditions more);
kl_relation_set kl_conditions__reads(struct kl_conditions c);

kl_relation_set kl_sql__reads(struct kl_planner *p, const struct kl_expr *e); /* e may be NULL */
/* Values of the two types are equal when, and only when, one cast to the other's type is. */
bool kl_sql__is_same_order(struct kl_type a, struct kl_type b);

/* Copies expressions with other nodes in place of their variables. Parts without any are shared. */
struct kl_mapping {
    struct kl_planner *p;
    enum kl_rc (*variable)(struct kl_mapping *m, const struct kl_expr *variable, const struct kl_expr **ret);
    bool is_kept; /* the lists of a select are copied into the plan */
};
enum kl_rc kl_mapping__expr(struct kl_mapping *m, const struct kl_expr **e); /* *e may be NULL */
/* Its order first, then all others. The arrays of *s are replaced by copies. */
enum kl_rc kl_mapping__select(struct kl_mapping *m, struct kl_select *s);

/* ---- join_order.c ---- */
/* How few rows of a relation have to be read, best first. */
enum kl_reach {
    KL_REACH_ONE,    /* by a unique key */
    KL_REACH_FEW,    /* by equalities on an index */
    KL_REACH_RANGE,  /* by a list or a range of an index */
    KL_REACH_HASHED, /* all, once; then by an equality with an earlier relation */
    KL_REACH_ALL,
};
/* By these conditions, when all relations but those of `unknown` have their rows. */
enum kl_reach kl_sql__reach(
    struct kl_planner *p, const struct kl_relation *r, struct kl_conditions c, kl_relation_set unknown);

struct kl_join_order {
    struct kl_query_block query; /* with its relations in that order */
    enum kl_reach start;         /* of the first one */
    bool ends_early;             /* an index of the first one has the order, and there is a LIMIT */
    bool has_product;            /* a later one is read whole for each row before it */
    double cost;
};
/* ret: KL_STARTS_MAX of them, the likeliest first; at least one. */
enum kl_rc kl_sql__order_joins(
    struct kl_planner *p, const struct kl_query_block *q, struct kl_join_order *ret, size_t *ret_n);

/* ---- simplify.c ---- */
enum kl_rc kl_sql__simplify(struct kl_planner *p, struct kl_query_block *q);
/* Moves those of the conditions into `inner`, a copy of one of r's queries, that can be decided there. `before`: the
 * relations that are read earlier; conditions that read them move only if `may_repeat` the query for each row. */
struct kl_push {
    const struct kl_relation *r;
    struct kl_query_block *inner;
    kl_relation_set before;
    bool may_repeat;
};
enum kl_rc kl_sql__push_conditions(struct kl_planner *p, const struct kl_push *to, struct kl_conditions *c);

/* Whether a condition of `filter` drops every row that the LEFT JOIN with r finds. */
bool kl_sql__is_anti_join(const struct kl_relation *r, struct kl_conditions filter);

/* ---- layout.c ---- */
struct kl_laid_out {
    struct kl_select *select;
    struct kl_expr **given; /* variables of outer queries */
    size_t n_given;
};
enum kl_rc kl_sql__lay_out(struct kl_planner *p, const struct kl_query_block *q, struct kl_laid_out *ret);
/* For kl_relation.shared, of a query that reads nothing outside itself. */
enum kl_rc kl_sql__lay_out_shared(struct kl_planner *p, const struct kl_query_block *q, const struct kl_step **ret);
/* The statement's own query becomes the plan. */
enum kl_rc kl_sql__lay_out_plan(struct kl_planner *p, const struct kl_query_block *q);

#endif
