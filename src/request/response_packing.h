/* Shortens the JSON text of a response for its idempotency record. Any thread.
 *
 * Most of a small response is the syntax of its columns' descriptions. Each phrase of a fixed list is therefore
 * replaced with one control character. The result does not depend on the catalog, so a later ALTER TABLE cannot change
 * it, and text without control characters is its own packed form. */
#ifndef KL_REQUEST_RESPONSE_PACKING_H
#define KL_REQUEST_RESPONSE_PACKING_H

#include "base/buf.h"

/* Appends the packed form of `text`, which may contain any bytes. */
void kl__response_pack(struct kl_slice text, struct kl_buf *out);
/* Appends the text from which `packed` was created. Accepts any bytes. */
void kl__response_unpack(struct kl_slice packed, struct kl_buf *out);

#endif
