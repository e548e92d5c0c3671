/* Files of segments in storages: where they lie, and how they get there and back. Everything here may block: for pool
 * threads and jobs. */
#ifndef KL_ENGINE_SCAN_STORAGES_H
#define KL_ENGINE_SCAN_STORAGES_H

#include "blob/blob.h"
#include "engine/scan/tiers.h"

struct kl__archive *kl__archive_new(void);
void kl__archive_free(struct kl__archive *a); /* accepts NULL */

/* The storage, open; it stays so until its texts change. Release it with kl__archive_close. KL_E_NOT_FOUND. */
struct kl__open_storage;
enum kl_rc kl__archive_open(struct kl_engine *e, const char *id, struct kl__open_storage **ret, struct kl_err *err);
struct kl_blob *kl__archive_blob(struct kl__open_storage *s);
const char *kl__archive_id(const struct kl__open_storage *s);
bool kl__archive_is_folder(const struct kl__open_storage *s);
void kl__archive_close(struct kl_engine *e, struct kl__open_storage *s); /* accepts NULL */

/* ---- marks of folders (storage_marks.c) ---- */
/* Marks the folders of storages that never were, as far as they are known to be the right ones. Waits for a commit:
 * neither on a loop nor on a writer. */
void kl__storages_mark(struct kl_engine *e);
/* The storage's folder has its mark from now on, or the storage is gone. In the change that says so. */
void kl__storage_is_marked(struct kl_batch *b, struct kl_slice id, bool is);

/* ---- storages that cannot be reached (storage_health.c) ---- */
struct kl__storage_health *kl__storage_health_new(void);
void kl__storage_health_free(struct kl__storage_health *h); /* accepts NULL */
void kl__storage_health_check(struct kl_engine *e);         /* tries them; on the background thread */
struct kl__storage_failure {
    const char *id, *error;
    int64_t since_us;
};
typedef void kl__visit_storage_failure(void *ctx, const struct kl__storage_failure *f);
/* Those of the last check. Under a lock: the visitor must not wait. */
void kl__storage_failures_each(struct kl_engine *e, kl__visit_storage_failure *visit, void *ctx);

/* Looks for the files of all tables in a storage (check_storage.c). until: both of its members are set. */
struct kl__storage_files {
    uint64_t files, bad;
    char first[480]; /* what is wrong with the first bad one */
};
enum kl_rc kl__storage_check_files(struct kl_engine *e, const struct kl_storage *s, const struct kl_until *until,
    struct kl__storage_files *ret, struct kl_err *err);

/* The right to write or remove the object at a path, for one thread at a time. Both texts stay until it is released.
 * False: another thread has it, and `wait` is false. */
bool kl__archive_claim(struct kl_engine *e, const char *storage_id, const char *path, bool wait);
void kl__archive_release(struct kl_engine *e, const char *storage_id, const char *path);

/* Copies of files that lie elsewhere (file_cache.c); kl__segment_file uses them. */
struct kl__copies *kl__copies_new(const struct kl_engine *e);
void kl__copies_free(struct kl__copies *c);

/* Whether a path in a storage is the server's own, or in a place that is closed to statements (storage_paths.c). */
bool kl__storage_path_is_own(
    const struct kl_engine *e, const struct kl_cat *cat, const struct kl_storage *s, const char *path);

/* Where its objects are; `local` has none of its own and is the server's folder. */
const char *kl__storage_base(const struct kl_engine *e, const struct kl_storage *s);
/* Id of the storage that new files of a partition go to: the user's own, if there is one and the table says so, else
 * the table's. In the arena. */
enum kl_rc kl__archive_storage(struct kl_engine *e, const struct kl_table *t, struct kl_slice user,
    struct kl_arena *arena, const char **ret, struct kl_err *err);
/* The folder of a partition by the storage's templates, ending in '/'. KL_E_TOO_LARGE. */
enum kl_rc kl__archive_folder(const struct kl_storage *s, const struct kl_table *t, const struct kl_scope *scope,
    struct kl_buf *out, struct kl_err *err);
/* Path of the manifest beside a segment's file. */
#define KL__MANIFEST "manifest.json"
void kl__manifest_beside(const char *path, char ret[KL_BLOB_PATH_MAX + sizeof(KL__MANIFEST)]);

/* Removes the copy of an object that the cache may have. */
void kl__archive_drop_copy(struct kl_engine *e, const char *storage_id, const char *path);
/* Removes every object in the folders of a user in a storage, also such that no segment names. */
enum kl_rc kl__archive_remove_user(struct kl_engine *e, const struct kl_storage *s, const struct kl_scope *user,
    const struct kl_until *until, struct kl_err *err);
/* A user's id as a part of a path. */
void kl__archive_put_user(struct kl_slice user, struct kl_buf *out);

#endif
