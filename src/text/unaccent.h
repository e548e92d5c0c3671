/* Removes diacritics from strings, with the results of PostgreSQL's extension unaccent. Any thread. */
#ifndef KL_TEXT_UNACCENT_H
#define KL_TEXT_UNACCENT_H

#include "base/buf.h"

/* Appends a string without its diacritics. Charges the thread's CPU budget, and marks `out` as failed if that stops. */
void kl_text_unaccent(struct kl_slice text, struct kl_buf *out);

#endif
