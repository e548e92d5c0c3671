/* Arbitration between the user's shard and the metadata shard. The messages between nodes have these formats:
 *
 *     idempotency   shard u16 | enum action u8 | digest of the key | digest of the request | s user
 *                   | with REFUSE: s record
 *     response      the record from before the request, or nothing */
#include "request/idempotency/internal.h"
#include "request/steps.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/writer.h"

enum action : uint8_t { READ, RESERVE, REFUSE };

struct fetch {
    struct kl__awaited awaited;
    struct kl__idempotency_record record;
    struct kl_slice replacement; /* the record to store, or empty */
    struct kl_buf *out;
};

/* Accepts any record for an upload that has failed before its statement, because only its key is known. */
static enum kl_rc check_digest(struct kl_slice stored, const uint8_t digest[KL__DIGEST_BYTES], struct kl_err *err) {
    static const uint8_t unknown[KL__DIGEST_BYTES];
    return memcmp(digest, unknown, sizeof(unknown)) == 0 ? KL_OK : kl__idempotency_check_digest(stored, digest, err);
}

/* Copies the record on the writer thread. If requested, replaces it unless it has a response or a refusal. */
static enum kl_rc apply_fetch(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct fetch *f = KL_CONTAINER_OF(c, struct fetch, awaited.cmd);
    struct kl_slice key = kl_key_view(&f->record.key), digest, response;
    KL_TRY(kl__fence_shard(c->engine, f->record.shard, NULL, NULL, &c->err));
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, key, &w->value, &c->err);
    KL_TRY(kl_ignore_missing(rc));

    bool exists = rc == KL_OK && kl__idempotency_decode(kl_buf_view(&w->value), &digest, &response);
    if (exists) {
        KL_TRY(check_digest(digest, f->record.digest, &c->err));
        kl_buf_slice(f->out, kl_buf_view(&w->value));
    }
    if (f->replacement.len > 0 && (!exists || response.len == 0)) {
        kl_batch_put(s->batch, KL_CF_DEAD, key, f->replacement);
    }
    return KL_OK;
}

/* Handles the request "idempotency" on the leader of the shard's group. Blocks. */
static enum kl_rc serve_fetch(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader in;
    kl_reader_init(&in, request);
    struct kl_scope scope = {.shard = kl_read_le16(&in), .kind = KL_SCOPE_USER};
    const uint8_t action = kl_read_u8(&in);
    const struct kl_slice name = kl_read_bytes(&in, KL__DIGEST_BYTES), digest = kl_read_bytes(&in, KL__DIGEST_BYTES);
    scope.user = kl_read_lstr(&in);
    struct fetch f = {.replacement = action == REFUSE ? kl_read_lstr(&in) : KL_SLICE_NONE, .out = response};
    in.failed |= action == REFUSE && !kl__idempotency_is_refusal(f.replacement);
    in.failed |= scope.shard >= e->n_shards || scope.user.len == 0 || scope.user.len > KL_USER_ID_MAX;
    KL_TRY(kl__check_read(&in, err));

    if (e->cluster != NULL) {
        KL_TRY(kl__wait_until_current(e, true, err));
    }
    memcpy(f.record.digest, digest.ptr, digest.len);
    kl_auto_buf reservation = {0};
    if (action == RESERVE) {
        kl__idempotency_encode(f.record.digest, KL_SLICE_NONE, &reservation);
        f.replacement = kl_buf_view(&reservation);
    }
    kl__idempotency_set_key(scope, (const uint8_t *)name.ptr, &f.record);
    kl__awaited_init(&f.awaited, e, scope.shard, apply_fetch);
    f.awaited.cmd.reads_batch = true;
    return kl__awaited_end(&f.awaited, kl__cmd_post(&f.awaited.cmd), err);
}

const struct kl_peer_source kl__idempotency_service = {.kind = "idempotency", .handle = serve_fetch};

enum kl_rc kl__idempotency_use_record(struct kl__run *r, struct kl_slice record, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    struct kl_slice digest, response;
    if (record.len == 0 || !kl__idempotency_decode(record, &digest, &response)) {
        return KL_OK;
    }
    KL_TRY(check_digest(digest, o->response.digest, err));
    if (kl__idempotency_is_refusal(record)) {
        return kl__idempotency_fail_refused(response, err);
    }

    o->is_reserved = true;
    if (response.len == 0) {
        return KL_OK;
    }
    const char *loss = kl__idempotency_loss(record, response);
    if (loss != NULL) {
        return kl__idempotency_fail_lost(r, loss, err);
    }
    o->fetched = kl_arena_dup(r->request->arena, record);
    return kl_fail(err, o->fetched.ptr != NULL ? KL_E_UNCHANGED : KL_E_NOMEM, "the request was already executed");
}

/* Sends the request "idempotency" to the owner of a shard, and appends its response to `out`. */
static enum kl_rc send_fetch(const struct kl__run *r, uint16_t shard, enum action action, struct kl_slice refusal,
    struct kl_buf *out, struct kl_err *err) {
    const struct kl__idempotency *o = r->idempotency;
    kl_auto_buf request = {0};
    kl_buf_le16(&request, shard);
    kl_buf_u8(&request, action);
    kl_buf_append(&request, o->name, sizeof(o->name));
    kl_buf_append(&request, o->response.digest, sizeof(o->response.digest));
    kl_buf_lstr(&request, o->user);
    if (action == REFUSE) {
        kl_buf_lstr(&request, refusal);
    }

    if (action != READ) {
        kl__idempotency_count(r, EMPTY_RECORD_BYTES + refusal.len);
    }
    if (r->engine->cluster == NULL) {
        return serve_fetch(r->engine, 0, "", kl_buf_view(&request), out, err);
    }
    return kl__request_from_owner(r->engine, shard, &kl__idempotency_service, kl_buf_view(&request), out, err);
}

enum kl_rc kl__idempotency_exchange(
    const struct kl__run *r, uint16_t shard, struct kl_slice refusal, struct kl_buf *out, struct kl_err *err) {
    return send_fetch(r, shard, refusal.len > 0 ? REFUSE : READ, refusal, out, err);
}

/* Reads the request's record from the owner of a shard. Returns KL_E_UNCHANGED if the record has a response. */
static enum kl_rc fetch_record(struct kl__run *r, uint16_t shard, bool reserves, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    kl_auto_buf record = {0};
    KL_TRY(send_fetch(r, shard, reserves ? RESERVE : READ, KL_SLICE_NONE, &record, err));
    KL_TRY(kl__idempotency_use_record(r, kl_buf_view(&record), err));
    o->is_closed |= shard == KL_SHARD_META && record.len > 0;
    return KL_OK;
}

/* Works like kl__idempotency_arbitrate, but returns KL_OK if the attempt's own result is valid. */
static enum kl_rc arbitrate(struct kl__run *r, bool commits, struct kl_err *err) {
    const struct kl__idempotency *o = r->idempotency;
    const uint16_t user_shard = kl__user_scope(r->engine, o->user).shard;
    if (commits && o->response.shard == KL_SHARD_META) {
        KL_TRY(kl__fence_shard(r->engine, KL_SHARD_META, NULL, NULL, err));
        KL_TRY(fetch_record(r, user_shard, true, err));
        return kl_fault_check("idempotency.reserved", err);
    }
    if (!commits) {
        KL_TRY(fetch_record(r, user_shard, false, err));
    }
    if (o->is_reserved) {
        KL_TRY(fetch_record(r, KL_SHARD_META, false, err));
    }
    if (o->is_closed && commits) {
        return kl__idempotency_fail_closed(err);
    }
    if (o->is_reserved && commits) {
        kl_fail(err, KL_E_KEY_REUSED,
            "this Idempotency-Key is reserved by an earlier attempt that did not use the user's tables");
        kl_err_hint(err, "That attempt has failed or is still running. Check its outcome, and then use a new key.");
        return KL_E_KEY_REUSED;
    }
    return KL_OK;
}

enum kl_rc kl__idempotency_arbitrate(struct kl__run *r, enum kl_rc rc, struct kl_err *err) {
    bool runs_again = rc == KL_E_LOCKED || rc == KL_E_CONFLICT || rc == KL_E_STALE_PLAN || rc == KL_E_WRONG_GROUP;
    if (r->idempotency == NULL || !r->idempotency->needs_arbitration || runs_again) {
        return rc;
    }
    struct kl_err verdict = {0};
    verdict.rc = arbitrate(r, rc == KL_OK, &verdict);
    if (verdict.rc == KL_OK) {
        return rc;
    }
    *err = verdict;
    return verdict.rc;
}

bool kl__idempotency_must_close(const struct kl__run *r) {
    return r->idempotency != NULL && r->idempotency->needs_arbitration && r->err->mark == KL_MARK_KEY_REJECTED;
}

/* Returns KL_E_UNCHANGED if an earlier attempt has committed in any group, and otherwise checks the limit. Called in
 * the query pool; blocks. */
static enum kl_rc find_or_check_limit(struct kl__run *r, struct kl_err *err) {
    KL_TRY(fetch_record(r, KL_SHARD_META, false, err));
    KL_TRY(fetch_record(r, kl__user_scope(r->engine, r->idempotency->user).shard, false, err));
    return kl__idempotency_check_limit(r, err);
}

enum kl_rc kl__idempotency_close(struct kl__run *r, struct kl_err *err) {
    r->idempotency->needs_arbitration = false;

    /* The limit covers reservations. Its error does not make the client send the call in another way. */
    if (kl__idempotency_check_limit(r, &(struct kl_err){0}) != KL_OK) {
        KL_TRY(find_or_check_limit(r, err));
    }

    /* The metadata shard is first, because the other reservation alone would fail a retry permanently. */
    KL_TRY(fetch_record(r, KL_SHARD_META, true, err));
    return fetch_record(r, kl__user_scope(r->engine, r->idempotency->user).shard, true, err);
}

static void search(struct kl__run *r) { r->rc = find_or_check_limit(r, r->err); }

bool kl__idempotency_search(struct kl__run *r, void (*then)(struct kl__run *r)) {
    if (r->rc != KL_OK || r->idempotency == NULL || !r->idempotency->needs_search) {
        return false;
    }
    enum kl_rc rc = kl__run_via_pool(r, search, then);
    if (rc != KL_OK) {
        r->rc = kl_fail(r->err, rc, "the server is overloaded; try again");
    }
    return rc == KL_OK;
}
