/* A live query over a WebSocket connection. If the connection is lost, or the server reports a retryable error, the
 * query subscribes again, at the next address if the client has several.
 *
 * `seen` is the highest _seq returned to the caller, or the position that the server reported at the end of the initial
 * load if that is higher. Each new subscription requests the changes after `seen`. If nothing has been seen yet, the
 * original options are sent again.
 *
 * Reconnection is retried for as long as the caller keeps calling kl_watch_next, with a delay that doubles from
 * RETRY_FIRST_MS to RETRY_LAST_MS. A rejected token ends the query unless it can be renewed. */
#include "client/internal.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#define RETRY_FIRST_MS 100
#define RETRY_LAST_MS 10000

struct kl_watch {
    struct kl_client *client;
    struct kl_ws *ws; /* NULL while disconnected */
    char *id, *sql;
    json_t *options;
    int64_t seen; /* _seq to resume after; -1 if nothing has been received */
    int64_t retry_at_ms;
    int retry_ms;
    json_t *message; /* latest server message, which the latest event points into */
    struct kl_err lost;
};

static enum kl_rc send_json(struct kl_watch *live, json_t *message, struct kl_err *err) {
    char *text = json_dumps(message, JSON_COMPACT);
    enum kl_rc rc = text ? kl_ws_send(live->ws, kl_slice_str(text), err)
                         : kl_fail(err, KL_E_INVALID_INPUT, "the live query is not valid UTF-8");
    free(text);
    return rc;
}

static enum kl_rc send_subscribe(struct kl_watch *live, struct kl_err *err) {
    json_t *options = live->options ? json_copy(live->options) : json_object();
    if (live->seen >= 0) {
        json_object_set_new(options, "from", json_sprintf("%lld", (long long)live->seen));
        json_object_del(options, "last_rows");
    }
    json_t *message = json_pack("{s:s, s:{s:s, s:s, s:o}}", "type", "subscribe", "subscription", "id", live->id, "sql",
        live->sql, "options", options);
    if (message == NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the live query is not valid UTF-8");
    }
    enum kl_rc rc = send_json(live, message, err);
    json_decref(message);
    return rc;
}

static enum kl_rc open_ws(struct kl_watch *live, struct kl_err *err) {
    enum kl_rc rc = kl_ws_open(live->client, &live->ws, err);
    if (rc == KL_E_INVALID_CREDENTIALS && kl_client__renew(live->client, true)) {
        rc = kl_ws_open(live->client, &live->ws, err);
    }
    KL_TRY(rc);
    return send_subscribe(live, err);
}

enum kl_rc kl_watch_start(
    struct kl_client *client, const struct kl_watch_options *options, struct kl_watch **ret, struct kl_err *err) {
    struct kl_watch *live = kl_xcalloc(1, sizeof(*live));
    live->client = client;
    live->id = options->id ? kl_xstrdup(options->id) : kl_xprintf("sub-%016llx", (unsigned long long)kl_random_u64());
    live->sql = kl_xstrdup(options->sql);
    live->options = options->options ? json_deep_copy(options->options) : NULL;
    live->seen = -1;
    live->retry_ms = RETRY_FIRST_MS;
    enum kl_rc rc = open_ws(live, err);
    if (rc != KL_OK) {
        kl_watch_free(live);
        return rc;
    }
    *ret = live;
    return KL_OK;
}

void kl_watch_free(struct kl_watch *live) {
    if (live == NULL) {
        return;
    }
    if (live->ws != NULL) {
        json_t *message = json_pack("{s:s, s:s}", "type", "unsubscribe", "subscription_id", live->id);
        if (message != NULL) {
            /* Closing the socket also ends the subscription. */
            (void)send_json(live, message, NULL);
            json_decref(message);
        }
        kl_ws_free(live->ws);
    }
    json_decref(live->message);
    json_decref(live->options);
    free(live->id);
    free(live->sql);
    free(live);
}

/* ---- events ---- */

static int64_t as_seq(const json_t *value) {
    int64_t seq = -1;
    if (json_is_string(value)) {
        struct kl_slice text = kl_slice(json_string_value(value), json_string_length(value));
        return kl_parse_i64(text, &seq) ? seq : -1;
    }
    return json_is_integer(value) ? json_integer_value(value) : -1;
}

static void advance_seen(struct kl_watch *live, const json_t *rows) {
    size_t i;
    json_t *row;
    json_array_foreach(rows, i, row) { live->seen = KL_MAX(live->seen, as_seq(json_object_get(row, "_seq"))); }
}

static bool rows_ok(const json_t *rows, bool needed) {
    size_t i;
    json_t *row;
    if (rows == NULL || json_is_null(rows)) {
        return !needed;
    }
    json_array_foreach(rows, i, row) {
        if (!json_is_object(row)) {
            return false;
        }
    }
    return json_is_array(rows);
}

static bool is_ready(const json_t *control) {
    const char *status = json_string_value(json_object_get(control, "status"));
    return (status && strcmp(status, "ready") == 0) || json_is_false(json_object_get(control, "has_more"));
}

static enum kl_rc bad_message(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the server sent an invalid live query message");
}

/* Converts a subscription_ack message to an event, and resets the reconnection delay. */
static enum kl_rc handle_ack(struct kl_watch *live, struct kl_watch_event *ret, struct kl_err *err) {
    json_t *schema = json_object_get(live->message, "schema"), *column;
    size_t i;
    json_array_foreach(schema, i, column) {
        if (!json_is_string(json_object_get(column, "name"))) {
            return bad_message(err);
        }
    }
    if (!json_is_array(schema)) {
        return bad_message(err);
    }
    live->retry_ms = RETRY_FIRST_MS;
    ret->kind = KL_WATCH_ACK;
    ret->schema = schema;
    ret->order = json_object_get(live->message, "order");
    ret->resync = json_is_true(json_object_get(live->message, "resync"));
    ret->ready = is_ready(json_object_get(live->message, "batch_control"));
    if (ret->resync) {
        /* Discard the resume position, so that the next subscription loads all rows again if the connection is lost
         * during this reload. */
        live->seen = -1;
    }
    return KL_OK;
}

/* Converts an initial_data_batch message to an event. */
static enum kl_rc handle_batch(struct kl_watch *live, struct kl_watch_event *ret, struct kl_err *err) {
    json_t *control = json_object_get(live->message, "batch_control");
    ret->kind = KL_WATCH_ROWS;
    ret->rows = json_object_get(live->message, "rows");
    if (!rows_ok(ret->rows, true)) {
        return bad_message(err);
    }
    ret->ready = is_ready(control);
    advance_seen(live, ret->rows);
    if (ret->ready) {
        /* Use last_seq_id as the resume position only in the last batch of initial rows. In an earlier batch it may
         * already be past rows that have not arrived. */
        live->seen = KL_MAX(live->seen, as_seq(json_object_get(control, "last_seq_id")));
    }
    return KL_OK;
}

/* Converts a change message to an insert, update or delete event, and advances `seen`, the _seq to resume after. */
static enum kl_rc handle_change(struct kl_watch *live, struct kl_watch_event *ret, struct kl_err *err) {
    const char *type = json_string_value(json_object_get(live->message, "change_type"));
    ret->rows = json_object_get(live->message, "rows");
    ret->old_values = json_object_get(live->message, "old_values");
    if (type == NULL) {
        return bad_message(err);
    }
    if (strcmp(type, "insert") == 0) {
        ret->kind = KL_WATCH_INSERT;
    } else if (strcmp(type, "update") == 0) {
        ret->kind = KL_WATCH_UPDATE;
    } else if (strcmp(type, "delete") == 0) {
        ret->kind = KL_WATCH_DELETE;
    } else {
        return bad_message(err);
    }
    bool is_delete = ret->kind == KL_WATCH_DELETE;
    if (!rows_ok(ret->rows, !is_delete) || !rows_ok(ret->old_values, is_delete)) {
        return bad_message(err);
    }
    advance_seen(live, ret->rows);
    advance_seen(live, ret->old_values);
    return KL_OK;
}

static void handle_disconnect(struct kl_watch *live, struct kl_watch_event *ret) {
    kl_ws_free(live->ws);
    live->ws = NULL;
    kl_client__fail_over(live->client);
    live->retry_at_ms = kl_clock_mono_ms() + live->retry_ms;
    live->retry_ms = KL_MIN(live->retry_ms * 2, RETRY_LAST_MS);
    *ret = (struct kl_watch_event){.kind = KL_WATCH_LOST, .message = live->lost.msg};
}

/* Returns true if a new subscription may succeed after an error message. It cannot if the error names another group,
 * because this client does not connect to a specific group. */
static bool is_retryable(const json_t *message) {
    return json_is_true(json_object_get(message, "retryable")) && json_object_get(message, "group") == NULL;
}

static enum kl_rc read_error(struct kl_watch *live, struct kl_err *err) {
    const char *code = json_string_value(json_object_get(live->message, "code"));
    const char *message = json_string_value(json_object_get(live->message, "message"));
    const char *hint = json_string_value(json_object_get(live->message, "hint"));
    kl_fail(err, KL_E_EXEC, "%s: %s", code ? code : "error", message ? message : "no reason given");
    kl_err_hint(err, "%s", hint ? hint : "");
    return KL_E_EXEC;
}

/* Parses one server message, and sets *ret_event if it produces an event in *ret. Messages of unknown types or for
 * other subscriptions are ignored. */
static enum kl_rc handle_message(
    struct kl_watch *live, struct kl_slice text, struct kl_watch_event *ret, bool *ret_event, struct kl_err *err) {
    json_decref(live->message);
    live->message = kl_client__json_tree(text);
    const char *type = json_string_value(json_object_get(live->message, "type"));
    const char *id = json_string_value(json_object_get(live->message, "subscription_id"));
    if (type == NULL) {
        return bad_message(err);
    }
    if (strcmp(type, "error") == 0 && is_retryable(live->message)) {
        (void)read_error(live, &live->lost);
        handle_disconnect(live, ret);
        *ret_event = true;
        return KL_OK;
    }
    if (strcmp(type, "error") == 0) {
        return read_error(live, err);
    }
    if (id == NULL || strcmp(id, live->id) != 0) {
        return KL_OK;
    }
    *ret = (struct kl_watch_event){0};
    *ret_event = true;
    if (strcmp(type, "subscription_ack") == 0) {
        return handle_ack(live, ret, err);
    }
    if (strcmp(type, "initial_data_batch") == 0) {
        return handle_batch(live, ret, err);
    }
    if (strcmp(type, "change") == 0) {
        return handle_change(live, ret, err);
    }
    *ret_event = false; /* ignore message types from newer servers */
    return KL_OK;
}

/* Sleeps until the monotonic time `until`. Returns KL_E_CANCELLED early if the cancel descriptor becomes readable. */
static enum kl_rc sleep_until(struct kl_watch *live, int64_t until, struct kl_err *err) {
    for (;;) {
        int64_t left = until - kl_clock_mono_ms();
        struct pollfd p = {.fd = live->client->options.cancel_fd, .events = POLLIN};
        int n = poll(&p, 1, left <= 0 ? 0 : (int)KL_MIN(left, 3600000));
        if (n > 0) {
            return kl_fail(err, KL_E_CANCELLED, "cancelled");
        }
        if (kl_clock_mono_ms() >= until) {
            return KL_OK;
        }
    }
}

static bool is_disconnect(enum kl_rc rc) { return rc == KL_E_IO || rc == KL_E_END; }

/* Reconnects and subscribes again, with exponential backoff. Returns KL_E_TIMEOUT if the time `end` is reached
 * first. */
static enum kl_rc reopen(struct kl_watch *live, int64_t end, struct kl_err *err) {
    while (live->ws == NULL) {
        KL_TRY(sleep_until(live, KL_MIN(end, live->retry_at_ms), err));
        if (kl_clock_mono_ms() < live->retry_at_ms) {
            return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for the live query to reconnect");
        }
        enum kl_rc rc = open_ws(live, err);
        if (rc == KL_OK) {
            return KL_OK;
        }
        if (!is_disconnect(rc) && rc != KL_E_TIMEOUT) {
            return rc;
        }
        struct kl_watch_event unused;
        handle_disconnect(live, &unused);
    }
    return KL_OK;
}

enum kl_rc kl_watch_next(struct kl_watch *live, int timeout_ms, struct kl_watch_event *ret, struct kl_err *err) {
    int64_t end = timeout_ms < 0 ? INT64_MAX : kl_clock_mono_ms() + timeout_ms;
    for (;;) {
        if (live->ws == NULL) {
            KL_TRY(reopen(live, end, err));
        }
        int64_t left = end == INT64_MAX ? -1 : KL_MAX(end - kl_clock_mono_ms(), 0);
        struct kl_slice text;
        enum kl_rc rc = kl_ws_recv(live->ws, left < 0 ? -1 : (int)KL_MIN(left, INT32_MAX), &text, &live->lost);
        if (is_disconnect(rc)) {
            handle_disconnect(live, ret);
            return KL_OK;
        }
        if (rc != KL_OK) {
            if (err != NULL) {
                *err = live->lost;
            }
            return rc;
        }
        bool event = false;
        KL_TRY(handle_message(live, text, ret, &event, err));
        if (event) {
            return KL_OK;
        }
    }
}
