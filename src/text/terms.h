/* Searches of an inverted index, which lists the documents that contain each term. A search is a tree of terms, and
 * yields a superset of the matching documents, which the caller rechecks. Any thread. */
#ifndef KL_TEXT_TERMS_H
#define KL_TEXT_TERMS_H

#include "text/text.h"

enum kl_terms_op {
    KL_TERMS_ALL, /* a group that requires all of its members; an empty one admits every document */
    KL_TERMS_ANY, /* a group that requires one of its members; an empty one admits no document */
    KL_TERMS_ONE  /* a single term */
};
/* A node of a search. Initialize the root with its `op`, `arena` and `column`. The arena owns all other nodes. */
struct kl_terms {
    uint8_t op;       /* enum kl_terms_op */
    uint8_t part;     /* enum kl_text_part: how `term` is compared */
    uint8_t column;   /* distinguishes the columns of an index; new members inherit it from their group */
    bool is_deferred; /* used by kl_terms_find */
    struct kl_slice term;
    struct kl_arena *arena;
    struct kl_terms *first, *last, *next; /* the members of a group, and the next member of this node's group */
    size_t n_members;
    size_t min_members; /* if it exceeds 1, a KL_TERMS_ANY requires this many of its members */
};
/* Adds an empty group to a group. Like the next two functions, it returns KL_E_TOO_LARGE if the arena is full. */
enum kl_rc kl_terms_add_group(struct kl_terms *group, enum kl_terms_op op, struct kl_terms **ret, struct kl_err *err);
/* Adds a copy of a term to a group. */
enum kl_rc kl_terms_add(struct kl_terms *group, struct kl_slice term, enum kl_text_part part, struct kl_err *err);
/* Adds the words that a text query requires to a group. A phrase requires its words, and a negation nothing. */
enum kl_rc kl_terms_add_query(struct kl_terms *group, const struct kl_text_query *q, struct kl_err *err);

/* A set of documents. */
struct kl_terms_found {
    int64_t *ids; /* in ascending order, without duplicates */
    size_t n;
    bool is_all; /* every document is a candidate, and `ids` is unused */
};
/* Callback that looks up the documents that contain one->term, and allocates the result in one->arena. False positives
 * are allowed. It may set ret->is_all instead of reading more than max_bytes of lists. */
typedef enum kl_rc kl_terms_lookup(
    void *ctx, const struct kl_terms *one, size_t max_bytes, struct kl_terms_found *ret, struct kl_err *err);
/* Computes the candidates of a search in its arena. max_bytes limits each lookup, and may be SIZE_MAX. If the
 * lists do not fit in the arena, every document is a candidate. */
enum kl_rc kl_terms_find(struct kl_terms *root, size_t max_bytes, kl_terms_lookup *lookup, void *ctx,
    struct kl_terms_found *ret, struct kl_err *err);

#endif
