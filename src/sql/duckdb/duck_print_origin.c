/* Which columns of scans stand behind a column of a relation (ADR 069).
 *
 * The statement is a graph. Its nodes, origins, are columns. An edge from x to y says: where only rows count whose x
 * passes a test that NULL fails, only those count whose y passes it. Edges come from equalities, and from set
 * operations and WITH; an output of a query is the very node of the column that it shows. duck_print_push.c carries
 * tests along the edges. */
#include "sql/bind/binder.h"
#include "sql/duckdb/duck_print_internal.h"

#define MAX_EDGES 4096

/* Equal values of both are the same values, and a test means the same for both. */
static bool are_alike(struct kl_type a, struct kl_type b) {
    return (kl_type_is_integer(a.id) && kl_type_is_integer(b.id)) || (kl_dp__same_type(a, b) && a.pg == b.pg);
}

/* What is printed only to learn a type leaves no trace in the graph. */
static struct kl_dp_origin *new_origin(struct kl_dp *p, struct kl_dp_origin o) {
    struct kl_dp_origin *made = p->trying ? NULL : KL_ARENA_NEW(p->arena, struct kl_dp_origin);
    if (made) {
        *made = o;
    }
    return made;
}

void kl_dp__add_edge(struct kl_dp *p, struct kl_dp_origin *from, struct kl_dp_origin *to) {
    bool fits = from && to && !p->trying && p->n_edges < MAX_EDGES && are_alike(from->type, to->type);
    struct kl_dp_edge *e = fits ? KL_ARENA_NEW(p->arena, struct kl_dp_edge) : NULL;
    if (e) {
        *e = (struct kl_dp_edge){from->edges, to};
        from->edges = e;
        p->n_edges++;
    }
}

/* Labels of an enum are not in the order of their texts. */
struct kl_dp_origin *kl_dp__table_origin(struct kl_dp *p, const struct kl_dp_rel *r, size_t col) {
    const struct kl_column *c = &r->table->cols[col];
    if (r->origins && !r->origins[col] && r->scan > 0 && !c->declared.enum_type && kl_type_ops(c->type.id)->is_key) {
        r->origins[col] = new_origin(p, (struct kl_dp_origin){.type = c->type, .scan = r->scan, .col = (int)col});
    }
    return r->origins ? r->origins[col] : NULL;
}

struct kl_dp_origin *kl_dp__origin_in(struct kl_dp *p, const struct kl_dp_rel *r, const char *name) {
    struct kl_dp_origin *found = NULL;
    size_t n = 0;
    if (!r->cols) {
        int col = r->table && !r->renamed ? kl_table_col(r->table, kl_slice_str(name)) : -1;
        return col >= 0 ? kl_dp__table_origin(p, r, (size_t)col) : NULL;
    }
    for (size_t i = 0; i < r->cols->n; i++) {
        if (kl_pg__same_name(r->cols->cols[i].name, name)) {
            found = r->cols->cols[i].origin;
            n++;
        }
    }
    return n == 1 && r->cols->complete ? found : NULL;
}

struct kl_dp_origin *kl_dp__origin_of(struct kl_dp *p, const PgQuery__Node *n, const struct kl_dp_rel **ret_rel) {
    const PgQuery__ColumnRef *c = n && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF ? n->column_ref : NULL;
    *ret_rel = c && !p->trying ? kl_dp__rel_of(p, c) : NULL;
    return *ret_rel ? kl_dp__origin_in(p, *ret_rel, kl_pg__string(c->fields[c->n_fields - 1])) : NULL;
}

struct kl_dp_origin *kl_dp__own_origin(struct kl_dp *p, const PgQuery__Node *n) {
    const struct kl_dp_rel *rel;
    struct kl_dp_origin *o = kl_dp__origin_of(p, n, &rel);
    return o && kl_dp__is_among(rel, p->scope->rels, NULL) ? o : NULL;
}

/* ---- through the outputs of a query ---- */

struct kl_dp_origin *kl_dp__origins_met(
    struct kl_dp *p, struct kl_type type, struct kl_dp_origin *a, struct kl_dp_origin *b) {
    struct kl_dp_origin *o = a || b ? new_origin(p, (struct kl_dp_origin){.type = type}) : NULL;
    kl_dp__add_edge(p, o, a);
    kl_dp__add_edge(p, o, b);
    return o;
}

const struct kl_dp_cols *kl_dp__cols_of_cte(struct kl_dp *p, const struct kl_dp_cte *cte) {
    size_t size = cte->cols ? sizeof(*cte->cols) + cte->cols->n * sizeof(struct kl_dp_col) : 0;
    struct kl_dp_cols *c = size ? kl_arena_alloc(p->arena, size) : NULL;
    if (c) {
        memcpy(c, cte->cols, size);
    }
    for (size_t i = 0; c && i < c->n; i++) {
        struct kl_dp_origin *inside = c->cols[i].origin;
        c->cols[i].origin = inside ? new_origin(p, (struct kl_dp_origin){.type = inside->type, .cte = cte}) : NULL;
        kl_dp__add_edge(p, c->cols[i].origin, inside);
    }
    return c;
}

struct sought {
    struct kl_dp *p;
    const struct kl_dp_origin *origin; /* NULL: one that nothing names */
};

static bool is_named(const struct sought *s, PgQuery__Node *const *items, size_t n) {
    for (size_t i = 0; s->origin && i < n; i++) {
        const PgQuery__Node *item = items[i];
        bool bare = item->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && item->column_ref->n_fields == 1;
        const char *name = bare ? kl_pg__string(item->column_ref->fields[0]) : NULL;
        if (!(name && kl_dp__is_output(s->p->scope->select, name)) && kl_dp__own_origin(s->p, item) == s->origin) {
            return true;
        }
    }
    return false;
}

/* A window that may hold rows with different values of the column. One that names another has its partitions. */
static bool is_across(const ProtobufCMessage *m, void *sought) {
    const PgQuery__WindowDef *w = m->descriptor == &pg_query__window_def__descriptor ? (const void *)m : NULL;
    return w && !*w->name && !*w->refname && !is_named(sought, w->partition_clause, w->n_partition_clause);
}

static bool any_across(struct sought *sought, PgQuery__Node *const *items, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (items[i] && kl_dp__has(&items[i]->base, is_across, sought)) {
            return true;
        }
    }
    return false;
}

/* Whether rows that differ in the column have an effect on each other, by windows or DISTINCT ON. */
static bool mixes_rows(struct sought *sought, const PgQuery__SelectStmt *s) {
    const PgQuery__Node *first = s->n_distinct_clause ? s->distinct_clause[0] : NULL;
    bool mixes = first && first->node_case != PG_QUERY__NODE__NODE__NOT_SET &&
                 !is_named(sought, s->distinct_clause, s->n_distinct_clause);
    for (size_t i = 0; !mixes && i < s->n_window_clause; i++) {
        const PgQuery__WindowDef *w = s->window_clause[i]->window_def;
        mixes = !*w->refname && !is_named(sought, w->partition_clause, w->n_partition_clause);
    }
    return mixes || any_across(sought, s->target_list, s->n_target_list) ||
           any_across(sought, s->sort_clause, s->n_sort_clause) ||
           any_across(sought, s->distinct_clause, s->n_distinct_clause);
}

#define MAX_ASKED 64 /* columns of a query with windows: each takes a walk over the query */

void kl_dp__hide_origins(struct kl_dp *p, const PgQuery__SelectStmt *s, struct kl_dp_cols *cols) {
    bool all = s->limit_count || s->limit_offset;
    for (size_t i = 0; i < s->n_group_clause; i++) {
        all |= s->group_clause[i]->node_case == PG_QUERY__NODE__NODE_GROUPING_SET;
    }
    bool some = !all && cols && !p->trying && mixes_rows(&(struct sought){p, NULL}, s);
    for (size_t i = 0, asked = 0; cols && i < cols->n; i++) {
        struct sought sought = {p, cols->cols[i].origin};
        if (all || (some && sought.origin && (asked++ >= MAX_ASKED || mixes_rows(&sought, s)))) {
            cols->cols[i].origin = NULL;
        }
    }
}
