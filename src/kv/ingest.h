/* Large commits (bulk.c) of keys that a background job derives from a snapshot, such as the entries of a new index.
 *
 * Other commits may change those keys while the files are being written. The job therefore watches the commits, and
 * amends its own so that their changes are not overwritten. */
#ifndef KL_KV_INGEST_H
#define KL_KV_INGEST_H

#include "kv/kv.h"

/* Returns false if the store cannot ingest files, or if compactions must catch up first. */
bool kl_kv_can_ingest(struct kl_kv *s, enum kl_cf cf);

/* A sequence of distinct keys in ascending order. */
struct kl_sorted_keys {
    enum kl_cf cf;
    size_t bytes; /* approximate size of the keys and values */
    /* Returns false at the end. The results must stay valid until the next call. */
    bool (*next)(void *ctx, struct kl_slice *ret_key, struct kl_slice *ret_value);
    void *ctx;
};
/* Prepares a large commit that puts the keys, like kl_bulk_new. It can be committed only after kl_bulk_amend. */
enum kl_rc kl_bulk_from_sorted(
    struct kl_kv *s, const struct kl_sorted_keys *keys, struct kl_bulk **ret, struct kl_err *err);
/* Completes such a commit with a few puts and deletions, possibly none, which take effect after its keys. */
enum kl_rc kl_bulk_amend(struct kl_bulk *b, const struct kl_batch *amendments, struct kl_err *err);
/* Returns true if committing the batch ingests keys of the column family that kl_batch_op does not list. The keys of
 * kl_bulk_from_sorted do not count. */
bool kl_batch_has_unlisted_keys(const struct kl_batch *b, enum kl_cf cf);

struct kl_commit_watch {
    /* Receives each batch on the committing thread, before its commit returns. Must not block or use the store. */
    void (*committed)(struct kl_commit_watch *w, const struct kl_batch *b);
    struct kl_commit_watch *next; /* owned by the store */
};
/* Starts to report commits. Each commit is either reported, or visible when this function returns, or both. */
void kl_commit_watch_start(struct kl_kv *s, struct kl_commit_watch *w);
/* Stops the reports, and waits for one that is in progress. */
void kl_commit_watch_stop(struct kl_kv *s, struct kl_commit_watch *w);

#endif
