/* What the files folder*.c share. */
#ifndef KL_ENGINE_BACKUP_FOLDER_INTERNAL_H
#define KL_ENGINE_BACKUP_FOLDER_INTERNAL_H

#include "engine/backup/folder.h"

#define KL_BACKUP__LIST "backup.json"
#define KL_BACKUP__PARTIAL "backup.json.partial"
#define KL_BACKUP__DATA "data"
#define KL_BACKUP__LOG "log" /* in it: see log_folder.h */
#define KL_BACKUP__NAME_BYTES 16

struct kl_backup__entry {
    uint64_t bytes, checksum;
    bool there;
};
struct kl_backup {
    char path[KL_BACKUP_PATH_MAX]; /* for messages */
    uint16_t node;                 /* of the server that its files are fetched from; 0: none */
    int folder, data;              /* open folders; -1: not yet */
    int partial;                   /* the locked file of a backup that is being written, or -1 */
    struct kl_backup__entry *files;
    size_t n_files, cap_files;
    struct kl_backup_about about;
    struct kl_arena arena; /* texts of about */
};

/* "cannot <doing> <path>: <why>"; code is an errno. */
enum kl_rc kl_backup__io(const char *doing, const char *path, int code, struct kl_err *err);

/* ---- folder_path.c ---- */
enum kl_rc kl_backup__absolute(
    const struct kl_backup_rules *r, const char *path, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);
/* Opens the folder of an absolute path. make: it and those above it are made where they are missing. KL_E_NOT_FOUND. */
enum kl_rc kl_backup__walk(
    const struct kl_backup_rules *r, const char *path, bool make, int *ret_fd, struct kl_err *err);

/* ---- folder.c ---- */
/* Whether the folder is empty, but for what an interrupted backup left. KL_E_EXISTS. */
enum kl_rc kl_backup__check_free(int folder, const char *path, struct kl_err *err);

/* ---- folder_file.c ---- */
/* -1: there is none, or it is no plain file. A pipe would wait for its writer for ever. */
int kl_backup__open_plain(int folder, const char *name);
enum kl_rc kl_backup__sync(int fd, const char *path, struct kl_err *err);

/* ---- folder_list.c: backup.json ---- */
void kl_backup__list_encode(const struct kl_backup *b, const struct kl_backup_about *about, struct kl_buf *out);
/* Fills files and about. */
enum kl_rc kl_backup__list_decode(struct kl_backup *b, struct kl_slice text, struct kl_err *err);

#endif
