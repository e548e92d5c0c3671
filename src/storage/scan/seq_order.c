/* Reads the entries of an unordered path in _seq order (deterministic.h), on the thread that reads the scan. */
#include "storage/scan/deterministic.h"

#include <stdlib.h>

#define CHECK_EVERY 4096 /* number of entries between checks of the deadline and of the memory budget */

static int64_t flip(const struct kl__seq_order *o, int64_t value) { return o->backward ? INT64_MAX - value : value; }

/* Reads all entries, and collects as many of the smallest keys above o->last as the memory budget allows. */
static enum kl_rc collect_keys(struct kl__seq_order *o, struct kl_err *err) {
    struct kl__path_entries *x = o->entries;
    int64_t upto = INT64_MAX;
    enum kl_rc rc;
    KL_ASSERT(x->path->n_merged == 0);
    x->at = o->n = o->at = 0;

    for (uint64_t n_read = 1; (rc = kl__path_entries_next(x, err)) == KL_OK; n_read++) {
        int64_t key = flip(o, x->last.seq);
        if (n_read > kl__limits(x->scan->thread)->max_listed) {
            return KL_E_NEEDS_POOL;
        }
        if (n_read % CHECK_EVERY == 0 && x->scan->until != NULL) {
            KL_TRY(kl_deadline_check(x->scan->until, err));
        }
        if (key <= o->last || key > upto) {
            continue;
        }

        KL_GROW(o->keys, o->cap, o->n + 1);
        o->keys[o->n++] = key;
        if (o->n % CHECK_EVERY == 0 && !kl__path_entries_charge(x, o->n * sizeof(key))) {
            /* Leave the larger half to a later pass. */
            qsort(o->keys, o->n, sizeof(key), kl__compare_seqs);
            o->n /= 2;
            upto = o->keys[o->n - 1];
        }
    }
    if (rc != KL_E_END) {
        return rc;
    }

    if (o->n > 1) {
        qsort(o->keys, o->n, sizeof(*o->keys), kl__compare_seqs);
    }
    o->is_complete = upto == INT64_MAX;
    return KL_OK;
}

enum kl_rc kl__seq_order_next(struct kl__seq_order *o, int64_t *ret, struct kl_err *err) {
    if (o->at == o->n && !o->is_complete) {
        KL_TRY(collect_keys(o, err));
    }
    if (o->at == o->n) {
        return KL_E_END;
    }

    o->last = o->keys[o->at];
    while (o->at < o->n && o->keys[o->at] == o->last) { /* a union of indexes can find a row twice */
        o->at++;
    }
    *ret = flip(o, o->last);
    return KL_OK;
}
