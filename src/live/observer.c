/* Implements observer.h. Everything here runs on the event loop, except for run_tests and its helpers.
 *
 * The writer thread normally tests the policies. It cannot do so while the policy sets are being read, or if a policy
 * would make the query a re-run query. It then sends an *undecided* event, which includes the row and a snapshot. The
 * query pool tests such events, and all later ones wait for them, so that the order is preserved. */
#include "live/load.h"
#include "live/registry.h"
#include "os/pool_limits.h"

#define WAITING_BYTES_MAX ((size_t)4 << 20)
#define ARENA_BYTES ((size_t)256 << 20)

/* Events in commit order, with references to their frames and rows, but not to their groups. */
struct events {
    struct kl_live__event *at;
    size_t n, cap, bytes;
};

struct kl_live_observer {
    unsigned operations;
    kl_live_observer_fn *receive; /* NULL after kl_live_observer_free */
    void *ctx;
    struct kl_live__sub *source; /* the subscription whose events are accepted, or NULL; counted in its `tasks` */
    struct events waiting;
    struct kl_live__turn turn;
    bool has_turn; /* `turn` is queued or running */

    /* The following fields belong to the query pool during a turn. */
    struct events tested;                     /* the turn clears the `text` of each hidden event */
    struct kl_live__query *filter, *policies; /* owned copies of the source's queries */
    enum kl_rc rc;
};

static void clear_events(struct events *list) {
    for (size_t i = 0; i < list->n; i++) {
        kl_live__event_release(&list->at[i]);
    }
    free(list->at);
    *list = (struct events){0};
}

static bool is_active(const struct kl_live_observer *o) {
    return o->source != NULL && o->source->state != KL_LIVE__ENDED;
}

static void report(struct kl_live_observer *o, const struct kl_frame *text) {
    kl_live__sub_count_change(o->source);
    o->receive(o->ctx, kl_frame_json(text));
}

/* ---- binding ---- */

/* Returns the plan that has the policy filter of a query on one table. */
static const struct kl_plan *policy_plan(const struct kl_live__query *q) {
    return kl_live__query_is_rerun(q) ? q->plan->query : q->plan;
}

enum kl_rc kl_live__observer_bind(
    struct kl_live_observer *o, struct kl_live__sub *s, struct kl_live__query **query, struct kl_err *err) {
    struct kl_live__hub *h = s->client->hub;
    const struct kl_session session = kl_live__client_session(s->client);
    if (kl_live__query_is_rerun(*query)) {
        const struct kl_session exempt = kl_live__session_of(session.user, KL_ROLE_DBA, true, false, KL_SLICE_NONE);
        struct kl_live__query *filter;
        KL_TRY(kl_live__query_bind_again(h, *query, &exempt, &filter, err));
        kl_live__query_free(*query);
        *query = filter;
        filter->omits_policies = true;
    }
    if (kl_live__query_is_rerun(*query)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "this filter is not supported for changes");
    }
    (*query)->operations = (uint8_t)o->operations;
    s->observer = o;

    /* The policies are bound again without the filter, which an old version of a row need not pass. */
    const struct kl_table *t = (*query)->plan->table;
    kl_auto_buf sql = {0};
    kl_buf_puts(&sql, "SELECT * FROM ");
    kl_name_to_sql(kl_slice_str(t->ns), &sql);
    kl_buf_putc(&sql, '.');
    kl_name_to_sql(kl_slice_str(t->name), &sql);
    KL_TRY(kl_live__query_bind(h, &session, kl_buf_view(&sql), &(struct kl_params){0}, &s->policies, NULL, err));
    if (policy_plan(s->policies)->table == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the policies of this table are not supported for changes");
    }
    return KL_OK;
}

/* ---- in the query pool ---- */

static bool has_columns_of(const struct kl_live__change *c, const struct kl_table *t) {
    return c->row.table == t->id && c->version == t->version;
}

/* Tests an undecided event at its snapshot, and leaves in e->text what the observer may receive. */
static enum kl_rc decide(
    const struct kl_live_observer *o, struct kl_live__event *e, struct kl_deadline until, struct kl_arena *arena) {
    const struct kl_plan *plan = policy_plan(o->policies);
    const struct kl_live__change *c = e->undecided;
    if (!has_columns_of(c, plan->table) || !has_columns_of(c, o->filter->plan->table)) {
        return KL_E_STALE_PLAN;
    }

    const struct kl__read_view view = {.snap = c->snap};
    struct kl_live__evaluation x;
    struct kl_policy_state state;
    kl_live__evaluation_init(&x, o->policies, NULL, arena);
    x.steps = kl_steps_with_deadline(until);
    x.ev.now_us = x.ev.statement_us = kl_clock_wall_us();
    x.ev.time = plan->time;
    kl_policy_state_init(&state, c->live->engine, plan, &x.ev);
    state.base_scan = (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .snap = c->snap, .view = &view, .until = &until};

    const struct kl_row_version *version = c->row.after.vals != NULL ? &c->row.after : &c->row.before;
    const struct kl_live__row row = {.vals = version->vals, .seq = version->seq};
    struct kl_err err = {0}; /* not reported, because it may describe a hidden row */
    bool matches = false, shows_old = true;
    x.ev.row = row.vals;
    enum kl_rc rc = kl_policy_filter_test(plan->policy_filter, &x.ev, &matches, &err);
    if (rc == KL_OK && matches) {
        rc = kl_live__query_test(o->filter, &row, arena, &matches, &err);
    }
    if (rc == KL_OK && matches && e->keyed_text != NULL) {
        x.ev.row = c->row.before.vals;
        rc = kl_policy_filter_test(plan->policy_filter, &x.ev, &shows_old, &err);
    }
    kl_policy_state_deinit(&state);

    if (!matches || !shows_old) {
        kl_frame_unref(e->text);
        e->text = NULL;
    }
    if (!shows_old) {
        e->text = e->keyed_text;
        e->keyed_text = NULL;
    }
    return rc;
}

/* Decides the events of a turn. It has a timeout, because they hold snapshots. */
static void run_tests(struct kl_live__turn *t) {
    struct kl_live_observer *o = KL_CONTAINER_OF(t, struct kl_live_observer, turn);
    struct kl_live *l = t->hub->live;
    const _Atomic bool never = false; /* the tests cannot be canceled, but the pool can preempt them */
    const struct kl_deadline until = {
        .cancelled = &never, .deadline_ns = kl_clock_mono_ns() + l->options.max_snapshot_ms * 1000000};
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    kl_pool_allow_preemption(&never);

    o->rc = kl_live__plan_is_stale(l, policy_plan(o->policies)) ? KL_E_STALE_PLAN : KL_OK;
    for (size_t i = 0; o->rc == KL_OK && i < o->tested.n; i++) {
        if (o->tested.at[i].undecided != NULL) {
            o->rc = kl_clock_mono_ns() < until.deadline_ns ? decide(o, &o->tested.at[i], until, &arena) : KL_E_TIMEOUT;
            kl_arena_reset(&arena);
        }
    }
}

/* ---- turns ---- */

/* Requests a turn if events are waiting, or completes kl_live_observer_free. The observer must have no turn. */
static void advance(struct kl_live_observer *o) {
    o->has_turn = is_active(o) && o->waiting.n > 0;
    if (o->has_turn) {
        kl_live__turn_wait(o->source->client->hub, &o->turn, kl_live__client_payer(o->source->client));
    } else if (o->receive == NULL) {
        free(o);
    }
}

static bool start_tests(struct kl_live__turn *t) {
    struct kl_live_observer *o = KL_CONTAINER_OF(t, struct kl_live_observer, turn);
    if (!is_active(o)) {
        advance(o);
        return false;
    }
    o->tested = o->waiting;
    o->waiting = (struct events){0};
    o->filter = kl_live__query_copy(o->source->group->query);
    o->policies = kl_live__query_copy(o->source->policies);
    return true;
}

/* Reports the visible events of a turn, or ends the subscription if a test has failed. */
static void finish_tests(struct kl_live__turn *t) {
    struct kl_live_observer *o = KL_CONTAINER_OF(t, struct kl_live_observer, turn);
    if (is_active(o) && o->rc == KL_E_STALE_PLAN) {
        kl_live__sub_end(o->source, "SCHEMA_CHANGED", KL_S("the table was altered"));
    } else if (is_active(o) && o->rc != KL_OK) {
        kl_live__sub_end(o->source, kl_live__error_code(o->rc), KL_S("a policy or the filter failed on a changed row"));
    }
    for (size_t i = 0; is_active(o) && i < o->tested.n; i++) {
        if (o->tested.at[i].text != NULL) {
            report(o, o->tested.at[i].text);
        }
    }

    clear_events(&o->tested);
    kl_live__query_free(o->filter);
    kl_live__query_free(o->policies);
    advance(o);
}

/* ---- interface ---- */

struct kl_live_observer *kl_live_observer_new(unsigned operations, kl_live_observer_fn *receive, void *ctx) {
    struct kl_live_observer *o = kl_xmalloc(sizeof(*o));
    *o = (struct kl_live_observer){.operations = operations,
        .receive = receive,
        .ctx = ctx,
        .turn = {.start = start_tests, .run = run_tests, .finish = finish_tests}};
    return o;
}

static void drop_source(struct kl_live_observer *o) {
    if (o->source != NULL) {
        kl_live__sub_release(o->source);
        o->source = NULL;
    }
}

void kl_live_observer_free(struct kl_live_observer *o) {
    if (o == NULL) {
        return;
    }
    drop_source(o);
    clear_events(&o->waiting);
    o->receive = NULL;
    if (!o->has_turn) {
        free(o);
    }
}

void kl_live__observer_attach(struct kl_live__sub *s) {
    struct kl_live_observer *o = s->observer;
    if (is_active(o)) {
        kl_live__sub_end(o->source, NULL, KL_SLICE_NONE);
    }
    drop_source(o);
    o->source = s;
    s->tasks++;
}

void kl_live__observer_deliver(struct kl_live__sub *s, const struct kl_live__event *e) {
    struct kl_live_observer *o = s->observer;
    if (e->kind == KL_LIVE__LOST || o->waiting.bytes > WAITING_BYTES_MAX) {
        kl_live__sub_end(s, "SUBSCRIPTION_FAILED", KL_S("too many rows have changed at once"));
    } else if (o->source == s && !o->has_turn && e->undecided == NULL) {
        report(o, e->text);
    } else if (o->source == s) {
        KL_GROW(o->waiting.at, o->waiting.cap, o->waiting.n + 1);
        o->waiting.at[o->waiting.n++] = *e;
        o->waiting.bytes += sizeof(*e) + kl_frame_json(e->text).len;
        o->waiting.bytes += e->undecided != NULL ? e->undecided->bytes : 0;
        kl_live__event_retain(e);
        if (!o->has_turn) {
            advance(o);
        }
    }
}
