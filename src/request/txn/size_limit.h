/* The limit on the bytes that one transaction writes. Runs on the thread of the transaction's statements. */
#ifndef KL_REQUEST_TXN_SIZE_LIMIT_H
#define KL_REQUEST_TXN_SIZE_LIMIT_H

#include "request/txn/stages.h"

#define KL__TXN_BYTES_MAX ((size_t)100 << 20)

/* Sets the error for a transaction that exceeds the limit, and returns KL_E_TOO_LARGE. */
enum kl_rc kl__txn_fail_too_large(const struct kl__txn *x, struct kl_err *err);
/* Returns that error if the plan is a migration's UPDATE of a whole SHARED table whose rows exceed the limit. Reading
 * them takes a fraction of the time for which the UPDATE would block the table's writers before it failed. */
enum kl_rc kl__txn_check_backfill_size(const struct kl__txn *x, const struct kl_plan *p, struct kl_err *err);

#endif
