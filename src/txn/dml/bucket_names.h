/* Validates the ids in storage.buckets, which both SQL and the Storage API write. Runs on the writer thread. */
#ifndef KL_TXN_DML_BUCKET_NAMES_H
#define KL_TXN_DML_BUCKET_NAMES_H

#include "txn/dml/dml.h"

/* Fails if a row gets a new primary key in storage.buckets that URLs could not distinguish from a route. Accepts the
 * rows of other tables, and restored rows. */
enum kl_rc kl__dml_check_bucket_id(const struct kl__dml *d, const struct kl_val *vals);

#endif
