/* System tables whose rows are spread over the Raft groups of a sharded cluster. */
#ifndef KL_SYSTEM_GATHER_H
#define KL_SYSTEM_GATHER_H

#include "system/system_internal.h"

/* Returns true if a scan of the table contacts other groups, and therefore blocks. */
bool kl__system_is_gathered(const struct kl_engine *e, const struct kl_table *t);
/* Appends the rows of all groups to `r`. If one is unavailable, a diagnostic table omits its rows, and any other
 * table fails. */
enum kl_rc kl__sys_gather(struct kl__sys *r, const struct kl_table *t, struct kl_err *err);
/* Warns the client that the table omits the rows of an unavailable group. */
void kl__sys_warn_partial(struct kl__sys *r, const struct kl_table *t, unsigned group);
extern const struct kl_peer_source kl__gather_service;

/* Opens a source over the rows that this group has (system.c). */
enum kl_rc kl__sys_open_local(struct kl__sys *r, const struct kl__system_reader *reader, const struct kl_scan *scan,
    struct kl_source **ret, struct kl_err *err);
/* Encodes values for another node (remote.c). */
void kl__sys_encode_values(const struct kl_val *vals, size_t n, struct kl_buf *out);
/* Decodes one such value, which borrows from the input. */
struct kl_val kl__sys_decode_value(struct kl_reader *in, const struct kl_column *c);

#endif
