/* Helpers that the steps of a restore share, for lists, for users who were erased after the backup and for access to
 * the backup's files. Runs on the job's thread. */
#include "admin/backup/index.h"
#include "admin/backup/restore/groups.h"
#include "ddl/ddl.h"
#include "modules/encryption/encryption.h"
#include "modules/users/erasure/erasure.h"
#include "sql/lex/redact_error.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>

#define MARK_BYTES 256
/* suffix of the marker that records progress in restoring durable streams and agent calls; it cannot collide with a
 * user or table name */
#define ACTIVITY_PART KL_S("/activity")

enum kl_rc kl__restore_list_add(struct kl__restore_run *run, struct kl__restore_list *l, struct kl_slice name,
    struct kl_slice record, struct kl_err *err) {
    struct kl__restore_item x = {kl_arena_dup(&run->arena, name), kl_arena_dup(&run->arena, record), l->n, 0};
    if (x.name.ptr == NULL || x.record.ptr == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "the schema of the backup exceeds the memory limit of %zu MiB",
            KL__RESTORE_TEXT_BYTES >> 20);
    }
    KL_GROW(l->items, l->cap, l->n + 1);
    l->items[l->n++] = x;
    return KL_OK;
}

bool kl__restore_loads_shard(const struct kl__restore_run *run, uint16_t shard) {
    bool is_included = run->shards.len == 0 || (shard < run->shards.len && run->shards.ptr[shard] != 0);
    /* Without a task, a shard that moves to a new group must make the restore fail instead of being skipped. */
    return is_included && (run->task == NULL || kl__owns_shard(run->engine, shard));
}

bool kl__restore_loads_user(const struct kl__restore_run *run, struct kl_slice user) {
    if (user.len > 0 && kl__restore_is_shared_table(run)) {
        return false;
    }
    uint16_t shard = user.len > 0 ? kl_shard_of_user(user, run->engine->user_shards) : KL_SHARD_SHARED;
    return kl__restore_has_user(run, user) && kl__restore_loads_shard(run, shard);
}

int64_t kl__restore_erased_us(const struct kl__restore_run *run, struct kl_slice user) {
    return (int64_t)(intptr_t)kl_map_get(&run->erased, user);
}

bool kl__restore_skips_account(const struct kl__restore_run *run, struct kl_slice user) {
    int64_t erased_us = kl__restore_erased_us(run, user);
    return erased_us != 0 && erased_us >= run->restore_time_us;
}

void kl__restore_record_erasure(struct kl__restore_run *run, struct kl_slice user, int64_t until_us) {
    kl_map_put(&run->erased, user, (void *)(intptr_t)KL_MAX(until_us, kl__restore_erased_us(run, user)));
}

enum kl_rc kl__restore_note_header(struct kl__restore_run *run, struct kl_slice header, struct kl_err *err) {
    if (header.len > 0 || run->has_plain_files) {
        return KL_OK;
    }
    run->has_plain_files = true;
    return kl__encryption_request(run->engine, err);
}

enum kl_rc kl__restore_prepare_file(const struct kl__restore_run *run, uint32_t number, struct kl_err *err) {
    struct kl_backup *b = run->source.backup;
    const bool is_selective = kl_backup_is_selective(b, number);
    const bool is_streamed = is_selective && kl__backup_is_remote(run->source.location);
    if (!is_streamed && number > 0 && number <= kl_backup_n_files(b)) { /* kl_backup_verify reports an invalid number */
        KL_TRY(kl__backup_fetch(run->engine, run->source.location, b, number, run->stop, err));
    }
    return is_selective ? KL_OK : kl_backup_verify(b, number, run->stop, err);
}

/* ---- synchronous catalog changes ---- */

struct step {
    struct kl_shard_call call;
    struct kl__ddl_change change;
    const struct kl__restore_run *run;
    enum kl_rc rc;
    struct kl_err err;
    struct kl__wait wait;
};

static void run_step(struct kl_shard_call *call) {
    struct step *s = KL_CONTAINER_OF(call, struct step, call);
    const struct kl__restore_run *run = s->run;
    /* Check the stop flag on the writer thread, because that thread sets the flag when leadership is lost. Another
     * leader may have removed the loaded data since then. */
    s->rc =
        *run->stop ? kl_fail(&s->err, KL_E_CANCELLED, "the restore was stopped") : kl__ddl_change(&s->change, &s->err);
    kl__wait_done(&s->wait);
}

enum kl_rc kl__restore_change_catalog(struct kl__restore_run *run,
    enum kl_rc (*op)(struct kl__ddl_change *c, struct kl_err *err), void *ctx, bool pause, struct kl_err *err) {
    struct step s = {.call = {.shard = KL_SHARD_META, .run = run_step},
        .change = {.engine = run->engine, .op = op, .ctx = ctx, .pause = pause},
        .run = run};
    kl__wait_init(&s.wait);
    kl_engine_call_always(run->engine, &s.call);
    kl__wait_for(&s.wait);
    kl__wait_deinit(&s.wait);
    if (s.rc != KL_OK) {
        *err = s.err;
    }
    return s.rc;
}

/* ---- users who were erased since the backup, and must stay erased ---- */

enum kl_rc kl__restore_add_erased(void *ctx, const struct kl__erasure *x) {
    struct kl__restore_run *run = ctx;
    if (x->done_us == 0 || x->done_us >= kl_backup_info(run->backup)->begun_us) {
        kl__restore_record_erasure(run, x->user, x->done_us == 0 ? INT64_MAX : x->done_us);
    }
    return KL_OK;
}

enum kl_rc kl__restore_find_erased(struct kl__restore_run *run, struct kl_err *err) {
    return kl__erasures_each(run->engine, kl__restore_add_erased, run, err);
}

enum kl_rc kl__restore_check_erased(struct kl__restore_run *run, struct kl_err *err) {
    size_t before = run->erased.count;
    KL_TRY(kl__restore_find_erased(run, err));
    if (run->erased.count != before) {
        return kl_fail(err, KL_E_EXEC, "a user was erased while the backup was being loaded; repeat the restore");
    }
    return KL_OK;
}

/* ---- completion markers ---- */

static struct kl_slice mark_key(const struct kl__job *job, struct kl_slice table, char key[MARK_BYTES]) {
    int n = snprintf(
        key, MARK_BYTES, "%c%s%s%.*s", KL_META_RESTORED, kl__job_id(job), table.len > 0 ? "." : "", KL_FMT(table));
    return kl_slice(key, (size_t)n);
}

void kl__restore_mark(
    const struct kl__restore_run *run, struct kl_batch *batch, struct kl_slice table, bool with_files) {
    char key[MARK_BYTES];
    kl_batch_put(batch, KL_CF_META, mark_key(run->job, table, key), with_files ? KL__RESTORED_FILES : KL_S("\x01"));
}

enum kl_rc kl__restore_was_done(
    const struct kl__restore_run *run, struct kl_slice table, bool *ret, struct kl_err *err) {
    struct kl_pinned found;
    char key[MARK_BYTES];
    enum kl_rc rc =
        kl_kv_get(run->engine->options.store, NULL, KL_CF_META, mark_key(run->job, table, key), &found, err);
    *ret = rc == KL_OK;
    if (rc == KL_OK) {
        kl_pinned_release(&found);
        kl__job_set_message(run->job, "Restore completed before the server stopped");
    }
    return kl_ignore_missing(rc);
}

void kl__restore_mark_activity(const struct kl__restore_run *run, struct kl_batch *batch, size_t position) {
    char key[MARK_BYTES], bytes[sizeof(uint64_t) + 1];
    struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le64(&value, position);
    kl_batch_put(batch, KL_CF_META, mark_key(run->job, ACTIVITY_PART, key), kl_buf_view(&value));
}

enum kl_rc kl__restore_read_activity_mark(struct kl__restore_run *run, struct kl_err *err) {
    struct kl_pinned found;
    struct kl_reader r;
    char key[MARK_BYTES];
    enum kl_rc rc =
        kl_kv_get(run->engine->options.store, NULL, KL_CF_META, mark_key(run->job, ACTIVITY_PART, key), &found, err);
    if (rc == KL_OK) {
        kl_reader_init(&r, found.value);
        run->activity_done = kl_read_le64(&r);
        kl_pinned_release(&found);
    }
    return kl_ignore_missing(rc);
}

struct kl_slice kl__restore_topic_part(uint32_t topic, char ret[KL__TOPIC_PART_BYTES]) {
    return kl_slice(ret, (size_t)snprintf(ret, KL__TOPIC_PART_BYTES, "/topic %u", topic));
}

void kl__restore_redact_error(enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_E_CONSTRAINT || rc == KL_E_TYPE) {
        kl_sql_redact_error(err);
    }
}
