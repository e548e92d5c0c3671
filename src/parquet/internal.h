/* Declarations shared by the files in src/parquet. */
#ifndef KL_PARQUET_INTERNAL_H
#define KL_PARQUET_INTERNAL_H

#include "base/lru.h"
#include "crypto/file.h"
#include "os/memory_file.h"
#include "os/os.h"
#include "parquet/parquet.h"

#include <xxhash.h>
#include <zstd.h>

struct kl_duckdb;

/* ---- parquet.c: a pool of DuckDB instances, each borrowed to write one file ---- */
#define KL_PARQUET__INSTANCES 2

#define KL_PARQUET__LOAD_COUNTERS 1024

struct kl_parquet__cache {
    pthread_mutex_t lock;
    struct kl_map blocks; /* blocks by cache key; this and the following fields are protected by lock */
    struct kl_lru regular, probation;
    size_t bytes, max_bytes;
    uint64_t hits, misses;
    uint64_t n_offered; /* number of calls of kl_parquet__cache_admits for which the cache was full */
    /* recent loads of blocks with wide rows, indexed by the hash of their key */
    struct kl_parquet__loads {
        uint32_t hash, n;
        int64_t since_ms;
    } loads[KL_PARQUET__LOAD_COUNTERS];
};
struct kl_parquet__open_files {
    pthread_mutex_t lock; /* a leaf lock that protects the other fields */
    struct kl_parquet__open_file *slots[128];
    uint64_t n_closes; /* number of calls of kl_parquet_close_files */
};
struct kl_parquet {
    char **directories; /* directories that DuckDB may access; immutable after kl_parquet_new */
    size_t n_directories, memory_bytes;
    pthread_mutex_t lock;
    pthread_cond_t returned;
    struct kl_duckdb
        *idle[KL_PARQUET__INSTANCES]; /* the idle instances and the two counters below are protected by lock */
    size_t n_idle, n_borrowed;
    struct kl_parquet__cache cache;
    struct kl_parquet__open_files files;
};
/* Gets an idle DuckDB instance or creates one. Blocks while KL_PARQUET__INSTANCES instances are in use. */
enum kl_rc kl_parquet__borrow(struct kl_parquet *c, struct kl_duckdb **ret, struct kl_err *err);
/* Returns a borrowed instance to the pool. `d` is NULL if creating the instance failed. */
void kl_parquet__return(struct kl_parquet *c, struct kl_duckdb *d);
/* Returns the calling thread's ZSTD context, which is reused because creating one costs more than a small frame. */
ZSTD_DCtx *kl_parquet__decompressor(void);

/* The system columns that precede the table's columns in a file. */
enum { KL_PARQUET__SEQ, KL_PARQUET__DELETED, KL_PARQUET__ORIGIN, KL_PARQUET__PREV, KL_PARQUET__FIRST };
extern const struct kl_sink_col kl_parquet__head[KL_PARQUET__FIRST];
/* Returns the given schema version of a table, or NULL if the table has no such version. */
const struct kl_table_version *kl_parquet__version(const struct kl_table *t, uint32_t version);

/* ---- stats.c: incremental null count and bounds of one column ---- */
struct kl_parquet__stats {
    struct kl_type type;
    bool ordered; /* the type has an order, so a minimum and a maximum are computed */
    bool any;     /* min and max have been set */
    uint64_t nulls;
    struct kl_val min, max; /* text and bytes bounds point into the arrays below, and may be truncated */
    bool min_cut, max_cut;  /* the bound is a truncated prefix of a longer value */
    char min_bytes[KL_PARQUET_BOUND_BYTES + 1], max_bytes[KL_PARQUET_BOUND_BYTES + 1];
};
/* Initializes empty statistics for a column of the given type. */
void kl_parquet__stats_init(struct kl_parquet__stats *s, struct kl_type type);
/* Updates the null count and the bounds with one value. */
void kl_parquet__stats_add(struct kl_parquet__stats *s, const struct kl_val *v);
/* Finishes the statistics and copies them to *ret, with the bounds in `arena`. Returns false if the arena's budget is
 * exceeded. */
bool kl_parquet__stats_end(
    struct kl_parquet__stats *s, uint32_t column_id, struct kl_arena *arena, struct kl_segment_col *ret);

/* ---- footer.c, file.c: the layout of a segment file ---- */
#define KL_PARQUET__MAGIC 4 /* size of the magic number that precedes the first row group */
/* Parses a Parquet footer into s->group_ends, s->n_groups and s->parts (the sizes of each row group), which are
 * allocated in `arena`. The checksums are not computed; *ret_parts is a writable pointer to s->parts for adding them.
 * `data_end` is the file offset of the footer. */
enum kl_rc kl_parquet__read_footer(struct kl_slice footer, uint64_t data_end, struct kl_arena *arena,
    struct kl_segment *s, struct kl_segment_part **ret_parts, struct kl_err *err);
/* Returns the file offset of a row group's pages. For s->n_groups, returns the end of the last row group. */
uint64_t kl_parquet__group_offset(const struct kl_segment *s, size_t group);
/* Adds the row copy to a newly written file with s->rows rows, and syncs it. Fills in the fields of *s that derive from
 * its contents: bytes, checksum, group_ends, n_groups and parts. */
enum kl_rc kl_parquet__seal(const struct kl_parquet_write *w, const char *file, struct kl_arena *arena,
    struct kl_segment *s, struct kl_err *err);
/* Encrypts and closes the sealed file `plain`, syncs w->file, and updates the header, bytes and checksum of *s. */
enum kl_rc kl_parquet__encrypt(struct kl_memory_file *plain, const struct kl_parquet_write *w, struct kl_arena *arena,
    struct kl_segment *s, struct kl_err *err);
/* The pages and the footer entry of one row group, in memory. */
struct kl_parquet__group {
    char *bytes; /* buffer that holds `pages` and `entry`; the caller frees it */
    struct kl_slice pages, entry;
    uint64_t at; /* file offset of the pages */
};
/* Reads a row group from a file and verifies its checksum. Error messages do not name the segment. */
enum kl_rc kl_parquet__read_group(
    const struct kl_segment *s, const char *file, size_t group, struct kl_parquet__group *ret, struct kl_err *err);
/* Opens the plaintext of a segment's file, and checks its size. The caller frees *ret, even after an error. */
enum kl_rc kl_parquet__open(
    const struct kl_segment *s, const char *file, struct kl_crypto_reader **ret, struct kl_err *err);
/* Reads exactly `bytes` bytes at offset `from`. Returns KL_E_CORRUPT if the file is too short. */
enum kl_rc kl_parquet__read_plain(
    const struct kl_crypto_reader *r, uint64_t from, size_t bytes, char *out, struct kl_err *err);
/* Returns KL_E_CORRUPT if two checksums differ. */
enum kl_rc kl_parquet__check_sum(uint64_t actual, uint64_t expected, struct kl_err *err);

/* A file that DuckDB has written, but that is not sealed yet. */
struct kl_parquet__draft {
    const struct kl_parquet_write *write;
    const struct kl_segment *segment; /* has the schema version, the number of rows and the row groups */
    int fd;
    struct kl_slice end; /* the bytes after the last row group: the footer, its length and the magic number */
};
/* Reads the footer of the draft `fd`, which has s->bytes bytes, into the row groups of *s. *ret_parts is a writable
 * pointer to s->parts. *ret_end is the draft's `end`, whose bytes the caller frees, even after an error. */
enum kl_rc kl_parquet__read_draft_end(int fd, struct kl_arena *arena, struct kl_segment *s,
    struct kl_segment_part **ret_parts, struct kl_slice *ret_end, struct kl_err *err);
/* Reads a row group of a draft. The caller frees ret->bytes, even after an error. */
enum kl_rc kl_parquet__draft_group(
    const struct kl_parquet__draft *d, size_t group, struct kl_parquet__group *ret, struct kl_err *err);
/* Returns a source of the rows of a draft, with the slots of kl_parquet_write.rows. The caller closes it. */
struct kl_source *kl_parquet__draft_rows(const struct kl_parquet__draft *d);
/* Decodes a row group of a draft into a new block, which the caller releases. */
enum kl_rc kl_parquet__draft_block(
    const struct kl_parquet__draft *d, size_t group, struct kl_block **ret, struct kl_err *err);

/* ---- read.c ---- */
/* Memory limit for one decoded row group. When a file is written, `duckdb/` ends a row group with the row that exceeds
 * 8 MiB of long values, and 2,048 rows of 1,024 small columns add 32 MiB. */
#define KL_PARQUET__BLOCK_BYTES_MAX ((size_t)128 << 20)
/* Decodes `bytes`, which is row group `group` of the segment, into a new block, which the caller releases. */
enum kl_rc kl_parquet__decode_group(const struct kl_table *table, const struct kl_segment *s, size_t group,
    const struct kl_parquet__group *bytes, struct kl_block **ret, struct kl_err *err);

/* ---- row_copy_read.c, row_copy_write.c; see row_copy.h ---- */
#define KL_PARQUET__CHECKSUM_BYTES 8
#define KL_PARQUET__TABLE_ENTRY_BYTES 12
/* Returns the checksum of the piece at file offset `at` of the copy with this id. */
static inline uint64_t kl_parquet__piece_checksum(uint64_t id, uint64_t at, struct kl_slice bytes) {
    return XXH3_64bits_withSeed(bytes.ptr, bytes.len, id + at);
}
/* Returns the size of the table of a segment's row copy, including its checksum. */
static inline size_t kl_parquet__table_bytes(const struct kl_segment *s) {
    return (s->n_groups + 1) * KL_PARQUET__TABLE_ENTRY_BYTES + KL_PARQUET__CHECKSUM_BYTES;
}
/* Inserts a row copy before the footer, if it is worthwhile, and sets *ret_id to its id and *ret_bytes to the size of
 * the file. Otherwise the file stays the same, and each output is either unchanged or describes that file. */
enum kl_rc kl_parquet__add_row_copy(
    const struct kl_parquet__draft *d, uint64_t *ret_id, uint64_t *ret_bytes, struct kl_err *err);

/* ---- open_files.c ---- */
struct kl_parquet__open_file {
    uint64_t id; /* of the row copy */
    int fd;
    _Atomic uint32_t refs;
};
struct kl_parquet_local_read;
/* Returns the open file of a segment with a row copy, which the caller releases, or NULL if it cannot be opened. */
struct kl_parquet__open_file *kl_parquet__file_get(
    struct kl_parquet__open_files *files, const struct kl_segment *s, const struct kl_parquet_local_read *read);
/* Releases a reference, and closes the file if it was the last one. Accepts NULL. */
void kl_parquet__file_release(struct kl_parquet__open_file *f);

/* ---- column.c: decoding one column of a row group ---- */
unsigned kl_parquet__physical(struct kl_type t); /* Returns the Parquet physical type that stores a column type. */
struct kl_parquet__column {
    struct kl_type type;
    size_t n_rows;
    struct kl_val *vals; /* output array with one value per row */
};
/* Decodes a column's pages into c->vals. Variable-length values point into the arena. Returns false if the pages are
 * corrupt or were not written with the options in write.c. */
bool kl_parquet__read_column(const struct kl_parquet__column *c, struct kl_slice pages, struct kl_arena *arena);

/* ---- block.c ---- */
#define KL_PARQUET__DIRECTORY (UINT64_MAX - 1)
#define KL_PARQUET__HEAD UINT64_MAX
/* The cache key of a block. */
struct kl_parquet__key {
    uint64_t path[2], checksum, group;
    /* 0 for a whole row group; in the row copy, the number of a block from 1, KL_PARQUET__DIRECTORY or
     * KL_PARQUET__HEAD */
    uint64_t piece;
};
struct kl_block {
    _Atomic uint32_t refs;   /* reference count; the cache holds one reference while the block is cached */
    _Atomic uint32_t misses; /* in a directory of the row copy, the number of uncached reads of its rows */
    ZSTD_DDict *dictionary;  /* owned; only the head of a row copy has one */
    struct kl_buf rows;
    size_t n_rows;
    struct kl_parquet__row_entry {
        int64_t seq;
        size_t end; /* end offset of the row's bytes in `rows` */
    } * entries;
    struct kl_lru *list; /* the LRU list; this and the following fields are protected by the cache's lock */
    struct kl_lru_link lru;
    struct kl_parquet__key key;
};
/* Creates an empty block with one reference. */
struct kl_block *kl_parquet__block_new(void);
/* Frees the unused capacity of a block that has at least one entry, because it can stay in the cache for long. */
void kl_parquet__block_shrink(struct kl_block *b);
/* Returns the cache key of a whole row group. */
struct kl_parquet__key kl_parquet__key_of(const struct kl_segment *s, size_t group);
/* Initializes an empty block cache that holds at most max_bytes. */
void kl_parquet__cache_init(struct kl_parquet__cache *c, size_t max_bytes);
/* Frees the cache and its blocks, which must have no other references. */
void kl_parquet__cache_deinit(struct kl_parquet__cache *c);
/* Adds a block to the cache, if it fits, and returns it. If another thread has already added the same block, releases
 * `b` and returns a reference to the cached block instead. */
struct kl_block *kl_parquet__cache_put(struct kl_parquet__cache *c, struct kl_parquet__key key, struct kl_block *b);
/* Returns true if a block of the row copy should be added: always if it evicts nothing, and otherwise occasionally. */
bool kl_parquet__cache_admits(struct kl_parquet__cache *c, const struct kl_block *b);
/* Returns a new reference to a cached block, or NULL. */
struct kl_block *kl_parquet__cache_get(struct kl_parquet__cache *c, struct kl_parquet__key key);
/* Returns true if more than a quarter of the cache is free. */
bool kl_parquet__cache_has_space(struct kl_parquet__cache *c);

/* ---- thrift.c ---- */

/* A reader for Thrift's compact protocol, which Parquet uses for its footer and page headers. Each field has a type and
 * the difference from the previous field's id, and numbers are LEB128. Malformed input sets the reader's `failed` flag.
 * Specification: https://github.com/apache/thrift/blob/master/doc/specs/thrift-compact-protocol.md */
enum {
    KL_THRIFT_TRUE = 1,
    KL_THRIFT_FALSE,
    KL_THRIFT_BYTE,
    KL_THRIFT_I16,
    KL_THRIFT_I32,
    KL_THRIFT_I64,
    KL_THRIFT_DOUBLE,
    KL_THRIFT_BINARY,
    KL_THRIFT_LIST,
    KL_THRIFT_SET,
    KL_THRIFT_MAP,
    KL_THRIFT_STRUCT
};
struct kl_thrift_field {
    unsigned type, id; /* type and id of the field read last; both are zero at the start of a struct */
};

/* Reads a list header. Returns the number of elements and sets *ret_type to their type. */
uint64_t kl_thrift__list(struct kl_reader *r, unsigned *ret_type);
/* Reads and returns an I16, I32 or I64. A negative value marks the reader as failed. */
uint64_t kl_thrift__size(struct kl_reader *r);
/* Skips one value of the given type, including any nested values. */
void kl_thrift__skip(struct kl_reader *r, unsigned type);
/* Advances within a struct to the field with this id and type, skipping the fields before it. Marks the reader as
 * failed if there is no such field. */
void kl_thrift__enter(struct kl_reader *r, struct kl_thrift_field *at, unsigned id, unsigned type);

#endif
