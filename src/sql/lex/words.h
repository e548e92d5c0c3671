/* A set of the words in SQL text, which selects a superset of the objects that the text can name. Words are folded and
 * truncated like identifiers. Quotes are ignored, because strings can name objects too. Any thread. */
#ifndef KL_SQL_LEX_WORDS_H
#define KL_SQL_LEX_WORDS_H

#include "base/base.h"

/* A zeroed struct is empty. */
struct kl_words {
    struct kl_map map;
    bool has_all;
};

/* Frees the set. */
void kl_words_deinit(struct kl_words *w);
/* Adds the first word of a name. A name without a word matches everything. */
void kl_words_add_name(struct kl_words *w, struct kl_slice name);
/* Adds all words of a text. */
void kl_words_add_text(struct kl_words *w, struct kl_slice text);
/* Returns true if the text may contain one of the words. */
bool kl_words_occur_in(const struct kl_words *w, struct kl_slice text);

#endif
