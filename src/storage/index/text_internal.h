/* Declarations that the files of text indexes share. text.c describes the format. */
#ifndef KL_STORAGE_INDEX_TEXT_INTERNAL_H
#define KL_STORAGE_INDEX_TEXT_INTERNAL_H

#include "storage/index/live_rows.h"
#include "storage/index/text.h"
#include "text/text.h"

#define KL__TEXT_VERSION 3
#define KL__TEXT_HAS_FOLDED 1 /* the last byte of the state record of a text index that has the folded words */
/* These key bytes mark an index entry as a word's postings, a written form's stem, or a shared prefix's stem. */
#define KL__TEXT_WORD 1
#define KL__TEXT_WRITTEN 2
#define KL__TEXT_SHARED 3
#define KL__TEXT_SHARED_MIN 3 /* minimum length of a shared prefix in bytes; a shorter one would match many searches */
#define KL__TEXT_BLOCK_BYTES 4096     /* a posting list continues in a new block after this size */
#define KL__TEXT_TAIL_ROWS 256        /* a search that finds this many unindexed rows starts a task that indexes them */
#define KL__TEXT_FAILED_ROWS KL_S("") /* the word of the rows whose terms in a GIN index are unknown */

struct kl__text_state {
    int64_t upto; /* last indexed _seq; 0 if the index is empty or has a different format version */
    /* number of rows added, and the value of `added` at which live rows are next counted */
    uint64_t added, recount_at;
    bool is_outdated; /* a text index lacks the folded words, and must be rebuilt; the other fields are then 0 */
};

/* Builds the key of the state record. */
void kl__text_state_key(struct kl_key *k, const struct kl_scope *scope, uint32_t index);
/* Reads the index's state record. Returns a zeroed state if the record is missing, malformed or has a different
 * version. `has_words` is false for a GIN index. */
enum kl_rc kl__text_read_state(
    const struct kl__partition *p, uint32_t index, bool has_words, struct kl__text_state *ret, struct kl_err *err);
/* Builds the key of a word or written form. If `whole` is false, the terminator is omitted, so the key is a prefix of
 * all words that start with `word`. */
void kl__text_word_key(struct kl_key *k, const struct kl_scope *scope, uint32_t index, char kind, struct kl_slice word,
    bool whole, int64_t seq);
/* Builds the key of the prefix of n bytes that a stem shares with a written form. If `stem` has only those bytes, the
 * key is a prefix of the keys of all such stems. `stem` must be shorter than KL_TEXT_STEM_BYTES. */
void kl__text_shared_key(
    struct kl_key *k, const struct kl_scope *scope, uint32_t index, struct kl_slice stem, size_t n);
/* Returns the word under which a GIN index lists a term, in `storage`. A long term is truncated. */
struct kl_slice kl__text_gin_word(uint8_t column, struct kl_slice term, char storage[KL_TEXT_STEM_BYTES]);

/* Starts a task that indexes the new rows of a partition, or requests the leader to start it. Does nothing if too many
 * are running. Any thread. */
void kl__text_extend(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, uint32_t index);
/* Advances `live` to its next range at p->snap, and does the work of kl__text_prune for that range. No extension of the
 * index may run since that snapshot was taken. */
enum kl_rc kl__text_prune_range(
    const struct kl__partition *p, uint32_t index, struct kl__live_rows *live, struct kl_err *err);

#endif
