/* The key under which a request is looked up among the allowed statements. It is built with the lexer alone, in linear
 * time, so that an unlisted request never reaches a parser. Any thread.
 *
 *   u8 transaction | for each SQL string: (for each token: u16 length | bytes) | u16 0
 *
 * Keys are stored in the catalog, so a change to this layout or to the boundaries of tokens changes the data format.
 *
 * A *repeatable list* follows IN or VALUES, and consists only of parameters with consecutive numbers. *Collapsing* a
 * text reduces each such list to its first element or row, and renumbers the higher parameters to close the gap. */
#ifndef KL_SQL_LEX_REQUEST_KEY_H
#define KL_SQL_LEX_REQUEST_KEY_H

#include "base/base.h"

#define KL_REQUEST_KEY_BYTES ((size_t)32 << 10)

struct kl_request_key {
    size_t len;
    /* Why no entry can have this key, or NULL. The key is then incomplete. */
    const char *problem;
    bool may_collapse;  /* false if kl_request_key_add_collapsed would build the same key as kl_request_key_add has */
    bool has_lists;     /* kl_request_key_add_collapsed has found a repeatable list */
    bool has_collapsed; /* it has also removed elements */
    char data[KL_REQUEST_KEY_BYTES];
};

/* Starts the key of a request with this transaction option. */
void kl_request_key_init(struct kl_request_key *key, bool is_transaction);
/* Appends the tokens of one SQL string. */
void kl_request_key_add(struct kl_request_key *key, struct kl_slice sql);
/* Appends the tokens of the collapsed string. Unless `text` is NULL, appends that string to it, without comments other
 * than directives. */
void kl_request_key_add_collapsed(struct kl_request_key *key, struct kl_slice sql, struct kl_buf *text);
/* Sets key->problem if the string must not become part of an entry. Matching does not need this check. */
void kl_request_key_validate(struct kl_request_key *key, struct kl_slice sql);
/* Returns the bytes of the key. */
static inline struct kl_slice kl_request_key_view(const struct kl_request_key *key) {
    return kl_slice(key->data, key->len);
}

#endif
