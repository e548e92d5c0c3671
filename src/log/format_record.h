/* The record of a cluster's format (base/format.h). Its form never changes: every program has to read it.
 *
 *   format, key KL_META_FORMAT:   u16 le
 *
 * The first leader writes it, CLUSTER UPGRADE raises it. A single server has none. */
#ifndef KL_LOG_FORMAT_RECORD_H
#define KL_LOG_FORMAT_RECORD_H

#include "base/format.h"
#include "log/log.h"

void kl_format_put(struct kl_batch *b, unsigned format);
/* KL_E_UNSUPPORTED: this program does not know that format. KL_E_CORRUPT. */
enum kl_rc kl_format_decode(struct kl_slice record, unsigned *ret, struct kl_err *err);
/* The same of the store's record. KL_E_NOT_FOUND: it has none. */
enum kl_rc kl_format_get(struct kl_store *s, unsigned *ret, struct kl_err *err);
/* At a start, before anything else is read: puts the store's format in use. */
enum kl_rc kl_format_load(struct kl_store *s, bool clustered, struct kl_err *err);

#endif
