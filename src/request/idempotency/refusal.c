/* See refusal.h. In its record (modules/users/erasure/responses.h), a refusal has these parts, where `s` is a
 * length-prefixed string:
 *
 *     codes   s name of the result code | s SQLSTATE | argument u32
 *     texts   s message | s hint | s fields | position u32 | statement u32 */
#include "request/idempotency/refusal.h"
#include "base/format.h"
#include "modules/users/erasure/responses.h"
#include "request/idempotency/internal.h"
#include "storage/writer/state.h"

bool kl__idempotency_is_refusal(struct kl_slice record) {
    return record.len > KL__RESPONSE_HEAD_BYTES && record.ptr[0] == KL__RESPONSE_REFUSAL;
}

/* Appends the record of the request's error to `out`, which must be empty. */
static void encode(const struct kl__run *r, struct kl_buf *out) {
    const struct kl_err *err = r->err;
    kl_auto_buf codes = {0};
    kl_buf_lstr(&codes, kl_slice_str(kl_rc_name(r->request->rc)));
    kl_buf_lstr(&codes, kl_slice_str(kl_err_sqlstate(err, r->request->rc)));
    kl_buf_le32(&codes, err->argument);

    kl__idempotency_encode(r->idempotency->response.digest, KL_SLICE_NONE, out);
    kl_buf_lstr(out, kl_buf_view(&codes));
    kl_buf_lstr(out, kl_slice_str(err->msg));
    kl_buf_lstr(out, kl_slice_str(err->hint));
    kl_buf_lstr(out, kl_slice(err->fields, err->fields_len));
    kl_buf_le32(out, (uint32_t)err->position);
    kl_buf_le32(out, err->statement);
    KL_ASSERT(!out->failed && !codes.failed);
    out->data[0] = KL__RESPONSE_REFUSAL;
}

/* Returns the result code with this name, or KL_E_EXEC if this version does not have it. */
static enum kl_rc parse_rc(struct kl_slice name) {
    for (unsigned rc = KL_OK + 1; rc < KL_E_COUNT_; rc++) {
        if (kl_slice_eq_str(name, kl_rc_name((enum kl_rc)rc))) {
            return (enum kl_rc)rc;
        }
    }
    return KL_E_EXEC;
}

enum kl_rc kl__idempotency_fail_refused(struct kl_slice response, struct kl_err *err) {
    struct kl_reader texts, codes;
    kl_reader_init(&texts, response);
    kl_reader_init(&codes, kl_read_lstr(&texts));
    const enum kl_rc rc = parse_rc(kl_read_lstr(&codes));
    const enum kl_sqlstate state = kl_sqlstate_parse(kl_read_lstr(&codes));
    const struct kl_slice message = kl_read_lstr(&texts), hint = kl_read_lstr(&texts), fields = kl_read_lstr(&texts);
    const bool has_fields = fields.len > 0 && fields.len <= sizeof(err->fields) && fields.ptr[fields.len - 1] == '\0';

    if (texts.failed) { /* an erasure has removed them */
        kl_fail_state(err, rc, state, "an earlier attempt with this Idempotency-Key was refused");
        kl_err_hint(err, "No attempt has committed. Send the request with a new key.");
    } else {
        kl_fail_state_at(err, rc, state, (int)kl_read_le32(&texts), "%.*s", KL_FMT(message));
        kl_err_hint(err, "%.*s", KL_FMT(hint));
        err->statement = kl_read_le32(&texts);
    }
    if (has_fields) {
        memcpy(err->fields, fields.ptr, fields.len);
        err->fields_len = (uint16_t)fields.len;
    }
    err->argument = kl_read_le32(&codes);
    return rc;
}

/* Returns KL_OK if the request may report its error, and KL_E_UNCHANGED if an earlier attempt has a response. */
static enum kl_rc store_refusal(struct kl__run *r, struct kl_err *err) {
    struct kl_err limit = {0};
    const bool is_over_limit = kl__idempotency_check_limit(r, &limit) != KL_OK;
    kl_auto_buf refusal = {0};
    if (!is_over_limit && KL_WRITES(KL_FORMAT_0_4)) {
        encode(r, &refusal);
    }

    /* The user's shard is last, because its reservation leads a retry to a response in the metadata shard. */
    const uint16_t shards[] = {kl__is_sharded(r->engine) ? KL_SHARD_META : KL_SHARD_SHARED,
        kl__user_scope(r->engine, r->idempotency->user).shard};
    bool was_stored = true;
    for (size_t i = 0; i < KL_LEN(shards); i++) {
        kl_auto_buf record = {0};
        KL_TRY(kl__idempotency_exchange(r, shards[i], kl_buf_view(&refusal), &record, err));
        if (!kl__idempotency_is_refusal(kl_buf_view(&record))) {
            was_stored = false;
            KL_TRY(kl__idempotency_use_record(r, kl_buf_view(&record), err));
        }
    }
    if (is_over_limit && !was_stored) {
        *err = limit;
        return KL_E_RATE_LIMIT;
    }
    return KL_OK;
}

void kl_engine_store_refusal(struct kl_engine *e, struct kl_exec *x) {
    const struct kl__run *ended = x->run;
    struct kl__idempotency state = {.user = x->session.user};
    if (ended != NULL && ended->idempotency != NULL) {
        state = *ended->idempotency;
    } else {
        kl__idempotency_key_digest(x, state.name);
        if (ended != NULL) {
            kl__idempotency_request_digest(x, state.response.digest);
        }
    }

    struct kl__run r = {.engine = e, .request = x, .err = &x->err, .idempotency = &state};
    struct kl_err err = {0};
    enum kl_rc rc = store_refusal(&r, &err);
    if (rc == KL_E_UNCHANGED && ended == NULL) {
        rc = kl__idempotency_fail_lost(&r, "this attempt has failed before it could be compared with that one", &err);
    }
    if (rc != KL_OK) {
        x->err = err;
        x->rc = rc == KL_E_UNCHANGED ? kl__idempotency_after_failure(&r, rc) : rc;
    }
}
