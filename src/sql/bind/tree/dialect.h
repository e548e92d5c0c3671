/* Hides the keywords that PostgreSQL has added since version 15 from a newer libpg_query.
 *
 * The server uses the distribution's libpg_query, but its dialect must not depend on that: views, policies and defaults
 * are stored as text, and are parsed again after an upgrade and on other nodes. In PostgreSQL 16, a column named
 * system_user would turn into a function call. Quoting the new keywords keeps them identifiers, and makes the
 * constructs that need them, such as those of SQL/JSON, unreachable. Any thread can call these functions. */
#ifndef KL_SQL_BIND_TREE_DIALECT_H
#define KL_SQL_BIND_TREE_DIALECT_H

#include "base/base.h"

struct kl_pg_quoted {
    char *text;       /* the text for the parser, or NULL if nothing had to be quoted */
    int32_t *origins; /* the original offset of each byte of `text`, including its terminator */
    size_t len;
};

/* Returns true if the word, in any case, became a keyword after PostgreSQL 15. */
bool kl_pg__is_new_keyword(struct kl_slice word);
/* Creates a copy of `text` in which the new keywords are quoted identifiers. */
void kl_pg__quoted_init(struct kl_pg_quoted *quoted, const char *text);
/* Frees the copy. */
void kl_pg__quoted_deinit(struct kl_pg_quoted *quoted);
/* Converts a byte offset in the copy to one in the original text. A negative offset means "unknown", and is kept. */
int32_t kl_pg__original_offset(const struct kl_pg_quoted *quoted, int32_t offset);

#endif
