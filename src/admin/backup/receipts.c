/* Every node of group 0 writes the files in directories, because each may have backups on its own disk. Only the leader
 * writes those in remote storages. */
#include "admin/backup/receipts.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_dir.h"
#include "admin/backup/peer.h"
#include "admin/backup/schedule.h"
#include "admin/state.h"
#include "modules/state.h"
#include "storage/files/copied_directory.h"
#include "storage/files/origins.h"
#include "storage/rpc/peers.h"
#include "storage/writer/erased.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

#define FORMAT 1
#define SUM_BYTES 8
#define FILE_BYTES_MAX ((size_t)1 << 30)
#define SUFFIX ".erasures"
#define WRITE_MS 30000
#define RETRY_MS 30000
#define COMMIT_NS (15 * INT64_C(1000000000)) /* time that the record of an erasure may need to reach the store */
#define IMPORT_BATCH 1000

/* ---- the file ---- */

/* Verifies the contents of a file, and removes the checksum. */
static enum kl_rc verify(struct kl_buf *contents, struct kl_err *err) {
    if (contents->len > SUM_BYTES && contents->data[0] == FORMAT) {
        struct kl_reader r;
        contents->len -= SUM_BYTES;
        kl_reader_init(&r, kl_slice(contents->data + contents->len, SUM_BYTES));
        if (kl_read_le64(&r) == XXH3_64bits(contents->data, contents->len)) {
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_CORRUPT, "the schedule's .erasures file is corrupt; replace or delete it");
}

/* Returns a reader for the records of verified contents, which may be empty. */
static struct kl_reader read_records(const struct kl_buf *contents) {
    struct kl_reader r;
    kl_reader_init(&r, contents->len > 0 ? kl_slice_from(kl_buf_view(contents), 1) : KL_S(""));
    return r;
}

/* Reads the next record that the store lacks. Returns KL_E_END after the last one. */
static enum kl_rc next_unknown(struct kl_engine *e, struct kl_reader *r, struct kl_slice *ret_key,
    struct kl_slice *ret_value, struct kl_err *err) {
    while (r->ptr != r->end) {
        *ret_key = kl_read_lstr(r);
        *ret_value = kl_read_lstr(r);
        if (r->failed || ret_key->len <= sizeof(int64_t)) {
            return kl_fail(err, KL_E_CORRUPT, "the schedule's .erasures file has a corrupt record");
        }
        struct kl_pinned own;
        enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, *ret_key, &own, err);
        if (rc != KL_OK) {
            return kl_ignore_missing(rc);
        }
        kl_pinned_release(&own);
    }
    return KL_E_END;
}

/* ---- writing, on the log reader thread ---- */

struct kl__receipt_writer {
    struct kl_task task;
    struct kl_engine *engine;
    _Atomic bool is_pending;
    uint64_t schedules_hash, receipts_hash; /* the state at the last complete update */
    int64_t checked_ns, retry_ms;           /* monotonic times of that update, and of the next one after a failure */
};
struct update {
    struct kl_engine *engine;
    const struct kl__inheritance *inheritance;
    struct kl__backup_location location;
    uint64_t schedules_hash; /* 0 if no schedule is active */
    struct kl_slice records;
    bool has_failed;
};

/* Replaces a schedule's file with this server's receipts and those that only the file has. */
static enum kl_rc write_file(const struct update *u, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct kl_engine *e = u->engine;
    char backup[KL_BACKUP_PATH_MAX];
    KL_TRY(kl__schedule_path(e, &u->location.rules, s, s->created_us, backup, err));
    if (kl__backup_is_remote(backup) && e->follows) {
        return KL_OK;
    }
    kl__auto_schedule_files f = {.engine = e};
    enum kl_rc rc = kl__schedule_files_open(&f, &u->location.rules, backup, SUFFIX, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc); /* the first backup there causes another update */
    }

    const struct kl_deadline until = {kl__deadline_in(WRITE_MS), &e->stopping};
    kl_auto_buf old = {.limit = FILE_BYTES_MAX};
    rc = kl_object_store_get(f.blob, f.path, NULL, &old, &until, err);
    if (rc != KL_E_NOT_FOUND) {
        KL_TRY(rc);
        KL_TRY(verify(&old, err));
    }

    kl_auto_buf out = {.limit = FILE_BYTES_MAX};
    kl_buf_u8(&out, FORMAT);
    kl_buf_slice(&out, u->records);
    struct kl_slice key, value;
    for (struct kl_reader r = read_records(&old); (rc = next_unknown(e, &r, &key, &value, err)) != KL_E_END;) {
        KL_TRY(rc);
        kl_buf_lstr(&out, key);
        kl_buf_lstr(&out, value);
    }
    kl_buf_le64(&out, XXH3_64bits(out.data, out.len));
    if (out.failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the receipts exceed the limit of %zu bytes", FILE_BYTES_MAX);
    }
    return kl_object_store_put(f.blob, f.path, kl_buf_view(&out), &until, err);
}

/* Returns true if the schedule receives the receipts. An adopted one does so even before it is resumed, because the
 * original's backups are there. A schedule whose original may still run cannot be resumed. */
static bool is_active(const struct update *u, const struct kl_backup_schedule *s) {
    return s->location.len > 0 && (!s->paused || kl__schedule_origin(u->inheritance, s) == KL__ORIGIN_ADOPTED) &&
           !kl__copied_shares(u->engine, KL__INHERITED_SCHEDULE, s->name);
}

static enum kl_rc update_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct update *u = ctx;
    if (is_active(u, s) && write_file(u, s, err) != KL_OK && !u->engine->stopping) {
        kl_log_warn("backup", "schedule %.*s could not store the erasure receipts: %s", KL_FMT(s->name), err->msg);
        u->has_failed = true;
    }
    return KL_OK;
}

static enum kl_rc hash_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct update *u = ctx;
    const int64_t state[] = {s->created_us, s->success_us, u->engine->follows};
    if (is_active(u, s)) {
        u->schedules_hash = XXH3_64bits_withSeed(state, sizeof(state), u->schedules_hash) | 1;
    }
    return KL_OK;
}

/* Writes the files if the receipts have changed, and after each backup. */
static enum kl_rc update_files(struct kl__receipt_writer *w, struct kl_err *err) {
    struct kl_engine *e = w->engine;
    kl__auto_inheritance inheritance;
    KL_TRY(kl__inheritance_read(e, &inheritance, err));
    struct update u = {.engine = e, .inheritance = &inheritance};
    int64_t now_ns = kl_clock_mono_ns();
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(kl_backup_schedules_each(e->options.store, NULL, &arena, hash_schedule, &u, err));
    bool has_same_schedules = u.schedules_hash == w->schedules_hash;
    if (u.schedules_hash == 0 || (has_same_schedules && kl__erased_changed_ns(e) + COMMIT_NS < w->checked_ns)) {
        return KL_OK;
    }

    kl_auto_buf records = {.limit = FILE_BYTES_MAX};
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_ERASURE, NULL);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_lstr(&records, kl_iter_key(it));
        kl_buf_lstr(&records, kl_iter_value(it));
    }
    KL_TRY(kl_iter_end(it, records.failed ? kl_fail_memory(err) : KL_OK, err));

    uint64_t hash = XXH3_64bits(records.data, records.len);
    if (records.len > 0 && (!has_same_schedules || hash != w->receipts_hash)) {
        u.records = kl_buf_view(&records);
        KL_TRY(kl__backup_location(e, &u.location, err));
        KL_TRY(kl_backup_schedules_each(e->options.store, NULL, &arena, update_schedule, &u, err));
    }
    if (u.has_failed) {
        return kl_fail(err, KL_E_IO, "a schedule's location is unavailable");
    }
    w->schedules_hash = u.schedules_hash;
    w->receipts_hash = hash;
    w->checked_ns = now_ns;
    return KL_OK;
}

static void run_update(struct kl_task *t) {
    struct kl__receipt_writer *w = KL_CONTAINER_OF(t, struct kl__receipt_writer, task);
    struct kl_err err = {0};
    if (kl_clock_mono_ms() >= w->retry_ms) {
        enum kl_rc rc = update_files(w, &err);
        w->engine->modules->cannot_store_receipts = rc != KL_OK;
        if (rc != KL_OK) {
            kl_log_warn("backup", "storing the erasure receipts will be retried: %s", err.msg);
            w->retry_ms = kl_clock_mono_ms() + RETRY_MS;
        }
    }
    w->is_pending = false;
}

struct kl__receipt_writer *kl__receipt_writer_new(struct kl_engine *e) {
    struct kl__receipt_writer *w = kl_xmalloc(sizeof(*w));
    *w = (struct kl__receipt_writer){.task.run = run_update, .engine = e};
    return w;
}

void kl__receipts_poll(struct kl_engine *e) {
    struct kl__receipt_writer *w = e->admin->receipt_writer;
    bool writes = kl__owns_global_data(e) && e->options.data_dir != NULL && e->options.user_keys == NULL;
    if (writes && !atomic_exchange(&w->is_pending, true) && kl_pool_post(e->admin->log_reader, &w->task) != KL_OK) {
        w->is_pending = false;
    }
}

/* ---- restoring ---- */

enum kl_rc kl__receipts_open(const struct kl_backup_rules *rules, const char *backup, int *ret_fd, struct kl_err *err) {
    if (!kl__backup_is_scheduled(backup)) {
        return kl_fail(err, KL_E_NOT_FOUND, "the backup does not belong to a schedule");
    }
    kl__auto_schedule_files f = {0};
    KL_TRY(kl__schedule_files_open(&f, rules, backup, SUFFIX, err));
    return kl_object_store_open_file(f.blob, f.path, ret_fd, err);
}

/* Reads the file from the directory, storage or node that has the backup. Returns KL_E_NOT_FOUND if there is none. */
static enum kl_rc fetch(struct kl_engine *e, const struct kl_backup_rules *rules, const char *backup,
    const _Atomic bool *stop, struct kl_buf *out, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = stop};
    struct kl__backup_summary summary = {0};
    if (e->cluster != NULL && kl__backup_read_summary(e, rules, backup, &summary, err) != KL_OK) {
        return KL_E_IO; /* the node with the backup has become unreachable, so the file may exist */
    }
    if (summary.node == 0) {
        kl__auto_schedule_files f = {.engine = e};
        KL_TRY(kl__schedule_files_open(&f, rules, backup, SUFFIX, err));
        return kl_object_store_get(f.blob, f.path, NULL, out, &until, err);
    }

    const struct kl__peer_backup peer = {e, summary.node, backup, until};
    kl_autofree char *copy = kl__log_temp_path(e);
    KL_TRY(kl__peer_get_part(&peer, KL__RECEIPTS_PART, copy, err));
    enum kl_rc rc = kl_file_read(copy, FILE_BYTES_MAX, out, err);
    unlink(copy);
    return rc;
}

enum kl_rc kl__receipts_load(struct kl_engine *e, const struct kl_backup_rules *rules, const char *backup,
    const _Atomic bool *stop, struct kl_buf *out, struct kl_err *err) {
    kl_buf_init(out, FILE_BYTES_MAX);
    enum kl_rc rc = kl__backup_is_scheduled(backup) ? fetch(e, rules, backup, stop, out, err) : KL_E_NOT_FOUND;
    if (rc == KL_E_NOT_FOUND) {
        kl_err_clear(err);
        return KL_OK;
    }
    KL_TRY(rc);
    return verify(out, err);
}

static enum kl_rc next_receipt(struct kl_engine *e, struct kl_reader *r, struct kl__erasure *ret, struct kl_err *err) {
    struct kl_slice key, value;
    KL_TRY(next_unknown(e, r, &key, &value, err));
    KL_TRY(kl__erasure_decode(key, value, ret, err));
    return kl_user_id_check(ret->user, err);
}

enum kl_rc kl__receipts_each(struct kl__restore_run *run, kl__erasure_visit *visit, void *ctx, struct kl_err *err) {
    struct kl_reader r = read_records(&run->receipts);
    struct kl__erasure x;
    enum kl_rc rc;
    while ((rc = next_receipt(run->engine, &r, &x, err)) == KL_OK) {
        KL_TRY(visit(ctx, &x));
    }
    return rc == KL_E_END ? KL_OK : rc;
}

struct import {
    struct kl__awaited awaited;
    struct kl__erasure receipts[IMPORT_BATCH];
    size_t n;
};

/* Stores a batch. A receipt with the name of an existing account would make later restores omit that account. */
static enum kl_rc apply_import(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct import *batch = KL_CONTAINER_OF(c, struct import, awaited.cmd);
    for (struct kl__erasure *x = batch->receipts; x < batch->receipts + batch->n; x++) {
        enum kl_rc rc = kl_user_get_in_batch(s->batch, x->user, &w->scratch, &(struct kl_user){0}, &c->err);
        if (rc != KL_E_NOT_FOUND) {
            KL_TRY(rc);
            continue;
        }
        if (x->state != KL__ERASURE_DONE) { /* the restore has completed it */
            x->state = KL__ERASURE_DONE;
            x->done_us = kl_clock_wall_us();
        }
        kl__erasure_put(s->batch, x);
    }
    return KL_OK;
}

enum kl_rc kl__receipts_import(struct kl__restore_run *run, struct kl_err *err) {
    kl_autofree struct import *batch = kl_xcalloc(1, sizeof(*batch));
    struct kl_reader r = read_records(&run->receipts);
    for (bool is_last = false; !is_last;) {
        enum kl_rc rc = next_receipt(run->engine, &r, &batch->receipts[batch->n], err);
        is_last = rc == KL_E_END;
        KL_TRY(is_last ? KL_OK : rc);
        batch->n += !is_last;
        if (batch->n == IMPORT_BATCH || (is_last && batch->n > 0)) {
            kl__awaited_init(&batch->awaited, run->engine, KL_SHARD_META, apply_import);
            KL_TRY(kl__awaited_end(&batch->awaited, kl__cmd_post(&batch->awaited.cmd), err));
            batch->n = 0;
        }
    }
    return KL_OK;
}
