/* The task that checks a Raft group's rows against proposed table definitions (request/groups/validation.h). */
#include "ddl/ddl_groups.h"
#include "storage/scan/scan.h"
#include "storage/scan/walk_rows.h"
#include "txn/dml/proposal.h"

enum kl_rc kl__check_stream_is_empty(struct kl_engine *e, struct kl_table *t, struct kl_err *err) {
    bool any = false;
    KL_TRY(kl__table_any_row(e, t, &any, err));
    if (any) {
        kl_fail(
            err, KL_E_CONSTRAINT, "cannot make this change because STREAM table \"%s\" is not empty", t->qualified.ptr);
        kl_err_hint(err, "Its rows expire after %u seconds.", t->options.ttl_seconds);
        return KL_E_CONSTRAINT;
    }
    return KL_OK;
}

/* ---- in the other groups ---- */

struct scan {
    struct kl__row_walk rows;
    struct kl__proposal *proposal;
};

static enum kl_rc check_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    const struct scan *s = ctx;
    const struct kl__walk *walk = &s->rows.walk;
    const struct kl__proposed_row row = {.scope = &walk->scope, .bytes = bytes, .seq = seq, .snap = walk->snap};
    KL_TRY(kl_deadline_check(walk->until, err));
    return kl__proposal_check_row(walk->engine, s->proposal, &row, err);
}

/* Returns true if the proposal has a new schema version, or validates a constraint of the current one. */
static bool needs_row_check(const struct kl__proposal *p) {
    for (size_t i = 0; i < kl_table_n_conditions(p->table); i++) {
        if (p->checks[i] != NULL) {
            return true;
        }
    }
    return p->n_keys > 0 || p->table->version != p->committed->version;
}

/* Builds the indexes, which new foreign keys may reference, and then checks the rows. */
static enum kl_rc check_proposals(struct kl__task *t, struct kl__proposal *list, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(t->job)};
    for (struct kl__proposal *p = list; p != NULL; p = p->next) {
        if (p->table->type == KL_TABLE_STREAM) {
            KL_TRY(kl__check_stream_is_empty(t->engine, p->committed, err));
        }
        for (size_t i = 0; i < p->table->n_indexes; i++) {
            if (kl__index_is_proposed(p->committed, &p->table->indexes[i])) {
                KL_TRY(kl__index_build_proposed(t, p->table, p->table->indexes[i].id, err));
            }
        }
    }
    enum kl_rc rc = KL_OK;
    struct kl_snapshot *snap = kl_snapshot_take(t->engine->options.store);
    for (struct kl__proposal *p = list; rc == KL_OK && p != NULL; p = p->next) {
        struct scan s = {.rows = {.table = p->committed, .visit = check_row, .ctx = &s}, .proposal = p};
        s.rows.walk = (struct kl__walk){.engine = t->engine, .until = &until, .fixed_snap = snap};
        rc = needs_row_check(p) ? kl__walk_rows(&s.rows, err) : KL_OK;
    }
    kl_snapshot_release(t->engine->options.store, snap);
    return rc;
}

static enum kl_rc run_validation(struct kl__task *t, struct kl_err *err) {
    if (kl__owns_global_data(t->engine)) {
        return KL_OK;
    }
    struct kl__proposal *list = NULL;
    struct kl_cat *cat = kl_catalog_acquire(t->engine->options.catalog);
    enum kl_rc rc = kl__proposals_decode(cat, t->input, &list, err);
    kl_cat_release(cat);
    if (rc == KL_OK) {
        rc = check_proposals(t, list, err);
    }
    kl__proposals_free(list);
    return rc;
}

const struct kl__task_kind kl__validate_task = {.name = KL__VALIDATE_TASK, .run = run_validation};

/* ---- in group 0 ---- */

enum kl_rc kl__validate_alter(struct kl__ddl *d, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    KL_TRY(kl__await_groups_for_rows(d->run, err));
    struct kl_alter a = *d->stmt->bound.plan->alter;
    struct kl_catalog *fork = kl_catalog_fork(d->catalog);
    struct kl_batch *unused = kl_batch_new(e->options.store);
    const struct kl_table *t = kl_cat_table_by_id(kl_catalog_base(fork), d->stmt->bound.plan->table->id);
    bool is_current = t != NULL && t->version == d->stmt->bound.plan->table->version;
    enum kl_rc rc = is_current ? kl_catalog_begin(fork, unused, err) : KL_E_STALE_PLAN;
    if (rc == KL_OK) {
        uint32_t version;
        a.missing = kl_val_null(a.add.type.id);
        rc = kl_cat_alter_table(fork, kl_slice_str(t->ns), kl_slice_str(t->name), &a, kl__ddl_now_us(e), &version, err);
        if (rc == KL_OK) {
            rc = kl__validation_add(d->run, t, kl_catalog_draft(fork), &d->validation, err);
        }
        kl_catalog_abort(fork);
    }
    kl_catalog_close(fork);
    kl_batch_free(unused);
    KL_TRY(rc);
    return kl__validation_run(d->validation, err);
}
