/* Segment building, shared by flush and compaction. See segment_writer.h. */
#include "storage/archive/segment_writer.h"
#include "storage/files/garbage.h"
#include "storage/files/replicas.h"
#include "storage/files/storage_token.h"
#include "storage/rpc/owner_key.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define TARGET "storage"
#define SYSTEM_SLOTS 4
#define ARENA_BYTES ((size_t)64 << 20)

enum kl_rc kl__segment_build_init(
    struct kl__segment_build *m, struct kl_engine *e, uint32_t table, const _Atomic bool *stop) {
    *m = (struct kl__segment_build){
        .engine = e, .stop = stop, .until = {.cancelled = stop}, .table = kl_catalog_table(e->options.catalog, table)};
    m->begun_ns = kl_clock_mono_ns();
    kl_arena_init(&m->arena, ARENA_BYTES);
    return m->table != NULL ? KL_OK : KL_E_NOT_FOUND;
}

void kl__segment_build_deinit(struct kl__segment_build *m) {
    kl_table_unref(m->table);
    kl_buf_deinit(&m->record);
    kl_arena_deinit(&m->arena);
}

enum kl_rc kl__segment_build_ended(const struct kl__segment_build *m, enum kl_rc rc, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(m->engine->options.catalog);
    bool exists = m->table != NULL && kl_cat_table_by_id(cat, m->table->id) != NULL;
    kl_cat_release(cat);
    return exists ? rc : kl_fail(err, KL_E_CANCELLED, "the table was dropped");
}

enum kl_rc kl__segment_build_refresh(struct kl__segment_build *m, struct kl_err *err) {
    struct kl_table *t = kl_catalog_table(m->engine->options.catalog, m->table->id);
    if (t == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "table \"%s\" was dropped concurrently", m->table->qualified.ptr);
    }
    kl_table_unref(m->table);
    m->table = t;
    return KL_OK;
}

enum kl_rc kl__segment_build_step(struct kl__segment_build *m,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    struct kl__segment_build_step st = {.build = m};
    kl__awaited_init(&st.awaited, m->engine, m->scope.shard, apply);
    kl__cmd_post_always(&st.awaited.cmd);
    return kl__awaited_end(&st.awaited, KL_OK, err);
}

enum kl_rc kl__segment_build_scan(struct kl__segment_build *m, struct kl_snapshot *snap, struct kl_arena *values,
    struct kl_scan *ret, struct kl_err *err) {
    static const int16_t first[SYSTEM_SLOTS] = {KL_COL_SEQ, KL_COL_DELETED, KL_COL_ORIGIN, KL_COL_PREV};
    int16_t *slots = KL_ARENA_ARRAY(&m->arena, int16_t, SYSTEM_SLOTS + m->table->n_cols);
    KL_TRY_ALLOC(slots != NULL, err);
    memcpy(slots, first, sizeof(first));
    for (size_t i = 0; i < m->table->n_cols; i++) {
        slots[SYSTEM_SLOTS + i] = (int16_t)i;
    }
    *ret = (struct kl_scan){.thread = KL_THREAD_BACKGROUND,
        .table = m->table,
        .bypass_policies = true,
        .user = m->scope.user,
        .snap = snap,
        .slots = slots,
        .n_slots = SYSTEM_SLOTS + m->table->n_cols,
        .tombstones = true,
        .arena = values,
        .until = &m->until};
    return KL_OK;
}

/* ---- storing and committing the file ---- */

enum kl_rc kl__segment_build_may_commit(
    const struct kl__segment_build *m, const struct kl__writer *w, struct kl_err *err) {
    if (kl_cat_table_by_id(w->cat, m->table->id) == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "table \"%s\" was dropped concurrently", m->table->qualified.ptr);
    }
    if (m->segment.path != NULL && m->first_id != m->engine->first_id) {
        /* Another leader may have removed the uncommitted segment file as garbage in the meantime. */
        return kl_fail(err, KL_E_IO, "the cluster's leader changed while the segment was being written");
    }
    if (kl__shard_arrived_since(m->engine, m->scope.shard, m->begun_ns)) { /* and so may another group */
        return kl_fail(err, KL_E_IO, "the shard was moved while the segment was being written");
    }
    bool known = m->segment.path == NULL || kl_cat_storage(w->cat, kl_slice_str(m->segment.storage_id)) != NULL;
    return known ? KL_OK
                 : kl_fail(err, KL_E_NOT_FOUND, "storage \"%s\" was dropped concurrently", m->segment.storage_id);
}

void kl__segment_build_put(struct kl__segment_build *m, struct kl__writer *w, struct kl__shard *s, int64_t last_seq) {
    char manifest[KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST)];
    struct kl_key key;
    kl_key_row(&key, &m->scope, m->table->id, last_seq);
    kl_batch_put(s->batch, KL_CF_SEG, kl_key_view(&key), kl_buf_view(&m->record));

    /* The garbage record is deleted in the same commit, so the file always has exactly one of the two records. */
    if (m->segment.path != NULL) {
        kl__garbage_drop(w, s, m->segment.storage_id, m->segment.path);
    }
    if (m->segment.path != NULL && m->segment.header.len == 0) {
        /* Take the manifest off the list of files awaiting deletion, because dropping a table with the same name may
         * have put it there. */
        kl__manifest_path(m->segment.path, manifest);
        kl__garbage_drop(w, s, m->segment.storage_id, manifest);
    }
}

/* Marks the file as garbage in advance, so that it is removed if the segment is never committed. The record has a grace
 * period, because a snapshot of the disk may contain it without the commit. */
static enum kl_rc apply_announce(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl__segment_build *m = KL__SEGMENT_BUILD_OF(c);
    m->first_id = w->engine->first_id;
    kl__garbage_put_replaced(w, s, m->segment.storage_id, m->segment.path, KL__GARBAGE_GRACE_S);
    return KL_OK;
}

/* Marks the file as garbage in advance, moves it to the storage, replicates it and commits the segment. After a
 * failure, garbage.c removes the file unless the commit succeeded after all. */
static enum kl_rc store_and_commit(
    struct kl__segment_build *m, struct kl__open_storage *o, const char *file, struct kl_err *err) {
    /* The garbage record comes first. If the server crashes or loses leadership before the commit, a later sweep finds
     * the file through it. */
    KL_TRY(kl_fault_check("segment.announce", err));
    KL_TRY(kl__segment_build_step(m, apply_announce, err));

    /* The commit allows the rows' previous copies to be deleted, so the file must be as durable as the commit before
     * then. */
    KL_TRY(kl_fault_check("segment.put", err));
    KL_TRY(kl_object_store_move_file(kl__archive_blob(o), m->segment.path, file, &m->until, err));
    KL_TRY(kl__replicate_file(m->engine, o, m->segment.path, m->stop, err));

    m->segment.created_us = kl_clock_wall_us();
    kl_buf_clear(&m->record);
    kl_segment_encode(&m->segment, &m->record);
    KL_TRY(kl_fault_check("segment.commit", err));
    return kl__segment_build_step(m, m->commit, err);
}

/* Chooses the segment's file name, and then stores and commits the file while its path is protected from garbage
 * collection. */
static enum kl_rc commit_file(
    struct kl__segment_build *m, struct kl__open_storage *o, const char *dir, const char *file, struct kl_err *err) {
    /* File names are never reused, because an old file may still be read or awaiting removal, and a dropped table with
     * the same name used the same directory. File numbers are therefore based on the clock. In a cluster they are ids,
     * which include the node number, because the next leader's clock may be behind. */
    struct kl__partition p = {.engine = m->engine, .table = m->table, .scope = m->scope};
    struct kl_segment *list;
    size_t n;
    KL_TRY(kl__segments(&p, &m->arena, &list, &n, err));
    m->segment.number =
        (uint64_t)(m->engine->cluster != NULL ? kl_snowflake_next(m->engine->options.ids) : kl_clock_wall_ms());
    for (size_t i = 0; i < n; i++) {
        m->segment.number = KL_MAX(m->segment.number, list[i].number + 1);
    }
    char suffix[24] = "";
    if (kl__storage_is_shared(m->engine, m->segment.storage_id)) { /* a copy of this database may choose that number */
        snprintf(suffix, sizeof(suffix), "-%016llx", (unsigned long long)kl_random_u64());
    }
    m->segment.path =
        kl_arena_printf(&m->arena, "%sbatch-%llu%s.parquet", dir, (unsigned long long)m->segment.number, suffix);
    KL_TRY_ALLOC(m->segment.path != NULL, err);

    /* Until the commit, the file has a garbage record. The claim keeps a sweep on this node from deleting it, and
     * kl__segment_build_may_commit rejects the commit if another leader may have done so. */
    kl__archive_claim(m->engine, m->segment.storage_id, m->segment.path, true);
    enum kl_rc rc = store_and_commit(m, o, file, err);
    kl__archive_release(m->engine, m->segment.storage_id, m->segment.path);
    return rc;
}

/* Opens the partition's storage, and commits the local file as a segment in the partition's directory. */
static enum kl_rc archive_file(struct kl__segment_build *m, const char *file, struct kl_err *err) {
    struct kl__open_storage *o;
    kl_auto_buf dir = {0};
    KL_TRY(kl__archive_storage(m->engine, m->table, m->scope.user, &m->arena, &m->segment.storage_id, err));

    struct kl_cat *cat = kl_catalog_acquire(m->engine->options.catalog);
    const struct kl_storage *s = kl_cat_storage(cat, kl_slice_str(m->segment.storage_id));
    enum kl_rc rc = s != NULL ? kl__archive_partition_dir(m->engine, s, m->table, &m->scope, &dir, err)
                              : kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", m->segment.storage_id);
    kl_cat_release(cat);
    KL_TRY(rc);
    kl_buf_u8(&dir, 0);

    KL_TRY(kl__archive_open(m->engine, m->segment.storage_id, &o, err));
    rc = commit_file(m, o, dir.data, file, err);
    kl__archive_close(m->engine, o);
    return rc;
}

enum kl_rc kl__segment_build_write(struct kl__segment_build *m, struct kl_source *rows, struct kl_err *err) {
    char file[KL__SEGMENT_PATH_BYTES];
    struct kl_crypto_key key;
    struct kl_parquet_write w = {
        .table = m->table, .rows = rows, .file = file, .cancelled = m->stop, .may_end_early = m->covers_to == 0};
    if (m->engine->options.user_keys != NULL) {
        KL_TRY(kl__owner_key(m->engine, m->scope.user, &key, err));
        w.key = &key;
    }

    snprintf(file, sizeof(file), "%s/segment-%016llx.parquet", m->engine->options.temp_dir,
        (unsigned long long)kl_random_u64());
    KL_TRY(kl_parquet_write(m->engine->archive.cold->files, &w, &m->arena, &m->segment, err));

    /* A merged segment keeps the range of its inputs even if rows at its ends were dropped. Its record has covers_to in
     * the key, and first_seq is decoded relative to that (parquet/segment.c). */
    if (m->covers_to != 0) {
        m->segment.first_seq = m->covers_from;
        m->segment.last_seq = m->covers_to;
    }

    enum kl_rc rc = archive_file(m, file, err);
    unlink(file); /* the temporary file still exists unless the storage has renamed it */
    KL_TRY(rc);
    kl__segment_build_manifest(m);
    return KL_OK;
}

/* ---- manifest ---- */

/* Writes the manifest next to the newest segment file, listing the segments in that directory. Writes nothing if there
 * are no files, because the manifest was removed with the last one. */
static enum kl_rc put_manifest(
    const struct kl__partition *p, bool only_local, struct kl_arena *arena, struct kl_buf *json, struct kl_err *err) {
    struct kl_manifest manifest = {.table = p->table, .user = p->scope.user, .now_us = kl_clock_wall_us()};
    char path[KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST)];
    struct kl_segment *list;
    struct kl__open_storage *o;
    size_t n;
    KL_TRY(kl__segments(p, arena, &list, &n, err));
    while (n > 0 && list[n - 1].rows == 0) {
        n--;
    }
    if (n == 0 || kl__token_check_record(p->engine, list[n - 1].storage_id, &(struct kl_err){0}) != KL_OK) {
        return KL_OK; /* in a disputed storage, the manifest may be that of the other server */
    }

    const struct kl_segment newest = list[n - 1];
    for (size_t i = 0; i < n; i++) {
        if (list[i].rows > 0 && kl__segments_share_dir(&list[i], &newest)) {
            list[manifest.n_segments++] = list[i];
        }
    }
    manifest.segments = list;
    kl_manifest_json(&manifest, json);
    KL_TRY_ALLOC(!json->failed, err);

    kl__manifest_path(newest.path, path);
    KL_TRY(kl_fault_check("segment.manifest", err));
    KL_TRY(kl__archive_open(p->engine, newest.storage_id, &o, err));
    enum kl_rc rc = KL_OK;
    if (!only_local || kl__archive_is_filesystem(o)) {
        kl__archive_claim(p->engine, newest.storage_id, path, true);
        rc = kl_object_store_put(kl__archive_blob(o), path, kl_buf_view(json), p->until, err);
        kl__archive_release(p->engine, newest.storage_id, path);
    }
    kl__archive_close(p->engine, o);
    return rc;
}

void kl__manifest_write(const struct kl__partition *p, bool only_local, struct kl_arena *arena) {
    struct kl_buf json = {0};
    struct kl_err err;
    if (p->engine->options.user_keys != NULL) {
        return; /* a manifest would reveal the user and the bounds of each column */
    }
    kl_err_clear(&err);
    if (put_manifest(p, only_local, arena, &json, &err) != KL_OK) {
        kl_log_warn(TARGET, "could not write the manifest of table \"%s\": %s", p->table->qualified.ptr, err.msg);
    }
    kl_buf_deinit(&json);
}

void kl__segment_build_manifest(struct kl__segment_build *m) {
    const struct kl__partition p = {.engine = m->engine, .table = m->table, .scope = m->scope, .until = &m->until};
    kl__manifest_write(&p, false, &m->arena);
}
