/* Implements commit_copy.h. */
#include "live/commit_copy.h"

#include "kv/recent.h"
#include "storage/writer/matcher.h"

#define HELD_MS_MAX 30000
#define LARGE_BYTES ((size_t)4 << 20)
#define LARGE_BUDGET_FACTOR 4

bool kl_live__merge_key_update(const struct kl_change *changes, size_t n, size_t i, struct kl_change *ret) {
    const struct kl_change *first = &changes[i], *second = first + 1;
    struct kl_row_head head;
    if (i + 1 == n || first->op != KL_CHANGE_DELETE || second->op != KL_CHANGE_INSERT ||
        first->table->id != second->table->id || !kl_slice_eq(first->user, second->user) ||
        kl_row_head(first->new_row, first->seq, &head) != KL_OK || !head.moved) {
        return false;
    }
    *ret = *second;
    ret->op = KL_CHANGE_UPDATE;
    ret->prev_seq = first->prev_seq;
    ret->old_row = first->old_row;
    return true;
}

static struct kl_slice owner_of(const struct kl_change *c) {
    return kl_table_is_shared(c->table) ? KL_SLICE_NONE : c->user;
}

static bool is_observed(struct kl_live__registry *r, const struct kl_change *c) {
    const struct kl_live__partition *p = kl_live__registry_partition(r, c->table->id, owner_of(c));
    return p != NULL && p->n_observers > 0 && c->op != KL_CHANGE_MANY;
}

/* Returns an upper bound for the size of the copy, which is computed once for each commit. */
static size_t measure(struct kl_live__registry *r) {
    if (r->commit.copy_bytes == 0) {
        r->commit.copy_bytes = sizeof(struct kl_live__commit);
        for (const struct kl_change *c = r->commit.changes; c < r->commit.changes + r->commit.n; c++) {
            if (is_observed(r, c)) {
                r->commit.copy_bytes +=
                    sizeof(struct kl_live__operation) + c->user.len + c->new_row.len + c->old_row.len;
            }
        }
    }
    return r->commit.copy_bytes;
}

/* The memory of the copies of one size class. Large commits have their own, so that they cannot displace small ones. */
struct budget {
    _Atomic size_t *used;
    size_t limit; /* one copy may exceed it, because the writer thread has already held that commit in memory */
};

static struct budget budget_for(struct kl_live *l, size_t bytes) {
    size_t limit = l->options.max_backlog_bytes;
    return bytes > LARGE_BYTES ? (struct budget){&l->large_commit_bytes, LARGE_BUDGET_FACTOR * limit}
                               : (struct budget){&l->commit_bytes, limit};
}

/* Copies bytes to the space that precedes *end, and moves *end to their start. */
static struct kl_slice prepend(char **end, struct kl_slice bytes) {
    *end -= bytes.len;
    return bytes.len > 0 ? kl_slice(memcpy(*end, bytes.ptr, bytes.len), bytes.len) : KL_SLICE_NONE;
}

struct kl_live__commit *kl_live__commit_copy(struct kl_live__registry *r) {
    struct kl_live *l = r->live;
    size_t bytes = measure(r);
    const struct budget budget = budget_for(l, bytes);
    if (r->commit.copy != NULL || *budget.used >= budget.limit) {
        return r->commit.copy;
    }
    struct kl_live__commit *copy = r->commit.copy = malloc(bytes);
    if (copy == NULL) {
        return NULL;
    }
    *budget.used += bytes;

    struct kl_snapshot *reported = kl__matcher_snapshot();
    *copy = (struct kl_live__commit){.refs = 1,
        .live = l,
        .bytes = bytes,
        .snap = reported != NULL ? kl_snapshot_ref(reported) : kl_snapshot_take(l->store),
        .committed_us = kl_clock_wall_us(),
        .committed_ns = r->committed_ns};

    char *end = (char *)copy + bytes;
    for (size_t i = 0; i < r->commit.n; i++) {
        struct kl_change c = r->commit.changes[i];
        i += kl_live__merge_key_update(r->commit.changes, r->commit.n, i, &c);
        if (is_observed(r, &c)) {
            struct kl_live__operation *to = &copy->at[copy->n++];
            *to =
                (struct kl_live__operation){.table_id = c.table->id, .op = c.op, .seq = c.seq, .prev_seq = c.prev_seq};
            to->owner = prepend(&end, owner_of(&c));
            to->new_row = prepend(&end, c.new_row);
            to->old_row = prepend(&end, c.old_row);
        }
    }
    return copy;
}

void kl_live__commit_unref(struct kl_live__commit *c) {
    if (c != NULL && atomic_fetch_sub(&c->refs, 1) == 1) {
        *budget_for(c->live, c->bytes).used -= c->bytes;
        kl_snapshot_release(c->live->store, c->snap);
        free(c);
    }
}

bool kl_live__commit_has_expired(const struct kl_live__commit *c) {
    const struct kl_live_options *o = &c->live->options;
    const struct budget budget = budget_for(c->live, c->bytes);
    bool is_scarce = *budget.used - c->bytes > budget.limit / 2;
    return (kl_clock_mono_ns() - c->committed_ns) / 1000000 > (is_scarce ? o->max_snapshot_ms : HELD_MS_MAX);
}
