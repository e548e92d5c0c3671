/* Limits the work that a statement may do on a writer thread. */
#ifndef KL_TXN_DML_WORK_LIMIT_H
#define KL_TXN_DML_WORK_LIMIT_H

#include "txn/dml/dml.h"

/* Returns KL_E_NEEDS_POOL if this many rows or bytes would block the writer thread for too long, so that the statement
 * must use optimistic execution instead. STREAM tables have no such limit. */
enum kl_rc kl__dml_check_work_limit(const struct kl__writer *w, const struct kl_table *t, size_t rows, size_t bytes);

#endif
