/* Files of FILE columns: what a reference says, how content comes in, how it is kept.
 *
 * A row holds a reference, a JSON object that clients read (struct kl_file). The content lies in the storage of the
 * partition, below the partition's folder. Between them stands a record in the store, in the partition's own range of
 * keys, so that it is read, backed up and erased with the rows:
 *
 *   idx   scope | table id u32 | 'f' | file id i64                -> record of the file (below)
 *   idx   scope | table id u32 | 'u' | file id i64 | column id u32 | _seq i64   -> empty: this row names it there
 *   idx   scope | table id u32 | 'c' | SHA-256 | file id i64      -> empty: it has this content
 *   idx   scope | table id u32 | 'd' | due ms u64 | file id i64   -> empty: then look whether a row still names it
 *   idx   scope | table id u32 | 'n'                              -> u64 le: files that were ever made here
 *   idx   scope | table id u32 | 'b'                              -> u64 le: bytes of all 'f'; missing: to be summed up
 *   idx   scope | table id u32 | 'b' | uploader                   -> u64 le: bytes of his 'f'; missing: 0
 *
 * Record, version 1: u8 version | u8 flags (1: no row has named it yet) | u64 le size | u64 le XXH3 | SHA-256 |
 *                    s folder | s name | s type | s storage id | s path | [s uploader]   (s: LEB128 length and bytes)
 *
 * A file comes in four steps. A crash after any of them leaves at most a record without a row, which the next start
 * removes, with whatever lies at its path.
 *
 *   1  stage     content goes into a local file, piece by piece; size, digest and type are known at its end
 *   2  reserve   a commit writes the record ('f', flag 1) and an entry 'd' for the next start
 *   3  put       the content goes to the storage
 *   4  name      the commit of the row writes 'u' and 'c' and clears the flag
 *
 * Content that the partition has already is not put again: its record names the path of the other. A row that goes
 * takes its entry 'u' with it and leaves an entry 'd' for the end of the table's retention. A file that no row names
 * then goes; its content goes with the last record that has it. A file with an uploader has no entry 'c' and shares
 * its content with no other: nobody is to learn what others have uploaded.
 *
 * Nothing here knows of tables' definitions, users or threads. */
#ifndef KL_FILE_H
#define KL_FILE_H

#include "store/store.h"

#define KL_FILE_NAME_MAX 255
#define KL_FILE_TYPE_MAX 127
#define KL_FILE_SHA_BYTES 32

struct kl_file {
    int64_t id;
    struct kl_slice sub;  /* its folder: f0001 */
    struct kl_slice name; /* as the client calls it: UTF-8 without control characters */
    struct kl_slice mime;
    uint64_t size;
    uint64_t checksum; /* XXH3 */
    uint8_t sha256[KL_FILE_SHA_BYTES];
    struct kl_slice storage_id, path; /* of its content */
    struct kl_slice uploader; /* a user whom the policies of its table bind; empty: it counts for its partition alone */
    bool is_new;              /* no row has named it yet */
};

/* What to do where a file is wanted, as a hint. */
#define KL_FILE_HINT                                                                                                   \
    "Send the file with the statement: FILE(\"name\") stands for the part file:name of a multipart request. In "       \
    "TypeScript that is queryWithFiles()."

/* ---- references (reference.c) ---- */
void kl_file_put_reference(const struct kl_file *f, struct kl_buf *out);
/* The id that a reference names: of any JSON object that has one. False: it is none. */
bool kl_file_reference_id(struct kl_slice json, int64_t *ret);
/* "<id>-<letters and digits of the name>.<ending>", or "<id>.<ending>": how its object and its address are called. */
void kl_file_put_stored_name(const struct kl_file *f, struct kl_buf *out);
/* The id in a stored name, or a bare one. */
bool kl_file_stored_id(struct kl_slice name, int64_t *ret);

/* ---- links that work without a login (link.c) ---- */
#define KL_FILE_KEY_BYTES 32
/* Before anything else here. origin: what addresses begin with, which outlives all; NULL: they are relative. Links
 * of the previous key stay good. */
void kl_file_links_start(
    const uint8_t key[KL_FILE_KEY_BYTES], const uint8_t previous_key[KL_FILE_KEY_BYTES], const char *origin);
/* f: id and name. */
void kl_file_put_link(struct kl_slice user, const struct kl_file *f, int64_t expires_s, struct kl_buf *out);
bool kl_file_check_link(struct kl_slice user, int64_t id, int64_t expires_s, struct kl_slice signature);

/* ---- types (type.c) ---- */
/* What content is, by its first bytes, its client and its name: the bytes decide where they say anything. The result is
 * a constant or borrows `claimed`. */
#define KL_FILE_HEAD_BYTES 512
struct kl_slice kl_file_type(struct kl_slice head, struct kl_slice claimed, struct kl_slice name);
/* Type to answer with, so that no browser runs it. ret_inline: it may be shown in place, not only saved. */
struct kl_slice kl_file_served_type(struct kl_slice mime, bool *ret_inline);

/* ---- content on its way in (stage.c) ---- */
struct kl_file_rules {
    uint64_t max_bytes;       /* of one file */
    uint64_t user_bytes;      /* of all files in a user's partitions; 0: any number */
    uint32_t max_files;       /* of one request */
    uint32_t folder_files;    /* that lie together */
    const char *const *types; /* "image/png", or "image/" and a star for all of them; none: any */
    size_t n_types;
    const char *staging_dir;
};
/* A local file that is written from front to back. All of it blocks; one thread at a time. */
struct kl_staged;
/* name and type as the client gives them; the latter may be empty. */
enum kl_rc kl_staged_new(const struct kl_file_rules *rules, struct kl_slice name, struct kl_slice type,
    struct kl_staged **ret, struct kl_err *err);
void kl_staged_free(struct kl_staged *s); /* removes the file; accepts NULL */
/* KL_E_FILE_TOO_LARGE, KL_E_DISK_FULL. */
enum kl_rc kl_staged_write(struct kl_staged *s, struct kl_slice bytes, struct kl_err *err);
/* KL_E_INVALID_MIME_TYPE: the rules do not allow what it is. */
enum kl_rc kl_staged_end(struct kl_staged *s, struct kl_err *err);
/* After its end: name, type, size and digest. The rest is the caller's to fill in. */
struct kl_file *kl_staged_file(struct kl_staged *s);
const char *kl_staged_path(const struct kl_staged *s);

/* ---- records (record.c) ---- */
void kl_file_encode(const struct kl_file *f, struct kl_buf *out);
/* Borrows `record`. KL_E_CORRUPT. */
enum kl_rc kl_file_decode(struct kl_slice record, int64_t id, struct kl_file *ret, struct kl_err *err);
/* Keys; an id, time or _seq of -1 ends the key before it, which makes a prefix. */
void kl_file_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id);
/* In a column; for a prefix see kl_file_key_uses. */
void kl_file_key_use(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id, uint32_t column, int64_t seq);
void kl_file_key_uses(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Of a key of kl_file_key_use. */
void kl_file_key_parse_use(struct kl_slice key, int64_t *ret_id, uint32_t *ret_column);
void kl_file_key_content(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, const uint8_t *sha256, int64_t id);
void kl_file_key_due(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t ms, int64_t id);
void kl_file_key_count(struct kl_key *k, const struct kl_scope *scope, uint32_t table);
void kl_file_key_bytes(struct kl_key *k, const struct kl_scope *scope, uint32_t table);
void kl_file_key_uploaded(struct kl_key *k, const struct kl_scope *scope, uint32_t table, struct kl_slice uploader);
/* The id or _seq that a key ends with. */
/* Whether what follows the table's id in a key is that of a file's record. */
static inline bool kl_file_is_record(struct kl_slice rest) { return rest.len == 1 + 8 && rest.ptr[0] == 'f'; }
int64_t kl_file_key_last(struct kl_slice key);
#define KL_FILE_DUE_AT_START 0 /* an entry 'd' that only a start looks at */

#endif
