/* Evaluates the subqueries of policies, either by an index lookup or from an in-memory copy of their candidate rows (a
 * "set"). See subquery.h. */
#include "sql/exec/subquery.h"
#include "sql/exec/exec.h"
#include "sql/expr/node.h"

#include <stdlib.h>

/* try to load the subquery's rows into memory after this many lookups, then after eight times as many, and so on */
#define FIRST_TRY 8
#define ROWS_PER_LOOKUP 8 /* reading this many rows costs about as much as one lookup */
#define LIVE_LOOKUPS 512
#define LOOKUP_STEPS 3000
#define ROW_STEPS 100
#define RESULT_BYTES ((size_t)64 << 20)

/* The lookup count and cached result of one subquery in one execution. */
struct kl_lookups {
    uint64_t n, next_try;
    struct kl_arena arena;
    struct kl_val *args; /* outer values of the last lookup, in the arena; NULL if no result is cached */
    struct kl_val result;
};

void kl_subqueries_deinit(struct kl_subqueries *s) {
    for (size_t i = 0; s->lookups != NULL && i < s->plan->n_subqueries; i++) {
        kl_arena_deinit(&s->lookups[i].arena);
    }
    free(s->lookups);
    kl_sets_unref(s->sets);
    s->lookups = NULL;
    s->sets = NULL;
}

static int64_t unseen_seq(const struct kl_subqueries *s) { return s->unseen_seq > 0 ? s->unseen_seq : INT64_MAX; }

/* ---- sets ---- */

static const struct kl_set *loaded_set(const struct kl_subqueries *s, unsigned index) {
    return s->sets != NULL && s->sets->items[index].is_loaded ? &s->sets->items[index] : NULL;
}

/* A source that looks up the rows of a subquery for each key of a list. */
struct key_source {
    struct kl_source source;
    const struct kl_set_input *in;
    struct kl_eval ev;
    struct kl_arena arena; /* memory of `rows`, which must survive the reader's rewinds */
    struct kl_source *rows;
    size_t next;
    struct kl_val key; /* the current key, in the type of the outer column */
};

static void close_lookup(struct kl_source *source) {
    struct key_source *k = KL_CONTAINER_OF(source, struct key_source, source);
    if (k->rows != NULL) {
        k->rows->close(k->rows);
        k->rows = NULL;
    }
    kl_arena_deinit(&k->arena);
    kl_arena_init(&k->arena, RESULT_BYTES);
}

/* Returns the next row that has the key for which it was looked up. */
static enum kl_rc next_by_key(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct key_source *k = KL_CONTAINER_OF(source, struct key_source, source);
    const struct kl_subquery *q = k->in->subquery;
    for (;;) {
        enum kl_rc rc = k->rows != NULL ? k->rows->next(k->rows, row, err) : KL_E_END;
        if (rc == KL_E_END && k->next < k->in->keys.n_in) {
            close_lookup(source);
            if (kl_val_cast(&k->in->keys.in[k->next++], q->key->type, KL_CAST_EXPLICIT, &k->arena, &k->key, NULL) ==
                KL_OK) {
                KL_TRY(k->ev.subqueries->open(k->ev.subqueries, q, &q->lookup, false, &k->ev, &k->rows, err));
            }
        } else if (rc != KL_OK ||
                   (!row[q->key_slot].null && kl_val_cmp(&row[q->key_slot], &k->in->keys.in[k->next - 1]) == 0)) {
            return rc;
        }
        KL_TRY(kl_eval_charge(&k->ev, ROW_STEPS, err));
    }
}

/* Loads the set of a subquery. A subscription loads only the keys that its filter permits. */
static enum kl_rc read_set(struct kl_eval *ev, unsigned index, uint64_t max_rows, struct kl_err *err) {
    struct kl_subqueries *s = ev->subqueries;
    struct kl_set_input in = {
        .subquery = s->plan->subqueries[index], .max_rows = max_rows, .keys.col = -1, .unseen_seq = unseen_seq(s)};
    if (s->open == NULL) {
        return KL_E_AGAIN;
    }
    s->sets = s->sets != NULL ? s->sets : kl_sets_new(s->plan->n_subqueries);
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    const struct kl_subquery_link *link = in.subquery->link;
    struct key_source by_key = {.source = {.next = next_by_key, .close = close_lookup}, .in = &in, .ev = *ev};
    if (link != NULL) {
        KL_TRY(kl_sql_eval_range(&link->keys, in.subquery->table, ev, &in.keys, err));
    }
    if (link != NULL && link->has_lookup && in.keys.n_in > 0) {
        by_key.ev.arena = &by_key.arena;
        by_key.ev.params = &by_key.key;
        by_key.ev.n_params = 1;
        in.source = &by_key.source;
    } else {
        KL_TRY(s->open(s, in.subquery, &in.subquery->all, false, ev, &in.source, err));
    }
    enum kl_rc rc = kl_sets_read(s->sets, index, &in, ev, err);
    in.source->close(in.source);
    kl_arena_rewind(ev->arena, mark);
    return rc;
}

enum kl_rc kl_subquery_set(struct kl_eval *ev, unsigned index, const struct kl_set **ret, struct kl_err *err) {
    const struct kl_table *t = ev->subqueries->plan->subqueries[index]->table;
    enum kl_rc rc = loaded_set(ev->subqueries, index) == NULL ? read_set(ev, index, UINT64_MAX, err) : KL_OK;
    *ret = loaded_set(ev->subqueries, index);
    if (rc == KL_E_TOO_LARGE) {
        kl_fail(err, rc, "policy subquery on table \"%s\" matches too many rows to hold in memory (at most %d)",
            t->qualified.ptr, KL_SET_ROWS_MAX);
        kl_err_hint(err,
            "Add a condition that limits the subquery to the current user's rows, such as user_id = CURRENT_USER().");
    }
    return kl_policy_filter_mask_error(rc, t, err);
}

enum kl_rc kl_subqueries_read(struct kl_eval *ev, const struct kl_table *table, struct kl_err *err) {
    const struct kl_plan *p = ev->subqueries->plan;
    for (unsigned i = 0; i < p->n_subqueries; i++) {
        const struct kl_set *set;
        if (p->subqueries[i]->kind != KL_SUBQUERY_TABLE &&
            (table == NULL || p->subqueries[i]->table->id == table->id)) {
            KL_TRY(kl_subquery_set(ev, i, &set, err));
        }
    }
    return KL_OK;
}

/* ---- computing the result row by row ---- */

static struct kl_val empty_result(const struct kl_expr *e, const struct kl_subquery *q) {
    if (q->kind == KL_SUBQUERY_EXISTS) {
        return kl_val_bool(false);
    }
    if (q->kind == KL_SUBQUERY_COUNT) {
        return kl_val_i64(0);
    }
    return kl_val_null(e->type.id);
}

/* Updates the result with the matching row in ev->row, where n is the number of earlier matches. Returns KL_E_END if
 * further rows cannot change the result. */
static enum kl_rc accumulate_row(
    const struct kl_subquery *q, uint64_t n, struct kl_eval *ev, struct kl_val *result, struct kl_err *err) {
    switch (q->kind) {
    case KL_SUBQUERY_EXISTS:
        *result = kl_val_bool(true);
        return KL_E_END;
    case KL_SUBQUERY_COUNT:
        result->i++;
        return KL_OK;
    case KL_SUBQUERY_VALUE:
    case KL_SUBQUERY_FIRST:
        break;
    case KL_SUBQUERY_TABLE:
        KL_ASSERT(false);
    }
    if (n > 0) {
        return kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_CARDINALITY_VIOLATION,
            "more than one row returned by a subquery of a policy");
    }
    KL_TRY(kl_expr_eval(q->value, ev, result, err));
    return q->kind == KL_SUBQUERY_FIRST ? KL_E_END : KL_OK;
}

/* Computes the subquery's result from its rows in memory, using binary search if it has a key. Returns KL_E_END on
 * success. */
static enum kl_rc eval_from_set(const struct kl_set *set, const struct kl_subquery *q, struct kl_eval *ev,
    struct kl_val *result, struct kl_err *err) {
    struct kl_val key = {0};
    size_t i = 0;
    if (q->key != NULL) {
        KL_TRY(kl_expr_eval(q->key, ev, &key, err));
        i = key.null ? set->n : kl_set_find(set, q, &key);
    }
    for (uint64_t n = 0; i < set->n; i++) {
        bool meets;
        ev->row = &set->rows[i * set->width];
        if (q->key != NULL && kl_val_cmp(&ev->row[q->key_slot], &key) != 0) {
            break;
        }
        KL_TRY(kl_eval_charge(ev, ROW_STEPS, err));
        KL_TRY(kl_expr_test_row(q->rest, ev, &meets, err));
        if (meets) {
            KL_TRY(accumulate_row(q, n++, ev, result, err));
        }
    }
    return KL_E_END;
}

/* ---- lookups ---- */

static enum kl_rc test_found(const struct kl_subquery *q, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    *ret = ev->row[q->index_only ? 0 : q->n_slots - 1].i < unseen_seq(ev->subqueries);
    if (!*ret || q->index_only) {
        return KL_OK;
    }
    KL_TRY(kl_expr_test_row(q->fixed, ev, ret, err));
    return *ret ? kl_expr_test_row(q->rest, ev, ret, err) : KL_OK;
}

/* Computes the subquery's result from the rows of a source, and stores it in l->result. Returns KL_E_END on success. */
static enum kl_rc eval_from_source(struct kl_source *source, const struct kl_subquery *q, struct kl_lookups *l,
    struct kl_eval *ev, struct kl_err *err) {
    struct kl_val *row = KL_ARENA_ARRAY(ev->arena, struct kl_val, q->n_slots);
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    enum kl_rc rc = row != NULL ? KL_OK : kl_fail_memory(err);
    ev->row = row;
    for (uint64_t n = 0; rc == KL_OK; kl_arena_rewind(ev->arena, mark)) {
        bool meets;
        KL_TRY(kl_eval_charge(ev, LOOKUP_STEPS / ROWS_PER_LOOKUP, err));
        KL_TRY(source->next(source, row, err));
        KL_TRY(test_found(q, ev, &meets, err));
        rc = meets ? accumulate_row(q, n++, ev, &l->result, err) : KL_OK;
        if (meets && (rc == KL_OK || rc == KL_E_END) && !kl_val_dup(&l->arena, &l->result, &l->result)) {
            return kl_fail_memory(err);
        }
    }
    return rc;
}

static bool is_repeated(const struct kl_lookups *l, const struct kl_eval *ev) {
    bool same = l->args != NULL;
    for (size_t i = 0; same && i < ev->n_params; i++) {
        same = kl_val_same(&l->args[i], &ev->params[i]);
    }
    return same;
}

/* Evaluates the subquery by a lookup in its table, and caches the result in l together with the outer values. */
static enum kl_rc look_up(const struct kl_expr *e, struct kl_lookups *l, struct kl_eval *ev, struct kl_err *err) {
    struct kl_subqueries *s = ev->subqueries;
    const struct kl_subquery *q = s->plan->subqueries[e->index];
    struct kl_source *source;
    l->n++;
    l->args = NULL;
    l->result = empty_result(e, q);
    kl_arena_reset(&l->arena);
    struct kl_val *args = KL_ARENA_ARRAY(&l->arena, struct kl_val, ev->n_params + 1);
    for (size_t i = 0; args != NULL && i < ev->n_params; i++) {
        args = kl_val_dup(&l->arena, &ev->params[i], &args[i]) ? args : NULL;
    }
    KL_TRY_ALLOC(args != NULL, err);
    KL_TRY(kl_eval_charge(ev, LOOKUP_STEPS, err));
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    KL_TRY(s->open(s, q, &q->lookup, q->index_only, ev, &source, err));
    enum kl_rc rc = eval_from_source(source, q, l, ev, err);
    source->close(source);
    kl_arena_rewind(ev->arena, mark);
    l->args = rc == KL_E_END ? args : NULL;
    return rc == KL_E_END ? KL_OK : rc;
}

static struct kl_lookups *lookups_of(struct kl_subqueries *s, unsigned index) {
    if (s->lookups == NULL) {
        s->lookups = kl_xcalloc(s->plan->n_subqueries, sizeof(*s->lookups));
        for (size_t i = 0; i < s->plan->n_subqueries; i++) {
            kl_arena_init(&s->lookups[i].arena, RESULT_BYTES);
            s->lookups[i].next_try = s->plan->subqueries[i]->is_narrow ? FIRST_TRY : 1;
        }
    }
    return &s->lookups[index];
}

/* Loads the subquery's candidate rows into memory if that costs no more than the lookups so far. If the lookups use no
 * outer value, the rows are loaded regardless of cost, because each lookup costs as much as loading all rows. */
static enum kl_rc try_load_set(struct kl_eval *ev, unsigned index, struct kl_lookups *l, struct kl_err *err) {
    bool narrow = ev->subqueries->plan->subqueries[index]->is_narrow;
    l->next_try = narrow ? l->n * FIRST_TRY : UINT64_MAX;

    /* A set with its own subquery, such as the messages of the user's rooms, changes far more often than a few of its
     * rows. A live query would depend on all of it. */
    const struct kl_expr *fixed = ev->subqueries->plan->subqueries[index]->fixed;
    if (ev->reads != NULL && narrow && l->n < LIVE_LOOKUPS && fixed != NULL && fixed->flags & KL_EXPR_SUBQUERY) {
        return KL_OK;
    }
    enum kl_rc rc = read_set(ev, index, narrow ? l->n * ROWS_PER_LOOKUP : UINT64_MAX, err);
    if (rc == KL_E_TOO_LARGE) {
        kl_err_clear(err);
    }
    return rc == KL_E_TOO_LARGE ? KL_OK : rc;
}

/* Evaluates a subquery from its rows in memory, from the cached result, or by a new lookup. ev->params must hold the
 * outer values. */
static enum kl_rc eval_subquery(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_subqueries *s = ev->subqueries;
    const struct kl_subquery *q = s->plan->subqueries[e->index];
    if (loaded_set(s, e->index) == NULL) {
        if (s->open == NULL) {
            return KL_E_AGAIN;
        }
        struct kl_lookups *l = lookups_of(s, e->index);
        bool repeated = is_repeated(l, ev);
        if (!repeated && l->n == l->next_try) {
            KL_TRY(try_load_set(ev, e->index, l, err));
        }
        if (loaded_set(s, e->index) == NULL) {
            if (!repeated) {
                KL_TRY(look_up(e, l, ev, err));
            }
            *ret = l->result;
            return KL_OK;
        }
    }
    *ret = empty_result(e, q);
    enum kl_rc rc = eval_from_set(loaded_set(s, e->index), q, ev, ret, err);
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl_subquery_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val few[4], *args = e->n_args <= KL_LEN(few) ? few : KL_ARENA_ARRAY(ev->arena, struct kl_val, e->n_args);
    struct kl_eval inner = *ev;
    if (ev->subqueries == NULL) {
        return KL_E_AGAIN;
    }
    KL_TRY_ALLOC(args != NULL, err);
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(kl_expr_eval(e->args[i], ev, &args[i], err));
    }
    inner.params = args;
    inner.n_params = e->n_args;
    /* Do not reuse the cached IN lists, because they were built from the outer query's parameters. */
    inner.sets = NULL;
    return eval_subquery(e, &inner, ret, err);
}
