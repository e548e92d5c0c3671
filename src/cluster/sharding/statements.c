/* The CLUSTER statements that manage shards and groups. They run on the leader of group 0. */
#include "cluster/sharding/move_internal.h"
#include "commit/format_record.h"
#include "ddl/ddl.h"
#include "sql/depend/mixed_tables.h"
#include "topic_log/shards.h"
#include "txn/footprint.h"

/* ---- ENABLE SHARDING ---- */

/* Adds the records that enable sharding. Sets *ret_lags if a consumer group has unacknowledged messages. */
static enum kl_rc put_sharding(struct kl__ddl_change *c, bool *ret_lags, struct kl_err *err) {
    if (kl__is_sharded(c->engine)) {
        return KL_E_UNCHANGED;
    }
    KL_ASSERT(kl_batch_count(c->batch) == 0); /* see kl__shard_map_update */
    kl__raft_group_put(c->batch, 0, &(struct kl__raft_group){.state = KL__GROUP_ACTIVE});
    kl_format_put(c->batch, kl_format()); /* a group that joins copies this record */

    struct kl_cat *cat = kl__writer_current()->cat;
    size_t n_lagging = 0;
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        KL_TRY(kl_topic_extend_groups(
            c->engine->topics, kl_cat_topic_at(cat, i), c->engine->user_shards, c->batch, &n_lagging, err));
    }
    *ret_lags = n_lagging > 0;
    return KL_OK;
}

static enum kl_rc enable_sharding(struct kl__ddl_change *c, struct kl_err *err) {
    bool lags;
    return put_sharding(c, &lags, err);
}

/* Appends the known work that sharding would reject. */
static void list_obstacles(struct kl_engine *e, struct kl_buf *out) {
    unsigned long long n_rejected = kl_engine_cross_shard_transactions(e);
    if (n_rejected > 0) {
        kl_buf_printf(out, "%llu transaction(s) since startup would fail with CROSS_SHARD", n_rejected);
    }
    kl_list_mixing_routines(kl__writer_current()->cat, out);
}

/* Runs CLUSTER ENABLE SHARDING. It cannot be undone, so only FORCE enables it for an application that would break. */
static enum kl_rc run_enable_statement(struct kl__ddl *d, struct kl_err *err) {
    if (kl__is_sharded(d->run->engine)) {
        kl__ddl_set_message(d, "Sharding is already enabled");
        return KL_E_UNCHANGED;
    }
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf obstacles = {0};
    list_obstacles(d->run->engine, &obstacles);
    kl_autofree char *warning = kl_xprintf("%.*s", KL_FMT(kl_buf_view(&obstacles)));
    if (obstacles.len > 0 && !d->stmt->bound.plan->cluster->force) {
        kl_fail(err, KL_E_CROSS_SHARD, "cannot enable sharding: %s", warning);
        kl_err_hint(err, "Change the application first, or add FORCE. The log describes the counted transactions.");
        return KL_E_CROSS_SHARD;
    }

    bool lags;
    KL_TRY(put_sharding(&d->change, &lags, err));
    kl__ddl_set_message(d, "Sharding is enabled");
    if (obstacles.len > 0) {
        kl__ddl_add_warning(d, warning);
    }
    if (lags) {
        kl__ddl_add_warning(d, "lagging consumer groups may receive a user's new messages before the older ones");
    }
    return kl__ddl_audit(d, "CLUSTER ENABLE SHARDING");
}

struct enable_call {
    struct kl_shard_call call;
    struct kl__wait wait;
};

static void run_enable_call(struct kl_shard_call *call) {
    struct kl__ddl_change change = {.engine = kl__writer_current()->engine, .op = enable_sharding};
    struct kl_err err = {0};
    if (kl__ddl_change(&change, &err) != KL_OK) {
        kl_log_warn("cluster", "could not enable sharding, will retry: %s", err.msg);
    }
    kl__wait_done(&KL_CONTAINER_OF(call, struct enable_call, call)->wait);
}

void kl__sharding_apply_setting(struct kl_engine *e) {
    if (!e->options.sharding.enable || kl__is_sharded(e) || e->follows) {
        return;
    }
    struct enable_call x = {.call = {.shard = KL_SHARD_META, .run = run_enable_call}};
    kl__wait_init(&x.wait);
    kl_engine_call_always(e, &x.call);
    kl__wait_for(&x.wait);
    kl__wait_deinit(&x.wait);
}

/* ---- dispatch ---- */

bool kl__run_unblocks_recovery(const struct kl__run *r) {
    const struct kl_engine *e = r->engine;
    if (r->rc != KL_OK || !kl__owns_global_data(e) || e->sharding->suspension != KL__RECOVERING || r->n_stmts != 1 ||
        !r->stmts[0].is_bound) {
        return false;
    }
    const struct kl_plan *p = r->stmts[0].bound.plan;
    return p->kind == KL_PLAN_CLUSTER && p->cluster->action == KL_CLUSTER_REMOVE_GROUP && p->cluster->force &&
           p->cluster->group != 0;
}

void kl__sharding_statement_start(struct kl__run *r, struct kl__stmt *s) {
    struct kl__ddl *d = kl__ddl_new(r, s);
    if (d == NULL) {
        return;
    }
    if (s->bound.plan->cluster->action == KL_CLUSTER_ENABLE_SHARDING) {
        kl__ddl_to_writer(d, run_enable_statement);
    } else {
        kl__ddl_to_pool(d, kl__move_statement_run);
    }
}
