/* Jobs of kind "cleanup", which remove the rows of dropped tables and the entries of dropped indexes.
 *
 * A cleanup record has the key KL_META_CLEANUP u8 | table or index id u32 be, and the value version u8 (1). It is
 * written in the commit that drops the object, and deleted after the last row or entry is removed, so the job resumes
 * after a crash. Ids are never reused, so leftover rows are invisible and only waste space.
 *
 * All rows of a user form one key range, so a table has one short range per user. The scan moves from scope to scope by
 * seeking, first to scope | table and then past the scope. */
#include "engine/archive/archive.h"
#include "engine/dml/dml.h"
#include "engine/history/history.h"
#include "engine/index/vector.h"
#include "engine/scan/tiers.h"

#include <stdio.h>
#include <stdlib.h>

#define TARGET "cleanup"
#define SEGMENTS_BYTES ((size_t)64 << 20) /* memory limit for the segment records of one partition */

void kl__cleanup_record(struct kl_batch *b, uint32_t table) {
    char key[KL_TABLE_KEY_BYTES];
    kl_batch_put(b, KL_CF_META, kl_table_key(KL_META_CLEANUP, table, key), KL_S("\x01"));
}

/* ---- the job ---- */

struct removal {
    struct kl_engine *engine;
    uint32_t table;
    const _Atomic bool *stop;
};

static enum kl_rc remove_range(struct removal *r, enum kl_cf cf, const struct kl_scope *scope, struct kl_err *err) {
    return *r->stop ? KL_E_CANCELLED : kl__remove_partition(r->engine, cf, scope, r->table, err);
}

/* Removes a partition's primary key entries and then its rows. The rows are removed last, because a resumed job finds
 * the remaining partitions by scanning for rows. */
static enum kl_rc remove_rows(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    KL_TRY(remove_range(ctx, KL_CF_PK, scope, err));
    return remove_range(ctx, KL_CF_ROW, scope, err);
}

/* Removes the entries of an index, or a table's records of uploaded files, for one user or the shared scope. */
static enum kl_rc remove_entries(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct removal *r = ctx;
    KL_TRY(kl__files_forget_all(r->engine, scope, r->table, err));
    return remove_range(ctx, KL_CF_IDX, scope, err);
}

/* Removes the temporary records that a restore has loaded under the id that is being cleaned up. */
static enum kl_rc remove_staged(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    return remove_range(ctx, KL_CF_DEAD, scope, err);
}

/* Lists the segments in a partition of a table that is no longer in the catalog. */
static enum kl_rc segments_of(struct kl_engine *e, uint32_t table, const struct kl_scope *scope, struct kl_arena *arena,
    struct kl_segment **ret, size_t *ret_n, struct kl_err *err) {
    struct kl_table dropped = {.id = table, .qualified = KL_S("that was dropped")};
    struct kl__partition p = {.engine = e, .table = &dropped, .scope = *scope};
    return kl__segments(&p, arena, ret, ret_n, err);
}

struct forget_files {
    struct kl__awaited awaited;
    struct kl__garbage_segments files;
};

static enum kl_rc apply_forget_files(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct forget_files *f = KL_CONTAINER_OF(c, struct forget_files, awaited.cmd);
    char key[KL__COLD_KEY_BYTES];
    kl__garbage_segments(w, s, &f->files);
    kl_batch_del(s->batch, KL_CF_META, kl__cold_table_key(f->files.dropped_table, s->id, key));
    return KL_OK;
}

/* Marks a partition's segment files as garbage, and removes its primary keys, dead-row markers and segment records. The
 * records are removed last, because a resumed job finds partitions by them. */
static enum kl_rc remove_segments(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct removal *r = ctx;
    struct forget_files f = {.files = {.scope = *scope, .dropped_table = r->table}};
    struct kl_segment *list;
    struct kl_arena arena;
    kl_arena_init(&arena, SEGMENTS_BYTES);
    enum kl_rc rc = segments_of(r->engine, r->table, scope, &arena, &list, &f.files.n, err);
    if (rc == KL_OK) {
        f.files.list = list;
        kl__awaited_init(&f.awaited, r->engine, scope->shard, apply_forget_files);
        rc = kl__awaited_end(&f.awaited, kl__cmd_post(&f.awaited.cmd), err);
    }
    kl_arena_deinit(&arena);
    KL_TRY(rc);
    KL_TRY(remove_range(r, KL_CF_PK, scope, err));
    KL_TRY(remove_range(r, KL_CF_DEAD, scope, err));
    return remove_range(r, KL_CF_SEG, scope, err);
}

/* Removes all data of a table or index; no other object has the same id. The job is skipped unless the cleanup record
 * exists, because a restore whose last commit had an unknown outcome requests the cleanup of tables that may be in
 * use. */
static enum kl_rc run_cleanup(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct removal r = {e, kl__job_table(job), kl__job_stop(job)};
    char key[KL_TABLE_KEY_BYTES];
    struct kl_pinned record;
    enum kl_rc rc =
        kl_store_get(e->o.store, NULL, KL_CF_META, kl_table_key(KL_META_CLEANUP, r.table, key), &record, err);
    if (rc == KL_E_NOT_FOUND) {
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    kl_pinned_release(&record);
    kl__vector_drop(e, r.table);
    KL_TRY(kl__each_partition_in(e, KL_CF_ROW, r.table, remove_rows, &r, err));
    KL_TRY(kl__each_partition_in(e, KL_CF_SEG, r.table, remove_segments, &r, err));
    KL_TRY(kl__each_partition_in(e, KL_CF_IDX, r.table, remove_entries, &r, err));
    KL_TRY(kl__each_partition_in(e, KL_CF_DEAD, r.table, remove_staged, &r, err));
    KL_TRY(kl__history_drop_table(e, r.table, r.stop, err));
    kl__garbage_sweep(e, 1000);
    kl__job_set_message(job, "Cleaned up");
    return KL_OK;
}

void kl__cleanup_unrecord(struct kl_batch *b, uint32_t table) {
    char key[KL_TABLE_KEY_BYTES];
    kl_batch_del(b, KL_CF_META, kl_table_key(KL_META_CLEANUP, table, key));
}

static void forget_cleanup(struct kl_engine *e, struct kl_batch *batch, const struct kl__job_end *job) {
    (void)e;
    kl__cleanup_unrecord(batch, job->table);
}

const struct kl__job_kind kl__cleanup_kind = {"cleanup", "CL", 1, true, run_cleanup, forget_cleanup};

void kl__cleanup_job_id(uint32_t table, char out[KL__JOB_ID_BYTES]) {
    snprintf(out, KL__JOB_ID_BYTES, "CL-%012x", table);
}

/* The job's description names the dropped table if `before` contains it. For an index, or for a job that is resumed at
 * startup, the description contains only the object's id. */
void kl__cleanup_start(struct kl_engine *e, uint32_t table, const struct kl_cat *before) {
    const struct kl_table *t = before != NULL ? kl_cat_table_by_id(before, table) : NULL;
    char id[KL__JOB_ID_BYTES], parameters[256], key[256] = "";
    if (t != NULL) {
        snprintf(parameters, sizeof(parameters), "{\"table_id\":\"%s\",\"id\":%u}", t->qualified.ptr, table);
        snprintf(key, sizeof(key), "drop-%s-%s", t->ns, t->name);
    } else {
        snprintf(parameters, sizeof(parameters), "{\"id\":%u}", table);
    }
    kl__cleanup_job_id(table, id);
    struct kl__job_request r = {
        .kind = "cleanup", .table = table, .parameters = kl_slice_str(parameters), .key = kl_slice_str(key)};
    if (!kl__job_adopt(e->jobs, id, &r)) {
        kl_log_warn(TARGET, "the data of dropped table or index %u will be removed at the next startup", table);
    }
}

/* Visits the id of each table or index that has a cleanup record. */
static enum kl_rc each_record(struct kl_engine *e, struct kl_snapshot *snap,
    enum kl_rc (*visit)(void *ctx, uint32_t id, struct kl_err *err), void *ctx, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->o.store, KL_META_CLEANUP, snap);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it);
        if (key.len == KL_TABLE_KEY_BYTES) {
            struct kl_reader r;
            kl_reader_init(&r, kl_slice_from(key, 1));
            rc = visit(ctx, kl_read_be32(&r), err);
        }
    }
    return kl_iter_end(it, rc, err);
}

static enum kl_rc resume_cleanup(void *ctx, uint32_t id, struct kl_err *err) {
    (void)err;
    kl__cleanup_start(ctx, id, NULL);
    return KL_OK;
}

enum kl_rc kl__cleanup_resume(struct kl_engine *e, struct kl_snapshot *snap, struct kl_err *err) {
    return each_record(e, snap, resume_cleanup, e, err);
}

/* ---- listing files that are awaiting cleanup ---- */

struct files {
    struct kl_engine *engine;
    kl__visit_file *visit;
    void *ctx;
    uint32_t table;
};

static enum kl_rc visit_files(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct files *f = ctx;
    struct kl_segment *list;
    struct kl_arena arena;
    size_t n = 0;
    kl_arena_init(&arena, SEGMENTS_BYTES);
    enum kl_rc rc = segments_of(f->engine, f->table, scope, &arena, &list, &n, err);
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        if (list[i].rows > 0) {
            f->visit(f->ctx, list[i].storage_id, list[i].path);
        }
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* Visits the files of the FILE columns in one partition. */
static enum kl_rc visit_uploads(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct files *f = ctx;
    struct kl_key files;
    enum kl_rc rc = KL_OK;
    kl_file_key(&files, scope, f->table, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&files)};
    struct kl_iter *it = kl_iter_new(f->engine->o.store, &o);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_file x;
        rc = kl_file_decode(kl_iter_value(it), kl_file_key_last(kl_iter_key(it)), &x, err);
        if (rc == KL_OK) {
            char *storage_id = kl_xprintf("%.*s", KL_FMT(x.storage_id)), *path = kl_xprintf("%.*s", KL_FMT(x.path));
            f->visit(f->ctx, storage_id, path);
            free(storage_id);
            free(path);
        }
    }
    return kl_iter_end(it, rc, err);
}

static enum kl_rc files_of(void *ctx, uint32_t id, struct kl_err *err) {
    struct files *f = ctx;
    f->table = id;
    KL_TRY(kl__each_partition_in(f->engine, KL_CF_SEG, id, visit_files, f, err));
    return kl__each_partition_in(f->engine, KL_CF_IDX, id, visit_uploads, f, err);
}

enum kl_rc kl__cleanup_each_file(struct kl_engine *e, kl__visit_file *visit, void *ctx, struct kl_err *err) {
    struct files f = {.engine = e, .visit = visit, .ctx = ctx};
    return each_record(e, NULL, files_of, &f, err);
}
