/* Implements the functions of channel_call.h. */
#include "sql/exec/channel_call.h"
#include "sql/exec/notices.h"
#include "sql/exec/subquery.h"
#include "sql/func/family.h"
#include "types/conform.h"

#define ORIGIN_BYTES_MAX 64

static const struct kl_channel_call *call_of(const struct kl_expr *e) {
    return KL_CONTAINER_OF((struct kl_func *)e->func, struct kl_channel_call, func);
}

static bool has_null_character(struct kl_slice s) { return s.len > 0 && memchr(s.ptr, '\0', s.len) != NULL; }

/* ---- policies ---- */

static bool is_time_of_message(const struct kl_column *c) {
    return strcmp(c->name, "inserted_at") == 0 || strcmp(c->name, "updated_at") == 0;
}

static bool reads_clock(const struct kl_policy_filter *filter) {
    bool reads = filter->uses & KL_USES_CLOCK;
    for (size_t i = 0; i < filter->n_cols; i++) {
        reads |= is_time_of_message(&filter->table->cols[filter->cols[i]]);
    }
    return reads;
}

/* Sets *ret to a column of the row that stands for a message. A column that the message lacks is NULL. */
static enum kl_rc read_column(const struct kl_column *c, const struct kl_broadcast *b, const char *extension,
    struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_slice text = KL_SLICE_NONE;
    struct kl_val v = kl_val_null(c->type.id);
    if (strcmp(c->name, "topic") == 0) {
        text = b->topic;
    } else if (strcmp(c->name, "extension") == 0) {
        text = kl_slice_str(extension);
    } else if (strcmp(c->name, "event") == 0) {
        text = kl_json_text(b->message, "event", ev->arena);
    } else if (strcmp(c->name, "payload") == 0) {
        text = kl_json_member(b->message, KL_S("payload"));
    } else if (strcmp(c->name, "private") == 0) {
        v = kl_val_bool(b->is_private);
    } else if (is_time_of_message(c)) {
        v = kl_val_int(KL_T_DATETIME, ev->now_us);
    }

    v = text.ptr != NULL ? kl_val_text(text) : v;
    KL_TRY(kl_val_cast(&v, c->type, KL_CAST_EXPLICIT, ev->arena, ret, err));
    return ret->null ? KL_OK : kl_val_fit(c->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

/* Sets *ret to whether a rule of the call `e` admits a message. */
static enum kl_rc test_rule(const struct kl_expr *e, const struct kl_channel_rule *rule, const struct kl_broadcast *b,
    const char *extension, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    const struct kl_policy_filter *filter = rule->filter;
    *ret = rule->is_exempt;
    if (filter == NULL) {
        return KL_OK;
    }
    const struct kl_subqueries *state = ev->subqueries;
    if (state == NULL || state->test_as == NULL || state->plan->subqueries != call_of(e)->subqueries) {
        kl_fail(err, KL_E_UNSUPPORTED, "%s() cannot be called in this statement", e->func->name);
        kl_err_hint(err, "Call it with SELECT or PERFORM.");
        return KL_E_UNSUPPORTED;
    }

    struct kl_val *row = KL_ARENA_ARRAY(ev->arena, struct kl_val, filter->table->n_cols);
    KL_TRY_ALLOC(row != NULL, err);
    for (const int16_t *col = filter->cols; col < filter->cols + filter->n_cols; col++) {
        KL_TRY(read_column(&filter->table->cols[*col], b, extension, ev, &row[*col], err));
    }
    struct kl_session session = *ev->session;
    session.channel_topic = b->topic;
    return ev->subqueries->test_as(ev->subqueries, &session, filter, row, ret, err);
}

/* Implements kalam_channel_access(). */
static enum kl_rc channel_access(KL_FUNC_ARGS) {
    const struct kl_channel_call *call = call_of(e);
    const struct {
        const struct kl_channel_rule *rule;
        const char *extension;
        enum kl_channel_access bit;
    } tests[] = {{&call->receive, "broadcast", KL_RECEIVES_BROADCASTS},
        {&call->receive, "presence", KL_RECEIVES_PRESENCES}, {&call->send, "broadcast", KL_SENDS_BROADCASTS},
        {&call->send, "presence", KL_SENDS_PRESENCES}};

    const struct kl_broadcast b = {.topic = kl_val_slice(&args[0]), .is_private = true, .message = KL_S("{}")};
    unsigned access = 0;
    for (size_t i = 0; i < KL_LEN(tests); i++) {
        const struct kl_policy_filter *filter = tests[i].rule->filter;
        bool is_admitted;
        KL_TRY(test_rule(e, tests[i].rule, &b, tests[i].extension, ev, &is_admitted, err));
        access |= is_admitted ? tests[i].bit : 0;
        access |= filter != NULL && reads_clock(filter) ? KL_ACCESS_READS_CLOCK : 0;
    }
    *ret = kl_val_int(KL_T_INT, access);
    return KL_OK;
}

/* ---- sending ---- */

static bool is_valid_topic(struct kl_slice topic) {
    return topic.len > 0 && topic.len <= KL_REALTIME_TOPIC_MAX && !has_null_character(topic);
}

static enum kl_rc publish(
    const struct kl_expr *e, const struct kl_broadcast *b, struct kl_eval *ev, struct kl_err *err) {
    struct kl_sequence_calls *request = ev->session != NULL ? ev->session->sequences : NULL;
    if (request == NULL || request->broadcast == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "%s() cannot be called in this statement", e->func->name);
    }
    return request->broadcast(request, ev->session, b, err);
}

/* Turns the error into a warning, and returns KL_OK. */
static enum kl_rc warn(struct kl_eval *ev, struct kl_err *err) {
    kl_autofree char *message = kl_xprintf("the broadcast was not sent: %s", err->msg);
    if (ev->notices != NULL) {
        kl_notices_add(ev->notices, &(struct kl_notice){.severity = KL_SEVERITY_WARNING,
                                        .sqlstate = KL_S("01000"),
                                        .message = kl_slice_str(message),
                                        .hint = kl_slice_str(err->hint)});
    }
    kl_err_clear(err);
    return KL_OK;
}

static void put_text(struct kl_buf *out, const struct kl_val *v) {
    if (v->null) {
        kl_buf_puts(out, "null");
    } else {
        kl_json_str(out, kl_val_slice(v));
    }
}

static enum kl_rc put_json(struct kl_buf *out, const struct kl_val *v, struct kl_err *err) {
    KL_TRY(v->null ? KL_OK : kl_func__check_json(v, err));
    kl_buf_slice(out, v->null ? KL_S("null") : kl_val_slice(v));
    return KL_OK;
}

/* Appends the part of a message that precedes its payload. */
static void begin_message(struct kl_buf *out, const struct kl_val *event) {
    kl_buf_puts(out, "{\"type\":\"broadcast\",\"event\":");
    put_text(out, event);
    kl_buf_puts(out, ",\"payload\":");
}

/* Completes a message, and sends it. An invalid topic, a policy or a limit only causes a warning, so that the write of
 * a trigger succeeds. Supabase's realtime.send() does the same with EXCEPTION WHEN OTHERS: see the migration
 * 20250714121412_broadcast_send_error_logging in github.com/supabase/realtime. */
static enum kl_rc send_message(const struct kl_expr *e, const struct kl_val *topic, bool is_private,
    struct kl_buf *message, struct kl_eval *ev, struct kl_err *err) {
    kl_buf_putc(message, '}');
    KL_TRY_ALLOC(!message->failed, err);
    if (topic->null || !is_valid_topic(kl_val_slice(topic))) {
        kl_fail(err, KL_E_INVALID_INPUT, "its topic is invalid");
        kl_err_hint(err, "A topic must have 1 to %d bytes.", KL_REALTIME_TOPIC_MAX);
        return warn(ev, err);
    }

    const struct kl_broadcast b = {
        .topic = kl_val_slice(topic), .is_private = is_private, .message = kl_buf_view(message)};
    bool is_admitted;
    enum kl_rc rc = test_rule(e, &call_of(e)->send, &b, "broadcast", ev, &is_admitted, err);
    if (rc != KL_OK) { /* other errors, such as a conflict, concern the whole statement */
        return rc == KL_E_TYPE || rc == KL_E_EXEC ? warn(ev, err) : rc;
    }
    if (!is_admitted) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "no policy of realtime.messages allows it");
        kl_err_hint(err, "Create a policy FOR INSERT, or declare the calling function SECURITY DEFINER.");
        return warn(ev, err);
    }
    rc = publish(e, &b, ev, err);
    return rc == KL_E_TOO_LARGE || rc == KL_E_RATE_LIMIT ? warn(ev, err) : rc;
}

static enum kl_rc realtime_send(KL_FUNC_ARGS) {
    const bool is_private = e->n_args < 4 || args[3].null || args[3].b;
    kl_auto_buf message = kl_func__buf(ev);
    begin_message(&message, &args[1]);
    KL_TRY(put_json(&message, &args[0], err));
    *ret = kl_val_text(KL_S(""));
    return send_message(e, &args[2], is_private, &message, ev, err);
}

static bool has_text(const struct kl_val *v, const char *text) {
    return !v->null && kl_slice_eq_str(kl_val_slice(v), text);
}

/* Implements realtime.broadcast_changes(). */
static enum kl_rc broadcast_changes(KL_FUNC_ARGS) {
    enum { TOPIC, EVENT, OPERATION, TABLE, SCHEMA, NEW, OLD, LEVEL };
    if (e->n_args > LEVEL && has_text(&args[LEVEL], "STATEMENT")) {
        return kl_fail(err, KL_E_EXEC, "realtime.broadcast_changes() requires a trigger FOR EACH ROW");
    }
    if (!has_text(&args[OPERATION], "INSERT") && !has_text(&args[OPERATION], "UPDATE") &&
        !has_text(&args[OPERATION], "DELETE")) {
        return kl_fail(
            err, KL_E_EXEC, "the operation of realtime.broadcast_changes() must be INSERT, UPDATE or DELETE");
    }

    kl_auto_buf message = kl_func__buf(ev);
    begin_message(&message, &args[EVENT]);
    kl_buf_puts(&message, "{\"operation\":");
    put_text(&message, &args[OPERATION]);
    kl_buf_puts(&message, ",\"schema\":");
    put_text(&message, &args[SCHEMA]);
    kl_buf_puts(&message, ",\"table\":");
    put_text(&message, &args[TABLE]);
    kl_buf_puts(&message, ",\"record\":");
    KL_TRY(put_json(&message, &args[NEW], err));
    kl_buf_puts(&message, ",\"old_record\":");
    KL_TRY(put_json(&message, &args[OLD], err));
    kl_buf_putc(&message, '}');
    *ret = kl_val_text(KL_S(""));
    return send_message(e, &args[TOPIC], true, &message, ev, err);
}

/* Implements kalam_channel_send(). */
static enum kl_rc channel_send(KL_FUNC_ARGS) {
    const bool is_presence = e->n_args == 1;
    const struct kl_broadcast b = {.topic = kl_val_slice(&args[0]),
        .is_private = true,
        .is_relayed = true,
        .message = is_presence ? KL_S("{}") : kl_val_slice(&args[1]),
        .origin = is_presence ? KL_S("") : kl_val_slice(&args[2])};
    bool is_object = kl_json_valid(b.message) && kl_json_kind(b.message) == KL_JSON_OBJECT;
    if (!is_valid_topic(b.topic) || !is_object || b.origin.len > ORIGIN_BYTES_MAX || has_null_character(b.origin)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "%s", kl_json_problem(b.message, "invalid message for a private channel"));
    }

    bool is_admitted;
    KL_TRY(test_rule(e, &call_of(e)->send, &b, is_presence ? "presence" : "broadcast", ev, &is_admitted, err));
    if (!is_admitted) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied to send on this private channel");
        kl_err_hint(err, "Create a policy FOR INSERT on realtime.messages.");
        return KL_E_PERMISSION_DENIED;
    }
    *ret = kl_val_text(KL_S(""));
    return is_presence ? KL_OK : publish(e, &b, ev, err);
}

kl_func_fn *kl_channel_function(const char *name) {
    if (strcmp(name, "realtime.send") == 0) {
        return realtime_send;
    }
    if (strcmp(name, "realtime.broadcast_changes") == 0) {
        return broadcast_changes;
    }
    if (strcmp(name, "kalam_channel_send") == 0) {
        return channel_send;
    }
    KL_ASSERT(strcmp(name, "kalam_channel_access") == 0);
    return channel_access;
}
