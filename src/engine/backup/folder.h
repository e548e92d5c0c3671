/* A backup on disk: a folder with numbered files, and a list of them that is written last.
 *
 *   backup.json            what the backup is; every file with its size and XXH3 checksum
 *   backup.json.partial    in its place for as long as the backup is being written
 *   data/000001 ...        the files
 *
 * So a folder is a backup or it is not, whatever ended the one who wrote it. What is in the files
 * is the caller's: records (bytes with their length before them), or the copy of a file.
 *
 * Paths are checked where they are used: the way to a folder is opened part by part and may hold no
 * symbolic link, and all that follows is relative to the folder that was opened.
 *
 * Everything here blocks: for pool threads and jobs. An object belongs to one thread. */
#ifndef KL_ENGINE_BACKUP_FOLDER_H
#define KL_ENGINE_BACKUP_FOLDER_H

#include "base/base.h"

#define KL_BACKUP_PATH_MAX 1024
#define KL_BACKUP_FILES_MAX 5000000
#define KL_BACKUP_RECORD_MAX (64u << 20)
#define KL_BACKUP_FILE_PATH_BYTES 64

/* ---- where backups may be ---- */
struct kl_backup_rules {
    const char *base;          /* absolute folder that relative paths begin at */
    const char *const *closed; /* no backup is in or below these, except below a base that they contain */
    size_t n_closed;
    const char *data; /* the data directory, which never holds a backup; may be NULL */
};
/* The absolute path that was meant, by its text alone. KL_E_INVALID_INPUT: empty, too long, or with
 * "..", NUL or another control character in it. */
enum kl_rc kl_backup_path(
    const struct kl_backup_rules *r, struct kl_slice given, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);
/* Functions below take what kl_backup_path gives, or a path that is relative to the base. */
/* Whether kl_backup_create could begin; changes nothing. */
enum kl_rc kl_backup_may_create(const struct kl_backup_rules *r, const char *path, struct kl_err *err);

/* ---- a backup ---- */
struct kl_backup_about {
    const char *server_version;
    int64_t taken_us;         /* the moment whose state it has */
    const char *only;         /* the one namespace that was asked for; NULL: the whole database */
    const char *users;        /* the pattern of BACKUP USER; NULL: all users */
    bool has_user_records;    /* history, and without `only` also calls, durable streams and tokens of agents */
    const char *const *holds; /* namespaces */
    size_t n_holds;
    const char *job; /* that made it; NULL: not known */
    /* for the log that begins with it (log_folder.h) */
    uint64_t position;   /* in the store's log, at or before the moment; 0: an older version made the backup */
    int64_t log_id;      /* of a cluster's log, if the position is in that; else 0 */
    const uint32_t *ids; /* of tables and topics, in the order of the definitions */
    size_t n_ids;
};
struct kl_backup;
/* An empty folder, made with those above it where they are missing. What an interrupted backup left
 * in it is removed first. KL_E_EXISTS: there is something else in it. */
enum kl_rc kl_backup_create(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err);
/* From now on it is a backup. Every file must have ended. */
enum kl_rc kl_backup_finish(struct kl_backup *b, const struct kl_backup_about *about, struct kl_err *err);
/* KL_E_NOT_FOUND: there is none. KL_E_CORRUPT, KL_E_UNSUPPORTED: made by a newer version. */
enum kl_rc kl_backup_open(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err);
/* One that was created and not finished is removed. Accepts NULL. */
void kl_backup_close(struct kl_backup *b);
/* Removes a backup, or what is left of one, and its folder if nothing else is in it. KL_OK also when there is none. */
enum kl_rc kl_backup_remove(const struct kl_backup_rules *r, const char *path, struct kl_err *err);
/* The same unless the backup is damaged, or another job has made it. */
enum kl_rc kl_backup_remove_made(
    const struct kl_backup_rules *r, const char *path, struct kl_slice job, struct kl_err *err);
/* Of an open backup; lives as long as it does. */
const struct kl_backup_about *kl_backup_about(const struct kl_backup *b);
uint32_t kl_backup_n_files(const struct kl_backup *b); /* they have the numbers 1 .. n */
uint64_t kl_backup_bytes(const struct kl_backup *b);   /* of all files */

/* ---- files ---- */
/* To read a file that others may have put there: it is a file, and no link. KL_E_CORRUPT. */
enum kl_rc kl_backup_open_file(const struct kl_backup *b, uint32_t number, int *ret_fd, struct kl_err *err);
/* The same without reading the list, which is number 0. */
enum kl_rc kl_backup_open_part(
    const struct kl_backup_rules *r, const char *path, uint32_t number, int *ret_fd, struct kl_err *err);
/* A path by which other functions reach a file of the server's own folder for as long as the backup is open. */
void kl_backup_file_path(const struct kl_backup *b, uint32_t number, char ret[KL_BACKUP_FILE_PATH_BYTES]);

/* Records into a new file. */
struct kl_backup_out;
enum kl_rc kl_backup_out_new(struct kl_backup *b, struct kl_backup_out **ret, uint32_t *ret_number, struct kl_err *err);
/* Appends one record. KL_E_TOO_LARGE past KL_BACKUP_RECORD_MAX, KL_E_IO. */
enum kl_rc kl_backup_put(struct kl_backup_out *o, struct kl_slice record, struct kl_err *err);
/* On KL_OK the file is on disk and was read back. Frees *o either way. */
enum kl_rc kl_backup_out_end(struct kl_backup_out *o, struct kl_err *err);
void kl_backup_out_drop(struct kl_backup_out *o); /* of a backup that fails; accepts NULL */

/* A file that the caller makes: takes a number, writes to its kl_backup_file_path, then has it
 * checked and listed. KL_E_CORRUPT: it is not what it should be. */
enum kl_rc kl_backup_reserve(struct kl_backup *b, uint32_t *ret_number, struct kl_err *err);
enum kl_rc kl_backup_keep(struct kl_backup *b, uint32_t number, uint64_t bytes, uint64_t checksum, struct kl_err *err);

/* Compares a file with the list. KL_E_CORRUPT, also when it is missing. KL_E_CANCELLED. */
enum kl_rc kl_backup_verify(struct kl_backup *b, uint32_t number, const _Atomic bool *stop, struct kl_err *err);

/* Records out of a file. */
struct kl_backup_in;
enum kl_rc kl_backup_in_new(struct kl_backup *b, uint32_t number, struct kl_backup_in **ret, struct kl_err *err);
/* The next one, until the call after. KL_E_END: that was all, and it was what the list says. */
enum kl_rc kl_backup_next(struct kl_backup_in *in, struct kl_slice *ret, struct kl_err *err);
void kl_backup_in_free(struct kl_backup_in *in); /* accepts NULL */

#endif
