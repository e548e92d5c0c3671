/* Incremental, in-place decoder for Transfer-Encoding: chunked (RFC 9112, 7.1). */
#include "net/parts/parts.h"

#define SIZE_DIGITS 12      /* allows chunk sizes up to 256 TiB */
#define LINE_BYTES_MAX 4096 /* maximum length of a chunk extension or a trailer line */

/* Processes one byte of the framing around the chunk data. Returns false if the byte is not valid in the current
 * state. */
static bool parse_framing(struct kl_chunked *d, char c) {
    int digit = kl_hex_value(c);
    switch (d->state) {
    case KL_CHUNKED_SIZE:
        if (digit >= 0) {
            d->left = d->left << 4 | (unsigned)digit;
            return ++d->n <= SIZE_DIGITS;
        }
        d->state = c == '\r' ? KL_CHUNKED_SIZE_LF : KL_CHUNKED_EXTENSION;
        return d->n > 0 && (c == '\r' || c == ';' || c == ' ' || c == '\t');
    case KL_CHUNKED_EXTENSION:
        d->state = c == '\r' ? KL_CHUNKED_SIZE_LF : d->state;
        return c != '\n' && ++d->n <= LINE_BYTES_MAX;
    case KL_CHUNKED_SIZE_LF:
        d->state = d->left > 0 ? KL_CHUNKED_DATA : KL_CHUNKED_TRAILER;
        d->n = 0;
        return c == '\n';
    case KL_CHUNKED_DATA_CR:
        d->state = KL_CHUNKED_DATA_LF;
        return c == '\r';
    case KL_CHUNKED_DATA_LF:
        d->state = KL_CHUNKED_SIZE;
        d->n = 0;
        return c == '\n';
    case KL_CHUNKED_TRAILER: /* d->n counts the bytes of the line; trailer fields are ignored */
        if (c == '\r') {
            d->state = d->n == 0 ? KL_CHUNKED_END_LF : KL_CHUNKED_TRAILER_LF;
        }
        return c != '\n' && ++d->n <= LINE_BYTES_MAX;
    case KL_CHUNKED_TRAILER_LF:
        d->state = KL_CHUNKED_TRAILER;
        d->n = 0;
        return c == '\n';
    case KL_CHUNKED_END_LF:
        d->state = KL_CHUNKED_ENDED;
        return c == '\n';
    default:
        return false;
    }
}

bool kl_chunked_decode(struct kl_chunked *d, char *bytes, size_t len, size_t *ret_taken, size_t *ret_len) {
    size_t at = 0, to = 0;
    while (at < len && d->state != KL_CHUNKED_ENDED) {
        if (d->state != KL_CHUNKED_DATA) {
            if (!parse_framing(d, bytes[at++])) {
                return false;
            }
            continue;
        }
        size_t n = (size_t)KL_MIN(d->left, (uint64_t)(len - at));
        memmove(bytes + to, bytes + at, n);
        at += n;
        to += n;
        d->left -= n;
        d->state = d->left > 0 ? KL_CHUNKED_DATA : KL_CHUNKED_DATA_CR;
    }
    *ret_taken = at;
    *ret_len = to;
    return true;
}
