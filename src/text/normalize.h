/* Unicode normalization. Any thread. */
#ifndef KL_TEXT_NORMALIZE_H
#define KL_TEXT_NORMALIZE_H

#include "base/base.h"

struct kl_text_form {
    bool is_composed;   /* NFC or NFKC */
    bool is_compatible; /* NFKC or NFKD */
};
/* Appends a string in a normalization form. Characters that Unicode 14 lacks remain unchanged. Charges the thread's
 * budget, and sets out->failed if that or the memory is exhausted. */
void kl_text_normalize(struct kl_slice text, struct kl_text_form form, struct kl_buf *out);

#endif
