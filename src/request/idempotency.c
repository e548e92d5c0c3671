/* Idempotent requests.
 *
 * A request with an Idempotency-Key runs as one transaction, and its commit includes a record of the response, so
 * neither can exist without the other. If the request is sent again within a day, it receives the stored response. A
 * request that failed leaves no record, and runs again, unless it asks for its refusal to be stored
 * (idempotency/refusal.h).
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
#include "modules/users/erasure/responses.h"
#include "request/function_call.h"
#include "request/idempotency/internal.h"
#include "request/response_packing.h"
#include "request/txn/stages.h"
#include "request/write_reach.h"
#include "storage/writer/released_names.h"
#include "storage/writer/writer.h"

/* Sets the keys of the response and the claim to those in the shared shard or in their users' shards. */
static void set_place(const struct kl__run *r, bool is_shared, struct kl__idempotency_record *response,
    struct kl__idempotency_record *claim) {
    const struct kl__idempotency *o = r->idempotency;
    kl__idempotency_set_key(kl__idempotency_scope(r->engine, is_shared, o->user), o->name, response);
    kl__idempotency_set_key(kl__idempotency_scope(r->engine, is_shared, r->request->session.user), o->name, claim);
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

enum kl_rc kl__idempotency_find(const struct kl__run *r, const struct kl__idempotency_record *of, bool on_writer,
    struct kl_buf *tmp, struct kl_slice *ret_response, struct kl_err *err) {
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
    return kl__idempotency_check_digest(digest, of->digest, err);
}

const char *kl__idempotency_loss(struct kl_slice record, struct kl_slice response) {
    if (record.ptr[0] == KL__RESPONSE_ERASED) {
        return "the erasure of a user has removed its response";
    }
    return kl_slice_eq(response, KL_S(LOST)) ? "its response was too large to store" : NULL;
}

enum kl_rc kl__idempotency_fail_lost(struct kl__run *r, const char *loss, struct kl_err *err) {
    r->idempotency->loss = loss;
    r->request->repeated = true;
    kl_err_clear(err);
    kl_fail(err, KL_E_KEY_REUSED, "the request has already committed, but %s", loss);
    kl_err_hint(err, "Do not send it with a new Idempotency-Key. Query the rows instead.");
    return KL_E_KEY_REUSED;
}

enum kl_rc kl__idempotency_fail_closed(struct kl_err *err) {
    kl_fail(err, KL_E_INVALID_INPUT, "this Idempotency-Key was rejected for an earlier attempt of the call");
    kl_err_hint(err, "No attempt has committed. Send the call without a key, or with a new one.");
    kl_err_set_mark(err, KL_MARK_KEY_REJECTED);
    return KL_E_INVALID_INPUT;
}

static void give_response(struct kl__run *r, struct kl_slice record, struct kl_slice response) {
    r->request->repeated = true;
    r->request->change = kl__idempotency_has_change((uint8_t)record.ptr[0]) ? kl_key_row_seq(record) : 0;
    r->request->is_lost = kl_slice_starts_with(response, KL_S(LOST));
    r->idempotency->is_unsent = false;
    kl_auto_buf text = {0};
    kl__response_unpack(kl_slice_from(response, r->request->is_lost), &text);
    KL_ASSERT(!text.failed);
    r->request->set_response(r->request, kl_buf_view(&text));
}

/* Looks up the request's records in one place. If a response is stored, gives it to the request and returns
 * KL_E_END. */
static enum kl_rc replay_response(struct kl__run *r, const struct kl__idempotency_record *of,
    const struct kl__idempotency_record *claim, bool on_writer, struct kl_buf *tmp, struct kl_err *err) {
    struct kl_slice response;
    if (r->idempotency->has_claim) {
        KL_TRY(kl__idempotency_find(r, claim, on_writer, tmp, &response, err));
    }
    KL_TRY(kl__idempotency_find(r, of, on_writer, tmp, &response, err));
    if (response.ptr == NULL) {
        return KL_OK;
    }
    if (kl__idempotency_is_refusal(kl_buf_view(tmp))) {
        /* The lookup continues, because the other place can have a response. */
        return on_writer ? kl__idempotency_fail_refused(response, err) : KL_OK;
    }
    if (response.len == 0) {
        r->idempotency->is_reserved = true;
        if (on_writer && of->shard == KL_SHARD_META) {
            return kl__idempotency_fail_closed(err);
        }
        return on_writer ? kl_fail(err, KL_E_CONFLICT, "another attempt has reserved this Idempotency-Key") : KL_OK;
    }
    const char *loss = kl__idempotency_loss(kl_buf_view(tmp), response);
    if (loss != NULL) {
        return kl__idempotency_fail_lost(r, loss, err);
    }
    give_response(r, kl_buf_view(tmp), response);
    return KL_E_END;
}

static enum kl_rc replay_from_scope(struct kl__run *r, struct kl_scope scope, struct kl_err *err) {
    struct kl__idempotency *o = r->idempotency;
    kl_auto_buf tmp = {0};
    kl__idempotency_set_key(scope, o->name, &o->response);
    kl__idempotency_set_key(
        kl__idempotency_scope(r->engine, scope.shard == KL_SHARD_SHARED, r->request->session.user), o->name, &o->claim);
    return replay_response(r, &o->response, &o->claim, false, &tmp, err);
}

/* Looks for a committed record in every scope that kl__idempotency_place may have chosen. */
static enum kl_rc replay_from_store(struct kl__run *r, struct kl_err *err) {
    const struct kl__idempotency *o = r->idempotency;
    KL_TRY(replay_from_scope(r, kl__idempotency_scope(r->engine, false, o->user), err));
    KL_TRY(replay_from_scope(r, kl__idempotency_scope(r->engine, true, o->user), err));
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

    struct kl__idempotency_record response = o->response, claim = o->claim;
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
        kl__idempotency_set_key(scope, o->name, &o->response);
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
    kl__idempotency_digest(&user, 1, o->claim.digest);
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
        return kl__idempotency_fail_lost(r, r->idempotency->loss, r->err);
    }
    return rc;
}
