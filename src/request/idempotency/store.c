/* Stores the response of an idempotent request with its commit, and the claim of an import. */
#include "base/steps_scope.h"
#include "modules/users/erasure/responses.h"
#include "request/idempotency/internal.h"
#include "request/response_packing.h"
#include "sql/exec/notices.h"
#include "storage/writer/writer.h"

#define RESPONSE_MAX ((size_t)64 << 10)
/* Limit on the in-memory size of the result rows. Larger results are not even encoded, because that would delay other
 * writes. */
#define ROWS_MAX (64 * RESPONSE_MAX)
#define RESPONSE_STEPS ((int64_t)20 * KL_BRIEF_STEPS) /* enough to print RESPONSE_MAX bytes of ordinary floats */

/* ---- responses ---- */

static void add_source(struct kl__idempotency *o, uint32_t source) {
    for (size_t i = 0; i < o->n_sources; i++) {
        if (o->sources[i] == source) {
            return;
        }
    }
    if (o->n_sources < SOURCES_MAX) {
        o->sources[o->n_sources++] = source;
    } else {
        o->sources[0] = KL__ANY_SOURCE;
    }
}

void kl__idempotency_add_table(struct kl__run *r, const struct kl_table *t, struct kl_slice user) {
    struct kl__idempotency *o = r->idempotency;
    if (o == NULL) {
        return;
    }
    bool is_relation = t->id < KL_ROWS_TABLE_BASE; /* and not an intermediate result */
    if ((is_relation && t->type == KL_TABLE_SYSTEM) || t->per_user != NULL || !kl_slice_eq(user, o->user)) {
        add_source(o, KL__ANY_SOURCE);
    } else if (is_relation && kl_table_is_shared(t)) {
        add_source(o, t->id);
    }
}

/* Completes the sources of a response. Row counts have none, and commands such as UNDO do not report their tables. */
static void finish_sources(struct kl__run *r, const struct kl__results *a) {
    for (const struct kl__stmt *s = r->stmts; s < r->stmts + r->n_stmts; s++) {
        const struct kl_plan *p = s->bound.plan;
        if (p == NULL || s->all_users || (!kl_plan_is_dml(p) && p->kind != KL_PLAN_SELECT)) {
            add_source(r->idempotency, KL__ANY_SOURCE);
        }
    }
    bool has_notices = r->request->notices != NULL && r->request->notices->entries.len > 0;
    if (!has_notices && a->direct == NULL && kl__results_bytes(a) == 0) {
        r->idempotency->n_sources = 0;
    }
}

/* Adds a record to its shard's batch, in the shortest format that holds its sources and change ID. */
static void put_record(
    struct kl__run *r, const struct kl__idempotency_record *as, struct kl_slice response, int64_t change) {
    const struct kl__idempotency *o = r->idempotency;
    const bool has_sources = response.len > 0 && o->n_sources > 0;
    struct kl_buf rec = {0};
    kl__idempotency_encode(as->digest, KL_SLICE_NONE, &rec);
    if (has_sources) {
        kl_buf_u8(&rec, o->n_sources);
        for (size_t i = 0; i < o->n_sources; i++) {
            kl_buf_le32(&rec, o->sources[i]);
        }
    }
    kl__response_pack(response, &rec);
    if ((has_sources || change != 0) && !rec.failed) {
        rec.data[0] = has_sources ? KL__RESPONSE_SOURCES : KL__RESPONSE_CHANGE;
        kl_buf_be64(&rec, (uint64_t)change);
    }
    kl_batch_put(kl__shard(r->engine, as->shard)->batch, KL_CF_DEAD, kl_key_view(&as->key), kl_buf_view(&rec));
    kl__idempotency_count(r, as->key.len + rec.len);
    kl_buf_deinit(&rec);
}

/* Sends the results to the request's sink. Returns KL_E_COSTLY if they are too large to store. */
static enum kl_rc encode_response(
    struct kl__run *r, const struct kl__results *a, const struct kl__workspace *ws, struct kl_err *err) {
    if (kl__results_bytes(a) > ROWS_MAX) {
        return KL_E_COSTLY;
    }
    KL_TRY(kl__results_send(a, ws, &(struct kl_steps){.left = RESPONSE_STEPS, .brief = true}, err));
    return r->request->get_response(r->request).len > RESPONSE_MAX ? KL_E_COSTLY : KL_OK;
}

/* Writes the replacement for a large response to `out`, and leaves the request's sink empty. */
static void encode_lost(
    struct kl__run *r, const struct kl__results *a, const struct kl__workspace *ws, struct kl_buf *out) {
    struct kl_exec *x = r->request;
    struct kl_notices *notices = x->notices;
    struct kl_steps steps = {.left = RESPONSE_STEPS, .brief = true};
    kl_buf_puts(out, LOST);
    x->set_response(x, KL_S(""));
    x->notices = NULL; /* they could be the reason for the size */
    bool has_key = kl_plan_is_dml(r->stmts[r->n_stmts - 1].bound.plan) &&
                   kl__results_send_key(a, ws, &steps, &(struct kl_err){0}) == KL_OK;
    if (has_key && x->get_response(x).len <= RESPONSE_MAX) {
        kl_buf_slice(out, x->get_response(x));
    }
    x->notices = notices;
    x->set_response(x, KL_S(""));
    kl__results_rewind(a);
}

enum kl_rc kl__idempotency_store(struct kl__run *r, const struct kl__results *a, const struct kl__workspace *ws,
    int64_t change, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    enum kl_rc rc = encode_response(r, a, ws, err);
    o->is_unsent = rc == KL_E_COSTLY;
    KL_TRY(o->is_unsent ? KL_OK : rc);

    kl_auto_buf lost = {0};
    if (o->is_unsent) {
        kl_err_clear(err);
        encode_lost(r, a, ws, &lost);
        KL_ASSERT(!lost.failed);
    }
    finish_sources(r, a);
    put_record(r, &o->response, o->is_unsent ? kl_buf_view(&lost) : r->request->get_response(r->request), change);
    if (o->has_claim) {
        put_record(r, &o->claim, KL_SLICE_NONE, 0);
    }
    return KL_OK;
}

bool kl__idempotency_has_responded(const struct kl__run *r) {
    return r->idempotency != NULL && !r->idempotency->is_unsent;
}

/* ---- imports ---- */

struct claim {
    struct kl__awaited awaited;
    struct kl__idempotency_record record;
};

/* Writes the record that reserves an import's Idempotency-Key, on the writer thread. Returns KL_E_KEY_REUSED if a
 * different request has an unexpired record under the key. */
static enum kl_rc apply_claim(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__idempotency_record *of = &KL_CONTAINER_OF(c, struct claim, awaited.cmd)->record;
    struct kl_buf rec = {0};
    struct kl_slice digest, response;
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, kl_key_view(&of->key), &w->value, &c->err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_OK && kl__idempotency_decode(kl_buf_view(&w->value), &digest, &response) &&
        !kl_slice_eq(digest, kl_slice((const char *)of->digest, KL__DIGEST_BYTES))) {
        return kl_fail(&c->err, KL_E_KEY_REUSED, REUSED);
    }
    kl__idempotency_encode(of->digest, KL_SLICE_NONE, &rec);
    kl_batch_put(s->batch, KL_CF_DEAD, kl_key_view(&of->key), kl_buf_view(&rec));
    kl_buf_deinit(&rec);
    return KL_OK;
}

enum kl_rc kl__idempotency_claim(const struct kl__run *r, struct kl_slice user, struct kl_err *err) {
    struct claim c;
    uint8_t name[KL__DIGEST_BYTES], request[KL__DIGEST_BYTES] = {0};
    const struct kl_slice digest[] = {kl_slice((const char *)request, sizeof(request)), user};
    kl__idempotency_key_digest(r->request, name);
    kl__idempotency_request_digest(r->request, request);
    kl__idempotency_digest(digest, KL_LEN(digest), c.record.digest);
    bool is_sharded = kl__is_sharded(r->engine);
    struct kl_scope scope = kl__user_scope(r->engine, is_sharded ? user : r->request->session.user);
    if (is_sharded && kl_table_is_shared(r->stmts[r->current].bound.plan->table)) {
        scope.shard = KL_SHARD_META;
    }

    /* Another request may have stored the key in the shared shard. */
    kl_auto_buf tmp = {0};
    struct kl_slice response;
    kl__idempotency_set_key(kl__idempotency_scope(r->engine, true, scope.user), name, &c.record);
    KL_TRY(kl__idempotency_find(r, &c.record, false, &tmp, &response, err));

    kl__idempotency_set_key(scope, name, &c.record);
    kl__idempotency_count(r, EMPTY_RECORD_BYTES);
    kl__awaited_init(&c.awaited, r->engine, c.record.shard, apply_claim);
    c.awaited.cmd.reads_batch = true;
    return kl__awaited_end(&c.awaited, kl__cmd_post(&c.awaited.cmd), err);
}
