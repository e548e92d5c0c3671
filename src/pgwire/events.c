/* Delivers messages from live queries and topics to the client, as the rows of a SUBSCRIBE or as notifications.
 *
 * The messages wait in the owner's bounded queues (enum kl_pgwire_feed), and are dequeued only as fast as the client
 * reads. Both forms report the same events:
 *
 *     reset      the client must discard all rows, which are then sent again
 *     snapshot   a row that already existed or, after a resume, one that has changed in the meantime
 *     ready      the client has received all existing rows
 *     insert, update, delete */
#include "base/json.h"
#include "pgwire/internal.h"
#include "sql/sql.h"

#define SUBSCRIPTION KL_S("subscribe")

struct event {
    const char *change;
    /* the row's version (_seq), its values and its old values; each is empty if the event has none */
    struct kl_slice seq, row, old;
};
typedef void event_handler(struct kl_pgwire *s, void *ctx, const struct event *e);

static struct kl_slice member(struct kl_slice json, const char *name) {
    return json.len > 0 ? kl_json_member(json, kl_slice_str(name)) : KL_SLICE_NONE;
}

static bool is(struct kl_slice json, const char *text) {
    return json.len > 0 && kl_json_string_is(json, kl_slice_str(text));
}

/* Returns the digits of a row version (_seq), which is encoded as a JSON string, or an empty slice if the value is not
 * a string. */
static struct kl_slice digits_of(struct kl_slice json) {
    return json.len > 2 && json.ptr[0] == '"' ? kl_slice(json.ptr + 1, json.len - 2) : KL_SLICE_NONE;
}

/* Calls `handler` for each row in the JSON array e.row, paired with the matching element of e.old. */
static void emit_row_events(struct kl_pgwire *s, struct event e, event_handler *handler, void *ctx) {
    struct kl_json_walk rows, olds;
    struct kl_slice key;
    bool has_old = e.old.len > 0 && kl_json_walk(&olds, e.old, false);
    for (bool any = e.row.len > 0 && kl_json_walk(&rows, e.row, false); any && kl_json_next(&rows, &key, &e.row);) {
        e.old = has_old && kl_json_next(&olds, &key, &e.old) ? e.old : KL_SLICE_NONE;
        e.seq = digits_of(member(e.row, "_seq"));
        handler(s, ctx, &e);
    }
}

/* Converts a live query message to events, and calls `handler` for each. The message has the WebSocket format that
 * api/messages.def defines. */
static void emit_events(struct kl_pgwire *s, struct kl_slice message, event_handler *handler, void *ctx) {
    struct kl_slice rows = member(message, "rows"), control = member(message, "batch_control");
    struct kl_slice change = member(message, "change_type"), old = member(message, "old_values");
    if (kl_slice_eq_str(member(message, "resync"), "true")) {
        handler(s, ctx, &(struct event){.change = "reset"});
    }
    if (is(change, "delete")) {
        emit_row_events(s, (struct event){.change = "delete", .row = old}, handler, ctx);
    } else {
        const char *name = "snapshot";
        if (is(change, "insert")) {
            name = "insert";
        } else if (is(change, "update")) {
            name = "update";
        }
        emit_row_events(s, (struct event){.change = name, .row = rows, .old = old}, handler, ctx);
    }
    if (rows.len > 0 && is(member(control, "status"), "ready")) {
        /* A message without a rows array is the subscription's acknowledgment. It can have the status "ready" before
         * any rows are sent, so it must not produce a "ready" event. */
        handler(s, ctx, &(struct event){.change = "ready", .seq = digits_of(member(control, "last_seq_id"))});
    }
}

/* Records an error message from a subscription as the session's error. Returns false if the message is not an error. */
static bool handle_error_message(struct kl_pgwire *s, struct kl_slice message) {
    if (!is(member(message, "type"), "error")) {
        return false;
    }
    struct kl_slice text = kl_json_text(message, "message", &s->arena);
    struct kl_slice state = kl_json_text(message, "sqlstate", &s->arena);
    /* never report 08P01 (protocol violation), which would make connection pools drop the connection */
    bool is_usable = state.len == 5 && !kl_slice_eq_str(state, "08P01");
    memcpy(s->request.sqlstate, is_usable ? state.ptr : "55000", sizeof s->request.sqlstate);
    kl_pgwire__fail(s, s->request.sqlstate, "%.*s", KL_FMT(text));
    kl_err_hint(kl_pgwire__err(s), "%.*s", KL_FMT(kl_json_text(message, "hint", &s->arena)));
    return true;
}

/* Sends a trivial request to the engine, and then runs the continuation `start`. Doing this before each subscription
 * applies the user's query rate limit, and in a cluster makes tables and topics that were created through other nodes
 * visible. */
static void sync_with_engine(struct kl_pgwire *s, kl_pgwire__step *start) {
    struct kl_pgwire__statement *any = kl_pgwire__statement_new(s, KL_S(""), KL_S("SELECT 1"));
    kl_pgwire__push_step(s, start);
    if (any != NULL) {
        kl_pgwire__describe(s, any);
        kl_pgwire__statement_unref(any);
    }
}

/* Starts a subscription as the session's current role, in its time zone. Unqualified names are resolved with the
 * session's search_path. */
static void start_query(struct kl_pgwire *s, enum kl_pgwire_feed feed, struct kl_pgwire_subscription u) {
    struct kl_slice role = kl_pgwire__current(s)->role;
    struct kl_buf text = {0};
    if (feed == KL_PGWIRE_ROWS && role.len == 0 && kl_settings_all_users(s->connection.settings)) {
        /* The subscription is rejected in this form, instead of silently covering only the caller's rows. */
        kl_buf_printf(&text, "EXECUTE AS ALL USERS (%.*s)", KL_FMT(u.sql));
        u.sql = kl_buf_view(&text);
    } else if (role.len > 0) {
        kl_sql_as_text(role, u.sql, &text);
        u.sql = kl_buf_view(&text);
        u.topic = KL_SLICE_NONE;
    }
    u.has_set_role = kl_pgwire__current(s)->has_set_role;
    u.lacks_user = kl_pgwire__current(s)->creates_users;
    u.ns = kl_pgwire__namespace(s);
    u.time = kl_session_time(&s->caller);
    s->options.ops->subscribe(s->options.ctx, feed, &u);
    kl_buf_deinit(&text);
}

/* ---- SUBSCRIBE ---- */

static const struct kl_sink_col event_columns[] = {
    {.name = KL_S("change"), .type = {.id = KL_T_TEXT}, .flags = KL_COL_NOT_NULL},
    {.name = KL_S("_seq"), .type = {.id = KL_T_BIGINT}},
    {.name = KL_S("row"), .type = {.id = KL_T_JSON, .pg = KL_PG_JSON}},
    {.name = KL_S("old"), .type = {.id = KL_T_JSON, .pg = KL_PG_JSON}},
};

enum kl_rc kl_pgwire__describe_subscribe(
    struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret) {
    ret->has_rows = true;
    ret->cols = event_columns;
    ret->n_cols = KL_LEN(event_columns);
    return KL_OK;
}

static struct kl_val json_or_null(struct kl_slice json) {
    struct kl_val v = json.len > 0 ? kl_val_text(json) : kl_val_null(KL_T_JSON);
    v.type = KL_T_JSON;
    return v;
}

static void add_row(struct kl_pgwire *s, void *ctx, const struct event *e) {
    struct kl_sink *sink = ctx;
    int64_t seq;
    const struct kl_val row[] = {kl_val_text(kl_slice_str(e->change)),
        e->seq.len > 0 && kl_parse_i64(e->seq, &seq) ? kl_val_i64(seq) : kl_val_null(KL_T_BIGINT), json_or_null(e->row),
        json_or_null(e->old)};
    if (s->rc == KL_OK) {
        s->rc = sink->row(sink, row, kl_pgwire__err(s));
    }
}

/* Replaces the portal's rows with the events of the next queued message. Returns false if no message is queued and no
 * error occurred. */
static bool load_rows(struct kl_pgwire *s, struct kl_pgwire__portal *p) {
    struct kl_slice message =
        kl_pgwire__has_stopped(s) ? KL_SLICE_NONE : s->options.ops->next_message(s->options.ctx, KL_PGWIRE_ROWS);
    kl_pgwire__rows_clear(&p->result.rows);
    p->sent = 0;
    p->origin.started_ns = 0; /* an erasure does not wait for a subscription, which receives its deletions */
    if (message.len > 0 && !handle_error_message(s, message)) {
        emit_events(s, message, add_row, &p->result.sink);
    }
    if (s->rc != KL_OK) {
        kl_pgwire__end_live(s, p);
    }
    return message.len > 0 || s->rc != KL_OK;
}

void kl_pgwire__more_rows(struct kl_pgwire *s, struct kl_pgwire__portal *p) {
    if (!load_rows(s, p)) {
        kl_pgwire__flush(s);
        s->is_paused = true;
    }
}

/* Waits for the subscription's first message, so that an error in the query is reported before RowDescription is
 * sent. */
static void await_first(struct kl_pgwire *s) {
    if (!load_rows(s, s->live)) {
        kl_pgwire__push_step(s, await_first);
        s->is_paused = true;
    }
}

static void start_rows(struct kl_pgwire *s) {
    struct kl_pgwire__portal *p = s->live;
    if (s->rc != KL_OK) {
        kl_pgwire__end_live(s, p);
        return;
    }
    kl_pgwire__push_step(s, await_first);
    start_query(s, KL_PGWIRE_ROWS,
        (struct kl_pgwire_subscription){
            .id = SUBSCRIPTION, .sql = p->text.sql, .params = {p->params, p->n_params}, .snapshot = true});
}

void kl_pgwire__subscribe(struct kl_pgwire *s, struct kl_pgwire__portal *p) {
    struct kl_sink *sink = &p->result.sink;
    if (s->live != NULL) {
        kl_pgwire__fail(s, "55006", "a connection can run only one SUBSCRIBE at a time");
        kl_err_hint(kl_pgwire__err(s), "Close the portal of the other SUBSCRIBE, or use LISTEN.");
    } else if ((s->rc = sink->begin(sink, event_columns, KL_LEN(event_columns), kl_pgwire__err(s))) == KL_OK) {
        s->live = p;
        p->result.rows.space = NULL; /* the event loop appends the rows, and must not wait for the disk */
        sync_with_engine(s, start_rows);
    }
}

/* ---- LISTEN ---- */

static size_t begin_notification(struct kl_pgwire *s, struct kl_slice channel) {
    size_t at = kl_pgwire__begin_message(&s->out, 'A');
    kl_buf_be32(&s->out, 0); /* process id of the sender, which is unknown */
    kl_pgwire__put_string(&s->out, channel);
    return at;
}

/* Writes a NotificationResponse whose payload is the event as JSON. `ctx` points to the channel name. Skips "ready"
 * events. */
static void put_change(struct kl_pgwire *s, void *ctx, const struct event *e) {
    if (strcmp(e->change, "ready") == 0) {
        return;
    }
    size_t at = begin_notification(s, *(const struct kl_slice *)ctx);
    kl_buf_printf(&s->out, "{\"change\":\"%s\"", e->change);
    if (e->seq.len > 0) {
        kl_buf_printf(&s->out, ",\"_seq\":\"%.*s\"", KL_FMT(e->seq));
    }
    if (e->row.len > 0) {
        kl_buf_printf(&s->out, ",\"row\":%.*s", KL_FMT(e->row));
    }
    if (e->old.len > 0) {
        kl_buf_printf(&s->out, ",\"old\":%.*s", KL_FMT(e->old));
    }
    kl_pgwire__put_string(&s->out, KL_S("}"));
    kl_pgwire__end_message(&s->out, at);
}

/* Writes one notification for each payload of a topic message, or for each event of a live query message. */
static void put_notifications(struct kl_pgwire *s, struct kl_slice channel, struct kl_slice message) {
    struct kl_slice payloads = member(message, "payloads"), key, quoted, text;
    struct kl_json_walk walk;
    if (payloads.len == 0 || !kl_json_walk(&walk, payloads, false)) {
        emit_events(s, message, put_change, &channel);
        return;
    }
    while (kl_json_next(&walk, &key, &quoted)) {
        if (kl_json_unquote(quoted, &s->arena, &text, kl_pgwire__err(s)) != KL_OK) {
            kl_pgwire_end(s, "53200", "out of memory: this user's connections exceed their memory budget");
            return;
        }
        size_t at = begin_notification(s, channel);
        kl_pgwire__put_string(&s->out, text);
        kl_pgwire__end_message(&s->out, at);
    }
}

/* Returns true if the response to LISTEN means that the channel is only a name, and not also a table. A channel that is
 * evidently a query keeps its errors. */
static bool names_no_table(struct kl_slice channel, struct kl_slice message) {
    struct kl_slice state = member(message, "sqlstate");
    for (size_t i = 0; i < channel.len; i++) {
        struct kl_slice word = kl_slice_head(kl_slice_from(channel, i), 7);
        if (kl_slice_ieq_str(word, "select ") || kl_slice_ieq_str(word, " where ")) {
            return false;
        }
    }
    return is(state, "42P01") || is(state, "42601") || is(state, "0A000");
}

/* Processes one queued message for the session's LISTEN channels, and returns false if there is none. Sets
 * *ret_is_response if the message is the acknowledgment or error for the channel `awaited`. */
static bool process_notification(struct kl_pgwire *s, struct kl_slice awaited, bool *ret_is_response) {
    struct kl_slice message = s->options.ops->next_message(s->options.ctx, KL_PGWIRE_NOTIFICATIONS);
    kl_arena_reset(&s->arena);
    struct kl_slice channel = message.len > 0 ? kl_json_text(message, "subscription_id", &s->arena) : KL_SLICE_NONE;
    *ret_is_response = false;
    if (channel.len == 0 || kl_map_get(&s->channels, channel) == NULL) {
        /* Ignore a message for a channel that UNLISTEN has removed since the message was queued. */
        return message.len > 0;
    }
    if (kl_slice_eq(channel, awaited) && names_no_table(channel, message)) {
        *ret_is_response = true;
        return true;
    }
    bool has_failed = handle_error_message(s, message);
    *ret_is_response = kl_slice_eq(channel, awaited) && (has_failed || is(member(message, "type"), "subscription_ack"));
    /* Drop messages for the awaited channel that precede its acknowledgment. They were queued for an earlier LISTEN,
     * possibly under another role. */
    if (!has_failed && !kl_slice_eq(channel, awaited)) {
        put_notifications(s, channel, message);
    } else if (has_failed && !*ret_is_response) {
        /* The protocol cannot report that a channel has ended, so the client would otherwise wait forever. */
        kl_err_prefix(kl_pgwire__err(s), "terminating connection: channel \"%.*s\" has ended", KL_FMT(channel));
        kl_pgwire_end(s, s->sqlstate, kl_pgwire__err(s)->msg);
    }
    return true;
}

bool kl_pgwire__send_notifications(struct kl_pgwire *s) {
    bool is_response;
    if (s->channels.count == 0 || s->activity.state != KL_ACTIVITY_IDLE) {
        return false;
    }
    bool any = process_notification(s, KL_S(""), &is_response);
    kl_pgwire__flush(s);
    return any;
}

/* Waits until the new channel's subscription is acknowledged, so that no event after LISTEN completes is missed.
 * Notifications that other channels queued earlier are sent in the meantime. */
static void await_channel(struct kl_pgwire *s) {
    const struct kl_slice *channel = s->portal->state;
    bool is_response = false;
    s->is_paused = !kl_pgwire__has_stopped(s) && !process_notification(s, *channel, &is_response);
    if (s->phase != KL_PGWIRE__READY) {
        return;
    }
    if (s->rc != KL_OK) {
        kl_pgwire__unlisten(s, *channel);
    } else if (!is_response) {
        kl_pgwire__push_step(s, await_channel);
    }
}

static void start_channel(struct kl_pgwire *s) {
    const struct kl_slice *channel = s->portal->state;
    struct kl_buf sql = {0};
    if (s->rc != KL_OK) {
        return;
    }
    kl_buf_printf(&sql, "SUBSCRIBE TO %.*s", KL_FMT(*channel));
    kl_map_put(&s->channels, *channel, kl_pgwire__listener(s));
    kl_pgwire__push_step(s, await_channel);
    start_query(s, KL_PGWIRE_NOTIFICATIONS,
        (struct kl_pgwire_subscription){.id = *channel, .topic = *channel, .sql = kl_buf_view(&sql)});
    kl_buf_deinit(&sql);
}

void kl_pgwire__listen(struct kl_pgwire *s, struct kl_slice *channel) {
    s->portal->state = channel;
    sync_with_engine(s, start_channel);
}
