/* What the files of this folder share: the store's insides and the translation of RocksDB's
 * errors. */
#ifndef KL_STORE_INTERNAL_H
#define KL_STORE_INTERNAL_H

#include "store/store.h"
#include <rocksdb/c.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

struct kl_store {
    /* Written by kl_store_open and read-only afterwards, up to kept_bytes. */
    rocksdb_t *db;
    rocksdb_column_family_handle_t *cf[KL_CF_COUNT];
    uint32_t cf_id[KL_CF_COUNT + 1];            /* RocksDB's numbers of them, and of cf_default */
    rocksdb_column_family_handle_t *cf_default; /* RocksDB insists on it; see scrub.c and bulk.c */
    rocksdb_cache_t *cache;
    rocksdb_readoptions_t *read_latest;
    rocksdb_writeoptions_t *write_synced, *write_unsynced, *write_ranges; /* the last one is synced too */
    char *path;
    size_t bulk_ops;                           /* from which on a batch is large */
    bool no_log;                               /* so what is on disk has to be of one moment */
    uint64_t kept_bytes;                       /* of free disk space; see room.c */
    atomic_bool has_reserve;                   /* or cannot have one */
    atomic_bool is_low;                        /* as far as is known, there is less than twice as much */
    atomic_bool waits;                         /* RocksDB refused a write, as a table file had found no room */
    atomic_bool failed;                        /* set by any thread, never cleared */
    _Atomic uint64_t gone[KL_CF_COUNT];        /* bytes that were deleted and may still be on disk */
    _Atomic uint64_t ranges_gone[KL_CF_COUNT]; /* the same, of ranges that a store without a log has removed */
    _Atomic uint64_t bulks;                    /* numbers given out; see bulk.c */
    atomic_bool log_is_read;                   /* as far as is known */
    pthread_mutex_t kept_lock;
    struct kl_store__kept { /* files of operations that belong to the log; in their order */
        uint64_t number, position;
    } * kept; /* guarded by kept_lock, as the next */
    size_t n_kept, cap_kept;
    /* Each commit shares it; one that takes files in has it alone. */
    pthread_rwlock_t commits;
    _Atomic uint64_t turn; /* odd: a large commit is half done, and whoever reads the latest state reads `before` */
    pthread_mutex_t before_lock;
    struct kl_snapshot *before; /* guarded by before_lock */
};

/* Read options with the snapshot already in them, so that a point read makes none. */
struct kl_snapshot {
    const rocksdb_snapshot_t *snap;
    rocksdb_readoptions_t *read;
    _Atomic uint32_t refs;
};

/* ---- the latest state (latest.c) ---- */
/* A read of it. It begins anew when kl_store__latest_end says that a large commit came in between: that is half there
 * for a moment. */
struct kl_store__latest {
    uint64_t turn;
    struct kl_snapshot *snap; /* to read at; NULL: without one */
};
struct kl_store__latest kl_store__latest_begin(struct kl_store *s);
bool kl_store__latest_end(struct kl_store *s, struct kl_store__latest *l);
/* Between the two, which the only commit under way calls, nobody sees what it does. */
void kl_store__hide(struct kl_store *s);
void kl_store__show(struct kl_store *s);

/* RocksDB counts what each thread does; nobody reads the counters, and they cost a scan 6 %. Called by whatever a
 * thread does first. */
static inline void kl_store__no_counters(void) {
    static __thread bool done;
    if (!done) {
        rocksdb_set_perf_level(rocksdb_disable);
        done = true;
    }
}

#define KL_STORE__MANIFEST_BYTES ((size_t)1 << 20)    /* then RocksDB's list of files starts over */
char *kl_store__write_out_moment(struct kl_store *s); /* returns RocksDB's error */
enum kl_rc kl_store__refuse_if_failed(struct kl_store *s, struct kl_err *err); /* for whatever writes */

void kl_store__reclaim_ranges(struct kl_store *s); /* frees the disk that ranges_gone take, whatever it costs */

/* ---- reserve.c; path: of the database, kept: kept_bytes ---- */
/* Gives the reserve back to a full disk. Before the database is opened. KL_E_DISK_FULL: there is none. */
enum kl_rc kl_store__use_reserve(const struct kl_store *s, struct kl_err *err);
/* Makes it where there is room. True: there is one, or there cannot be. */
bool kl_store__keep_reserve(const char *path, uint64_t kept);

/* Translates and frees RocksDB's error text. KL_E_DISK_FULL: nothing was written, and RocksDB goes on by itself. */
enum kl_rc kl_store__error(char *rocks_error, const char *doing, struct kl_err *err);
/* The end of a write: error is RocksDB's, or NULL. */
enum kl_rc kl_store__end_write(struct kl_store *s, char *error, const char *doing, struct kl_err *err);
/* A batch as RocksDB reads it. */
enum kl_rc kl_store__write(
    struct kl_store *s, struct kl_slice rep, const rocksdb_writeoptions_t *how, struct kl_err *err);

/* ---- options.c ---- */
#define KL_STORE__WRITE_BUFFER_BYTES ((size_t)64 << 20) /* unless an option says something else */
#define KL_STORE__WRITE_BUFFER_MIN ((size_t)1 << 20)
const char *kl_store__family_name(int cf);
/* The caller destroys what these return. */
rocksdb_options_t *kl_store__family_options(enum kl_cf cf, rocksdb_cache_t *cache, size_t write_buffer);
rocksdb_options_t *kl_store__table_options(struct kl_store *s, enum kl_cf cf); /* for table files of a family */
rocksdb_options_t *kl_store__db_options(const struct kl_store_options *options, size_t write_buffer);

/* ---- bulk.c ---- */
/* Keys of the family "default". The first operation of a commit there says what it is. */
#define KL_STORE__BULK "bulk "  /* and a number: the record of a large commit; a deletion is its end */
#define KL_STORE__AGAIN "again" /* operations of a large commit, after a crash */
/* The operations of a large commit that are in its file, piece by piece. */
struct kl_store__pieces {
    FILE *file; /* NULL: not open */
    char *piece;
    size_t cap;
};
/* KL_E_NOT_FOUND: there is no such file any more. */
enum kl_rc kl_store__pieces_open(
    struct kl_store *s, struct kl_slice number, struct kl_store__pieces *ret, struct kl_err *err);
/* A batch as RocksDB reads it, until the next call. KL_E_END. */
enum kl_rc kl_store__pieces_next(struct kl_store__pieces *p, struct kl_slice *ret, struct kl_err *err);
void kl_store__pieces_close(struct kl_store__pieces *p); /* twice is fine */
/* Removes files of operations that nobody who reads the log needs: those before a position, and the oldest ones until
 * the others take no more than so many bytes. */
void kl_store__forget_bulks(struct kl_store *s, uint64_t before, uint64_t most);
/* Before the commit, whose record a restart may find even if it fails; false: it has left nothing behind. */
void kl_store__record_bulks(struct kl_batch *const *batches, size_t n, bool recorded);
/* After the commit of the batches, some of which have a bulk, and before anybody sees it: the rest of it. */
enum kl_rc kl_store__take_bulks(struct kl_store *s, struct kl_batch *const *batches, size_t n, struct kl_err *err);
/* At a start: what a crash has left half done. */
enum kl_rc kl_store__finish_bulks(struct kl_store *s, struct kl_err *err);

/* base of kl_iter_new and kl_batch_iter; `overlay` is NULL or the batch to lay over the store. */
struct kl_iter *kl_iter__new(struct kl_store *s, const struct kl_iter_options *options, struct kl_batch *overlay);

/* ---- batch.c ---- */
struct kl_batch__op {
    uint32_t hash;
    uint32_t chain;                                /* 1 + index of the operation before it in the same chain, 0 none */
    uint32_t key_at, key_len, value_at, value_len; /* in the batch's bytes */
    uint8_t cf;
    bool del;
    bool range; /* a deletion of all keys from `key` to below `value` */
    uint8_t at; /* enum kl_seq_at */
};
struct kl_store *kl_batch__store(const struct kl_batch *b);
/* In the order they were written. */
const struct kl_batch__op *kl_batch__ops(const struct kl_batch *b, size_t *ret_n);
struct kl_slice kl_batch__key(const struct kl_batch *b, const struct kl_batch__op *op);
struct kl_slice kl_batch__value(const struct kl_batch *b, const struct kl_batch__op *op);
/* The batch as RocksDB reads it: a header, then the operations. */
#define KL_BATCH__HEADER 12
struct kl_slice kl_batch__rep(struct kl_batch *b);
bool kl_batch__has_range(const struct kl_batch *b);
/* Appends an operation of `from` that is no range, with real numbers. Returns it. */
const struct kl_batch__op *kl_batch__take_op(struct kl_batch *to, const struct kl_batch *from,
    const struct kl_batch__op *op, const struct kl_snowflake_block *seqs);
/* The commit of the batch takes the bulk along, whose record has this name. */
void kl_batch__carry(struct kl_batch *b, struct kl_bulk *bulk, struct kl_slice name);
struct kl_bulk *kl_batch__bulk(const struct kl_batch *b); /* NULL: none */

/* ---- overlay.c ---- */
/* Merges the newest operations of a batch into `base`, which is bounded to the prefix and stays the
 * caller's. */
struct kl_overlay;
struct kl_overlay *kl_overlay__new(struct kl_batch *b, rocksdb_iterator_t *base, enum kl_cf cf, struct kl_slice prefix);
void kl_overlay__free(struct kl_overlay *o); /* accepts NULL */
void kl_overlay__seek(struct kl_overlay *o, struct kl_slice key);
void kl_overlay__seek_last(struct kl_overlay *o);
void kl_overlay__next(struct kl_overlay *o);
void kl_overlay__prev(struct kl_overlay *o);
bool kl_overlay__valid(const struct kl_overlay *o);
struct kl_slice kl_overlay__key(const struct kl_overlay *o);
struct kl_slice kl_overlay__value(const struct kl_overlay *o);

#endif
