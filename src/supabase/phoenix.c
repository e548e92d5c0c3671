#include "supabase/phoenix.h"

#include "base/json.h"

#define CLIENT_BROADCAST 3
#define JSON_PAYLOAD 1
#define BROADCAST_BYTES_MAX 61440 /* with its topic and sender, it fits into the short body of a request */

static bool is_absent(struct kl_slice json) { return json.len == 0 || kl_json_kind(json) == KL_JSON_NULL; }

/* Decodes a string without NUL bytes. An absent value is the empty string. */
static bool read_string(struct kl_slice json, struct kl_arena *arena, struct kl_slice *ret) {
    *ret = KL_S("");
    return is_absent(json) ||
           (kl_json_kind(json) == KL_JSON_STRING && kl_json_unquote(json, arena, ret, NULL) == KL_OK &&
               kl_utf8_valid(*ret) && memchr(ret->ptr, '\0', ret->len) == NULL);
}

static bool read_name(struct kl_slice json, struct kl_arena *arena, struct kl_slice *ret) {
    return read_string(json, arena, ret) && ret->len <= KL_PHOENIX_NAME_MAX;
}

/* ---- messages ---- */

static bool read_ref(struct kl_slice json, struct kl_slice *ret) {
    enum kl_json_kind kind = kl_json_kind(json);
    *ret = is_absent(json) ? KL_S("") : json;
    return is_absent(json) || ((kind == KL_JSON_STRING || kind == KL_JSON_NUMBER) && json.len <= KL_PHOENIX_NAME_MAX);
}

bool kl_phoenix_decode(
    enum kl_phoenix_version version, struct kl_slice text, struct kl_arena *arena, struct kl_phoenix_message *ret) {
    enum { JOIN_REF, REF, TOPIC, EVENT, PAYLOAD, FIELDS };
    static const char *const names[FIELDS] = {"join_ref", "ref", "topic", "event", "payload"};
    struct kl_slice fields[FIELDS] = {0}, key, value;
    struct kl_json_walk walk;
    if (!kl_json_valid(text) || !kl_json_walk(&walk, text, version == KL_PHOENIX_V1)) {
        return false;
    }
    for (size_t position = 0; kl_json_next(&walk, &key, &value); position++) {
        for (size_t i = 0; i < FIELDS; i++) {
            if (version == KL_PHOENIX_V1 ? kl_json_string_is(key, kl_slice_str(names[i])) : i == position) {
                fields[i] = value;
            }
        }
    }

    ret->payload = fields[PAYLOAD];
    return read_ref(fields[JOIN_REF], &ret->join_ref) && read_ref(fields[REF], &ret->ref) &&
           read_name(fields[TOPIC], arena, &ret->topic) && read_name(fields[EVENT], arena, &ret->event) &&
           ret->topic.len > 0 && ret->event.len > 0;
}

bool kl_phoenix_binary_to_text(struct kl_slice bytes, struct kl_buf *out) {
    enum { JOIN_REF, REF, TOPIC, EVENT, METADATA, FIELDS, HEADER_BYTES = FIELDS + 2 };
    if (bytes.len < HEADER_BYTES || bytes.ptr[0] != CLIENT_BROADCAST) {
        return false;
    }
    struct kl_slice fields[FIELDS], rest = kl_slice_from(bytes, HEADER_BYTES);
    for (size_t i = 0; i < FIELDS; i++) {
        size_t n = (uint8_t)bytes.ptr[1 + i];
        if (n > rest.len || !kl_utf8_valid(kl_slice_head(rest, n))) {
            return false;
        }
        fields[i] = kl_slice_head(rest, n);
        rest = kl_slice_from(rest, n);
    }
    bool is_json = bytes.ptr[HEADER_BYTES - 1] == JSON_PAYLOAD;
    if (is_json && !kl_json_valid(rest)) {
        return false;
    }

    for (size_t i = 0; i <= TOPIC; i++) {
        kl_buf_putc(out, i == 0 ? '[' : ',');
        if (fields[i].len > 0) {
            kl_json_str(out, fields[i]);
        } else {
            kl_buf_puts(out, "null");
        }
    }
    kl_buf_printf(out, ",\"%s\",{\"type\":\"broadcast\",\"event\":", is_json ? "broadcast" : "binary_broadcast");
    kl_json_str(out, fields[EVENT]);
    kl_buf_printf(out, ",\"payload\":%.*s}]", KL_FMT(is_json ? rest : KL_S("null")));
    return !out->failed;
}

void kl_phoenix_begin(enum kl_phoenix_version version, const struct kl_phoenix_message *m, struct kl_buf *out) {
    bool is_object = version == KL_PHOENIX_V1;
    kl_buf_putc(out, is_object ? '{' : '[');
    if (!is_object) {
        kl_buf_slice(out, m->join_ref.len > 0 ? m->join_ref : KL_S("null"));
    }
    kl_buf_puts(out, is_object ? "\"ref\":" : ",");
    kl_buf_slice(out, m->ref.len > 0 ? m->ref : KL_S("null"));
    kl_buf_puts(out, is_object ? ",\"topic\":" : ",");
    kl_json_str(out, m->topic);
    kl_buf_puts(out, is_object ? ",\"event\":" : ",");
    kl_json_str(out, m->event);
    kl_buf_puts(out, is_object ? ",\"payload\":" : ",");
}

void kl_phoenix_end(enum kl_phoenix_version version, struct kl_buf *out) {
    kl_buf_putc(out, version == KL_PHOENIX_V1 ? '}' : ']');
}

void kl_phoenix_encode(enum kl_phoenix_version version, const struct kl_phoenix_message *m, struct kl_buf *out) {
    kl_phoenix_begin(version, m, out);
    kl_buf_slice(out, m->payload);
    kl_phoenix_end(version, out);
}

enum kl_rc kl_phoenix_check_broadcast(struct kl_slice payload, struct kl_err *err) {
    if (payload.len > BROADCAST_BYTES_MAX || kl_json_kind(kl_json_member(payload, KL_S("event"))) != KL_JSON_STRING) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "a broadcast needs an event, and can have at most %d bytes", BROADCAST_BYTES_MAX);
    }
    return KL_OK;
}

/* ---- joins ---- */

/* Returns true unless the member is absent, null or false, so that no spelling of `private` is ignored. */
static bool is_set(struct kl_slice json, const char *name) {
    const struct kl_slice value = kl_json_member(json, kl_slice_str(name));
    return !is_absent(value) && kl_json_kind(value) != KL_JSON_FALSE;
}

bool kl_phoenix_is_private(struct kl_slice json) { return is_set(json, "private"); }

static unsigned operations_of(struct kl_slice event) {
    static const char *const names[] = {
        [KL_CHANGE_INSERT] = "INSERT", [KL_CHANGE_UPDATE] = "UPDATE", [KL_CHANGE_DELETE] = "DELETE"};
    unsigned operations = 0;
    for (size_t i = 0; i < KL_LEN(names); i++) {
        operations |= kl_slice_eq_str(event, "*") || kl_slice_ieq_str(event, names[i]) ? 1u << i : 0;
    }
    return operations;
}

/* Parses one binding. An unknown option is an error, because it might restrict the events. */
static enum kl_rc read_binding(
    struct kl_slice json, struct kl_arena *arena, struct kl_phoenix_binding *ret, struct kl_err *err) {
    struct kl_rest_changes changes = {0};
    struct kl_slice event = KL_S(""), key, value;
    struct kl_json_walk walk;
    for (bool is_object = kl_json_walk(&walk, json, true); is_object && kl_json_next(&walk, &key, &value);) {
        bool is_valid = true;
        if (kl_json_string_is(key, KL_S("event"))) {
            is_valid = read_name(value, arena, &event);
        } else if (kl_json_string_is(key, KL_S("schema"))) {
            is_valid = read_name(value, arena, &changes.schema);
        } else if (kl_json_string_is(key, KL_S("table"))) {
            is_valid = read_name(value, arena, &changes.table);
        } else if (kl_json_string_is(key, KL_S("filter"))) {
            is_valid = read_string(value, arena, &changes.filter);
        } else if (kl_json_string_is(key, KL_S("select")) && kl_json_kind(value) == KL_JSON_ARRAY) {
            changes.columns = value;
        } else {
            is_valid = is_absent(value) || kl_json_string_is(key, KL_S("id"));
        }
        if (!is_valid) {
            return kl_fail(err, KL_E_INVALID_INPUT, "invalid option %.*s of postgres_changes", KL_FMT(key));
        }
    }

    if (changes.table.len == 0 || kl_slice_eq_str(changes.table, "*") || changes.schema.len == 0 ||
        kl_slice_eq_str(changes.schema, "*")) {
        return kl_fail(err, KL_E_UNSUPPORTED, "postgres_changes without a schema and a table is not supported");
    }
    *ret = (struct kl_phoenix_binding){.json = json, .operations = operations_of(event), .changes = changes};
    return ret->operations != 0 ? KL_OK
                                : kl_fail(err, KL_E_INVALID_INPUT, "the event must be INSERT, UPDATE, DELETE or *");
}

enum kl_rc kl_phoenix_read_config(
    struct kl_slice json, struct kl_arena *arena, struct kl_phoenix_config *ret, struct kl_err *err) {
    const struct kl_slice broadcast = kl_json_member(json, KL_S("broadcast"));
    const struct kl_slice presence = kl_json_member(json, KL_S("presence"));
    if (is_set(broadcast, "replay") || is_set(broadcast, "replication_ready")) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the options replay and replication_ready are not supported");
    }
    *ret = (struct kl_phoenix_config){.receives_own = is_set(broadcast, "self"),
        .wants_ack = is_set(broadcast, "ack"),
        .is_private = kl_phoenix_is_private(json),
        .has_presence =
            !is_absent(presence) && kl_json_kind(kl_json_member(presence, KL_S("enabled"))) != KL_JSON_FALSE};
    if (!read_name(kl_json_member(presence, KL_S("key")), arena, &ret->presence_key)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "the presence key must be a string of at most %d bytes", KL_PHOENIX_NAME_MAX);
    }

    const struct kl_slice list = kl_json_member(json, KL_S("postgres_changes"));
    struct kl_json_walk walk;
    if (is_absent(list)) {
        return KL_OK;
    }
    if (!kl_json_walk(&walk, list, false) || kl_json_length(list) > KL_PHOENIX_BINDINGS_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "postgres_changes must be an array of at most %d bindings",
            KL_PHOENIX_BINDINGS_MAX);
    }
    ret->bindings = KL_ARENA_ARRAY(arena, struct kl_phoenix_binding, (size_t)kl_json_length(list) + 1);
    KL_TRY_ALLOC(ret->bindings != NULL, err);
    for (struct kl_slice key, value; kl_json_next(&walk, &key, &value);) {
        KL_TRY(read_binding(value, arena, &ret->bindings[ret->n_bindings++], err));
    }
    return KL_OK;
}
