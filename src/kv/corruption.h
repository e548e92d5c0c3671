/* Corruption of the store's files. The functions can be called from any thread. */
#ifndef KL_KV_CORRUPTION_H
#define KL_KV_CORRUPTION_H

#include "kv/kv.h"

struct kl_kv_corruption {
    int64_t since_us;
    char error[400];
};
/* Returns the first corruption that has been found, or NULL. The result is valid until the store is closed. Never
 * blocks. */
const struct kl_kv_corruption *kl_kv_corruption(const struct kl_kv *s);
/* Verifies one table file of the store, and records any corruption. Succeeds if the store no longer has that file.
 * Blocks. */
enum kl_rc kl_kv_verify_file(struct kl_kv *s, const char *name, struct kl_err *err);
/* Verifies that the checkpoint of another store at `path` opens with the master key, if any, and that all of its table
 * files are intact. Blocks until then, or until *cancelled is set. */
enum kl_rc kl_kv_verify_checkpoint(
    const char *path, const struct kl_master_key *master, const _Atomic bool *cancelled, struct kl_err *err);

#endif
