/* The endpoints that send the broadcasts and presences of channels.
 *
 * Presences and public broadcasts are rows of STREAM tables (admin/channel_tables.c). Only administrators can access
 * those tables, so the fixed statements here run with that role. They keep the caller's id, to which the memory limits
 * of STREAM tables and erasures apply.
 *
 * For a private channel, a statement in the caller's own session first tests the policies. It also sends a broadcast,
 * which therefore needs no row. */
#include "base/json.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "net/supabase/realtime.h"

#define BROADCAST_PATH KL_S("/realtime/v1/api/broadcast")
#define INSERT_BROADCASTS "INSERT INTO dba.realtime_broadcasts (channel, topic, payload) VALUES "
#define SEND_PRIVATE "SELECT kalam_channel_send(topic, message, origin) FROM "
#define PRESENCE_VALUES "(channel, topic, payload, key) VALUES ($1, $2, $3, $4)"
#define MESSAGES_MAX 100

/* The statements of a request, in its arena. Either may be absent. */
struct statements {
    struct kl_sink sink; /* discards the results */
    struct kl_exec_part as_caller, as_server;
    struct kl_val params[1 + 2 * MESSAGES_MAX];
};

static enum kl_rc ignore_columns(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}
static enum kl_rc ignore_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) { return KL_OK; }
static void ignore_end(struct kl_sink *s, uint64_t row_count) {}
static void ignore_count(struct kl_sink *s, uint64_t row_count, struct kl_slice message) {}

static void respond(struct kl_net__request *r) {
    if (r->exec.rc == KL_E_NOT_LEADER && !r->forwarded) {
        kl_net__forward(r);
    } else if (r->exec.rc != KL_OK) {
        kl_net__respond_failure(r, r->exec.rc, &r->exec.err);
    } else {
        kl_net__respond(r, 202, NULL);
    }
}

static void on_done(struct kl_exec *x);

static void run_statement(struct kl_net__request *r, struct statements *s, struct kl_exec_part *part) {
    struct kl_exec *x = &r->exec;
    kl_net__supabase_prepare(r, &s->sink, on_done);
    if (part == &s->as_server) {
        x->session.role = x->session.actor_role = KL_ROLE_DBA;
        x->check_caller = NULL;
    }
    x->parts = part;
    x->n_parts = 1;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, x);
}

/* A request with both statements can be forwarded after the first, because that one then only tests the policies. */
static void on_done(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    struct statements *s = KL_CONTAINER_OF(x->sink, struct statements, sink);
    if (!kl_net__request_release(r)) {
        return;
    }
    if (x->rc == KL_OK && x->parts == &s->as_caller && s->as_server.sql.len > 0) {
        kl_net__clear_exec(r);
        run_statement(r, s, &s->as_server);
    } else {
        respond(r);
    }
}

/* Runs the statements that `read` creates from the body. */
static void execute(struct kl_net__request *r,
    enum kl_rc (*read)(struct kl_net__request *r, struct kl_slice body, struct statements *ret, struct kl_err *err)) {
    struct kl_exec *x = &r->exec;
    struct kl_slice body = KL_SLICE_NONE;
    kl_net__clear_exec(r);
    struct statements *s = KL_ARENA_NEW(&r->arena, struct statements);
    x->rc = s != NULL ? kl_net__body(r, KL_NET__SHORT_BODY, &body, &x->err) : kl_fail_memory(&x->err);
    if (x->rc != KL_OK || (x->rc = read(r, body, s, &x->err)) != KL_OK) {
        respond(r);
        return;
    }

    kl_net__charge(r);
    s->sink = (struct kl_sink){ignore_columns, ignore_row, ignore_end, ignore_count};
    run_statement(r, s, s->as_caller.sql.len > 0 ? &s->as_caller : &s->as_server);
}

/* ---- the writes of channels ---- */

static bool has_credentials(struct kl_net__request *r) { return kl_net__header(r, "apikey").ptr != NULL; }

/* Decodes the body that an outbox has sent. Unless the request has credentials, sets the session to its user. */
static enum kl_rc read_write(
    struct kl_net__request *r, struct kl_slice body, struct statements *ret, struct kl_err *err) {
    enum { CHANNEL, TOPIC, PAYLOAD, KEY, N_FIELDS };
    static const struct {
        const char *sql;
        size_t n_params;
        const char *as_caller; /* its parameters are the topic, the payload and the channel's id */
        size_t n_caller_params;
    } statements[] = {
        [KL_NET__BROADCAST] = {INSERT_BROADCASTS "($1, $2, $3)", 3},
        [KL_NET__TRACK] = {"INSERT INTO dba.realtime_presences " PRESENCE_VALUES, 4},
        [KL_NET__UNTRACK] = {"DELETE FROM dba.realtime_presences WHERE channel = $1", 1},
        [KL_NET__PRIVATE_BROADCAST] = {NULL, 0, "SELECT kalam_channel_send($1, $2, $3)", 3},
        [KL_NET__PRIVATE_TRACK] = {"INSERT INTO dba.realtime_private_presences " PRESENCE_VALUES, 4,
            "SELECT kalam_channel_send($1)", 1},
        [KL_NET__PRIVATE_UNTRACK] = {"DELETE FROM dba.realtime_private_presences WHERE channel = $1", 1},
    };
    struct kl_reader in;
    kl_reader_init(&in, body);
    uint8_t kind = kl_read_u8(&in);
    const struct kl_slice user = kl_read_lstr(&in);
    struct kl_val *fields = ret->params, *own = ret->params + N_FIELDS;
    for (size_t i = 0; i < N_FIELDS; i++) {
        fields[i] = kl_val_text(kl_read_lstr(&in));
    }
    bool is_valid = !in.failed && kind < KL_LEN(statements) && user.len <= KL_USER_ID_MAX;
    if (!is_valid || fields[CHANNEL].len < KL_NET__SENDER_LEN ||
        has_credentials(r) != (statements[kind].as_caller != NULL)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid write of a channel");
    }

    own[0] = fields[TOPIC];
    own[1] = fields[PAYLOAD];
    own[2] = kl_val_text(kl_slice_from(kl_val_slice(&fields[CHANNEL]), KL_NET__SENDER_LEN));
    ret->as_caller =
        (struct kl_exec_part){kl_slice_str(statements[kind].as_caller), own, statements[kind].n_caller_params};
    ret->as_server = (struct kl_exec_part){kl_slice_str(statements[kind].sql), fields, statements[kind].n_params};
    if (!has_credentials(r)) {
        r->session =
            (struct kl_session){.user = user, .actor = user, .ns = KL_S("default"), .request_id = kl_slice_str(r->id)};
    }
    return KL_OK;
}

static void write_channel(struct kl_net__request *r) {
    if (kl_net__check_serving(r)) {
        execute(r, read_write);
    }
}

/* The route has no flag that forwards a request, so a forwarded one has passed this check on its first node. */
void kl_net__realtime_write(struct kl_net__request *r) {
    if (r->conn->tunnel == NULL && !r->forwarded) {
        kl_net__respond_error(r, 403, "forbidden", "only the server uses this path");
    } else if (has_credentials(r)) {
        kl_net__supabase_admit(r, write_channel);
    } else {
        write_channel(r);
    }
}

/* ---- broadcasts over HTTP ---- */

/* The rows of a VALUES list. The first parameter is the sender, and each row has two more. */
struct rows {
    const char *sql;
    struct kl_val *params;
    size_t n_params;
};

/* Adds a row. `event` and `payload` are JSON. */
static enum kl_rc add_broadcast(struct rows *rows, struct kl_arena *arena, struct kl_slice topic, struct kl_slice event,
    struct kl_slice payload, struct kl_err *err) {
    size_t n = rows->n_params;
    if (topic.len == 0 || topic.len > KL_PHOENIX_NAME_MAX || !kl_utf8_valid(topic) || event.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a broadcast needs an event, and a topic of at most %d bytes",
            KL_PHOENIX_NAME_MAX);
    }
    const char *message = kl_arena_printf(arena, "{\"type\":\"broadcast\",\"event\":%.*s,\"payload\":%.*s}",
        KL_FMT(event), KL_FMT(payload.len > 0 ? payload : KL_S("{}")));
    rows->sql = kl_arena_printf(arena, "%s%s($1, $%zu, $%zu)", rows->sql, n > 1 ? ", " : "", n + 1, n + 2);
    KL_TRY_ALLOC(message != NULL && rows->sql != NULL, err);
    rows->params[rows->n_params++] = kl_val_text(topic);
    rows->params[rows->n_params++] = kl_val_text(kl_slice_str(message));
    return kl_phoenix_check_broadcast(kl_slice_str(message), err);
}

/* Reads a broadcast whose path ends with /TOPIC/events/EVENT. */
static enum kl_rc read_single(struct kl_net__request *r, struct kl_slice body, struct rows *ret, struct kl_err *err) {
    kl_net__charge_messages(r->loop->net, &r->session, &r->ip, 1, body.len);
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

/* Reads a list of broadcasts, and sets *is_private if its members have that option. */
static enum kl_rc read_list(
    struct kl_net__request *r, struct kl_slice body, struct rows *ret, bool *is_private, struct kl_err *err) {
    const struct kl_slice list = kl_json_member(body, KL_S("messages"));
    struct kl_json_walk walk;
    if (!kl_json_walk(&walk, list, false) || kl_json_length(list) < 1 || kl_json_length(list) > MESSAGES_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "messages must be an array of 1 to %d broadcasts", MESSAGES_MAX);
    }
    kl_net__charge_messages(r->loop->net, &r->session, &r->ip, (size_t)kl_json_length(list), body.len);

    const bool are_private = kl_phoenix_is_private(kl_json_element(list, 0));
    *is_private |= are_private;
    for (struct kl_slice unused, m; kl_json_next(&walk, &unused, &m);) {
        if (kl_phoenix_is_private(m) != are_private) {
            return kl_fail(err, KL_E_UNSUPPORTED, "one request cannot have both private and public broadcasts");
        }
        KL_TRY(add_broadcast(ret, &r->arena, kl_json_text(m, "topic", &r->arena), kl_json_member(m, KL_S("event")),
            kl_json_member(m, KL_S("payload")), err));
    }
    return KL_OK;
}

/* Reads one broadcast or a list. If any is invalid or not allowed, none is sent. */
static enum kl_rc read_broadcasts(
    struct kl_net__request *r, struct kl_slice body, struct statements *ret, struct kl_err *err) {
    if (kl_media_type_is(r->headers.content_type, "application/octet-stream") || !kl_json_valid(body)) {
        KL_TRY(kl_json_check_depth(body, KL_E_INVALID_INPUT, err));
        return kl_fail(err, KL_E_UNSUPPORTED, "payloads other than JSON are not supported");
    }
    const char *sender =
        kl_arena_printf(&r->arena, KL_NET__SENDER_FORMAT, kl_net__caller_id(r->loop->net, &r->session, &r->ip));
    KL_TRY_ALLOC(sender != NULL, err);

    const struct kl_slice option = kl_query_get(r->query, "private");
    bool is_private = option.ptr != NULL && !kl_slice_eq_str(option, "false");
    struct rows rows = {.sql = "", .params = ret->params, .n_params = 1};
    rows.params[0] = kl_val_text(kl_slice_str(sender));
    KL_TRY(r->path.len > BROADCAST_PATH.len ? read_single(r, body, &rows, err)
                                            : read_list(r, body, &rows, &is_private, err));
    if (!is_private && !r->loop->net->options.supabase.public_channels) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, KL_NET__PRIVATE_ONLY);
    }

    const char *sql = is_private
                          ? kl_arena_printf(&r->arena, SEND_PRIVATE "(VALUES %s) m (origin, topic, message)", rows.sql)
                          : kl_arena_printf(&r->arena, INSERT_BROADCASTS "%s", rows.sql);
    *(is_private ? &ret->as_caller : &ret->as_server) =
        (struct kl_exec_part){kl_slice_str(sql), rows.params, rows.n_params};
    return sql != NULL ? KL_OK : kl_fail_memory(err);
}

static void broadcast(struct kl_net__request *r) {
    if (kl_net__check_serving(r) && kl_net__check_query_rate(r)) {
        execute(r, read_broadcasts);
    }
}

void kl_net__realtime_broadcast(struct kl_net__request *r) { kl_net__supabase_admit(r, broadcast); }
