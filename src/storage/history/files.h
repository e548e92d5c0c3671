/* Retention of the files that earlier row versions reference. A file is kept for as long as such a version is in the
 * history. A hold records this:
 *
 *   hold   scope | KL_HISTORY_ID u32 | table u32 | 0 i64 | file id i64   -> _seq i64 be of the newest entry whose old
 *                                                                        row references the file
 *
 * A hold is effective only while that entry still contains the old row. The hold is deleted with its file. */
#ifndef KL_STORAGE_HISTORY_FILES_H
#define KL_STORAGE_HISTORY_FILES_H

#include "storage/scan/policy_state.h"

/* Returns true if a row version in the history references the file, and also after an error, so that the file is kept.
 * Runs on the shard's writer thread. */
bool kl__history_holds_file(
    struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Adds to the batch the deletion of the record that retains a file for the history (its hold). Call when the file is
 * deleted. */
void kl__history_forget_file(struct kl_batch *b, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Returns KL_OK if a row version in the history of the scan's partition references the file, and the newest such
 * version passes the scan's policy filter. Otherwise returns KL_E_NOT_FOUND, or a read error. */
enum kl_rc kl__history_check_file_visible(
    struct kl_engine *e, const struct kl_scan *scan, int64_t id, struct kl_err *err);

#endif
