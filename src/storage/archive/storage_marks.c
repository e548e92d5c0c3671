/* Marker files in the directories of filesystem storages (kl_object_store_create_marker). If the disk of a marked
 * storage is not mounted, the missing marker prevents the server from writing to the directory or treating it as empty.
 *
 * CREATE STORAGE creates the marker. A storage from RESTORE gets its marker once one of
 * its files is found in the directory, or if it has no known files. This happens only once, because a record in the
 * store lists each marked storage.
 *
 * In a cluster, each node also marks its own directory when it opens the storage (files/storages.c), unless several
 * Raft groups share the directory. */
#include "storage/archive/archive.h"
#include "storage/files/storages.h"
#include "storage/scan/tiers.h"
#include "storage/writer/shard_map.h"

#define TARGET "storage"
#define RECORD_BYTES ((size_t)64 << 20)
/* Maximum number of segment files to look for when verifying a storage's directory; one is not enough, because some
 * files may have been lost. */
#define TRIES_MAX 100

/* ---- verifying a storage's directory ---- */

struct file_search {
    struct kl__partition partition;
    struct kl_object_store *blob;
    const char *id;
    unsigned tries;
    bool found;
};

/* Checks whether any of the partition's segment files exists in the storage. Returns KL_E_END once a file is found or
 * TRIES_MAX files have been checked. */
static enum kl_rc find_segment_file(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct file_search *l = ctx;
    struct kl_segment *list;
    struct kl_arena arena;
    size_t n = 0;
    l->partition.scope = *scope;
    kl_arena_init(&arena, RECORD_BYTES);
    enum kl_rc rc = kl__segments(&l->partition, &arena, &list, &n, err);
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        uint64_t bytes;
        if (list[i].rows > 0 && strcmp(list[i].storage_id, l->id) == 0) {
            l->found = kl_object_store_size(l->blob, list[i].path, &bytes, NULL, NULL) == KL_OK;
            rc = l->found || ++l->tries == TRIES_MAX ? KL_E_END : KL_OK;
        }
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* Verifies that the directory belongs to the storage. Succeeds if it contains one of the storage's segment files, or if
 * the storage has none. */
static enum kl_rc verify_directory(
    struct kl_engine *e, struct kl_object_store *blob, const char *id, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct file_search l = {.partition.engine = e, .blob = blob, .id = id};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat); i++) {
        l.partition.table = kl_cat_table_at(cat, i);
        if (kl__may_have_segments(e, l.partition.table->id)) {
            rc = kl__each_partition_in(e, KL_CF_SEG, l.partition.table->id, find_segment_file, &l, err);
        }
    }
    kl_cat_release(cat);
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    return l.found || l.tries == 0
               ? KL_OK
               : kl_fail(err, KL_E_IO, "none of the storage's files were found; check that its disk is mounted");
}

/* ---- creating markers ---- */

struct record {
    struct kl__awaited awaited;
    const char *id;
};

static enum kl_rc apply_record(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    (void)w;
    kl__storage_set_marked(s->batch, kl_slice_str(KL_CONTAINER_OF(c, struct record, awaited.cmd)->id), true);
    return KL_OK;
}

static enum kl_rc mark_storage(struct kl_engine *e, const char *id, struct kl_err *err) {
    struct kl__open_storage *o;
    struct record r = {.id = id};
    KL_TRY(kl__archive_open(e, id, &o, err));
    enum kl_rc rc = verify_directory(e, kl__archive_blob(o), id, err);
    if (rc == KL_OK) {
        rc = kl_object_store_create_marker(kl__archive_blob(o), id, err);
    }
    kl__archive_close(e, o);
    KL_TRY(rc);
    kl__awaited_init(&r.awaited, e, KL_SHARD_META, apply_record);
    return kl__awaited_end(&r.awaited, kl__cmd_post(&r.awaited.cmd), err);
}

void kl__storages_mark(struct kl_engine *e) {
    if (!kl__owns_global_data(e)) {
        return;
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat) && !e->stopping; i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        struct kl_err err;
        bool is_filesystem = kl__storage_is_directory(e, s) && kl__storage_base(e, s) != NULL;
        kl_err_clear(&err);
        if (is_filesystem && !kl__storage_was_marked(e, s->id) && mark_storage(e, s->id, &err) != KL_OK &&
            !e->stopping) {
            kl_log_warn(TARGET, "storage \"%s\" cannot be used yet: %s", s->id, err.msg);
        }
    }
    kl_cat_release(cat);
}
