/* Files of FILE columns: references, uploads and stored records.
 *
 * A row holds a reference, which is a JSON object that clients read (struct kl_file_column_record). The content is in
 * the partition's storage, under the partition's directory. A record in the store links the two. It is in the
 * partition's own key range, so it is read, backed up and erased together with the rows. All keys are in the idx column
 * family and start with scope | table id u32:
 *
 *   'f' | file id i64                             -> the file's record (see below)
 *   'u' | file id i64 | column id u32 | _seq i64  -> empty: this row references the file in this column
 *   'c' | SHA-256 | file id i64                   -> empty: the file has this content
 *   'd' | due time in ms u64 | file id i64        -> at that time, check whether a row still references the file.
 *                                                    The value is empty, KL_FILE_COLUMN_DROPPED, or the keys of the
 *                                                    last SHARED row (kl_reduce_values_to_keys)
 *   'n'                                           -> u64 le: number of files ever created in the partition
 *   'b'                                           -> u64 le: total size of all files; recomputed if missing
 *   'b' | uploader                                -> u64 le: total size of that uploader's files; 0 if missing
 *
 * The documents of DOCUMENT columns have 'u' and 'd' entries too, and therefore the lifetime of a file. Instead of the
 * other entries, they have:
 *
 *   'S' | document id i64                         -> u64 be: the bytes that the document counts toward quotas
 *   'D' | document id i64 | ...                   -> its durable stream (modules/durable/document.c)
 *
 * Record format, version 1 (s is a LEB128 length followed by that many bytes):
 *
 *   u8 version | u8 flags (1: not yet referenced by a row) | u64 le size | u64 le XXH3 | SHA-256 |
 *   s subdirectory | s name | s type | s storage id | s path | [s uploader]
 *
 * Version 2 is for encrypted content, and has the header of the encrypted object (crypto/object.h) after the path.
 *
 * An upload has four steps. A crash after any of them leaves at most a record without a row. The next startup deletes
 * that record and any object at its path.
 *
 *   1  stage      The content is streamed to a local file, which determines its size, digest and type.
 *   2  reserve    A commit writes the record ('f', flag 1) and a 'd' entry that is due at the next startup.
 *   3  put        The content is written to the storage.
 *   4  reference  The commit of the row writes 'u' and 'c', and clears the flag.
 *
 * Content that the partition already has is not stored again; the new record points to the existing path. Deleting a
 * row deletes its 'u' entry and adds a 'd' entry for the end of the table's retention period. If no row references the
 * file at that time, its record is deleted, and the content is deleted with the last record that points to it. A file
 * with an uploader has no 'c' entry and never shares content, so that users cannot find out what others have uploaded.
 *
 * This module does not depend on table definitions, users or threads. */
#ifndef KL_FILE_COLUMN_H
#define KL_FILE_COLUMN_H

#include "kv/kv.h"

#define KL_FILE_COLUMN_NAME_MAX 255
#define KL_FILE_COLUMN_TYPE_MAX 127
#define KL_FILE_COLUMN_SHA_BYTES 32

struct kl_file_column_record {
    int64_t id;
    struct kl_slice sub;  /* subdirectory of the file, such as "f0001" */
    struct kl_slice name; /* file name from the client: UTF-8 without control characters */
    struct kl_slice mime;
    uint64_t size;
    uint64_t checksum; /* 64-bit XXH3 of the content as it is stored */
    uint8_t sha256[KL_FILE_COLUMN_SHA_BYTES];
    struct kl_slice storage_id, path; /* location of the content */
    struct kl_slice header;           /* header of encrypted content, with its key id and salt; empty for plaintext */
    /* user who uploaded the file, if the table's policies apply to that user; if empty, the file's size counts only
     * toward its partition */
    struct kl_slice uploader;
    bool is_new; /* no row has referenced the file yet */
};

/* The error hint for a statement that needs an uploaded file but has none. */
#define KL_FILE_COLUMN_HINT                                                                                            \
    "Send the file with the statement: FILE(\"name\") refers to the part file:name of a multipart request. In "        \
    "TypeScript, use queryWithFiles()."

/* ---- references (reference.c) ---- */
/* Appends the JSON reference that a row stores for the file. */
void kl_file_column_put_reference(const struct kl_file_column_record *f, struct kl_buf *out);
/* Extracts the file id from a reference, which can be any JSON object with an "id" member. Returns false if there is no
 * valid id. */
bool kl_file_column_reference_id(struct kl_slice json, int64_t *ret);
/* Appends the name used for the file's object and URL: "<id>-<slug of the name>.<extension>", or "<id>.<extension>" if
 * the slug is empty. */
void kl_file_column_put_stored_name(const struct kl_file_column_record *f, struct kl_buf *out);
/* Parses the file id from a stored name or a bare id. Returns false if the name does not start with a valid id. */
bool kl_file_column_stored_id(struct kl_slice name, int64_t *ret);

/* ---- signed links, which work without a login (link.c) ---- */
#define KL_FILE_COLUMN_KEY_BYTES 32
/* Sets the signing keys. Call it before the other link functions. Links signed with the previous key remain valid.
 * `origin` is the prefix of all links and must remain valid for the life of the process; NULL makes links relative. */
void kl_file_column_links_start(const uint8_t key[KL_FILE_COLUMN_KEY_BYTES],
    const uint8_t previous_key[KL_FILE_COLUMN_KEY_BYTES], const char *origin);
/* Appends a link to the file that is signed for `user` and expires at expires_s (Unix seconds). Only f->id and f->name
 * are used. */
void kl_file_column_put_link(
    struct kl_slice user, const struct kl_file_column_record *f, int64_t expires_s, struct kl_buf *out);
/* Returns true if a link's signature is valid under the current or the previous key, and the link has not expired. */
bool kl_file_column_check_link(struct kl_slice user, int64_t id, int64_t expires_s, struct kl_slice signature);

/* ---- media types (type.c) ---- */
/* Number of leading bytes that are kept for detecting a file's type. */
#define KL_FILE_COLUMN_HEAD_BYTES 512
/* Determines a file's media type from its first bytes, the type that the client claims, and its name. Recognized
 * content takes precedence. The result is a constant or points into `claimed`. */
struct kl_slice kl_file_column_type(struct kl_slice head, struct kl_slice claimed, struct kl_slice name);
/* Returns the Content-Type for serving a file, replacing types that a browser would execute. Sets *ret_inline if the
 * browser may display the file instead of downloading it. */
struct kl_slice kl_file_column_served_type(struct kl_slice mime, bool *ret_inline);

/* ---- staging uploads (stage.c) ---- */
struct kl_file_column_rules {
    uint64_t max_bytes;     /* maximum size of one file */
    uint64_t user_bytes;    /* maximum total size of the files in a user's partitions; 0 means no limit */
    uint32_t max_files;     /* maximum number of files in one request */
    uint32_t files_per_dir; /* number of files per subdirectory */
    /* allowed media types, such as "image/png" or "image/" followed by a star; if empty, all are allowed */
    const char *const *types;
    size_t n_types;
    const char *staging_dir;
    bool encrypts; /* staging files are encrypted with a temporary key, because their owner is not known yet */
};
/* An upload that is written sequentially to a local file. Its functions block, and only one thread may use it at a
 * time. */
struct kl_staged;
/* Creates a staging file for an upload with the name and media type that the client sent; the type may be empty.
 * `rules` must outlive the upload. The caller frees *ret with kl_staged_free. */
enum kl_rc kl_staged_new(const struct kl_file_column_rules *rules, struct kl_slice name, struct kl_slice type,
    struct kl_staged **ret, struct kl_err *err);
void kl_staged_free(struct kl_staged *s); /* Frees the upload and deletes its staging file. Accepts NULL. */
/* Appends bytes to the upload. Returns KL_E_FILE_TOO_LARGE if it exceeds the size limit, and KL_E_DISK_FULL if the disk
 * is full. */
enum kl_rc kl_staged_write(struct kl_staged *s, struct kl_slice bytes, struct kl_err *err);
/* Finishes the upload, and determines its digests and media type. Returns KL_E_INVALID_MIME_TYPE if the rules do not
 * allow that type. */
enum kl_rc kl_staged_end(struct kl_staged *s, struct kl_err *err);
struct kl_crypto_key;
/* Encrypts a finished upload with its owner's key, and updates its path, header and checksum. */
enum kl_rc kl_staged_encrypt(struct kl_staged *s, const struct kl_crypto_key *key, struct kl_err *err);
/* Returns the file's metadata, which the upload owns. After kl_staged_end, the name, type, size and digests are set,
 * and the caller fills in the rest. */
struct kl_file_column_record *kl_staged_file(struct kl_staged *s);
/* Returns the path of the staging file, which is valid until kl_staged_free. */
const char *kl_staged_path(const struct kl_staged *s);

/* ---- records (record.c) ---- */
/* Returns the size of the file's object in its storage. */
uint64_t kl_file_column_stored_size(const struct kl_file_column_record *f);
/* Appends the stored record of a file. */
void kl_file_column_encode(const struct kl_file_column_record *f, struct kl_buf *out);
/* Decodes a file record; the slices in *ret point into `record`. Returns KL_E_CORRUPT if it is malformed. */
enum kl_rc kl_file_column_decode(
    struct kl_slice record, int64_t id, struct kl_file_column_record *ret, struct kl_err *err);
/* Builds the 'f' key of a file's record. In this and the following functions, an id, time or _seq of -1 ends the key
 * before that part, which yields a prefix. */
void kl_file_column_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Builds the 'u' key for a reference to a file from one column of one row. Use kl_file_column_key_uses for a prefix. */
void kl_file_column_key_use(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id, uint32_t column, int64_t seq);
/* Builds the prefix of the 'u' keys of all references to a file. */
void kl_file_column_key_uses(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Extracts the file id and the column id from a key built by kl_file_column_key_use. */
void kl_file_column_key_parse_use(struct kl_slice key, int64_t *ret_id, uint32_t *ret_column);
/* Builds the 'c' key that indexes a file by the SHA-256 of its content. */
void kl_file_column_key_content(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, const uint8_t *sha256, int64_t id);
/* Builds the 'd' key that schedules a check for remaining references to a file at time `ms` (Unix milliseconds). */
void kl_file_column_key_due(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t ms, int64_t id);
/* Builds the 'n' key of the number of files ever created in a partition. */
void kl_file_column_key_count(struct kl_key *k, const struct kl_scope *scope, uint32_t table);
/* Builds the 'b' key of the total size of a partition's files. */
void kl_file_column_key_bytes(struct kl_key *k, const struct kl_scope *scope, uint32_t table);
/* Builds the 'b' key of the total size of one uploader's files in a partition. */
void kl_file_column_key_uploaded(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, struct kl_slice uploader);
/* Returns true if `rest`, the part of a key after the table id, is that of a file record. */
static inline bool kl_file_column_is_record(struct kl_slice rest) { return rest.len == 1 + 8 && rest.ptr[0] == 'f'; }
/* Builds the key of a document's size, or the prefix of all such keys if `id` is negative. */
void kl_file_column_key_document_size(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Builds the prefix of the keys of a document's stream. */
void kl_file_column_key_document(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Decodes the stored size of a document. Returns KL_E_CORRUPT if it is malformed. */
enum kl_rc kl_file_column_decode_document_size(struct kl_slice record, int64_t *ret, struct kl_err *err);
/* A snapshot gives a document a new id, which differs from the previous one only in this many low bytes. */
#define KL_DOCUMENT_VERSION_BYTES 3
/* Reads the id of the file or document that a value of a column of type `type` references. Returns false if there is
 * none. */
bool kl_file_column_value_id(uint8_t type, const struct kl_val *v, int64_t *ret);
/* Returns the file id or _seq in the last eight bytes of a key. */
int64_t kl_file_column_key_last(struct kl_slice key);
/* due time that postpones the check for references to a file ('d' key) until after the next startup */
#define KL_FILE_COLUMN_DUE_AT_START 0
/* value of a 'd' entry that a dropped column has caused; shorter than any row */
#define KL_FILE_COLUMN_DROPPED KL_S("x")

#endif
