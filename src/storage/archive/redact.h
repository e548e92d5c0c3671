/* Removes erased versions of SHARED rows from the hot store and from archived files. */
#ifndef KL_STORAGE_ARCHIVE_REDACT_H
#define KL_STORAGE_ARCHIVE_REDACT_H

#include "catalog/redaction.h"

struct kl_engine;

/* Passes the tombstones and the dead archived versions of a SHARED table to the redactor, and removes those that it
 * selects. Sets *ret_has_files if an archived file has one, and rewrites such files only if `may_rewrite` is true. The
 * old files become garbage. Does nothing if the table was dropped. Runs on a job's thread. */
enum kl_rc kl__archive_redact(struct kl_engine *e, uint32_t table, struct kl_redactor *redactor, bool may_rewrite,
    bool *ret_has_files, struct kl_err *err);

#endif
