/* Reads and writes the values of TSVECTOR. Any thread.
 *
 * A value is stored in PostgreSQL's output format, such as 'invoic':3A 'net':1,8. The lexemes are in byte order, and
 * the positions of each are ascending and distinct, so equal values have equal bytes. */
#ifndef KL_TYPES_TSVECTOR_H
#define KL_TYPES_TSVECTOR_H

#include "types/types.h"

#define KL_LEXEME_BYTES 2046
#define KL_LEXEME_POSITION_MAX ((UINT32_C(1) << 30) - 1) /* higher positions are reduced to this one */

/* One occurrence of a lexeme. */
struct kl_lexeme {
    struct kl_slice text;
    uint32_t position; /* 1-based, or 0 if the lexeme has no positions */
    uint8_t weight;    /* from 0 for D to 3 for A */
};

struct kl_tsvector_reader {
    struct kl_slice rest;
    struct kl_lexeme lexeme; /* the current occurrence; its text is valid until the next one is read */
    bool is_first;           /* the occurrence is the first of its lexeme */
    bool failed;             /* the input is malformed */
    char storage[KL_LEXEME_BYTES];
};
/* Initializes a reader for a tsvector in PostgreSQL's input format. The reader borrows the text. */
void kl_tsvector_read(struct kl_tsvector_reader *r, struct kl_slice text);
/* Reads the next occurrence into r->lexeme. Returns false at the end, or after setting r->failed. */
bool kl_tsvector_next(struct kl_tsvector_reader *r);
/* Returns the number of distinct lexemes in a value. */
uint32_t kl_tsvector_length(struct kl_slice value);
/* Returns KL_E_TOO_LARGE if PostgreSQL's binary format cannot represent all positions of a value. */
enum kl_rc kl_tsvector_check_binary(struct kl_slice value, struct kl_err *err);

/* Collects occurrences in any order. Initialize it with zeros, and free it with kl_tsvector_finish. All of its
 * memory counts against texts.charge, if that is set. */
struct kl_tsvector_builder {
    struct kl_lexeme *lexemes;
    size_t n, cap;
    struct kl_arena texts;
    uint32_t last; /* the highest position so far */
    bool failed;   /* there are too many occurrences, or the memory budget is exhausted */
};
/* Adds a copy of an occurrence. */
void kl_tsvector_add(struct kl_tsvector_builder *b, struct kl_lexeme lexeme);
/* Adds all occurrences of a tsvector, with their positions moved after those that the builder has. Returns false if
 * `text` is malformed. */
bool kl_tsvector_append(struct kl_tsvector_builder *b, struct kl_slice text);
/* Appends the value to `out`, and frees the builder. Returns KL_E_TOO_LARGE if the builder has failed. */
enum kl_rc kl_tsvector_finish(struct kl_tsvector_builder *b, struct kl_buf *out, struct kl_err *err);
/* Frees a builder without producing a value. */
void kl_tsvector_discard(struct kl_tsvector_builder *b);

/* Returns the weight that a letter from A to D denotes, in either case, or -1 for any other character. */
static inline int kl_tsvector_weight(char letter) {
    int lower = letter | 0x20;
    return lower >= 'a' && lower <= 'd' ? 'd' - lower : -1;
}

#endif
