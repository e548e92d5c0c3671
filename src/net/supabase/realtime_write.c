/* The endpoints that write dba.realtime_broadcasts and dba.realtime_presences (admin/channel_tables.c).
 *
 * Only administrators can access those tables, so the fixed statements here run with that role. They keep the caller's
 * id, to which the memory limits of STREAM tables and erasures apply. */
#include "base/json.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "net/supabase/realtime.h"

#define BROADCAST_PATH KL_S("/realtime/v1/api/broadcast")
#define INSERT_BROADCASTS "INSERT INTO dba.realtime_broadcasts (channel, topic, payload) VALUES "
#define MESSAGES_MAX 100

/* The statement of a request, in its arena. */
struct statement {
    struct kl_exec_part part;
    struct kl_val params[1 + 2 * MESSAGES_MAX];
};

static void respond(struct kl_net__request *r) {
    if (r->exec.rc == KL_E_NOT_LEADER && !r->forwarded) {
        kl_net__forward(r);
    } else if (r->exec.rc != KL_OK) {
        kl_net__respond_failure(r, r->exec.rc, &r->exec.err);
    } else {
        kl_net__respond(r, 202, NULL);
    }
}

static void on_done(struct kl_exec *x) {
    if (kl_net__request_release(x->ctx)) {
        respond(x->ctx);
    }
}

static void ignore_count(struct kl_sink *s, uint64_t row_count, struct kl_slice message) {}

/* Runs the statement that `read` creates from the body. */
static void execute(struct kl_net__request *r,
    enum kl_rc (*read)(struct kl_net__request *r, struct kl_slice body, struct statement *ret, struct kl_err *err)) {
    static struct kl_sink no_rows = {.message = ignore_count};
    struct kl_exec *x = &r->exec;
    struct kl_slice body = KL_SLICE_NONE;
    kl_net__clear_exec(r);
    struct statement *s = KL_ARENA_NEW(&r->arena, struct statement);
    x->rc = s != NULL ? kl_net__body(r, KL_NET__SHORT_BODY, &body, &x->err) : kl_fail_memory_limit(&x->err);
    if (x->rc != KL_OK || (x->rc = read(r, body, s, &x->err)) != KL_OK) {
        respond(r);
        return;
    }

    kl_net__charge(r);
    kl_net__supabase_prepare(r, &no_rows, on_done);
    x->session.role = x->session.actor_role = KL_ROLE_DBA;
    x->check_caller = NULL;
    s->part.params = s->params;
    x->parts = &s->part;
    x->n_parts = 1;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, x);
}

/* ---- the writes of channels ---- */

/* Decodes the body that an outbox has sent, and sets the session to its user. */
static enum kl_rc read_write(
    struct kl_net__request *r, struct kl_slice body, struct statement *ret, struct kl_err *err) {
    static const struct {
        const char *sql;
        size_t n_params;
    } statements[] = {
        [KL_NET__BROADCAST] = {INSERT_BROADCASTS "($1, $2, $3)", 3},
        [KL_NET__TRACK] = {"INSERT INTO dba.realtime_presences (channel, topic, payload, key) VALUES ($1, $2, $3, $4)",
            4},
        [KL_NET__UNTRACK] = {"DELETE FROM dba.realtime_presences WHERE channel = $1", 1},
    };
    struct kl_reader in;
    kl_reader_init(&in, body);
    uint8_t kind = kl_read_u8(&in);
    const struct kl_slice user = kl_read_lstr(&in);
    while (kind < KL_LEN(statements) && ret->part.n_params < statements[kind].n_params) {
        ret->params[ret->part.n_params++] = kl_val_text(kl_read_lstr(&in));
    }
    if (in.failed || kind >= KL_LEN(statements) || user.len > KL_USER_ID_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid write of a channel");
    }
    ret->part.sql = kl_slice_str(statements[kind].sql);
    r->session =
        (struct kl_session){.user = user, .actor = user, .ns = KL_S("default"), .request_id = kl_slice_str(r->id)};
    return KL_OK;
}

/* The route has no flag that forwards a request, so a forwarded one has passed this check on its first node. */
void kl_net__realtime_write(struct kl_net__request *r) {
    if (r->conn->tunnel == NULL && !r->forwarded) {
        kl_net__respond_error(r, 403, "forbidden", "only the server uses this path");
    } else if (kl_net__check_serving(r)) {
        execute(r, read_write);
    }
}

/* ---- broadcasts over HTTP ---- */

/* Adds a row to the statement, whose first parameter is the sender. `event` and `payload` are JSON. */
static enum kl_rc add_broadcast(struct statement *s, struct kl_arena *arena, struct kl_slice topic,
    struct kl_slice event, struct kl_slice payload, struct kl_err *err) {
    size_t n = s->part.n_params;
    if (topic.len == 0 || topic.len > KL_PHOENIX_NAME_MAX || !kl_utf8_valid(topic) || event.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a broadcast needs an event, and a topic of at most %d bytes",
            KL_PHOENIX_NAME_MAX);
    }
    const char *message = kl_arena_printf(arena, "{\"type\":\"broadcast\",\"event\":%.*s,\"payload\":%.*s}",
        KL_FMT(event), KL_FMT(payload.len > 0 ? payload : KL_S("{}")));
    const char *sql = kl_arena_printf(
        arena, "%s%s($1, $%zu, $%zu)", n > 1 ? s->part.sql.ptr : INSERT_BROADCASTS, n > 1 ? ", " : "", n + 1, n + 2);
    if (message == NULL || sql == NULL) {
        return kl_fail_memory_limit(err);
    }
    s->part.sql = kl_slice_str(sql);
    s->params[s->part.n_params++] = kl_val_text(topic);
    s->params[s->part.n_params++] = kl_val_text(kl_slice_str(message));
    return kl_phoenix_check_broadcast(kl_slice_str(message), err);
}

/* Reads a broadcast whose path ends with /TOPIC/events/EVENT. */
static enum kl_rc read_single(
    struct kl_net__request *r, struct kl_slice body, struct statement *ret, struct kl_err *err) {
    struct kl_slice path = kl_slice_from(r->path, BROADCAST_PATH.len + 1);
    kl_auto_buf topic = {0}, event = {0}, quoted = {0};
    if (!kl_percent_decode(kl_rest_take_part(&path, '/'), &topic) ||
        !kl_slice_eq_str(kl_rest_take_part(&path, '/'), "events") || !kl_percent_decode(path, &event) ||
        !kl_utf8_valid(kl_buf_view(&event))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the path must end with a topic, /events/ and an event");
    }
    kl_json_str(&quoted, kl_buf_view(&event));
    return add_broadcast(ret, &r->arena, kl_arena_dup(&r->arena, kl_buf_view(&topic)), kl_buf_view(&quoted), body, err);
}

/* Reads one broadcast or a list. If any is invalid, none is sent. */
static enum kl_rc read_broadcasts(
    struct kl_net__request *r, struct kl_slice body, struct statement *ret, struct kl_err *err) {
    if (kl_query_get(r->query, "private").ptr != NULL && !kl_slice_eq_str(kl_query_get(r->query, "private"), "false")) {
        return kl_fail(err, KL_E_UNSUPPORTED, "private channels are not supported");
    }
    if (kl_media_type_is(r->headers.content_type, "application/octet-stream") || !kl_json_valid(body)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "payloads other than JSON are not supported");
    }
    const char *sender =
        kl_arena_printf(&r->arena, KL_NET__SENDER_FORMAT, kl_net__caller_id(r->loop->net, &r->session, &r->ip));
    if (sender == NULL) {
        return kl_fail_memory_limit(err);
    }
    ret->params[ret->part.n_params++] = kl_val_text(kl_slice_str(sender));
    if (r->path.len > BROADCAST_PATH.len) {
        kl_net__charge_messages(r->loop->net, &r->session, &r->ip, 1, body.len);
        return read_single(r, body, ret, err);
    }

    const struct kl_slice list = kl_json_member(body, KL_S("messages"));
    struct kl_json_walk walk;
    if (!kl_json_walk(&walk, list, false) || kl_json_length(list) < 1 || kl_json_length(list) > MESSAGES_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "messages must be an array of 1 to %d broadcasts", MESSAGES_MAX);
    }
    kl_net__charge_messages(r->loop->net, &r->session, &r->ip, (size_t)kl_json_length(list), body.len);
    for (struct kl_slice unused, m; kl_json_next(&walk, &unused, &m);) {
        KL_TRY(kl_phoenix_check_public(m, err));
        KL_TRY(add_broadcast(ret, &r->arena, kl_json_text(m, "topic", &r->arena), kl_json_member(m, KL_S("event")),
            kl_json_member(m, KL_S("payload")), err));
    }
    return KL_OK;
}

static void broadcast(struct kl_net__request *r) {
    if (kl_net__check_serving(r) && kl_net__check_query_rate(r)) {
        execute(r, read_broadcasts);
    }
}

void kl_net__realtime_broadcast(struct kl_net__request *r) { kl_net__supabase_admit(r, broadcast); }
