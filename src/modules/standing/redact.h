/* Removes erased SHARED rows from the stored results of standing queries. Both functions block. */
#ifndef KL_MODULES_STANDING_REDACT_H
#define KL_MODULES_STANDING_REDACT_H

#include "catalog/redaction.h"

struct kl_engine;

/* Waits until the earlier commits to SHARED tables have been matched, so that their messages are in the topics.
 * Returns KL_E_TIMEOUT after a minute. */
enum kl_rc kl__standing_await_shared(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err);
/* Passes the entries that commits do not maintain to the redactor, and reduces those that it selects to their keys.
 * These are the entries of queries that are broken or need a backfill. Removes the entries of dropped queries. */
enum kl_rc kl__standing_redact(struct kl_engine *e, struct kl_redactor *redactor, struct kl_err *err);

#endif
