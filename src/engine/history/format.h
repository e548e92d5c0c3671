/* Keys and values of history, as history.h specifies them. Pure functions, any thread. */
#ifndef KL_ENGINE_HISTORY_FORMAT_H
#define KL_ENGINE_HISTORY_FORMAT_H

#include "engine/history/history.h"

void kl__record_key(struct kl_key *k, const struct kl_scope *scope, int64_t id);
void kl__mark_key(struct kl_key *k, const struct kl_scope *scope, int64_t id);
bool kl__is_record_key(struct kl_slice key, const struct kl_scope *scope);            /* of a key under KL_CHANGES_ID */
void kl__entries_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table); /* the prefix of a table's */
void kl__entry_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t seq);
void kl__hold_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t file); /* see files.h */
/* Of a key under KL_PAST_ID. KL_E_CORRUPT. */
enum kl_rc kl__entry_key_table(struct kl_slice key, const struct kl_scope *scope, uint32_t *ret, struct kl_err *err);
/* Returns the table of a key from its part after KL_PAST_ID, or 0 if that is too short. Sets *ret_is_time for the start
 * and rewrite keys. */
uint32_t kl__past_key_table(struct kl_slice rest, bool *ret_is_time);
void kl__start_key(struct kl_key *k, uint32_t table);
void kl__rewrite_key(struct kl_key *k, uint32_t table);
/* Builds the key of a change in the index by user. */
void kl__by_user_key(struct kl_key *k, struct kl_slice user, int64_t id);
/* Builds the key that stores from which id on that index is complete. It sorts before all keys of users. */
void kl__indexed_key(struct kl_key *k);

void kl__record_encode(const struct kl__change_record *c, struct kl_buf *out);
/* Puts the record into a batch; `scratch` is overwritten. */
void kl__change_record_put(
    struct kl_batch *b, const struct kl_scope *scope, const struct kl__change_record *c, struct kl_buf *scratch);
/* Texts borrow `value`. Without an arena the tables are left out. KL_E_CORRUPT, KL_E_TOO_LARGE. */
enum kl_rc kl__record_decode(
    struct kl_slice value, int64_t id, struct kl_arena *arena, struct kl__change_record *ret, struct kl_err *err);

/* Borrows its value. */
struct kl__history_entry {
    int64_t seq;
    int64_t before_seq; /* 0: there is no row before */
    struct kl_slice before;
    bool is_erased; /* an erasure has taken one of its versions, or both */
    bool has_after;
    uint32_t after_version;
    struct kl_slice after_parts[3]; /* of its body */
    int64_t origin_seq;
};
/* Rows were made by store/; either may be empty. after_seq: the number that the head of `after` was written for. */
void kl__entry_encode(
    struct kl_slice before, int64_t before_seq, struct kl_slice after, int64_t after_seq, struct kl_buf *out);
/* Ends the entry of an INSERT with origin_seq of the new row, by which UNDO knows a row without a primary key. */
void kl__entry_add_origin(struct kl_slice inserted, int64_t seq, struct kl_buf *entry);
/* An entry that an erasure has left with the row before, which may be empty. */
void kl__entry_encode_erased(struct kl_slice before, int64_t before_seq, struct kl_buf *out);
enum kl_rc kl__entry_decode(
    struct kl_slice value, int64_t seq, struct kl__history_entry *ret, struct kl_err *err); /* KL_E_CORRUPT */
/* The row after, in `room`, which is cleared first; empty when there is none. */
enum kl_rc kl__entry_after(
    const struct kl__history_entry *x, struct kl_buf *room, struct kl_slice *ret, struct kl_err *err);

/* How long a change keeps its entries of the table. */
static inline int64_t kl__history_keep_us(const struct kl_table *t, bool of_all_tables) {
    return (int64_t)KL_MAX(t->options.history_seconds, of_all_tables ? KL__AGENT_HISTORY_SECONDS : 0u) * 1000000;
}

#endif
