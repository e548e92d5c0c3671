/* Jobs of kind "cleanup", which remove the rows of dropped tables and the entries of dropped indexes.
 *
 * A cleanup record has the key KL_META_CLEANUP u8 | table or index id u32 be, and the value version u8 (1). It is
 * written in the commit that drops the object, and deleted after the last row or entry is removed, so the job resumes
 * after a crash. Ids are never reused, so leftover rows are invisible and only waste space.
 *
 * The job is a walk (writer/walk.h). Storage usage needs no update, because ledgers ignore dropped tables. */
#include "storage/archive/cleanup.h"
#include "base/fault.h"
#include "kv/key.h"
#include "storage/archive/archive.h"
#include "storage/files/garbage.h"
#include "storage/history/history.h"
#include "storage/index/vector.h"
#include "storage/jobs/tasks.h"
#include "storage/quota/file_records.h"
#include "storage/scan/tiers.h"
#include "storage/writer/due/due.h"
#include "storage/writer/scrubs.h"
#include "storage/writer/walk.h"

#include <stdio.h>
#include <stdlib.h>

/* The subject of a job states what its id is, if that is known. */
#define INDEX_SUBJECT "index"
#define SHARED_SUBJECT "shared"
#define SHARED_INDEX_SUBJECT "shared index"

#define FILE_OPERATIONS 8                 /* estimated cost of marking a file as garbage */
#define SEGMENTS_BYTES ((size_t)64 << 20) /* memory limit for the segment records of one partition */

void kl__cleanup_record(struct kl_batch *b, uint32_t table) {
    char key[KL_TABLE_KEY_BYTES];
    kl_batch_put(b, KL_CF_META, kl_table_key(KL_META_CLEANUP, table, key), KL_S("\x01"));
}

/* ---- the job ---- */

struct removal {
    struct kl__walk walk;
    struct kl__job *job;
    uint32_t table;
};

/* Lists the segments in a partition of a table that is no longer in the catalog. */
static enum kl_rc segments_of(struct kl_engine *e, uint32_t table, const struct kl_scope *scope, struct kl_arena *arena,
    struct kl_segment **ret, size_t *ret_n, struct kl_err *err) {
    struct kl_table dropped = {.id = table, .qualified = KL_S("that was dropped")};
    struct kl__partition p = {.engine = e, .table = &dropped, .scope = *scope};
    return kl__segments(&p, arena, ret, ret_n, err);
}

/* Passes the current key to apply_items. */
static enum kl_rc add_item(struct kl__walk *walk, struct kl_err *err) {
    kl_buf_u8(&walk->items, (uint8_t)walk->phases[walk->phase].cf);
    kl_buf_lstr(&walk->items, kl_iter_key(walk->it));
    walk->n_operations += FILE_OPERATIONS;
    return KL_OK;
}

static enum kl_rc delete_keys(struct kl__walk *walk, struct kl_err *err) {
    kl__walk_delete_partition(walk);
    return KL_OK;
}

static enum kl_rc add_item_and_delete(struct kl__walk *walk, struct kl_err *err) {
    KL_TRY(add_item(walk, err));
    return delete_keys(walk, err);
}

enum kl_rc kl__cleanup_forget_segments(
    struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table, struct kl_err *err) {
    struct kl__garbage_segments files = {.scope = *scope, .dropped_table = table};
    struct kl_segment *list;
    char key[KL__COLD_KEY_BYTES];
    KL_TRY(segments_of(w->engine, table, scope, &w->scratch, &list, &files.n, err));
    files.list = list;
    kl__garbage_segments(w, s, &files);
    kl_batch_del(s->batch, KL_CF_META, kl__cold_table_key(table, s->id, key));
    return KL_OK;
}

/* Releases uploaded files and segments, and schedules the removal of the change records of deleted history. */
static enum kl_rc apply_items(struct kl__walk *walk, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct kl_reader r;
    if (!kl__owns_global_data(w->engine)) { /* forget_cleanup runs only in group 0 */
        kl__walk_forget(s->batch, KL__WALK_INDEX, walk->number);
    }
    for (kl_reader_init(&r, kl_buf_view(&walk->items)); r.ptr != r.end; kl_arena_reset(&w->scratch)) {
        enum kl_cf cf = kl_read_u8(&r);
        struct kl_slice key = kl_read_lstr(&r), rest;
        struct kl_scope scope;
        uint32_t id;
        KL_TRY(kl_key_parse(key, &scope, &id, &rest));
        if (cf == KL_CF_IDX) {
            KL_TRY(kl__file_forget(w, s, &scope, id, kl_file_column_key_last(key), KL__FILE_DELETED, err));
        } else if (cf == KL_CF_SEG) {
            KL_TRY(kl__cleanup_forget_segments(w, s, &scope, id, err));
        } else {
            kl__due_put(
                w->engine, &(struct kl__due_key){s->id, kl_clock_wall_ms() / 1000, KL__DUE_HISTORY, 0, scope.user});
        }
    }
    return KL_OK;
}

static enum kl_rc step_with_progress(struct kl__walk *walk, struct kl_err *err) {
    kl__job_progress(KL_CONTAINER_OF(walk, struct removal, walk)->job, kl__walk_progress(walk));
    return kl__walk_step(walk, err);
}

static bool has_subject(struct kl__job *job, const char *subject) { return strcmp(kl__job_subject(job), subject) == 0; }

static bool is_shared(struct kl__job *job) {
    return has_subject(job, SHARED_SUBJECT) || has_subject(job, SHARED_INDEX_SUBJECT);
}

/* The phases of the walk, whose order is stored. */
enum { UPLOADS, INDEX_KEYS, PRIMARY_KEYS, HOT_ROWS, SEGMENTS, MARKS, HISTORY };

/* Deletes the keys of the table or index in all column families. */
static enum kl_rc remove_keys(struct kl_engine *e, struct removal *r, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(r->job)};
    struct kl_key table = {0};
    kl_key_append_be32(&table, r->table);
    struct kl__walk_phase phases[] = {
        [UPLOADS] = {KL_CF_IDX, r->table, KL_S("f"), .visit_key = add_item},
        [INDEX_KEYS] = {KL_CF_IDX, r->table, .visit_partition = delete_keys},
        [PRIMARY_KEYS] = {KL_CF_PK, r->table, .visit_partition = delete_keys},
        [HOT_ROWS] = {KL_CF_ROW, r->table, .visit_partition = delete_keys},
        [SEGMENTS] = {KL_CF_SEG, r->table, .visit_partition = add_item_and_delete},
        [MARKS] = {KL_CF_DEAD, r->table, .visit_partition = delete_keys}, /* or records staged by a restore */
        [HISTORY] = {KL_CF_DEAD, KL_HISTORY_ID, kl_key_view(&table), .visit_partition = add_item_and_delete},
    };
    r->walk = (struct kl__walk){.engine = e,
        .kind = KL__WALK_CLEANUP,
        .number = r->table,
        .phases = phases,
        .n_phases = KL_LEN(phases),
        .is_shared = is_shared(r->job),
        .until = &until,
        .step = step_with_progress,
        .apply = apply_items};
    if (has_subject(r->job, INDEX_SUBJECT) || has_subject(r->job, SHARED_INDEX_SUBJECT)) {
        phases[UPLOADS].visit_key = NULL;
        r->walk.n_phases = INDEX_KEYS + 1;
    }

    enum kl_rc rc = kl__walk_run(&r->walk, err);
    r->walk = (struct kl__walk){0};
    return rc;
}

/* Removes all data of a table or index; no other object has the same id. The job is skipped unless the cleanup record
 * exists, because a restore whose last commit had an unknown outcome requests the cleanup of tables that may be in
 * use. */
static enum kl_rc run_cleanup(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct removal r = {.job = job, .table = kl__job_table(job)};
    char key[KL_TABLE_KEY_BYTES];
    struct kl_pinned record = {0};
    enum kl_rc rc = kl__job_is_part(job) ? KL_OK
                                         : kl_kv_get(e->options.store, NULL, KL_CF_META,
                                               kl_table_key(KL_META_CLEANUP, r.table, key), &record, err);
    if (rc == KL_E_NOT_FOUND) {
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    kl_pinned_release(&record);
    if (kl__job_needs_groups(e, job) && !is_shared(job)) {
        return kl__task_run_job(e, job, err);
    }
    KL_TRY(kl_fault_check("cleanup.begin", err));
    kl__vector_drop(e, r.table);
    KL_TRY(remove_keys(e, &r, err));
    KL_TRY(kl__scrub_request(e, kl__scrub_time_s(NULL, kl_clock_wall_ms() / 1000), err));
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
    kl__walk_forget(batch, KL__WALK_INDEX, job->table); /* an index may be dropped while it is being built */
}

const struct kl__job_kind kl__cleanup_kind = {.name = "cleanup",
    .prefix = "CL",
    .max_concurrent = 1,
    .retried = true,
    .run = run_cleanup,
    .forget = forget_cleanup};

void kl__cleanup_job_id(uint32_t table, char out[KL__JOB_ID_BYTES]) {
    snprintf(out, KL__JOB_ID_BYTES, "CL-%012x", table);
}

/* The job's description names a dropped table. For an index, or for a job that is resumed at
 * startup, the description contains only the object's id. */
void kl__cleanup_start(struct kl_engine *e, uint32_t table, const struct kl_table *t) {
    const bool is_index = t != NULL && t->id != table;
    char id[KL__JOB_ID_BYTES], parameters[256], key[256] = "";
    if (t != NULL && !is_index) {
        snprintf(parameters, sizeof(parameters), "{\"table_id\":\"%s\",\"id\":%u}", t->qualified.ptr, table);
        snprintf(key, sizeof(key), "drop-%s-%s", t->ns, t->name);
    } else {
        snprintf(parameters, sizeof(parameters), "{\"id\":%u}", table);
    }
    kl__cleanup_job_id(table, id);
    struct kl__job_request r = {
        .kind = "cleanup", .table = table, .parameters = kl_slice_str(parameters), .key = kl_slice_str(key)};
    if (kl__has_only_shared_keys(t)) {
        r.subject = kl_slice_str(is_index ? SHARED_INDEX_SUBJECT : SHARED_SUBJECT);
    } else if (is_index) {
        r.subject = kl_slice_str(INDEX_SUBJECT);
    }

    /* An erasure finds dropped rows only through their jobs, and ordinary users cannot define tables. */
    r.ignores_limit = true;
    KL_MUST(kl__job_adopt(e->jobs, id, &r));
}

/* Visits the id of each table or index that has a cleanup record. */
static enum kl_rc each_record(struct kl_engine *e, struct kl_snapshot *snap,
    enum kl_rc (*visit)(void *ctx, uint32_t id, struct kl_err *err), void *ctx, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_CLEANUP, snap);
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
    return kl__owns_global_data(e) ? each_record(e, snap, resume_cleanup, e, err) : KL_OK;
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
    kl_file_column_key(&files, scope, f->table, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&files)};
    struct kl_iter *it = kl_iter_new(f->engine->options.store, &o);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_file_column_record x;
        rc = kl_file_column_decode(kl_iter_value(it), kl_file_column_key_last(kl_iter_key(it)), &x, err);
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
