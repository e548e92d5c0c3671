/* Internal declarations shared by directory*.c, chunks.c, index.c and manifest.c. */
#ifndef KL_ADMIN_BACKUP_DIRECTORY_INTERNAL_H
#define KL_ADMIN_BACKUP_DIRECTORY_INTERNAL_H

#include "admin/backup/directory.h"
#include "admin/backup/keys.h"

#define KL_BACKUP__MANIFEST "backup.json"
#define KL_BACKUP__PARTIAL "backup.json.partial"
#define KL_BACKUP__DATA "data"
#define KL_BACKUP__LOG "log"       /* subdirectory of KL_BACKUP__DATA that contains the log; see log_dir.h */
#define KL_BACKUP__GROUPS "groups" /* subdirectory of KL_BACKUP__DATA that contains the parts; see parts.h */
#define KL_BACKUP__NAME_BYTES 16
#define KL_BACKUP__LENGTH_BYTES 4 /* size of the length before a record or block */
#define KL_BACKUP__BUFFER_BYTES ((size_t)256 << 10)
#define KL_BACKUP__MANIFEST_MAX ((size_t)1 << 30)

struct kl_backup__entry {
    uint64_t bytes, checksum;
    bool is_complete;
    uint64_t source;               /* start of the SHA-256 of the name of the file that this one is a copy of, or 0 */
    bool is_uploaded;              /* the file was copied within the bucket, and is not in the staging directory */
    uint8_t sha256[KL__SHA_BYTES]; /* set only in an encrypted backup */
};
struct kl_backup {
    char path[KL_BACKUP_PATH_MAX]; /* the backup's location, for use in messages */
    uint16_t node;                 /* the node from which the files are fetched; 0 if they are not on another node */
    int dir_fd, data_fd; /* descriptors of the backup's directory and of its data subdirectory; -1 until opened */
    int partial_fd;      /* locked descriptor of backup.json.partial while the backup is being written; otherwise -1 */
    struct kl_backup__entry *files;
    size_t n_files, cap_files;
    bool records_sources;       /* kl_backup_set_previous has been called */
    struct kl_backup *previous; /* the backup whose files can be reused, or NULL; owned */
    struct kl_map reusable;     /* source -> entry of previous->files */
    /* If set, reuses a file of `previous` instead of a hard link. Returns false on failure. */
    bool (*copy)(struct kl_backup *b, uint32_t from, uint32_t to, uint64_t bytes);
    struct kl_backup__bucket *bucket; /* state of `copy`; NULL unless the upload has begun early */
    /* If `read` is set, it appends a range of a file. Readers use it if the data directory lacks the file. */
    struct kl_backup__stream {
        enum kl_rc (*read)(const struct kl_backup__stream *s, uint32_t number, uint64_t offset, size_t length,
            struct kl_buf *out, struct kl_err *err);
        struct kl_engine *engine;
        const char *location;
        const _Atomic bool *stop;
    } stream;
    uint32_t index_root;            /* number of the file with the root of the index (index.h); 0 if there is none */
    struct kl_backup__index *index; /* the index that is being collected, or the selected chunks; may be NULL; owned */
    bool is_encrypted;
    struct kl_crypto_key key;              /* the database key; an opened backup has only its id until it is unlocked */
    struct kl__backup_keys *keys;          /* set by kl_backup_unlock */
    char digest[KL_BACKUP_DIGEST_LEN + 1]; /* of backup.json, once the backup is finished or opened */
    struct kl_backup_info info;
    struct kl_arena arena; /* owns the strings and arrays in `info` */
};

/* Sets the error "cannot <action> <path>: <reason>" for the errno value `code`, and returns the matching result
 * code. */
kl_failure kl_backup__io_error(const char *action, const char *path, int code, struct kl_err *err);

/* ---- directory_path.c ---- */
/* Copies an absolute path to `ret`, or resolves a relative one with kl_backup_path. */
enum kl_rc kl_backup__absolute(
    const struct kl_backup_rules *r, const char *path, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);
/* Opens the directory at an absolute path, enforcing the rules on where backups may be stored. If `create` is set,
 * missing directories are created. Otherwise, returns KL_E_NOT_FOUND if one is missing. The caller closes *ret_fd. */
enum kl_rc kl_backup__open_dir(
    const struct kl_backup_rules *r, const char *path, bool create, int *ret_fd, struct kl_err *err);

/* ---- directory.c ---- */
/* Calls `visit` for each name in a directory. Returns false if the directory cannot be opened, or as soon as `visit`
 * returns false. */
bool kl_backup__each_name(int dir_fd, bool (*visit)(void *ctx, const char *name), void *ctx);
/* Opens a backup whose manifest was downloaded to `stage`, like kl_backup_open. Messages name `location`. */
enum kl_rc kl_backup__open_staged(const char *stage, const char *location, struct kl_backup **ret, struct kl_err *err);
/* Checks that a directory is empty except for leftovers of an interrupted backup. Returns KL_E_EXISTS if it is not. */
enum kl_rc kl_backup__check_empty(int dir_fd, const char *path, struct kl_err *err);

/* ---- directory_file.c ---- */
/* Opens a regular file for reading. Returns -1 and sets errno if it is missing or has another type, because reading a
 * pipe could block forever. */
int kl_backup__open_regular(int dir_fd, const char *name);
/* Starts a SHA-256 if the backup is encrypted, and returns NULL otherwise. The caller frees it with EVP_MD_CTX_free. */
struct evp_md_ctx_st *kl_backup__sha_new(const struct kl_backup *b);
/* Checks that a file number is in the manifest. The numbers come from the backup's records, which are untrusted. */
enum kl_rc kl_backup__check_number(const struct kl_backup *b, uint32_t number, struct kl_err *err);
/* Sets an error which reports that a file has the wrong size or checksum, and returns KL_E_CORRUPT. */
enum kl_rc kl_backup__fail_mismatch(
    const struct kl_backup *b, uint32_t number, const char *property, struct kl_err *err);
/* Syncs a file or directory to disk. `path` is used only in the error message. */
enum kl_rc kl_backup__sync(int fd, const char *path, struct kl_err *err);
/* Writes the last file of an encrypted backup. */
enum kl_rc kl_backup__write_seal(struct kl_backup *b, const struct kl_backup_info *info, struct kl_err *err);

/* Ends the file's current chunk, if it has one, and sets *ret_chunk to the number of a new one without owners. */
enum kl_rc kl_backup__out_next_chunk(struct kl_backup_out *o, uint32_t *ret_chunk, struct kl_err *err);

/* ---- chunks.c ---- */
#define KL_BACKUP__CHUNK_BYTES ((size_t)64 << 10)               /* a chunk ends once it has reached this size */
#define KL_BACKUP__CHUNK_MAX (4 * (size_t)KL_BACKUP_RECORD_MAX) /* a change record may have three versions */
struct kl_backup__chunk {
    uint32_t file, bytes;
    uint64_t offset; /* set only in an opened backup */
    uint8_t digest[KL__SHA_BYTES];
};
/* The selected chunks of one file, in ascending order. */
struct kl_backup__selection {
    bool is_active;
    struct kl_backup__chunk *chunks;
    size_t n, cap;
};
struct kl_backup__page {
    uint32_t chunk, first_hash, last_hash;
};
struct kl_backup__index {
    struct kl_backup__chunk *chunks;
    size_t n_chunks, cap_chunks;
    struct kl_backup__page *pages;
    size_t n_pages, cap_pages;
    /* While the backup is being written: */
    struct kl_buf entries; /* native u64 values, with the hash in the high half and the chunk in the low half */
    /* For each file of an opened backup, the selected chunks. */
    struct kl_backup__selection *files;
    size_t n_files;
};
/* Returns the hash under which the index lists an owner. */
uint32_t kl_backup__owner_hash(struct kl_slice owner);
/* Deselects all chunks. */
void kl_backup__selection_clear(struct kl_backup__index *x);
/* Computes the digest of a chunk's bytes, padded with zeros. */
void kl_backup__chunk_digest(const struct kl_backup *b, struct kl_slice bytes, uint8_t ret[KL__SHA_BYTES]);
/* Adds a chunk to the index of a new backup, and returns its number. */
uint32_t kl_backup__chunk_begin(struct kl_backup *b, uint32_t file);
/* Records that the chunk has records of this owner. */
void kl_backup__chunk_add_owner(struct kl_backup *b, uint32_t chunk, struct kl_slice owner);
/* Records the size and the digest of a complete chunk. */
void kl_backup__chunk_end(struct kl_backup *b, uint32_t chunk, struct kl_slice bytes);
/* Returns the selected chunks of a file, which the backup owns, or NULL if readers receive the whole file. */
const struct kl_backup__selection *kl_backup__selection_of(const struct kl_backup *b, uint32_t number);
/* Frees b->index, so that readers receive whole files again. */
void kl_backup__index_free(struct kl_backup *b);

/* ---- manifest.c: backup.json ---- */
/* Appends the manifest for the backup's files and `info` to `out`. The caller checks out->failed. */
void kl_backup__manifest_encode(const struct kl_backup *b, const struct kl_backup_info *info, struct kl_buf *out);
/* Parses a manifest into b->files and b->info. Returns KL_E_CORRUPT, or KL_E_UNSUPPORTED if its format is too new. */
enum kl_rc kl_backup__manifest_decode(struct kl_backup *b, struct kl_slice text, struct kl_err *err);

#endif
