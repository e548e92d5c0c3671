/* The on-disk layout of a backup: a directory with numbered files and a manifest, which is written last.
 *
 *   backup.json            manifest: describes the backup, and lists each file's size and XXH3 checksum
 *   backup.json.partial    exists instead of the manifest while the backup is being written
 *   data/000001 ...        the files
 *   data/groups/1 ...      the parts that other Raft groups wrote, each with this same layout (parts.h)
 *
 * A directory with a manifest is therefore always a complete backup, even after a crash. The caller defines the
 * contents of the files. Each is either a sequence of length-prefixed records or a copy of another file.
 *
 * In an encrypted backup, the records are stored in blocks (keys.h). A record may continue in the next block, which
 * then has the same key. An additional last file is a seal, whose text is the authentic manifest of all other files.
 *
 * Paths are checked at the time of use. A path is opened one component at a time and must not contain symbolic links.
 * All later access is relative to the opened directory.
 *
 * These functions do blocking I/O, so call them only on pool and job threads. Each object belongs to one thread. */
#ifndef KL_ADMIN_BACKUP_DIRECTORY_H
#define KL_ADMIN_BACKUP_DIRECTORY_H

#include "base/base.h"

#define KL_BACKUP_PATH_MAX 1024
#define KL_BACKUP_FILES_MAX 5000000
#define KL_BACKUP_RECORD_MAX (64u << 20)
#define KL_BACKUP_FILE_PATH_BYTES 64

/* ---- allowed locations ---- */
struct kl_backup_rules {
    const char *base; /* absolute directory against which relative paths are resolved */
    /* directories that must not contain a backup at any depth, except below `base` if `base` is inside one of them */
    const char *const *forbidden;
    size_t n_forbidden;
    const char *data; /* the data directory, which must never contain a backup; may be NULL */
};
/* Converts a path to a normalized absolute path without accessing the file system. Returns KL_E_INVALID_INPUT if it is
 * empty or too long, starts with '~' or '$', or contains "..", NUL or another control character. */
enum kl_rc kl_backup_path(
    const struct kl_backup_rules *r, struct kl_slice input, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);
/* The functions below accept a result of kl_backup_path, or a path that is relative to the base directory. */
/* Checks that kl_backup_create could create a backup at `path`, and returns the error if not. Changes nothing. */
enum kl_rc kl_backup_check_create(const struct kl_backup_rules *r, const char *path, struct kl_err *err);

/* ---- backups ---- */
#define KL_BACKUP_SHARDS_MAX 256
#define KL_BACKUP_DIGEST_LEN 64
/* The entry of a part in the main manifest. */
struct kl_backup_part {
    uint16_t group;
    char shards[KL_BACKUP_SHARDS_MAX + 1]; /* for each user shard, '1' if the part contains it, and otherwise '0' */
    char digest[KL_BACKUP_DIGEST_LEN + 1]; /* SHA-256 of the part's manifest, in hexadecimal */
};
struct kl_backup_info {
    const char *server_version;
    unsigned format;               /* version of base/format.h; set only in an opened backup */
    int64_t taken_us;              /* time of the snapshot that the backup contains */
    const char *only_namespace;    /* the single namespace that was backed up; NULL for the whole database */
    const char *users;             /* user pattern of BACKUP USER; NULL for all users */
    const char *const *namespaces; /* names of the namespaces in the backup */
    size_t n_namespaces;
    const char *job;         /* id of the job that created the backup; NULL if unknown */
    uint64_t database;       /* id of the database (storage/files/origins.h); 0 in a part */
    uint32_t signing_digest; /* see signing_secret.h; 0 if unknown */
    const char *guest_key;   /* the public key of auth/guest_keys.h; NULL if unknown */
    const char *adopted;     /* ids of the origins that were declared to be gone, in hex and with spaces; may be NULL */
    /* The following fields are needed to replay the backup's log (log_dir.h). */
    uint64_t position; /* log position at or before the snapshot; 0 if unknown */
    /* id of the cluster's Raft log if `position` refers to that log; 0 if it refers to the store's write-ahead log */
    int64_t log_id;
    const uint32_t *ids; /* ids of the tables and topics, in the order of their definitions */
    size_t n_ids;
    uint16_t group; /* if this is a part of a backup, the group that wrote it; otherwise 0 */
    const struct kl_backup_part *parts;
    size_t n_parts;
    struct kl_slice placements; /* the JSON of catalog/tag_map.h; may be empty if there are none */
    int64_t begun_us;           /* no part's snapshot is older; equals taken_us in an opened backup without parts */
};
struct kl_backup;
/* Returns true if a process is writing a backup to the directory. */
bool kl_backup_is_being_written(const struct kl_backup_rules *r, const char *path);
/* Starts a new backup in an empty directory, which is created with its parents if necessary. Leftovers of an
 * interrupted backup are removed first. Returns KL_E_EXISTS if the directory contains anything else. The caller closes
 * *ret with kl_backup_close. */
enum kl_rc kl_backup_create(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err);
/* Writes and syncs the manifest, which completes the backup. All of its files must have been finished. */
enum kl_rc kl_backup_finish(struct kl_backup *b, const struct kl_backup_info *info, struct kl_err *err);
/* Opens a complete backup and reads its manifest. Returns KL_E_NOT_FOUND if there is no backup, KL_E_CORRUPT if the
 * manifest or the data directory is invalid, or KL_E_UNSUPPORTED if a newer version created it. The caller closes *ret
 * with kl_backup_close. */
enum kl_rc kl_backup_open(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err);
/* Closes and frees the backup. If it was created but not finished, its files are removed. Accepts NULL. */
void kl_backup_close(struct kl_backup *b);
/* Removes a complete or partial backup, and then its directory if that is empty. Returns KL_OK if there is no
 * backup. */
enum kl_rc kl_backup_remove(const struct kl_backup_rules *r, const char *path, struct kl_err *err);
/* Removes a backup like kl_backup_remove, but returns KL_OK without removing it if it is corrupt or was not created by
 * `job`. */
enum kl_rc kl_backup_remove_if_created_by(
    const struct kl_backup_rules *r, const char *path, struct kl_slice job, struct kl_err *err);
/* Returns the description from the manifest of an opened backup. It is valid until the backup is closed. */
const struct kl_backup_info *kl_backup_info(const struct kl_backup *b);
uint32_t kl_backup_n_files(const struct kl_backup *b); /* Returns the number of files. They are numbered from 1. */
uint64_t kl_backup_bytes(const struct kl_backup *b);   /* Returns the total size of the files in bytes. */

/* ---- encryption ---- */
struct kl_crypto_key;
struct kl__backup_keys;
/* Marks a new backup as encrypted with this database key. Call before adding a file. */
void kl_backup_encrypt(struct kl_backup *b, const struct kl_crypto_key *key);
/* Replaces the manifest of an opened, encrypted backup with that in the seal, which then no longer counts as a file.
 * Records can be read only afterward, and those whose key is destroyed are skipped. Borrows `keys`. */
enum kl_rc kl_backup_unlock(struct kl_backup *b, struct kl__backup_keys *keys, struct kl_err *err);

/* ---- files ---- */
/* Opens a file of the backup for reading. The backup is untrusted, so the file must be a regular file and not a
 * symbolic link. Returns KL_E_CORRUPT otherwise. The caller closes *ret_fd. */
enum kl_rc kl_backup_open_file(const struct kl_backup *b, uint32_t number, int *ret_fd, struct kl_err *err);
/* Opens a file like kl_backup_open_file, but by the backup's path and without parsing the manifest. Number 0 selects
 * the manifest itself. */
enum kl_rc kl_backup_open_part(
    const struct kl_backup_rules *r, const char *path, uint32_t number, int *ret_fd, struct kl_err *err);
/* Builds a path to a file of the backup that is valid while the backup is open. Use it only for a directory that the
 * server itself created. */
void kl_backup_file_path(const struct kl_backup *b, uint32_t number, char ret[KL_BACKUP_FILE_PATH_BYTES]);

/* Writes records to a new file of a backup. */
struct kl_backup_out;
/* Creates the next file of the backup, and returns a writer for it and its number. The caller must pass *ret to
 * kl_backup_out_end or kl_backup_out_abort. */
enum kl_rc kl_backup_out_new(struct kl_backup *b, struct kl_backup_out **ret, uint32_t *ret_number, struct kl_err *err);
/* Sets the key of the following records of an encrypted backup. A file starts with the database key. */
enum kl_rc kl_backup_out_set_key(struct kl_backup_out *o, const struct kl_crypto_key *key, struct kl_err *err);
/* Appends one record. Returns KL_E_TOO_LARGE if it exceeds KL_BACKUP_RECORD_MAX, or KL_E_IO if the write fails. */
enum kl_rc kl_backup_put(struct kl_backup_out *o, struct kl_slice record, struct kl_err *err);
/* Flushes and syncs the file, and verifies it by reading it back from disk. Frees *o even on failure. */
enum kl_rc kl_backup_out_end(struct kl_backup_out *o, struct kl_err *err);
/* Frees the writer of a failed backup without finishing its file. Accepts NULL. */
void kl_backup_out_abort(struct kl_backup_out *o);

/* Reserves the number of a file that the caller writes itself. The caller then writes to kl_backup_file_path and calls
 * kl_backup_finish_file. Returns KL_E_TOO_LARGE if the backup already has KL_BACKUP_FILES_MAX files. */
enum kl_rc kl_backup_reserve(struct kl_backup *b, uint32_t *ret_number, struct kl_err *err);
/* Syncs a reserved file, reads it back from disk, and records it for the manifest. Returns KL_E_CORRUPT if it does not
 * have the given size and checksum. */
enum kl_rc kl_backup_finish_file(
    struct kl_backup *b, uint32_t number, uint64_t bytes, uint64_t checksum, struct kl_err *err);

/* Lets a new backup reuse files of the backup at `path`, and makes its own files reusable. If `path` is NULL or cannot
 * be read, there is nothing to reuse. */
void kl_backup_set_previous(struct kl_backup *b, const struct kl_backup_rules *r, const char *path);
/* Completes a reserved file with a hard link, if the previous backup has an intact copy of the same `source` with this
 * size and checksum. Returns false if the caller must write the file. */
bool kl_backup_reuse_file(struct kl_backup *b, uint32_t number, const char *source, uint64_t bytes, uint64_t checksum);

/* Checks a file's size and checksum against the manifest. Returns KL_E_CORRUPT if they differ or the file is missing,
 * or KL_E_CANCELLED if *stop becomes true. `stop` may be NULL. */
enum kl_rc kl_backup_verify(struct kl_backup *b, uint32_t number, const _Atomic bool *stop, struct kl_err *err);

/* Reads the records of one file of a backup. */
struct kl_backup_in;
/* Opens a file for reading its records. Returns KL_E_CORRUPT if it is missing. The caller frees *ret with
 * kl_backup_in_free. */
enum kl_rc kl_backup_in_new(struct kl_backup *b, uint32_t number, struct kl_backup_in **ret, struct kl_err *err);
/* Reads the next record, which is valid until the next call. At the end of the file, returns KL_E_END if the checksum
 * matches the manifest, and KL_E_CORRUPT otherwise. */
enum kl_rc kl_backup_next(struct kl_backup_in *in, struct kl_slice *ret, struct kl_err *err);
void kl_backup_in_free(struct kl_backup_in *in); /* Closes the file and frees the reader. Accepts NULL. */

#endif
