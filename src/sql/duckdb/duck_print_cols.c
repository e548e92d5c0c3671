/* The columns of queries below: what a subquery in FROM, a common table expression or VALUES gives to
 * the query around it. Types are those that the native binder finds; what it does not know stays
 * unknown, and nothing but better types depends on it. */
#include "sql/duckdb/duck_print_internal.h"

#include "sql/bind/binder.h"

static struct kl_dp_cols *make(struct kl_dp *p, size_t most) {
    struct kl_dp_cols *c = kl_arena_alloc(p->arena, sizeof(*c) + (most + 1) * sizeof(struct kl_dp_col));
    if (c) {
        *c = (struct kl_dp_cols){.ordered = true, .complete = true};
    }
    return c;
}

struct kl_type kl_dp__cols_find(const struct kl_dp_cols *cols, const char *name, bool *ret_has) {
    struct kl_type found = KL_TYPE(NULL);
    *ret_has = false;
    for (size_t i = 0; i < cols->n; i++) {
        if (kl_pg__same_name(cols->cols[i].name, name)) {
            if (*ret_has) {
                return KL_TYPE(NULL); /* twice: ambiguous, or merged by USING */
            }
            *ret_has = true;
            found = cols->cols[i].type;
        }
    }
    return found;
}

/* Has no type of its own. */
bool kl_dp__is_open(const struct kl_dp *p, const PgQuery__Node *n) {
    bool null = n->node_case == PG_QUERY__NODE__NODE_A_CONST && n->a_const->isnull;
    return null || kl_pg__text_const(n) || kl_dp__open_param(p, n);
}

static bool is_null_at(const PgQuery__SelectStmt *s, size_t i) {
    return i < s->n_target_list && kl_pg__is_null(s->target_list[i]->res_target->val);
}

/* The set operation around the scope, if s is one of its sides. */
static const PgQuery__SelectStmt *set_around(const struct kl_dp_scope *scope, const PgQuery__SelectStmt *s) {
    const PgQuery__SelectStmt *set = scope->outer ? scope->outer->set : NULL;
    return set && (set->larg == s || set->rarg == s) ? set : NULL;
}

bool kl_dp__is_untyped(const struct kl_dp *p, const PgQuery__SelectStmt *s, size_t i) {
    const PgQuery__SelectStmt *set = is_null_at(s, i) ? set_around(p->scope, s) : NULL;
    return set && (!is_null_at(set->larg, i) || !is_null_at(set->rarg, i) || set_around(p->scope->outer, set));
}

/* It becomes text at last. */
static struct kl_type type_of(struct kl_dp *p, PgQuery__Node *n) {
    return kl_dp__is_open(p, n) ? KL_TYPE(TEXT) : kl_dp__infer(p, n);
}

static size_t count(const struct kl_dp *p, const PgQuery__SelectStmt *s) {
    size_t n = 0, stars = 0;
    for (const struct kl_dp_rel *r = p->scope->rels; r; r = r->next) {
        n += r->cols ? r->cols->n : r->table ? r->table->n_cols + 2 : 0;
    }
    for (size_t i = 0; i < s->n_target_list; i++) {
        stars += kl_pg__is_star(s->target_list[i]->res_target->val, NULL);
    }
    return n * stars + s->n_target_list;
}

static void add(struct kl_dp_cols *c, const char *name, struct kl_type type) {
    c->cols[c->n++] = (struct kl_dp_col){.name = name, .type = type};
}

static void add_rel(struct kl_dp *p, struct kl_dp_cols *c, const struct kl_dp_rel *r, bool wide) {
    if (r->cols) {
        for (size_t i = 0; i < r->cols->n; i++) {
            c->cols[c->n++] = r->cols->cols[i];
        }
        c->complete = c->complete && r->cols->complete;
    } else if (r->table && !r->renamed) {
        for (size_t i = 0; i < r->table->n_cols; i++) {
            add(c, r->table->cols[i].name, kl_dp__table_column(r->table, i));
            c->cols[c->n - 1].enum_type = kl_dp__enum_at(r, i);
            c->cols[c->n - 1].origin = kl_dp__table_origin(p, r, i);
            c->cols[c->n - 1].weight = r->extent.heaviest;
        }
        if (wide && r->table->type != KL_TABLE_SYSTEM && r->table->type != KL_TABLE_VIEW) {
            add(c, "_seq", KL_TYPE(BIGINT));
            add(c, "_deleted", KL_TYPE(BOOLEAN));
        }
    } else {
        c->complete = false;
    }
}

/* Order is lost where several relations are told at once. */
static void add_star(struct kl_dp *p, struct kl_dp_cols *c, const PgQuery__ColumnRef *ref, bool wide) {
    const char *name = ref->n_fields > 1 ? kl_pg__string(ref->fields[ref->n_fields - 2]) : NULL;
    size_t rels = 0;
    for (const struct kl_dp_rel *r = p->scope->rels; r; r = r->next) {
        if (!name || strcmp(r->alias, name) == 0) {
            add_rel(p, c, r, wide);
            rels++;
        }
    }
    c->ordered = c->ordered && rels == 1 && c->complete;
    c->complete = c->complete && rels > 0;
}

const struct kl_dp_cols *kl_dp__cols_of_targets(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    struct kl_dp_cols *c = make(p, count(p, s));
    for (size_t i = 0; c && i < s->n_target_list; i++) {
        const PgQuery__ResTarget *t = s->target_list[i]->res_target;
        if (kl_pg__is_star(t->val, NULL)) {
            add_star(p, c, t->val->column_ref, kl_dp__star_is_wide(p, s));
        } else {
            const struct kl_enum_scope enums = kl_dp__enum_scope(p);
            add(c, kl_dp__output_name(p, t), type_of(p, t->val));
            c->cols[c->n - 1].untyped = kl_dp__is_untyped(p, s, i);
            c->cols[c->n - 1].enum_type = kl_sql__enum_of(&enums, t->val);
            c->cols[c->n - 1].origin = kl_dp__own_origin(p, t->val);
            c->cols[c->n - 1].weight = p->scope->outputs[i].weight;
        }
    }
    return c;
}

/* Of columns of a set operation, and of rows of VALUES. Numbers meet in DuckDB as here, but for
 * FLOAT. */
static struct kl_type met(struct kl_type a, struct kl_type b) {
    bool numbers = kl_type_is_number(a.id) && kl_type_is_number(b.id) && a.id != KL_T_FLOAT && b.id != KL_T_FLOAT;
    struct kl_type t;
    a.dim = a.dim == b.dim || a.id != KL_T_TEXT ? a.dim : 0;
    return kl_dp__same_type(a, b) ? a : numbers && kl_type_common(a, b, &t) ? t : KL_TYPE(NULL);
}

const struct kl_dp_cols *kl_dp__cols_of(
    struct kl_dp *p, const char *const *names, const struct kl_type *types, size_t n) {
    struct kl_dp_cols *c = make(p, n);
    for (size_t i = 0; c && i < n; i++) {
        add(c, names[i], types[i]);
    }
    return c;
}

const struct kl_dp_cols *kl_dp__cols_of_items(struct kl_dp *p, PgQuery__Node **items, size_t n) {
    struct kl_dp_cols *c = make(p, n);
    for (size_t i = 0; c && i < n; i++) {
        add(c, "", kl_dp__infer(p, items[i]));
    }
    return c;
}

/* NULLs and open texts take the type of the other rows. */
static struct kl_type type_of_rows(struct kl_dp *p, const PgQuery__SelectStmt *s, size_t col) {
    struct kl_type t = KL_TYPE(NULL);
    bool any = false;
    for (size_t row = 0; row < s->n_values_lists; row++) {
        PgQuery__Node *n = s->values_lists[row]->list->items[col];
        if (kl_dp__is_open(p, n)) {
            continue;
        }
        struct kl_type own = kl_dp__infer(p, n);
        t = any ? met(t, own) : own;
        any = true;
        if (t.id == KL_T_NULL) {
            return t;
        }
    }
    return any ? t : KL_TYPE(TEXT);
}

const struct kl_dp_cols *kl_dp__cols_of_values(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    size_t n = s->values_lists[0]->list->n_items;
    struct kl_dp_cols *c = make(p, n);
    for (size_t i = 0; c && i < n; i++) {
        char *name = kl_arena_printf(p->arena, "column%zu", i + 1);
        if (!name) {
            return NULL;
        }
        add(c, name, type_of_rows(p, s, i));
    }
    return c;
}

const struct kl_dp_cols *kl_dp__cols_met(struct kl_dp *p, const struct kl_dp_cols *a, const struct kl_dp_cols *b) {
    if (!a || !b || a->n != b->n || !a->ordered || !b->ordered) {
        return NULL;
    }
    struct kl_dp_cols *c = make(p, a->n);
    for (size_t i = 0; c && i < a->n; i++) {
        const struct kl_dp_col *x = &a->cols[i], *y = &b->cols[i];
        add(c, x->name, x->untyped ? y->type : y->untyped ? x->type : met(x->type, y->type));
        c->cols[i].untyped = x->untyped && y->untyped;
        c->cols[i].weight = KL_MAX(x->weight, y->weight);
        c->cols[i].enum_type = x->enum_type ? x->enum_type : y->enum_type;
        c->cols[i].origin = c->cols[i].enum_type ? NULL : kl_dp__origins_met(p, c->cols[i].type, x->origin, y->origin);
    }
    return c;
}

const struct kl_dp_cols *kl_dp__cols_renamed(
    struct kl_dp *p, const struct kl_dp_cols *cols, PgQuery__Node *const *names, size_t n) {
    if (!cols || n == 0) {
        return cols;
    }
    if (!cols->ordered || n > cols->n) {
        return NULL;
    }
    struct kl_dp_cols *c = make(p, cols->n);
    for (size_t i = 0; c && i < cols->n; i++) {
        const char *name = i < n ? kl_pg__string(names[i]) : NULL;
        add(c, name ? name : cols->cols[i].name, cols->cols[i].type);
        c->cols[i].enum_type = cols->cols[i].enum_type;
        c->cols[i].origin = cols->cols[i].origin;
        c->cols[i].weight = cols->cols[i].weight;
    }
    return c;
}

/* ---- decimals that need more than 38 digits together ---- */

bool kl_dp__is_cramped(struct kl_type t) { return t.id == KL_T_DECIMAL && t.precision == 38 && t.scale > 0; }

bool kl_dp__any_cramped(const struct kl_dp_cols *cols) {
    for (size_t i = 0; cols && i < cols->n; i++) {
        if (kl_dp__is_cramped(cols->cols[i].type)) {
            return true;
        }
    }
    return false;
}

void kl_dp__widened(struct kl_dp *p, struct kl_slice query, const struct kl_dp_cols *cols) {
    for (size_t i = 0; i < cols->n; i++) {
        bool cast = kl_dp__is_cramped(cols->cols[i].type);
        kl_buf_printf(p->out, "%s%s(c%zu", i ? ", " : "(SELECT ", cast ? "CAST" : "", i);
        if (cast) {
            kl_dp__puts(p, " AS ");
            kl_duck_type_name(cols->cols[i].type, p->out);
        }
        kl_dp__puts(p, ") AS ");
        kl_dp__ident(p, cols->cols[i].name);
    }
    kl_dp__puts(p, " FROM ");
    kl_buf_slice(p->out, query);
    for (size_t i = 0; i < cols->n; i++) {
        kl_buf_printf(p->out, "%sc%zu", i ? ", " : " AS q(", i);
    }
    kl_dp__puts(p, "))");
}

/* ---- scalar subqueries ---- */

/* Printed into nothing, on a copy of the printer. What is asked on the way is remembered, so that a
 * subquery inside others is printed once more for each of them, not twice as often. */
struct kl_type kl_dp__query_type(const struct kl_dp *p, const PgQuery__SubLink *s) {
    struct kl_dp dry = *p;
    struct kl_buf text;
    struct kl_arena arena;
    struct kl_err ignored = {0};
    const struct kl_dp_cols *cols;
    kl_buf_init(&text, KL_DP_MAX_TEXT);
    kl_arena_init(&arena, KL_DP_MAX_TEXT);
    dry.out = &text;
    dry.arena = &arena;
    dry.err = &ignored;
    dry.trying = true;
    dry.subqueries++;
    enum kl_rc rc = kl_dp__described(&dry, s->subselect, &cols);
    bool known = rc == KL_OK && kl_dp__is_counted(cols) && cols->n == 1;
    struct kl_type t = known ? cols->cols[0].type : KL_TYPE(NULL);
    kl_arena_deinit(&arena);
    kl_buf_deinit(&text);
    return t;
}

struct kl_type kl_dp__link_type(const struct kl_dp *p, const PgQuery__SubLink *s) {
    for (const struct kl_dp_link *l = *p->links; l; l = l->next) {
        if (l->node == s) {
            return l->type;
        }
    }
    bool array = s->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ARRAY_SUBLINK;
    bool scalar = s->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK || (array && p->reads_catalog);
    struct kl_dp_link *link =
        scalar && p->subqueries < KL_DP_MAX_SUBQUERIES ? KL_ARENA_NEW(&p->plan->arena, struct kl_dp_link) : NULL;
    if (!link) {
        return KL_TYPE(NULL);
    }
    *link = (struct kl_dp_link){.node = s, .type = kl_dp__query_type(p, s)};
    if (array) {
        link->type = (struct kl_type){.pg = link->type.id != KL_T_NULL ? kl_pg_array_of(link->type).pg : 0};
    }
    link->next = *p->links;
    *p->links = link;
    return link->type;
}

/* ---- flags ---- */

/* Whether every row of every table is in the result as it is: no outer join adds NULLs. */
static bool joins_are_inner(const PgQuery__Node *n) {
    if (n->node_case != PG_QUERY__NODE__NODE_JOIN_EXPR) {
        return true;
    }
    const PgQuery__JoinExpr *j = n->join_expr;
    return j->jointype == PG_QUERY__JOIN_TYPE__JOIN_INNER && joins_are_inner(j->larg) && joins_are_inner(j->rarg);
}

static bool merges_columns(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_JOIN_EXPR &&
           (n->join_expr->is_natural || n->join_expr->n_using_clause > 0 || merges_columns(n->join_expr->larg) ||
               merges_columns(n->join_expr->rarg));
}

struct flag_list {
    uint8_t *flags;
    size_t n, most;
    bool failed, wide;
};

static void add_flag(struct flag_list *l, uint8_t flags) {
    if (l->n == l->most) {
        l->failed = true;
    } else {
        l->flags[l->n++] = flags;
    }
}

static void add_rel_flags(struct flag_list *l, const struct kl_dp_rel *r, bool inner) {
    const struct kl_table *t = r->table;
    if (!t || r->cols) {
        l->failed = l->failed || !r->cols || !r->cols->complete;
        for (size_t i = 0; r->cols && i < r->cols->n; i++) {
            add_flag(l, 0);
        }
        return;
    }
    bool plain = t->type != KL_TABLE_VIEW;
    for (size_t i = 0; i < t->n_cols; i++) {
        add_flag(l, inner && plain ? kl_sql__sink_col(t, (int)i).flags : 0);
    }
    for (int i = 0; i < 2 && l->wide && plain && t->type != KL_TABLE_SYSTEM; i++) {
        add_flag(l, inner ? KL_COL_NOT_NULL : 0);
    }
}

/* The relations are linked last to first. */
static void add_star_flags(struct flag_list *l, const struct kl_dp_rel *r, const char *name, bool inner) {
    if (r) {
        add_star_flags(l, r->next, name, inner);
        if (!name || strcmp(r->alias, name) == 0) {
            add_rel_flags(l, r, inner);
        }
    }
}

static uint8_t column_flags(const struct kl_dp *p, const PgQuery__ColumnRef *ref) {
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]),
               *rel = ref->n_fields > 1 ? kl_pg__string(ref->fields[ref->n_fields - 2]) : NULL;
    uint8_t flags = 0;
    size_t found = 0;
    for (const struct kl_dp_rel *r = p->scope->rels; r && name; r = r->next) {
        if (rel && strcmp(r->alias, rel) != 0) {
            continue;
        }
        if (!r->table || r->renamed || r->table->type == KL_TABLE_VIEW) {
            found += rel ? 0 : 2; /* it could be one of those */
            continue;
        }
        int col = kl_sql__column(r->table, kl_slice_str(name));
        if (col != KL_COL_NONE) {
            flags = kl_sql__sink_col(r->table, col).flags;
            found++;
        }
    }
    return found == 1 ? flags : 0;
}

void kl_dp__flags_of_targets(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    struct flag_list l = {.most = count(p, s), .wide = kl_dp__star_is_wide(p, s)};
    bool inner = s->n_group_clause == 0 || s->group_clause[0]->node_case != PG_QUERY__NODE__NODE_GROUPING_SET;
    bool merged = false;
    for (size_t i = 0; i < s->n_from_clause; i++) {
        inner = inner && joins_are_inner(s->from_clause[i]);
        merged = merged || merges_columns(s->from_clause[i]);
    }
    l.flags = KL_ARENA_ARRAY(p->arena, uint8_t, l.most + 1);
    for (size_t i = 0; l.flags && i < s->n_target_list; i++) {
        const PgQuery__Node *v = s->target_list[i]->res_target->val;
        if (v->node_case != PG_QUERY__NODE__NODE_COLUMN_REF) {
            add_flag(&l, kl_pg__is_count(v) ? KL_COL_NOT_NULL : 0);
        } else if (!kl_pg__is_star(v, NULL)) {
            add_flag(&l, inner ? column_flags(p, v->column_ref) : 0);
        } else {
            const PgQuery__ColumnRef *ref = v->column_ref;
            l.failed = l.failed || merged;
            add_star_flags(
                &l, p->scope->rels, ref->n_fields > 1 ? kl_pg__string(ref->fields[ref->n_fields - 2]) : NULL, inner);
        }
    }
    p->flags = l.flags && !l.failed ? l.flags : NULL;
    p->n_flags = p->flags ? l.n : 0;
}

bool kl_dp__star_is_wide(const struct kl_dp *p, const PgQuery__SelectStmt *s) {
    return !p->declared && !p->scope->outer && p->views == 0 && s->n_distinct_clause == 0 && s->n_group_clause == 0;
}
