/* Sets of words. See words.h. */
#include "sql/lex/words.h"
#include "catalog/catalog.h"

#include <ctype.h>

static bool is_word_byte(char c) { return isalnum((unsigned char)c) || c == '_' || (unsigned char)c >= 0x80; }

/* Consumes the next word of *text, and returns it in `buffer`, folded and truncated like an identifier. Returns an
 * empty slice at the end. */
static struct kl_slice next_word(struct kl_slice *text, char buffer[KL_NAME_PARSED_BYTES]) {
    size_t at = 0, n = 0;
    while (at < text->len && !is_word_byte(text->ptr[at])) {
        at++;
    }
    for (; at < text->len && is_word_byte(text->ptr[at]); at++) {
        if (n < KL_NAME_PARSED_BYTES) {
            buffer[n++] = (char)tolower((unsigned char)text->ptr[at]);
        }
    }
    *text = kl_slice_from(*text, at);
    return kl_slice(buffer, n);
}

void kl_words_add_name(struct kl_words *w, struct kl_slice name) {
    char buffer[KL_NAME_PARSED_BYTES];
    struct kl_slice key = next_word(&name, buffer);
    if (key.len == 0) {
        w->has_all = true;
    } else {
        kl_map_put(&w->map, key, w);
    }
}

bool kl_words_occur_in(const struct kl_words *w, struct kl_slice text) {
    if (w->has_all || memmem(text.ptr, text.len, "&\"", 2) != NULL) { /* U&"..." can spell any name */
        return true;
    }
    char buffer[KL_NAME_PARSED_BYTES];
    for (struct kl_slice word; (word = next_word(&text, buffer)).len > 0;) {
        if (kl_map_get(&w->map, word) != NULL) {
            return true;
        }
    }
    return false;
}

void kl_words_add_text(struct kl_words *w, struct kl_slice text) {
    char buffer[KL_NAME_PARSED_BYTES];
    for (struct kl_slice word; (word = next_word(&text, buffer)).len > 0;) {
        kl_map_put(&w->map, word, w);
    }
}

void kl_words_deinit(struct kl_words *w) { kl_map_deinit(&w->map); }
