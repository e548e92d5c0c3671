/* Reads small partitions with shared iterators; see prefetch.h.
 *
 * A scope's key starts with its shard and the length of the user id. Among the scopes that agree in both, keys have the
 * order of the ids. Each such range therefore has its own cursor, which moves only forward and so steps over a run of
 * deleted keys only once. */
#include "storage/scan/prefetch.h"

#include "kv/advance.h"
#include "storage/scan/tiers.h"

#include <stdlib.h>

#define ROWS_BYTES ((size_t)32 << 10)
#define CURSORS_MAX 256 /* each iterator pins a block of every level */

struct cursor {
    struct kl_iter *rows;
    struct kl_iter *segments;       /* NULL if the table has none */
    char last_user[KL_USER_ID_MAX]; /* the latest id that was read; zeroes at first */
};

struct kl__prefetcher {
    struct kl_engine *engine;
    uint32_t table;
    struct kl_snapshot *snap;
    struct kl_map cursors; /* the key of a scope without its user id -> struct cursor; owned */
    struct kl__prefetched result;
    char bytes[ROWS_BYTES]; /* the rows of `result` */
};

struct kl__prefetcher *kl__prefetcher_new(struct kl_engine *e, uint32_t table, struct kl_snapshot *snap) {
    KL_ASSERT(snap != NULL);
    struct kl__prefetcher *p = kl_xmalloc(sizeof(*p));
    p->engine = e;
    p->table = table;
    p->snap = snap;
    kl_map_init(&p->cursors);
    return p;
}

static void close_cursors(struct kl__prefetcher *p) {
    const struct kl_map_entry *entry;
    for (size_t it = 0; (entry = kl_map_next(&p->cursors, &it)) != NULL;) {
        struct cursor *c = entry->value;
        kl_iter_free(c->rows);
        kl_iter_free(c->segments);
        free(c);
    }
    kl_map_clear(&p->cursors);
}

void kl__prefetcher_free(struct kl__prefetcher *p) {
    if (p != NULL) {
        close_cursors(p);
        kl_map_deinit(&p->cursors);
        free(p);
    }
}

/* Returns the cursor for a scope, creating it on first use. */
static struct cursor *cursor_for(struct kl__prefetcher *p, const struct kl_scope *scope) {
    struct kl_key key;
    kl_key_scope(&key, scope);
    const struct kl_slice range = kl_slice(key.data, key.len - scope->user.len);
    struct cursor *c = kl_map_get(&p->cursors, range);
    if (c != NULL) {
        return c;
    }
    if (p->cursors.count == CURSORS_MAX) {
        close_cursors(p);
    }

    struct kl_iter_options options = {.cf = KL_CF_ROW, .prefix = range, .snap = p->snap};
    c = kl_xcalloc(1, sizeof(*c));
    c->rows = kl_iter_new(p->engine->options.store, &options);
    if (kl__may_have_segments(p->engine, p->table)) {
        options.cf = KL_CF_SEG;
        c->segments = kl_iter_new(p->engine->options.store, &options);
    }
    kl_map_put(&p->cursors, range, c);
    return c;
}

static bool is_within(struct kl_iter *it, struct kl_slice partition) {
    return kl_iter_valid(it) && kl_slice_starts_with(kl_iter_key(it), partition);
}

/* Copies a partition's rows to p->result. Returns false if they do not fit, or if one is corrupt, which the caller's
 * scan then reports. */
static bool copy_rows(struct kl__prefetcher *p, struct kl_iter *it, struct kl_slice partition) {
    struct kl__prefetched *result = &p->result;
    size_t n_keys = 0;
    result->n = result->bytes = 0;
    result->newest_seq = 0;
    for (kl_iter_advance(it, partition); is_within(it, partition); kl_iter_next(it)) {
        const struct kl_slice bytes = kl_iter_value(it);
        const int64_t seq = kl_key_row_seq(kl_iter_key(it));
        struct kl_row_head head;
        if (++n_keys > KL_LEN(result->rows) || bytes.len > ROWS_BYTES - result->bytes ||
            kl_row_head(bytes, seq, &head) != KL_OK) {
            return false;
        }
        result->newest_seq = seq;
        if (!head.tombstone) {
            const char *copy = memcpy(p->bytes + result->bytes, bytes.ptr, bytes.len);
            result->rows[result->n++] = (struct kl__prefetched_row){seq, kl_slice(copy, bytes.len)};
            result->bytes += bytes.len;
        }
    }
    return true;
}

enum kl_rc kl__prefetch(
    struct kl__prefetcher *p, const struct kl_scope *scope, const struct kl__prefetched **ret, struct kl_err *err) {
    *ret = NULL;
    if (scope->kind != KL_SCOPE_USER || scope->user.len == 0) {
        return KL_OK;
    }
    struct cursor *c = cursor_for(p, scope);
    if (memcmp(scope->user.ptr, c->last_user, scope->user.len) <= 0) {
        return KL_OK;
    }
    memcpy(c->last_user, scope->user.ptr, scope->user.len);

    struct kl_key partition;
    kl_key_partition(&partition, scope, p->table);
    if (c->segments != NULL) {
        kl_iter_advance(c->segments, kl_key_view(&partition));
        KL_TRY(kl_iter_status(c->segments, err));
        if (is_within(c->segments, kl_key_view(&partition))) {
            return KL_OK;
        }
    }
    const bool is_complete = copy_rows(p, c->rows, kl_key_view(&partition));
    KL_TRY(kl_iter_status(c->rows, err));
    *ret = is_complete ? &p->result : NULL;
    return KL_OK;
}
