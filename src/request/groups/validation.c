/* Has the other Raft groups validate table definitions before group 0 commits them (txn/dml/proposal.h).
 *
 * They also build the unique indexes of a transaction. Group 0 first stores a cleanup record for each such index, which
 * the transaction's commit deletes, so the entries are removed after any failure. */
#include "request/groups/validation.h"
#include "storage/archive/archive.h"
#include "storage/rpc/group_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/locks/mirror.h"
#include "storage/writer/replicate.h"
#include "txn/dml/proposal.h"
#include "txn/internal.h"

#include <stdlib.h>

static const struct kl__task_kind validate_task = {.name = KL__VALIDATE_TASK}; /* see ddl/ddl_groups.c */

struct kl__validation {
    struct kl__run *run;
    struct kl__job *job;
    int64_t first_id;               /* identifies the leader's term */
    struct kl__delay_budget budget; /* a copy, because the validation can outlast the run's use of its locker */
    struct kl_buf proposals;
    uint32_t *indexes;
    size_t n_indexes, cap_indexes;
    struct kl_task end;
    void (*then)(struct kl__run *r);
};

struct kl__job *kl__ddl_begin_job(struct kl_engine *e, const struct kl__task_kind *kind, const struct kl_table *t) {
    kl_autofree char *parameters = kl_xprintf("{\"table_id\":\"%s\"}", t->qualified.ptr);
    return kl__job_begin_transient(
        e, &(struct kl__job_request){.kind = kind->name, .table = t->id, .parameters = kl_slice_str(parameters)});
}

enum kl_rc kl__run_task(struct kl__run *r, const struct kl__task_kind *kind, struct kl_slice subject,
    struct kl_slice input, struct kl_err *err) {
    const struct kl__job_request job = {.kind = kind->name, .subject = subject, .parameters = KL_S("{}")};
    const struct kl__task_request q = {.kind = kind,
        .job = kl__job_begin_transient(r->engine, &job),
        .input = input,
        .budget = &r->ctx.locker->group_delays,
        .until = &r->ctx.until};
    enum kl_rc rc = kl__task_run(r->engine, &q, err);
    kl__task_end(r->engine, q.job, q.budget);
    return rc;
}

static enum kl_rc check_groups_timely(struct kl_engine *e, struct kl_err *err) {
    for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        KL_TRY(kl__group_is_active(e, group) ? kl__group_check_timely(e, group, err) : KL_OK);
    }
    return KL_OK;
}

enum kl_rc kl__await_groups_for_rows(struct kl__run *r, struct kl_err *err) {
    return kl__locks_block_writers(r->ctx.locker) ? check_groups_timely(r->engine, err)
                                                  : kl__task_await_groups(r->engine, &r->ctx.until, err);
}

enum kl_rc kl__check_no_lost_rows(struct kl_engine *e, const struct kl_table *t, struct kl_err *err) {
    if (!kl__is_sharded(e) || e->sharding->n_lost == 0 || t->type != KL_TABLE_USER ||
        kl_temporary_number(kl_slice_str(t->ns)) != 0) {
        return KL_OK;
    }
    kl_fail(err, KL_E_EXEC, "cannot make this change to table %s, because lost shards may have rows in it",
        t->qualified.ptr);
    kl_err_hint(err, "Run RESTORE SHARDS or CLUSTER RESET SHARD first.");
    return KL_E_EXEC;
}

enum kl_rc kl__validation_add(struct kl__run *r, const struct kl_table *committed, const struct kl_cat *draft,
    struct kl__validation **v, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    enum kl_rc rc = kl__proposal_check_functions(committed, cat, draft, err);
    kl_cat_release(cat);
    KL_TRY(rc);

    if (*v == NULL) {
        *v = kl_xmalloc(sizeof(**v));
        **v = (struct kl__validation){.run = r, .first_id = r->engine->first_id, .budget = r->ctx.locker->group_delays};
        (*v)->job = kl__ddl_begin_job(r->engine, &validate_task, committed);
    }
    return kl__proposal_encode(committed, draft, &(*v)->proposals, err);
}

enum kl_rc kl__validation_run(struct kl__validation *v, struct kl_err *err) {
    const struct kl__task_request q = {.kind = &validate_task,
        .job = v->job,
        .input = kl_buf_view(&v->proposals),
        .budget = &v->budget,
        .until = &v->run->ctx.until};
    unsigned n_lost = v->run->engine->sharding->n_lost;
    KL_TRY(kl__task_run(v->run->engine, &q, err));
    if (v->run->engine->sharding->n_lost > n_lost) {
        return kl_fail(err, KL_E_EXEC, "a shard was lost while its rows were being checked");
    }
    return kl__job_last_step(v->job) ? KL_OK : kl_fail(err, KL_E_EXEC, "job %s was cancelled", kl__job_id(v->job));
}

struct reservation {
    struct kl__awaited awaited;
    const struct kl__validation *validation;
};

/* Stores the cleanup records of the indexes, and prevents the reuse of their ids. */
static enum kl_rc reserve_indexes(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__validation *v = KL_CONTAINER_OF(c, struct reservation, awaited.cmd)->validation;
    struct kl_catalog *catalog = c->engine->options.catalog;
    KL_TRY(kl__validation_check(v, &c->err));
    for (size_t i = 0; i < v->n_indexes; i++) {
        kl__cleanup_record(s->batch, v->indexes[i]);
    }
    KL_TRY(kl_catalog_begin(catalog, s->batch, &c->err));
    enum kl_rc rc = kl_cat_store_counter(catalog, &c->err);
    kl_catalog_abort(catalog); /* no definition has changed */
    return rc;
}

/* Returns true if a transaction has added an index to a USER table, which every group builds after the commit. */
static bool adds_unbuilt_index(const struct kl_table *committed, const struct kl_table *t) {
    for (const struct kl_index *ix = t->indexes; ix < t->indexes + t->n_indexes; ix++) {
        if (ix->state == KL_INDEX_BUILDING && kl_table_index(committed, ix->id) == NULL) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl__validate_commit(
    struct kl__run *r, struct kl__workspace *ws, struct kl__validation **ret, struct kl_err *err) {
    if (!kl__may_lack_shards(r->engine) || !kl__workspace_has_ddl(ws)) {
        return KL_OK;
    }
    for (struct kl_cat_diff d = {0}; kl_cat_diff(kl_catalog_base(ws->own), ws->cat, &d);) {
        const struct kl_table *t = d.new_table;
        if (d.old_table == NULL || t == NULL || t->type != KL_TABLE_USER) {
            continue;
        }
        KL_TRY(adds_unbuilt_index(d.old_table, t) ? check_groups_timely(r->engine, err) : KL_OK);
        if (!kl__workspace_watches(ws, t->id)) {
            continue;
        }
        KL_TRY(kl__check_no_lost_rows(r->engine, t, err));
        if (!kl__has_other_groups(r->engine)) {
            continue;
        }
        KL_TRY(kl__validation_add(r, d.old_table, ws->cat, ret, err));
        struct kl__validation *v = *ret;
        v->first_id = ws->first_id; /* a later leader may have reused the ids of the indexes */
        for (size_t i = 0; i < t->n_indexes; i++) {
            if (kl__index_is_proposed(d.old_table, &t->indexes[i])) {
                KL_GROW(v->indexes, v->cap_indexes, v->n_indexes + 1);
                v->indexes[v->n_indexes++] = t->indexes[i].id;
                kl__cleanup_unrecord(kl__txn_open_shard(ws, KL_SHARD_META)->batch, t->indexes[i].id);
            }
        }
    }
    if (*ret == NULL) {
        return KL_OK;
    }
    if ((*ret)->n_indexes > 0) {
        struct reservation x = {.validation = *ret};
        kl__awaited_init(&x.awaited, r->engine, KL_SHARD_META, reserve_indexes);
        KL_TRY(kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err));
    }
    KL_TRY(kl__validation_run(*ret, err));
    for (unsigned shard = KL_SHARD_USER0; shard < r->engine->n_shards; shard++) {
        if (kl__shard_arrived_since(r->engine, (uint16_t)shard, ws->begun_ns)) { /* no group has checked its rows */
            return kl_fail(err, KL_E_CONFLICT,
                "could not serialize access: a shard was moved during the transaction; retry the transaction");
        }
    }
    return KL_OK;
}

enum kl_rc kl__validation_check(const struct kl__validation *v, struct kl_err *err) {
    return v == NULL || v->first_id == v->run->engine->first_id ? KL_OK : kl__fail_not_leader(v->run->engine, err);
}

static void end_in_pool(struct kl_task *t) {
    struct kl__validation *v = KL_CONTAINER_OF(t, struct kl__validation, end);
    kl_pool_wait_begin();
    kl__task_end(v->run->engine, v->job, &v->budget);
    kl_pool_wait_end();
    for (size_t i = 0; v->run->rc != KL_OK && !v->run->engine->follows && i < v->n_indexes; i++) {
        kl__cleanup_start(v->run->engine, v->indexes[i], NULL);
    }
    kl__run_to_loop(v->run, v->then);
    kl_buf_deinit(&v->proposals);
    free(v->indexes);
    free(v);
}

void kl__validation_end(struct kl__validation **v, void (*then)(struct kl__run *r)) {
    struct kl__validation *ended = *v;
    *v = NULL;
    ended->then = then;
    ended->end.run = end_in_pool;
    kl_pool_post_always(ended->run->engine->pool, &ended->end);
}
