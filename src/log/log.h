/* The one door to the store for everything that changes, and the kinds of records that go through it.
 *
 * A commit is one synced write for all the shards that it has a batch of. Batches are physical: rows, not statements.
 * Each shard's part ends with the shard's state, whose record says when the commit was made.
 *
 *   shard, key 07 shard u16 be:  u8 version 1 | last _seq i64 | commits so far u64 | microseconds since 1970 i64
 *
 * A server that applies the log of others, or of a cluster, has one record for all shards in their place:
 *
 *   applied, key 17:             u8 version 1 | index u64 | term u64 | last _seq i64
 *
 * Integers are little-endian. Records of older versions end before the time. */
#ifndef KL_LOG_H
#define KL_LOG_H

#include "cluster/cluster.h"
#include "store/store.h"

/* First byte of every key in the meta family: who owns the rest of the key and the value. kinds.def lists them. */
enum kl_meta_kind {
#define KL_KIND(name, number, memory) KL_META_##name = number,
#include "log/kinds.def"
#undef KL_KIND
};

/* ---- commits ---- */
struct kl_commit_log;
struct kl_commit_log *kl_commit_log_new(struct kl_store *s, bool sync);
void kl_commit_log_free(struct kl_commit_log *l);

/* What the last commit of a shard left, 0 when there is none. Before its first commit. */
enum kl_rc kl_commit_log_recover(struct kl_commit_log *l, uint16_t shard, int64_t *ret_last_seq, struct kl_err *err);

/* A shard's part of a commit: the operations, and the state that goes with them in the same atomic write. */
struct kl_commit {
    uint16_t shard;
    struct kl_batch *batch;
    int64_t last_seq; /* highest _seq handed out */
};
/* All or nothing; with sync everything is on disk when it returns KL_OK. Blocks. One caller a shard. */
enum kl_rc kl_commit_log_commit(struct kl_commit_log *l, const struct kl_commit *commits, size_t n, struct kl_err *err);

/* The same for what stands there in a log that this server follows. */
enum kl_rc kl_commit_log_apply(struct kl_commit_log *l, const struct kl_position *at, const struct kl_commit *commits,
    size_t n, struct kl_err *err);
/* Commits as an entry (below) for the log of a cluster, which numbers them itself. KL_E_TOO_LARGE. */
enum kl_rc kl_commit_log_entry(const struct kl_commit *commits, size_t n, struct kl_buf *out, struct kl_err *err);
/* The last one that was applied. KL_E_NOT_FOUND: the store follows no log. */
enum kl_rc kl_commit_log_applied(struct kl_store *s, struct kl_position *ret, struct kl_err *err);
/* The same after a crash: all up to there is on the disk. */
enum kl_rc kl_commit_log_durable(struct kl_store *s, struct kl_position *ret, struct kl_err *err);
/* The highest _seq that a snapshot has of a shard; 0: none. Later commits of the shard have only higher ones. */
enum kl_rc kl_commit_log_last_seq(
    struct kl_store *s, struct kl_snapshot *snap, uint16_t shard, int64_t *ret, struct kl_err *err);
/* The same of a store that follows a log, where one number is for all shards. */
enum kl_rc kl_commit_log_applied_seq(struct kl_store *s, struct kl_snapshot *snap, int64_t *ret, struct kl_err *err);
/* A checkpoint of a store that follows a log (kl_store_checkpoint), and the last entry that is in it. */
enum kl_rc kl_commit_log_checkpoint(struct kl_store *s, const char *path, struct kl_position *ret, struct kl_err *err);

/* Appends 32 hex digits, the same for all stores that have applied the same commits. Reads everything. snap: NULL where
 * nobody writes. until may be NULL. */
enum kl_rc kl_log_digest(
    struct kl_store *s, struct kl_snapshot *snap, const struct kl_until *until, struct kl_buf *out, struct kl_err *err);

/* ---- entries: commits as bytes, for whoever reads the log (entry.c has the format) ---- */
/* Made of a commit's operations, in their order. */
struct kl_entry_writer {
    struct kl_buf *out;
    size_t section; /* where the one under way begins; 0: there is none */
    char place[KL_KEY_PREFIX_MAX];
    size_t place_len;
};
void kl_entry_begin(struct kl_entry_writer *w, struct kl_buf *out); /* appends to it */
enum kl_rc kl_entry_add(struct kl_entry_writer *w, const struct kl_op *op, struct kl_err *err);
/* KL_E_TOO_LARGE; KL_E_CORRUPT: the operations were no commits of this log. */
enum kl_rc kl_entry_end(struct kl_entry_writer *w, struct kl_err *err);

/* Read section by section, operation by operation; all borrows the entry's bytes. KL_E_CORRUPT. */
struct kl_entry {
    /* of the section */
    uint16_t shard;
    int64_t last_seq;
    uint64_t number; /* of the commit in its shard: one more than the last; 0: it has none */
    int64_t time_us; /* when it was made */
    /* of the operation, unless its family is meta or log */
    struct kl_scope scope;
    uint32_t id; /* table or index; 0: a RANGE of all that the scope has */
    struct kl_reader sections, ops;
};
enum kl_rc kl_entry_open(struct kl_slice entry, struct kl_entry *ret, struct kl_err *err); /* KL_E_UNSUPPORTED */
enum kl_rc kl_entry_section(struct kl_entry *e, struct kl_err *err);                       /* the next one; KL_E_END */
/* The same. ret->key: what follows the place. A RANGE without `value` goes to the place's end. */
enum kl_rc kl_entry_op(struct kl_entry *e, struct kl_op *ret, struct kl_err *err);
/* The operation that was read last, as it was in the commit. */
enum kl_rc kl_entry_apply(const struct kl_entry *e, const struct kl_op *op, struct kl_batch *b, struct kl_err *err);

/* ---- records of the meta family ---- */
/* All records of a kind, in the order of their keys; snap: NULL for the latest. */
struct kl_iter *kl_record_iter(struct kl_store *s, enum kl_meta_kind kind, struct kl_snapshot *snap);
bool kl_record_is_local(struct kl_slice key); /* it says how far this server is, and is in no entry */
/* Key of a record about a table in the meta family: kind u8 | table id u32 be. */
#define KL_TABLE_KEY_BYTES 5
struct kl_slice kl_table_key(enum kl_meta_kind kind, uint32_t table, char key[KL_TABLE_KEY_BYTES]);

/* The greatest _seq that can be true. Generated ones come from a clock; the last sixteenth of their range, which begins
 * in 2089, is kept free for the numbers of transactions, and so that the generator can always go on from the highest
 * that it has seen. A larger one is damaged, wherever it was read. */
#define KL_SEQ_MAX (KL_OWN_SEQ - 1)

#endif
