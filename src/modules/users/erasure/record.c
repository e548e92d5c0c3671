/* Stores erasure records, and requests the erasure of dropped users when their grace period ends.
 *
 *   key     KL_META_ERASURE u8 | user id, 0 | time of the request in microseconds u64 be
 *   value   version u8 (1) | state u8 | job u64 | done at i64 | rows u64 | files u64 | bytes u64 | digest, 32 bytes
 *           | s outstanding | keys destroyed at i64 | shared rows u64 | s kept
 *
 * Integers in the value are little-endian, and `s` is a LEB128 length followed by the bytes. */
#include "auth/user_keys.h"
#include "base/json.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/reserved_names.h"
#include "storage/jobs/running.h"
#include "storage/writer/cursors.h"
#include "storage/writer/due/due.h"
#include "storage/writer/erased.h"
#include "storage/writer/ranges.h"
#include "storage/writer/relay.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/rows.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define TARGET "erasure"
#define FORMAT 1
#define SUBJECT_BYTES (24 + KL_USER_ID_MAX)

/* ---- users ---- */

bool kl__is_dropped(struct kl_engine *e, struct kl_slice user) {
    struct kl_arena arena;
    struct kl_user u;
    kl_arena_init(&arena, (size_t)1 << 20);
    enum kl_rc rc = kl_user_get(e->options.store, user, &arena, &u, NULL);
    bool dropped = rc == KL_E_NOT_FOUND || (rc == KL_OK && u.deleted_us != 0);
    kl_arena_deinit(&arena);
    return dropped;
}

/* ---- records ---- */

struct kl_slice kl__erasure_next_item(struct kl_slice *rest) {
    const struct kl_slice separator = KL_S(KL__ERASURE_SEPARATOR);
    const char *end = memmem(rest->ptr, rest->len, separator.ptr, separator.len);
    struct kl_slice item = kl_slice(rest->ptr, end != NULL ? (size_t)(end - rest->ptr) : rest->len);
    *rest = kl_slice_from(*rest, end != NULL ? item.len + separator.len : rest->len);
    return item;
}

static void put_user(struct kl_slice user, struct kl_buf *out) {
    kl_buf_u8(out, KL_META_ERASURE);
    kl_buf_slice(out, user);
    kl_buf_u8(out, 0);
}

static void put_key(const struct kl__erasure *x, struct kl_buf *out) {
    put_user(x->user, out);
    kl_buf_be64(out, (uint64_t)x->requested_us);
}

void kl__erasure_put(struct kl_batch *batch, const struct kl__erasure *x) {
    struct kl_buf key = {0}, rec = {0};
    put_key(x, &key);
    kl_buf_u8(&rec, FORMAT);
    kl_buf_u8(&rec, (uint8_t)x->state);
    kl_buf_le64(&rec, x->job);
    kl_buf_le64(&rec, (uint64_t)x->done_us);
    kl_buf_le64(&rec, x->rows);
    kl_buf_le64(&rec, x->files);
    kl_buf_le64(&rec, x->bytes);
    kl_buf_append(&rec, x->digest, sizeof(x->digest));
    kl_buf_lstr(&rec, x->outstanding);
    kl_buf_le64(&rec, (uint64_t)x->keys_destroyed_us);
    kl_buf_le64(&rec, x->shared_rows);
    kl_buf_lstr(&rec, x->kept);
    kl_batch_put(batch, KL_CF_META, kl_buf_view(&key), kl_buf_view(&rec));
    kl_buf_deinit(&key);
    kl_buf_deinit(&rec);
}

enum kl_rc kl__erasure_decode(struct kl_slice key, struct kl_slice rec, struct kl__erasure *ret, struct kl_err *err) {
    struct kl_reader k, v;
    /* length of the user id: the key without the kind byte, the NUL and the timestamp */
    size_t user = key.len > 10 ? key.len - 10 : 0;
    kl_reader_init(&k, kl_slice_from(key, user + 2));
    kl_reader_init(&v, rec);
    *ret = (struct kl__erasure){.user = kl_slice(key.ptr + 1, user), .requested_us = (int64_t)kl_read_be64(&k)};
    uint8_t format = kl_read_u8(&v);
    ret->state = (enum kl__erasure_state)kl_read_u8(&v);
    ret->job = kl_read_le64(&v);
    ret->done_us = (int64_t)kl_read_le64(&v);
    ret->rows = kl_read_le64(&v);
    ret->files = kl_read_le64(&v);
    ret->bytes = kl_read_le64(&v);
    struct kl_slice digest = kl_read_bytes(&v, sizeof(ret->digest));
    ret->outstanding = kl_read_lstr(&v);
    ret->keys_destroyed_us = (int64_t)kl_read_le64(&v);
    ret->shared_rows = kl_read_le64(&v);
    ret->kept = kl_read_lstr(&v);
    if (k.failed || v.failed || v.ptr != v.end || format != FORMAT || ret->user.len == 0 ||
        ret->user.len > KL_USER_ID_MAX) {
        return kl_fail(err, KL_E_CORRUPT, "the record of an erasure is corrupt");
    }
    memcpy(ret->digest, digest.ptr, sizeof(ret->digest));
    return KL_OK;
}

enum kl_rc kl__erasures_each(struct kl_engine *e, kl__erasure_visit *visit, void *ctx, struct kl_err *err) {
    kl_auto_iter *it = kl_record_iter(e->options.store, KL_META_ERASURE, NULL);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__erasure x;
        KL_TRY(kl__erasure_decode(kl_iter_key(it), kl_iter_value(it), &x, err));
        KL_TRY(visit(ctx, &x));
    }
    return kl_iter_status(it, err);
}

enum kl_rc kl__erasure_apply_replicated(
    struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl__erasure x;
    KL_TRY(kl__erasure_decode(key, value, &x, err));
    if (x.state != KL__ERASURE_DONE || kl__is_erased(e, x.user)) {
        /* a later user with the same id must not see the old STREAM rows */
        kl__streams_drop_user(e->shards[kl_shard_of_user(x.user, e->user_shards)].streams, x.user);
        kl__relay_restart(e);
    }
    kl__erased_set(e, x.user, x.state != KL__ERASURE_DONE);
    return KL_OK;
}

bool kl__was_erased(struct kl_engine *e, struct kl_slice user) {
    struct kl_buf prefix = {0};
    put_user(user, &prefix);
    struct kl_iter_options o = {.cf = KL_CF_META, .prefix = kl_buf_view(&prefix)};
    struct kl_err ignored;
    bool found = kl_kv_has(e->options.store, &o, &ignored) != KL_E_NOT_FOUND;
    kl_buf_deinit(&prefix);

    const struct kl__reservation reservation = kl__reservation_of(user);
    o.prefix = kl_slice(&reservation, sizeof(reservation));
    return found || kl_kv_has(e->options.store, &o, &ignored) != KL_E_NOT_FOUND;
}

/* Reads the user's last erasure, and returns true if it is done. *ret points into *ret_it, which the caller frees. */
static bool find_receipt(struct kl_engine *e, struct kl_slice user, struct kl_iter **ret_it, struct kl__erasure *ret) {
    kl_auto_buf prefix = {0};
    put_user(user, &prefix);
    struct kl_iter *it = *ret_it =
        kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_buf_view(&prefix)});
    kl_iter_seek_last(it);
    return kl_iter_valid(it) && kl__erasure_decode(kl_iter_key(it), kl_iter_value(it), ret, NULL) == KL_OK &&
           ret->state == KL__ERASURE_DONE;
}

int64_t kl__erasure_kept_since(struct kl_engine *e, struct kl_slice user) {
    kl_auto_iter *it = NULL;
    struct kl__erasure receipt;
    return find_receipt(e, user, &it, &receipt) && receipt.kept.len > 0 ? receipt.requested_us : 0;
}

/* Appends to an unfinished JSON array the items of `kept` whose table is not yet in the set `tables`. */
static void merge_kept(struct kl_slice kept, struct kl_map *tables, struct kl_buf *out) {
    struct kl_json_walk items;
    struct kl_slice unused, item;
    for (bool is_array = kept.len > 0 && kl_json_walk(&items, kept, false);
         is_array && kl_json_next(&items, &unused, &item);) {
        if (kl_map_put(tables, kl_json_member(item, KL_S("table")), tables) == NULL) {
            kl_buf_putc(out, out->len == 0 ? '[' : ',');
            kl_buf_slice(out, item);
        }
    }
}

enum kl_rc kl__erasure_add_kept(struct kl_engine *e, struct kl_slice user, struct kl_slice kept, struct kl_err *err) {
    kl_auto_iter *it = NULL;
    kl_auto_batch *batch = kl_batch_new(e->options.store);
    struct kl__erasure receipt;
    if (find_receipt(e, user, &it, &receipt)) {
        kl_auto_map tables = {0};
        kl_auto_buf merged = {0};
        merge_kept(kept, &tables, &merged);
        merge_kept(receipt.kept, &tables, &merged);
        kl_buf_putc(&merged, ']');
        receipt.kept = kl_buf_view(&merged);
        kl__erasure_put(batch, &receipt);
    }
    return kl__commit_batch(e, KL_SHARD_META, batch, err);
}

/* ---- job subject: "<time of the request> <user>" ---- */

enum kl_rc kl__erasure_read(
    struct kl_engine *e, const char *subject, struct kl_arena *arena, struct kl__erasure *ret, struct kl_err *err) {
    struct kl_buf key = {0};
    struct kl_pinned p;
    char *end;
    *ret = (struct kl__erasure){.requested_us = strtoll(subject, &end, 10)};
    KL_ASSERT(*end == ' ');
    ret->user = kl_slice_str(end + 1);
    struct kl_slice user = ret->user;
    put_key(ret, &key);
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_buf_view(&key), &p, err);
    if (rc == KL_OK) {
        rc = kl__erasure_decode(kl_buf_view(&key), p.value, ret, err);
        ret->user = user;
        ret->outstanding = kl_arena_dup(arena, ret->outstanding);
        ret->kept = kl_arena_dup(arena, ret->kept);
        kl_pinned_release(&p);
    }
    kl_buf_deinit(&key);
    return rc;
}

/* When this function runs, the erasure job has removed everything except the user's account record and the erasure
 * record. */
void kl__erasure_complete(struct kl_engine *e, struct kl_batch *batch, const struct kl__job_end *job) {
    struct kl__erasure x;
    struct kl_err err;
    if (kl__erasure_read(e, job->subject, &kl__writer_current()->scratch, &x, &err) != KL_OK) {
        kl_log_error(TARGET, "could not read the record of an erasure: %s", err.msg);
        return;
    }
    x.state = KL__ERASURE_DONE;
    x.done_us = kl_clock_wall_us();
    kl__erasure_put(batch, &x);
    kl_user_remove(batch, x.user);
    if (e->options.user_keys != NULL) {
        kl_user_keys_forget(batch, x.user);
    }
    kl__erased_set(e, x.user, false);
}

/* ---- requesting an erasure ---- */

void kl__erasure_job_id(const struct kl__erasure *x, char ret[KL__JOB_ID_BYTES]) {
    snprintf(ret, KL__JOB_ID_BYTES, "UC-%012" PRIx64, x->job & 0xffffffffffff);
}

void kl__erasure_request(struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, struct kl__erasure *ret) {
    *ret = (struct kl__erasure){.requested_us = kl_clock_wall_us(),
        .user = user,
        .state = KL__ERASURE_REQUESTED,
        .job = kl_random_u64() & 0xffffffffffff};
    kl__erasure_put(batch, ret);
    kl__erased_set(e, user, true);
    kl__cursors_on_account_change(e, user); /* a new account can take the name */
}

struct reread {
    struct kl_shard_call call;
    struct kl_engine *engine;
    size_t len;
    char user[];
};

static enum kl_rc find_in_progress(void *ctx, const struct kl__erasure *x) {
    const struct reread *r = ctx;
    return x->state != KL__ERASURE_DONE && kl_slice_eq(x->user, kl_slice(r->user, r->len)) ? KL_E_END : KL_OK;
}

/* Unblocks the user's writes unless the store has an unfinished erasure for the user. Runs on the metadata writer
 * thread, so a commit that did succeed either precedes this call or blocks the user again afterward. */
static void run_reread(struct kl_shard_call *call) {
    struct reread *r = KL_CONTAINER_OF(call, struct reread, call);
    struct kl_err ignored;
    if (kl__erasures_each(r->engine, find_in_progress, r, &ignored) == KL_OK) {
        kl__erased_set(r->engine, kl_slice(r->user, r->len), false);
    }
    free(r);
}

void kl__erasure_reread(struct kl_engine *e, struct kl_slice user) {
    struct reread *r = kl_xmalloc(sizeof(*r) + user.len);
    *r = (struct reread){.call = {.shard = KL_SHARD_META, .run = run_reread}, .engine = e, .len = user.len};
    memcpy(r->user, user.ptr, user.len);
    if (kl_engine_call(e, &r->call) != KL_OK) {
        free(r);
    }
}

void kl__erasure_queue_job(struct kl_engine *e, const struct kl__erasure *x) {
    char id[KL__JOB_ID_BYTES], subject[SUBJECT_BYTES], key[16 + KL_USER_ID_MAX];
    struct kl_buf parameters = {0};
    kl__erasure_job_id(x, id);
    snprintf(subject, sizeof(subject), "%" PRId64 " %.*s", x->requested_us, KL_FMT(x->user));
    snprintf(key, sizeof(key), "erase:%.*s", KL_FMT(x->user));
    kl_buf_puts(&parameters, "{\"user_id\":");
    kl_json_str(&parameters, x->user);
    kl_buf_putc(&parameters, '}');
    const struct kl__job_request r = {.kind = "user_cleanup",
        .subject = kl_slice_str(subject),
        .parameters = kl_buf_view(&parameters),
        .key = kl_slice_str(key)};
    if (!kl__job_adopt(e->jobs, id, &r)) {
        kl_log_warn(TARGET, "the erasure of a user is postponed, because too many jobs are queued");
    }
    kl_buf_deinit(&parameters);
}

static enum kl_rc resume_erasure(void *ctx, const struct kl__erasure *x) {
    struct kl_engine *e = ctx;
    if (x->state != KL__ERASURE_DONE) {
        kl__erased_set(e, x->user, true);
        if (!e->follows && kl__owns_global_data(e)) {
            kl__erasure_queue_job(e, x);
        }
    }
    return KL_OK;
}

enum kl_rc kl__erasures_start(struct kl_engine *e, struct kl_err *err) {
    return kl__erasures_each(e, resume_erasure, e, err);
}

/* ---- grace period ---- */

/* minimum time for restoring a user whose grace period is already over, as after a RESTORE or a change of the period */
#define NOTICE_S 600
/* Grace periods end on the hour, so that all erasures of an hour begin together and share one pass. */
#define GRACE_STEP_S 3600

struct expiry {
    struct kl__awaited awaited;
    struct kl__due_work *work;
    struct kl__erasure erasure;
    bool is_requested;
};

static int64_t grace_end_s(const struct kl_engine *e, const struct kl_user *u) {
    return kl__due_round((u->deleted_us + e->options.deletion_grace_days * KL_US_PER_DAY) / 1000, GRACE_STEP_S);
}

/* Requests the erasure, unless the user has been restored or was dropped again later. */
static enum kl_rc apply_expiry(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct expiry *x = KL_CONTAINER_OF(c, struct expiry, awaited.cmd);
    struct kl_user u;
    enum kl_rc rc = kl_user_get_in_batch(s->batch, x->work->key.subject, &w->scratch, &u, &c->err);
    if (rc != KL_OK || u.deleted_us == 0 || kl__is_erased(w->engine, u.id)) {
        return kl_ignore_missing(rc);
    }
    if (grace_end_s(w->engine, &u) > x->work->now_s) {
        x->work->next_s = grace_end_s(w->engine, &u);
        return KL_OK;
    }
    kl__erasure_request(w->engine, s->batch, x->work->key.subject, &x->erasure);
    x->is_requested = true;
    return KL_OK;
}

static enum kl_rc end_grace_period(struct kl__due_work *work, struct kl_err *err) {
    struct expiry x = {.work = work};
    kl__awaited_init(&x.awaited, work->engine, KL_SHARD_META, apply_expiry);
    x.awaited.cmd.reads_batch = true;
    enum kl_rc rc = kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
    if (x.is_requested && rc == KL_OK) {
        kl__erasure_queue_job(work->engine, &x.erasure);
    } else if (x.is_requested) {
        kl__erasure_reread(work->engine, work->key.subject);
    }
    return rc;
}

static void schedule_user(const struct kl__due_record *record, struct kl__due_key *key) {
    struct kl_user u;
    if (record->id == KL_META_USER && kl_user_decode(record->rest, record->value, &u, NULL) == KL_OK &&
        u.deleted_us != 0) {
        key->subject = record->rest;
        key->at_s =
            KL_MAX(grace_end_s(record->engine, &u), kl__due_round((record->now_s + NOTICE_S) * 1000, GRACE_STEP_S));
    }
}

const struct kl__due_task kl__dropped_user_task = {
    .action = "start erasing a dropped user", .cf = KL_CF_META, .schedule = schedule_user, .run = end_grace_period};

void kl__erasures_retry(struct kl_engine *e) {
    struct kl_err err = {0};
    /* discard the erasures that finished before the oldest running request began */
    kl__erased_forget(e, kl__running_oldest(e->activity.queries));
    if (kl__owns_global_data(e) && kl__erasures_start(e, &err) != KL_OK) {
        kl_log_error(TARGET, "could not resume unfinished erasures: %s", err.msg);
    }
}
