/* One plan runs in a different session for each user, so its scans cannot leave that user's partitions. Accounts are
 * visited in the order of their ids. Unlike a query over all users, a write includes dropped users, who can still be
 * restored, and an administrator's write includes every role, because a later ALTER TABLE affects all of those rows. */
#include "request/each_user.h"
#include "request/groups/cross_shard.h"
#include "request/migration/backfill.h"
#include "storage/writer/erased.h"
#include "storage/writer/shard_map.h"

#include "kv/key.h"
#include "modules/users/users.h"
#include "request/txn/execute.h"
#include "sql/exec/trigger_session.h"
#include "sql/plan/insert_owners.h"
#include "storage/quota/survey.h"
#include "storage/scan/tiers.h"
#include "txn/dml/foreign_keys.h"
#include "txn/open_copy.h"
#include "txn/prefetched.h"
#include "txn/validate.h"

#include <stdio.h>
#include <stdlib.h>

/* A batch of a job ends after the user with whom it reaches one of these limits. */
#define BATCH_BYTES ((size_t)1 << 20)
#define BATCH_STEPS 100000000

struct each_user {
    struct kl__txn *txn;
    struct kl__run *run;
    const struct kl__stmt *stmt;
    const struct kl_plan *plan;
    struct kl__user_batch *batch; /* NULL outside a job */
    struct kl__open_copy *copy;   /* NULL unless the statement is one of several batches of a COPY */
    struct kl__all_users_progress progress;
    struct kl__rows *returning;    /* RETURNING rows of all users, or NULL without that clause */
    struct kl_arena arena;         /* reset after each user */
    struct kl__prefetcher *reader; /* reads the target table while the accounts are visited */
    struct kl__quota_survey quotas;
    size_t n_users; /* number of users for whom the statement has run */
};

/* ---- one user ---- */

/* Ends the statement for one user. Its AFTER triggers run with the user's rights. */
static enum kl_rc end_statement(struct each_user *x, struct kl_err *err) {
    const struct kl_session *outer = x->run->ctx.session;
    struct kl_session session;
    x->run->ctx.session = kl_trigger_session(outer, x->plan->table, &session);
    enum kl_rc rc = kl__txn_end_statement(x->txn, err);
    x->run->ctx.session = outer;
    return rc;
}

/* Runs the write and its triggers for the current user, and adds its result to the totals. */
static enum kl_rc write_partition(struct each_user *x, struct kl__write *write, struct kl_err *err) {
    struct kl__run *r = x->run;
    struct kl__writer *w = r->writer;
    struct kl_slice user = r->ctx.session->user;
    if (x->batch != NULL) { /* a job is atomic only for each user */
        x->txn->footprint = (struct kl__footprint){0};
    }
    KL_TRY(kl__footprint_add_plan(r, x->plan, err));
    if (write->prefetched != NULL) {
        KL_TRY(kl__workspace_open_prefetched(x->txn->ws, x->plan->table, user, write->prefetched, err));
    }
    KL_TRY(kl__txn_open_plan(x->txn->ws, user, x->plan, err));
    const struct kl__txn_part part = {
        .bound = write->bound, .write = write, .worker = kl_pool_thread_state(), .arena = &x->arena};
    KL_TRY(kl__txn_execute(x->txn, &part, err));
    if (x->copy != NULL) {
        x->copy->triggers.last_statement = NULL; /* the next user's statement event must not replace this one */
    } else {
        KL_TRY(end_statement(x, err));
    }
    if (x->batch != NULL) { /* checked before the commit, so that an error names the user */
        KL_TRY(kl__keys_check_deferred(w, &r->ctx, true, err));
    }

    x->txn->entry.writes += write->affected;
    x->progress.affected += write->affected;
    x->progress.unchanged += write->unchanged;
    struct kl__rows_pos position = {0};
    for (const struct kl_val *row; x->returning != NULL && (row = kl__rows_next(write->returning, &position));) {
        KL_TRY(x->returning->sink.row(&x->returning->sink, row, err));
    }
    return KL_OK;
}

static struct kl_session session_for(const struct each_user *x, struct kl_slice user, struct kl_slice claims) {
    struct kl_session session = x->stmt->session;
    session.user = user;
    session.claims = claims;
    if (!kl_auth_bypasses_policies(&session)) {
        session.role = KL_ROLE_USER;
    }
    return session;
}

static struct kl__write new_write(const struct each_user *x) {
    return (struct kl__write){.ctx = &x->run->ctx, .bound = &x->stmt->bound, .keys = KL__KEYS_AS_DECLARED};
}

/* Runs the statement for one user, and releases `write`. Unless `may_read` is true, neither rows nor error details
 * reach the caller. */
static enum kl_rc run_as(struct each_user *x, struct kl__write *write, struct kl_slice user, struct kl_slice claims,
    bool may_read, struct kl_err *err) {
    struct kl__run *r = x->run;
    /* The recorded changes and trigger events refer to the id. */
    const struct kl_session session = session_for(x, kl_arena_dup(&r->writer->drain, user), claims);
    KL_TRY_ALLOC(session.user.ptr != NULL, err);

    struct kl_last_ids last_ids = {0}, *caller_ids = r->ctx.last_ids;
    r->ctx.session = &session;
    r->ctx.last_ids = &last_ids;
    enum kl_rc rc = write_partition(x, write, err);
    r->ctx.session = &x->stmt->session;
    r->ctx.last_ids = caller_ids;
    if (rc == KL_OK && !may_read && write->returning != NULL && write->returning->n > 0) {
        rc = kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for RETURNING");
    } else if (rc != KL_OK && !may_read && err->msg[0] != '\0') {
        kl_fail(err, rc, "error %s, whose details only the role system may read", kl_rc_name(rc));
    }
    if (rc != KL_OK && err->msg[0] != '\0') {
        kl_err_prefix(err, "for user \"%.*s\"", KL_FMT(user));
    }

    kl__write_deinit(write);
    kl_arena_reset(&r->writer->scratch);
    kl_arena_reset(&x->arena);
    x->n_users++;
    return rc;
}

/* ---- choosing the users ---- */

/* Returns KL_E_NOT_FOUND if the user has no hot, archived or uncommitted rows in the target table. */
static enum kl_rc find_partition(
    const struct each_user *x, struct kl_slice user, const struct kl__prefetched *rows, struct kl_err *err) {
    if (rows != NULL) {
        return rows->newest_seq > 0 ? KL_OK : KL_E_NOT_FOUND;
    }

    struct kl_engine *e = x->run->engine;
    const struct kl_scope scope = kl_table_scope(x->plan->table, user, e->user_shards);
    struct kl__partition_at at = {.table = x->plan->table, .scope = &scope};
    struct kl_key prefix;
    kl__workspace_set_source(x->txn->ws, &at);
    kl_key_partition(&prefix, &scope, at.table->id);

    struct kl_iter_options options = {.cf = KL_CF_ROW, .prefix = kl_key_view(&prefix), .snap = at.snap};
    struct kl_iter *it = at.batch != NULL ? kl_batch_iter(at.batch, &options) : kl_iter_new(e->options.store, &options);
    kl_iter_seek_first(it);
    bool has_hot_rows = kl_iter_valid(it);
    KL_TRY(kl_iter_end(it, KL_OK, err));
    if (has_hot_rows) {
        return KL_OK;
    }
    options.cf = KL_CF_SEG;
    options.snap = x->run->snap;
    return kl__may_have_segments(e, at.table->id) ? kl_kv_has(e->options.store, &options, err) : KL_E_NOT_FOUND;
}

/* Runs the statement for the account at the iterator, if the statement covers that account. */
static enum kl_rc visit_account(struct each_user *x, struct kl_iter *it, struct kl_err *err) {
    const struct kl_session *caller = &x->stmt->session;
    struct kl_user user;
    KL_TRY(kl_deadline_check(&x->run->ctx.until, err));
    KL_TRY(kl_user_decode(kl_slice_from(kl_iter_key(it), 1), kl_iter_value(it), &user, err));
    snprintf(x->progress.last_user, sizeof(x->progress.last_user), "%.*s", KL_FMT(user.id));
    if (!kl_acts_for_user(x->stmt->acts_for, user.id) || kl__is_erased(x->run->engine, user.id)) {
        return KL_OK;
    }
    if (kl__is_sharded(x->run->engine)) {
        uint16_t shard = kl_shard_of_user(user.id, x->run->engine->user_shards);
        if (x->batch != NULL && x->batch->skips_other_groups &&
            (!kl__owns_shard(x->run->engine, shard) || kl__holds_lost_shard(x->run->engine, shard))) {
            return KL_OK;
        }
        KL_TRY(kl__fence_shard(x->run->engine, shard, x->run->snap, NULL, err));
    }

    bool may_act = kl_auth_may_act_as(caller->user, caller->role, x->stmt->acts_for, user.id, user.role, NULL) == KL_OK;
    bool may_write = may_act || kl_role_is_admin(caller->role);
    struct kl__write write = new_write(x);
    if (kl_table_is_stored(x->plan->table)) {
        KL_TRY(kl__workspace_prefetch(x->txn->ws, x->reader, x->plan->table, user.id, &write, err));
    }
    if (x->plan->kind != KL_PLAN_INSERT) {
        enum kl_rc rc = find_partition(x, user.id, write.prefetched, err);
        if (rc != KL_OK) {
            return kl_ignore_missing(rc);
        }
    }
    if (!may_write) {
        x->progress.skipped++;
        return KL_OK;
    }
    if (x->batch == NULL) { /* a job would read all accounts for each batch */
        KL_TRY(kl__quota_survey_user(&x->quotas, x->run->writer, user.id, err));
    }
    struct kl_slice claims;
    user.role = KL_ROLE_USER;
    KL_TRY(kl_user_claims(&user, &x->arena, &claims, err));
    return run_as(x, &write, user.id, claims, may_act, err);
}

/* Visits the accounts after the current position, up to the last one or to the end of the batch. */
static enum kl_rc run_for_accounts(struct each_user *x, struct kl_err *err) {
    const char prefix = KL_META_USER;
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1), .snap = x->run->snap};
    struct kl_key next = {.len = 0};
    kl_key_append(&next, options.prefix);
    /* With its NUL byte, the id is the smallest key after the position. */
    kl_key_append(&next, kl_slice(x->progress.last_user, strlen(x->progress.last_user) + 1));

    const struct kl_meter_mark begun = kl_meter_mark();
    bool is_full = false;
    enum kl_rc rc = KL_OK;
    struct kl_iter *it = kl_iter_new(x->run->engine->options.store, &options);
    x->reader = kl__prefetcher_new(x->run->engine, x->plan->table->id, kl__workspace_snapshot(x->txn->ws));
    for (kl_iter_seek(it, kl_key_view(&next)); rc == KL_OK && !is_full && kl_iter_valid(it); kl_iter_next(it)) {
        rc = visit_account(x, it, err);
        is_full = x->batch != NULL && (x->n_users >= x->batch->max_users || kl_meter_since(begun) > BATCH_STEPS ||
                                          kl__workspace_bytes(x->txn->ws) > BATCH_BYTES);
    }
    kl__prefetcher_free(x->reader);
    kl__quota_survey_deinit(&x->quotas);
    x->progress.is_complete = !kl_iter_valid(it);
    return kl_iter_end(it, rc, err);
}

/* Sets next[i] to the index of the next row with the same _user as row i, or to 0 if there is none. */
static void link_rows(const struct kl_bound *b, size_t *next) {
    kl_auto_map latest = {0}; /* user -> the element of `next` for that user's latest row */
    for (size_t i = 0; i < b->n_rows; i++) {
        size_t *previous = kl_map_put(&latest, kl_insert_owner_of(b, i), &next[i]);
        next[i] = 0;
        if (previous != NULL) {
            *previous = i;
        }
    }
}

/* Runs the INSERT once for each distinct _user, with that user's rows, in the order of the users' first rows. */
static enum kl_rc run_for_owners(struct each_user *x, struct kl_err *err) {
    static const size_t TAKEN = SIZE_MAX;
    const struct kl_bound *b = &x->stmt->bound;
    kl_autofree size_t *next = kl_xcalloc(2 * b->n_rows + 1, sizeof(*next));
    size_t *own_rows = next + b->n_rows;
    link_rows(b, next);

    for (size_t first = 0; first < b->n_rows; first++) {
        if (next[first] == TAKEN) {
            continue;
        }
        const struct kl_slice user = kl_insert_owner_of(b, first);
        if (user.len == 0) {
            return kl_fail(err, KL_E_INVALID_INPUT, "the _user of row %zu is not a user id", first + 1);
        }

        struct kl__write write = new_write(x);
        write.own_rows = own_rows;
        size_t row = first;
        do {
            const size_t following = next[row];
            own_rows[write.n_own_rows++] = row;
            next[row] = TAKEN;
            row = following;
        } while (row != 0);

        struct kl_session session = x->stmt->session;
        KL_TRY(kl_engine_act_as(x->run->engine, &session, user, &x->arena, err));
        KL_TRY(run_as(x, &write, user, session.claims, true, err));
    }
    return KL_OK;
}

/* ---- the end of a COPY ---- */

/* The trigger events of all batches for one user. */
struct user_events {
    struct user_events *next;
    struct kl__trigger_event *first, *last, *statement;
};

/* Groups the events of a COPY by user. It copies them, because the last batch may run again. */
static enum kl_rc group_events(
    const struct kl__open_copy *copy, struct kl_arena *arena, struct user_events **ret, struct kl_err *err) {
    kl_auto_map users = {0};
    for (const struct kl__trigger_event *queued = copy->triggers.first; queued != NULL; queued = queued->next) {
        struct user_events *group = kl_map_get(&users, queued->user);
        group = group != NULL ? group : KL_ARENA_NEW(arena, struct user_events);
        struct kl__trigger_event *event = KL_ARENA_NEW(arena, struct kl__trigger_event);
        KL_TRY_ALLOC(group != NULL && event != NULL, err);
        if (group->first == NULL) {
            kl_map_put(&users, queued->user, group);
            *ret = group;
            ret = &group->next;
        }

        *event = *queued;
        event->next = NULL;
        *(group->last != NULL ? &group->last->next : &group->first) = event;
        group->last = event;
        if (event->row.new_values == NULL) {
            if (group->statement != NULL) {
                group->statement->mask = 0;
            }
            group->statement = event;
        }
    }
    return KL_OK;
}

/* Fires one user's events in that user's session. */
static enum kl_rc fire_events(struct each_user *x, const struct user_events *group, struct kl_err *err) {
    struct kl__run *r = x->run;
    struct kl_session session = x->stmt->session;
    KL_TRY(kl_engine_act_as(r->engine, &session, group->first->user, &x->arena, err));
    session = session_for(x, group->first->user, session.claims);

    struct kl_last_ids last_ids = {0}, *caller_ids = r->ctx.last_ids;
    x->txn->statement->own_triggers.first = group->first;
    x->txn->statement->own_triggers.last = group->last;
    r->ctx.session = &session;
    r->ctx.last_ids = &last_ids;
    enum kl_rc rc = end_statement(x, err);
    r->ctx.session = &x->stmt->session;
    r->ctx.last_ids = caller_ids;
    if (rc != KL_OK && err->msg[0] != '\0') {
        kl_err_prefix(err, "for user \"%.*s\"", KL_FMT(session.user));
    }
    return rc;
}

/* Checks the foreign keys of all batches, and fires their triggers as a single INSERT would. */
static enum kl_rc end_copy(struct each_user *x, struct kl_err *err) {
    struct kl__txn_statement *statement = x->txn->statement;
    statement->triggers = &statement->own_triggers;
    KL_TRY(kl__txn_end_statement(x->txn, err));
    statement->postpones_keys = false;

    struct user_events *groups = NULL;
    KL_TRY(group_events(x->copy, &x->arena, &groups, err));
    for (const struct user_events *group = groups; group != NULL; group = group->next) {
        KL_TRY(fire_events(x, group, err));
    }
    return KL_OK;
}

/* ---- the statement ---- */

void kl__each_user_send_count(struct kl__run *r, const struct kl__all_users_progress *totals) {
    uint64_t n = totals->affected + totals->unchanged;
    r->request->result.has_notice = totals->skipped > 0;
    kl__run_message(r, n, "%s %llu row(s)%s", kl_write_result_verb(r->stmts[r->current].bound.plan),
        (unsigned long long)n,
        totals->skipped > 0 ? ". Notice: administrators and other service accounts were skipped" : "");
}

/* Runs the statement for its users, and sends its result. */
static enum kl_rc run_statement(struct each_user *x, struct kl_err *err) {
    const struct kl_plan_write *write = x->plan->write;
    if (write->n_returning > 0) {
        x->returning = kl__rows_new(x->run->ctx.charge);
        KL_TRY(x->returning->sink.begin(&x->returning->sink, write->ret_cols, write->n_returning, err));
    }
    if (kl__write_reach(x->stmt) == KL__REACH_NAMED) {
        KL_TRY(run_for_owners(x, err));
    } else {
        KL_TRY(kl__backfill_check_write(x->run, x->stmt, err));
        KL_TRY(run_for_accounts(x, err));
    }
    if (x->txn->read_committed) {
        KL_TRY(kl__workspace_check_altered(x->txn->ws, err));
    }
    if (x->returning != NULL) {
        return kl__send_result_rows(x->returning, NULL, x->run->request->sink, NULL, err);
    }
    kl__each_user_send_count(x->run, &x->progress);
    return KL_OK;
}

enum kl_rc kl__write_each_user(struct kl__txn *txn, const struct kl__stmt *s, struct kl_err *err) {
    KL_ASSERT(txn->ws != NULL);
    struct each_user x = {
        .txn = txn, .run = txn->run, .stmt = s, .plan = s->bound.plan, .batch = kl__user_batch_of(txn->run->request)};
    kl_arena_init(&x.arena, 0);
    x.arena.charge = x.run->ctx.charge;
    x.copy = x.run->open != NULL ? x.run->open->copy : NULL;
    if (x.batch != NULL) {
        x.progress = x.batch->from;
        txn->read_committed = true; /* like any statement outside a transaction */
    }

    struct kl__read_mark *outer_mark = kl__txn_isolate_reads(txn, &s->bound);
    enum kl_rc rc = run_statement(&x, err);
    kl__workspace_pop_mark(txn->ws, outer_mark);
    if (rc == KL_OK && x.copy != NULL && x.copy->is_ending) {
        rc = end_copy(&x, err);
    }

    if (x.batch != NULL) {
        x.batch->to = x.progress;
    }
    kl__rows_free(x.returning);
    kl_arena_deinit(&x.arena);
    return rc;
}
