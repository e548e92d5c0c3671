/* Removes expired idempotency records through the due list, and describes the module. */
#include "request/groups/commit_search.h"
#include "request/idempotency/internal.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due/shared.h"
#include "storage/writer/module.h"
#include "storage/writer/writer.h"

#define RECORDS_PER_COMMIT 512

/* Deletes an expired record on the writer thread. It is read again first, because its key may have been reused. */
static enum kl_rc remove_record(
    struct kl__due_work *work, struct kl_slice key, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct kl_slice digest, response;
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, key, &w->value, err);
    if (rc == KL_OK && !kl__idempotency_decode(kl_buf_view(&w->value), &digest, &response)) {
        kl_batch_del(s->batch, KL_CF_DEAD, key);
    }
    return kl_ignore_missing(rc);
}

static int64_t expiry_s(struct kl_slice record) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    kl_read_u8(&r);
    return kl__due_round((int64_t)kl_read_le64(&r) / 1000 + KEEP_US / 1000, KEEP_US / KL_US_PER_SEC / 10);
}

/* Removes the expired records of one user's scope. */
static enum kl_rc expire_records(struct kl__due_work *work, struct kl_err *err) {
    struct kl_slice digest, response;
    struct kl_iter *it = kl__due_seek(work, 0, KL_IDEMPOTENCY_ID);
    for (; kl_iter_valid(it); kl_iter_next(it)) {
        if (kl__idempotency_decode(kl_iter_value(it), &digest, &response)) {
            kl__due_again(work, expiry_s(kl_iter_value(it)));
        } else {
            KL_TRY(kl__due_defer(work, kl_iter_key(it), err));
        }
    }
    return kl_iter_status(it, err);
}

static void schedule_record(const struct kl__due_record *record, struct kl__due_key *key) {
    if (record->id == KL_IDEMPOTENCY_ID) {
        key->at_s = expiry_s(record->value);
    }
}

const struct kl__due_task kl__idempotency_task = {.action = "remove expired idempotency records",
    .cf = KL_CF_DEAD,
    .schedule = schedule_record,
    .run = expire_records,
    .apply_item = remove_record,
    .items_per_commit = RECORDS_PER_COMMIT};

const struct kl__module kl__idempotency_module = {
    .name = "idempotency",
    .records = {{.id = KL_IDEMPOTENCY_ID, .is_unexported = true}},
    .services = {&kl__idempotency_service, &kl__commit_search_service},
    .due = {[KL__DUE_IDEMPOTENCY] = &kl__idempotency_task},
};
