#include "storage/jobs/all_users_record.h"

#include "base/err_codec.h"
#include "storage/jobs/tasks.h"

#include <stdio.h>

#define FORMAT 1
#define PREFIX_BYTES 2
#define KEEP_US (600 * KL_US_PER_SEC) /* time for submitting the job, and for reading its result */

enum record { STATEMENT = 's', PROGRESS = 'p' };

static struct kl_slice record_key(enum record record, int64_t number, struct kl_key *out) {
    const char prefix[PREFIX_BYTES] = {KL_META_ALL_USERS, (char)record};
    out->len = 0;
    kl_key_append(out, kl_slice(prefix, sizeof(prefix)));
    kl_key_append_be64(out, (uint64_t)number);
    return kl_key_view(out);
}

struct kl_slice kl__all_users_job_key(int64_t number, char out[KL__ALL_USERS_KEY_BYTES]) {
    snprintf(out, KL__ALL_USERS_KEY_BYTES, "all_users-%lld", (long long)number);
    return kl_slice_str(out);
}

bool kl__all_users_job_is_active(struct kl_engine *e, int64_t number) {
    char key[KL__ALL_USERS_KEY_BYTES];
    return !kl__jobs_are_loaded(e->jobs) || kl__job_is_active(e, kl__all_users_job_key(number, key));
}

void kl__all_users_encode_progress(const struct kl__all_users_progress *p, struct kl_buf *out) {
    kl_buf_u8(out, FORMAT);
    kl_buf_varint(out, (uint64_t)kl_clock_wall_us());
    kl_buf_varint(out, p->n_tables);
    for (size_t i = 0; i < p->n_tables; i++) {
        kl_buf_varint(out, p->tables[i]);
    }
    kl_buf_lstr(out, kl_slice_str(p->last_user));
    const uint64_t numbers[] = {p->affected, p->unchanged, p->skipped, p->is_complete};
    for (size_t i = 0; i < KL_LEN(numbers); i++) {
        kl_buf_varint(out, numbers[i]);
    }
    kl_err_encode(&p->error, p->error.rc, out);
}

static void put_progress(struct kl_batch *batch, int64_t number, const struct kl__all_users_progress *p) {
    struct kl_buf out = {0};
    struct kl_key key;
    kl__all_users_encode_progress(p, &out);
    KL_ASSERT(!out.failed);
    kl_batch_put(batch, KL_CF_META, record_key(PROGRESS, number, &key), kl_buf_view(&out));
    kl_buf_deinit(&out);
}

enum kl_rc kl__all_users_decode_progress(
    struct kl_slice record, struct kl__all_users_progress *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    *ret = (struct kl__all_users_progress){.saved_us = (int64_t)kl_read_varint(&r)};
    ret->n_tables = kl_read_varint(&r);
    for (size_t i = 0; i < ret->n_tables && i < KL_LEN(ret->tables); i++) {
        ret->tables[i] = (uint32_t)kl_read_varint(&r);
    }
    struct kl_slice user = kl_read_lstr(&r);
    ret->affected = kl_read_varint(&r);
    ret->unchanged = kl_read_varint(&r);
    ret->skipped = kl_read_varint(&r);
    ret->is_complete = kl_read_varint(&r) != 0;
    /* This returns the stored code; a malformed error sets r.failed. */
    (void)kl_err_decode(&r, &ret->error);
    if (r.failed || format != FORMAT || ret->n_tables > KL_LEN(ret->tables) || user.len > KL_USER_ID_MAX) {
        return kl_fail(err, KL_E_CORRUPT, "the position of a write over all users is corrupt");
    }
    snprintf(ret->last_user, sizeof(ret->last_user), "%.*s", KL_FMT(user));
    return KL_OK;
}

struct saving {
    struct kl__awaited wait;
    int64_t number;
    const struct kl__all_users_progress *progress;
    struct kl_slice statement;
};

/* Implements kl__all_users_save on the writer thread. */
static enum kl_rc apply_saving(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    const struct saving *x = KL_CONTAINER_OF(c, struct saving, wait.cmd);
    struct kl_key key;
    if (x->progress == NULL) {
        kl_batch_del(shard->batch, KL_CF_META, record_key(STATEMENT, x->number, &key));
        kl_batch_del(shard->batch, KL_CF_META, record_key(PROGRESS, x->number, &key));
        return KL_OK;
    }
    if (x->number < 0) {
        enum kl_rc rc =
            kl_batch_get(shard->batch, KL_CF_META, record_key(PROGRESS, x->number, &key), &w->value, &c->err);
        if (rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    if (x->statement.len > 0) {
        kl_batch_put(shard->batch, KL_CF_META, record_key(STATEMENT, x->number, &key), x->statement);
    }
    put_progress(shard->batch, x->number, x->progress);
    return KL_OK;
}

enum kl_rc kl__all_users_save(struct kl_engine *e, int64_t number, const struct kl__all_users_progress *progress,
    struct kl_slice statement, struct kl_err *err) {
    struct saving x = {.number = number, .progress = progress, .statement = statement};
    kl__awaited_init(&x.wait, e, KL_SHARD_META, apply_saving);
    return kl__awaited_end(&x.wait, kl__cmd_post(&x.wait.cmd), err);
}

enum kl_rc kl__all_users_load_statement(
    struct kl_engine *e, int64_t number, struct kl_pinned *ret, struct kl_err *err) {
    struct kl_key key;
    return kl_kv_get(e->options.store, NULL, KL_CF_META, record_key(STATEMENT, number, &key), ret, err);
}

enum kl_rc kl__all_users_load_progress(
    struct kl_engine *e, int64_t number, struct kl__all_users_progress *ret, struct kl_err *err) {
    struct kl_key key;
    struct kl_pinned record;
    KL_TRY(kl_kv_get(e->options.store, NULL, KL_CF_META, record_key(PROGRESS, number, &key), &record, err));
    enum kl_rc rc = kl__all_users_decode_progress(record.value, ret, err);
    kl_pinned_release(&record);
    return rc;
}

enum kl_rc kl__all_users_advance(struct kl__writer *w, int64_t number, const struct kl__all_users_progress *from,
    const struct kl__all_users_progress *to, struct kl_err *err) {
    struct kl_batch *batch = kl__shard(w->engine, KL_SHARD_META)->batch;
    struct kl__all_users_progress stored;
    struct kl_key key;
    KL_TRY(kl_batch_get(batch, KL_CF_META, record_key(PROGRESS, number, &key), &w->value, err));
    KL_TRY(kl__all_users_decode_progress(kl_buf_view(&w->value), &stored, err));
    if (stored.is_complete || strcmp(stored.last_user, from->last_user) != 0) {
        return KL_E_CONFLICT;
    }
    put_progress(batch, number, to);
    return KL_OK;
}

/* ---- all jobs ---- */

static struct kl_iter *open_progress(struct kl_engine *e, struct kl_key *prefix) {
    const struct kl_iter_options options = {
        .cf = KL_CF_META, .prefix = kl_slice_head(record_key(PROGRESS, 0, prefix), PREFIX_BYTES)};
    return kl_iter_new(e->options.store, &options);
}

static int64_t number_at(struct kl_iter *it) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(kl_iter_key(it), PREFIX_BYTES));
    return (int64_t)kl_read_be64(&r);
}

/* Calls `check` for each table of each unfinished job, and returns its first error. */
static enum kl_rc check_tables(
    struct kl_engine *e, enum kl_rc (*check)(void *ctx, uint32_t id, struct kl_err *), void *ctx, struct kl_err *err) {
    struct kl_key prefix;
    struct kl_iter *it = open_progress(e, &prefix);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__all_users_progress progress = {0};
        if (kl__all_users_job_is_active(e, number_at(it))) {
            rc = kl__all_users_decode_progress(kl_iter_value(it), &progress, err);
        }
        for (size_t i = 0; rc == KL_OK && i < progress.n_tables && !progress.is_complete; i++) {
            rc = check(ctx, progress.tables[i], err);
        }
    }
    return kl_iter_end(it, rc, err);
}

static enum kl_rc fail_in_use(const char *action, const char *table, struct kl_err *err) {
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "cannot %s table %s, because an unfinished write over all users uses it", action, table);
    kl_err_hint(err, "Wait until system.jobs shows its job as completed, or stop the job with KILL JOB.");
    return KL_E_EXEC;
}

static enum kl_rc check_unaltered(void *ctx, uint32_t id, struct kl_err *err) {
    const struct kl__writer *w = ctx;
    const struct kl_table *before = kl_cat_table_by_id(w->cat, id);
    const struct kl_table *after = kl_cat_table_by_id(kl_catalog_draft(w->engine->options.catalog), id);
    if (before != NULL &&
        (after == NULL || after->version != before->version || !kl_slice_eq(after->qualified, before->qualified))) {
        return fail_in_use("alter or drop", before->qualified.ptr, err);
    }
    return KL_OK;
}

enum kl_rc kl__all_users_check_catalog(struct kl__writer *w, struct kl_err *err) {
    return check_tables(w->engine, check_unaltered, w, err);
}

struct restore_target {
    uint32_t id;
    const char *name;
};

static enum kl_rc check_not_restored(void *ctx, uint32_t id, struct kl_err *err) {
    const struct restore_target *target = ctx;
    return id == target->id ? fail_in_use("restore", target->name, err) : KL_OK;
}

enum kl_rc kl__all_users_check_restore(struct kl_engine *e, uint32_t table, const char *name, struct kl_err *err) {
    return check_tables(e, check_not_restored, &(struct restore_target){table, name}, err);
}

static enum kl_rc stop_at_task(void *ctx, struct kl_slice input, struct kl_err *err) { return KL_E_END; }

/* Errors are ignored, because the next sweep tries again. */
void kl__all_users_sweep(struct kl_engine *e) {
    struct kl_key prefix;
    struct kl_iter *it = open_progress(e, &prefix);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__all_users_progress progress;
        struct kl_err ignored;
        int64_t number = number_at(it);
        if (!kl__all_users_job_is_active(e, number) &&
            (number > 0 || e->sharding->tasks->each(e, KL__ALL_USERS_TASK, stop_at_task, NULL, &ignored) == KL_OK) &&
            kl__all_users_load_progress(e, number, &progress, &ignored) == KL_OK &&
            progress.saved_us < kl_clock_wall_us() - KEEP_US) {
            (void)kl__all_users_save(e, number, NULL, KL_SLICE_NONE, &ignored);
        }
    }
    kl_iter_free(it);
}
