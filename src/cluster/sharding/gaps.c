/* Records the *gaps* in the history of group 0: the times between the last feed entry of one leader and the start of
 * the next leader's term. No entry has a _seq in a gap. If a group's last entry has one, group 0 has therefore lost
 * that entry and has then continued. Unlike the hashes of the feed, gaps are global data, so they outlast group 0.
 *
 *     KL_META_COUNTER u8 | 2 u8 | _seq at the end of the gap u64 be   ->  _seq at its start u64 */
#include "cluster/sharding/internal.h"
#include "kv/key.h"

#define GAPS_MAX 1024 /* only the newest gaps are retained */

static const char gap_prefix[] = {KL_META_COUNTER, 2};

static struct kl_iter *iterate_gaps(struct kl_engine *e) {
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = kl_slice(gap_prefix, sizeof(gap_prefix))};
    return kl_iter_new(e->options.store, &options);
}

/* Adds the gap before the current term to the batch, and the deletion of the oldest one if there are too many. */
static enum kl_rc put_gap(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    int64_t start_seq = e->sharding->layer->gap_seq;
    if (start_seq == 0) { /* another thread has recorded it */
        return KL_OK;
    }
    char bytes[2 * sizeof(start_seq)];
    struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
    struct kl_key key = {0};
    kl_key_append(&key, kl_slice(gap_prefix, sizeof(gap_prefix)));
    kl_key_append_be64(&key, (uint64_t)e->first_id);
    kl_buf_le64(&value, (uint64_t)start_seq);
    kl_batch_put(b, KL_CF_META, kl_key_view(&key), kl_buf_view(&value));

    size_t n = 0;
    struct kl_iter *it = iterate_gaps(e);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    kl_iter_seek_first(it);
    if (n >= GAPS_MAX && kl_iter_valid(it)) {
        kl_batch_del(b, KL_CF_META, kl_iter_key(it));
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl__gap_record(struct kl_engine *e, struct kl_err *err) {
    /* The record waits for another entry of this term, so that an earlier copy does not diverge just by starting. */
    int64_t start_seq = e->sharding->layer->gap_seq;
    if (start_seq == 0 || e->sharding->feed_seq <= e->first_id || !kl__has_other_groups(e)) {
        return KL_OK;
    }
    KL_TRY(kl__sharding_change(e, put_gap, NULL, err));
    atomic_compare_exchange_strong(&e->sharding->layer->gap_seq, &start_seq, 0);
    return KL_OK;
}

enum kl_rc kl__gaps_contain(struct kl_engine *e, int64_t seq, bool *ret, struct kl_err *err) {
    struct kl_iter *it = iterate_gaps(e);
    *ret = false;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_reader start, end;
        kl_reader_init(&start, kl_iter_value(it));
        kl_reader_init(&end, kl_slice_from(kl_iter_key(it), sizeof(gap_prefix)));
        *ret |= (int64_t)kl_read_le64(&start) < seq && seq < (int64_t)kl_read_be64(&end);
    }
    return kl_iter_end(it, KL_OK, err);
}
