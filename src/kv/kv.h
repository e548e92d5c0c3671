/* The hot store: keys, the row format, batches and snapshots. This is the only module that uses RocksDB.
 *
 * Column families and their keys. Integers are big-endian and values are encoded with kl_pk_encode, so keys sort
 * correctly with memcmp. Most keys start with a scope, which puts each user's data in one key range:
 *   scope  shard u16 | kind u8 (1 user, 2 shared) | user id length u8 | user id bytes
 *
 *   row    scope | table id u32 | _seq i64                    -> row bytes (see below)
 *   pk     scope | table id u32 | encoded primary key         -> location of the live version: tag u8 1 | _seq i64 be
 *   idx    scope | index id u32 | encoded columns | _seq i64  -> empty: an entry of a secondary index
 *   idx    scope | index id u32 | encoded columns             -> _seq i64 be: a unique index entry without NULLs
 *   idx    scope | table id u32 | ...                         -> files (file_column/), counters of SERIAL columns
 *   idx    scope | index id u32 | ...                         -> data of a text index (storage/index/text.c)
 *   seg    scope | table id u32 | last _seq i64               -> a segment of archived rows (parquet/segment.c)
 *   dead   scope | table id u32 | _seq i64                    -> a time: this archived version was replaced or deleted
 *   dead   scope | KL_IDEMPOTENCY_ID u32 | name                   -> stored response of an idempotent request
 *                                                                (request/idempotency.c)
 *   dead   scope | KL_HISTORY_ID or KL_CHANGES_ID u32 | ...      -> row history (storage/history/history.h)
 *   dead   scope | KL_CHANGES_BY_USER_ID u32 | ...            -> index of the history by user (same file)
 *   dead   scope | KL_ERASED_ROWS_ID u32 | ...                -> notes about erased rows (users/erasure/notes.h)
 *   dead   scope | KL_CALLS_ID u32 | ...                      -> tool calls of agents (modules/agents/call_log.c)
 *   dead   scope | KL_STREAMS_ID u32 | ...                    -> durable streams (modules/durable/record.c)
 *   dead   scope | KL_USAGE_ID u32 | ...                      -> storage quota usage (storage/quota/ledger.c)
 *   log    topic id u32 | partition u16 | offset u64          -> a topic message (topic_log/message.c)
 *   meta   object kind u8 | id bytes                          -> a record of that kind (catalog/, auth/, the engine)
 *
 * Indexes and tables share one id space.
 *
 * Row format, version 1:
 *   u8  format (1)
 *   u8  flags: 1 tombstone, 2 has lineage, 4 moved (see kl_row_head.moved), 8 omits NULL vectors (format 28)
 *   varint schema version of the table
 *   [lineage: varint (_seq - origin_seq), varint (_seq - prev_seq)]   origin: first version; prev: replaced version
 *   null bitmap, (columns + 7) / 8 bytes, bit set = NULL
 *   fixed part: the bytes of each fixed-size column in layout order (zeros if NULL): BOOLEAN 1, SMALLINT 2, INT DATE
 *               FLOAT 4, BIGINT DOUBLE TIMESTAMP DATETIME TIME 8, UUID DECIMAL 16, EMBEDDING 4*dim; little-endian
 *               NUMERIC without a precision 17: a DECIMAL, then its scale
 *               INTERVAL 16: i64 microseconds, i32 days, i32 months
 *               With the flag 8, an EMBEDDING that is NULL has no bytes.
 *   u32 end offset of each variable-length column, relative to the start of the variable part
 *   variable part
 *   [tombstone only, format 29: u8 1, and a bitmap of the NULLs that replace dropped values (kv/dropped.h)]
 *
 * A tombstone contains the values of the row that it deleted, possibly without the long ones (txn/dml/tombstone.h).
 * A tombstone with origin_seq 0, which no other row has, was written without reading its row. It has only the key, and
 * NULL in the other columns, whose values remain in the archived version prev_seq for as long as that version exists.
 *
 * A column is located by its id in the layout of the schema version that wrote the row, so one column can be read
 * without decoding the others.
 *
 * A kl_kv and its snapshots may be used from any thread. A kl_batch or kl_iter belongs to one thread. */
#ifndef KL_KV_H
#define KL_KV_H

#include "types/types.h"

/* ---- the database ---- */
struct kl_kv;
struct kl_kv_options {
    const char *path;          /* database directory; created if it does not exist */
    size_t block_cache_bytes;  /* size of the block cache, which is allocated on demand; 0 means 32 MiB */
    size_t write_buffer_bytes; /* total size of all write buffers; 0 means 64 MiB */
    int max_open_files;  /* limit on open files; 0 means 512, or a quarter of the process's limit if that is lower */
    int background_jobs; /* number of concurrent flushes and compactions; 0 means 2 */
    size_t bulk_ops;     /* number of operations from which a batch is committed by ingesting files; 0 means 20,000 */
    /* Disables the write-ahead log, for callers that replay commits from a log of their own. After a crash, all column
     * families are at the same earlier commit. kl_batch_is_large is always false in this mode. */
    bool no_log;
    const struct kl_master_key *master_key; /* borrowed; NULL if the files are not encrypted */
};
/* Opens the store, creating it if necessary, and runs crash recovery. The caller closes *ret with kl_kv_close.
 * Returns KL_E_CORRUPT if a database file is corrupt. */
enum kl_rc kl_kv_open(const struct kl_kv_options *options, struct kl_kv **ret, struct kl_err *err);
/* Closes the store. All snapshots and iterators must have been released. Accepts NULL. */
void kl_kv_close(struct kl_kv *s);
/* Returns the keys of the store's files (crypto/keyset.h), or NULL if it has no master key. */
struct kl_keyset *kl_kv_keys(const struct kl_kv *s);

enum kl_cf { KL_CF_META, KL_CF_ROW, KL_CF_PK, KL_CF_IDX, KL_CF_SEG, KL_CF_DEAD, KL_CF_LOG, KL_CF_COUNT };

/* ---- keys ---- */
/* The value 3 is reserved for the partitions of SHARED tables. */
enum kl_scope_kind { KL_SCOPE_USER = 1, KL_SCOPE_SHARED = 2 };
struct kl_scope {
    uint16_t shard;
    uint8_t kind;
    struct kl_slice user; /* user id of at most KL_USER_ID_MAX bytes; empty in a SHARED scope */
};
#define KL_USER_ID_MAX 128
#define KL_KEY_PREFIX_MAX (2 + 1 + 1 + KL_USER_ID_MAX + 4)
/* The maximum size of an encoded primary key or index entry, in bytes. It holds what PostgreSQL can index without
 * compression. */
#define KL_PK_MAX 2816
/* A fixed-size buffer for building a key, usually on the stack. */
struct kl_key {
    uint16_t len;
    char data[KL_KEY_PREFIX_MAX + KL_PK_MAX];
};
/* Returns the bytes of the key, which point into *k. */
static inline struct kl_slice kl_key_view(const struct kl_key *k) { return kl_slice(k->data, k->len); }
/* Sets *k to the prefix of all keys in a scope (one user's data or the shared data). */
void kl_key_scope(struct kl_key *k, const struct kl_scope *scope);
/* Sets *k to the prefix of a partition: scope | table. */
void kl_key_partition(struct kl_key *k, const struct kl_scope *scope, uint32_t table);
/* Sets *k to scope | table | seq, the key format of the row, seg and dead column families. */
void kl_key_row(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t seq);
/* Sets *k to the key of a primary key entry. `pk` is the output of kl_pk_encode. */
void kl_key_pk(struct kl_key *k, const struct kl_scope *scope, uint32_t table, struct kl_slice pk);
/* Sets *k to the key of an index entry. `encoded` is the output of kl_index_encode for all columns or for the leading
 * ones. If seq is 0, it is omitted, as in the entries of a unique index. */
void kl_key_index(struct kl_key *k, const struct kl_scope *scope, uint32_t index, struct kl_slice encoded, int64_t seq);
int64_t kl_key_row_seq(struct kl_slice row_key); /* Returns the _seq stored in the last eight bytes of a row key. */
/* Splits a row or pk key into its scope, its table id and the remaining bytes. The results point into `key`. Returns
 * KL_E_CORRUPT if the key is malformed. */
enum kl_rc kl_key_parse(
    struct kl_slice key, struct kl_scope *ret_scope, uint32_t *ret_table, struct kl_slice *ret_rest);
/* Replaces *k with the smallest key that sorts after every key with the prefix *k. Returns false if there is no such
 * key because all bytes are 0xff. */
bool kl_key_next_prefix(struct kl_key *k);

/* Appends an order-preserving encoding of primary key values to `out`. The values must be non-NULL and have the types
 * of their columns. Integers and temporal values have their sign bit flipped, and floats are in total order. In text
 * and bytes, 0x00 is escaped as 0x00 0xff, and 0x00 0x00 ends the value. Bit i of `any_scale` is set if value i
 * belongs to a NUMERIC column without a precision (see kl_table_any_scale).
 *
 * Returns KL_E_TOO_LARGE if the encoding exceeds KL_PK_MAX, and KL_E_TYPE for EMBEDDING, JSON and FILE values. */
enum kl_rc kl_pk_encode(
    const struct kl_val *vals, size_t n, uint32_t any_scale, struct kl_buf *out, struct kl_err *err);

/* Appends an order-preserving encoding of secondary index columns, which may be NULL. Each column is the byte 1
 * followed by its kl_pk_encode bytes, or the byte 2 for NULL, so NULLs sort last. The encoding of the leading columns
 * is a prefix of the encoding of all columns. Returns KL_E_TOO_LARGE if the encoding exceeds KL_PK_MAX - 8. */
enum kl_rc kl_index_encode(
    const struct kl_val *vals, size_t n, uint32_t any_scale, struct kl_buf *out, struct kl_err *err);

/* ---- rows ---- */
/* A kl_layout describes where one schema version stores each column in a row. It is immutable once built. */
struct kl_layout_col {
    uint32_t column_id;
    struct kl_type type;
};
struct kl_layout {
    uint32_t schema_version;
    uint16_t n_cols, n_var, n_vectors;
    uint32_t fixed_size, vectors_size; /* the size of the whole fixed part, and of its EMBEDDING columns */
    uint16_t *vectors;                 /* the positions of the EMBEDDING columns, in ascending order */
    const struct kl_layout_col *cols;  /* the columns in layout order; borrowed from the caller of kl_layout_init */
    struct kl_layout_slot {
        uint32_t at;  /* byte offset in the fixed part, or index among the variable-length columns */
        uint8_t repr; /* physical representation of the column's type (enum kl_repr) */
    } * slots;        /* one entry per column */
};
#define KL_ROW_MAX_COLS 1024
#define KL_ROW_MAX_BYTES (16u << 20)
/* Computes the layout of at most KL_ROW_MAX_COLS columns. `cols` must outlive the layout. */
void kl_layout_init(struct kl_layout *l, uint32_t schema_version, const struct kl_layout_col *cols, size_t n);
/* Frees the memory allocated by kl_layout_init. */
void kl_layout_deinit(struct kl_layout *l);

struct kl_row_head {
    uint32_t schema_version;
    bool tombstone;
    /* true for the tombstone of a row whose primary key was updated; the next row in its commit has the new key.
     * Archives do not store this flag. */
    bool moved;
    bool omits_null_vectors; /* describes the body, so kl_row_encode ignores this field and decides for itself */
    int64_t seq;             /* the row's _seq, which is stored in the key and not in the row bytes */
    /* _seq of the row's first version: equal to seq if never updated, 0 if unknown (see the file comment) */
    int64_t origin_seq;
    int64_t prev_seq; /* _seq of the version that this one replaced, or 0 for the first version */
};
/* Encodes a row and appends it to `out`. `vals` has l->n_cols values, each NULL or of exactly its column's type.
 * Returns KL_E_TOO_LARGE if the row exceeds KL_ROW_MAX_BYTES. */
enum kl_rc kl_row_encode(const struct kl_layout *l, const struct kl_row_head *head, const struct kl_val *vals,
    struct kl_buf *out, struct kl_err *err);
/* Decodes only the row header, so that the caller can choose the layout. Returns KL_E_CORRUPT if it is malformed. */
enum kl_rc kl_row_head(struct kl_slice row, int64_t seq, struct kl_row_head *ret);
/* Decodes the row header and sets *ret_body to the bytes after it. Returns KL_E_CORRUPT if the header is malformed. */
enum kl_rc kl_row_split(struct kl_slice row, int64_t seq, struct kl_row_head *ret, struct kl_slice *ret_body);
/* Appends an encoded row header. Appending the body that it describes completes the row. */
void kl_row_put_head(const struct kl_row_head *head, struct kl_buf *out);
/* A validated view that borrows the bytes of a row. All offsets are within the row, so kl_row_get cannot read out of
 * bounds. */
struct kl_row_view {
    const struct kl_layout *layout;
    struct kl_row_head head;
    const char *nulls, *fixed, *var_ends, *var;
    uint32_t var_len;
};
/* Validates a row against the layout and creates a view of it. Returns KL_E_CORRUPT if the row does not match. */
enum kl_rc kl_row_open(const struct kl_layout *l, struct kl_slice row, int64_t seq, struct kl_row_view *ret);
/* Works like kl_row_open for a row that kl_row_split has already split. *ret is undefined after an error. */
enum kl_rc kl_row_open_body(
    const struct kl_layout *l, const struct kl_row_head *head, struct kl_slice body, struct kl_row_view *ret);
/* Reads the column at a position in the layout. The value borrows the row's bytes. An EMBEDDING is unaligned and must
 * be copied before it is used as floats. */
void kl_row_get(const struct kl_row_view *v, unsigned index, struct kl_val *ret);
/* Appends a tombstone for `row` that has the same values, the new `seq`, and `row` as its previous version. It copies
 * old_head->moved. Returns KL_E_CORRUPT if the row is malformed or is already a tombstone. */
enum kl_rc kl_row_to_tombstone(
    struct kl_slice row, const struct kl_row_head *old_head, int64_t seq, struct kl_buf *out);

/* ---- provisional _seq values of a transaction ---- */
/* Uncommitted rows have the provisional _seq KL_PROVISIONAL_SEQ + i, which is greater than every final _seq and
 * therefore newer than every snapshot. The writer thread assigns final values when it copies the batch
 * (kl_batch_append). */
#define KL_PROVISIONAL_SEQ (INT64_MAX / 16 * 15 + 1)
/* Returns the final value of a _seq: KL_PROVISIONAL_SEQ + i maps to id i of `seqs`, a block of allocated ids. Other
 * values, including 0, are returned unchanged. */
static inline int64_t kl_seq_resolve(int64_t seq, const struct kl_snowflake_block *seqs) {
    return seq < KL_PROVISIONAL_SEQ ? seq : kl_snowflake_at(seqs, (uint32_t)(seq - KL_PROVISIONAL_SEQ));
}
/* Maximum size of an encoded row header. */
#define KL_ROW_HEAD_MAX 32
/* Applies kl_seq_resolve to the _seq values in a row's header. The row must be well-formed. Writes the new header to
 * `head` and returns it, and sets *ret_body to the unchanged rest of the row. */
struct kl_slice kl_row_resolve_seqs(struct kl_slice row, int64_t seq, const struct kl_snowflake_block *seqs,
    char head[KL_ROW_HEAD_MAX], struct kl_slice *ret_body);

/* ---- snapshots and reads ---- */
struct kl_snapshot; /* a point-in-time view; all functions treat NULL as the latest state */
/* Returns a snapshot of the latest state. The caller releases it with kl_snapshot_release. */
struct kl_snapshot *kl_snapshot_take(struct kl_kv *s);
void kl_snapshot_release(struct kl_kv *s, struct kl_snapshot *snap); /* Releases a snapshot. Accepts NULL. */

/* A value that stays pinned in RocksDB's memory until kl_pinned_release. */
struct kl_pinned {
    struct kl_slice value;
    void *handle;
};
/* Reads the value of a key, which the caller releases with kl_pinned_release. Returns KL_E_NOT_FOUND, without setting a
 * message, if the key does not exist. */
enum kl_rc kl_kv_get(struct kl_kv *s, struct kl_snapshot *snap, enum kl_cf cf, struct kl_slice key,
    struct kl_pinned *ret, struct kl_err *err);
/* Releases a pinned value. Accepts a zeroed struct. */
void kl_pinned_release(struct kl_pinned *p);
/* Declares a value that is released when it goes out of scope: `kl_auto_pinned p = {0};` */
#define kl_auto_pinned __attribute__((cleanup(kl_pinned_release))) struct kl_pinned
/* Works like kl_kv_get, but reads only flushed data. In a store without a write-ahead log, that is the state that
 * would survive a crash. */
enum kl_rc kl_kv_get_durable(
    struct kl_kv *s, enum kl_cf cf, struct kl_slice key, struct kl_pinned *ret, struct kl_err *err);

/* An iterator over the keys that start with a prefix. Keys and values are valid until the next move. */
struct kl_iter;
struct kl_iter_options {
    enum kl_cf cf;
    struct kl_slice prefix;   /* only keys with this prefix are returned; copied by the iterator */
    struct kl_snapshot *snap; /* snapshot to read, or NULL for the latest state */
    /* Optional lower bound, which is copied. It keeps a backward scan from stepping through deleted keys below the
     * range of interest. */
    struct kl_slice from;
    /* Limits the work of a caller on an event loop or a writer thread; 0 means no limit. The iterator ends with
     * KL_E_NEEDS_POOL if one step would skip more deleted keys than this, or if it still has to read rows from a file
     * after 20 ms. */
    uint64_t max_deleted;
    bool reads_once; /* the blocks that the iterator reads are not added to the block cache */
};
/* Creates an iterator, which must be positioned with a seek before use. The caller frees it with kl_iter_free or
 * kl_iter_end. */
struct kl_iter *kl_iter_new(struct kl_kv *s, const struct kl_iter_options *options);
/* Frees the iterator. Accepts NULL. */
void kl_iter_free(struct kl_iter *it);
/* Declares an iterator that is freed when it goes out of scope: `kl_auto_iter *it = ...;` */
#define kl_auto_iter __attribute__((cleanup(kl_iter_free_ptr_))) struct kl_iter
static inline void kl_iter_free_ptr_(struct kl_iter **p) { kl_iter_free(*p); } /* used by the macro */
/* Restricts the iterator to [from, to) from the next seek on, so that it does not step through deleted keys outside
 * that range. The bounds must be within the prefix, and are copied. */
void kl_iter_narrow(struct kl_iter *it, struct kl_slice from, struct kl_slice to);
void kl_iter_seek_first(struct kl_iter *it); /* Moves to the first key with the prefix. */
/* Moves to the last key with the prefix. */
void kl_iter_seek_last(struct kl_iter *it);
void kl_iter_seek(struct kl_iter *it, struct kl_slice key); /* Moves to the first key that is >= key. */
/* Moves to the next key. The iterator must be valid. */
void kl_iter_next(struct kl_iter *it);
/* Moves to the previous key. The iterator must be valid. */
void kl_iter_prev(struct kl_iter *it);
/* Returns false at the end of the prefix or after an error; kl_iter_status distinguishes the two. */
bool kl_iter_valid(struct kl_iter *it);
/* Returns the current key, which is valid until the next move. */
struct kl_slice kl_iter_key(struct kl_iter *it);
/* Returns the current value, which is valid until the next move. */
struct kl_slice kl_iter_value(struct kl_iter *it);
/* Returns the error that ended the iteration, or KL_OK. */
enum kl_rc kl_iter_status(struct kl_iter *it, struct kl_err *err);
/* Frees the iterator. Returns rc, or the iterator's status if rc is KL_OK. */
enum kl_rc kl_iter_end(struct kl_iter *it, enum kl_rc rc, struct kl_err *err);
/* Returns KL_OK if any key starts with options->prefix, and KL_E_NOT_FOUND if none does. */
enum kl_rc kl_kv_has(struct kl_kv *s, const struct kl_iter_options *options, struct kl_err *err);

/* ---- batches: uncommitted changes that can be read together with the store ---- */
struct kl_batch;
/* Creates an empty batch. The caller frees it with kl_batch_free. */
struct kl_batch *kl_batch_new(struct kl_kv *s);
/* Frees the batch. Accepts NULL. */
void kl_batch_free(struct kl_batch *b);
/* Declares a batch that is freed when it goes out of scope: `kl_auto_batch *b = ...;` */
#define kl_auto_batch __attribute__((cleanup(kl_batch_free_ptr_))) struct kl_batch
static inline void kl_batch_free_ptr_(struct kl_batch **p) { kl_batch_free(*p); } /* used by the macro */
/* Returns a read-only copy in constant time. It borrows b's operations, which must stay until the caller frees it. */
struct kl_batch *kl_batch_copy(const struct kl_batch *b);
/* Removes all operations and save points from the batch. */
void kl_batch_clear(struct kl_batch *b);
/* Makes reads through the batch use this snapshot instead of the latest state. The snapshot must outlive those
 * reads. */
void kl_batch_set_snapshot(struct kl_batch *b, struct kl_snapshot *snap);
/* Adds an operation that sets a key. The key and the value are copied. */
void kl_batch_put(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value);
/* Adds an operation that deletes a key. The key is copied. */
void kl_batch_del(struct kl_batch *b, enum kl_cf cf, struct kl_slice key);
/* Flags for where an operation contains a _seq, so that kl_batch_append can replace provisional values. */
enum kl_seq_at {
    KL_SEQ_IN_KEY = 1,   /* the _seq is in the last eight bytes of the key, big-endian */
    KL_SEQ_IN_VALUE = 2, /* the _seq is in the last eight bytes of the value, big-endian */
    KL_SEQ_IN_ROW = 4,   /* the value is a row whose header contains a _seq; the row's own _seq is in the key */
};
/* Works like kl_batch_put for an operation that contains a _seq. `at` is a combination of enum kl_seq_at flags. */
void kl_batch_put_seq(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value, unsigned at);
/* Works like kl_batch_del for a key that ends with a _seq. */
void kl_batch_del_seq(struct kl_batch *b, enum kl_cf cf, struct kl_slice key);
/* Appends the operations of `from` to `to`, replacing provisional _seq values with final ones from `seqs`. */
void kl_batch_append(struct kl_batch *to, const struct kl_batch *from, const struct kl_snowflake_block *seqs);
/* Adds an operation that deletes the keys in [from, to). An empty `to` means the end of the column family. Keys that
 * the batch writes later are not affected. Reads through the batch do not see the deletion. */
void kl_batch_del_range(struct kl_batch *b, enum kl_cf cf, struct kl_slice from, struct kl_slice to);
/* Sets a save point, which kl_batch_rollback or kl_batch_release_save_point removes. Save points can be nested. */
void kl_batch_save_point(struct kl_batch *b);
/* Sorts the operations by key, and discards all save points. The batch is then committed through kl_batch_append or
 * kl_bulk_new, much faster if it is large. Only the last operation for each key is kept, except in the row column
 * family, so that a row version that was replaced within the batch still appears in the log. */
void kl_batch_sort(struct kl_batch *b);
/* Rolls back to the newest save point and removes it. The cost is at most linear in the size of the batch, and zero if
 * nothing was written since the save point. */
void kl_batch_rollback(struct kl_batch *b);
void kl_batch_release_save_point(
    struct kl_batch *b); /* Removes the newest save point and keeps the operations added since. */
size_t kl_batch_count(const struct kl_batch *b); /* Returns the number of operations in the batch. */
struct kl_op;
/* Sets *ret to operation i. Its key and value are valid until the batch changes. */
void kl_batch_op(const struct kl_batch *b, size_t i, struct kl_op *ret);
size_t kl_batch_bytes(const struct kl_batch *b); /* Returns the serialized size of the batch in bytes. */
/* Returns true if the batch puts or deletes this key. Range deletions are ignored. */
bool kl_batch_has(struct kl_batch *b, enum kl_cf cf, struct kl_slice key);
/* Reads a key from the batch or, if the batch has not changed it, from the store. Replaces the contents of `out` with
 * the value. Returns KL_E_NOT_FOUND if the key does not exist or the batch deletes it. */
enum kl_rc kl_batch_get(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_buf *out, struct kl_err *err);
/* Creates an iterator over the store with the batch's changes applied. The batch must not change while the iterator is
 * open. options->snap must be NULL. */
struct kl_iter *kl_batch_iter(struct kl_batch *b, const struct kl_iter_options *options);

/* A prepared large commit. Its operations are written to files in advance, so that committing it blocks other commits
 * no longer than a small one does (bulk.c). */
struct kl_bulk;
/* Returns true if the batch is large enough to be committed by ingesting table files (kl_bulk_new), and has no range
 * deletion. */
bool kl_batch_is_large(const struct kl_batch *b);
/* Prepares a large commit from a sorted, large batch, replacing provisional _seq values as kl_batch_append does. It is
 * slow, and can run on any thread. The caller frees *ret with kl_bulk_free. Returns KL_E_DISK_FULL if the files do not
 * fit on the disk. */
enum kl_rc kl_bulk_new(
    const struct kl_batch *from, const struct kl_snowflake_block *seqs, struct kl_bulk **ret, struct kl_err *err);
/* Frees a large commit and deletes its files, except those that recovery or log readers need. Accepts NULL. */
void kl_bulk_free(struct kl_bulk *b);
/* Adds a prepared large commit to a batch. `from` can be committed only once, and must outlive that commit. Reads
 * through the batch do not see the operations in its files. */
void kl_batch_append_bulk(struct kl_batch *to, struct kl_bulk *from);

/* Applies all the batches in one atomic write. If `sync` is set, they are durable on return.
 *
 * Like every write, it can return KL_E_DISK_FULL, which means that nothing was written and the commit can be retried.
 * After any other error, the caller must not acknowledge any part of the commit, and the store rejects writes
 * (kl_kv_failed) until the process restarts. */
enum kl_rc kl_kv_commit(struct kl_kv *s, struct kl_batch *const *batches, size_t n, bool sync, struct kl_err *err);
/* Returns true if a write has failed, which makes the store read-only until the process restarts. */
bool kl_kv_failed(struct kl_kv *s);
/* Checks the disk space before a write that adds data. Returns KL_E_DISK_FULL if the remaining space is reserved for
 * deletions. */
enum kl_rc kl_kv_check_space(struct kl_kv *s, struct kl_err *err);
/* Works like kl_kv_check_space for file uploads, which must leave more space free because they fill a disk
 * quickly. */
enum kl_rc kl_kv_check_file_space(struct kl_kv *s, struct kl_err *err);
/* Returns true if the store has not failed and the disk has space for new data. */
bool kl_kv_is_writable(struct kl_kv *s);
/* Returns KL_E_DISK_FULL if the disk has no space for a commit of this size. This is the final check, and applies to
 * deletions too. A store without a write-ahead log commits to memory, so it leaves this check to the caller. */
enum kl_rc kl_kv_check_commit(struct kl_kv *s, size_t bytes, struct kl_err *err);
bool kl_kv_is_full(struct kl_kv *s); /* Returns true if the disk is too full even for a deletion. */
/* Returns true if RocksDB rejects writes because it ran out of disk space for a table file. */
bool kl_kv_is_stalled(struct kl_kv *s);
/* Returns true if RocksDB appears to have deadlocked while recovering from a full disk. Such a store accepts no writes
 * and cannot be closed, so the process must restart. One thread must call this several times per second. */
bool kl_kv_is_deadlocked(struct kl_kv *s);
/* Frees the disk space that the reserve file (reserve.c) holds for emergencies, except for the space needed to restart
 * without a write-ahead log. Returns false if there was nothing left to release. */
bool kl_kv_release_reserve(struct kl_kv *s);
/* Resumes writes if a full disk has space again, and creates the file that reserves space for startup (reserve.c). One
 * thread calls it about once a second. It also starts the background compactions that reclaim the space of deleted
 * data (reclaim.c). */
void kl_kv_poll_disk(struct kl_kv *s);
/* Flushes the memtables of a column family, so that reads use sorted files. This is useful after many keys were
 * inserted out of order. */
enum kl_rc kl_kv_flush(struct kl_kv *s, enum kl_cf cf, struct kl_err *err);
/* Creates the directory `path` with a consistent copy of the store, taken at some point during the call. Appends the
 * value that the meta key `key` has in the copy to `out`. While a store stays open, *.sst files with the same name are
 * identical in all of its checkpoints. */
enum kl_rc kl_kv_checkpoint(
    struct kl_kv *s, const char *path, struct kl_slice key, struct kl_buf *out, struct kl_err *err);
/* Returns the approximate disk usage of a key range in bytes, or 0 on an error. */
uint64_t kl_kv_range_bytes(struct kl_kv *s, enum kl_cf cf, struct kl_slice from, struct kl_slice to);
/* Physically removes previously deleted data from all files of the store. It covers the meta and log column families,
 * and the keys with the n prefixes in the others. It waits for snapshots that can still see the data and rewrites many
 * files, so call it only from background jobs. Returns KL_E_TIMEOUT if a reader holds the data beyond its time limit,
 * and KL_E_CANCELLED if *stop is set. `stop` may be NULL. */
enum kl_rc kl_kv_scrub(
    struct kl_kv *s, const struct kl_slice *prefixes, size_t n, const _Atomic bool *stop, struct kl_err *err);
/* Works like kl_kv_scrub for all keys, but ends no snapshot. */
enum kl_rc kl_kv_scrub_all(struct kl_kv *s, const _Atomic bool *stop, struct kl_err *err);
/* Returns the position (RocksDB sequence number) of the last committed operation. Once kl_kv_oldest_snapshot()
 * reaches this position, no snapshot can see data that was deleted or replaced before the call. */
uint64_t kl_kv_last_position(struct kl_kv *s);
/* Returns the position (RocksDB sequence number) of the oldest snapshot, or the last committed position if there is no
 * snapshot. */
uint64_t kl_kv_oldest_snapshot(struct kl_kv *s);
/* Requests the release of the long-lived snapshots that exist now, because deleted data must become unreadable. */
void kl_kv_recall_snapshots(struct kl_kv *s);
/* Returns the number of calls to kl_kv_recall_snapshots. The holder of a long-lived snapshot reads it before taking
 * the snapshot, and releases the snapshot soon after the number has changed. */
uint64_t kl_kv_snapshot_recalls(struct kl_kv *s);

/* ---- reading commits from the write-ahead log (tail.c) ---- */
/* Returns the position that the next committed operation will have. Operations are numbered consecutively in commit
 * order. */
uint64_t kl_kv_next_position(struct kl_kv *s);
struct kl_commit_at {
    uint64_t position, next; /* positions of the commit's first operation and of the following commit */
};
/* these enum values are stored on disk; see commit/entry.c */
enum kl_op_kind { KL_OP_PUT = 1, KL_OP_DELETE = 2, KL_OP_RANGE = 3 };
struct kl_op {
    enum kl_op_kind kind;
    enum kl_cf cf;
    struct kl_slice key;   /* for KL_OP_RANGE, the inclusive start of the range */
    struct kl_slice value; /* for KL_OP_RANGE, the exclusive end of the range */
};
/* A reader that returns commits from the write-ahead log in order. It belongs to one thread. */
struct kl_tail;
/* Creates a reader that starts at `from`, which must be the first position of a commit. The caller frees it with
 * kl_tail_free. */
struct kl_tail *kl_tail_new(struct kl_kv *s, uint64_t from);
void kl_tail_free(struct kl_tail *t); /* Frees the reader. Call it before the store is closed. Accepts NULL. */
/* Returns the position of the next commit to read. */
uint64_t kl_tail_position(const struct kl_tail *t);
/* Advances to the next commit, syncing the log first so that the commit is durable. Returns KL_E_END if there is no
 * further commit yet, and KL_E_NOT_FOUND if the commit is no longer retained or the position is past the end of the
 * log. */
enum kl_rc kl_tail_next(struct kl_tail *t, struct kl_commit_at *ret, struct kl_err *err);
/* Reads the next operation of the current commit. Its key and value are valid until the next call of kl_tail_op or
 * kl_tail_next. Returns KL_E_END after the last operation. */
enum kl_rc kl_tail_op(struct kl_tail *t, struct kl_op *ret, struct kl_err *err);
/* Deletes the log files that contain only commits before the position `before`, which all readers must have reached.
 * UINT64_MAX means that there are no readers. It also deletes the oldest unread files if they total more than 4 GiB.
 * Log files are retained until it is called. It can be called from any thread. */
void kl_kv_trim_log(struct kl_kv *s, uint64_t before);

struct kl_kv_stats {
    uint64_t disk_bytes, memtable_bytes, cache_bytes, keys_estimate[KL_CF_COUNT];
    /* free and total size of the file system; blocks reserved for root do not count as free */
    uint64_t disk_free_bytes, disk_total_bytes;
};
/* Collects the store's disk usage, memory usage and estimated key counts. */
void kl_kv_stats(struct kl_kv *s, struct kl_kv_stats *ret);
/* Gets the free and total size of the store's file system, as in kl_kv_stats. */
void kl_kv_disk(const struct kl_kv *s, uint64_t *ret_free_bytes, uint64_t *ret_total_bytes);

#endif
