/* Accepts the loss of the end of the newest write-ahead log, which otherwise prevents the store from opening. */
#ifndef KL_KV_LOG_LOSS_H
#define KL_KV_LOG_LOSS_H

#include "base/base.h"

/* Gets the number of synced bytes that the newest log of the closed store in `dir` has lost, which may be 0. Returns
 * KL_E_CORRUPT if the store has another loss, or if the rest would not be an earlier state of it. Changes nothing.
 * Blocks. */
enum kl_rc kl_kv_measure_log_loss(const char *dir, uint64_t *ret_bytes, struct kl_err *err);
/* Lets the store open without those bytes. Fails in the same cases, and can be repeated after a crash. Blocks. */
enum kl_rc kl_kv_accept_log_loss(const char *dir, struct kl_err *err);

/* A file in the data directory that exists while storages may have files that only the lost commits referenced. */
#define KL_LOST_COMMITS_FILE "lost-commits"

#endif
