#include "live/change_queue.h"

#include "types/packed.h"

#define QUEUE_CHANGES_MAX 1024
#define QUEUE_BYTES_MAX ((size_t)4 << 20)

static size_t packed_bytes(const struct kl_val *vals, size_t n) {
    if (vals == NULL) {
        return 0;
    }
    return kl_vals_packed_bytes(vals, n);
}

struct kl_live__change *kl_live__change_new(struct kl_live *l, const struct kl_live__versions *v) {
    const struct kl_val *before = v->old.vals, *after = v->new_row.vals;
    size_t n = v->table->n_cols, before_bytes = packed_bytes(before, n);
    size_t bytes = sizeof(struct kl_live__change) + before_bytes + packed_bytes(after, n);
    if (bytes > QUEUE_BYTES_MAX || l->change_bytes + bytes > l->options.max_backlog_bytes) {
        return NULL;
    }
    l->change_bytes += bytes;

    struct kl_live__change *c = kl_xmalloc(bytes);
    *c = (struct kl_live__change){.version = v->version, .refs = 1, .bytes = bytes, .live = l};
    c->row = (struct kl_row_change){.table = v->table->id,
        .columns = kl_column_bit(KL_COL_SEQ),
        .before.seq = v->old.seq,
        .after.seq = v->new_row.seq};
    if (before != NULL) {
        kl_vals_pack(before, n, c->vals);
        c->row.before.vals = c->vals;
    }
    if (after != NULL) {
        struct kl_val *block = (struct kl_val *)((char *)c->vals + before_bytes);
        kl_vals_pack(after, n, block);
        c->row.after.vals = block;
    }

    /* An update affects only the reads of the columns that it has changed. */
    for (size_t i = 0; before != NULL && after != NULL && i < n; i++) {
        if (!kl_val_same(&before[i], &after[i])) {
            c->row.columns |= kl_column_bit((int)i);
        }
    }
    return c;
}

void kl_live__change_unref(struct kl_live__change *c) {
    if (c != NULL && atomic_fetch_sub(&c->refs, 1) == 1) {
        c->live->change_bytes -= c->bytes;
        free(c);
    }
}

static void append_change(struct kl_live__changes *list, struct kl_live__change *c) {
    KL_GROW(list->at, list->cap, list->n + 1);
    list->at[list->n++] = c;
    list->bytes += c->bytes;
}

void kl_live__changes_clear(struct kl_live__changes *list) {
    for (size_t i = 0; i < list->n; i++) {
        kl_live__change_unref(list->at[i]);
    }
    free(list->at);
    *list = (struct kl_live__changes){0};
}

bool kl_live__changes_add(struct kl_live__changes *list, struct kl_live__change *c) {
    bool fits = c != NULL && list->n < QUEUE_CHANGES_MAX && list->bytes + c->bytes <= QUEUE_BYTES_MAX;
    if (fits && (list->n == 0 || list->at[list->n - 1] != c)) {
        c->refs++;
        append_change(list, c);
    }
    return fits;
}

bool kl_live__queue_push(struct kl_live__change_queue *q, struct kl_live__change *c) {
    pthread_mutex_lock(&q->lock);
    bool is_open = q->is_open && kl_live__changes_add(&q->changes, c);
    if (!is_open) {
        q->is_open = false;
        kl_live__changes_clear(&q->changes);
    }
    pthread_mutex_unlock(&q->lock);
    return is_open;
}

bool kl_live__queue_open(struct kl_live__change_queue *q) {
    pthread_mutex_lock(&q->lock);
    bool was_open = atomic_exchange(&q->is_open, true);
    pthread_mutex_unlock(&q->lock);
    return was_open;
}

bool kl_live__queue_take(struct kl_live__change_queue *q, int64_t upto, struct kl_live__changes *to) {
    pthread_mutex_lock(&q->lock);
    struct kl_live__changes all = q->changes;
    q->changes = (struct kl_live__changes){0};
    for (size_t i = 0; i < all.n; i++) {
        append_change(all.at[i]->row.after.seq <= upto ? to : &q->changes, all.at[i]);
    }
    bool is_open = q->is_open;
    pthread_mutex_unlock(&q->lock);
    free(all.at);
    return is_open;
}
