/* Copies the audit log of a group into group 0 before the group is removed. The records keep their keys, so a second
 * copy adds no duplicates. All functions block.
 *
 *     groups/audit   s last key that was copied   ->  s key | s record, ...      (empty after the last record) */
#include "cluster/sharding/internal.h"
#include "storage/rpc/routing.h"

enum kl_rc kl__serve_audit(struct kl__sharding_call *call, struct kl_err *err) {
    const struct kl_slice last = kl_read_lstr(&call->body);
    KL_TRY(kl__check_read(&call->body, err));
    KL_TRY(kl__wait_until_current(call->engine, true, err));
    struct kl_iter *it = kl_record_iter(call->engine->options.store, KL_META_AUDIT, NULL);
    for (kl_iter_seek(it, last); kl_iter_valid(it) && call->response->len < KL__SHARDING_PAGE_BYTES; kl_iter_next(it)) {
        if (!kl_slice_eq(kl_iter_key(it), last)) {
            kl_buf_lstr(call->response, kl_iter_key(it));
            kl_buf_lstr(call->response, kl_iter_value(it));
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

struct page {
    struct kl_reader records;
    struct kl_slice last;
};

static enum kl_rc put_page(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct page *p = ctx;
    while (p->records.ptr != p->records.end) {
        p->last = kl_read_lstr(&p->records);
        const struct kl_slice record = kl_read_lstr(&p->records);
        p->records.failed |= p->last.len == 0 || p->last.ptr[0] != KL_META_AUDIT;
        KL_TRY(kl__check_read(&p->records, err));
        kl_batch_put(b, KL_CF_META, p->last, record);
    }
    return KL_OK;
}

enum kl_rc kl__copy_audit_log(struct kl_engine *e, uint16_t group, struct kl_err *err) {
    static const char start[] = {KL_META_AUDIT};
    struct page p = {.last = kl_slice(start, sizeof(start))};
    kl_auto_buf request = {0};
    kl_auto_buf response = {0};
    while (p.last.len > 0) {
        kl_buf_clear(&request);
        kl_buf_lstr(&request, p.last);
        p.last = KL_SLICE_NONE;
        const struct kl__group_request q = {.group = group, .name = "groups/audit", .body = kl_buf_view(&request)};
        KL_TRY(kl__sharding_call(e, q, &response, &p.records, err));
        KL_TRY(kl__sharding_change(e, put_page, &p, err));
    }
    return KL_OK;
}
