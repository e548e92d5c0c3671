/* Creates the live query service, connects it to the engine, collects its statistics and frees it. */
#include "cluster/sharding/moves.h"
#include "live/memory.h"
#include "live/registry.h"
#include "live/rerun.h"

#define CORES_PER_RESULT_LOOP 4
#define LARGE_BUDGET_FACTOR 4 /* multiplies the budget for the copies of large commits */

struct kl_live *kl_live_new(const struct kl_live_options *o) {
    struct kl_live *l = kl_xcalloc(1, sizeof(*l));
    l->options = *o;
    l->options.max_output_bytes = o->max_output_bytes > 0 ? o->max_output_bytes : (size_t)1 << 20;
    l->options.max_buffered_bytes = o->max_buffered_bytes > 0 ? o->max_buffered_bytes : (size_t)256 << 10;
    l->options.max_backlog_bytes = o->max_backlog_bytes > 0 ? o->max_backlog_bytes : (size_t)64 << 20;
    l->options.default_batch_size = o->default_batch_size > 0 ? o->default_batch_size : 1000;
    l->options.max_snapshot_ms = o->max_snapshot_ms > 0 ? o->max_snapshot_ms : 5000;
    if (o->reevaluate_min_interval_ms <= 0) {
        l->options.reevaluate_min_interval_ms = KL_LIVE__DEFAULT_INTERVAL_MS;
    }
    l->options.max_result_bytes = o->max_result_bytes > 0 ? o->max_result_bytes : (size_t)4 << 20;
    l->deliver = kl_live__deliver;
    l->respond_to_syncs = kl_live__syncs_respond;
    l->continue_sub = kl_live__sub_continue;
    l->rebind_sub = kl_live__sub_table_altered;
    l->started_us = kl_clock_wall_us();
    l->started_ns = kl_clock_mono_ns();
    pthread_mutex_init(&l->lock, NULL);
    kl_map_init(&l->per_user);
    kl_lru_init(&l->commits[0], SIZE_MAX, l->options.max_backlog_bytes);
    kl_lru_init(&l->commits[1], SIZE_MAX, LARGE_BUDGET_FACTOR * l->options.max_backlog_bytes);
    l->memory = kl_live__memory_new(o->budget, kl_live__subs_end_evicted);
    return l;
}

struct kl_engine_listener kl_live_listener(struct kl_live *l) {
    return (struct kl_engine_listener){
        .ctx = l,
        .committed = kl_live__committed,
        .listens = kl_live__listens,
        .wants_each = kl_live__wants_each,
        .table_changed = kl_live__table_changed,
        .live_rows = kl_live__live_rows,
        .live_kill = kl_live__live_kill,
        .user_changed = kl_live__user_changed,
        .flushed = kl_live__flushed,
    };
}

static void name_result_loop(struct kl_task *t) { kl_thread_name("results"); }

/* Starts the result loops. After an error, kl_live_free frees those that exist. */
static enum kl_rc start_result_loops(struct kl_live *l, struct kl_err *err) {
    const unsigned n = (kl_cpu_count() + CORES_PER_RESULT_LOOP - 1) / CORES_PER_RESULT_LOOP;
    l->result_loops = kl_xcalloc(n, sizeof(*l->result_loops));
    for (unsigned i = 0; i < n; i++) {
        struct kl_loop *loop = kl_loop_new(i);
        if (loop == NULL) {
            return kl_fail(err, KL_E_NOMEM, "could not create an event loop for the results of live queries");
        }
        struct kl_live__result_loop *host = &l->result_loops[l->n_result_loops++];
        host->hub = kl_live__hub_of(l, loop);
        host->start.run = name_result_loop;
        if (kl_loop_start(loop) != KL_OK) {
            return kl_fail(err, KL_E_NOMEM, "could not start a thread for the results of live queries");
        }
        kl_loop_post(loop, &host->start);
    }
    return KL_OK;
}

enum kl_rc kl_live_attach(struct kl_live *l, struct kl_engine *e, struct kl_err *err) {
    l->engine = e;
    l->store = kl_engine_store(e);
    kl_moves_listen(e, kl_live__shard_released, l);
    /* Each node of a cluster numbers its connections in a separate range, so that a live_id is unique across the
     * cluster. */
    l->next_client = (KL_MAX(kl_engine_ids(e)->node >> 12, (uint64_t)1) - 1) * UINT64_C(1000000000000);
    l->n_registries = kl_engine_writers(e);
    struct kl_live__registry *r = kl_xcalloc(l->n_registries, sizeof(*r));
    for (unsigned i = 0; i < l->n_registries; i++) {
        kl_live__registry_init(&r[i], l);
    }
    atomic_store_explicit(&l->registries, r, memory_order_release);
    return start_result_loops(l, err);
}

void kl_live_stop(struct kl_live *l) {
    for (unsigned i = 0; l != NULL && i < l->n_result_loops; i++) {
        kl_loop_stop(l->result_loops[i].hub->loop);
        kl_loop_join(l->result_loops[i].hub->loop);
    }
}

/* Frees the clients of an event loop. The loop and all pending tasks must have ended. */
static void free_clients(struct kl_live__hub *h) {
    for (size_t i = h->first_to_wake; i < h->n_to_wake; i++) {
        h->to_wake[i]->to_wake = false;
        if (h->to_wake[i]->closed) {
            free(h->to_wake[i]);
        }
    }
    while (h->clients != NULL) {
        kl_live_client_close(h->clients);
    }
    for (size_t i = 0; i < KL_LIVE__LANES; i++) {
        for (struct kl_live__slot_waiter *w = h->lanes[i].first, *next; w != NULL; w = next) {
            next = w->next;
            kl_live__sub_release(w->sub);
            free(w);
        }
    }
}

/* Frees a result loop after its thread has been joined, and all members have left. */
static void free_result_loop(struct kl_live__result_loop *host) {
    kl_loop_run_here(host->hub->loop); /* it is stopped, so this only runs the posted tasks, which free the members */
    kl_live__reruns_free(host);
    kl_loop_free(host->hub->loop);
}

void kl_live_free(struct kl_live *l) {
    if (l == NULL) {
        return;
    }
    kl_live_stop(l);
    l->stopped = true;

    /* The subscriptions release their query groups first. Groups that are still registered at a writer thread are freed
     * with its registry. */
    for (struct kl_live__hub *h = l->hubs; h != NULL; h = h->next) {
        free_clients(h);
    }
    for (unsigned i = 0; i < l->n_result_loops; i++) {
        free_result_loop(&l->result_loops[i]);
    }
    free(l->result_loops);
    for (struct kl_live__hub *h = l->hubs, *next; h != NULL; h = next) {
        next = h->next;
        kl_live__turns_free(h);
        kl_live__accounts_free(h);
        kl_map_deinit(&h->plan_uses);
        kl_live__hub_free(h);
    }

    for (unsigned i = 0; l->registries != NULL && i < l->n_registries; i++) {
        kl_live__watches_deinit(&l->registries[i]);
        kl_live__registry_deinit(&l->registries[i]);
    }
    free(l->registries);
    kl_map_deinit(&l->per_user);
    kl_live__memory_free(l->memory);
    pthread_mutex_destroy(&l->lock);
    free(l);
}

void kl_live_stats(struct kl_live *l, struct kl_live_stats *ret) {
    *ret = (struct kl_live_stats){.subscriptions = l->n_subs, .subscriptions_peak = l->n_subs_peak};
    for (struct kl_live__hub *h = l->hubs; h != NULL; h = h->next) {
        ret->clients += h->n_clients;
        ret->delivered += h->delivered;
        ret->dropped_to_catch_up += h->to_catch_up;
        ret->resyncs += h->resyncs;
        ret->runs += h->runs;
        ret->queued_bytes += h->queued_bytes;
        ret->stalled_clients += h->n_stalled;
        ret->over_budget += h->n_over_budget;
        kl_histogram_add(&h->event, &ret->event_ns);
    }
}
