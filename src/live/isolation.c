/* Ends the subscriptions that depend on shared tables while this node's group has no contact with group 0, because
 * their clients would take the old rows for current ones. The error is retryable, and new subscriptions receive it too.
 * The connection and its other subscriptions continue. Everything here runs on the event loop. */
#include "live/internal.h"
#include "live/observer.h"
#include "storage/rpc/group_requests.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

/* The status of group 0 reaches a follower through its leader, and each step takes up to a second. An election in
 * either group adds its own duration, and the timeout of a request to the former leader (sharding/directory.c). */
#define ISOLATED_MS 7000
#define CHECK_MS 500

void kl_live_client_accept_stale(struct kl_live_client *c) { c->accepts_stale = true; }

static bool query_reads_table(
    const struct kl_live_client *c, const struct kl_live__query *q, bool (*test)(const struct kl_table *t)) {
    struct kl_partition read[KL_QUERY_PARTITIONS_MAX];
    const struct kl_plan *p = kl_live__query_is_rerun(q) ? q->plan->query : q->plan;
    for (size_t n = kl_engine_query_reads(c->hub->live->engine, p, kl_live__client_user(c), read); n-- > 0;) {
        if (read[n].table->id < KL_ROWS_TABLE_BASE && test(read[n].table)) {
            return true;
        }
    }
    return false;
}

bool kl_live__sub_reads_table(const struct kl_live__sub *s, bool (*test)(const struct kl_table *t)) {
    return query_reads_table(s->client, s->group->query, test) ||
           (s->policies != NULL && query_reads_table(s->client, s->policies, test));
}

static bool is_isolated(const struct kl_live__hub *h) {
    return kl__group_silence_ms(h->live->engine, 0) >= ISOLATED_MS;
}

static bool needs_group0(const struct kl_live__sub *s) {
    return !s->client->accepts_stale && kl_live__sub_reads_table(s, kl_table_is_shared);
}

static void end_isolated(struct kl_live__sub *s) {
    kl_live__sub_end_retryable(s, "CLUSTER_UNAVAILABLE",
        KL_S("cannot get the current rows of SHARED tables from group 0; subscribe again later"));
}

/* Ends all subscriptions of the event loop that need group 0. */
static void end_all_isolated(struct kl_live__hub *h) {
    struct kl_live__sub **stale = NULL; /* collected first, because ending a subscription modifies the map */
    size_t cap = 0;
    kl_live__hub_begin(h);
    for (struct kl_live_client *c = h->clients; c != NULL; c = c->next) {
        size_t n = 0;
        for (struct kl_live__map_link *at = NULL; (at = kl_live__map_next(&c->subs, at)) != NULL;) {
            if (needs_group0(kl_live__sub_of(at))) {
                KL_GROW(stale, cap, n + 1);
                stale[n++] = kl_live__sub_of(at);
            }
        }
        for (size_t i = 0; i < n; i++) {
            end_isolated(stale[i]);
        }
    }
    kl_live__hub_end(h);
    free(stale);
}

static void run_check(struct kl_task *t) {
    struct kl_live__hub *h = KL_CONTAINER_OF(t, struct kl_live__hub, isolation.task);
    if (is_isolated(h)) {
        end_all_isolated(h);
    }
    h->checks_isolation = h->clients != NULL;
    if (h->checks_isolation) {
        kl_loop_post_later(h->loop, &h->isolation, CHECK_MS);
    }
}

bool kl_live__sub_check_isolation(struct kl_live__sub *s, const struct kl_live_subscribe *req) {
    struct kl_live__hub *h = s->client->hub;
    if (kl__owns_global_data(h->live->engine)) {
        return true;
    }

    /* A client that resumes may have received newer rows from another group, and must not go back to older ones. */
    bool resumes = req->keeps_rows || (s->options != NULL && s->options->from > 0);
    if ((is_isolated(h) || (resumes && req->is_feed_behind)) && needs_group0(s)) {
        end_isolated(s);
        return false;
    }
    if (!h->checks_isolation) {
        h->checks_isolation = true;
        h->isolation.task.run = run_check;
        kl_loop_post_later(h->loop, &h->isolation, CHECK_MS);
    }
    return true;
}
