/* Opens the tables that policy subqueries read; see policy_state.h. */
#include "storage/scan/policy_host.h"

#include "sql/exec/reads.h"

#define ARENA_BYTES ((size_t)256 << 20)

enum kl_rc kl__policy_begin_scan(struct kl_policy_state *g, const struct kl_subquery *q,
    const struct kl_access_path *path, struct kl_eval *ev, struct kl_scan *ret, struct kl_err *err) {
    *ret = g->base_scan;
    ret->table = q->table;
    ret->arena = ev->arena;
    if (g->writer != NULL && g->writer->kind == KL__PRIVATE) {
        KL_TRY(g->writer->record_policy_read(g->writer, q, path, ev, err)); /* also opens the shared shard */
        if (g->uses_shared_batch) {
            ret->batch = kl__writer_shard(g->writer, KL_SHARD_SHARED)->batch;
        }
    }
    return KL_OK;
}

/* Opens the table of a policy subquery, which tests the table's policies itself. Records the read if the transaction or
 * the evaluation context tracks reads. */
static enum kl_rc open_subquery(struct kl_subqueries *s, const struct kl_subquery *q, const struct kl_access_path *path,
    bool entries_only, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    struct kl_policy_state *g = KL_CONTAINER_OF(s, struct kl_policy_state, subqueries);
    struct kl_scan scan;
    KL_TRY(kl__policy_begin_scan(g, q, path, ev, &scan, err));
    scan.bypass_policies = true;
    scan.slots = entries_only ? &q->slots[q->n_slots - 1] : q->slots;
    scan.n_slots = entries_only ? 1 : q->n_slots;
    if (ev->reads != NULL && !ev->reads->for_transaction) {
        kl_reads_record(ev, q->table, NULL, path, KL_READ_NO_STEP);
    }
    return kl__open_path(g->engine, &scan, path, ev, NULL, ret, err);
}

/* Implements kl_subqueries.test_as. */
static enum kl_rc test_as(struct kl_subqueries *s, const struct kl_session *session,
    const struct kl_policy_filter *filter, const struct kl_val *row, bool *ret, struct kl_err *err) {
    const struct kl_policy_state *g = KL_CONTAINER_OF(s, struct kl_policy_state, subqueries);
    struct kl_eval ev = g->ev;
    ev.session = session;
    ev.row = row;
    struct kl_policy_state own;
    kl_policy_state_init(&own, g->engine, s->plan, &ev);
    own.base_scan = g->base_scan;
    own.uses_shared_batch = g->uses_shared_batch;
    own.writer = g->writer;
    own.charge = g->charge;
    own.subqueries.unseen_seq = s->unseen_seq;

    ev = own.ev;
    enum kl_rc rc = kl_policy_filter_test(filter, &ev, ret, err);
    kl_policy_state_deinit(&own);
    return rc;
}

void kl_policy_state_init(
    struct kl_policy_state *g, struct kl_engine *e, const struct kl_plan *plan, struct kl_eval *ev) {
    ev->subqueries = &g->subqueries;
    *g = (struct kl_policy_state){
        .subqueries = {.plan = plan, .open = open_subquery, .call = kl__policy_call, .test_as = test_as},
        .engine = e,
        .ev = *ev};
    g->charge = ev->arena != NULL ? ev->arena->charge : NULL;
    g->ev.arena = &g->arena;
    g->ev.sets = NULL;
    g->ev.reads = ev->reads != NULL && ev->reads->for_transaction ? NULL : ev->reads;
    kl_arena_init(&g->arena, ARENA_BYTES);
}

void kl_policy_state_deinit(struct kl_policy_state *g) {
    if (g->engine != NULL) {
        kl__policy_calls_deinit(g);
        kl_subqueries_deinit(&g->subqueries);
        kl_arena_deinit(&g->arena);
    }
}
