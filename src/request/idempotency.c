/* Idempotent requests.
 *
 * A request with an Idempotency-Key runs as one transaction, and its commit includes a record of the response, so
 * neither can exist without the other. If the request is sent again within a day, it receives the stored response. A
 * request that failed leaves no record, and runs again.
 *
 * A large response is sent but not stored. The record then has the byte LOST instead, which is followed by a response
 * with only the key and the _seq if the request has written and returned one row. A client's later writes need them.
 *
 * The COMMIT of a transaction that spans several requests can also have a key. Its request digest then includes the
 * transaction's ID.
 *
 * The record is looked up at three points:
 *
 *     before the first statement          the usual case, in which a response was lost
 *     on the writer, before any change    for concurrent duplicates, where the second runs after the first
 *     before an error is reported         the request may have failed because a duplicate has just committed
 *
 * The record is stored in the scope of the user as whom the statements run, so that it is erased with that user's rows.
 * A caller who acts as another user also gets a second record, the claim, in the caller's own scope. The claim holds
 * the digest of the target user's name and no response, and rejects the key if it is reused for a different user. An
 * import stores its own record with its rows (import_position.c), and always has a claim, which covers the whole
 * request.
 *
 * That scope exists in the user's shard and in the shared shard. Without sharding, a transaction that writes a SHARED
 * table and needs no other shard stores its records in the shared one, so that it need not pause the other writers.
 * One of its own statements must name that table, so a function call and the COMMIT of an interactive transaction
 * still store their records in the user's shard. Each lookup checks both places. Two attempts that choose different
 * places cannot miss each other:
 *
 *     with the same catalog version       both write a SHARED table, so both commit with the shared shard
 *     with different versions             a change that affects a plan pauses the writers, which separates the commits
 *
 * The second case requires that a plan is as new as the writer's catalog. An attempt whose plan is older runs again,
 * and then commits with both shards.
 *
 * With sharding, the record must be in the group that commits the transaction, and there is no claim in the caller's
 * scope. If the transaction accesses no user's tables, the record is in the user's scope in the metadata shard. A
 * repeated COMMIT does not name the user whose tables were written. If that user is not the caller, the record is
 * therefore in the scope KL__NO_OWNER of the user's shard, and a lookup tries each shard. groups/commit_search.h
 * extends the lookup to the other groups.
 *
 * A function may write the user's tables in one attempt and SHARED tables in the next, so the user's shard decides
 * between them. Before a call commits in the metadata shard, it stores a reservation, which is a record without a
 * response, under its key in the user's shard. No attempt commits there while the reservation exists.
 *
 * Another statement changes its group only if its table is replaced by one of the other type. For a day after that, it
 * first reads the records of both shards. An attempt with the old plan can no longer commit by then.
 *
 * If a call's key is rejected, the client sends the call in another way, while an earlier attempt may still be in
 * transit. The key is therefore closed first, with a reservation in both shards, so that no attempt can commit.
 *
 * The records of an untrusted caller have a limit. It rejects only a key that no lookup has found, before the request
 * runs, so requests that are already running can exceed it. No record is removed early.
 *
 *   Key, in KL_CF_DEAD: scope | KL_IDEMPOTENCY_ID u32 | first 16 bytes of the SHA-256 of the caller and Idempotency-Key
 *   Value: see modules/users/erasure/responses.h, and response_packing.h for the response in it */
#include "request/idempotency.h"
#include "auth/api_key.h"
#include "base/steps_scope.h"
#include "modules/users/erasure/responses.h"
#include "request/function_call.h"
#include "request/groups/commit_search.h"
#include "request/response_packing.h"
#include "request/steps.h"
#include "request/txn/stages.h"
#include "request/write_reach.h"
#include "sql/exec/notices.h"
#include "storage/writer/module.h"

#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due/due.h"
#include "storage/writer/released_names.h"
#include "storage/writer/writer.h"
#include "txn/key_usage.h"
#include "txn/state.h"

#include <openssl/evp.h>

#define SOURCES_MAX 32
#define KEEP_US KL_US_PER_DAY
#define RESPONSE_MAX ((size_t)64 << 10)
/* Limit on the in-memory size of the result rows. Larger results are not even encoded, because that would delay other
 * writes. */
#define ROWS_MAX (64 * RESPONSE_MAX)
#define RESPONSE_STEPS ((int64_t)20 * KL_BRIEF_STEPS) /* enough to print RESPONSE_MAX bytes of ordinary floats */
#define LOST "!"                                      /* no JSON text starts with it */
#define EMPTY_RECORD_BYTES 100                        /* approximate size of a claim or a reservation, with its key */
#define SWEEP_BATCH 512
#define REUSED "this Idempotency-Key was already used for a different request"

struct record {
    struct kl_key key;
    uint16_t shard;
    uint8_t digest[KL__DIGEST_BYTES];
};

struct kl__idempotency {
    struct record response;
    struct record claim;
    /* True if the statements run as another user, so a second record (`claim`) is stored in the caller's scope. */
    bool has_claim;
    bool is_commit;
    bool needs_both_shards;         /* the commit must include the user's shard and the shared shard */
    bool needs_arbitration;         /* with sharding, the request calls a function */
    bool needs_search;              /* with sharding, the request writes a table that has changed its type */
    bool is_reserved;               /* a lookup has found a reservation */
    bool is_closed;                 /* the metadata shard has a reservation too */
    struct kl_slice fetched;        /* the record of an earlier execution, which another group has returned */
    struct kl_slice user;           /* the user as whom the statements run */
    uint8_t name[KL__DIGEST_BYTES]; /* digest of the caller and the key */
    const char *loss; /* if a lookup has found a commit without its response, the reason; otherwise NULL */
    bool is_unsent;   /* the response is too large to store, so the sink has not received it yet */
    uint8_t n_sources;
    uint32_t sources[SOURCES_MAX]; /* see users/erasure/responses.h */
};

/* ---- digests ---- */

static void digest_text(EVP_MD_CTX *md, struct kl_slice s) {
    uint64_t len = s.len;
    EVP_DigestUpdate(md, &len, sizeof(len));
    EVP_DigestUpdate(md, s.ptr != NULL ? s.ptr : "", s.len);
}

static void digest_value(EVP_MD_CTX *md, const struct kl_val *v) {
    struct kl_buf text = {0};
    uint8_t head[2] = {(uint8_t)v->type, v->null};
    EVP_DigestUpdate(md, head, sizeof(head));
    kl_val_to_json(v, &text);
    digest_text(md, kl_buf_view(&text));
    kl_buf_deinit(&text);
}

static EVP_MD_CTX *begin_digest(void) {
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    KL_MUST(md != NULL && EVP_DigestInit_ex(md, EVP_sha256(), NULL) == 1);
    return md;
}

/* Stores the digest, and frees `md`. */
static void end_digest(EVP_MD_CTX *md, uint8_t ret[KL__DIGEST_BYTES]) {
    KL_MUST(EVP_DigestFinal_ex(md, ret, NULL) == 1);
    EVP_MD_CTX_free(md);
}

void kl__idempotency_request_digest(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]) {
    EVP_MD_CTX *md = begin_digest();
    for (size_t i = 0; i < x->n_parts; i++) {
        digest_text(md, x->idempotency_content.len > 0 ? x->idempotency_content : x->parts[i].sql);
        for (size_t k = 0; k < x->parts[i].n_params; k++) {
            digest_value(md, &x->parts[i].params[k]);
        }
    }
    if (x->transaction_id.len > 0) {
        digest_text(md, x->transaction_id);
    }
    digest_text(md, x->session.ns);
    end_digest(md, ret);
}

static void digest_texts(const struct kl_slice *texts, size_t n, uint8_t ret[KL__DIGEST_BYTES]) {
    EVP_MD_CTX *md = begin_digest();
    for (size_t i = 0; i < n; i++) {
        digest_text(md, texts[i]);
    }
    end_digest(md, ret);
}

void kl__idempotency_key_digest(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]) {
    const struct kl_slice texts[] = {x->session.user, x->idempotency_key};
    digest_texts(texts, KL_LEN(texts), ret);
}

/* ---- records ---- */

void kl__idempotency_encode(const uint8_t digest[KL__DIGEST_BYTES], struct kl_slice response, struct kl_buf *out) {
    kl_buf_u8(out, KL__RESPONSE_PLAIN);
    kl_buf_le64(out, (uint64_t)kl_clock_wall_us());
    kl_buf_append(out, digest, KL__DIGEST_BYTES);
    kl_buf_slice(out, response);
}

void kl__idempotency_encode_marker(int64_t keep_us, struct kl_buf *out) {
    kl_buf_u8(out, KL__RESPONSE_PLAIN);
    kl_buf_le64(out, (uint64_t)(kl_clock_wall_us() + keep_us));
    kl_buf_append(out, (const char[KL__DIGEST_BYTES]){0}, KL__DIGEST_BYTES);
}

static bool has_change_id(uint8_t format) { return format == KL__RESPONSE_CHANGE || format == KL__RESPONSE_SOURCES; }

bool kl__idempotency_decode(struct kl_slice rec, struct kl_slice *ret_digest, struct kl_slice *ret_response) {
    struct kl_reader v;
    kl_reader_init(&v, rec);
    uint8_t format = kl_read_u8(&v);
    int64_t age = kl_clock_wall_us() - (int64_t)kl_read_le64(&v);
    *ret_digest = kl_read_bytes(&v, KL__DIGEST_BYTES);
    if (format == KL__RESPONSE_SOURCES) {
        (void)kl_read_bytes(&v, kl_read_u8(&v) * sizeof(uint32_t));
    }
    size_t rest = (size_t)(v.end - v.ptr), tail = has_change_id(format) ? sizeof(int64_t) : 0;
    *ret_response = kl_slice(v.ptr, rest - KL_MIN(tail, rest));
    return !v.failed && format >= KL__RESPONSE_PLAIN && format <= KL__RESPONSE_ERASED && tail <= rest && age < KEEP_US;
}

static void set_record_key(struct kl_scope scope, const uint8_t name[KL__DIGEST_BYTES], struct record *ret) {
    ret->shard = scope.shard;
    kl_key_pk(&ret->key, &scope, KL_IDEMPOTENCY_ID, kl_slice((const char *)name, KL__KEY_DIGEST_BYTES));
}

/* Returns the user's scope in the shared shard or in the user's own. */
static struct kl_scope scope_in(const struct kl_engine *e, bool is_shared, struct kl_slice user) {
    return is_shared ? (struct kl_scope){KL_SHARD_SHARED, KL_SCOPE_USER, user} : kl__user_scope(e, user);
}

/* Sets the keys of the response and the claim to those in the shared shard or in their users' shards. */
static void set_place(const struct kl__run *r, bool is_shared, struct record *response, struct record *claim) {
    const struct kl__idempotency *o = r->idempotency;
    set_record_key(scope_in(r->engine, is_shared, o->user), o->name, response);
    set_record_key(scope_in(r->engine, is_shared, r->request->session.user), o->name, claim);
}

/* ---- the limit of an untrusted caller ---- */

static bool is_limited(const struct kl__run *r) {
    return r->engine->options.user_idempotency_bytes > 0 && kl_session_obeys_quotas(&r->request->session);
}

void kl__idempotency_count(const struct kl__run *r, size_t bytes) {
    if (is_limited(r)) {
        kl__key_usage_add(r->engine->txn->key_usage, r->request->session.user, bytes);
    }
}

enum kl_rc kl__idempotency_check_limit(const struct kl__run *r, struct kl_err *err) {
    const uint64_t limit = r->engine->options.user_idempotency_bytes;
    unsigned wait_s =
        is_limited(r) ? kl__key_usage_wait_s(r->engine->txn->key_usage, r->request->session.user, limit) : 0;
    if (wait_s == 0) {
        return KL_OK;
    }
    kl_fail(err, KL_E_RATE_LIMIT,
        "the responses that this user has stored under idempotency keys exceed the limit of %llu bytes a day "
        "(limits.user_idempotency_bytes)",
        (unsigned long long)limit);
    kl_err_hint(err, "Retry later. Writes that return less data use less of the limit.");
    err->argument = wait_s;
    return KL_E_RATE_LIMIT;
}

/* ---- looking up records ---- */

/* Returns true if the shard belongs to a writer that runs the transaction's commit, or is paused for it. */
static bool may_read_batch(const struct kl__txn *x, uint16_t shard) {
    struct kl_engine *e = x->run->engine;
    size_t i = 0;
    while (i < x->n_shards && kl_engine_writer_of(e, x->shards[i].shard->id) != kl_engine_writer_of(e, shard)) {
        i++;
    }
    return i < x->n_shards;
}

/* Reads a record from the store, or if possible through its shard's batch. Sets *ret_response to the stored response,
 * or to a NULL slice if there is no valid record. Returns KL_E_KEY_REUSED if it belongs to a different request. */
static enum kl_rc find_record(const struct kl__run *r, const struct record *of, bool on_writer, struct kl_buf *tmp,
    struct kl_slice *ret_response, struct kl_err *err) {
    const bool in_batch = on_writer && may_read_batch(r->txn, of->shard);
    struct kl_slice key = kl_key_view(&of->key), digest;
    struct kl_pinned stored;
    enum kl_rc rc;
    if (in_batch) {
        rc = kl_batch_get(kl__shard(r->engine, of->shard)->batch, KL_CF_DEAD, key, tmp, err);
    } else {
        rc = kl_kv_get(r->engine->options.store, NULL, KL_CF_DEAD, key, &stored, err);
    }
    *ret_response = KL_SLICE_NONE;
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    if (!in_batch) {
        kl_buf_clear(tmp);
        kl_buf_slice(tmp, stored.value);
        kl_pinned_release(&stored);
    }
    if (!kl__idempotency_decode(kl_buf_view(tmp), &digest, ret_response)) {
        *ret_response = KL_SLICE_NONE;
        return KL_OK;
    }
    if (!kl_slice_eq(digest, kl_slice((const char *)of->digest, KL__DIGEST_BYTES))) {
        return kl_fail(err, KL_E_KEY_REUSED, REUSED);
    }
    return KL_OK;
}

/* Returns the reason why the record of a commit has no response, or NULL if it has one. */
static const char *loss_of(struct kl_slice record, struct kl_slice response) {
    if (record.ptr[0] == KL__RESPONSE_ERASED) {
        return "the erasure of a user has removed its response";
    }
    return kl_slice_eq(response, KL_S(LOST)) ? "its response was too large to store" : NULL;
}

/* Reports that the request has committed. The flag `repeated` distinguishes this error from a reused key. */
static enum kl_rc fail_lost(struct kl__run *r, const char *loss, struct kl_err *err) {
    r->idempotency->loss = loss;
    r->request->repeated = true;
    kl_err_clear(err);
    kl_fail(err, KL_E_KEY_REUSED, "the request has already committed, but %s", loss);
    kl_err_hint(err, "Do not send it with a new Idempotency-Key. Query the rows instead.");
    return KL_E_KEY_REUSED;
}

static enum kl_rc fail_closed(struct kl_err *err) {
    kl_fail(err, KL_E_INVALID_INPUT, "this Idempotency-Key was rejected for an earlier attempt of the call");
    kl_err_hint(err, "No attempt has committed. Send the call without a key, or with a new one.");
    kl_err_set_mark(err, KL_MARK_KEY_REJECTED);
    return KL_E_INVALID_INPUT;
}

static void give_response(struct kl__run *r, struct kl_slice record, struct kl_slice response) {
    r->request->repeated = true;
    r->request->change = has_change_id((uint8_t)record.ptr[0]) ? kl_key_row_seq(record) : 0;
    r->request->is_lost = kl_slice_starts_with(response, KL_S(LOST));
    r->idempotency->is_unsent = false;
    kl_auto_buf text = {0};
    kl__response_unpack(kl_slice_from(response, r->request->is_lost), &text);
    KL_ASSERT(!text.failed);
    r->request->set_response(r->request, kl_buf_view(&text));
}

/* Looks up the request's records in one place. If a response is stored, gives it to the request and returns
 * KL_E_END. */
static enum kl_rc replay_response(struct kl__run *r, const struct record *of, const struct record *claim,
    bool on_writer, struct kl_buf *tmp, struct kl_err *err) {
    struct kl_slice response;
    if (r->idempotency->has_claim) {
        KL_TRY(find_record(r, claim, on_writer, tmp, &response, err));
    }
    KL_TRY(find_record(r, of, on_writer, tmp, &response, err));
    if (response.ptr == NULL) {
        return KL_OK;
    }
    if (response.len == 0) {
        r->idempotency->is_reserved = true;
        if (on_writer && of->shard == KL_SHARD_META) {
            return fail_closed(err);
        }
        return on_writer ? kl_fail(err, KL_E_CONFLICT, "another attempt has reserved this Idempotency-Key") : KL_OK;
    }
    const char *loss = loss_of(kl_buf_view(tmp), response);
    if (loss != NULL) {
        return fail_lost(r, loss, err);
    }
    give_response(r, kl_buf_view(tmp), response);
    return KL_E_END;
}

static enum kl_rc replay_from_scope(struct kl__run *r, struct kl_scope scope, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    kl_auto_buf tmp = {0};
    set_record_key(scope, o->name, &o->response);
    set_record_key(scope_in(r->engine, scope.shard == KL_SHARD_SHARED, r->request->session.user), o->name, &o->claim);
    return replay_response(r, &o->response, &o->claim, false, &tmp, err);
}

/* Looks for a committed record in every scope that kl__idempotency_place may have chosen. */
static enum kl_rc replay_from_store(struct kl__run *r, struct kl_err *err) {
    const struct kl__idempotency *o = r->idempotency;
    KL_TRY(replay_from_scope(r, scope_in(r->engine, false, o->user), err));
    KL_TRY(replay_from_scope(r, scope_in(r->engine, true, o->user), err));
    if (!kl__is_sharded(r->engine)) {
        return KL_OK;
    }
    KL_TRY(replay_from_scope(r, (struct kl_scope){KL_SHARD_META, KL_SCOPE_USER, o->user}, err));
    bool may_be_elsewhere = o->is_commit && r->request->session.role >= KL_ROLE_SERVICE;
    for (unsigned shard = KL_SHARD_USER0; may_be_elsewhere && shard < r->engine->n_shards; shard++) {
        KL_TRY(replay_from_scope(r, (struct kl_scope){(uint16_t)shard, KL_SCOPE_USER, KL__NO_OWNER}, err));
    }
    return KL_OK;
}

/* Returns true if an attempt with a newer plan could be committing the same key on another writer. */
static bool may_miss_attempt(const struct kl__txn *x, const struct kl__writer *w) {
    const struct kl__run *r = x->run;
    if (r->engine->n_writers == 1 || r->idempotency->needs_both_shards || kl__is_sharded(r->engine)) {
        return false;
    }
    size_t i = x->from;
    while (i < x->to && r->stmts[i].bound.plan->catalog_version == kl_cat_version(w->cat)) {
        i++;
    }
    return i < x->to;
}

enum kl_rc kl__idempotency_recheck(struct kl__run *r, struct kl__writer *w, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    if (may_miss_attempt(r->txn, w)) {
        o->needs_both_shards = true;
        return KL_E_STALE_PLAN;
    }
    KL_TRY(replay_response(r, &o->response, &o->claim, true, &w->value, err));

    struct record response = o->response, claim = o->claim;
    set_place(r, o->response.shard != KL_SHARD_SHARED, &response, &claim);
    return replay_response(r, &response, &claim, true, &w->value, err);
}

/* Returns true if the transaction needs only the shared shard, and every attempt with the same plans needs it too. */
static bool needs_only_shared_shard(const struct kl__txn *x) {
    const struct kl__run *r = x->run;
    if (x->n_shards != 1 || x->shards[0].shard->id != KL_SHARD_SHARED || r->request->commit_hook != NULL) {
        return false;
    }
    for (size_t i = x->from; i < x->to; i++) {
        const struct kl_plan *p = r->stmts[i].bound.plan;
        if (kl_plan_is_dml(p) && p->table->type == KL_TABLE_SHARED) {
            return true;
        }
    }
    return false;
}

size_t kl__idempotency_place(const struct kl__txn *x, struct kl__shard *ret[KL__IDEMPOTENCY_SHARDS]) {
    struct kl__run *r = x->run;
    struct kl__idempotency *o = r->idempotency;
    set_place(r, !o->needs_both_shards && needs_only_shared_shard(x), &o->response, &o->claim);
    if (kl__is_sharded(r->engine)) {
        struct kl_scope scope = kl__footprint_scope(r->engine, &x->footprint, o->user);
        if (!kl_slice_eq(scope.user, o->user)) {
            scope.user = KL__NO_OWNER;
        }
        set_record_key(scope, o->name, &o->response);
    }

    size_t n = 0;
    ret[n++] = kl__shard(r->engine, o->response.shard);
    if (o->has_claim) {
        ret[n++] = kl__shard(r->engine, o->claim.shard);
    }
    if (o->needs_both_shards) {
        ret[n++] = kl__shard(r->engine, KL_SHARD_SHARED);
    }
    return n;
}

/* ---- arbitration between the user's shard and the metadata shard ----
 *
 *     idempotency   shard u16 | reserves u8 | digest of the key | digest of the request | s user
 *     response      the record from before the request, or nothing */

struct fetch {
    struct kl__awaited awaited;
    struct record record;
    bool reserves;
    struct kl_buf *out;
};

/* Copies the record on the writer thread. If requested, stores a reservation unless there is a response. */
static enum kl_rc apply_fetch(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct fetch *f = KL_CONTAINER_OF(c, struct fetch, awaited.cmd);
    struct kl_slice key = kl_key_view(&f->record.key), digest, response;
    KL_TRY(kl__fence_shard(c->engine, f->record.shard, NULL, NULL, &c->err));
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, key, &w->value, &c->err);
    KL_TRY(kl_ignore_missing(rc));

    bool exists = rc == KL_OK && kl__idempotency_decode(kl_buf_view(&w->value), &digest, &response);
    if (exists && !kl_slice_eq(digest, kl_slice(f->record.digest, KL__DIGEST_BYTES))) {
        return kl_fail(&c->err, KL_E_KEY_REUSED, REUSED);
    }
    if (exists) {
        kl_buf_slice(f->out, kl_buf_view(&w->value));
    }
    if (f->reserves && (!exists || response.len == 0)) {
        kl_buf_clear(&w->value);
        kl__idempotency_encode(f->record.digest, KL_SLICE_NONE, &w->value);
        kl_batch_put(s->batch, KL_CF_DEAD, key, kl_buf_view(&w->value));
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
    struct fetch f = {.reserves = kl_read_u8(&in) != 0, .out = response};
    const struct kl_slice name = kl_read_bytes(&in, KL__DIGEST_BYTES), digest = kl_read_bytes(&in, KL__DIGEST_BYTES);
    scope.user = kl_read_lstr(&in);
    in.failed |= scope.shard >= e->n_shards || scope.user.len == 0 || scope.user.len > KL_USER_ID_MAX;
    KL_TRY(kl__check_read(&in, err));

    if (e->cluster != NULL) {
        KL_TRY(kl__wait_until_current(e, true, err));
    }
    memcpy(f.record.digest, digest.ptr, digest.len);
    set_record_key(scope, (const uint8_t *)name.ptr, &f.record);
    kl__awaited_init(&f.awaited, e, scope.shard, apply_fetch);
    f.awaited.cmd.reads_batch = true;
    return kl__awaited_end(&f.awaited, kl__cmd_post(&f.awaited.cmd), err);
}

static const struct kl_peer_source fetch_service = {.kind = "idempotency", .handle = serve_fetch};

enum kl_rc kl__idempotency_use_record(struct kl__run *r, struct kl_slice record, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    struct kl_slice digest, response;
    if (record.len == 0 || !kl__idempotency_decode(record, &digest, &response)) {
        return KL_OK;
    }
    if (!kl_slice_eq(digest, kl_slice(o->response.digest, KL__DIGEST_BYTES))) {
        return kl_fail(err, KL_E_KEY_REUSED, REUSED);
    }

    o->is_reserved = true;
    if (response.len == 0) {
        return KL_OK;
    }
    const char *loss = loss_of(record, response);
    if (loss != NULL) {
        return fail_lost(r, loss, err);
    }
    o->fetched = kl_arena_dup(r->request->arena, record);
    return kl_fail(err, o->fetched.ptr != NULL ? KL_E_UNCHANGED : KL_E_NOMEM, "the request was already executed");
}

/* Reads the request's record from the owner of a shard. Returns KL_E_UNCHANGED if the record has a response. */
static enum kl_rc fetch_record(struct kl__run *r, uint16_t shard, bool reserves, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    kl_auto_buf request = {0}, record = {0};
    kl_buf_le16(&request, shard);
    kl_buf_u8(&request, reserves);
    kl_buf_append(&request, o->name, sizeof(o->name));
    kl_buf_append(&request, o->response.digest, sizeof(o->response.digest));
    kl_buf_lstr(&request, o->user);

    if (reserves) {
        kl__idempotency_count(r, EMPTY_RECORD_BYTES);
    }
    if (r->engine->cluster == NULL) {
        KL_TRY(serve_fetch(r->engine, 0, "", kl_buf_view(&request), &record, err));
    } else {
        KL_TRY(kl__request_from_owner(r->engine, shard, &fetch_service, kl_buf_view(&request), &record, err));
    }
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
        return fail_closed(err);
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

/* ---- processing a request ---- */

/* With sharding, determines whether an earlier attempt of the statement may have committed in another group. */
static enum kl_rc note_other_groups(struct kl__run *r, const struct kl__stmt *s) {
    int64_t changed_us = 0;
    if (kl_plan_is_dml(s->bound.plan)) {
        KL_TRY(kl__name_changed_type_at(r->engine, s->bound.plan->table, &changed_us, r->err));
    }
    r->idempotency->needs_search |= kl_clock_wall_us() - changed_us < KEEP_US;
    r->idempotency->needs_arbitration |= kl__is_function_call(s);
    return KL_OK;
}

static bool only_reads(const struct kl__run *r) {
    size_t i = 0;
    while (i < r->n_stmts && r->stmts[i].is_bound && !kl__is_function_call(&r->stmts[i]) &&
           (r->stmts[i].bound.plan->kind == KL_PLAN_SELECT || r->stmts[i].bound.plan->kind == KL_PLAN_SHOW_CHANGE)) {
        i++;
    }
    return i == r->n_stmts;
}

/* Rejects the statements that a request with a key cannot contain. */
static enum kl_rc check_statements(const struct kl__run *r) {
    for (size_t i = 0; i < r->n_stmts; i++) {
        const struct kl__stmt *s = &r->stmts[i];
        if (kl__is_sharded(r->engine) && s->is_bound && kl__write_reach(s) == KL__REACH_NAMED) {
            kl_fail(r->err, KL_E_CROSS_SHARD, "a request with an Idempotency-Key cannot insert rows for named users");
            kl_err_hint(r->err, "Use EXECUTE AS USER.");
            kl_err_set_mark(r->err, KL_MARK_KEY_REJECTED);
            return KL_E_CROSS_SHARD;
        }
        if (s->is_bound && s->bound.plan->kind == KL_PLAN_BEGIN) {
            kl_fail(r->err, KL_E_INVALID_INPUT,
                "a request with an Idempotency-Key runs as a single transaction and cannot contain BEGIN");
            kl_err_hint(r->err, "Omit BEGIN and COMMIT.");
            kl_err_set_mark(r->err, KL_MARK_KEY_REJECTED);
            return KL_E_INVALID_INPUT;
        }
        if (!kl_slice_eq(s->session.user, r->stmts[0].session.user)) {
            kl_fail(r->err, KL_E_INVALID_INPUT, "a request with an Idempotency-Key can run as only one user");
            kl_err_set_mark(r->err, KL_MARK_KEY_REJECTED);
            return KL_E_INVALID_INPUT;
        }
    }
    return KL_OK;
}

/* Initializes r->idempotency for statements that run as `user`, and looks the key up in the store. Returns KL_E_END if
 * a stored response was found. */
static enum kl_rc first_lookup(struct kl__run *r, struct kl_slice user) {
    struct kl__idempotency *o = KL_ARENA_NEW(r->request->arena, struct kl__idempotency);
    struct kl_slice caller = r->request->session.user;
    struct kl_err err;
    KL_TRY_ALLOC(o != NULL, r->err);
    kl__idempotency_request_digest(r->request, o->response.digest);
    kl__idempotency_key_digest(r->request, o->name);
    digest_texts(&user, 1, o->claim.digest);
    o->user = user;
    o->is_commit = r->request->transaction_id.len > 0;
    o->has_claim = !kl_slice_eq(caller, user) && !kl__is_sharded(r->engine);
    r->idempotency = o;
    kl_err_clear(&err);
    enum kl_rc rc = replay_from_store(r, &err);
    if (rc != KL_OK) {
        *r->err = err;
    }
    return rc;
}

enum kl_rc kl__idempotency_begin_commit(struct kl__run *r) { return first_lookup(r, r->request->session.user); }

enum kl_rc kl__idempotency_begin(struct kl__run *r) {
    if (r->idempotency != NULL) {
        if (r->rc == KL_OK &&
            (r->n_stmts != 1 || !r->stmts[0].is_bound || r->stmts[0].bound.plan->kind != KL_PLAN_COMMIT)) {
            return kl_fail(r->err, KL_E_INVALID_INPUT,
                "in an open transaction, a request with an Idempotency-Key must contain only COMMIT");
        }
        KL_TRY(r->rc);
        return kl__idempotency_check_limit(r, r->err); /* the transaction is still open, so the key is new */
    }
    if (r->n_stmts == 0 || only_reads(r)) {
        return r->rc;
    }
    struct kl_slice user = r->stmts[0].session.user; /* the user is empty if no statement could be bound */
    KL_TRY(first_lookup(r, user.len > 0 ? user : r->request->session.user));
    KL_TRY(r->rc);
    r->request->transaction = true;
    for (size_t i = 0; kl__is_sharded(r->engine) && i < r->n_stmts; i++) {
        if (r->stmts[i].is_bound) {
            KL_TRY(note_other_groups(r, &r->stmts[i]));
        }
    }
    KL_TRY(check_statements(r));

    /* If another group may have the key, only the search can reject it as a new one. */
    struct kl__idempotency *o = r->idempotency;
    if (o->needs_arbitration && kl__idempotency_check_limit(r, &(struct kl_err){0}) != KL_OK) {
        o->needs_search = true;
    }
    if (o->needs_arbitration || o->needs_search) {
        return KL_OK;
    }
    return kl__idempotency_check_limit(r, r->err);
}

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
static void put_record(struct kl__run *r, const struct record *as, struct kl_slice response, int64_t change) {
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

enum kl_rc kl__idempotency_after_failure(struct kl__run *r, enum kl_rc rc) {
    struct kl_err ignored;
    struct kl_slice fetched = r->idempotency->fetched, digest, response;
    if (fetched.ptr != NULL) {
        (void)kl__idempotency_decode(fetched, &digest, &response); /* it was valid when it was fetched */
        give_response(r, fetched, response);
        return KL_OK;
    }
    if (rc != KL_E_KEY_REUSED && replay_from_store(r, &ignored) == KL_E_END) {
        return KL_OK;
    }
    if (r->idempotency->loss != NULL) {
        return fail_lost(r, r->idempotency->loss, r->err);
    }
    return rc;
}

/* ---- imports ---- */

struct claim {
    struct kl__awaited awaited;
    struct record record;
};

/* Writes the record that reserves an import's Idempotency-Key, on the writer thread. Returns KL_E_KEY_REUSED if a
 * different request has an unexpired record under the key. */
static enum kl_rc apply_claim(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct record *of = &KL_CONTAINER_OF(c, struct claim, awaited.cmd)->record;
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
    digest_texts(digest, KL_LEN(digest), c.record.digest);
    bool is_sharded = kl__is_sharded(r->engine);
    struct kl_scope scope = kl__user_scope(r->engine, is_sharded ? user : r->request->session.user);
    if (is_sharded && kl_table_is_shared(r->stmts[r->current].bound.plan->table)) {
        scope.shard = KL_SHARD_META;
    }

    /* Another request may have stored the key in the shared shard. */
    kl_auto_buf tmp = {0};
    struct kl_slice response;
    set_record_key(scope_in(r->engine, true, scope.user), name, &c.record);
    KL_TRY(find_record(r, &c.record, false, &tmp, &response, err));

    set_record_key(scope, name, &c.record);
    kl__idempotency_count(r, EMPTY_RECORD_BYTES);
    kl__awaited_init(&c.awaited, r->engine, c.record.shard, apply_claim);
    c.awaited.cmd.reads_batch = true;
    return kl__awaited_end(&c.awaited, kl__cmd_post(&c.awaited.cmd), err);
}

/* ---- removing expired records ---- */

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
    .services = {&fetch_service, &kl__commit_search_service},
    .due = {[KL__DUE_IDEMPOTENCY] = &kl__idempotency_task},
};
