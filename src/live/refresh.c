/* Runs in the query pool.
 *
 * A maintained result needs exactly the changes between two snapshots. A run therefore opens the queues of its watches,
 * takes its snapshot, waits until the writer threads have reported all commits in it, and takes the changes up to the
 * snapshot's _seq. Later changes stay queued, and their notification causes another run.
 *
 * The viewers of a shared result are tested at that same snapshot, so none receives a row that was committed with or
 * after its removal. The query then runs in the session of an admitted viewer, with all of its policies.
 *
 * If maintenance fails, a complete run decides the result or the error. */
#include "live/refresh.h"
#include "base/meter_cpu.h"

#include "base/self_check.h"
#include "catalog/account_table.h"

#define STATE_PER_RESULT_BYTE 4  /* the maintained state may have this many times live.max_result_bytes */
#define COST_MAX 5000000         /* cost budget (enum kl_cost) of an update; DuckDB is faster for larger queries */
#define ADMISSION_MS 100         /* timeout for testing one viewer */
#define ADMISSION_STEPS 20000000 /* work for testing all viewers of one user in a run */
#define VIEWER_STEPS 10000       /* the fixed cost of testing one viewer */
#define PAUSED_RUNS_MIN 16       /* doubles with each failure */
#define DOUBLINGS_MAX 8

/* The state of one call of kl_live__refresh. */
struct run {
    struct kl_live__refresh *refresh;
    struct kl_snapshot *snap; /* NULL if the run is neither maintained nor shared */
    struct kl_live__changes changes;
    struct kl_delta delta;
    uint64_t match_steps;
    struct kl_maintenance maintenance;
    struct kl_live__viewer *viewer; /* viewer that is being tested */
    bool has_new_admissions;
    struct kl_reads reads; /* reads of the latest execution */
};

/* Executes the query, or calls `evaluate` in its context. The session is that of `viewer` unless that is NULL. */
static enum kl_rc execute(struct run *r, const struct kl_live__viewer *viewer, struct kl_query_run query) {
    struct kl_live__refresh *f = r->refresh;
    const struct kl_plan *plan = f->query->plan;
    struct kl_session session = kl_live__query_session(viewer != NULL ? viewer->query : f->query);
    const struct kl_bound bound = {.plan = plan->query, .vals = f->query->vals, .n_vals = f->query->n_vals};
    kl_reads_deinit(&r->reads);
    r->reads = (struct kl_reads){.clock_adds_rows = plan->uses & KL_USES_CLOCK && !plan->is_window};
    session.links_due_us = &f->links_due_us;
    query.session = &session;
    query.bound = &bound;
    query.turns_us = &f->until_change_us;
    query.reads = &r->reads;
    query.snap = r->snap;
    query.ctx = r;
    kl_err_clear(&f->err);
    return kl_engine_query(f->live->engine, &query, &f->err);
}

/* Computes the rows of `to` with a complete run, or with `evaluate` if that is not NULL. */
static enum kl_rc compute_rows(struct run *r, struct kl_live__result *to, kl_query_fn *evaluate) {
    const struct kl_live__query *q = r->refresh->query;
    kl_live__result_configure(to, &q->plan->layout, q->plan->order, q->plan->n_order, q->sends_deltas);
    r->maintenance.sink = kl_live__result_sink(to);
    return execute(r, r->refresh->runner, (struct kl_query_run){.sink = r->maintenance.sink, .evaluate = evaluate});
}

/* ---- the changes ---- */

static bool is_watched(const struct kl_delta *delta, const struct kl_read *read) {
    const struct kl_live__watches *watches = &KL_CONTAINER_OF(delta, struct run, delta)->refresh->watches;
    for (const struct kl_live__watch *w = watches->at; w < watches->at + watches->n; w++) {
        if (w->table_id == read->columns.table) {
            return kl_reads_cover(w->reads.at, w->reads.n, read, 1);
        }
    }
    return false;
}

/* Returns true if the change has the columns that the plan expects. */
static bool has_plan_version(const struct kl_plan *plan, const struct kl_live__change *c) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(plan, &i)) != NULL;) {
        if (t->id == c->row.table) {
            return t->version == c->version;
        }
    }
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        t = plan->subqueries[i]->table;
        if (t->id == c->row.table) {
            return t->version == c->version;
        }
    }
    return false;
}

/* Takes the run's snapshot, and the changes since the previous one. */
static void take_changes(struct run *r) {
    struct kl_live__refresh *f = r->refresh;
    struct kl_live__watch *first = f->watches.at, *end = first + f->watches.n;
    bool is_complete = true, is_reported = false;
    KL_ASSERT(r->snap == NULL);

    /* The queues are open before the snapshot is taken, so each later commit is queued for the next run. */
    for (struct kl_live__watch *w = first; w < end; w++) {
        is_complete &= kl_live__queue_open(&w->queue);
    }
    r->snap = kl_snapshot_take(f->live->store);

    /* A commit becomes visible before it is reported, so its changes are in the queues only after this wait. */
    int64_t upto = 0;
    for (struct kl_live__watch *w = first; w < end; w++) {
        if (w == first || w->call.shard != w[-1].call.shard) {
            is_reported = kl_engine_await_reported(f->live->engine, r->snap, w->call.shard, &upto);
        }
        if (!is_reported) { /* the next run must not receive changes that this snapshot already contains */
            kl_live__queue_push(&w->queue, NULL);
        }
        is_complete &= kl_live__queue_take(&w->queue, upto, &r->changes);
    }

    /* If any change is missing or has other columns, none is used, and the result is read from storage. */
    const struct kl_row_change **rows = kl_xmalloc((r->changes.n + 1) * sizeof(*rows));
    for (size_t i = 0; i < r->changes.n; i++) {
        rows[i] = &r->changes.at[i]->row;
        is_complete &= has_plan_version(f->query->plan->query, r->changes.at[i]);
    }
    r->delta = (struct kl_delta){
        rows, is_complete ? r->changes.n : 0, !is_complete, f->has_late_watch, is_watched, &r->match_steps};
}

static void close_queues(struct kl_live__refresh *f) {
    for (uint32_t i = 0; i < f->watches.n; i++) {
        kl_live__queue_push(&f->watches.at[i].queue, NULL);
    }
}

/* ---- shared results ---- */

static enum kl_rc test_viewer(void *ctx, struct kl_eval *ev, struct kl_err *err) {
    struct run *r = ctx;
    return kl_admission_test(&r->delta, ev, &r->viewer->admission, err);
}

/* Replaces a viewer's admission. `spent` maps each user to the steps of this run's tests. A user who exceeds the
 * limit is not admitted, and therefore delays the others only once. Fails only with KL_E_STALE_PLAN. */
static enum kl_rc admit_viewer(struct run *r, struct kl_live__viewer *v, struct kl_map *spent) {
    const struct kl_slice user = kl_live__query_user(v->query);
    intptr_t steps = (intptr_t)kl_map_get(spent, user);
    kl_admission_free(v->admission);
    v->admission = NULL;
    r->has_new_admissions = true;
    if (steps > ADMISSION_STEPS) {
        return KL_OK;
    }

    /* The runner also evaluates the policies that the test skips, so its error would end the sharing for everyone. */
    if (r->refresh->query->plan->query->uses & KL_USES_UUID && !kl_account_id_is_uuid(user)) {
        return KL_OK;
    }

    const struct kl_meter_mark begun = kl_meter_cpu_mark();
    r->viewer = v;
    enum kl_rc rc = execute(r, v, (struct kl_query_run){.evaluate = test_viewer, .timeout_ms = ADMISSION_MS});
    steps += VIEWER_STEPS + kl_meter_cpu_since(begun);
    kl_map_put(spent, user, (void *)steps);
    if (steps > ADMISSION_STEPS) {
        kl_admission_free(v->admission);
        v->admission = NULL;
    }
    return rc == KL_E_STALE_PLAN ? rc : KL_OK;
}

/* Tests the viewers that are new or affected by a change, and makes an admitted one the runner. */
static enum kl_rc admit_viewers(struct run *r) {
    struct kl_live__refresh *f = r->refresh;
    const struct kl_live__viewer *newest = NULL;
    kl_auto_map spent;
    kl_map_init(&spent);
    for (struct kl_live__viewer *v = f->viewers; v != NULL; v = v->next) {
        if (v->admission == NULL || !kl_admission_renew(v->admission, &r->delta)) {
            KL_TRY(admit_viewer(r, v, &spent));
        }
        if (newest == NULL && v->admission != NULL) {
            newest = v;
        }
    }

    /* The maintained state depends on the runner's policy subqueries. */
    if (f->runner == NULL || f->runner->admission == NULL) {
        kl_maintained_free(f->maintained);
        f->maintained = NULL;
        f->runner = newest;
    }
    return f->runner != NULL ? KL_OK : KL_E_PERMISSION_DENIED;
}

/* ---- maintained results ---- */

void kl_live__refresh_pause(struct kl_live__refresh *f, const char *reason) {
    kl_maintained_free(f->maintained);
    f->maintained = NULL;
    f->fallback_reason = reason;
    f->n_paused_runs = (uint64_t)PAUSED_RUNS_MIN << f->n_failures;
    f->n_failures += f->n_failures < DOUBLINGS_MAX;
}

static void start_maintaining(struct kl_live__refresh *f) {
    if (f->n_paused_runs > 0) {
        f->n_paused_runs--;
        return;
    }
    size_t max_bytes = KL_MIN(STATE_PER_RESULT_BYTE * f->live->options.max_result_bytes, f->max_bytes);
    f->maintained = kl_maintained_new(f->query->plan->query, max_bytes, &f->fallback_reason);
    f->n_paused_runs = f->maintained == NULL ? UINT64_MAX : 0;
}

static enum kl_rc keep_row(void *ctx, size_t position, struct kl_err *err) {
    return kl_live__result_keep(ctx, position, err);
}

static enum kl_rc update_result(void *ctx, struct kl_eval *ev, struct kl_err *err) {
    struct run *r = ctx;
    struct kl_live__refresh *f = r->refresh;
    ev->budget->limit = COST_MAX;
    return kl_maintained_update(f->maintained, &r->maintenance, ev, err);
}

static const char *failure_reason(enum kl_rc rc) {
    switch (rc) {
    case KL_E_TOO_LARGE:
        return "needs too much memory";
    case KL_E_COSTLY:
        return "reads too many rows";
    case KL_E_DECLINED:
        return "has groups or aggregates that cannot be adjusted";
    default:
        return "fails on a row outside the result";
    }
}

/* Asserts that a complete run has the same rows as the maintained result. */
static void check_result(struct run *r) {
    struct kl_live__refresh *f = r->refresh;
    struct kl_live__result *expected = kl_live__result_new(f->live->options.max_result_bytes, NULL);
    if (compute_rows(r, expected, NULL) == KL_OK) {
        kl_live__result_adopt(expected);
        uint64_t digest = kl_live__rows_digest(kl_live__result_rows(f->result));
        KL_ASSERT(kl_live__rows_digest(kl_live__result_rows(expected)) == digest);
    }
    kl_live__result_free(expected);
}

/* ---- one run ---- */

/* Returns true if a complete run would fail for the same reason as the update of a maintained result. */
static bool is_final(enum kl_rc rc) {
    return rc == KL_E_STALE_PLAN || rc == KL_E_WRONG_GROUP || rc == KL_E_TIMEOUT || rc == KL_E_OVERLOADED;
}

/* Admits the viewers, and computes the rows from the maintained state or else with a complete run. */
static enum kl_rc compute_result(struct run *r) {
    struct kl_live__refresh *f = r->refresh;

    /* The viewers are tested at the snapshot of the rows, so a removal and a later message cannot be reordered. */
    if (f->viewers != NULL) {
        take_changes(r);
        KL_TRY(admit_viewers(r));
    }
    if (f->admits_only) {
        return KL_E_END;
    }

    /* Maintained rows keep their links to files, so the state is built again when one of those is due. */
    if (f->maintained == NULL || kl_clock_wall_us() >= f->links_due_us) {
        kl_maintained_free(f->maintained);
        f->maintained = NULL;
        f->links_due_us = INT64_MAX;
        start_maintaining(f);
    }
    if (f->maintained != NULL) {
        if (r->snap == NULL) {
            take_changes(r);
        }
        enum kl_rc rc = compute_rows(r, f->result, update_result);
        if (rc == KL_OK || is_final(rc)) {
            return rc;
        }
        kl_live__refresh_pause(f, failure_reason(rc));
    }

    /* Maintenance also evaluates rows outside the result, so only a complete run can decide that the query fails. */
    r->maintenance = (struct kl_maintenance){.is_rebuilt = true, .has_new_reads = true};
    return compute_rows(r, f->result, NULL);
}

static void collect_change(void *ctx, struct kl_slice event) {
    struct kl_live__refresh *f = ctx;
    struct kl_frame *frame = kl_live__frame_new(event);
    if (frame == NULL) {
        f->renewed = true;
    } else {
        kl_live__frames_add(&f->changes, frame, false);
    }
}

/* Computes the differences of a successful run, and the rows to watch. */
static void finish_run(struct run *r) {
    struct kl_live__refresh *f = r->refresh;
    f->was_complete = r->maintenance.is_rebuilt;
    f->renewed = kl_live__result_renewed(f->result);
    if (f->renewed) {
        kl_live__result_adopt(f->result);
    } else if (!r->maintenance.is_unchanged && kl_live__result_diff(f->result, collect_change, f, &f->err) != KL_OK) {
        f->renewed = true;
    }

    /* The watches may cover too many rows, so most updates need no request to a writer thread. */
    if (r->maintenance.has_new_reads || r->has_new_admissions) {
        if (f->maintained != NULL) {
            kl_maintained_reads(f->maintained, &r->reads);
        }
        for (const struct kl_live__viewer *v = f->viewers; v != NULL; v = v->next) {
            if (v->admission != NULL) {
                kl_admission_reads(v->admission, &r->reads);
            }
        }
        kl_live__watches_update(&f->watches, &r->reads, f->began_ns);
    }

    bool is_deterministic = !r->maintenance.has_ties && !(f->query->plan->uses & KL_USES_FILE_URL);
    if (kl_self_checks && f->maintained != NULL && is_deterministic) {
        check_result(r);
    }
}

void kl_live__refresh(struct kl_live__refresh *f) {
    struct run r = {.refresh = f, .maintenance = {.delta = &r.delta, .keep = keep_row, .ctx = f->result}};
    int64_t seq = kl_engine_cursor(f->live->engine, KL_TABLE_USER);
    f->began_ns = kl_clock_mono_ns();
    /* The cursor never moves backward. On a follower, it stays the same if the leader has written nothing since the
     * last run. */
    KL_ASSERT(seq >= f->seq);
    f->seq = seq;
    f->until_change_us = INT64_MAX;
    kl_live__result_set_space(f->result, f->max_bytes);

    f->rc = compute_result(&r);
    if (f->rc == KL_OK) {
        finish_run(&r);
    } else {
        kl_maintained_free(f->maintained);
        f->maintained = NULL;
        f->n_paused_runs = 0;
    }

    /* A failed run has consumed changes without applying them. */
    if (f->rc != KL_OK || (f->maintained == NULL && f->viewers == NULL)) {
        close_queues(f);
    }
    f->has_late_watch = false;
    kl_snapshot_release(f->live->store, r.snap);
    kl_live__changes_clear(&r.changes);
    free((void *)r.delta.changes);
    kl_reads_deinit(&r.reads);
    f->run_us = (kl_clock_mono_ns() - f->began_ns) / 1000;
    if (f->rc != KL_E_END && f->rc != KL_E_STALE_PLAN) {
        const struct kl_live__rows *rows = kl_live__result_rows(f->result);
        kl_live__query_record(f->live, f->query, f->run_us, rows != NULL ? rows->n : 0, f->rc);
    }
}

size_t kl_live__refresh_bytes(const struct kl_live__refresh *f) {
    size_t bytes = kl_live__result_bytes(f->result) + kl_live__watches_bytes(&f->watches);
    for (const struct kl_live__viewer *v = f->viewers; v != NULL; v = v->next) {
        bytes += kl_admission_bytes(v->admission);
    }
    return bytes + kl_maintained_bytes(f->maintained);
}

void kl_live__refresh_deinit(struct kl_live__refresh *f) {
    kl_maintained_free(f->maintained);
    kl_live__frames_deinit(&f->changes);
    kl_live__result_free(f->result);
    kl_live__watches_free(&f->watches);
}
