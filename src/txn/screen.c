/* Rules out conflicts without reading the rows that other transactions have written.
 *
 * For a transaction that depends on individual rows, each conflict of validate.c involves a key that it knows:
 *
 *   conflict                               the other commit puts or deletes
 *   a replaced or locked row has changed   the key of that row version, even if the version is archived
 *   a duplicate key or unique value        the entry that the transaction has written
 *   a parent row has been removed          the entry that the foreign key check has found
 *
 * The work is thus proportional to the transaction's own size, and not to the activity of others. Any other dependency
 * is safe only if nothing in the partition has changed. */
#include "txn/internal.h"

/* Each statement looks up all keys again, so it is cheaper for a larger transaction to read the new rows. */
#define KEYS_MAX 256

static bool has_any_key(const struct kl_recent *recent, enum kl_cf cf, const struct kl_map *keys) {
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(keys, &it)) != NULL;) {
        if (kl_recent_has_key(recent, cf, kl_slice(e->key, e->key_len))) {
            return true;
        }
    }
    return false;
}

static bool has_locked_row(
    const struct kl__workspace *ws, const struct kl__txn_partition *p, const struct kl_recent *recent) {
    for (size_t i = 0; p->locked && i < ws->n_locked_rows; i++) {
        struct kl_key key;
        kl_key_row(&key, &p->scope, p->table->id, ws->locked_rows[i].seq);
        if (ws->locked_rows[i].partition == p && kl_recent_has_key(recent, KL_CF_ROW, kl_key_view(&key))) {
            return true;
        }
    }
    return false;
}

/* Returns true if a few keys cover all that the transaction depends on in the partition. */
static bool depends_on_keys(
    const struct kl__workspace *ws, const struct kl__txn_partition *p, const struct kl_batch *own) {
    if (p->read || p->is_read_by_policy || p->policy_reads != NULL || p->filters != NULL || p->ranges != NULL ||
        p->is_key_shared) {
        return false;
    }
    if (ws->own != NULL) {
        return false; /* other transactions write no entries for the indexes that this one creates */
    }
    if (kl_batch_count(own) + ws->n_locked_rows + ws->n_parents > KEYS_MAX) {
        return false;
    }
    /* Any new row could be a child of a parent that the transaction has removed. */
    return !p->related || p->table->n_foreign_keys == 0 || !kl_batch_frees_keys(own);
}

bool kl__txn_may_conflict(
    struct kl__workspace *ws, const struct kl__txn_partition *p, const struct kl_recent *recent, struct kl__screen *s) {
    const struct kl_batch *own = kl__writer_shard(&ws->writer, p->scope.shard)->batch;
    if (depends_on_keys(ws, p, own)) {
        if (s->checked != own) {
            *s = (struct kl__screen){own, kl_recent_overlaps(recent, own)};
        }
        if (!s->overlaps && !has_locked_row(ws, p, recent) && !has_any_key(recent, KL_CF_PK, &p->needed_keys) &&
            !has_any_key(recent, KL_CF_IDX, &p->needed_unique)) {
            return false;
        }
    }

    struct kl_key prefix;
    kl_key_partition(&prefix, &p->scope, p->table->id);
    return kl_recent_has_partition(recent, kl_key_view(&prefix));
}
