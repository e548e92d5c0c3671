/* Adds the entries of an index build to the store as sorted table files.
 *
 * A run is the entries that a walk has collected for one commit. The build's thread sorts them and writes the files.
 * The shard's writer then checks only the *suspects*: entries whose keys were changed since the walk's snapshot, and
 * unique entries whose keys belong to another row. That is sufficient, because removing a row always deletes its key,
 * even if the key does not exist yet, unless the key belongs to another row (txn/dml/index_entries.c). */
#ifndef KL_DDL_INDEX_RUN_H
#define KL_DDL_INDEX_RUN_H

#include "kv/kv.h"

/* An item of the walk, which exists only in memory: this header, followed by the entry's key. */
struct __attribute__((packed)) kl__built_entry {
    uint64_t seq_be; /* the row's _seq in big-endian order, which is the value of a unique entry */
    uint16_t key_len;
    bool is_unique : 1, is_archived : 1;
    bool is_suspect : 1;
    char key[];
};
/* Returns the key, which points into the item. */
static inline struct kl_slice kl__built_key(const struct kl__built_entry *en) { return kl_slice(en->key, en->key_len); }
/* Returns the item after `en`, or the first one if `en` is NULL. Returns NULL at the end. */
static inline struct kl__built_entry *kl__built_next(const struct kl_buf *items, struct kl__built_entry *en) {
    size_t at = en != NULL ? (size_t)(en->key - items->data) + en->key_len : 0;
    return at < items->len ? (struct kl__built_entry *)(items->data + at) : NULL;
}

/* The runs of one step of the walk, one at a time. */
struct kl__index_run;
/* Starts to track the changes of an index. Call it before the step takes its snapshot. */
struct kl__index_run *kl__index_run_new(struct kl_kv *store, uint32_t index);
/* Frees the run and deletes its files. Accepts NULL. */
void kl__index_run_free(struct kl__index_run *run);
/* Replaces the run with the items, which it borrows, and writes its files. Returns KL_E_EXISTS, without a message, if
 * two items have the same key. Returns KL_E_CONFLICT if the index has changed too much, or in unknown keys. */
enum kl_rc kl__index_run_prepare(struct kl__index_run *run, const struct kl_buf *items, struct kl_err *err);
/* Returns KL_OK if the entry may be stored, and KL_E_NOT_FOUND if its row no longer exists. */
typedef enum kl_rc kl__check_entry(void *ctx, const struct kl__built_entry *en, struct kl_err *err);
/* Checks the suspects, and adds the run to the shard's batch, which must be committed before any other command uses it.
 * Runs on the shard's writer thread. Can return KL_E_CONFLICT like kl__index_run_prepare. */
enum kl_rc kl__index_run_apply(
    struct kl__index_run *run, struct kl_batch *batch, kl__check_entry *check, void *ctx, struct kl_err *err);

#endif
