/* The file format of the Raft log, and the in-memory index that locates entries.
 *
 * A segment is a file named `log-NNNNNNNN`; segments are numbered consecutively. Each holds a sequence of records:
 *
 *     length u32 | kind u8 | type u8 | group u16 | index u64 | term u64 | commit u64 | synced u64 | bytes | xxh3 u64
 *
 *     length  size of the whole record; 0 marks unwritten space
 *     kind    1: entry; 2: vote in `term` for the member in `index`; 3: truncation of the entries from `index` on
 *     type    for an entry, its enum kl__entry_type
 *     group   always 0
 *     commit  commit index at the time of writing
 *     synced  position up to which the log was synced at the time of writing: segment << 32 | offset
 *     xxh3    checksum of the preceding fields, seeded with the segment number because files are recycled uncleared
 *
 * Every segment starts with the current vote, so that the vote survives the removal of older segments.
 *
 * An encrypted segment has two other kinds, which set only `synced`. Its first record, of kind 4, holds the header of
 * an encrypted log (crypto/crypto.h). Each later one, of kind 5, holds an ordinary record as a frame whose number is
 * the offset in the segment. The outer checksum thus detects torn writes, and a wrong tag is always corruption. */
#ifndef KL_RAFT_SEGMENT_H
#define KL_RAFT_SEGMENT_H

#include "crypto/keyset.h"
#include "raft/entry.h"

#define KL__RECORD_BYTES 48 /* size of a record without its payload */

enum kl__record_kind {
    KL__RECORD_ENTRY = 1,
    KL__RECORD_VOTE = 2,
    KL__RECORD_TRUNCATE = 3,
    KL__RECORD_KEY = 4,
    KL__RECORD_ENCRYPTED = 5
};
struct kl__record {
    enum kl__record_kind kind;
    enum kl__entry_type type;
    uint64_t index, term, commit, synced;
    struct kl_slice bytes;
};
/* Appends a record, with its checksum for the given segment, to `out`. */
void kl__record_put(struct kl_buf *out, const struct kl__record *r, uint32_t segment);
/* Appends only the fields before the payload, and returns the checksum, which the caller appends after the payload. */
uint64_t kl__record_put_head(struct kl_buf *out, const struct kl__record *r, uint32_t segment);
/* Parses the record at the start of `from`. Returns its length, or 0 if it is incomplete or invalid. */
size_t kl__record_get(struct kl_slice from, uint32_t segment, struct kl__record *ret);

#define KL__KEY_RECORD_BYTES (KL__RECORD_BYTES + KL_CRYPTO_HEADER_BYTES)
/* Reads or writes the records of one segment, which may be encrypted. Initialize the first two fields. */
struct kl__segment_codec {
    uint32_t segment;
    struct kl_keyset *keys; /* may be NULL */
    bool is_encrypted;
    struct kl_cipher cipher;
    struct kl_buf plain, frame;
};
/* Frees the codec's buffers. */
void kl__segment_codec_deinit(struct kl__segment_codec *c);
/* Returns the size that a new record has in addition to its payload. */
size_t kl__record_overhead(const struct kl_keyset *keys);
/* Appends the record that is stored at `offset`. If that is 0 and there are keys, a key record precedes it. */
void kl__segment_put(struct kl__segment_codec *c, size_t offset, const struct kl__record *r, struct kl_buf *out);
/* Parses the record at the start of *from, which is stored at `offset`, and advances *from. The first call must be for
 * offset 0. *ret is valid until the next call. Returns KL_E_END if the record is incomplete or its checksum is wrong,
 * and KL_E_CORRUPT if it is not authentic. */
enum kl_rc kl__segment_get(struct kl__segment_codec *c, size_t offset, struct kl_slice *from, struct kl__record *ret);

/* Combines a segment number and a byte offset into one ordered position. */
static inline uint64_t kl__position(uint32_t segment, size_t offset) { return (uint64_t)segment << 32 | offset; }
/* Returns the path of a segment file. The caller frees it. */
char *kl__segment_path(const char *dir, uint32_t segment);

/* A run of entries that are stored contiguously in one segment, about 64 KB long. */
struct kl__extent {
    /* first, last: inclusive range of entry indexes; from, to: start and end position in the log files. */
    uint64_t first, last, from, to;
};
/* A list of extents (runs of contiguously stored entries), sorted by both index and file position. Not thread-safe. */
struct kl__extents {
    struct kl__extent *items;
    size_t n, cap;
};
/* Records that the entry `index`, which must follow the last one, is stored between the positions `from` and `to`. */
void kl__extents_add(struct kl__extents *x, uint64_t index, uint64_t from, uint64_t to);
void kl__extents_truncate(struct kl__extents *x, uint64_t index); /* Removes the entries from `index` on. */
/* Removes the extents that end before the entry `first`. */
void kl__extents_compact(struct kl__extents *x, uint64_t first);
/* Returns the newest index that is followed by at least `bytes` of log, accurate to one extent, or 0 if there is
 * none. */
uint64_t kl__extents_before(const struct kl__extents *x, uint64_t bytes);
/* Finds the extent that contains the entry `index`. Returns false if there is none. */
bool kl__extents_find(const struct kl__extents *x, uint64_t index, struct kl__extent *ret);

#endif
