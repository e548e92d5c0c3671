/* The hot store: keys, the row format, batches, snapshots. The only folder that knows RocksDB.
 *
 * Column families and keys. Integers are big-endian and values encoded (kl_pk_encode), so memcmp gives their order:
 *   scope      shard u16 | kind u8 (1 user, 2 shared) | user id length u8 | user id bytes   one range a user
 *   row        scope | table id u32 | _seq i64                     -> row bytes (below)
 *   pk         scope | table id u32 | encoded primary key          -> place of the live version: tag u8 1 | _seq i64 be
 *   idx        scope | index id u32 | encoded columns | _seq i64   -> empty: entry of a secondary index (ids of tables)
 *   idx        scope | index id u32 | encoded columns             -> _seq i64 be: entry of a unique index without NULLs
 *   idx        scope | table id u32 | ...                         -> files (file/file.h), counters of SERIAL columns
 *   idx        scope | index id u32 | ...                         -> of a text index: engine/index/text.c
 *   seg        scope | table id u32 | last _seq i64               -> a segment of archived rows (cold/segment.c)
 *   dead       scope | table id u32 | _seq i64                    -> empty: an archived version replaced or deleted
 *   dead       scope | KL_ANSWERS_ID u32 | name                   -> an answer that is kept (engine/request/once.c)
 *   dead       scope | KL_PAST_ID or KL_CHANGES_ID u32 | ...      -> history of rows (engine/history/history.h)
 *   dead       scope | KL_CHANGES_BY_USER_ID u32 | ...            -> its index by user (the same)
 *   dead       scope | KL_ERASED_ROWS_ID u32 | ...                -> rows whose history an erasure removes (the same)
 *   dead       scope | KL_CALLS_ID u32 | ...                      -> calls of agents (engine/agents/call_log.c)
 *   dead       scope | KL_STREAMS_ID u32 | ...                    -> durable streams (engine/durable/record.c)
 *   dead       scope | KL_QUERIES_ID u32 | ...                    -> standing queries (engine/standing/record.c)
 *   dead       scope | KL_USAGE_ID u32 | ...                      -> usage of storage quotas (engine/quota/ledger.c)
 *   log        topic id u32 | partition u16 | offset u64          -> a message of a topic (topic/message.c)
 *   meta       object kind u8 | id bytes                           -> record of that kind (catalog/, auth/, engine/)
 *
 * Row bytes, version 1:
 *   u8  format (1)
 *   u8  flags: 1 tombstone, 2 has lineage
 *   varint schema version of the table
 *   [lineage: varint (_seq - origin_seq), varint (_seq - prev_seq)]   origin: the first version; prev: the one replaced
 *   null bitmap, (columns + 7) / 8 bytes, bit set = NULL
 *   fixed part: every fixed-size column's bytes in layout order (zeros when NULL): BOOLEAN 1, SMALLINT 2, INT DATE
 *               FLOAT 4, BIGINT DOUBLE TIMESTAMP DATETIME TIME 8, UUID DECIMAL 16, EMBEDDING 4*dim; little-endian
 *   u32 end offset of each variable column, relative to the start of the variable part
 *   variable part
 * A tombstone keeps the values of the row it removed. One with origin_seq 0, which no other row has, was written
 * without looking at that row: it has the key's values, the other columns are NULL, and the rest is in the archived
 * version prev_seq for as long as there is one. Columns are found by column id through the layout of the schema version
 * that wrote the row, so one column is read without decoding the others.
 *
 * Threads: kl_store and snapshots may be used from any thread; a kl_batch and a kl_iter belong to one. */
#ifndef KL_STORE_H
#define KL_STORE_H

#include "types/types.h"

/* ---- the database ---- */
struct kl_store;
struct kl_store_options {
    const char *path;          /* folder, made when missing */
    size_t block_cache_bytes;  /* 0: 32 MiB; allocated as it fills */
    size_t write_buffer_bytes; /* 0: 64 MiB in all */
    int max_open_files;        /* 0: 512, or a quarter of what the process may open */
    int background_jobs;       /* 0: 2 */
    size_t bulk_ops;           /* from which on a batch is large; 0: 20,000 */
    /* Commits are in a log elsewhere, and are applied again from there: after a crash the store is as it was at some
     * commit before, all families at the same one. No batch is large. */
    bool no_log;
};
enum kl_rc kl_store_open(const struct kl_store_options *options, struct kl_store **ret, struct kl_err *err);
void kl_store_close(struct kl_store *s); /* accepts NULL; every snapshot and iterator must be gone */

enum kl_cf { KL_CF_META, KL_CF_ROW, KL_CF_PK, KL_CF_IDX, KL_CF_SEG, KL_CF_DEAD, KL_CF_LOG, KL_CF_COUNT };

/* ---- keys ---- */
enum kl_scope_kind { KL_SCOPE_USER = 1, KL_SCOPE_SHARED = 2 };
struct kl_scope {
    uint16_t shard;
    uint8_t kind;
    struct kl_slice user; /* empty for SHARED; at most KL_USER_ID_MAX bytes */
};
#define KL_USER_ID_MAX 128
#define KL_KEY_PREFIX_MAX (2 + 1 + 1 + KL_USER_ID_MAX + 4)
#define KL_PK_MAX 1024 /* bytes of one encoded primary key */
/* A key being built on the stack. */
struct kl_key {
    uint16_t len;
    char data[KL_KEY_PREFIX_MAX + KL_PK_MAX];
};
static inline struct kl_slice kl_key_view(const struct kl_key *k) { return kl_slice(k->data, k->len); }
void kl_key_scope(struct kl_key *k, const struct kl_scope *scope);                     /* scope */
void kl_key_partition(struct kl_key *k, const struct kl_scope *scope, uint32_t table); /* scope | table */
void kl_key_row(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t seq); /* of the seg and dead families too */
/* pk: bytes of kl_pk_encode */
void kl_key_pk(struct kl_key *k, const struct kl_scope *scope, uint32_t table, struct kl_slice pk);
/* Key of an index entry; seq 0: without one (unique). encoded: bytes of kl_index_encode, also a prefix of columns. */
void kl_key_index(struct kl_key *k, const struct kl_scope *scope, uint32_t index, struct kl_slice encoded, int64_t seq);
int64_t kl_key_row_seq(struct kl_slice row_key); /* its last eight bytes */
/* Splits a row or pk key again; KL_E_CORRUPT when it is none. ret_rest: what follows the table id. */
enum kl_rc kl_key_parse(
    struct kl_slice key, struct kl_scope *ret_scope, uint32_t *ret_table, struct kl_slice *ret_rest);
/* The smallest key above every key with this prefix, in place; false when there is none (all 0xff). */
bool kl_key_next_prefix(struct kl_key *k);

/* Order-preserving encoding of non-NULL primary key values: integers and temporals with the sign bit flipped, floats
 * in total order, text and bytes with 0x00 escaped as 0x00 0xff and closed by 0x00 0x00. Values must have their
 * column's type. KL_E_TOO_LARGE past KL_PK_MAX: "primary key is too long". EMBEDDING, JSON and FILE are no key
 * types: KL_E_TYPE. */
enum kl_rc kl_pk_encode(const struct kl_val *vals, size_t n, struct kl_buf *out, struct kl_err *err);

/* The same for columns of a secondary index, any of which may be NULL: each is a byte 1 and its kl_pk_encode bytes, or
 * a byte 2 (NULLs come last). Encodings of the first n columns are prefixes of those of all columns. KL_E_TOO_LARGE
 * past KL_PK_MAX - 8: "index entry is too long". */
enum kl_rc kl_index_encode(const struct kl_val *vals, size_t n, struct kl_buf *out, struct kl_err *err);

/* ---- rows ---- */
/* How one schema version lays out its columns. Immutable once built. */
struct kl_layout_col {
    uint32_t column_id;
    struct kl_type type;
};
struct kl_layout {
    uint32_t schema_version;
    uint16_t n_cols, n_var;
    uint32_t fixed_size;
    const struct kl_layout_col *cols; /* borrowed */
    struct kl_layout_place {
        uint32_t at;  /* offset in the fixed part, or index among the variable columns */
        uint8_t repr; /* enum kl_repr of its type */
    } * place;        /* per column */
};
#define KL_ROW_MAX_COLS 1024
#define KL_ROW_MAX_BYTES (16u << 20)
void kl_layout_init(struct kl_layout *l, uint32_t schema_version, const struct kl_layout_col *cols, size_t n);
void kl_layout_deinit(struct kl_layout *l);

struct kl_row_head {
    uint32_t schema_version;
    bool tombstone;
    int64_t seq;        /* given by the key */
    int64_t origin_seq; /* == seq for a row that was never updated; 0: not known, see above */
    int64_t prev_seq;   /* 0 for the first version */
};
/* Appends row bytes for vals[n_cols], each NULL or of exactly its column's type. KL_E_TOO_LARGE past
 * KL_ROW_MAX_BYTES. */
enum kl_rc kl_row_encode(const struct kl_layout *l, const struct kl_row_head *head, const struct kl_val *vals,
    struct kl_buf *out, struct kl_err *err);
/* Reads the head only (to choose the layout). */
enum kl_rc kl_row_head(struct kl_slice row, int64_t seq, struct kl_row_head *ret);
/* The head, and what comes after it. */
enum kl_rc kl_row_split(struct kl_slice row, int64_t seq, struct kl_row_head *ret, struct kl_slice *ret_body);
/* Appends a head, which a body of the same schema version makes a row. */
void kl_row_put_head(const struct kl_row_head *head, struct kl_buf *out);
/* A checked view of row bytes: every offset lies inside, so that kl_row_get cannot leave it. KL_E_CORRUPT. Borrows
 * `row`. */
struct kl_row_view {
    const struct kl_layout *layout;
    struct kl_row_head head;
    const char *nulls, *fixed, *var_ends, *var;
    uint32_t var_len;
};
enum kl_rc kl_row_open(const struct kl_layout *l, struct kl_slice row, int64_t seq, struct kl_row_view *ret);
/* The same for a row that was split already; *ret is undefined on an error. */
enum kl_rc kl_row_open_body(
    const struct kl_layout *l, const struct kl_row_head *head, struct kl_slice body, struct kl_row_view *ret);
/* Column by position in the layout; the value borrows the row's bytes (an EMBEDDING unaligned: copy it before use as
 * floats). */
void kl_row_get(const struct kl_row_view *v, unsigned index, struct kl_val *ret);
/* The tombstone of a row: same values, new seq, lineage to it. */
enum kl_rc kl_row_to_tombstone(
    struct kl_slice row, const struct kl_row_head *old_head, int64_t seq, struct kl_buf *out);

/* ---- numbers of a transaction ---- */
/* _seq of rows that no commit has yet: KL_OWN_SEQ + i. They lie above all real ones, hence above every snapshot, and
 * become real when a writer takes the batch over (kl_batch_take). */
#define KL_OWN_SEQ (INT64_MAX / 16 * 15 + 1)
/* A number as it is after that: own number i is the block's id i; others, and 0, stay. */
static inline int64_t kl_seq_taken(int64_t seq, const struct kl_snowflake_block *seqs) {
    return seq < KL_OWN_SEQ ? seq : kl_snowflake_at(seqs, (uint32_t)(seq - KL_OWN_SEQ));
}
/* The same for the numbers in row bytes, which were made by this folder. Writes the new head to `head` and returns it;
 * ret_body: the rest, which stays. */
#define KL_ROW_HEAD_MAX 32
struct kl_slice kl_row_taken(struct kl_slice row, int64_t seq, const struct kl_snowflake_block *seqs,
    char head[KL_ROW_HEAD_MAX], struct kl_slice *ret_body);

/* ---- snapshots and reads ---- */
struct kl_snapshot; /* a point-in-time view; NULL everywhere means "latest" */
struct kl_snapshot *kl_snapshot_take(struct kl_store *s);
void kl_snapshot_release(struct kl_store *s, struct kl_snapshot *snap); /* accepts NULL */

/* KL_E_NOT_FOUND when absent (no message). The value is pinned until kl_pinned_release. */
struct kl_pinned {
    struct kl_slice value;
    void *handle;
};
enum kl_rc kl_store_get(struct kl_store *s, struct kl_snapshot *snap, enum kl_cf cf, struct kl_slice key,
    struct kl_pinned *ret, struct kl_err *err);
void kl_pinned_release(struct kl_pinned *p);
/* The same of a store without a log, as a crash would leave it now. */
enum kl_rc kl_store_get_durable(
    struct kl_store *s, enum kl_cf cf, struct kl_slice key, struct kl_pinned *ret, struct kl_err *err);

/* Iterates keys that start with `prefix`. Values are borrowed until the next move. */
struct kl_iter;
struct kl_iter_options {
    enum kl_cf cf;
    struct kl_slice prefix;   /* copied */
    struct kl_snapshot *snap; /* NULL: latest */
    struct kl_slice from;     /* copied; no key below it is wanted, so that a walk backward does not go through what was
                                 deleted there. Empty: none such */
    /* Limits the work of a caller on a loop or a writer; 0 means no limit. The iterator ends with KL_E_COSTLY if one
     * step would skip more deleted keys than this, or if it still has to read rows from a file after 20 ms. */
    uint64_t max_deleted;
};
struct kl_iter *kl_iter_new(struct kl_store *s, const struct kl_iter_options *options);
void kl_iter_free(struct kl_iter *it);
/* Only keys in [from, to), which lie within the prefix, are wanted from the next seek on, so that nothing is passed
 * over that was deleted outside. Keys of a batch still come from anywhere. Both are copied. */
void kl_iter_narrow(struct kl_iter *it, struct kl_slice from, struct kl_slice to);
void kl_iter_seek_first(struct kl_iter *it); /* first key of the prefix */
void kl_iter_seek_last(struct kl_iter *it);
void kl_iter_seek(struct kl_iter *it, struct kl_slice key); /* first key >= */
void kl_iter_next(struct kl_iter *it);
void kl_iter_prev(struct kl_iter *it);
bool kl_iter_valid(struct kl_iter *it); /* false at the end of the prefix, and on an error: ask kl_iter_status */
struct kl_slice kl_iter_key(struct kl_iter *it);
struct kl_slice kl_iter_value(struct kl_iter *it);
enum kl_rc kl_iter_status(struct kl_iter *it, struct kl_err *err);
/* Frees it. Returns rc, or the iterator's status if rc is KL_OK. */
enum kl_rc kl_iter_end(struct kl_iter *it, enum kl_rc rc, struct kl_err *err);
/* Whether a key starts with the prefix. KL_E_NOT_FOUND: none does. */
enum kl_rc kl_store_has(struct kl_store *s, const struct kl_iter_options *options, struct kl_err *err);

/* ---- batches: the writer's view, store + what it has done so far ---- */
struct kl_batch;
struct kl_batch *kl_batch_new(struct kl_store *s);
void kl_batch_free(struct kl_batch *b);
struct kl_batch *kl_batch_copy(const struct kl_batch *b); /* without its save points */
void kl_batch_clear(struct kl_batch *b);
/* From now on it lies over this snapshot, which must outlive its reads, in place of the newest state. */
void kl_batch_over(struct kl_batch *b, struct kl_snapshot *snap);
void kl_batch_put(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value);
void kl_batch_del(struct kl_batch *b, enum kl_cf cf, struct kl_slice key);
/* The same for operations that name a _seq; `at`: where. */
enum kl_seq_at {
    KL_SEQ_IN_KEY = 1,   /* its last eight bytes, big-endian */
    KL_SEQ_IN_VALUE = 2, /* the same */
    KL_SEQ_IN_ROW = 4,   /* the value is a row, whose _seq the key has */
};
void kl_batch_put_seq(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value, unsigned at);
void kl_batch_del_seq(struct kl_batch *b, enum kl_cf cf, struct kl_slice key); /* in the key */
/* Appends the operations of `from`, with real numbers instead of its own. */
void kl_batch_take(struct kl_batch *to, const struct kl_batch *from, const struct kl_snowflake_block *seqs);
/* Removes [from, to); empty `to`: to the end of the family. What the batch puts there later stays. Reads through the
 * batch do not see the removal. */
void kl_batch_del_range(struct kl_batch *b, enum kl_cf cf, struct kl_slice from, struct kl_slice to);
void kl_batch_save_point(struct kl_batch *b);
/* For a large batch, and no save point is left: operations by key, one for each; of a row all, so that a version which
 * was replaced at once is still in the log. The store takes them much quicker then. */
void kl_batch_sort(struct kl_batch *b);
/* To the newest save point, which is gone then. Costs nothing when nothing was written since, else O(batch). */
void kl_batch_rollback(struct kl_batch *b);
void kl_batch_forget(struct kl_batch *b);        /* the newest save point: what was written since stays */
size_t kl_batch_count(const struct kl_batch *b); /* operations since clear */
struct kl_op;
void kl_batch_op(const struct kl_batch *b, size_t i, struct kl_op *ret); /* borrowed until the next write */
size_t kl_batch_bytes(const struct kl_batch *b);                         /* of those operations */
/* Whether one of its operations is about this key. */
bool kl_batch_has(struct kl_batch *b, enum kl_cf cf, struct kl_slice key);
/* Reads through the batch. The value is a copy in `out` (cleared first). KL_E_NOT_FOUND. */
enum kl_rc kl_batch_get(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_buf *out, struct kl_err *err);
/* Iterates batch over store; do not write to the batch while it is open. options->snap must be NULL. */
struct kl_iter *kl_batch_iter(struct kl_batch *b, const struct kl_iter_options *options);

/* Operations of a large batch, in files that its commit only has to name: others wait for it no longer than for a small
 * one (bulk.c). */
struct kl_bulk;
/* Whether a batch is worth it. */
bool kl_batch_is_large(const struct kl_batch *b);
/* Of a large batch that is sorted, with real numbers as kl_batch_take has them. Takes long; any thread.
 * KL_E_DISK_FULL. */
enum kl_rc kl_bulk_new(
    const struct kl_batch *from, const struct kl_snowflake_block *seqs, struct kl_bulk **ret, struct kl_err *err);
void kl_bulk_free(struct kl_bulk *b); /* with its files, unless they were committed; accepts NULL */
/* Appends all of it, for one commit, which it has to outlive. Reads through the batch do not see it. */
void kl_batch_take_bulk(struct kl_batch *to, struct kl_bulk *from);

/* Applies all the batches in one atomic write; with sync they are on disk when it returns. KL_E_DISK_FULL, which all
 * writes may answer: nothing of it happened, and it can be tried again. After any other error none of it may be
 * acknowledged; the store then refuses further writes (kl_store_failed) until the process restarts. */
enum kl_rc kl_store_commit(
    struct kl_store *s, struct kl_batch *const *batches, size_t n, bool sync, struct kl_err *err);
bool kl_store_failed(struct kl_store *s);
/* For whoever adds data: KL_E_DISK_FULL when what is left of the disk is for those who remove some. */
enum kl_rc kl_store_check_room(struct kl_store *s, struct kl_err *err);
/* The same for files, which fill a disk fast: they leave more of it. */
enum kl_rc kl_store_check_files(struct kl_store *s, struct kl_err *err);
bool kl_store_is_writable(struct kl_store *s); /* it has not failed, and the disk is not full */
/* The last line, for deletions too: KL_E_DISK_FULL when there is no room for a commit of so many bytes. A store without
 * a log leaves this to its caller, since its commits go to memory. */
enum kl_rc kl_store_check_commit(struct kl_store *s, size_t bytes, struct kl_err *err);
bool kl_store_is_full(struct kl_store *s); /* not even a deletion has room */
/* Gives the room that was set aside to a full disk, but for what a start without a log needs. False: it is gone. */
bool kl_store_spend_reserve(struct kl_store *s);
/* Once a second or so, by one thread: notices that a full disk has room again, and sets some aside (reserve.c). A
 * store without a log that is low frees what removed ranges take, and waits as kl_store_reclaim does. */
void kl_store_try_again(struct kl_store *s);
/* Writes out what a family has in memory, so that it is read from sorted files: after much was put in another order
 * than that of the keys. */
enum kl_rc kl_store_write_out(struct kl_store *s, enum kl_cf cf, struct kl_err *err);
/* Makes the folder `path`, which opens as this store at one moment after the call began. Files *.sst of the same name
 * are the same in all checkpoints of an open store. Appends the value that `key` of the meta family has there. */
enum kl_rc kl_store_checkpoint(
    struct kl_store *s, const char *path, struct kl_slice key, struct kl_buf *out, struct kl_err *err);
/* About how much disk a range takes. */
uint64_t kl_store_range_bytes(struct kl_store *s, enum kl_cf cf, struct kl_slice from, struct kl_slice to);
/* Frees the disk that deleted values take, once a quarter of the family is gone: until then it would cost more than it
 * gives. more: about how many bytes were deleted since the last call. Writes out what is in memory and starts the rest;
 * waits for it only while the family is small. */
enum kl_rc kl_store_reclaim(struct kl_store *s, enum kl_cf cf, uint64_t more, struct kl_err *err);
/* What was deleted before, in meta or with this prefix elsewhere, is in no file of the store when it returns KL_OK.
 * Waits for snapshots that still see it and writes much anew: for jobs. KL_E_TIMEOUT: something reads it for longer
 * than a minute. stop may be NULL: KL_E_CANCELLED. */
enum kl_rc kl_store_scrub(struct kl_store *s, struct kl_slice prefix, const _Atomic bool *stop, struct kl_err *err);
/* A moment in the order of commits. What was visible before it is visible to no snapshot once kl_store_seen_from() has
 * passed it. */
uint64_t kl_store_moment(struct kl_store *s);
uint64_t kl_store_seen_from(struct kl_store *s); /* the moment of the oldest snapshot, or now */

/* ---- what was committed, read again (tail.c) ---- */
/* Each operation has a position: they rise with the commits, without a gap. */
uint64_t kl_store_next_position(struct kl_store *s); /* of what is committed next */
struct kl_commit_at {
    uint64_t position, next; /* of its first operation, and of the commit after it */
};
enum kl_op_kind { KL_OP_PUT = 1, KL_OP_DELETE = 2, KL_OP_RANGE = 3 }; /* on disk, see log/entry.c */
struct kl_op {
    enum kl_op_kind kind;
    enum kl_cf cf;
    struct kl_slice key;   /* RANGE: the first one */
    struct kl_slice value; /* RANGE: the key after the last one */
};
/* Commits from a position on, which a commit began at. Belongs to one thread. */
struct kl_tail;
struct kl_tail *kl_tail_new(struct kl_store *s, uint64_t from);
void kl_tail_free(struct kl_tail *t); /* accepts NULL; before the store is closed */
uint64_t kl_tail_position(const struct kl_tail *t);
/* The next commit, which is on disk then. KL_E_END: there is none yet. KL_E_NOT_FOUND: it is not kept any more, or the
 * position lies beyond the log's end. */
enum kl_rc kl_tail_next(struct kl_tail *t, struct kl_commit_at *ret, struct kl_err *err);
/* Its next operation, borrowed until the call after that of kl_tail_next. KL_E_END. */
enum kl_rc kl_tail_op(struct kl_tail *t, struct kl_op *ret, struct kl_err *err);
/* Who reads has read all before that position: files that hold nothing else go. UINT64_MAX: nobody reads. Until it is
 * called all are kept, but not more than 4 GiB after it. Any thread. */
void kl_store_forget_log(struct kl_store *s, uint64_t before);

struct kl_store_stats {
    uint64_t disk_bytes, memtable_bytes, cache_bytes, keys_estimate[KL_CF_COUNT];
    uint64_t disk_free_bytes, disk_total_bytes; /* of its file system; what only root may still use is not free */
};
void kl_store_stats(struct kl_store *s, struct kl_store_stats *ret);
void kl_store_disk(const struct kl_store *s, uint64_t *ret_free_bytes, uint64_t *ret_total_bytes); /* the last two */

#endif
