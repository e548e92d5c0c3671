/* Maintains the per-user index of the changes in the shared scope. history.h describes the keys.
 *
 * A new record is indexed in the commit that writes it. Older records, which were restored
 * from a backup, are backfilled from the newest to the oldest, and each step lowers the id from which the
 * index is complete. The steps read the records on the writer thread, so they cannot reintroduce a name that an erasure
 * has removed. */
#include "storage/history/internal.h"
#include "storage/scan/user_records.h"

#define RECORDS_AT_ONCE 500

static void put_keys(struct kl_batch *b, const struct kl__change_record *c) {
    struct kl_key key;
    if (c->user.len > 0) {
        kl__by_user_key(&key, c->user, c->id);
        kl_batch_put(b, KL_CF_DEAD, kl_key_view(&key), KL_SLICE_NONE);
    }
    if (c->actor.len > 0 && !kl_slice_eq(c->actor, c->user)) {
        kl__by_user_key(&key, c->actor, c->id);
        kl_batch_put(b, KL_CF_DEAD, kl_key_view(&key), KL_SLICE_NONE);
    }
}

static void put_indexed_from(struct kl_batch *b, int64_t id) {
    uint64_t be = __builtin_bswap64((uint64_t)id);
    struct kl_key key;
    kl__indexed_key(&key);
    kl_batch_put(b, KL_CF_DEAD, kl_key_view(&key), kl_slice(&be, sizeof(be)));
}

static enum kl_rc decode_indexed_from(struct kl_slice value, int64_t *ret_id, struct kl_err *err) {
    *ret_id = value.len == sizeof(*ret_id) ? kl_key_row_seq(value) : 0;
    return *ret_id > 0 ? KL_OK : kl_fail(err, KL_E_CORRUPT, "the index of changes by user is corrupt");
}

void kl__by_user_add(struct kl__writer *w, struct kl_batch *b, const struct kl__change_record *c) {
    struct kl_key key;
    struct kl_err ignored = {0};
    put_keys(b, c);
    kl__indexed_key(&key);
    if (kl_batch_get(b, KL_CF_DEAD, kl_key_view(&key), &w->value, &ignored) == KL_E_NOT_FOUND) {
        put_indexed_from(b, c->id);
    }
}

enum kl_rc kl__indexed_from(struct kl_engine *e, struct kl_snapshot *snap, int64_t *ret_id, struct kl_err *err) {
    struct kl_key key;
    struct kl_pinned stored;
    kl__indexed_key(&key);
    enum kl_rc rc = kl_kv_get(e->options.store, snap, KL_CF_DEAD, kl_key_view(&key), &stored, err);
    if (rc != KL_OK) {
        *ret_id = INT64_MAX;
        return kl_ignore_missing(rc);
    }
    rc = decode_indexed_from(stored.value, ret_id, err);
    kl_pinned_release(&stored);
    return rc;
}

/* ---- backfilling older records ---- */

/* Adds to `keys` the index keys of the newest records below *from, and lowers *from to the id of the oldest of them. */
static enum kl_rc collect_keys(struct kl_batch *b, int64_t *from, struct kl_batch *keys, struct kl_err *err) {
    struct kl_key prefix, end;
    enum kl_rc rc = KL_OK;
    kl_key_partition(&prefix, &KL__SHARED_SCOPE, KL_CHANGES_ID);
    kl__record_key(&end, &KL__SHARED_SCOPE, *from);
    struct kl_iter *it = kl_batch_iter(b, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix)});
    kl__iter_before(it, kl_key_view(&end));
    for (size_t n = 0; rc == KL_OK && n < RECORDS_AT_ONCE && kl_iter_valid(it); kl_iter_prev(it)) {
        struct kl__change_record c;
        if (!kl__is_record_key(kl_iter_key(it), &KL__SHARED_SCOPE)) {
            continue;
        }
        rc = kl__record_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), NULL, &c, err);
        if (rc == KL_OK) {
            put_keys(keys, &c);
            *from = c.id;
            n++;
        }
    }
    return kl_iter_end(it, rc, err);
}

/* Indexes the next batch of older records on the writer thread. Returns KL_E_END if there are none. */
static enum kl_rc apply_backfill(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_key key;
    int64_t before = INT64_MAX;
    kl__indexed_key(&key);
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, kl_key_view(&key), &w->value, &c->err);
    if (rc == KL_OK) {
        rc = decode_indexed_from(kl_buf_view(&w->value), &before, &c->err);
    }
    KL_TRY(kl_ignore_missing(rc));

    kl_auto_batch *keys = kl_batch_new(w->engine->options.store); /* a batch cannot be written while it is iterated */
    int64_t from = before;
    KL_TRY(collect_keys(s->batch, &from, keys, &c->err));
    if (from < before) {
        kl_batch_append(s->batch, keys, NULL);
        put_indexed_from(s->batch, from);
    }
    return from == before ? KL_E_END : KL_OK;
}

enum kl_rc kl__by_user_backfill(struct kl_engine *e, struct kl_err *err) {
    struct kl__history_reader h = {.engine = e, .scope = KL__SHARED_SCOPE};
    int64_t from, oldest = 0;
    KL_TRY(kl__indexed_from(e, NULL, &from, err));
    enum kl_rc rc = kl__record_from(&h, 1, &oldest, err);
    kl__history_reader_deinit(&h);
    while (rc == KL_OK && oldest < from && !e->stopping) {
        struct kl__awaited step;
        kl__awaited_init(&step, e, KL_SHARD_SHARED, apply_backfill);
        rc = kl__awaited_end(&step, kl__cmd_post(&step.cmd), err);
    }
    return rc == KL_E_END ? KL_OK : kl_ignore_missing(rc);
}
