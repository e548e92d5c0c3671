/* A key identifies a row only within one user's rows, so a join over all users needs `_user`; see user_joins.h.
 *
 * A relation is *owned* if each of its rows stems from one user. A condition that reads a `_user` *links* the relations
 * that it reads. One that reads a single relation, and names one user or says IS NOT NULL, links it with all others
 * that have such a condition. The owned relations of each query, and the outer ones that it reads, must be linked,
 * directly or through other relations.
 *
 * A derived table that combines the rows of different users is a *summary*. It counts as owned only if it is compared
 * with a key. */
#include "sql/bind/user_joins.h"
#include "sql/exec/stages.h"

#define CONSTANTS KL_RELATIONS_MAX /* the node with which a condition on a single relation links it */

/* The kinds of columns that an expression reads. */
enum { READS_USER = 1, READS_KEY = 2 };

struct check {
    struct kl_planner *planner;
    kl_relation_set visited, owned, summaries;
    uint8_t linked_to[KL_RELATIONS_MAX + 1];               /* a union-find forest */
    const char *names[KL_RELATIONS_MAX];                   /* a USER table from which the relation has rows */
    const struct kl_query_block *blocks[KL_RELATIONS_MAX]; /* the queries, whose first relations differ */
    size_t n_blocks;
};

static kl_relation_set only(unsigned relation) { return (kl_relation_set)1 << relation; }

/* Returns the lowest relation of a set that is not empty. */
static unsigned first_of(kl_relation_set set) {
    return (uint64_t)set != 0 ? (unsigned)__builtin_ctzll((uint64_t)set) : 64 + (unsigned)__builtin_ctzll(set >> 64);
}

static unsigned root_of(const struct check *c, unsigned node) {
    while (c->linked_to[node] != node) {
        node = c->linked_to[node];
    }
    return node;
}

static void link_all(struct check *c, kl_relation_set set, unsigned node) {
    for (; set != 0; set &= set - 1) {
        c->linked_to[root_of(c, first_of(set))] = (uint8_t)root_of(c, node);
    }
}

/* ---- columns ---- */

static unsigned kinds_of(const struct check *c, const struct kl_expr *e);

/* Returns the kind of a column of a table. A key is part of the primary key or of a foreign key. */
static unsigned kinds_of_column(const struct kl_table *t, unsigned column) {
    if (t->per_user == NULL || column >= t->n_cols) {
        return 0;
    }
    if (column == t->per_user->n_cols) {
        return READS_USER;
    }
    bool is_key = t->cols[column].pk_pos > 0;
    for (size_t i = 0; i < t->per_user->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->per_user->foreign_keys[i];
        for (size_t k = 0; k < key->n_cols; k++) {
            is_key |= key->column_ids[k] == t->cols[column].id;
        }
    }
    return is_key ? READS_KEY : 0;
}

static unsigned kinds_of_list(const struct check *c, const struct kl_expr *const *list, size_t n) {
    unsigned kinds = 0;
    for (size_t i = 0; i < n; i++) {
        kinds |= kinds_of(c, list[i]);
    }
    return kinds;
}

/* Returns the kinds of columns that e reads, also through derived tables. The conditions of a subquery are separate. */
static unsigned kinds_of(const struct check *c, const struct kl_expr *e) {
    if (e == NULL || !(e->flags & KL_EXPR_ROW) || kl_planner__charge(c->planner, 1) != KL_OK) {
        return 0;
    }
    if (e->kind != KL_EXPR_KIND_SLOT) {
        const size_t skipped = e->kind == KL_EXPR_KIND_QUERY ? e->query->n_outer_params : 0;
        return kinds_of_list(c, (const struct kl_expr *const *)e->args + skipped, e->n_args - skipped);
    }
    const struct kl_relation *r = c->planner->relations[kl_variable_relation(e->index)];
    const unsigned column = kl_variable_column(e->index);
    if (r->table != NULL) {
        return kinds_of_column(r->table, column);
    }
    return r->list == NULL && column < r->query->select.n_output ? kinds_of(c, r->query->select.output[column]) : 0;
}

/* ---- relations and links ---- */

/* Returns true if a row of q can combine the rows of different users. */
static bool is_summary(const struct check *c, const struct kl_query_block *q) {
    const struct kl_stages *stages = q->select.stages;
    if (stages == NULL || (!stages->grouped && stages->distinct.n_keys == 0)) {
        return false;
    }
    const struct kl_grouping *by = stages->grouped ? &stages->groups : &stages->distinct;
    return kinds_of_list(c, by->keys, by->n_keys) == 0;
}

/* Returns true if a condition on one relation selects a single user, or deliberately all users. */
static bool is_one_or_all(const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_IS) {
        return e->op == KL_EXPR_IS_NOT_NULL;
    }
    const bool is_equality = e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ;
    return is_equality || (e->kind == KL_EXPR_KIND_IN && !e->negate && e->n_args == 2);
}

static void link_conditions(struct check *c, struct kl_conditions conditions) {
    for (size_t i = 0; i < conditions.n; i++) {
        const kl_relation_set reads = conditions.list[i].reads;
        if (reads == 0 || !(kinds_of(c, conditions.list[i].expr) & READS_USER)) {
            continue;
        }
        if ((reads & (reads - 1)) != 0) {
            link_all(c, reads, first_of(reads));
        } else if (is_one_or_all(conditions.list[i].expr)) {
            link_all(c, reads, CONSTANTS);
        }
    }
}

static void visit_block(struct check *c, const struct kl_query_block *q);

/* Classifies a relation, after those from which it is derived. */
static void visit_relation(struct check *c, const struct kl_relation *r) {
    if (c->visited & only(r->number)) {
        return;
    }
    c->visited |= only(r->number);
    if (r->table != NULL) {
        c->owned |= r->table->per_user != NULL ? only(r->number) : 0;
        c->names[r->number] = r->table->qualified.ptr;
        return;
    }

    for (size_t i = 0; i <= r->n_more; i++) {
        const struct kl_query_block *q = i == 0 ? r->query : r->more[i - 1];
        visit_block(c, q);
        const kl_relation_set owned = q->provides & c->owned, sources = owned | (q->provides & c->summaries);
        if (r->is_join || sources == 0 || kl_query__has_one_row(q)) {
            continue;
        }
        c->names[r->number] = c->names[first_of(sources)];
        if (owned == 0 || is_summary(c, q)) {
            c->summaries |= only(r->number);
            continue;
        }
        c->owned |= only(r->number);
        /* The references to a shared item are independent, and a recursive branch joins the relation itself. */
        if (r->shared == NULL && !(r->is_recursive && i > 0)) {
            link_all(c, only(r->number), first_of(owned));
        }
    }
}

static void visit_block(struct check *c, const struct kl_query_block *q) {
    if (q->n_relations > 0 && (c->visited & only(q->relations[0]->number))) {
        return; /* another reference to a shared item, or another copy of a subquery */
    }
    for (size_t i = 0; i < q->n_relations; i++) {
        visit_relation(c, q->relations[i]);
        link_conditions(c, q->relations[i]->on);
    }
    link_conditions(c, q->where);
    if (q->n_relations > 0) {
        c->blocks[c->n_blocks++] = q;
    }
}

/* ---- the check ---- */

static enum kl_rc require_linked(const struct check *c, kl_relation_set set) {
    for (kl_relation_set rest = set; rest != 0; rest &= rest - 1) {
        if (root_of(c, first_of(rest)) != root_of(c, first_of(set))) {
            struct kl_err *err = c->planner->err;
            kl_fail(err, KL_E_UNSUPPORTED, "the query would match the rows of different users in tables %s and %s",
                c->names[first_of(set)], c->names[first_of(rest)]);
            kl_err_hint(err, "Compare their _user columns, as in a._user = b._user, or (_user, id) IN (SELECT _user, "
                             "id ...). To match all users' rows, add _user IS NOT NULL for both.");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* Checks each IN, ANY or ALL in e that compares keys, because it is a join even if it is not correlated. */
static enum kl_rc check_lists(const struct check *c, const struct kl_expr *e) {
    if (!(e->flags & KL_EXPR_ROW)) {
        return KL_OK;
    }
    KL_TRY(kl_planner__charge(c->planner, 1));
    for (size_t i = 0; i < e->n_args; i++) {
        KL_TRY(check_lists(c, e->args[i]));
    }
    if (e->kind != KL_EXPR_KIND_QUERY || e->query->n_left == 0) {
        return KL_OK;
    }

    const struct kl_subquery_block *inner = c->planner->subqueries;
    while (inner != NULL && inner->laid_out != e->query) {
        inner = inner->next;
    }
    if (inner == NULL || kl_query__has_one_row(&inner->query)) {
        return KL_OK;
    }
    const struct kl_select *s = &inner->query.select;
    const kl_relation_set left = kl_sql__reads(c->planner, e) & c->owned, right = inner->query.provides & c->owned;
    const bool compares_keys = (kinds_of(c, e) | kinds_of_list(c, s->output, s->n_output)) == READS_KEY;
    return compares_keys && left != 0 && right != 0 ? require_linked(c, left | right) : KL_OK;
}

/* Checks the subqueries of the conditions, and adds the summaries that they compare with a key to *members. */
static enum kl_rc check_conditions(const struct check *c, struct kl_conditions conditions, kl_relation_set *members) {
    for (size_t i = 0; i < conditions.n; i++) {
        const struct kl_condition *condition = &conditions.list[i];
        KL_TRY(check_lists(c, condition->expr));
        if ((condition->reads & c->owned) && (kinds_of(c, condition->expr) & READS_KEY)) {
            *members |= condition->reads & c->summaries;
        }
    }
    return KL_OK;
}

static enum kl_rc check_block(const struct check *c, const struct kl_query_block *q) {
    kl_relation_set outer, members = q->provides & c->owned;
    KL_TRY(kl_query__needs(c->planner, q, &outer));
    members |= members != 0 ? outer & c->owned : 0;
    KL_TRY(check_conditions(c, q->where, &members));
    for (size_t i = 0; i < q->n_relations; i++) {
        KL_TRY(check_conditions(c, q->relations[i]->on, &members));
    }
    for (size_t i = 0; i < q->select.n_output; i++) {
        KL_TRY(check_lists(c, q->select.output[i]));
    }
    return require_linked(c, members);
}

enum kl_rc kl_planner__check_user_joins(struct kl_planner *p, const struct kl_query_block *q) {
    if (p->top->ctx->users != KL_USERS_ALL) {
        return KL_OK;
    }
    struct check c = {.planner = p};
    for (unsigned i = 0; i < KL_LEN(c.linked_to); i++) {
        c.linked_to[i] = (uint8_t)i;
    }
    visit_block(&c, q);
    for (const struct kl_subquery_block *s = p->subqueries; s != NULL; s = s->next) {
        visit_block(&c, &s->query);
    }
    KL_TRY(kl_planner__charge(p, 0));
    for (size_t i = 0; i < c.n_blocks; i++) {
        KL_TRY(check_block(&c, c.blocks[i]));
    }
    return KL_OK;
}
