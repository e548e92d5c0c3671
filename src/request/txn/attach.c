/* Attaches an open transaction (txn/open.h) to a request, and detaches it when the request ends. */
#include "request/groups/commit_search.h"
#include "request/groups/home.h"
#include "request/idempotency.h"
#include "request/settings.h"
#include "txn/open.h"

/* Rejects a request that forms a transaction of its own, and therefore cannot take part in an open transaction. */
static enum kl_rc check_request(const struct kl__run *r) {
    const struct kl_exec *x = r->request;
    const char *feature;
    if (x->transaction) {
        feature = "\"transaction\": true";
    } else if (x->idempotency_key.len > 0 && x->transaction_id.len == 0) {
        feature = "an Idempotency-Key";
    } else if (x->has_uploads) {
        feature = "files";
    } else if (x->feed != NULL) {
        feature = "COPY data";
    } else {
        return KL_OK;
    }
    return kl_fail(r->err, KL_E_INVALID_INPUT,
        "a request with %s runs as its own transaction and cannot be part of an open transaction", feature);
}

static bool is_word_char(char c) { return c == '_' || (c >= '0' && c <= '9') || ((c | 32) >= 'a' && (c | 32) <= 'z'); }

/* Searches the text for the words COMMIT and END. The result is also true if such a word appears in a literal or ends a
 * CASE expression. */
bool kl_engine_may_commit(struct kl_slice sql) {
    static const char *const words[] = {"commit", "end"};
    for (size_t at = 0, n; at < sql.len; at += n + 1) {
        for (n = 0; at + n < sql.len && is_word_char(sql.ptr[at + n]); n++) {
        }
        for (size_t i = 0; i < KL_LEN(words); i++) {
            if (kl_slice_ieq_str(kl_slice(sql.ptr + at, n), words[i])) {
                return true;
            }
        }
    }
    return false;
}

/* Chooses the error for a transaction that was not found. A transaction exists only in the memory of one node. If it
 * began on another node, it is reported as lost, unless the request may be a COMMIT that already succeeded there and no
 * Idempotency-Key rules that out. */
static enum kl_rc explain_missing(const struct kl__run *r) {
    const struct kl_exec *x = r->request;
    if (kl__has_other_groups(r->engine)) {
        /* A forwarded request may have followed a transfer, and must not return to the group in the id. */
        const uint16_t own = kl__own_group(r->engine),
                       first = kl_engine_transaction_group(r->engine, x->transaction_id);
        int group = kl__open_transferred_to(r->engine, x->transaction_id);
        if (group < 0) {
            group = x->forwarded ? own : first;
        }
        if (group != own) {
            kl_fail(r->err, KL_E_WRONG_GROUP, "the transaction runs in group %d", group);
            r->err->argument = (unsigned)group;
            return KL_E_WRONG_GROUP;
        }
    }
    bool may_be_done = kl__commit_needs_search(r, KL_E_NOT_FOUND); /* another group may have the key's record */
    for (size_t i = 0; i < x->n_parts && r->idempotency == NULL; i++) {
        may_be_done = may_be_done || kl_engine_may_commit(x->parts[i].sql);
    }
    if (r->engine->follows) {
        return kl_fail(r->err, KL_E_NOT_LEADER, "this node is not the cluster's leader");
    }
    if (may_be_done || !kl__open_began_elsewhere(r->engine, x->transaction_id)) {
        return KL_E_NOT_FOUND;
    }
    return kl_fail(r->err, KL_E_CONFLICT, KL_TRANSACTION_LOST);
}

enum kl_rc kl__run_acquire_open(struct kl__run *r) {
    struct kl_exec *x = r->request;
    if (!x->keep_transaction && x->transaction_id.len == 0) {
        return KL_OK;
    }
    KL_TRY(check_request(r));
    if (x->transaction_id.len == 0) {
        return KL_OK;
    }
    enum kl_rc rc = x->idempotency_key.len > 0 ? kl__idempotency_begin_commit(r) : KL_OK;
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    if (rc == KL_OK) {
        rc = kl__open_acquire(r->engine, x->transaction_id, x->session.actor, &r->open, r->err);
    }
    if (rc == KL_E_NOT_FOUND) {
        rc = explain_missing(r);
    }
    if (rc != KL_OK && rc != KL_E_OVERLOADED && !kl__commit_needs_search(r, rc)) {
        x->transaction_id = KL_SLICE_NONE;
    }
    KL_TRY(rc);
    return kl__settings_restore(r);
}

void kl__run_end_open(struct kl__run *r) {
    kl__open_end(r->open);
    r->open = NULL;
    r->ctx.locker = &r->locker;
    r->request->transaction_id = KL_SLICE_NONE;
}

enum kl_rc kl__run_detach_open(struct kl__run *r, enum kl_rc rc) {
    struct kl__open_txn *t = r->open;
    if (!r->request->keep_transaction) {
        kl__run_end_open(r);
        if (rc == KL_OK) {
            rc = kl_fail(
                r->err, KL_E_EXEC, "Request completed with an open explicit transaction; rolled back automatically");
            kl_err_hint(r->err, KL__ONE_REQUEST_HINT);
        }
        return rc;
    }
    if (rc != KL_OK && rc != KL_E_LOCK_PENDING) {
        /* KL_E_LOCK_PENDING does not fail the transaction: the statement is only waiting for a row lock, and will be
         * sent again. */
        kl__open_fail(t);
    }
    bool is_failed_wait = r->err->state == KL_STATE_DEADLOCK_DETECTED || r->err->state == KL_STATE_LOCK_NOT_AVAILABLE;
    if (rc == KL_E_CONFLICT && !is_failed_wait) {
        /* The read set has changed, so no savepoint can recover the transaction. */
        kl__open_drop_changes(t);
    }
    kl__settings_save(r);
    r->open = NULL;
    kl__open_detach(t);
    return rc;
}
