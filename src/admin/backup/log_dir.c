/* Reads and writes the files of a backup's log (see log_dir.h). Files on another node are downloaded to a temporary
 * directory when they are read. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_blocks.h"
#include "admin/backup/peer.h"
#include "crypto/crypto.h"
#include "storage/files/replicas.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define RECORD_HEAD 12
#define SUM_BYTES 8
#define PART_BYTES ((size_t)16 << 20) /* number of bytes that are read at a time */

struct kl__log_dir {
    struct kl_engine *engine;
    struct kl_deadline until;
    char prefix[KL_BACKUP_PATH_MAX + 16]; /* prefix of the log's object paths in `blob` */
    struct kl_object_store *blob;
    struct kl__open_storage *storage; /* the storage that owns `blob`; NULL if this object owns it */
    struct kl_backup *backup;         /* the opened backup if it is local, otherwise NULL */
    struct kl__peer_backup peer;      /* the node that stores the backup; peer.node is 0 if it is not on another node */
    /* for a backup on another node: the backup's location on that node, and the local download directory that `blob`
     * reads from */
    char *location, *fetched;
    bool has_gap;
};

/* ---- open ---- */

static enum kl_rc open_in_storage(struct kl__log_dir *f, const char *location, struct kl_err *err) {
    const char *path;
    KL_TRY(kl__backup_storage(f->engine, location, &f->storage, &path, err));
    f->blob = kl__archive_blob(f->storage);
    snprintf(f->prefix, sizeof(f->prefix), "%s/" KL_BACKUP__DATA "/" KL_BACKUP__LOG "/", path);
    return KL_OK;
}

/* Opens the log of a local backup through the descriptor of its data directory, so that the directory cannot be
 * replaced after it was checked. */
static enum kl_rc open_local(
    struct kl__log_dir *f, const struct kl_backup_rules *rules, const char *location, struct kl_err *err) {
    char base[64];
    KL_TRY(kl_backup_open(rules, location, &f->backup, err));
    if (mkdirat(f->backup->data_fd, KL_BACKUP__LOG, 0700) != 0 && errno != EEXIST) {
        return kl_backup__io_error("write to", location, errno, err);
    }
    snprintf(base, sizeof(base), "/proc/self/fd/%d/" KL_BACKUP__LOG, f->backup->data_fd);
    const struct kl_object_store_config c = {.type = KL_OBJECT_STORE_FILESYSTEM, .name = "backups", .base = base};
    return kl_object_store_open(&c, &f->blob, err);
}

bool kl__log_is_absent(const char *location, const struct kl_backup *b) {
    bool is_local = b->node == 0 && !kl__backup_is_remote(location);
    return is_local && faccessat(b->data_fd, KL_BACKUP__LOG, F_OK, 0) != 0 && errno == ENOENT;
}

char *kl__log_temp_path(const struct kl_engine *e) {
    return kl_xprintf("%s/" KL__BACKUP_OUT "%016llx", e->options.temp_dir, (unsigned long long)kl_random_u64());
}

static enum kl_rc open_at_peer(struct kl__log_dir *f, const struct kl__log_location *source, struct kl_err *err) {
    f->location = kl_xstrdup(source->location);
    f->peer = (struct kl__peer_backup){f->engine, source->node, f->location, f->until};
    f->fetched = kl__log_temp_path(f->engine);
    const struct kl_object_store_config c = {.type = KL_OBJECT_STORE_FILESYSTEM, .name = "backups", .base = f->fetched};
    return kl_object_store_open(&c, &f->blob, err);
}

enum kl_rc kl__log_dir_open(struct kl_engine *e, const struct kl__log_location *source, struct kl_deadline until,
    struct kl__log_dir **ret, struct kl_err *err) {
    struct kl__log_dir *f = kl_xcalloc(1, sizeof(*f));
    f->engine = e;
    f->until = until;
    enum kl_rc rc;
    if (source->node != 0) {
        rc = open_at_peer(f, source, err);
    } else if (kl__backup_is_remote(source->location)) {
        rc = open_in_storage(f, source->location, err);
    } else {
        rc = open_local(f, source->rules, source->location, err);
    }
    if (rc != KL_OK) {
        kl__log_dir_close(f);
        return rc;
    }
    *ret = f;
    return KL_OK;
}

void kl__log_dir_close(struct kl__log_dir *f) {
    if (f == NULL) {
        return;
    }
    if (f->storage == NULL) {
        kl_object_store_close(f->blob);
    }
    kl__archive_close(f->engine, f->storage);
    kl_backup_close(f->backup);
    if (f->fetched != NULL) {
        kl_dir_discard(f->fetched);
    }
    free(f->fetched);
    free(f->location);
    free(f);
}

struct kl_object_store *kl__log_dir_blob(const struct kl__log_dir *f) {
    return f->blob;
}

/* Downloads an object into f->blob if the log is on another node and the object has not been downloaded yet. */
static enum kl_rc ensure_local(struct kl__log_dir *f, const char *path, struct kl_err *err) {
    uint64_t bytes;
    if (f->peer.node == 0 || kl_object_store_size(f->blob, path, &bytes, &f->until, err) == KL_OK) {
        return KL_OK;
    }
    kl_autofree char *name = kl_xprintf(KL_BACKUP__LOG "/%s", path), *file = kl__log_temp_path(f->engine);
    KL_TRY(kl__peer_get_part(&f->peer, name, file, err));
    enum kl_rc rc = kl_object_store_move_file(f->blob, path, file, &f->until, err);
    unlink(file);
    return rc;
}

/* ---- files ---- */

static char *path_of(const struct kl__log_dir *f, const struct kl__log_file *x) {
    return kl_xprintf("%s%020" PRIu64 "-%020" PRIu64 "-%020" PRId64 ".log", f->prefix, x->first, x->next, x->until_us);
}

enum kl_rc kl__log_put(
    struct kl__log_dir *f, const struct kl__log_file *file, struct kl_slice records, struct kl_err *err) {
    kl_autofree char *path = path_of(f, file);
    if (f->peer.node == 0) {
        return kl_object_store_put(f->blob, path, records, &f->until, err);
    }
    kl_autofree char *out = kl__log_temp_path(f->engine);
    KL_TRY(kl_file_write_atomic(out, records, 0600, err));
    enum kl_rc rc = kl__peer_put_log(&f->peer, path, out, err);
    unlink(out);
    return rc;
}

struct list {
    struct kl__log_file *all;
    size_t n, cap;
};

static enum kl_rc add_file(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    struct list *l = ctx;
    struct kl__log_file x = {0};
    const char *name = strrchr(item->path, '/');
    char end;
    (void)err;
    if (sscanf(name != NULL ? name + 1 : item->path, "%20" SCNu64 "-%20" SCNu64 "-%20" SCNd64 ".lo%c", &x.first,
            &x.next, &x.until_us, &end) == 4) {
        KL_GROW(l->all, l->cap, l->n + 1);
        l->all[l->n++] = x;
    }
    return KL_OK;
}

static int by_position(const void *a, const void *b) {
    const struct kl__log_file *x = a, *y = b;
    if (x->first != y->first) {
        return x->first < y->first ? -1 : 1;
    }
    if (x->next != y->next) {
        return x->next < y->next ? -1 : 1;
    }
    return (x->until_us > y->until_us) - (x->until_us < y->until_us);
}

enum kl_rc kl__log_files(
    struct kl__log_dir *f, uint64_t position, struct kl__log_file **ret, size_t *ret_n, struct kl_err *err) {
    struct list l = {0};
    const struct kl_object_store_visitor visitor = {add_file, &l};
    enum kl_rc rc = f->peer.node != 0 ? kl__peer_list_log(&f->peer, &visitor, err)
                                      : kl_object_store_list(f->blob, f->prefix, &visitor, &f->until, err);
    if (kl_ignore_missing(rc) != KL_OK) {
        free(l.all);
        return rc;
    }
    size_t n = 0;
    if (l.n > 0) {
        qsort(l.all, l.n, sizeof(*l.all), by_position);
    }
    for (size_t i = 0; i < l.n; i++) {
        bool follows = l.all[i].first <= position && l.all[i].next >= position;
        if (follows) {
            l.all[n] = l.all[i];
            l.all[n++].from = position;
            position = l.all[i].next;
        } else if (l.all[i].first > position) {
            f->has_gap = true;
        }
    }
    *ret = l.all;
    *ret_n = n;
    return KL_OK;
}

bool kl__log_has_gap(const struct kl__log_dir *f) { return f->has_gap; }

enum kl_rc kl__log_fail_gap(const struct kl_backup *b, const struct kl__log_file *files, size_t n, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf time = {0};
    kl_rfc3339(&time, n > 0 ? files[n - 1].until_us : b->info.taken_us);
    kl_fail(err, KL_E_CORRUPT, "a file of the backup's log is missing after %.*s", KL_FMT(kl_buf_view(&time)));
    kl_err_hint(err, "Copy the backup again, or %s.", n > 0 ? "use TO TIMESTAMP with that time" : "omit TO LATEST");
    return KL_E_CORRUPT;
}

/* ---- contents of FILE columns ---- */

/* Returns the path of a file's content in the log. Encrypted content is named after its salt, because a digest would
 * identify the plaintext, and equal plaintexts are stored as different bytes. */
static char *path_of_content(const char *prefix, const struct kl_file_column_record *file) {
    char name[2 * KL_FILE_COLUMN_SHA_BYTES + 1];
    struct kl_crypto_header header;
    const uint8_t *id = file->sha256;
    static_assert(sizeof(header.salt) == KL_FILE_COLUMN_SHA_BYTES, "both kinds of names have the same length");
    if (file->header.len > 0 && kl_crypto_header_decode(file->header, &header, NULL) == KL_OK) {
        id = header.salt;
    }
    for (size_t i = 0; i < KL_FILE_COLUMN_SHA_BYTES; i++) {
        snprintf(name + 2 * i, 3, "%02x", id[i]);
    }
    return kl_xprintf("%sfiles/%s", prefix, name);
}

struct object {
    struct kl_object_store *blob;
    const char *path;
};

/* Compares a local copy of a file's content with the size and checksum in its record. */
static enum kl_rc verify_content(const struct kl_file_column_record *file, const char *copy, struct kl_err *err) {
    const struct kl_segment expected = {
        .path = copy, .bytes = kl_file_column_stored_size(file), .checksum = file->checksum};
    enum kl_rc rc = kl_parquet_verify(&expected, copy, err);
    if (rc == KL_E_CORRUPT) {
        kl_fail(
            err, rc, "the backup is corrupt: file %lld in its log does not match its checksum", (long long)file->id);
    }
    return rc;
}

/* Copies an object between two blob stores through a local temporary file. Verifies it, unless `expected` is NULL. */
static enum kl_rc copy_object(struct kl__log_dir *f, const struct object *from, const struct object *to,
    const struct kl_file_column_record *expected, struct kl_err *err) {
    kl_autofree char *file = kl__log_temp_path(f->engine);
    KL_TRY(kl_object_store_get_file(from->blob, from->path, NULL, file, &f->until, err));
    enum kl_rc rc = expected != NULL ? verify_content(expected, file, err) : KL_OK;
    if (rc == KL_OK && f->peer.node != 0 && to->blob == f->blob) {
        rc = kl__peer_put_log(&f->peer, to->path, file, err);
    } else if (rc == KL_OK) {
        rc = kl_object_store_move_file(to->blob, to->path, file, &f->until, err);
    }
    unlink(file);
    return rc;
}

/* Copies a file's content from its storage to the log. If `to_storage` is set, copies it from the log to the storage
 * instead, and replicates it. */
static enum kl_rc copy_content(
    struct kl__log_dir *f, const struct kl_file_column_record *file, bool to_storage, struct kl_err *err) {
    kl_autofree char *log_path = path_of_content(f->prefix, file), *path = kl_xprintf("%.*s", KL_FMT(file->path));
    kl_autofree char *storage = kl_xprintf("%.*s", KL_FMT(file->storage_id));
    struct kl__open_storage *o;
    const struct kl__stored_file stored = {storage, path, kl_file_column_stored_size(file), file->checksum};
    if (to_storage) {
        KL_TRY(ensure_local(f, log_path, err));
    } else {
        KL_TRY(kl__replica_ensure(f->engine, &stored, &f->until, err));
    }
    KL_TRY(kl__archive_open(f->engine, storage, &o, err));
    const struct object in_log = {f->blob, log_path}, in_storage = {kl__archive_blob(o), path};
    enum kl_rc rc =
        to_storage ? copy_object(f, &in_log, &in_storage, file, err) : copy_object(f, &in_storage, &in_log, NULL, err);
    if (rc == KL_OK && to_storage) {
        rc = kl__replicate_file(f->engine, o, path, f->until.cancelled, err);
    }
    kl__archive_close(f->engine, o);
    return rc;
}

enum kl_rc kl__log_save_file(struct kl__log_dir *f, const struct kl_file_column_record *file, struct kl_err *err) {
    kl_autofree char *log_path = path_of_content(f->prefix, file);
    uint64_t bytes;
    enum kl_rc rc = kl_object_store_size(f->blob, log_path, &bytes, &f->until, err);
    rc = rc == KL_E_NOT_FOUND ? copy_content(f, file, false, err) : rc;
    return kl_ignore_missing(rc);
}

enum kl_rc kl__log_restore_file(struct kl__log_dir *f, const struct kl_file_column_record *file, struct kl_err *err) {
    return copy_content(f, file, true, err);
}

enum kl_rc kl__log_verify_file(struct kl__log_dir *f, const struct kl_file_column_record *file, struct kl_err *err) {
    kl_autofree char *path = path_of_content(f->prefix, file);
    if (f->backup != NULL) {
        kl_autofree char *local = kl_xprintf("/proc/self/fd/%d/" KL_BACKUP__LOG "/%s", f->backup->data_fd, path);
        return verify_content(file, local, err);
    }

    kl_autofree char *copy = kl__log_temp_path(f->engine);
    enum kl_rc rc = ensure_local(f, path, err);
    if (rc == KL_OK) {
        rc = kl_object_store_get_file(f->blob, path, NULL, copy, &f->until, err);
    }
    if (rc == KL_OK) {
        rc = verify_content(file, copy, err);
    }
    unlink(copy);
    return rc;
}

/* ---- records ---- */

void kl__log_encode_record(struct kl_buf *out, uint64_t next, struct kl_slice entry) {
    size_t begin = out->len;
    kl_buf_le32(out, (uint32_t)entry.len);
    kl_buf_le64(out, next);
    kl_buf_slice(out, entry);
    if (!out->failed) {
        kl_buf_le64(out, XXH3_64bits(out->data + begin, out->len - begin));
    }
}

/* Verifies and visits the complete records at the start of *all, and advances *all past them. *at is the log position
 * of the first record, and is advanced too. */
static enum kl_rc visit_records(const struct kl__log_file *file, uint64_t *at, struct kl_slice *all,
    kl__visit_entry *visit, void *ctx, struct kl_err *err) {
    for (;;) {
        struct kl_reader r;
        kl_reader_init(&r, *all);
        uint32_t length = kl_read_le32(&r);
        uint64_t next = kl_read_le64(&r);
        struct kl_slice entry = kl_read_bytes(&r, length);
        uint64_t sum = kl_read_le64(&r);
        if (r.failed) {
            return KL_OK;
        }
        if (sum != XXH3_64bits(all->ptr, RECORD_HEAD + length) || next <= *at) {
            return kl_fail(err, KL_E_CORRUPT, "the backup's log is corrupt after position %" PRIu64, *at);
        }
        if (next > file->from) {
            KL_TRY(visit(ctx, entry, err));
        }
        *at = next;
        *all = kl_slice_from(*all, RECORD_HEAD + length + SUM_BYTES);
    }
}

/* Reads a plaintext file in parts, because a large final commit can make it arbitrarily large. */
enum kl_rc kl__log_each(struct kl__log_dir *f, const struct kl_backup *b, const struct kl__log_file *file,
    kl__visit_entry *visit, void *ctx, struct kl_err *err) {
    kl_autofree char *path = path_of(f, file);
    struct kl_buf read;
    uint64_t bytes, at = file->first;
    KL_TRY(ensure_local(f, path, err));
    if (b->is_encrypted) {
        __attribute__((cleanup(kl_buf_deinit))) struct kl_buf whole = {.limit = KL__LOG_FILE_MAX};
        KL_TRY(kl_object_store_get(f->blob, path, NULL, &whole, &f->until, err));
        return kl__log_decrypt(b, file, kl_buf_view(&whole), visit, ctx, err);
    }
    KL_TRY(kl_object_store_size(f->blob, path, &bytes, &f->until, err));
    kl_buf_init(&read, UINT32_MAX + 2 * PART_BYTES);
    enum kl_rc rc = KL_OK;
    for (uint64_t offset = 0; rc == KL_OK && offset < bytes; offset += PART_BYTES) {
        const struct kl_object_store_range part = {offset, PART_BYTES};
        rc = kl_object_store_get(f->blob, path, &part, &read, &f->until, err);
        if (rc == KL_OK) {
            struct kl_slice left = kl_buf_view(&read);
            rc = visit_records(file, &at, &left, visit, ctx, err);
            memmove(read.data, left.ptr, left.len);
            read.len = left.len;
        }
    }
    if (rc == KL_OK && read.len > 0) {
        rc = kl_fail(err, KL_E_CORRUPT, "the backup's log ends in the middle of an entry after position %" PRIu64, at);
    }
    kl_buf_deinit(&read);
    return rc;
}
