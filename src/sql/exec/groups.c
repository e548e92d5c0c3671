/* The stages that hash rows by key: GROUP BY with HAVING, DISTINCT, and DISTINCT ON. See stages.h.
 *
 * Rows are read one batch at a time, and the groups of a batch are emitted in order of first appearance. Normally the
 * whole input is one batch. If the input is sorted by values that are constant within a group, a batch ends where those
 * values change, because no later row can belong to one of its groups.
 *
 * DISTINCT needs no batches if the first row of each group is the one to return, so it emits that row immediately. */
#include "sql/exec/agg.h"
#include "sql/exec/rows.h"
#include "sql/exec/stages.h"
#include "sql/expr/key.h"

#define GROUP_STEPS 100 /* CPU steps (struct kl_steps) charged for each emitted group */

struct group {
    struct group *next;
    struct kl_agg_buffer row; /* the group's representative row, followed by its ORDER BY keys for DISTINCT ON */
    struct kl_agg_state states[];
};

struct stage {
    struct kl_source source;
    struct kl_stage_input in;
    const struct kl_grouping *by;
    const struct kl_expr *having;
    size_t n_input;        /* number of values in an input row */
    size_t n_ranking_keys; /* for DISTINCT ON: number of ORDER BY keys that decide which row represents a group */
    /* number of leading ORDER BY keys whose change ends a batch, the run of input rows that is grouped at once */
    size_t n_batch;
    struct kl_aggregator aggs;
    struct kl_key_table table;
    struct group *first, **last; /* groups of the current batch that have not been emitted yet */
    struct kl_agg_buffer batch;  /* values of the keys that delimit the current batch */
    struct kl_val *keys;         /* scratch space for the current row's group keys or batch keys */
    struct kl_val *set_keys; /* scratch space for the comparison keys of a grouping set, followed by the set's number */
    /* scratch space for a row and its ORDER BY keys; between batches, holds the next batch's first row */
    struct kl_val *copy;
    bool has_pending_row, ended;
};

static enum kl_rc eval_order(struct stage *s, size_t n, struct kl_val *ret, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr_eval(s->in.sel->order[i].expr, s->in.ev, &ret[i], err));
    }
    return KL_OK;
}

static enum kl_rc eval_keys(struct stage *s, struct kl_err *err) {
    for (size_t i = 0; i < s->by->n_keys; i++) {
        const struct kl_expr *key = s->by->keys[i];
        KL_TRY(kl_expr_eval(key, s->in.ev, &s->keys[i], err));
    }
    return KL_OK;
}

static bool omits_key(const struct stage *s, size_t set, size_t key) {
    return s->by->n_sets > 0 && !(s->by->sets[set] >> key & 1);
}

static struct kl_val value_in_set(const struct stage *s, size_t set, size_t key) {
    return omits_key(s, set, key) ? kl_val_null(s->by->keys[key]->type.id) : s->keys[key];
}

/* Finds or creates the group of s->keys in a grouping set. `set` is 0 if the query has no grouping sets. */
static enum kl_rc find_group(struct stage *s, size_t set, struct group **ret, bool *ret_new, struct kl_err *err) {
    struct kl_val *keys = s->set_keys;
    for (size_t i = 0; i < s->by->n_keys; i++) {
        keys[i] = value_in_set(s, set, i);
        KL_TRY(kl_eval_key(s->in.ev, s->by->keys[i]->type, KL_KEY_EQUALITY, &keys[i], err));
    }
    if (s->by->n_sets > 0) {
        keys[s->by->n_keys] = kl_val_i64((int64_t)set);
        KL_TRY(kl_eval_charge(s->in.ev, kl_row_steps(keys, s->table.n_keys) + GROUP_STEPS * s->aggs.n, err));
        KL_TRY(kl_eval_spend(s->in.ev, KL_COST_ROW));
    }
    struct group *g = *ret = kl_key_table_find_or_add(&s->table, keys, ret_new);
    bool ok = g != NULL;
    for (size_t i = 0; ok && *ret_new && i < s->aggs.n; i++) {
        const struct kl_agg *agg = &s->aggs.aggs[i];
        if (agg->kind == KL_AGG_GROUPING) {
            g->states[i] =
                (struct kl_agg_state){.count = 1, .value = kl_val_int(KL_T_INT, omits_key(s, set, agg->key))};
        } else if (agg->kind == KL_AGG_KEY) {
            g->states[i].count = 1;
            const struct kl_val value = value_in_set(s, set, agg->key);
            ok = kl_val_dup(&s->aggs.arena, &value, &g->states[i].value);
        }
    }
    return ok ? KL_OK : kl_agg__out_of_memory(&s->aggs, err);
}

/* Sets *ret_other if the current row's leading sort keys differ from those of the batch being grouped, so that it
 * starts the next batch. The first row of a batch defines its keys. */
static enum kl_rc check_batch(struct stage *s, bool *ret_other, struct kl_err *err) {
    KL_TRY(eval_order(s, s->n_batch, s->keys, err));
    *ret_other = s->batch.bytes != NULL && !kl_keys_equal((struct kl_val *)s->batch.bytes, s->keys, s->n_batch);
    if (s->batch.bytes == NULL && !kl_agg__copy_values(&s->batch, &s->aggs.arena, s->keys, s->n_batch)) {
        return kl_agg__out_of_memory(&s->aggs, err);
    }
    return KL_OK;
}

/* Adds a row to its group's aggregates. The row becomes the group's representative if it is the first one or, for
 * DISTINCT ON, if it sorts before the current representative. */
static enum kl_rc add_row(struct stage *s, size_t set, const struct kl_val *row, struct kl_err *err) {
    struct group *g;
    bool keep;
    KL_TRY(find_group(s, set, &g, &keep, err));
    if (keep) {
        *s->last = g;
        s->last = &g->next;
    }
    if (s->n_ranking_keys > 0) {
        KL_TRY(eval_order(s, s->n_ranking_keys, s->copy + s->n_input, err));
        keep = keep || kl_order_compare(s->in.sel->order, s->n_ranking_keys, s->copy + s->n_input,
                           (struct kl_val *)g->row.bytes + s->n_input) < 0;
        row = keep ? memcpy(s->copy, row, s->n_input * sizeof(*row)) : row;
    }
    if (keep && !kl_agg__copy_values(&g->row, &s->aggs.arena, row, s->n_input + s->n_ranking_keys)) {
        return kl_agg__out_of_memory(&s->aggs, err);
    }
    return kl_agg__add(&s->aggs, g->states, err);
}

/* Creates the groups that exist even for empty input: one for each grouping set without keys. Their columns are NULL,
 * but no expression reads them. */
static enum kl_rc add_empty_groups(struct stage *s, struct kl_val *row, struct kl_err *err) {
    for (size_t i = 0; i < s->n_input; i++) {
        row[i] = kl_val_null(KL_T_NULL);
    }
    for (size_t set = 0; set == 0 || set < s->by->n_sets; set++) {
        bool is_new;
        if (s->by->n_sets > 0 ? s->by->sets[set] != 0 : s->by->n_keys > 0) {
            continue;
        }
        KL_TRY(find_group(s, set, s->last, &is_new, err));
        if (!kl_agg__copy_values(&(*s->last)->row, &s->aggs.arena, row, s->n_input)) {
            return kl_agg__out_of_memory(&s->aggs, err);
        }
        s->last = &(*s->last)->next;
    }
    return KL_OK;
}

/* Reads and groups one batch of rows. The row that ends the batch is saved in s->copy. A shallow copy is enough,
 * because the source is not called until the next batch. The row is restored before that call, so the source finds it
 * unchanged. */
static enum kl_rc read_batch(struct stage *s, struct kl_val *row, struct kl_err *err) {
    kl_agg__reset(&s->aggs);
    s->table.buckets = NULL;
    s->table.n = s->table.n_buckets = 0;
    s->batch = (struct kl_agg_buffer){0};
    s->last = &s->first;
    if (s->has_pending_row) {
        memcpy(row, s->copy, s->n_input * sizeof(*row));
    }
    for (;;) {
        enum kl_rc rc = s->has_pending_row ? KL_OK : s->in.from->next(s->in.from, row, err);
        if (rc == KL_E_END) {
            s->ended = true;
            return s->first == NULL ? add_empty_groups(s, row, err) : KL_OK;
        }
        KL_TRY(rc);
        if (s->n_batch > 0) {
            KL_TRY(check_batch(s, &s->has_pending_row, err));
        }
        if (s->has_pending_row) {
            memcpy(s->copy, row, s->n_input * sizeof(*row));
            return KL_OK;
        }
        KL_TRY(eval_keys(s, err));
        for (size_t set = 0; set == 0 || set < s->by->n_sets; set++) {
            KL_TRY(add_row(s, set, row, err));
        }
    }
}

/* Returns the next group that satisfies HAVING, as its representative row followed by its aggregate results. */
static enum kl_rc next_group(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct stage *s = KL_CONTAINER_OF(source, struct stage, source);
    struct kl_eval *ev = s->in.ev;
    for (bool passes = false; !passes;) {
        if (s->first == NULL && !s->ended) {
            KL_TRY(read_batch(s, row, err));
        }
        struct group *g = s->first;
        if (g == NULL) {
            return KL_E_END;
        }
        s->first = g->next;
        memcpy(row, g->row.bytes, s->n_input * sizeof(*row));
        KL_TRY(kl_eval_charge(ev, GROUP_STEPS, err));
        KL_TRY(kl_agg__finish(&s->aggs, g->states, row + s->n_input, err));
        struct kl_arena_mark mark = kl_arena_mark(ev->arena);
        KL_TRY(kl_expr_test_row(s->having, ev, &passes, err));
        kl_arena_rewind(ev->arena, mark);
    }
    return KL_OK;
}

static enum kl_rc next_unseen(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct stage *s = KL_CONTAINER_OF(source, struct stage, source);
    for (bool is_new = false; !is_new;) {
        struct group *unused;
        KL_TRY(s->in.from->next(s->in.from, row, err));
        struct kl_arena_mark mark = kl_arena_mark(s->in.ev->arena);
        KL_TRY(eval_keys(s, err));
        KL_TRY(find_group(s, 0, &unused, &is_new, err));
        kl_arena_rewind(s->in.ev->arena, mark);
    }
    return KL_OK;
}

static void close_stage(struct kl_source *source) {
    struct stage *s = KL_CONTAINER_OF(source, struct stage, source);
    kl_agg__deinit(&s->aggs);
    s->in.from->close(s->in.from);
}

/* Creates a grouping stage on top of in->from, and replaces in->from with it. Returns NULL if out of memory. */
static struct stage *new_stage(struct kl_stage_input *in, const struct kl_grouping *by, size_t n_aggs) {
    size_t n_order = in->sel->n_order_requested;
    struct stage *s = KL_ARENA_NEW(in->ev->arena, struct stage);
    struct kl_val *vals = KL_ARENA_ARRAY(in->ev->arena, struct kl_val, 2 * by->n_keys + 1 + in->width + 2 * n_order);
    if (s == NULL || vals == NULL) {
        return NULL;
    }
    s->source = (struct kl_source){.next = next_group, .close = close_stage};
    s->in = *in;
    s->by = by;
    s->n_batch = KL_MIN(by->n_order, in->n_ordered);
    s->keys = vals;
    s->set_keys = vals + by->n_keys + n_order;
    s->copy = s->set_keys + by->n_keys + 1;
    kl_agg__init(&s->aggs, in->sel->aggs, n_aggs, in->ev, in->max_bytes);
    s->table = (struct kl_key_table){.arena = &s->aggs.arena,
        .n_keys = by->n_keys + (by->n_sets > 0),
        .entry_bytes = sizeof(struct group) + n_aggs * sizeof(struct kl_agg_state)};
    in->from = &s->source;
    return s;
}

enum kl_rc kl_stage__groups(struct kl_stage_input *in, struct kl_err *err) {
    struct stage *s = new_stage(in, &in->sel->stages->groups, in->sel->n_aggs);
    KL_TRY_ALLOC(s != NULL, err);
    s->having = in->sel->stages->having;
    s->n_input = in->sel->n_slots;
    return KL_OK;
}

enum kl_rc kl_stage__distinct(struct kl_stage_input *in, struct kl_err *err) {
    struct stage *s = new_stage(in, &in->sel->stages->distinct, 0);
    size_t n_order = in->sel->n_order_requested;
    KL_TRY_ALLOC(s != NULL, err);
    s->n_input = in->width;
    if (s->by->n_order < n_order && in->n_ordered < n_order) {
        s->n_ranking_keys = n_order;
    } else {
        s->source.next = next_unseen;
        s->table.entry_bytes = 0;
    }
    return KL_OK;
}
