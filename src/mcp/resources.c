/* Exposes tables and views as resources named kalam://live/<namespace>.<name>, and implements subscriptions/listen.
 * Runs on the event loop.
 *
 * A view is a named query, so resources need no storage of their own. Reading a resource is a `watch` call that does
 * not wait. A listener holds one live query per resource, flags the resources that have changed, and reports them at
 * its next tick. Several changes are thus coalesced into one notification, and a client that does not read costs only
 * one flag per resource. */
#include "mcp/internal.h"

#include "base/text.h"

#include <stdio.h>

#define URI_MAX 256
#define LIST_BYTES (KL_MCP_RESPONSE_MAX - 2000)
#define RESOURCES_MAX 16    /* maximum number of resources in one subscriptions/listen request */
#define KEEP_ALIVE_MS 15000 /* keep-alive interval, because proxies close idle streams */
#define SUBSCRIPTION_ID "\"_meta\":{\"io.modelcontextprotocol/subscriptionId\":%.*s}"

/* Reverses kl_name_to_path. A percent sign that starts no escape is copied. */
static void decode_name(struct kl_slice s, struct kl_buf *out) {
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] == '%' && i + 2 < s.len && kl_hex_decode(out, kl_slice(s.ptr + i + 1, 2))) {
            i += 2;
        } else {
            kl_buf_putc(out, s.ptr[i]);
        }
    }
}

enum kl_rc kl_mcp__read_uri(
    struct kl_mcp__call *c, struct kl_slice uri, struct kl_slice *ret_sql, struct kl_slice *ret_since) {
    const struct kl_slice prefix = KL_S(KL_MCP__URI_PREFIX), since = KL_S("?since=");
    struct kl_slice name = kl_slice_starts_with(uri, prefix) ? kl_slice_from(uri, prefix.len) : KL_S("");
    const char *mark = memchr(name.ptr, '?', name.len);
    struct kl_slice query = mark != NULL ? kl_slice_from(name, (size_t)(mark - name.ptr)) : KL_SLICE_NONE;
    name.len -= query.len;
    if (name.len == 0 || uri.len > URI_MAX || (mark != NULL && !kl_slice_starts_with(query, since))) {
        return kl_fail(&c->err, KL_E_NOT_FOUND,
            "a resource URI must have the form " KL_MCP__URI_PREFIX
            "<namespace>.<table or view>, optionally followed by ?since=<cursor>");
    }
    struct kl_buf sql = {0}, decoded = {0};
    kl_buf_puts(&sql, "SELECT * FROM ");
    decode_name(name, &decoded);
    kl_mcp__put_table_name(kl_buf_view(&decoded), &sql);
    kl_buf_deinit(&decoded);
    *ret_sql = kl_arena_dup(c->request->arena, kl_buf_view(&sql));
    *ret_since = query.len > since.len ? kl_slice_from(query, since.len) : KL_S("0");
    kl_buf_deinit(&sql);
    return ret_sql->ptr != NULL ? KL_OK : kl_fail_memory(&c->err);
}

/* The pagination cursor is an index into the catalog's tables, which are sorted by name. */
void kl_mcp__list_resources(struct kl_mcp__call *c) {
    struct kl_mcp_request *r = c->request;
    struct kl_slice cursor = kl_json_text(c->params, "cursor", r->arena);
    uint64_t at = 0;
    if (cursor.len > 0 && !kl_parse_u64(cursor, &at)) {
        kl_mcp__put_error(
            c, 200, KL_MCP__INVALID_PARAMS, "invalid cursor: it was not issued by this server", KL_SLICE_NONE);
        r->ops->done(r);
        return;
    }
    struct kl_cat *cat = kl_catalog_acquire(kl_engine_catalog(r->mcp->engine));
    size_t end = kl_cat_n_tables(cat);
    kl_mcp__begin_result(c);
    kl_buf_puts(r->out, "\"resources\":[");
    for (size_t n = 0; at < end && r->out->len < LIST_BYTES; at++) {
        const struct kl_table *t = kl_cat_table_at(cat, at);
        if (kl_mcp__is_listed(&r->session, cat, t)) {
            kl_buf_printf(r->out, "%s{\"uri\":\"" KL_MCP__URI_PREFIX "%s.", n++ > 0 ? "," : "", t->ns);
            kl_name_to_path(t->name, r->out);
            kl_buf_printf(r->out, "\",\"name\":\"%s\",\"mimeType\":\"application/json\"}", t->qualified.ptr);
        }
    }
    kl_cat_release(cat);
    kl_buf_putc(r->out, ']');
    if (at < end) {
        kl_buf_printf(r->out, ",\"nextCursor\":\"%llu\"", (unsigned long long)at);
    }
    kl_mcp__end_result(c, 0);
    r->ops->done(r);
}

/* ---- subscriptions/listen ---- */

struct listener {
    struct kl_mcp__call *call;
    struct resource {
        struct kl_slice uri;
        bool is_live, has_changed;
    } resources[RESOURCES_MAX];
    size_t n, n_live;
    bool has_begun; /* the acknowledgment has been sent */
    int64_t sent_ms;
};

/* Ends a listener and completes its request. Before the acknowledgment has been sent, the response is an error.
 * Afterward it is a normal result, and the client is expected to listen again. */
static void end_listener(struct listener *l, enum kl_rc rc) {
    struct kl_mcp__call *c = l->call;
    struct kl_mcp_request *r = c->request;
    kl_mcp__close_client(c);
    if (l->has_begun) {
        kl_buf_clear(r->out);
        kl_buf_printf(r->out,
            "data: {\"jsonrpc\":\"2.0\",\"id\":%.*s,\"result\":{\"resultType\":\"complete\"," SUBSCRIPTION_ID "}}\n\n",
            KL_FMT(c->id), KL_FMT(c->id));
    } else if (kl_rc_http_status(rc) == 401 || rc == KL_E_CANCELLED) {
        r->rc = rc;
        r->err = c->err;
    } else {
        kl_mcp__put_error(c, 200, KL_MCP__INVALID_PARAMS, c->err.msg, KL_SLICE_NONE);
    }
    r->ops->done(r);
}

static void begin_notification(const struct listener *l, const char *method, struct kl_buf *out) {
    kl_buf_printf(out, "data: {\"jsonrpc\":\"2.0\",\"method\":\"notifications/%s\",\"params\":{" SUBSCRIPTION_ID,
        method, KL_FMT(l->call->id));
}

/* Writes the pending server-sent events: the acknowledgment if it has not been sent, and a notification for each
 * changed resource. Writes a keep-alive comment if the stream has been idle. */
static void put_events(const struct listener *l, struct kl_buf *out) {
    if (!l->has_begun) {
        begin_notification(l, "subscriptions/acknowledged", out);
        kl_buf_puts(out, ",\"notifications\":{");
        for (size_t i = 0; i < l->n; i++) {
            kl_buf_puts(out, i > 0 ? "," : "\"resourceSubscriptions\":[");
            kl_json_str(out, l->resources[i].uri);
        }
        kl_buf_puts(out, l->n > 0 ? "]}}}\n\n" : "}}}\n\n");
    }
    for (size_t i = 0; i < l->n; i++) {
        if (l->resources[i].has_changed) {
            begin_notification(l, "resources/updated", out);
            kl_buf_puts(out, ",\"uri\":");
            kl_json_str(out, l->resources[i].uri);
            kl_buf_puts(out, "}}\n\n");
        }
    }
    if (out->len == 0 && kl_clock_mono_ms() - l->sent_ms >= KEEP_ALIVE_MS) {
        kl_buf_puts(out, ":\n\n");
    }
}

/* Sends the pending events. The acknowledgment is delayed until every live query is active, so that no change after it
 * is missed. */
static void send_events(struct listener *l) {
    struct kl_mcp_request *r = l->call->request;
    struct kl_buf events = {.limit = KL_MCP_EVENTS_MAX};
    if (l->n_live == l->n) {
        put_events(l, &events);
    }
    if (events.len > 0 && !events.failed && r->ops->send_events(r, kl_buf_view(&events))) {
        l->has_begun = true;
        l->sent_ms = kl_clock_mono_ms();
        for (size_t i = 0; i < l->n; i++) {
            l->resources[i].has_changed = false;
        }
    }
    kl_buf_deinit(&events);
}

/* Processes a live query message, whose subscription id is the index of its resource. The first message marks the
 * resource as live, and later ones mark it as changed. */
static enum kl_rc handle_message(struct listener *l, struct kl_slice message) {
    if (kl_mcp__is(kl_mcp__leading_member(message, "type"), "error")) {
        struct kl_slice text = kl_json_text(message, "message", l->call->request->arena);
        return kl_fail(&l->call->err, KL_E_EXEC, "%.*s", KL_FMT(text));
    }
    struct kl_slice id = kl_mcp__leading_member(message, "subscription_id");
    uint64_t i = 0;
    bool is_number = id.len > 2 && kl_parse_u64(kl_slice(id.ptr + 1, id.len - 2), &i);
    KL_ASSERT(is_number && i < l->n);
    struct resource *resource = &l->resources[i];
    resource->has_changed = resource->is_live;
    l->n_live += !resource->is_live;
    resource->is_live = true;
    return KL_OK;
}

/* Processes all queued live query messages. Ends the listener on error, and sends the acknowledgment once all queries
 * are live. */
static void on_ready(void *ctx) {
    struct listener *l = ctx;
    enum kl_rc rc = KL_OK;
    size_t bytes = 0;
    for (struct kl_frame *f; rc == KL_OK && (f = kl_live_client_take(l->call->client)) != NULL; kl_frame_unref(f)) {
        bytes += kl_frame_json(f).len;
        rc = handle_message(l, kl_frame_json(f));
    }
    if (rc != KL_OK) {
        end_listener(l, rc);
        return;
    }
    kl_live_client_sent(l->call->client, bytes);
    if (!l->has_begun) {
        send_events(l);
    }
}

static void on_tick(struct kl_task *t) {
    struct kl_mcp__call *c = KL_CONTAINER_OF(t, struct kl_mcp__call, tick.task);
    enum kl_rc rc = kl_mcp__check_waiting(c);
    if (rc != KL_OK) {
        end_listener(c->waiter, rc);
        return;
    }
    send_events(c->waiter);
    kl_loop_post_later(c->request->loop, &c->tick, KL_MCP__TICK_MS);
}

/* Validates one resource URI, which is a JSON string, and subscribes to the resource's changes. */
static enum kl_rc add_resource(struct listener *l, struct kl_slice quoted) {
    struct kl_mcp__call *c = l->call;
    struct kl_exec_part query = {0};
    struct kl_slice uri, since;
    struct kl_plan *plan;
    char id[24];
    if (l->n == RESOURCES_MAX || kl_json_kind(quoted) != KL_JSON_STRING) {
        return kl_fail(
            &c->err, KL_E_INVALID_INPUT, "resourceSubscriptions must contain at most %d URI strings", RESOURCES_MAX);
    }
    KL_TRY(kl_json_unquote(quoted, c->request->arena, &uri, &c->err));
    KL_TRY(kl_mcp__read_uri(c, uri, &query.sql, &since));
    KL_TRY(kl_mcp__check_live(c, &query, &plan, &c->err));
    kl_plan_unref(plan);
    snprintf(id, sizeof id, "%zu", l->n);
    l->resources[l->n++].uri = uri;
    kl_mcp__subscribe(c, &(struct kl_live_subscribe){.id = kl_slice_str(id),
                             .sql = query.sql,
                             .ns = c->session.ns,
                             .from = -1,
                             .last_rows = -1,
                             .batch_size = -1,
                             .client_ip = c->session.client_ip});
    return KL_OK;
}

void kl_mcp__listen(struct kl_mcp__call *c) {
    struct kl_slice uris = kl_mcp__member(kl_mcp__member(c->params, "notifications"), "resourceSubscriptions");
    struct listener *l = KL_ARENA_NEW(c->request->arena, struct listener);
    struct kl_json_walk walk;
    struct kl_slice key, uri;
    if (l == NULL) {
        end_listener(&(struct listener){.call = c}, kl_fail_memory(&c->err));
        return;
    }
    l->call = c;
    c->session = c->request->session;
    c->waiter = l;
    c->tick.task.run = on_tick;
    enum kl_rc rc = kl_mcp__open_client(c, l, on_ready);
    bool any = uris.len > 0 && kl_json_walk(&walk, uris, false);
    while (rc == KL_OK && any && kl_json_next(&walk, &key, &uri)) {
        rc = add_resource(l, uri);
    }
    if (rc != KL_OK) {
        end_listener(l, rc);
    } else {
        kl_loop_post_later(c->request->loop, &c->tick, 0);
    }
}
