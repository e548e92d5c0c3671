/* Implements kalam_document_bytes(), with which a dump reads documents at its snapshot. Runs in the query pool.
 *
 * The function reads no row, so no policy applies to it. It is therefore restricted to the export transactions of
 * administrators. EXECUTE AS USER selects the partition, and authorizes and audits that access. */
#include "modules/durable/internal.h"
#include "request/routine_host.h"
#include "request/txn/export.h"
#include "storage/writer/shard_map.h"

#define COUNT_MAX (8 << 20)

/* Appends the part of `bytes` that is in the requested range. Returns KL_E_END at the end of the range. */
static enum kl_rc take_range(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct kl_document_call *call = ctx;
    size_t skipped = KL_MIN((size_t)call->skip, bytes.len), taken = KL_MIN((size_t)call->count, bytes.len - skipped);
    kl_buf_append(call->out, bytes.ptr + skipped, taken);
    call->skip -= (int64_t)skipped;
    call->count -= (int64_t)taken;
    return call->count > 0 ? KL_OK : KL_E_END;
}

enum kl_rc kl__read_document(struct kl_routine_host *base, struct kl_document_call *call, struct kl_err *err) {
    const struct kl__txn *x = KL_CONTAINER_OF(base, struct kl__routine_host, base)->txn;
    struct kl__run *r = x->run;
    const struct kl_session *login = &r->request->session;
    if (!kl__run_is_export(r) || !kl_role_is_admin(login->role) || login->agent != NULL) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, KL_DOCUMENT_CALL_DENIED);
    }
    if (call->skip < 0 || call->count < 1 || call->count > COUNT_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "kalam_document_bytes() requires a nonnegative offset and a count from 1 to %d", COUNT_MAX);
    }
    if (!kl__run_may_wait(r)) {
        return KL_E_NEEDS_POOL;
    }

    const struct kl_cat *cat = kl__workspace_cat(x->ws);
    const struct kl_table *t = kl_cat_table(cat, kl_cat_resolve_namespace(cat, call->ns), call->table);
    if (t == NULL || !kl_table_is_stored(t) || !kl_auth_may_query(login, t)) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, "table %.*s.%.*s does not exist",
            KL_FMT(call->ns), KL_FMT(call->table));
    }
    if (kl__is_sharded(r->engine)) {
        KL_TRY(kl__fence_read(r->engine, t, call->user, r->snap, err));
    }

    const struct kl__durable_scope in = {.engine = r->engine,
        .scope = kl_table_scope(t, call->user, r->engine->user_shards),
        .snap = r->snap,
        .table = t->id,
        .document = call->id};
    enum kl_rc rc = kl__document_content(&in, take_range, call, err);
    return rc == KL_E_END ? KL_OK : kl_ignore_missing(rc);
}
