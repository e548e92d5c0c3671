/* Assigns the executor's reads (exec/reads.h) to the evaluation that caused them, and tests changes against them.
 *
 * The step of a read determines its columns. A read without a step belongs to a policy's subquery, or replaces too many
 * others. */
#include "sql/maintain/internal.h"

#define COMMON_STEP KL_PLAN_STEPS_MAX /* added to the step of a read on which all parts depend */
#define DEPENDENCIES_MAX 8192
#define MATCH_STEPS_MAX 4000000 /* a step tests one change against one read, or hashes STEP_BYTES */
#define STEP_BYTES 64

static uint64_t mask_of(const int16_t *cols, size_t n) {
    uint64_t mask = 0;
    for (size_t i = 0; i < n; i++) {
        mask |= kl_column_bit(cols[i]);
    }
    return mask;
}

static uint64_t subquery_columns(const struct kl_plan *plan, uint32_t table) {
    uint64_t mask = 0;
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        const struct kl_subquery *q = plan->subqueries[i];
        if (q->table->id == table) {
            mask |= q->kind == KL_SUBQUERY_TABLE ? UINT64_MAX : mask_of(q->slots, q->n_slots - 1);
        }
    }
    return mask;
}

/* Returns the columns whose update can affect the code that has recorded a read. */
static uint64_t columns_of(const struct kl_plan *plan, const struct kl_read *read) {
    if (read->step == KL_READ_NO_STEP) {
        bool is_whole_table = read->columns.n_cols == 0 && read->columns.range_col == KL_READ_NO_RANGE;
        return is_whole_table ? UINT64_MAX : subquery_columns(plan, read->columns.table);
    }
    const struct kl_step step =
        plan->table != NULL ? kl_shape__single_step(plan) : *plan->steps[read->step % COMMON_STEP];
    uint64_t mask = mask_of(step.slots, step.n_slots);
    for (const struct kl_policy_filter *f = step.policy_filter; f != NULL; f = f->next) {
        mask |= mask_of(f->cols, f->n_cols);
    }
    return mask;
}

void kl_dependencies__add(
    struct kl_dependencies *d, const struct kl_plan *plan, const struct kl_read *read, const struct kl_delta *delta) {
    uint64_t columns = columns_of(plan, read);
    for (struct kl_dependency *x = d->at; x < d->at + d->n; x++) {
        if (x->read.key == read->key && kl_reads_cmp(&x->read, read) == 0) {
            x->columns |= columns;
            return;
        }
    }
    if (d->n == d->cap) {
        d->cap += d->cap / 4 + 1; /* most lists are short, and there are many */
        d->at = kl_xrealloc(d->at, d->cap * sizeof(*d->at));
    }
    d->at[d->n++] = (struct kl_dependency){*read, columns};
    d->is_unwatched = d->is_unwatched || (read->lo <= read->hi && !delta->is_watched(delta, read));
}

static bool covers(const struct kl_read *read, const struct kl_row_version *row, uint64_t *steps) {
    uint64_t key, at;
    if (row->vals == NULL) {
        return false;
    }
    for (size_t i = 0; i < read->columns.n_cols; i++) {
        *steps += kl_val_borrowed(&row->vals[read->columns.cols[i]]) / STEP_BYTES;
    }
    kl_reads_locate(&read->columns, row->vals, row->seq, &key, &at);
    return key == read->key && at >= read->lo && at <= read->hi;
}

bool kl_dependencies__changed(const struct kl_dependencies *d, const struct kl_delta *delta) {
    for (const struct kl_dependency *x = d->at; x < d->at + d->n; x++) {
        for (size_t i = 0; i < delta->n; i++) {
            if (++*delta->match_steps > MATCH_STEPS_MAX) {
                return true; /* an unnecessary evaluation is correct, and is subject to the statement's limits */
            }
            const struct kl_row_change *c = delta->changes[i];
            bool matters = c->columns & x->columns || c->before.vals == NULL || c->after.vals == NULL;
            if (c->table == x->read.columns.table && matters &&
                (covers(&x->read, &c->after, delta->match_steps) || covers(&x->read, &c->before, delta->match_steps))) {
                return true;
            }
        }
    }
    return false;
}

bool kl_dependencies__missed(struct kl_dependencies *d, const struct kl_delta *delta) {
    bool was_unwatched = d->is_unwatched;
    d->is_unwatched = false;
    return delta->is_incomplete || (was_unwatched && delta->has_late_watch);
}

void kl_dependencies__list(const struct kl_dependencies *d, struct kl_reads *to) {
    KL_GROW(to->all, to->cap, to->n + d->n);
    for (size_t i = 0; i < d->n; i++) {
        to->all[to->n++] = d->at[i].read;
    }
}

void kl_dependencies__clear(struct kl_maintained *m, struct kl_dependencies *d) {
    m->bytes -= d->cap * sizeof(*d->at);
    free(d->at);
    *d = (struct kl_dependencies){0};
}

static bool is_common(const struct kl_read *read) { return read->step == KL_READ_NO_STEP || read->step >= COMMON_STEP; }

void kl_dependencies__mark_common(struct kl_reads *reads, size_t from) {
    for (size_t i = from; i < reads->n; i++) {
        reads->all[i].step += is_common(&reads->all[i]) ? 0 : COMMON_STEP;
    }
}

enum kl_rc kl_dependencies__assign(struct kl_update *u, struct kl_dependencies *outer, struct kl_dependencies *to) {
    struct kl_maintained *m = u->state;
    for (const struct kl_read *read = u->reads->all; read < u->reads->all + u->reads->n; read++) {
        struct kl_dependencies *d = is_common(read) ? &m->common : to;
        if (m->parts.select != NULL && read->step == (int)m->parts.select->steps->number) {
            d = outer;
        }
        if (d == NULL) {
            continue;
        }
        size_t cap = d->cap;
        kl_dependencies__add(d, m->plan, read, u->io->delta);
        m->bytes += (d->cap - cap) * sizeof(*d->at);
        u->io->has_new_reads |= d->is_unwatched;
        if (d->n > DEPENDENCIES_MAX || m->bytes > m->max_bytes) {
            return KL_E_TOO_LARGE;
        }
    }
    u->reads->n = u->reads->n_tables = 0;

    /* The next evaluation must not use a cached result whose reads belong to this one. */
    u->ev->joins->epoch++;
    return KL_OK;
}
