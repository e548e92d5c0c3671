/* Applies one catalog change on the metadata writer, between two batches, and moves a DDL statement between threads.
 *
 *     pause the other writers (if an existing table changes) -> kl_catalog_begin -> one operation -> commit ->
 *     publish, notify every writer, start cleanup -> resume the writers -> respond
 *
 * A failure before the commit leaves no record and no new catalog snapshot. */
#include "ddl/change.h"
#include "ddl/ddl_groups.h"
#include "ddl/dependents.h"
#include "modules/users/audit.h"
#include "request/lock_tables.h"
#include "storage/jobs/all_users_record.h"
#include "storage/writer/feed.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/replicate.h"
#include "topic_log/topic_log.h"

#include <stdio.h>

/* Runs the operation, commits its records together with the cleanup records and the shard's state, and publishes the
 * new catalog. If the other writers are paused, the operation may also write to their shards' batches, which become
 * part of the same commit. */
static enum kl_rc commit_change(struct kl__ddl_change *c, struct kl__writer *w, struct kl_err *err) {
    struct kl_engine *e = c->engine;
    struct kl__shard *meta = kl__shard(e, KL_SHARD_META);
    c->batch = meta->batch;
    KL_TRY(kl_catalog_begin(e->options.catalog, meta->batch, err));
    enum kl_rc rc = c->op(c, err);
    if (rc == KL_OK) {
        rc = kl__all_users_check_catalog(w, err);
    }
    if (rc == KL_OK) {
        kl__catalog_record(w);
        rc = kl_publish(w->publisher, NULL, 0, meta->batch, err); /* the operation may have changed consumer groups */
    }

    size_t n = 0;
    for (struct kl__shard *s = meta; s < meta + (c->pause ? e->n_shards : 1); s++) {
        if (s == meta || kl_batch_count(s->batch) > 0) {
            w->commits[n++] = kl__feed_commit_of(e, s);
        }
    }
    if (rc == KL_OK) {
        rc = kl__replicate(e, w->commits, n, err);
    }
    if (rc == KL_OK && kl_publisher_count(w->publisher) > 0) {
        /* Otherwise the topic sweep could find a new topic's group before the topic, and delete the group. */
        kl_catalog_announce(e->options.catalog);
    }
    if (rc == KL_OK) {
        rc = kl__commit(e, w->commits, n, err);
    }

    kl_publish_end(w->publisher, rc == KL_OK);
    for (size_t i = 0; i < n; i++) {
        kl_batch_clear(w->commits[i].batch);
    }
    if (rc != KL_OK) {
        kl_catalog_abort(e->options.catalog);
        return rc == KL_E_UNCHANGED ? KL_OK : rc;
    }
    c->changed = true;
    kl__catalog_publish(w, c->pause, kl_engine_cursor(e, KL_TABLE_USER));
    return KL_OK;
}

enum kl_rc kl__ddl_change(struct kl__ddl_change *c, struct kl_err *err) {
    struct kl__writer *w = kl__writer_current();
    KL_ASSERT(w != NULL && w->index == 0);
    if (c->engine->follows) {
        return kl__fail_not_leader(c->engine, err);
    }
    if (c->pause) {
        kl__writers_pause(w);
    }
    enum kl_rc rc = commit_change(c, w, err);
    if (c->pause) {
        kl__writers_resume(w);
    }
    return rc;
}

struct blocking_change {
    struct kl_shard_call call;
    struct kl__ddl_change *change;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

static void run_blocking_change(struct kl_shard_call *call) {
    struct blocking_change *b = KL_CONTAINER_OF(call, struct blocking_change, call);
    b->rc = kl__ddl_change(b->change, b->err);
    kl__wait_done(&b->wait);
}

enum kl_rc kl__ddl_change_blocking(struct kl__ddl_change *c, struct kl_err *err) {
    struct blocking_change b = {.call = {.shard = KL_SHARD_META, .run = run_blocking_change}, .change = c, .err = err};
    kl__wait_init(&b.wait);
    kl_engine_call_always(c->engine, &b.call);
    kl__wait_for(&b.wait);
    kl__wait_deinit(&b.wait);
    return b.rc;
}

/* ---- DDL statements ---- */

/* A new table affects no other writer, unless it converts a sequence to one counter per user. */
static bool needs_pause(const struct kl_plan *p) {
    for (size_t i = 0; p->kind == KL_PLAN_CREATE_TABLE && i < p->create->n_cols; i++) {
        if (p->create->cols[i].def.kind == KL_DEFAULT_NEXTVAL) {
            return true;
        }
    }
    return kl_statement_has(p->kind, KL_STATEMENT_PAUSES);
}

int64_t kl__ddl_now_us(struct kl_engine *e) {
    return KL_MAX(kl_clock_wall_us(), kl_snowflake_ms(kl_snowflake_next(e->options.ids)) * 1000);
}

void kl__ddl_set_message(struct kl__ddl *d, const char *fmt, ...) {
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(d->message, sizeof(d->message), fmt, ap);
    va_end(ap);
}

void kl__ddl_set_notice(struct kl__ddl *d, const char *fmt, ...) {
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(d->message, sizeof(d->message), fmt, ap);
    va_end(ap);
    d->run->request->result.has_notice = true;
}

static void extend_message(struct kl__ddl *d, const char *severity, const char *text) {
    size_t len = strlen(d->message);
    snprintf(d->message + len, sizeof(d->message) - len, ". %s: %s", severity, text);
}

void kl__ddl_add_notice(struct kl__ddl *d, const char *notice) {
    if (notice != NULL) {
        extend_message(d, "Notice", notice);
        d->run->request->result.has_notice = true;
    }
}

void kl__ddl_add_warning(struct kl__ddl *d, const char *warning) {
    extend_message(d, "Warning", warning);
    kl__run_add_warning(d->run, warning);
}

enum kl_rc kl__ddl_audit(struct kl__ddl *d, const char *details) {
    struct kl__audit_entry e;
    if (kl__audit_of(d->stmt->bound.plan, &d->stmt->session, d->run->request->arena, &e)) {
        e.details = details[0] != '\0' ? kl_slice_str(details) : KL_SLICE_NONE;
        kl__audit(d->change.batch, &e);
    }
    return KL_OK;
}

/* Applies an operation to the draft catalog. All DDL passes through here, inside and outside transactions. */
static enum kl_rc apply(struct kl__ddl *d, kl__ddl_op *op, struct kl_err *err) {
    KL_TRY(op(d, err));
    return kl__ddl_update_dependents(d, err);
}

static enum kl_rc run_op(struct kl__ddl_change *c, struct kl_err *err) {
    struct kl__ddl *d = c->ctx;
    return apply(d, d->op, err);
}

void kl__ddl_finish(struct kl__ddl *d, enum kl_rc rc) {
    struct kl__run *r = d->run;
    if (d->end != NULL) {
        rc = d->end(d, rc);
    }
    if (d->ws != NULL) {
        d->rc = rc;
        return;
    }
    r->rc = rc;
    if (rc == KL_OK && r->message.len == 0) {
        /* Use d->message only if r->message is empty, because a statement whose message is too long for d->message sets
         * r->message itself. */
        r->message = kl_slice_str(d->message);
    }
    if (d->validation != NULL) {
        kl__validation_end(&d->validation, r->resume);
    } else {
        kl__run_resume(r);
    }
}

static void run_ddl(struct kl_shard_call *call) {
    struct kl__ddl *d = KL_CONTAINER_OF(call, struct kl__ddl, call);
    enum kl_rc rc = kl__ddl_change(&d->change, d->run->err);
    kl__locks_release(&d->run->locker); /* an index is built without its table lock */
    if (rc == KL_OK && d->then != NULL) {
        d->then(d);
        return;
    }
    kl__ddl_finish(d, rc);
}

static void prepare_change(struct kl__ddl *d, kl__ddl_op *op, bool pause) {
    d->op = op;
    d->change = (struct kl__ddl_change){.engine = d->run->engine, .op = run_op, .ctx = d, .pause = pause};
    d->call = (struct kl_shard_call){.shard = KL_SHARD_META, .run = run_ddl};
}

/* Runs the operation on the transaction's private catalog. */
static enum kl_rc run_op_in_transaction(struct kl__ddl *d, kl__ddl_op *op, struct kl_err *err) {
    KL_TRY(kl__workspace_begin_ddl(d->ws, &d->catalog, &d->change.batch, err));
    enum kl_rc rc = apply(d, op, err);
    d->change.changed = rc == KL_OK;
    kl__workspace_end_ddl(d->ws, d->change.changed);
    return rc == KL_E_UNCHANGED ? KL_OK : rc;
}

/* Waits for the open transactions that the change would invalidate, and posts it, unless r->rc is an error. The writer
 * thread then owns the request, so this function must not access it afterwards. */
static void post_when_locked(struct kl__run *r) {
    struct kl__ddl *d = r->ddl;
    enum kl_rc rc = r->rc;
    if (rc == KL_OK) {
        rc = kl__lock_tables(r, d->stmt, r->err);
    }
    if (rc == KL_OK) {
        rc = kl_engine_call(r->engine, &d->call);
    } else if (rc == KL_E_NEEDS_POOL) {
        rc = kl__run_to_pool(r, post_when_locked);
    }

    if (rc == KL_E_LOCKED) {
        kl__run_wait_for_lock(r, post_when_locked);
    } else if (rc != KL_OK) {
        kl__locks_release(&r->locker);
        kl__ddl_finish(d, rc);
    }
}

void kl__ddl_to_writer(struct kl__ddl *d, kl__ddl_op *op) {
    if (d->ws != NULL) {
        kl__ddl_finish(d, run_op_in_transaction(d, op, d->run->err));
        return;
    }
    prepare_change(d, op, needs_pause(d->stmt->bound.plan));
    d->run->rc = KL_OK;
    post_when_locked(d->run);
}

void kl__ddl_undo(struct kl__ddl *d, kl__ddl_op *op) {
    prepare_change(d, op, true);
    kl_engine_call_always(d->run->engine, &d->call);
}

static void run_step(struct kl__run *r) { r->ddl->step(r->ddl); }

void kl__ddl_to_pool(struct kl__ddl *d, void (*step)(struct kl__ddl *d)) {
    d->step = step;
    enum kl_rc rc = kl__run_to_pool(d->run, run_step);
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
    }
}

struct kl__ddl *kl__ddl_new(struct kl__run *r, struct kl__stmt *s) {
    struct kl__ddl *d = KL_ARENA_NEW(r->request->arena, struct kl__ddl);
    if (d == NULL) {
        r->rc = kl_fail_memory(r->err);
        kl__run_resume(r);
        return NULL;
    }
    d->run = r;
    d->stmt = s;
    d->catalog = r->engine->options.catalog;
    r->ddl = d;
    return d;
}
