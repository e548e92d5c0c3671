/* A number or a byte string is first decoded as the type that its schema declares, and then assigned to the column's
 * type. An encoding that is not known here is rejected. */
#include "modules/connectors/debezium.h"
#include "base/json.h"
#include "types/array.h"
#include "types/timestamp_number.h"

/* ---- unchanged values ---- */

#define PLACEHOLDER "__debezium_unavailable_value"
#define PLACEHOLDER_BASE64 "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="
#define PLACEHOLDER_UUID "b68a35a7-17ad-35b3-af2a-ae46edb4545a" /* derived from its MD5 hash */

static bool is_string(struct kl_slice json, const char *text) {
    return kl_json_kind(json) == KL_JSON_STRING && kl_json_string_is(json, kl_slice_str(text));
}

bool kl_connector__is_placeholder(struct kl_slice json) {
    /* An hstore has one entry, and is sent as an object or as a string. */
    if (is_string(kl_json_member(json, KL_S(PLACEHOLDER)), PLACEHOLDER) ||
        is_string(json, "{\"" PLACEHOLDER "\":\"" PLACEHOLDER "\"}")) {
        return true;
    }

    int64_t length = kl_json_kind(json) == KL_JSON_ARRAY ? kl_json_length(json) : 0;
    if (length <= 1) {
        struct kl_slice item = length == 1 ? kl_json_element(json, 0) : json;
        return is_string(item, PLACEHOLDER) || is_string(item, PLACEHOLDER_BASE64) ||
               (length == 1 && is_string(item, PLACEHOLDER_UUID));
    }

    /* An array of numbers has one element for each character. */
    bool matches = length == (int64_t)strlen(PLACEHOLDER);
    for (int64_t i = 0, code; matches && i < length; i++) {
        struct kl_slice number = kl_json_element(json, i);
        if (number.len > 2 && kl_slice_eq_str(kl_slice_from(number, number.len - 2), ".0")) {
            number.len -= 2;
        }
        matches = kl_parse_i64(number, &code) && code == PLACEHOLDER[i];
    }
    return matches;
}

bool kl_connector__lacks_placeholder(const struct kl_column *column, struct kl_slice schema) {
    struct kl_slice items = kl_json_member(schema, KL_S("items"));
    if (items.ptr == NULL) {
        return column->type.id == KL_T_ARRAY || kl_type_is_vector(column->type.id);
    }

    struct kl_slice name = kl_json_member(items, KL_S("name")), type = kl_json_member(items, KL_S("type"));
    if (name.ptr != NULL) {
        return !is_string(name, "io.debezium.data.Json") && !is_string(name, "io.debezium.data.Uuid");
    }
    /* Arrays of text and bigint have a placeholder, but those of inet and oid have the same schemas. */
    return !is_string(type, "int32") && !is_string(type, "bytes");
}

/* ---- declared types ---- */

/* The logical types that are sent as integers. The fraction converts them to days or microseconds. */
static const struct integer_type {
    const char *name;
    uint8_t id;
    int multiplier, divisor;
} integer_types[] = {
    {"io.debezium.time.Year", KL_T_BIGINT, 1, 1},
    {"io.debezium.time.Date", KL_T_DATE, 1, 1},
    {"io.debezium.time.Time", KL_T_TIME, 1000, 1},
    {"io.debezium.time.MicroTime", KL_T_TIME, 1, 1},
    {"io.debezium.time.NanoTime", KL_T_TIME, 1, 1000},
    {"io.debezium.time.Timestamp", KL_T_TIMESTAMP, 1000, 1},
    {"io.debezium.time.MicroTimestamp", KL_T_TIMESTAMP, 1, 1},
    {"io.debezium.time.NanoTimestamp", KL_T_TIMESTAMP, 1, 1000},
    {"org.apache.kafka.connect.data.Date", KL_T_DATE, 1, 1},
    {"org.apache.kafka.connect.data.Time", KL_T_TIME, 1000, 1},
    {"org.apache.kafka.connect.data.Timestamp", KL_T_TIMESTAMP, 1000, 1},
};

static enum kl_rc decode_integer(
    struct kl_slice json, const struct integer_type *type, struct kl_val *ret, struct kl_err *err) {
    int64_t n;
    if (kl_parse_i64(json, &n) && !__builtin_mul_overflow(n, type->multiplier, &n)) {
        int64_t rounded = n / type->divisor + n % type->divisor * 2 / type->divisor;
        if (!kl_type_is_temporal(type->id) || kl_temporal_fits(type->id, rounded)) {
            *ret = kl_val_int(type->id, rounded);
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_TYPE, "value of type %s is invalid or out of range", type->name);
}

/* Decodes a JSON string with Base64 into the arena. */
static enum kl_rc decode_bytes(struct kl_slice json, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    if (kl_json_kind(json) != KL_JSON_STRING) {
        return kl_fail(err, KL_E_TYPE, "value is not valid Base64");
    }
    KL_TRY(kl_json_unquote(json, arena, &json, err));

    struct kl_buf bytes = {0};
    bool is_valid = kl_base64_decode(&bytes, json, false);
    *ret = kl_val_str(KL_T_BYTES, kl_arena_dup(arena, kl_buf_view(&bytes)));
    kl_buf_deinit(&bytes);
    KL_TRY_ALLOC(ret->s != NULL, err);
    return is_valid ? KL_OK : kl_fail(err, KL_E_TYPE, "value is not valid Base64");
}

/* Decodes an unscaled big-endian integer in two's complement. `parameters` is an object with the member "scale". */
static enum kl_rc decode_decimal(
    struct kl_slice json, struct kl_slice parameters, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    if (kl_json_kind(json) == KL_JSON_NUMBER) { /* the converter has decimal.format = NUMERIC */
        return kl_val_parse(KL_TYPE_NUMERIC, json, arena, ret, err);
    }
    struct kl_val bytes = {0};
    KL_TRY(decode_bytes(json, arena, &bytes, err));
    int64_t scale;
    bool has_scale =
        kl_json_int(parameters, "scale", &scale) || kl_parse_i64(kl_json_text(parameters, "scale", arena), &scale);
    if (!has_scale || scale < -38 || scale > 38 || bytes.len == 0 || bytes.len > sizeof(__int128)) {
        return kl_fail(err, KL_E_TYPE, "decimal is invalid or has more than 38 digits");
    }

    __int128 unscaled = bytes.s[0] & 0x80 ? -1 : 0;
    for (size_t i = 0; i < bytes.len; i++) {
        unscaled = unscaled * 256 + (uint8_t)bytes.s[i];
    }
    /* Debezium removes trailing zeros, so 100 has the scale -2. */
    if (kl_dec_rescale(unscaled, 0, (int)KL_MAX(-scale, 0), &unscaled) != KL_OK) {
        return kl_fail(err, KL_E_TYPE, "decimal has more than 38 digits");
    }
    *ret = kl_val_decimal(unscaled, (uint8_t)KL_MAX(scale, 0));
    return KL_OK;
}

/* Decodes a value as the logical type `name`, which is a JSON string. */
static enum kl_rc decode_logical(struct kl_connector__field field, struct kl_slice name, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    for (size_t i = 0; i < KL_LEN(integer_types); i++) {
        if (is_string(name, integer_types[i].name)) {
            return decode_integer(field.json, &integer_types[i], ret, err);
        }
    }
    if (is_string(name, "org.apache.kafka.connect.data.Decimal")) {
        return decode_decimal(field.json, kl_json_member(field.schema, KL_S("parameters")), arena, ret, err);
    }
    if (is_string(name, "io.debezium.data.VariableScaleDecimal")) {
        return decode_decimal(kl_json_member(field.json, KL_S("value")), field.json, arena, ret, err);
    }
    return kl_fail(err, KL_E_TYPE, "type %.*s is not supported", KL_FMT(name));
}

/* ---- conversion to the column's type ---- */

enum kl_rc kl_connector__parse_text(
    struct kl_slice text, struct kl_type type, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    if (memchr(text.ptr, 0, text.len) != NULL) {
        return kl_fail(err, KL_E_TYPE, "value contains a NUL byte");
    }
    if (type.id != KL_T_TEXT) {
        return kl_val_parse(type, text, arena, ret, err);
    }
    *ret = kl_val_text(text);
    ret->flags |= KL_VAL_UNKNOWN; /* the column may be an enum */
    return KL_OK;
}

/* Converts a value that is not NULL, for any type except an array that is sent as a JSON array. */
static enum kl_rc decode_scalar(struct kl_connector__field field, struct kl_type type, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_slice name = kl_json_member(field.schema, KL_S("name"));
    struct kl_slice physical = kl_json_member(field.schema, KL_S("type"));
    bool has_schema = field.schema.ptr != NULL, is_array = is_string(physical, "array");
    struct kl_val value;

    /* Strings and vectors have their usual text form, whatever their logical type is. */
    if (name.ptr != NULL && !is_string(physical, "string") && !is_array) {
        KL_TRY(decode_logical(field, name, arena, &value, err));
        return kl_val_cast(&value, type, KL_CAST_ASSIGN, arena, ret, err);
    }
    if (is_array && kl_json_member(kl_json_member(field.schema, KL_S("items")), KL_S("name")).ptr != NULL) {
        return kl_fail(err, KL_E_TYPE, "the field is an array, but the column is not");
    }

    /* For such a column, kl_connector__lacks_placeholder needs the schema to recognize an unchanged array. */
    if (field.is_encoded && !has_schema && kl_json_kind(field.json) == KL_JSON_ARRAY && !kl_type_is_vector(type.id)) {
        return kl_fail(err, KL_E_TYPE, "the field is an array, but the column is not; set schemas.enable = true");
    }

    /* The other modes of Debezium declare a string, which could be hexadecimal or Base64. */
    if (has_schema && is_string(physical, "bytes") != (type.id == KL_T_BYTES)) {
        return kl_fail(err, KL_E_TYPE, "binary values require a BYTES column and binary.handling.mode = bytes");
    }
    if (type.id == KL_T_BYTES) {
        return decode_bytes(field.json, arena, ret, err);
    }

    if (kl_type_is_temporal(type.id) && kl_json_kind(field.json) == KL_JSON_NUMBER) {
        if (has_schema || (field.is_encoded && type.id != KL_T_DATE)) {
            return kl_fail(err, KL_E_TYPE,
                "the unit of the time is not declared; set schemas.enable = true or time.precision.mode = isostring");
        }
        KL_TRY(kl_timestamp_check_json(type, field.json, err));
        return decode_integer(field.json, &(struct integer_type){kl_type_ops(type.id)->name, type.id, 1, 1}, ret, err);
    }

    /* Debezium sends a JSON document inside a string, whereas other producers embed it. */
    struct kl_slice text = field.json;
    bool quotes_json = has_schema ? is_string(name, "io.debezium.data.Json") : field.is_encoded;
    if (kl_json_kind(text) == KL_JSON_STRING && (type.id != KL_T_JSON || quotes_json)) {
        KL_TRY(kl_json_unquote(text, arena, &text, err));
    }
    if ((type.id == KL_T_DATE || type.id == KL_T_TIME) && text.len > 0 && text.ptr[text.len - 1] == 'Z') {
        text.len--; /* time.precision.mode = isostring adds a zone to every type */
    }
    return kl_connector__parse_text(text, type, arena, ret, err);
}

enum kl_rc kl_connector__decode_field(struct kl_connector__field field, struct kl_type type, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_json_walk walk;
    if (type.id != KL_T_ARRAY || !kl_json_walk(&walk, field.json, false)) {
        return decode_scalar(field, type, arena, ret, err);
    }

    const struct kl_type element = kl_type_scalar(type);
    struct kl_array_builder out = {.arena = arena, .element = element.id};
    struct kl_connector__field item = field;
    item.schema = kl_json_member(field.schema, KL_S("items"));
    for (struct kl_slice key; kl_json_next(&walk, &key, &item.json);) {
        enum kl_json_kind kind = kl_json_kind(item.json);
        if (kind == KL_JSON_ARRAY && element.id != KL_T_JSON && !kl_type_is_vector(element.id)) {
            return kl_fail(err, KL_E_TYPE, "an array in a column must have one dimension");
        }
        struct kl_val value = kl_val_null(element.id);
        if (kind != KL_JSON_NULL) {
            KL_TRY(decode_scalar(item, element, arena, &value, err));
        }
        kl_array_add(&out, &value);
    }
    return kl_array_finish(&out, NULL, ret, err);
}
