/* The record that stores the format version of a cluster (base/format.h). Its encoding must never change, because every
 * version of the server has to read it.
 *
 *   format, key KL_META_FORMAT:   u16 le
 *
 * The first leader writes the record, and CLUSTER UPGRADE raises the version. A standalone server has the record
 * only if its data had to be migrated: it holds the former version until the commit of that migration. */
#ifndef KL_COMMIT_FORMAT_RECORD_H
#define KL_COMMIT_FORMAT_RECORD_H

#include "base/format.h"
#include "commit/commit.h"

/* Adds a write of the format record to the batch. */
void kl_format_put(struct kl_batch *b, unsigned format);
/* Decodes a format record. Returns KL_E_UNSUPPORTED if the format is not supported, and KL_E_CORRUPT if
 * the record is malformed. */
enum kl_rc kl_format_decode(struct kl_slice record, unsigned *ret, struct kl_err *err);
/* Reads and decodes the store's format record. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl_format_get(struct kl_kv *s, unsigned *ret, struct kl_err *err);
/* Selects the format that this process writes: the stored one in a cluster, and the newest one otherwise. Call it at
 * startup, before reading anything else. */
enum kl_rc kl_format_load(struct kl_kv *s, bool clustered, struct kl_err *err);

#endif
