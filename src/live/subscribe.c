/* Handles subscribe and unsubscribe requests, including the checks before a subscription starts. Everything here runs
 * on the client's event loop. */
#include "base/fault.h"
#include "live/memory.h"
#include "live/rerun.h"
#include "request/groups/home.h"
#include "request/user_statements.h"
#include "storage/writer/closed_tables.h"

#include <stdio.h>
#include <stdlib.h>

/* Returns the maximum error that rounding may have caused in a `from` cursor that the client sent as a JSON number,
 * which JavaScript stores as a double. A rounded value is either exactly representable as a double or ends in the
 * decimal digit 0, so the result is 0 for any other value. */
static int64_t rounding_error(int64_t n) {
    bool is_exact_double = n > 0 && n >> __builtin_ctzll((uint64_t)n) < (int64_t)1 << 53;
    return n < (int64_t)1 << 53 || !(is_exact_double || n % 10 == 0) ? 0 : (n >> 52) + 1;
}

/* Creates a subscription for a request. Options in the message take precedence over the OPTIONS (...) clause in the
 * SQL. */
static struct kl_live__sub *create_sub(struct kl_live_client *c, const struct kl_live_subscribe *req,
    const struct kl_live_subscribe *in_text, struct kl_slice as) {
    struct kl_live__sub *s = kl_xcalloc(1, sizeof(*s) + req->id.len + as.len);
    struct kl_live__sub_options o = {
        .from = req->from >= 0 ? req->from : in_text->from,
        .last_rows = req->last_rows >= 0 ? req->last_rows : in_text->last_rows,
        .batch_size = req->batch_size >= 0 ? req->batch_size : in_text->batch_size,
    };
    if (req->from >= 0 ? req->from_number : in_text->from_number) {
        o.from_error = rounding_error(o.from);
    }
    bool has_options = o.from >= 0 || o.last_rows >= 0 || o.batch_size >= 0;

    s->client = c;
    s->created_cs = kl_live__now_cs(c->hub->live);
    s->updated_cs = s->created_cs;
    s->snapshot = req->snapshot || has_options;
    s->has_older_form = req->has_older_form;
    s->id_len = (uint16_t)req->id.len;
    memcpy(s->id, req->id.ptr, req->id.len);
    s->as_len = (uint16_t)as.len;
    if (as.len > 0) {
        memcpy(s->id + req->id.len, as.ptr, as.len);
    }
    s->lane = (uint8_t)(kl_slice_hash(as.len > 0 ? as : kl_live__client_payer(c)) % KL_LIVE__LANES);
    s->link.hash = (uint32_t)kl_slice_hash(req->id);
    if (has_options) {
        s->options = kl_xmalloc(sizeof(*s->options));
        *s->options = o;
    }
    return s;
}

/* ---- limits ---- */

static bool reject_request(struct kl_live_client *c, struct kl_slice id, const char *code, const char *text) {
    kl_live_client_error(c, id, code, kl_slice_str(text));
    return false;
}

static size_t query_bytes(const struct kl_live_subscribe *req) {
    size_t n = req->sql.len;
    for (size_t i = 0; i < req->params.n; i++) {
        const struct kl_val *v = &req->params.vals[i];
        n += !v->null && kl_type_is_varlen(v->type) ? v->len : sizeof(*v);
    }
    return n;
}

/* Validates a request before its query is bound. Returns false after sending an error to the client. */
static bool check_request(struct kl_live_client *c, const struct kl_live_subscribe *req) {
    const char *code = "INVALID_SUBSCRIPTION_ID";
    uint32_t limit = c->hub->live->options.max_per_connection;
    if (kl_slice_trim(req->id).len == 0) {
        return reject_request(c, KL_S("invalid_subscription"), code, "subscription id must not be blank");
    }
    if (req->id.len > KL_LIVE__SUB_ID_MAX) {
        return reject_request(c, KL_S("invalid_subscription"), code, "subscription id is longer than 256 bytes");
    }
    if (query_bytes(req) > KL_LIVE__QUERY_MAX) {
        return reject_request(
            c, req->id, "INVALID_SQL", "subscription query and its parameters are longer than 65536 bytes");
    }

    /* A client at its limit can still replace a subscription. */
    if (limit > 0 && c->subs.n >= limit && kl_live__sub_find(c, req->id) == NULL) {
        return reject_request(c, req->id, "SUBSCRIPTION_LIMIT_EXCEEDED", "too many subscriptions on this connection");
    }
    return true;
}

/* Validates the options against the bound query, and counts the subscription against its user's limit. Returns false
 * after sending an error to the client. */
static bool check_options(struct kl_live__sub *s, const struct kl_live__query *q, const struct kl_live_subscribe *req) {
    char text[160];
    const struct kl_live__sub_options *o = s->options;
    bool last_rows = o != NULL && o->from < 0 && o->last_rows >= 0;
    if (req->batch_size == 0) {
        return reject_request(s->client, kl_live__sub_id(s), "UNSUPPORTED", "batch_size must be at least 1");
    }
    if (last_rows && o->last_rows > kl_live__sub_batch_size(s)) {
        snprintf(text, sizeof(text), "last_rows (%lld) must not be greater than batch_size (%lld)",
            (long long)o->last_rows, (long long)kl_live__sub_batch_size(s));
        return reject_request(s->client, kl_live__sub_id(s), "UNSUPPORTED", text);
    }
    if (last_rows && req->deltas) {
        return reject_request(s->client, kl_live__sub_id(s), "UNSUPPORTED",
            "deltas cannot be combined with last_rows; use ORDER BY ... DESC LIMIT n instead");
    }
    if (last_rows && kl_live__query_is_rerun(q) && !q->plan->layout.has_row_seq) {
        return reject_request(s->client, kl_live__sub_id(s), "UNSUPPORTED",
            "last_rows requires a query on one table without LIMIT; use ORDER BY ... DESC LIMIT n instead");
    }

    /* This check is last, because it counts the subscription, and the caller frees a rejected one without undoing
     * that. */
    if (!kl_live__sub_count(s)) {
        return reject_request(
            s->client, kl_live__sub_id(s), "SUBSCRIPTION_LIMIT_EXCEEDED", "too many subscriptions for this user");
    }
    return true;
}

/* ---- starting a subscription ---- */

/* Reports a failure of bind_sub to the client and to the engine's request log. */
static void report_failure(struct kl_live_client *c, const struct kl_live_subscribe *req, const struct kl_err *err) {
    kl_log_if_internal("live", "subscribe", err->rc, err);
    kl_live_client_failure(c, req->id, kl_live__error_code(err->rc), err);
    const struct kl_request_end end = {.user = kl_live__client_user(c),
        .address = req->client_ip,
        .path = KL_S("/v1/ws"),
        .sql = req->sql,
        .code = kl_slice_str(kl_live__error_code(err->rc)),
        .error = kl_slice_str(err->msg),
        .status = kl_rc_http_status(err->rc),
        .ended_ns = kl_clock_mono_ns()};
    kl_engine_request_ended(c->hub->live->engine, &end);
}

/* Binds the request's query and creates its subscription. The caller owns both. */
static enum kl_rc bind_sub(struct kl_live_client *c, const struct kl_live_subscribe *req, struct kl_live__sub **ret,
    struct kl_live__query **ret_query, struct kl_err *err) {
    struct kl_engine *e = c->hub->live->engine;
    if (!req->is_server_sql && !c->by_backend_agent) {
        struct kl_session caller = kl_live__client_session(c);
        caller.ns = req->ns.len > 0 ? req->ns : caller.ns;
        KL_TRY(kl_user_statements_check_text(e, &caller, req->sql, err));
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, 2 * KL_LIVE__QUERY_MAX);
    struct kl_session session;
    struct kl_slice as, sql;
    KL_TRY(kl_live__act_as(c, req, &arena, &session, &as, &sql, err));
    session.time = req->time;
    session.has_set_role = req->has_set_role;
    session.lacks_user = req->lacks_user;

    struct kl_live__query *q;
    struct kl_live_subscribe in_text;
    KL_TRY(kl_live__query_bind(kl_live__hub_planner(c->hub), &session, sql, &req->params, &q, &in_text, err));
    enum kl_rc rc = kl__may_lack_shards(e) ? kl_engine_check_subscription(e, q->plan, session.user, err) : KL_OK;
    if (rc != KL_OK) {
        kl_live__query_free(q);
        return rc;
    }

    *ret = create_sub(c, req, &in_text, as);
    *ret_query = q;
    q->sends_deltas = req->deltas;
    if (as.len > 0) {
        kl_engine_audit_act_as(e, &session, KL_PLAN_SUBSCRIBE, &arena);
    }
    return KL_OK;
}

static void add_to_client(struct kl_live__sub *s) {
    struct kl_live *l = s->client->hub->live;

    /* Only this loop modifies the map, but other threads read it for system.live. */
    pthread_mutex_lock(&s->client->hub->lock);
    kl_live__map_add(&s->client->subs, &s->link);
    pthread_mutex_unlock(&s->client->hub->lock);
    kl_live__acting_add(s);

    uint64_t now = atomic_fetch_add(&l->n_subs, 1) + 1, peak = l->n_subs_peak;
    while (now > peak && !atomic_compare_exchange_weak(&l->n_subs_peak, &peak, now)) {
    }
}

/* Returns true if the running subscription `old` can continue with the query `q` of the new subscription `s`. */
static bool can_keep_rows(
    const struct kl_live__sub *old, const struct kl_live__sub *s, const struct kl_live__query *q) {
    return old != NULL && old->state == KL_LIVE__LIVE && old->member != NULL && kl_live__query_is_rerun(q) &&
           old->has_older_form == s->has_older_form && kl_slice_eq(kl_live__sub_as(old), kl_live__sub_as(s)) &&
           kl_slice_eq(old->group->query->plan->text, q->plan->text);
}

uint32_t kl_live_max_per_user(const struct kl_live *l) { return l->options.max_per_user; }

uint32_t kl_live_max_per_connection(const struct kl_live *l) { return l->options.max_per_connection; }

bool kl_live_must_wait(struct kl_live_client *c, struct kl_slice sql, int64_t since_ms) {
    const struct kl_exec_part part = {.sql = sql};
    const struct kl_exec x = {.session = kl_live__client_session(c), .parts = &part, .n_parts = 1};
    return kl_fault("live.bind") ||
           (!c->by_backend_agent && kl_user_statements_must_wait(c->hub->live->engine, &x, since_ms));
}

void kl_live_subscribe(struct kl_live_client *c, const struct kl_live_subscribe *req) { kl_live_observe(c, req, NULL); }

void kl_live_observe(struct kl_live_client *c, const struct kl_live_subscribe *req, struct kl_live_observer *o) {
    atomic_store_explicit(&c->active_cs, kl_live__now_cs(c->hub->live), memory_order_relaxed);
    if (!check_request(c, req)) {
        return;
    }

    struct kl_live__sub *s = NULL;
    struct kl_live__query *q;
    struct kl_err err;
    kl_err_clear(&err);
    kl_auto_cat *cat = kl_catalog_acquire(kl_engine_catalog(c->hub->live->engine));
    enum kl_rc rc = bind_sub(c, req, &s, &q, &err);
    if (rc == KL_OK && o != NULL && (rc = kl_live__observer_bind(o, s, &q, &err)) != KL_OK) {
        kl_live__query_free(q);
        kl_live__sub_free(s);
    }
    struct kl_live__sub *old = kl_live__sub_find(c, req->id);
    if (rc == KL_OK && req->keeps_rows && can_keep_rows(old, s, q) &&
        kl_live__memory_admit_query(old, q, NULL) == KL_OK) {
        kl_live__sub_free(s);
        kl_live__rerun_replace(old, q);
        return;
    }

    kl_live_unsubscribe(c, req->id);
    if (rc != KL_OK && kl__awaits_reopening(c->hub->live->engine, cat, rc)) {
        /* The request may succeed once a restore has reopened its tables. */
        kl_live_client_retryable_error(c, req->id, kl_live__error_code(KL_E_PERMISSION_DENIED), kl_slice_str(err.msg));
        return;
    }
    if (rc != KL_OK) {
        err.rc = rc;
        report_failure(c, req, &err);
        return;
    }
    if (!check_options(s, q, req)) {
        kl_live__query_free(q);
        kl_live__sub_free(s);
        return;
    }

    /* The subscription starts with a group of its own, which owns the query. When it joins, it may be moved to an equal
     * group. From here on, a failure must end the subscription instead of freeing it. */
    kl_live__sub_set_group(s, kl_live__group_new(s, q));
    add_to_client(s);
    kl_err_clear(&err);
    if (kl_live__memory_admit_query(s, q, &err) != KL_OK) {
        kl_live__sub_fail(s, &err);
        return;
    }
    if (!kl_live__sub_check_isolation(s, req)) {
        return;
    }

    if (req->keeps_rows && kl_live__query_is_rerun(q)) {
        s->flags |= KL_LIVE__SUB_STARTED; /* makes the first result a resync */
    }
    if (req->flushes) {
        kl_live__sub_watch_flushes(s);
    }
    kl_live__sub_continue(s);
}

void kl_live_unsubscribe(struct kl_live_client *c, struct kl_slice id) {
    struct kl_live__sub *s = kl_live__sub_find(c, id);
    if (s != NULL) {
        kl_live__sub_end(s, NULL, KL_SLICE_NONE);
    }
}
