/* Lets a serializable UPDATE or DELETE that scans a table depend on its WHERE clause instead of on the whole partition.
 *
 * The rows that it has matched are validated as replaced or locked rows. Its result can thus differ only if another
 * transaction writes a row that satisfies the clause. Without this, a long statement could finish on a busy table only
 * by blocking all of its writers. Runs on the thread that owns the workspace. */
#include "sql/exec/exec.h"
#include "sql/exec/subquery.h"
#include "sql/expr/node.h"
#include "sql/settings/settings.h"
#include "txn/internal.h"
#include "txn/validate.h"

#define SET_BYTES_MAX ((size_t)1 << 20)
#define FILTERS_MAX 16 /* limit for one partition, because each new row is tested against all of its filters */

struct kl__write_filter {
    struct kl__write_filter *next;
    struct kl_plan *plan; /* owned reference */
    struct kl_sets *sets; /* owned reference to the rows of the policies' subqueries, which policy_reads.c validates */
    struct kl_session session;
    struct kl_eval ev;
};

/* Returns true if the plan's clause and policies depend only on the row, the parameters, the session and the sets.
 * The policies are needed because a retry would reveal that a hidden row satisfies the clause. */
static bool is_self_contained(const struct kl_plan *p) {
    return p->policy_cat == NULL && p->access.search == NULL && !(p->uses & (KL_USES_STATEMENTS | KL_USES_CATALOG)) &&
           (p->dml->filter == NULL || !(p->dml->filter->flags & (KL_EXPR_VOLATILE | KL_EXPR_QUERY)));
}

/* Loads the sets of the policies' subqueries. Returns false if that fails, or would read a whole table. */
static bool load_sets(const struct kl_plan *p, struct kl_eval *ev) {
    for (size_t i = 0; i < p->n_subqueries; i++) {
        if (p->subqueries[i]->fixed == NULL) {
            return false;
        }
    }
    return p->n_subqueries == 0 ||
           (kl_subqueries_read(ev, NULL, &(struct kl_err){0}) == KL_OK && ev->subqueries->sets->bytes <= SET_BYTES_MAX);
}

/* Replaces a string with a copy. Returns false if the arena is full. */
static bool copy_string(struct kl_arena *arena, struct kl_slice *s) {
    return s->len == 0 || (*s = kl_arena_dup(arena, *s)).ptr != NULL;
}

/* Replaces a session's SET clauses with a copy. Returns false if the arena is full. */
static bool copy_clauses(struct kl_arena *arena, const struct kl_clauses **list) {
    while (*list != NULL) {
        struct kl_clauses *copy = KL_ARENA_NEW(arena, struct kl_clauses);
        const char **items = KL_ARENA_ARRAY(arena, const char *, (*list)->n);
        if (copy == NULL || items == NULL) {
            return false;
        }
        *copy = **list;
        for (size_t i = 0; i < copy->n; i++) {
            items[i] = kl_arena_printf(arena, "%s", copy->items[i]);
            if (items[i] == NULL) {
                return false;
            }
        }
        copy->items = items;
        *list = copy;
        list = &copy->outer;
    }
    return true;
}

bool kl__workspace_reads_matches(struct kl__workspace *ws, struct kl_plan *p, struct kl_eval *ev) {
    KL_ASSERT(p->kind == KL_PLAN_UPDATE || p->kind == KL_PLAN_DELETE);
    struct kl__txn_partition *partition =
        kl__txn_partition_of(ws, &(struct kl_change){.table = p->table, .user = ev->session->user}, NULL);
    size_t n = 0;
    for (const struct kl__write_filter *f = partition->filters; f != NULL; f = f->next) {
        n++;
    }
    if (n == FILTERS_MAX || partition->read || !is_self_contained(p) || !load_sets(p, ev)) {
        return false;
    }

    /* The values and the session of a routine's statement do not last until the commit. */
    struct kl_arena *arena = &ws->writer.drain;
    struct kl__write_filter *f = KL_ARENA_NEW(arena, struct kl__write_filter);
    struct kl_val *params = KL_ARENA_ARRAY(arena, struct kl_val, ev->n_params + 1);
    if (f == NULL || params == NULL) {
        return false;
    }
    for (size_t i = 0; i < ev->n_params; i++) {
        if (!kl_val_dup(arena, &ev->params[i], &params[i])) {
            return false;
        }
    }
    f->session = *ev->session;
    if (!copy_string(arena, &f->session.user) || !copy_string(arena, &f->session.ns) ||
        !copy_string(arena, &f->session.claims) || !copy_clauses(arena, &f->session.clauses)) {
        return false;
    }

    f->ev = (struct kl_eval){.params = params,
        .n_params = ev->n_params,
        .session = &f->session,
        .now_us = ev->now_us,
        .statement_us = ev->statement_us,
        .time = p->time};
    kl_plan_ref(p);
    f->plan = p;
    f->sets = p->n_subqueries > 0 ? kl_sets_ref(ev->subqueries->sets) : NULL;
    f->next = partition->filters;
    partition->filters = f;
    return true;
}

enum kl_rc kl__txn_validate_filters(
    const struct kl__txn_partition *p, const struct kl_row_view *row, struct kl_arena *arena, struct kl_steps *steps) {
    if (p->filters == NULL || row->head.tombstone) {
        return KL_OK;
    }
    struct kl_val *vals = KL_ARENA_ARRAY(arena, struct kl_val, p->table->n_cols + 1);
    if (vals == NULL) {
        return KL_E_CONFLICT;
    }
    for (unsigned i = 0; i < p->table->n_cols; i++) {
        KL_TRY(kl_table_get(p->table, row, i, arena, &vals[i]));
    }
    vals[p->table->n_cols] = kl_val_i64(row->head.seq);

    for (const struct kl__write_filter *f = p->filters; f != NULL; f = f->next) {
        if (f->plan->table->version != p->table->version) {
            return KL_E_CONFLICT;
        }
        struct kl_steps row_steps = kl_steps_brief();
        struct kl_subqueries subqueries = {.plan = f->plan, .sets = f->sets};
        struct kl_eval ev = f->ev;
        ev.subqueries = &subqueries;
        ev.row = vals;
        ev.arena = arena;
        ev.steps = steps != NULL ? steps : &row_steps;

        struct kl_err ignored; /* the next attempt of the statement reports it */
        bool matches;
        kl_err_clear(&ignored);
        enum kl_rc rc = kl_policy_filter_test(f->plan->policy_filter, &ev, &matches, &ignored);
        if (rc == KL_OK && matches) {
            rc = kl_expr_test_row(f->plan->dml->filter, &ev, &matches, &ignored);
        }
        if (rc != KL_OK || matches) {
            return steps != NULL && kl__needs_pool(rc) ? KL_E_NEEDS_POOL : KL_E_CONFLICT;
        }
    }
    return KL_OK;
}

void kl__txn_free_filters(struct kl__txn_partition *p) {
    for (struct kl__write_filter *f = p->filters; f != NULL; f = f->next) {
        kl_sets_unref(f->sets);
        kl_plan_unref(f->plan);
    }
}
