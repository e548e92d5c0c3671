/* Removes expired idempotency records on a job's thread, and describes the module. */
#include "request/groups/commit_search.h"
#include "request/idempotency/internal.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due/due.h"
#include "storage/writer/module.h"
#include "storage/writer/writer.h"

#define SWEEP_BATCH 512

struct old_keys {
    struct kl__awaited awaited;
    struct kl_engine *engine;
    struct kl_key keys[SWEEP_BATCH];
    size_t n;
};

/* Deletes the collected expired records on the writer thread. Each is read again first, because its key may have been
 * reused in the meantime. */
static enum kl_rc remove_old(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct old_keys *o = KL_CONTAINER_OF(c, struct old_keys, awaited.cmd);
    struct kl_slice digest, response;
    for (size_t i = 0; i < o->n; i++) {
        struct kl_slice key = kl_key_view(&o->keys[i]);
        enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, key, &w->value, &c->err);
        if (rc == KL_OK && !kl__idempotency_decode(kl_buf_view(&w->value), &digest, &response)) {
            kl_batch_del(s->batch, KL_CF_DEAD, key);
        }
        KL_TRY(kl_ignore_missing(rc));
    }
    return KL_OK;
}

static enum kl_rc remove_keys(struct old_keys *o, uint16_t shard, struct kl_err *err) {
    if (o->n == 0) {
        return KL_OK;
    }
    kl__awaited_init(&o->awaited, o->engine, shard, remove_old);
    enum kl_rc rc = kl__awaited_end(&o->awaited, kl__cmd_post(&o->awaited.cmd), err);
    o->n = 0;
    return rc;
}

static int64_t expiry_s(struct kl_slice record) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    kl_read_u8(&r);
    return kl__due_round((int64_t)kl_read_le64(&r) / 1000 + KEEP_US / 1000, KEEP_US / KL_US_PER_SEC / 10);
}

/* Removes the expired records of one user's scope, in batches of SWEEP_BATCH. */
static enum kl_rc expire_records(struct kl__due_work *work, struct kl_err *err) {
    const struct kl_scope *scope = &work->scope;
    kl_autofree struct old_keys *o = kl_xmalloc(sizeof(*o));
    struct kl_key prefix;
    struct kl_slice digest, response;
    enum kl_rc rc = KL_OK;
    o->engine = work->engine;
    o->n = 0;
    kl_key_partition(&prefix, scope, KL_IDEMPOTENCY_ID);
    struct kl_iter *it = kl_iter_new(
        o->engine->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix)});
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it);
        if (kl__idempotency_decode(kl_iter_value(it), &digest, &response)) {
            kl__due_again(work, expiry_s(kl_iter_value(it)));
            continue;
        }
        o->keys[o->n].len = (uint16_t)key.len;
        memcpy(o->keys[o->n++].data, key.ptr, key.len);
        rc = o->n == SWEEP_BATCH ? remove_keys(o, scope->shard, err) : KL_OK;
    }
    KL_TRY(kl_iter_end(it, rc, err));
    return remove_keys(o, scope->shard, err);
}

static void schedule_record(const struct kl__due_record *record, struct kl__due_key *key) {
    if (record->id == KL_IDEMPOTENCY_ID) {
        key->at_s = expiry_s(record->value);
    }
}

const struct kl__due_task kl__idempotency_task = {.action = "remove expired idempotency records",
    .cf = KL_CF_DEAD,
    .schedule = schedule_record,
    .run = expire_records};

const struct kl__module kl__idempotency_module = {
    .name = "idempotency",
    .records = {{.id = KL_IDEMPOTENCY_ID, .is_unexported = true}},
    .services = {&kl__idempotency_service, &kl__commit_search_service},
    .due = {[KL__DUE_IDEMPOTENCY] = &kl__idempotency_task},
};
