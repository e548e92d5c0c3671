/* The ids and JSON bodies of outgoing messages, and dead letters. Any thread. */
#include "modules/connectors/incoming.h"
#include "modules/connectors/internal.h"

#include <inttypes.h>
#include <stdio.h>

void kl_connector__message_id(
    const struct kl_connector *c, const struct kl_connector__delivery *d, char out[KL_CONNECTOR__ID_BYTES]) {
    /* The time distinguishes messages whose offset is reused after an undetected rollback of the disk. */
    snprintf(out, KL_CONNECTOR__ID_BYTES, "msg_%016" PRIx64 "_%u_%" PRIu64 "_%" PRIx64, c->id, d->partition, d->offset,
        (uint64_t)d->timestamp_ms);
}

/* Appends a member whose value is a string or null. Bytes that are not UTF-8 become the member NAME_base64. */
static void put_string(struct kl_buf *out, const char *name, struct kl_slice bytes) {
    if (bytes.ptr == NULL) {
        kl_buf_printf(out, "\"%s\":null", name);
    } else if (kl_utf8_valid(bytes)) {
        kl_buf_printf(out, "\"%s\":", name);
        kl_json_str(out, bytes);
    } else {
        kl_buf_printf(out, "\"%s_base64\":\"", name);
        kl_base64_encode(out, bytes, false);
        kl_buf_putc(out, '"');
    }
}

void kl_connector__event_json(const struct kl_topic_event *event, struct kl_buf *out) {
    const struct kl_val time = kl_val_int(KL_T_TIMESTAMP, event->timestamp_ms * 1000);
    kl_buf_printf(out, "{\"type\":\"%.*s.%s\",\"timestamp\":", KL_FMT(event->source), event->op);
    kl_topic_export_value(&time, out);
    kl_buf_puts(out, ",\"data\":{");
    if (event->user.len > 0) {
        put_string(out, "user", event->user);
        kl_buf_putc(out, ',');
    }
    if (event->actor.len > 0) {
        put_string(out, "actor", event->actor);
        kl_buf_putc(out, ',');
    }
    if (event->cause != KL_CAUSE_WRITE) {
        kl_buf_printf(out, "\"cause\":\"%s\",", kl_cause_name(event->cause));
    }
    if (event->row.ptr != NULL) {
        kl_buf_puts(out, "\"row\":");
        kl_buf_slice(out, event->row);
    } else {
        put_string(out, "key", event->key);
        kl_buf_putc(out, ',');
        if (kl_json_valid(event->value)) {
            kl_buf_puts(out, "\"value\":");
            kl_buf_slice(out, event->value);
        } else {
            put_string(out, "value", event->value);
        }
    }
    if (event->old.ptr != NULL) {
        kl_buf_puts(out, ",\"old\":");
        kl_buf_slice(out, event->old);
    }
    kl_buf_puts(out, "}}");
}

/* Appends a JSON object, adding the member _user unless the table is SHARED. An absent object becomes null. */
static void put_with_user(const struct kl_topic_event *event, struct kl_slice object, struct kl_buf *out) {
    if (object.ptr == NULL) {
        kl_buf_puts(out, "null");
    } else if (event->is_shared) {
        kl_buf_slice(out, object);
    } else {
        kl_buf_puts(out, "{\"_user\":");
        kl_json_str(out, event->user);
        kl_buf_puts(out, object.len > 2 ? "," : "");
        kl_buf_slice(out, kl_slice_from(object, 1));
    }
}

bool kl_connector__event_key(const struct kl_topic_event *event, struct kl_buf *out) {
    if (event->row.ptr == NULL) {
        kl_buf_slice(out, event->key);
        return event->key.ptr != NULL;
    }
    if (event->primary_key.ptr != NULL) {
        put_with_user(event, event->primary_key, out);
        return true;
    }
    kl_buf_putc(out, '{');
    if (event->user.len > 0) {
        put_string(out, "_user", event->user);
        kl_buf_putc(out, ',');
    }
    put_string(out, "key", event->key);
    kl_buf_putc(out, '}');
    return true;
}

bool kl_connector__event_debezium(const struct kl_topic_event *event, struct kl_buf *out) {
    int op = event->op[0] == 'i' ? 'c' : event->op[0];
    if (event->primary_key.ptr == NULL || (op == 'u' && event->old.ptr == NULL)) {
        return false;
    }
    struct kl_slice ns = kl_connector_namespace(event->source);
    kl_buf_puts(out, "{\"before\":");
    put_with_user(event, op == 'd' ? event->row : event->old, out);
    kl_buf_puts(out, ",\"after\":");
    put_with_user(event, op == 'd' ? KL_SLICE_NONE : event->row, out);
    kl_buf_printf(out, ",\"op\":\"%c\",\"ts_ms\":%" PRId64 ",", op, event->timestamp_ms);
    kl_buf_printf(out, "\"source\":{\"connector\":\"kalamdb\",\"ts_ms\":%" PRId64 ",\"schema\":", event->timestamp_ms);
    kl_json_str(out, ns);
    kl_buf_puts(out, ",\"table\":");
    kl_json_str(out, kl_slice_from(event->source, ns.len + 1));
    kl_buf_puts(out, "}}");
    return true;
}

void kl_connector__rejected_json(
    const struct kl_connector *c, const struct kl_connector__message *message, const char *reason, struct kl_buf *out) {
    kl_buf_putc(out, '{');
    put_string(out, "connector", kl_slice_str(c->name));
    kl_buf_putc(out, ',');
    put_string(out, "topic_id", kl_slice_str(message->topic));
    kl_buf_printf(out, ",\"partition_id\":%d,\"offset\":%" PRId64 ",", message->partition, message->offset);
    put_string(out, "reason", kl_slice_str(reason));
    kl_buf_putc(out, ',');
    put_string(out, "key", message->key);
    kl_buf_putc(out, ',');
    put_string(out, "payload", message->value);
    kl_buf_putc(out, '}');
}

/* Returns the text without its last character if that was truncated. */
static struct kl_slice whole_characters(struct kl_slice text) {
    for (size_t cut = 0; cut < 4 && cut < text.len; cut++) {
        if (kl_utf8_valid(kl_slice_head(text, text.len - cut))) {
            return kl_slice_head(text, text.len - cut);
        }
    }
    return text;
}

struct kl_slice kl_connector__dead_letter_user(struct kl_slice user, bool is_row) {
    return user.len == 0 && is_row ? KL_S("root") : user;
}

void kl_connector__dead_letter_json(const struct kl_topic_cursor *cursor, const struct kl_connector__delivery *d,
    const struct kl_connector__failure *failure, const struct kl_topic_event *event, struct kl_buf *out) {
    kl_buf_putc(out, '{');
    put_string(out, "topic_id", cursor->topic->qualified);
    kl_buf_printf(out, ",\"partition_id\":%u,\"offset\":%" PRIu64 ",", d->partition, d->offset);
    put_string(out, "group_id", cursor->group);
    kl_buf_printf(out, ",\"deliveries\":%u,", d->failures);
    put_string(out, "reason", kl_slice_str(failure->reason));
    if (failure->status != 0) {
        kl_buf_printf(out, ",\"status\":%d,", failure->status);
        put_string(out, "response", whole_characters(failure->response));
    }
    kl_buf_puts(out, ",\"payload\":");
    if (event != NULL) {
        kl_connector__event_json(event, out);
    } else {
        kl_buf_puts(out, "null");
    }
    kl_buf_putc(out, '}');
}
