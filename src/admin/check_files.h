/* The part of the integrity check that a recovery runs. */
#ifndef KL_ADMIN_CHECK_FILES_H
#define KL_ADMIN_CHECK_FILES_H

#include "admin/check.h"

/* Reports the archived and uploaded files that the store references, but that do not exist. Reads no file. Fails if a
 * storage is unavailable. No server may have the directory open. */
enum kl_rc kl_check_files_exist(const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err);
/* Does the same, and then deletes the segments and uploads in the data directory that nothing references. Deletes
 * nothing if a file is missing, because the output of a lost compaction may be the only copy of that file's rows. */
enum kl_rc kl_check_delete_orphans(
    const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err);

#endif
