/* Trigrams and the similarity of strings, with the results of PostgreSQL's extension pg_trgm. Any thread.
 *
 * A word is a run of letters and digits. It is converted to lower case and padded with two spaces in front and one
 * behind, and each three consecutive characters of it are a trigram. A trigram is represented by 24 bits: its three
 * bytes, or a hash if it has a character outside ASCII. Indexes store these numbers, so they must never change.
 *
 * The functions fail if the arena is full or the CPU budget stops them. */
#ifndef KL_TEXT_TRIGRAM_H
#define KL_TEXT_TRIGRAM_H

#include "base/buf.h"
#include "base/mem.h"
#include "base/steps.h"

struct kl_trigram_ctx {
    struct kl_arena *arena;
    struct kl_steps *steps; /* may be NULL */
    struct kl_err *err;
};
struct kl_trigrams {
    uint32_t *items; /* owned by the arena */
    size_t n;
};
/* Returns the distinct trigrams of a string, in the order of their first occurrence. */
enum kl_rc kl_trigrams_of(const struct kl_trigram_ctx *c, struct kl_slice text, struct kl_trigrams *ret);
/* Returns distinct trigrams that every string has if it matches a LIKE or ILIKE pattern. `escape` may be empty. */
enum kl_rc kl_trigrams_of_pattern(
    const struct kl_trigram_ctx *c, struct kl_slice pattern, struct kl_slice escape, struct kl_trigrams *ret);
/* Sorts trigrams as show_trgm() does on x86-64, where their bytes are signed. */
enum kl_rc kl_trigrams_sort(const struct kl_trigram_ctx *c, struct kl_trigrams *list);
/* Appends the three characters of a trigram, or its number in hexadecimal if they are not printable. */
void kl_trigram_print(uint32_t trigram, struct kl_buf *out);

/* The part of a text that is compared with a query. */
enum kl_similarity {
    KL_SIMILARITY_WHOLE,      /* all of it */
    KL_SIMILARITY_WORD,       /* the most similar run of trigrams */
    KL_SIMILARITY_STRICT_WORD /* the most similar run of whole words */
};
/* Computes the number of shared trigrams divided by the number of all trigrams. Leaves nothing in the arena. */
enum kl_rc kl_similarity(
    const struct kl_trigram_ctx *c, enum kl_similarity kind, struct kl_slice query, struct kl_slice text, float *ret);
/* Returns how many of a query's n trigrams a text must have to reach a threshold, with any kind of similarity. The
 * result exceeds n if no text can. */
size_t kl_similarity_min_shared(size_t n, double threshold);

#endif
