/* Schedules the runs of re-run queries, such as those with LIMIT, aggregates or joins, and delivers their results.
 * refresh.c performs a run.
 *
 * The query runs again after a commit changes rows that it has read, at most once every reevaluate_min_interval_ms. Its
 * subscribers receive the differences from the previous result. Equal queries on one event loop share a group, its runs
 * and its result, even across users if the result does not depend on the user.
 *
 * A cheap update of a maintained result may run early, so that a quick reply is not delayed. It borrows a later
 * interval, so continuous writes cause no additional runs.
 *
 * Users also share a group if policies only admit or exclude each of them. A new subscriber is first tested in a group
 * of its own, so that an outsider neither causes nor waits for the members' runs. A subscriber that is not admitted
 * moves to an unshared group, with a copy of the last result that it was allowed to see. All subscribers move if a run
 * fails, because the error may quote a row of the user in whose session it ran.
 *
 * Whole partitions are watched until the first run has ended. After each run, the read set is sent to the writer
 * threads if it has changed (rerun_watches.c), and the next run waits for their replies.
 *
 *     IDLE --invalidated--> DELAYED (too soon) --> QUEUED (rerun_scheduler) --> RUNNING in the query pool
 *       ^                                                                       |
 *       +------ differences to LIVE subscribers, the whole result to others <---+
 *
 * A writer thread reports a commit after it has become visible, and a run takes its snapshot after it has started. A
 * run that starts after the notification therefore includes the change, so `dirty` is cleared when a run starts. A
 * subscription that joins during a run waits for the next one, because the current run may lack a change whose commit
 * its client has already seen.
 *
 * A query that reads the clock also runs when time may have changed its result. If time can only remove rows, it runs
 * when the first row expires; otherwise it runs every second. A query also runs to renew the links of file_url().
 *
 * A result has no history. A subscriber whose output queue was full, or that resumes with `from`, receives the whole
 * result again ("resync"). A whole result is encoded only when its subscriber has space for it (account.c). Until then,
 * the subscription is BEHIND, and the runs continue for the others.
 *
 * Each pending timer, queue entry, run and writer reply has a hold on the group. */
#include "base/fault.h"
#include "live/memory.h"
#include "live/refresh.h"
#include "storage/writer/closed_tables.h"

#define ENCODED_SHARES 3 /* an encoded result may use a third of its user's memory limit */
#define RESUME_MS 500    /* interval between attempts to maintain the results that have lacked memory */
#define CLOCK_MS 1000
/* Maximum delay of the timer that reruns a time-dependent query. Predicted times are inexact because months differ in
 * length. */
#define CLOCK_MAX_MS (60 * 1000)
/* Maximum size of a result that an event loop copies for a viewer. Above it, the viewer receives a resync instead. */
#define COPY_BYTES_MAX ((size_t)256 << 10)
/* The same limit for new parameters. It is higher, because a subscription makes only one copy per run. */
#define REPLACE_BYTES_MAX ((size_t)8 << 20)
#define EARLY_RUNS_MAX 4 /* number of intervals that a result may borrow */
#define CHEAP_US 1000    /* an update is cheap if computing and delivering it takes less time */
#define DELIVERY_US 10   /* estimated time to write an update to one subscriber's socket */

/* The fallback reason of a result whose maintained state the memory budget has rejected. It is compared by address. */
static const char over_budget[] = "exceeds the memory budget";

enum run_state { IDLE, DELAYED, QUEUED, RUNNING };
struct kl_live__rerun {
    struct kl_live__group *group;
    void (*altered)(struct kl_live__sub *s, int64_t seq);
    uint32_t n_pending;    /* number of watch requests to which a writer thread has not replied yet */
    enum run_state state;  /* modified only by set_run_state */
    bool dirty;            /* data that the query reads has changed since the last run started */
    bool closed;           /* the group accepts no new subscribers */
    int64_t sent_began_ns; /* start time (began_ns) of the last completed run of the query */
    int64_t ran_ms;        /* monotonic time at which the last run started */
    int64_t repaid_ms;     /* monotonic time at which one interval will have elapsed for every run */
    bool is_cheap;         /* the last run suggests that the next one is a cheap update */
    struct kl_delayed timer;
    struct kl_delayed clock;   /* timer that fires when the passage of time may have changed the query's result */
    bool ticking;              /* the `clock` timer is set */
    struct kl_live__turn turn; /* entry in the fair queue, while the state is QUEUED or RUNNING */
    /* the query bound to a newer catalog, which runs in place of group->query; may be NULL */
    struct kl_live__query *rebound;
    size_t wanted_bytes;                  /* size with the maintained state, if the budget has rejected that; or 0 */
    uint32_t next_payer;                  /* position of the subscriber that is asked next to pay for wanted_bytes */
    struct kl_live__viewer *viewers;      /* newest first; owned. During a run, the list only grows at its head. */
    const char *method, *fallback_reason; /* for system.live; modified under hub->lock */
    char *unshared_reason;                /* for system.live; owned and constant; may be NULL */
    struct kl_live__refresh run;
};

static void schedule_run(struct kl_live__rerun *r);
static void begin_rerun(struct kl_live__group *g);
static void start_sharing(struct kl_live__rerun *r);
static void set_clock(struct kl_live__rerun *r);

static void set_run_state(struct kl_live__rerun *r, enum run_state to) {
    static const uint8_t allowed[] = {
        [IDLE] = 1 << DELAYED | 1 << QUEUED,
        [DELAYED] = 1 << IDLE,
        [QUEUED] = 1 << IDLE | 1 << RUNNING,
        [RUNNING] = 1 << IDLE,
    };
    KL_ASSERT(allowed[r->state] & 1 << to);
    r->state = to;
}

static const struct kl_live__query *query_of(const struct kl_live__rerun *r) {
    return r->rebound != NULL ? r->rebound : r->group->query;
}

/* ---- sending the whole result ---- */

static void send_ack(struct kl_live__rerun *r, struct kl_live__sub *s, struct kl_live__ack ack) {
    ack.plan = query_of(r)->plan;
    ack.cols = kl_live__result_cols(r->run.result, &ack.n_cols);
    ack.order = kl_live__result_order(r->run.result, &ack.n_order);
    kl_live__sub_send_ack(s, &ack);
}

/* Sends the contents of `rows` as a batch and empties the buffer. The first batch is preceded by an acknowledgement
 * with the same status. If rows follow, the acknowledgement has no _seq, because the client cannot resume from it
 * yet. */
static void send_batch(
    struct kl_live__rerun *r, struct kl_live__sub *s, bool resync, struct kl_buf *rows, struct kl_live__batch *b) {
    struct kl_buf *text = &r->group->hub->text;
    if (b->num == 0) {
        send_ack(r, s,
            (struct kl_live__ack){
                .loading = b->has_more, .resync = resync, .last_seq = rows->len > 0 ? 0 : b->last_seq});
    }
    kl_buf_clear(text);
    kl_live__encode_batch(text, kl_live__sub_id(s), kl_buf_view(rows), b);
    kl_live__output_append(s->client, rows->failed ? NULL : kl_live__frame_of(text), false);
    kl_live__output_count_work(s->client, text->len);
    kl_buf_clear(rows);
    b->num++;
}

/* Sends the rows of the result to a subscriber in batches. The last_rows option applies only to the initial result, not
 * to a resync. */
static void send_rows(struct kl_live__rerun *r, struct kl_live__sub *s, bool resync) {
    size_t n = kl_live__result_count(r->run.result), max_rows = (size_t)kl_live__sub_batch_size(s), in_batch = 0;
    struct kl_live__batch b = {.has_more = true, .last_seq = r->run.seq};
    struct kl_buf rows;
    int64_t first_seq = 0;
    size_t n_sent = 0;
    if (!resync && s->options != NULL && s->options->from < 0 && s->options->last_rows >= 0) {
        first_seq = kl_live__result_newest_from(r->run.result, (size_t)s->options->last_rows);
    }
    kl_buf_init(&rows, 0);
    for (size_t i = 0; i < n; i++) {
        if (first_seq > 0 && kl_live__result_seq(r->run.result, i) < first_seq) {
            continue;
        }
        if (in_batch == max_rows || rows.len >= KL_LIVE__BATCH_BYTES) {
            send_batch(r, s, resync, &rows, &b);
            in_batch = 0;
        }
        kl_buf_puts(&rows, in_batch++ > 0 ? "," : "");
        kl_live__result_row(r->run.result, i, &rows);
        n_sent++;
    }
    b.has_more = false;
    send_batch(r, s, resync, &rows, &b);
    kl_count(&s->rows, n_sent);
    kl_buf_deinit(&rows);
}

/* Sends the whole result and makes the subscription LIVE, or leaves it BEHIND if the result must wait for space. */
static void send_result(struct kl_live__rerun *r, struct kl_live__sub *s) {
    bool started = s->flags & KL_LIVE__SUB_STARTED, has_rows = s->snapshot || started;
    bool resync = started || (s->options != NULL && s->options->from > 0);
    if (has_rows && !kl_live__output_await(s->client, kl_live__result_json_bytes(r->run.result))) {
        if (s->state != KL_LIVE__BEHIND) {
            kl_live__sub_set_state(s, KL_LIVE__BEHIND);
        }
        return;
    }

    if (has_rows) {
        send_rows(r, s, resync);
    } else {
        send_ack(r, s, (struct kl_live__ack){.resync = resync, .last_seq = r->run.seq});
    }
    if (resync) {
        kl_count(&r->group->hub->resyncs, 1);
    }
    s->flags |= KL_LIVE__SUB_STARTED;
    s->cursor = r->run.seq;
    kl_live__sub_set_state(s, KL_LIVE__LIVE);
}

void kl_live__rerun_catch_up(struct kl_live__sub *s) {
    struct kl_live__rerun *r = s->group->rerun;
    if (r->state != RUNNING) { /* while the query is running, the result is sent when the run ends */
        send_result(r, s);
    }
}

/* ---- memory ---- */

static size_t retained_bytes(const struct kl_live__rerun *r) {
    return sizeof(*r) + r->run.watches.n * sizeof(*r->run.watches.at) + kl_live__refresh_bytes(&r->run);
}

/* Charges the result to `payer`, and discards its maintained state if there is no ample space for that. */
static enum kl_rc charge_payer(struct kl_live__rerun *r, struct kl_live__sub *payer, struct kl_err *err) {
    /* Long column names can make the encoded result much larger than the stored one, and it is queued as a whole. */
    size_t json_bytes = ENCODED_SHARES * kl_live__result_json_bytes(r->run.result);
    KL_TRY(kl_live__memory_check_size(r->group->hub->live, json_bytes, err));

    size_t bytes = retained_bytes(r);
    if (r->run.maintained != NULL && kl_live__memory_try_result(payer, bytes)) {
        r->wanted_bytes = 0;
        return KL_OK;
    }
    if (r->run.maintained != NULL) {
        kl_live__refresh_pause(&r->run, over_budget);
        r->wanted_bytes = bytes;
    } else if (r->run.fallback_reason != over_budget) {
        r->wanted_bytes = 0;
    }
    return kl_live__memory_charge_result(payer, retained_bytes(r), err);
}

/* Charges the result's memory to the group's first member. If that fails, only this subscription ends and the next one
 * takes its place, so that one user cannot end the subscriptions of others. */
static void charge_result(struct kl_live__rerun *r) {
    while (r->group->n_subs > 0) {
        struct kl_live__sub *payer = kl_live__group_sub(r->group, 0);
        struct kl_err err;
        kl_err_clear(&err);
        if (charge_payer(r, payer, &err) == KL_OK) {
            return;
        }
        kl_live__memory_pass_result(payer, NULL);
        kl_live__sub_fail(payer, &err);
    }
}

/* Charges the result to the next subscriber in turn, if that user has space for its maintained state. Otherwise, one
 * user without memory would slow down all others. */
static bool change_payer(struct kl_live__rerun *r) {
    struct kl_live__group *g = r->group;
    struct kl_live__sub *payer = kl_live__group_sub(g, 0);
    for (uint32_t i = 0; i < g->n_subs; i++) {
        struct kl_live__sub *s = kl_live__group_sub(g, r->next_payer++ % g->n_subs);
        if (s->memory.tenant == payer->memory.tenant) {
            continue;
        }
        if (!kl_live__memory_try_result(s, r->wanted_bytes)) {
            return false;
        }
        kl_live__memory_pass_result(payer, NULL);
        kl_live__group_set_first(g, s);
        return true;
    }
    return false;
}

/* Maintains a result again if the budget now has space for its state. The space is reserved before the run, so that
 * the waiting results do not all compete for it. */
static void resume_maintenance(struct kl_live__rerun *r) {
    if (!kl_live__memory_try_result(kl_live__group_sub(r->group, 0), r->wanted_bytes) && !change_payer(r)) {
        return;
    }
    r->wanted_bytes = 0;
    r->run.n_paused_runs = 0;
    r->dirty = true;
    schedule_run(r);
}

/* ---- viewers ---- */

static void remove_former_viewers(struct kl_live__rerun *r) {
    for (struct kl_live__viewer **link = &r->viewers, *v; (v = *link) != NULL;) {
        if (v->is_subscribed) {
            link = &v->next;
            continue;
        }
        r->run.runner = r->run.runner == v ? NULL : r->run.runner;
        *link = v->next;
        kl_admission_free(v->admission);
        kl_live__query_free(v->query);
        free(v);
    }
    r->run.viewers = r->viewers;
}

/* Moves a viewer's subscription, or one with a next_query, to a new group that it does not share. `visible` is the last
 * result for which it was admitted, or NULL. */
static void separate_sub(struct kl_live__rerun *r, struct kl_live__sub *s, const struct kl_live__result *visible) {
    struct kl_live__query *q = s->next_query != NULL ? s->next_query : kl_live__query_copy(s->viewer->query);
    size_t max_bytes = s->next_query != NULL ? REPLACE_BYTES_MAX : COPY_BYTES_MAX;
    s->next_query = NULL;
    q->has_viewers = false;

    /* The copy comes first, because the group frees its result when its last member leaves. */
    struct kl_live__result *copy = NULL;
    if (s->state == KL_LIVE__LIVE && visible != NULL && kl_live__result_bytes(visible) <= max_bytes) {
        copy = kl_live__result_copy(visible);
    }
    kl_live__group_leave(r->group, s);
    kl_live__sub_set_group(s, kl_live__group_new(s, q));
    begin_rerun(s->group);
    kl_live__group_enter(s->group, s);
    s->flags &= (uint8_t)~KL_LIVE__SUB_NEXT_RUN;

    struct kl_live__rerun *own = s->group->rerun;
    if (copy != NULL && kl_live__memory_try_result(s, kl_live__result_bytes(copy))) {
        kl_live__result_free(own->run.result);
        own->run.result = copy;
    } else {
        kl_live__result_free(copy);
        kl_live__memory_charge_pending(s, retained_bytes(own));
        kl_live__sub_set_state(s, KL_LIVE__JOINING);
    }
    own->altered = r->altered;
    own->dirty = true;
    schedule_run(own);
}

/* Separates the viewers that the latest run has not admitted, or all viewers if `all` is set after a failed run. */
static void separate_viewers(struct kl_live__rerun *r, bool all) {
    for (uint32_t i = r->group->n_subs; i > 0; i--) {
        struct kl_live__sub *s = kl_live__group_sub(r->group, i - 1);
        if (s->viewer != NULL && (all || (s->viewer->admission == NULL && !(s->flags & KL_LIVE__SUB_NEXT_RUN)))) {
            separate_sub(r, s, all ? r->run.result : r->run.previous);
        }
    }
}

/* ---- new parameters ---- */

void kl_live__rerun_replace(struct kl_live__sub *s, struct kl_live__query *q) {
    struct kl_live__group *g = s->group;
    kl_live__query_free(s->next_query);
    s->next_query = q;

    /* During a run, the query pool owns the result. Waiting for the group's first run coalesces a burst of requests,
     * each of which would otherwise copy the result on the event loop. Like any new query, the replacement does not
     * wait for the minimum interval. */
    if (g->rerun->state != RUNNING && g->rerun->sent_began_ns != 0) {
        kl_live__group_hold(g);
        separate_sub(g->rerun, s, g->rerun->run.result);
        kl_live__group_unhold(g);
    }
}

/* Performs the replacements that have waited for the end of a run. `visible` is the result that the subscribers have
 * received, or NULL if they need a resync. */
static void replace_queries(struct kl_live__rerun *r, const struct kl_live__result *visible) {
    for (uint32_t i = r->group->n_subs; i > 0; i--) {
        struct kl_live__sub *s = kl_live__group_sub(r->group, i - 1);
        if (s->next_query != NULL) {
            separate_sub(r, s, visible);
        }
    }
}

/* ---- after a run ---- */

static void publish_method(struct kl_live__rerun *r) {
    const char *method = r->run.maintained != NULL ? kl_maintained_method(r->run.maintained) : "complete";
    if (method != r->method || r->run.fallback_reason != r->fallback_reason) {
        int change = (r->run.fallback_reason == over_budget) - (r->fallback_reason == over_budget);
        kl_count(&r->group->hub->n_over_budget, (uint64_t)change);
        pthread_mutex_lock(&r->group->hub->lock);
        r->method = method;
        r->fallback_reason = r->run.fallback_reason;
        pthread_mutex_unlock(&r->group->hub->lock);
    }
}

const char *kl_live__rerun_method(const struct kl_live__group *g, const char **ret_reason) {
    *ret_reason = g->rerun != NULL ? g->rerun->fallback_reason : NULL;
    return g->rerun != NULL ? g->rerun->method : NULL;
}

const char *kl_live__unshared_reason(const struct kl_live__group *g) {
    if (!kl_live__query_is_rerun(g->query)) {
        return g->query->user_len > 0 || g->policy_sets != NULL ? "is a filter that depends on the user" : NULL;
    }
    return g->rerun != NULL ? g->rerun->unshared_reason : NULL;
}

/* Sends the differences of the latest run to a subscriber. If its output queue fills up, the subscription falls
 * behind. */
static void send_changes(struct kl_live__rerun *r, struct kl_live__sub *s) {
    struct kl_live__hub *h = r->group->hub;
    for (size_t i = 0; i < r->run.changes.n; i++) {
        const struct kl_slice id = kl_live__sub_id(s), event = kl_frame_json(r->run.changes.at[i].frame);
        struct kl_frame *f = NULL;
        if (!kl_live__output_is_full(s->client, kl_live__change_bytes(id, event))) {
            kl_buf_clear(&h->text);
            kl_live__encode_change(&h->text, s, event, i + 1 < r->run.changes.n);
            kl_live__output_count_work(s->client, h->text.len);
            f = kl_live__frame_of(&h->text);
        }
        if (f == NULL) {
            kl_live__sub_set_state(s, KL_LIVE__BEHIND);
            kl_count(&h->to_catch_up, 1);
            return;
        }
        kl_live__sub_send(s, f);
    }
    s->cursor = r->run.seq;
    if (s->client->syncs != NULL) {
        kl_live__hub_wake(h, s->client);
    }
}

/* Delivers a completed run. LIVE subscribers receive the differences, and new or lagging subscribers receive the whole
 * result. */
static void notify_subscribers(struct kl_live__rerun *r) {
    struct kl_live__group *g = r->group;
    r->sent_began_ns = r->run.began_ns;
    for (uint32_t i = 0; i < g->n_subs; i++) {
        struct kl_live__sub *s = kl_live__group_sub(g, i);
        kl_count(&s->run_us, (uint64_t)r->run.run_us / g->n_subs);
        s->runs++;
        s->complete_runs += r->run.was_complete;
        if (s->flags & KL_LIVE__SUB_NEXT_RUN) {
            s->flags &= (uint8_t)~KL_LIVE__SUB_NEXT_RUN;
            r->dirty = true;
        } else if (s->state == KL_LIVE__JOINING) {
            send_result(r, s);
        } else if (s->state == KL_LIVE__LIVE && r->run.renewed) {
            kl_live__sub_set_state(s, KL_LIVE__BEHIND);
        } else if (s->state == KL_LIVE__LIVE) {
            send_changes(r, s);
        }
    }
    for (uint32_t i = 0; i < g->n_subs; i++) {
        struct kl_live__sub *s = kl_live__group_sub(g, i);
        if (s->state == KL_LIVE__BEHIND) {
            kl_live__rerun_catch_up(s);
        }
    }
}

static void end_subscribers(struct kl_live__rerun *r, const char *code, const struct kl_err *err) {
    struct kl_live__group *g = r->group;
    while (g->n_subs > 0) {
        kl_live__sub_fail_as(kl_live__group_sub(g, g->n_subs - 1), code, err);
    }
}

/* Binds the query again after the catalog has changed, and marks it for another run. If it now reads other partitions,
 * its subscribers move to another group. If binding fails, they end with an error. */
static void rebind_query(struct kl_live__rerun *r) {
    struct kl_live__group *g = r->group;
    struct kl_live__query *q;
    struct kl_err err;
    kl_err_clear(&err);
    const struct kl_session session = kl_live__query_session(g->query);
    kl_auto_cat *cat = kl_catalog_acquire(kl_engine_catalog(g->hub->live->engine));
    enum kl_rc rc = kl_live__query_bind_again(g->hub, g->query, &session, &q, &err);
    if (kl__awaits_reopening(g->hub->live->engine, cat, rc)) {
        r->dirty = true;
        r->ran_ms = kl_clock_mono_ms() + KL__CLOSED_POLL_MS;
        return;
    }
    if (g->query->has_viewers && (rc != KL_OK || !q->has_viewers)) {
        kl_live__query_free(rc == KL_OK ? q : NULL);
        r->closed = true;
        separate_viewers(r, true);
        return;
    }
    if (rc != KL_OK) {
        kl_err_prefix(&err, "a table was altered or dropped");
        const char *code = "SCHEMA_CHANGED";
        if (rc == KL_E_PERMISSION_DENIED) {
            code = "UNAUTHORIZED";
        } else if (rc == KL_E_NOT_FOUND) {
            code = "NOT_FOUND";
        }
        err.rc = rc;
        end_subscribers(r, code, &err);
        return;
    }
    /* The subscribers must move to other groups if the query is no longer a re-run query or reads other partitions.
     * They must also move if its dependence on the session has changed, because their sessions may differ. */
    if (!kl_live__query_is_rerun(q) || kl_live__query_uses_session(q) != kl_live__query_uses_session(g->query) ||
        !kl_live__watches_same_partitions(&r->run.watches, g->hub->live, q)) {
        kl_live__query_free(q);
        r->closed = true;
        while (g->n_subs > 0) {
            r->altered(kl_live__group_sub(g, g->n_subs - 1), r->run.seq);
        }
        return;
    }
    kl_live__query_free(r->rebound);
    r->rebound = q;
    r->dirty = true;
    /* Allow an immediate re-run: the stale plan was not executed, so the minimum interval between runs does not
     * apply. */
    r->ran_ms = 0;
}

/* ---- scheduling ---- */

/* A run keeps the hold on its subscription group that it acquired when it was queued. */
static bool start_run(struct kl_live__turn *t) {
    struct kl_live__rerun *r = KL_CONTAINER_OF(t, struct kl_live__rerun, turn);
    if (r->group->n_subs == 0) {
        set_run_state(r, IDLE);
        kl_live__group_unhold(r->group);
        return false;
    }
    set_run_state(r, RUNNING);
    r->dirty = false;
    remove_former_viewers(r);
    r->run.query = query_of(r);
    /* A maintained result has had ample space, and its updates must be cheap. */
    r->run.max_bytes = r->run.maintained == NULL ? kl_live__memory_result_limit(r->group) : SIZE_MAX;
    r->ran_ms = kl_clock_mono_ms();
    r->repaid_ms = KL_MAX(r->repaid_ms, r->ran_ms) + r->group->hub->live->options.reevaluate_min_interval_ms;
    return true;
}

static size_t rows_bytes(const struct kl_live__refresh *f) {
    return kl_live__result_bytes(f->result) + kl_maintained_bytes(f->maintained) + f->changes.bytes;
}

static size_t run_query(struct kl_live__turn *t) {
    struct kl_live__refresh *f = &KL_CONTAINER_OF(t, struct kl_live__rerun, turn)->run;
    size_t before = rows_bytes(f);
    (void)kl_fault("live.run");
    kl_live__refresh(f);
    (void)kl_fault("live.result");
    size_t after = rows_bytes(f);
    return after - KL_MIN(after, before);
}

static void schedule_resume(struct kl_live__hub *h);

/* Tries to maintain the results that have lacked the memory for it. */
static void run_resume(struct kl_task *t) {
    struct kl_live__hub *h = KL_CONTAINER_OF(t, struct kl_live__hub, resume.task);
    kl_live__hub_begin(h);
    h->is_resuming = false;
    for (struct kl_live__map_link *at = NULL; (at = kl_live__map_next(&h->reruns, at)) != NULL;) {
        struct kl_live__rerun *r = KL_CONTAINER_OF(at, struct kl_live__group, link)->rerun;
        /* A running query can be skipped, because the end of its run sets the timer again. */
        if (r->wanted_bytes == 0 || r->state == RUNNING || r->group->n_subs == 0) {
            continue;
        }
        resume_maintenance(r);
        if (r->wanted_bytes > 0) {
            schedule_resume(h);
        }
    }
    kl_live__hub_end(h);
}

static void schedule_resume(struct kl_live__hub *h) {
    if (!h->is_resuming) {
        h->is_resuming = true;
        h->resume.task.run = run_resume;
        kl_loop_post_later(h->loop, &h->resume, RESUME_MS);
    }
}

static void run_clock(struct kl_task *t) {
    struct kl_live__rerun *r = KL_CONTAINER_OF(t, struct kl_live__rerun, clock.task);
    r->ticking = false;
    if (r->state == IDLE && !(query_of(r)->plan->uses & KL_USES_CLOCK) && kl_clock_wall_us() < r->run.links_due_us) {
        set_clock(r);
    } else {
        r->dirty = true;
        schedule_run(r);
    }
    kl_live__group_unhold(r->group);
}

/* Sets the timer that runs a time-dependent query again, replacing any pending one. */
static void set_clock(struct kl_live__rerun *r) {
    const struct kl_plan *p = query_of(r)->plan;
    int64_t delay_ms = INT64_MAX;
    if (p->uses & KL_USES_CLOCK && !(p->is_window && r->run.until_change_us == INT64_MAX)) {
        delay_ms = p->is_window ? r->run.until_change_us / 1000 + 1 : CLOCK_MS;
    }
    if (r->run.links_due_us != INT64_MAX) {
        int64_t left_us = KL_MAX(r->run.links_due_us - kl_clock_wall_us(), (int64_t)0);
        delay_ms = KL_MIN(delay_ms, left_us / 1000 + 1);
    }
    if (delay_ms == INT64_MAX || r->group->n_subs == 0) {
        return;
    }

    if (r->ticking) {
        kl_loop_cancel(r->group->hub->loop, &r->clock);
    } else {
        kl_live__group_hold(r->group);
    }
    r->ticking = true;
    r->clock.task.run = run_clock;
    kl_loop_post_later(r->group->hub->loop, &r->clock, KL_MIN(delay_ms, (int64_t)CLOCK_MAX_MS));
}

static void on_watch_reply(struct kl_task *t) {
    struct kl_live__watch *w = KL_CONTAINER_OF(t, struct kl_live__watch, reply);
    struct kl_live__group *g = w->group;
    g->rerun->n_pending--;
    g->rerun->dirty |= w->missed;
    g->rerun->run.has_late_watch |= w->missed;
    for (uint32_t i = 0; i < g->n_subs; i++) {
        struct kl_live_client *c = kl_live__group_sub(g, i)->client;
        if (c->syncs != NULL) {
            kl_live__hub_wake(g->hub, c);
        }
    }
    schedule_run(g->rerun);
    kl_live__group_unhold(g);
}

static void post_watches(struct kl_live__rerun *r) {
    r->n_pending += kl_live__watches_post(&r->run.watches, on_watch_reply);
}

/* Handles a run that has produced no result: prepares another attempt if possible, and otherwise reports the error. */
static void handle_failed_run(struct kl_live__rerun *r) {
    if (r->run.admits_only && r->run.rc == KL_E_END) {
        start_sharing(r);
    } else if (r->run.rc == KL_E_STALE_PLAN) {
        rebind_query(r);
    } else if (r->group->query->has_viewers) {
        separate_viewers(r, true);
    } else if (r->run.rc == KL_E_WRONG_GROUP) {
        for (uint32_t i = r->group->n_subs; i > 0; i--) {
            r->dirty |= kl_live__sub_await_shard(kl_live__group_sub(r->group, i - 1));
        }
    } else {
        kl_log_if_internal("live", "rerun", r->run.rc, &r->run.err);
        r->run.err.rc = r->run.rc;
        end_subscribers(r, kl_live__error_code(r->run.rc), &r->run.err);
    }
}

/* Returns true if the run that has just ended was cheap, and the next one can be expected to read only the changes. The
 * first run is always complete, so only its duration counts. A fault point makes tests independent of that duration. */
static bool predicts_cheap_update(const struct kl_live__rerun *r) {
    bool is_first = r->sent_began_ns == 0;
    if (r->run.maintained == NULL || (r->run.was_complete && !is_first)) {
        return false;
    }
    int64_t run_us = kl_fault("live.instant_run") ? 0 : r->run.run_us;
    return run_us + (int64_t)r->group->n_subs * DELIVERY_US < CHEAP_US;
}

/* Handles the end of a run on the event loop, and schedules further runs. */
static void finish_run(struct kl_live__turn *t) {
    struct kl_live__rerun *r = KL_CONTAINER_OF(t, struct kl_live__rerun, turn);
    struct kl_live__hub *h = r->group->hub;
    kl_count(&h->runs, 1);
    set_run_state(r, IDLE);
    r->is_cheap = false;
    if (r->run.rc == KL_OK) {
        separate_viewers(r, false);
        charge_result(r); /* may discard the maintained state */
        r->is_cheap = predicts_cheap_update(r);
        publish_method(r);
        post_watches(r);
        notify_subscribers(r);
        replace_queries(r, r->run.result); /* only now do the subscribers have this result */
        set_clock(r);
    } else {
        replace_queries(r, NULL); /* first, because an error of the old parameters must not end the subscription */
        handle_failed_run(r);
    }
    if (r->wanted_bytes > 0) {
        schedule_resume(h);
    }
    kl_live__frames_clear(&r->run.changes);
    kl_live__result_free(r->run.previous);
    r->run.previous = NULL;
    schedule_run(r);
    kl_live__group_unhold(r->group);
}

static void run_timer(struct kl_task *t) {
    struct kl_live__rerun *r = KL_CONTAINER_OF(t, struct kl_live__rerun, timer.task);
    set_run_state(r, IDLE);
    schedule_run(r);
    kl_live__group_unhold(r->group);
}

/* Returns the user in whose queue the query runs. If several users share the query, chooses the one with the fewest
 * runs, so that no subscriber can delay it for the others. */
static struct kl_slice choose_user(const struct kl_live__group *g) {
    struct kl_slice best = g->query->has_viewers ? KL_SLICE_NONE : kl_live__query_user(g->query);
    size_t fewest = best.len > 0 ? 0 : SIZE_MAX;
    for (uint32_t i = 0; fewest > 0 && i < g->n_subs; i++) {
        struct kl_slice user = kl_live__client_user(kl_live__group_sub(g, i)->client);
        size_t n = kl_live__turns_count(g->hub, user);
        if (n < fewest) {
            fewest = n;
            best = user;
        }
    }
    return best;
}

static bool may_run_early(const struct kl_live__rerun *r, int64_t now_ms) {
    const struct kl_live__hub *h = r->group->hub;
    return r->is_cheap && !kl_live__turns_have_backlog(h) &&
           r->repaid_ms - now_ms <= EARLY_RUNS_MAX * h->live->options.reevaluate_min_interval_ms;
}

/* Queues a run if the result is out of date and no run or watch request is pending. Sets a timer instead if the minimum
 * interval applies and has not elapsed. */
static void schedule_run(struct kl_live__rerun *r) {
    struct kl_live__hub *h = r->group->hub;
    int64_t now = kl_clock_mono_ms(), due = r->ran_ms > 0 ? r->ran_ms + h->live->options.reevaluate_min_interval_ms : 0;
    if (!r->dirty || r->state != IDLE || r->n_pending > 0 || r->group->n_subs == 0) {
        return;
    }
    if (due > now && !may_run_early(r, now)) {
        kl_live__group_hold(r->group);
        set_run_state(r, DELAYED);
        r->timer.task.run = run_timer;
        kl_loop_post_later(h->loop, &r->timer, due - now);
    } else {
        kl_live__group_hold(r->group);
        set_run_state(r, QUEUED);
        kl_live__turn_wait(h, &r->turn, choose_user(r->group));
    }
}

void kl_live__rerun_invalidate(struct kl_live__group *g) {
    g->rerun->dirty = true;
    schedule_run(g->rerun);
}

int64_t kl_live__rerun_began_ns(const struct kl_live__group *g) { return g->rerun->sent_began_ns; }

bool kl_live__rerun_is_current(const struct kl_live__group *g) {
    return !g->rerun->dirty && g->rerun->state == IDLE && g->rerun->n_pending == 0;
}

/* ---- lifecycle ---- */

void kl_live__rerun_abandon(struct kl_live__group *g) {
    struct kl_live__rerun *r = g->rerun;
    r->closed = true;
    if (r->ticking) {
        r->ticking = false;
        kl_loop_cancel(g->hub->loop, &r->clock);
        kl_live__group_unhold(g);
    }

    /* A queued run can hold the group for long. During a run, the query pool owns the result, and its end frees it. */
    if (r->state != RUNNING) {
        kl_maintained_free(r->run.maintained);
        r->run.maintained = NULL;
        kl_live__result_free(r->run.result);
        r->run.result = kl_live__result_new(g->hub->live->options.max_result_bytes);
    }
}

static void free_rerun(struct kl_live__group *g) {
    struct kl_live__rerun *r = g->rerun;
    kl_live__map_remove(&g->hub->reruns, &g->link);
    kl_count(&g->hub->n_over_budget, (uint64_t) - (r->fallback_reason == over_budget));
    remove_former_viewers(r);
    kl_live__refresh_deinit(&r->run);
    kl_live__query_free(r->rebound);
    free(r->unshared_reason);
    free(r);
    g->rerun = NULL;
    kl_live__group_free(g);
}

/* Handles the release of the last reference to the subscription group: unregisters the query from the writer threads,
 * and frees the group once they have replied. */
static void stop_watching(struct kl_live__group *g) {
    g->rerun->closed = true;
    g->on_unused = free_rerun;
    if (g->rerun->run.watches.n > 0) {
        kl_live__watches_end(&g->rerun->run.watches);
        post_watches(g->rerun);
    } else {
        free_rerun(g);
    }
}

void kl_live__reruns_free(struct kl_live__hub *h) {
    for (struct kl_live__map_link *at; (at = kl_live__map_next(&h->reruns, NULL)) != NULL;) {
        free_rerun(KL_CONTAINER_OF(at, struct kl_live__group, link));
    }
    kl_live__turns_free(h);
}

static struct kl_live__group *find_equal(struct kl_live__hub *h, const struct kl_live__query *q) {
    for (struct kl_live__map_link *at = kl_live__map_first(&h->reruns, kl_live__query_hash(q)); at != NULL;
         at = at->next) {
        struct kl_live__group *g = KL_CONTAINER_OF(at, struct kl_live__group, link);
        if (!g->rerun->closed && !g->rerun->run.admits_only && kl_live__query_equal(g->query, q)) {
            return g;
        }
    }
    return NULL;
}

/* Creates the state of a new group, and starts to watch its partitions. */
static void begin_rerun(struct kl_live__group *g) {
    struct kl_live__hub *h = g->hub;
    struct kl_live__rerun *r = kl_xcalloc(1, sizeof(*r));
    if (!g->query->has_viewers && g->query->user_len > 0) {
        char *obstacle = kl_live__query_sharing_obstacle(g->query);
        r->unshared_reason = obstacle != NULL ? obstacle : kl_xprintf("is excluded from the shared result");
    }
    pthread_mutex_lock(&h->lock);
    g->rerun = r;
    pthread_mutex_unlock(&h->lock);
    r->run.live = h->live;
    r->group = g;
    r->turn = (struct kl_live__turn){.start = start_run, .run = run_query, .finish = finish_run};
    r->run.result = kl_live__result_new(h->live->options.max_result_bytes);
    g->on_unused = stop_watching;
    g->link.hash = kl_live__query_hash(g->query);
    kl_live__map_add(&h->reruns, &g->link);
    kl_live__watches_begin(&r->run.watches, g);
    post_watches(r);
}

/* Makes a subscription a member of s->group, and schedules its first result. Takes ownership of `own`, which is the
 * query with the subscriber's session if the group has viewers, and otherwise NULL. */
static void enter_group(struct kl_live__sub *s, struct kl_live__query *own) {
    struct kl_live__group *g = s->group;
    if (own != NULL) {
        s->viewer = kl_xmalloc(sizeof(*s->viewer));
        *s->viewer = (struct kl_live__viewer){.next = g->rerun->viewers, .query = own, .is_subscribed = true};
        g->rerun->viewers = s->viewer;
    }
    kl_live__group_enter(g, s);
    s->flags |= g->rerun->state == RUNNING ? KL_LIVE__SUB_NEXT_RUN : 0;
    g->rerun->dirty = true;

    /* Opening a busy room must not wait for the minimum interval, which another user's run has started. */
    if (own != NULL) {
        g->rerun->ran_ms = 0;
    }
    if (own != NULL && g->rerun->state == DELAYED) {
        kl_loop_cancel(g->hub->loop, &g->rerun->timer);
        run_timer(&g->rerun->timer.task);
    }
    schedule_run(g->rerun);
}

/* Moves the subscriber that a run with admits_only has admitted to an equal group, or opens its group to others. The
 * next run tests it again, at the snapshot of the rows that it receives. */
static void start_sharing(struct kl_live__rerun *r) {
    if (r->group->n_subs == 0) {
        return;
    }
    struct kl_live__group *shared = find_equal(r->group->hub, r->group->query);
    if (shared == NULL) {
        r->run.admits_only = false;
        r->dirty = true;
        r->ran_ms = 0;
        return;
    }

    KL_ASSERT(r->group->n_subs == 1);
    struct kl_live__sub *s = kl_live__group_sub(r->group, 0);
    struct kl_live__query *own = kl_live__query_copy(s->viewer->query);
    kl_live__group_leave(r->group, s);
    kl_live__sub_set_group(s, shared);
    enter_group(s, own);
}

void kl_live__rerun_join(struct kl_live__sub *s, void (*altered)(struct kl_live__sub *s, int64_t seq)) {
    const struct kl_live__query *q = s->group->query;
    struct kl_live__query *own = q->has_viewers ? kl_live__query_copy(q) : NULL;
    struct kl_live__group *equal = q->has_viewers ? NULL : find_equal(s->client->hub, q);
    if (equal != NULL) {
        kl_live__sub_set_group(s, equal);
    } else {
        begin_rerun(s->group);
        s->group->rerun->run.admits_only = q->has_viewers;
        kl_live__memory_charge_pending(s, retained_bytes(s->group->rerun));
    }
    s->group->rerun->altered = altered;
    enter_group(s, own);
}
