/* Files that earlier versions of rows name. They stay for as long as those versions do.
 *
 *   hold   scope | KL_PAST_ID u32 | table u32 | 0 i64 | file id i64   -> _seq i64 be of the newest entry whose row
 *                                                                        before names the file
 *
 * A hold counts while that entry has the row. It goes with its file. */
#ifndef KL_ENGINE_HISTORY_FILES_H
#define KL_ENGINE_HISTORY_FILES_H

#include "engine/scan/guard.h"

/* On the shard's writer: whether an earlier version names the file; yes after an error. */
bool kl__history_holds_file(
    struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table, int64_t id);
void kl__history_forget_file(struct kl_batch *b, const struct kl_scope *scope, uint32_t table, int64_t id);
/* The same in the partition of a scan, whose guard the newest such version has to pass. KL_E_NOT_FOUND. */
enum kl_rc kl__history_shows_file(struct kl_engine *e, const struct kl_scan *scan, int64_t id, struct kl_err *err);

#endif
