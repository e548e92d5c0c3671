/* Responses that are too large for one message. The handler keeps the bytes, and the caller fetches them in pages. They
 * are a copy of state in memory, which cannot be read again consistently, unlike the keys of pull.c.
 *
 *     first page      id u64 | total size u64 | bytes
 *     groups/page     id u64 | offset u64  ->  bytes */
#ifndef KL_CLUSTER_SHARDING_PAGES_H
#define KL_CLUSTER_SHARDING_PAGES_H

#include "cluster/sharding/internal.h"

#define KL__PAGED_BYTES_MAX (SIZE_MAX / 2) /* the receiver derives a limit from stream.max_memory_bytes */

/* Ends a handler's response with the first page of *bytes. Takes ownership of *bytes, and leaves it empty. */
void kl__pages_send(struct kl__sharding_call *call, struct kl_buf *bytes);
/* Reads a first page from the rest of `response`, fetches the others from `group`, and replaces *ret with all bytes.
 * Returns KL_E_NOT_FOUND if the sender no longer has them. Blocks. */
enum kl_rc kl__pages_receive(
    struct kl_engine *e, uint16_t group, struct kl_reader *response, struct kl_buf *ret, struct kl_err *err);
/* Frees the responses that their receivers have abandoned, or all of them if the engine is stopping. */
void kl__pages_sweep(struct kl_engine *e);
kl__sharding_handler kl__serve_page;

#endif
