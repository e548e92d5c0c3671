/* Administration of live queries: system.live, KILL LIVE QUERY, and ending the subscriptions of changed users. The
 * entry points may be called on any thread.
 *
 * An event loop modifies its lists of clients and subscriptions under its hub's lock, so any thread that holds the lock
 * may read them. A listing holds the lock for a few hundred subscriptions at a time. Only the event loop ends a
 * subscription; other threads post a request. */
#include "live/member.h"
#include "sql/sql.h"

#include <stdio.h>

#define ROWS_AT_A_TIME 512

/* ---- system.live ---- */

static const char *state_name(int state) {
    if (state == KL_LIVE__LIVE) {
        return "active";
    }
    return state == KL_LIVE__BEHIND ? "catching_up" : "loading";
}

/* Writes the subscription's live_id, which has the form <user>-<connection>-<subscription>. */
static void put_live_id(struct kl_buf *b, const struct kl_live__sub *s) {
    kl_buf_slice(b, kl_live__client_user(s->client));
    kl_buf_printf(b, "-%llu-", (unsigned long long)s->client->id);
    kl_buf_slice(b, kl_live__sub_id(s));
}

static void put_options(struct kl_buf *b, const struct kl_live__sub *s) {
    const struct kl_live__sub_options *o = s->options;
    kl_buf_printf(b, "{\"batch_size\":%lld", (long long)kl_live__sub_batch_size(s));
    if (o != NULL && o->last_rows >= 0) {
        kl_buf_printf(b, ",\"last_rows\":%lld", (long long)o->last_rows);
    }
    if (o != NULL && o->from >= 0) {
        kl_buf_printf(b, ",\"from\":\"%lld\"", (long long)o->from);
    }
    kl_buf_putc(b, '}');
}

struct visitor {
    enum kl_rc (*visit)(void *ctx, const struct kl_val *vals);
    void *ctx;
    struct kl_buf id, opts, query, wrapped;
};

/* Returns the table that the query reads, or the first one if it reads several. */
static const struct kl_table *first_table(const struct kl_plan *p) {
    p = p->live != NULL ? p : p->query;
    const struct kl_table *t = kl_plan_next_table(p, &(size_t){0});
    return t != NULL ? t : p->subqueries[p->n_subqueries - 1]->table; /* it only tests the policies of channels */
}

static int64_t wall_us(const struct kl_live_client *c, uint32_t cs) { return c->hub->live->started_us + cs * 10000LL; }

/* How the result of a subscription is updated. Each string may be NULL. */
struct maintenance {
    const char *method, *fallback_reason, *unshared_reason;
    uint64_t run_us, runs, complete_runs;
};

/* Collects those fields of a subscription. The caller holds the hub's lock. */
static struct maintenance describe_maintenance(const struct kl_live__sub *s) {
    const struct kl_live__member *m = s->member;
    struct maintenance x = {.run_us = s->run_us, .runs = s->runs, .complete_runs = s->complete_runs};
    if (m != NULL) {
        x.method = m->method;
        x.fallback_reason = m->fallback_reason;
        x.unshared_reason = m->unshared_reason;
        x.run_us += m->run_us;
        x.runs += m->runs;
        x.complete_runs += m->complete_runs;
    } else if (!kl_live__query_is_rerun(s->group->query)) {
        bool depends_on_user = s->group->query->user_len > 0 || s->group->policy_sets != NULL;
        x.method = "filter";
        x.unshared_reason = depends_on_user ? "is a filter that depends on the user" : NULL;
    }
    return x;
}

static struct kl_val text_or_null(const char *text) {
    return text != NULL ? kl_val_text(kl_slice_str(text)) : kl_val_null(KL_T_TEXT);
}

/* Builds the system.live row for a subscription and passes it to the visitor. The caller holds the hub's lock. */
static enum kl_rc visit_sub(struct visitor *v, const struct kl_live__sub *s) {
    const struct kl_live_client *c = s->client;
    const struct kl_table *t = first_table(s->group->query->plan);
    static const uint8_t none[sizeof(c->session)];
    char connection[24], session[2 * sizeof(c->session) + 1];
    struct kl_buf session_id = kl_buf_on(session, sizeof(session));
    unsigned node = (unsigned)(kl_engine_ids(c->hub->live->engine)->node >> 12);
    kl_buf_clear(&v->id);
    kl_buf_clear(&v->opts);
    kl_buf_clear(&v->query);
    put_live_id(&v->id, s);
    put_options(&v->opts, s);
    kl_live__query_text(s->group->query, &v->query);
    if (s->as_len > 0) {
        kl_buf_clear(&v->wrapped);
        kl_sql_as_text(kl_live__sub_as(s), kl_buf_view(&v->query), &v->wrapped);
    }
    snprintf(connection, sizeof(connection), "%llu", (unsigned long long)c->id);
    if (memcmp(c->session, none, sizeof(none)) != 0) {
        kl_hex_encode(&session_id, kl_slice(c->session, sizeof(c->session)));
    }
    const struct kl_live__query *q = s->group->query;
    const struct maintenance maintenance = describe_maintenance(s);
    struct kl_val vals[] = {
        kl_val_text(kl_buf_view(&v->id)),
        kl_val_text(kl_slice_str(connection)),
        kl_val_text(kl_live__sub_id(s)),
        kl_val_text(kl_slice_str(t->ns)),
        kl_val_text(kl_slice_str(t->name)),
        kl_val_text(kl_live__client_user(c)),
        kl_val_text(kl_buf_view(s->as_len > 0 ? &v->wrapped : &v->query)),
        s->snapshot ? kl_val_str(KL_T_JSON, kl_buf_view(&v->opts)) : kl_val_null(KL_T_JSON),
        kl_val_text(kl_slice_str(state_name(atomic_load(&s->state)))),
        kl_val_int(KL_T_TIMESTAMP, wall_us(c, s->created_cs)),
        kl_val_int(KL_T_TIMESTAMP, wall_us(c, atomic_load(&s->updated_cs))),
        kl_val_i64((int64_t)atomic_load(&s->changes)),
        kl_val_i64(node),
        kl_val_int(KL_T_TIMESTAMP, wall_us(c, atomic_load(&c->active_cs))),
        kl_val_text(kl_live__query_is_rerun(s->group->query) ? KL_S("result") : KL_S("rows")),
        session_id.len > 0 ? kl_val_text(kl_buf_view(&session_id)) : kl_val_null(KL_T_TEXT),
        kl_val_i64((int64_t)atomic_load(&s->rows)),
        kl_val_i64((int64_t)maintenance.run_us),
        kl_val_i64((int64_t)atomic_load(&c->bytes)),
        kl_val_i64((int64_t)maintenance.runs),
        kl_val_i64((int64_t)maintenance.complete_runs),
        text_or_null(maintenance.method),
        text_or_null(maintenance.fallback_reason),
        kl_val_bool(q->has_viewers || (q->user_len == 0 && s->group->policy_sets == NULL)),
        text_or_null(maintenance.unshared_reason),
    };
    return v->visit(v->ctx, vals);
}

/* Visits the subscriptions of the clients whose ids are greater than *id, and stops after about ROWS_AT_A_TIME rows.
 * Sets *id to the last client visited, or to 0 if none remain. */
static enum kl_rc visit_some(struct kl_live__hub *h, uint64_t *id, struct visitor *v) {
    enum kl_rc rc = KL_OK;
    size_t n = 0;
    pthread_mutex_lock(&h->lock);
    struct kl_live_client *c = h->clients;
    while (c != NULL && c->id <= *id) {
        c = c->next;
    }
    for (; c != NULL && n < ROWS_AT_A_TIME && rc == KL_OK; c = c->next) {
        *id = c->id;
        for (struct kl_live__map_link *s = kl_live__map_next(&c->subs, NULL); s != NULL && rc == KL_OK;
             s = kl_live__map_next(&c->subs, s)) {
            rc = visit_sub(v, kl_live__sub_of(s));
            n++;
        }
    }
    *id = c != NULL ? *id : 0;
    pthread_mutex_unlock(&h->lock);
    return rc;
}

enum kl_rc kl_live__live_rows(
    void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_val *vals), void *vctx, struct kl_err *err) {
    struct kl_live *l = ctx;
    struct visitor v = {.visit = visit, .ctx = vctx};
    enum kl_rc rc = KL_OK;
    kl_buf_init(&v.id, 1024);
    kl_buf_init(&v.opts, 256);
    kl_buf_init(&v.query, 2 * KL_LIVE__QUERY_MAX);
    kl_buf_init(&v.wrapped, 3 * KL_LIVE__QUERY_MAX);
    for (struct kl_live__hub *h = l->hubs; h != NULL && rc == KL_OK; h = h->next) {
        uint64_t id = 0;
        do {
            rc = visit_some(h, &id, &v);
        } while (rc == KL_OK && id > 0);
    }
    kl_buf_deinit(&v.id);
    kl_buf_deinit(&v.opts);
    kl_buf_deinit(&v.query);
    kl_buf_deinit(&v.wrapped);
    if (rc != KL_OK) {
        return kl_fail(err, rc, "the list of live queries does not fit into the memory of one statement");
    }
    return KL_OK;
}

/* ---- requests to end subscriptions of one client ---- */

struct end_request {
    struct kl_task task;
    struct kl_live__hub *hub;
    uint64_t client;
    const char *code, *text;
    bool all;
    size_t id_len;
    char id[];
};

/* Ends the requested subscription, or all subscriptions of the client, and frees the request. Runs on the hub's
 * loop. */
static void run_end(struct kl_task *t) {
    struct end_request *r = KL_CONTAINER_OF(t, struct end_request, task);
    struct kl_live__hub *h = r->hub;
    kl_live__hub_begin(h);
    struct kl_live_client *c = h->clients;
    while (c != NULL && c->id != r->client) {
        c = c->next;
    }
    struct kl_live__sub *s = c != NULL && !r->all ? kl_live__sub_find(c, kl_slice(r->id, r->id_len)) : NULL;
    if (s != NULL) {
        kl_live__sub_end(s, r->code, kl_slice_str(r->text));
    }
    while (c != NULL && r->all && c->subs.n > 0) {
        kl_live__sub_end(kl_live__sub_of(kl_live__map_next(&c->subs, NULL)), r->code, kl_slice_str(r->text));
    }
    kl_live__hub_end(h);
    free(r);
}

/* Posts a request to end subscription `id` of a client, or all its subscriptions if id.ptr is NULL. The caller holds
 * h->lock. */
static void post_end(struct kl_live__hub *h, uint64_t client, struct kl_slice id, const char *code, const char *text) {
    struct end_request *r = kl_xcalloc(1, sizeof(*r) + id.len);
    r->task.run = run_end;
    r->hub = h;
    r->client = client;
    r->code = code;
    r->text = text;
    r->all = id.ptr == NULL;
    r->id_len = id.len;
    if (id.len > 0) {
        memcpy(r->id, id.ptr, id.len);
    }
    kl_loop_post(h->loop, &r->task);
}

/* ---- KILL LIVE QUERY ---- */

/* Searches one hub for the subscription with this live_id, and posts a request to end it. Returns false if the hub has
 * no such subscription. */
static bool kill_in_hub(struct kl_live__hub *h, struct kl_slice live_id) {
    struct kl_buf b;
    bool found = false;
    kl_buf_init(&b, 1024);
    pthread_mutex_lock(&h->lock);
    for (struct kl_live_client *c = h->clients; c != NULL && !found; c = c->next) {
        struct kl_slice user = kl_live__client_user(c);
        if (live_id.len <= user.len || memcmp(live_id.ptr, user.ptr, user.len) != 0) {
            continue;
        }
        kl_buf_clear(&b);
        kl_buf_printf(&b, "-%llu-", (unsigned long long)c->id);
        struct kl_slice rest = kl_slice_from(live_id, user.len);
        if (rest.len > b.len && memcmp(rest.ptr, b.data, b.len) == 0) {
            struct kl_slice sub = kl_slice_from(rest, b.len);
            found = kl_live__sub_find(c, sub) != NULL;
            if (found) {
                post_end(h, c->id, sub, "SUBSCRIPTION_FAILED", "the live query was killed by an administrator");
            }
        }
    }
    pthread_mutex_unlock(&h->lock);
    kl_buf_deinit(&b);
    return found;
}

enum kl_rc kl_live__live_kill(void *ctx, struct kl_slice id, struct kl_err *err) {
    struct kl_live *l = ctx;
    bool found = false;
    for (struct kl_live__hub *h = l->hubs; h != NULL && !found; h = h->next) {
        found = kill_in_hub(h, id);
    }
    return found ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "live query \"%.*s\" not found", KL_FMT(id));
}

/* ---- changed users ---- */

void kl_live__user_changed(void *ctx, struct kl_slice user) {
    struct kl_live *l = ctx;
    for (struct kl_live__hub *h = l->hubs; h != NULL; h = h->next) {
        pthread_mutex_lock(&h->lock);
        for (struct kl_live_client *c = h->clients; c != NULL; c = c->next) {
            if (kl_slice_eq(kl_live__client_user(c), user)) {
                post_end(h, c->id, KL_SLICE_NONE, "AUTH_REQUIRED", "the user was changed or dropped; log in again");
            }
        }
        pthread_mutex_unlock(&h->lock);
    }
}
