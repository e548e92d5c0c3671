/* Functions that fill the fields of a record from the members of a JSON object. */
#include "sql/expr/charged.h"
#include "sql/func/family.h"
#include "sql/func/signature.h"
#include "types/composite.h"
#include "types/timestamp_number.h"

static enum kl_rc require_kind(struct kl_slice json, enum kl_json_kind kind, struct kl_err *err) {
    if (kl_json_kind(json) == kind) {
        return KL_OK;
    }
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "cannot populate %s",
        kind == KL_JSON_OBJECT ? "a record from a non-object" : "a set of records from a non-array");
}

/* Converts a member of an object to the type of its field. */
static enum kl_rc convert_member(const struct kl_expr *e, struct kl_eval *ev, struct kl_slice json, struct kl_type to,
    struct kl_val *ret, struct kl_err *err) {
    enum kl_json_kind kind = kl_json_kind(json);
    struct kl_slice text = kl_slice_trim(json);
    if (kind == KL_JSON_NULL) {
        *ret = kl_val_null(to.id);
        return KL_OK;
    }
    if (kl_type_has_records(to)) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "populating a nested row is not supported");
    }
    if (to.id == KL_T_ARRAY && kind == KL_JSON_OBJECT) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION, "expected JSON array");
    }
    if (to.id == KL_T_ARRAY) {
        KL_TRY(kl_timestamp_check_json(to, json, err));
    }
    if (kind == KL_JSON_STRING && to.id != KL_T_JSON) {
        KL_TRY(kl_json_unquote(json, ev->arena, &text, err));
    }

    *ret = kl_val_text(text);
    ret->flags = KL_VAL_IGNORE_ZONE;
    return kl_eval_convert(ev, e->time, to, KL_CAST_ASSIGN, ret, err);
}

/* Builds one record. A field that the object does not name keeps its value in `base`, which may be NULL. */
static enum kl_rc populate(const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *base,
    struct kl_slice object, struct kl_val *ret, struct kl_err *err) {
    const struct kl_fields *fields = e->args[0]->type.fields;
    struct kl_val *vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, fields->n + 1);
    KL_TRY_ALLOC(vals != NULL, err);
    KL_TRY(require_kind(object, KL_JSON_OBJECT, err));

    struct kl_reader r = kl_record_read(base);
    for (size_t i = 0; i < fields->n; i++) {
        struct kl_type type = kl_field_type(&fields->items[i]);
        KL_TRY(kl_eval_charge(ev, KL_RECORD_FIELD_STEPS + object.len, err));
        KL_TRY(kl_record_next_as(&r, type, ev->arena, &vals[i], err));
        struct kl_slice member = kl_json_member(object, fields->items[i].name);
        if (member.ptr != NULL) {
            /* The precision of a computed decimal is not a declared limit. */
            type.precision = fields->name == NULL && type.modifier == 0 ? 0 : type.precision;
            KL_TRY(convert_member(e, ev, member, type, &vals[i], err));
        }
    }
    return kl_record_build(fields, vals, ev->arena, ret, err);
}

/* Checks the arguments, and normalizes the document *json if the function takes jsonb. */
static enum kl_rc prepare(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *json, struct kl_err *err) {
    if (e->args[0]->type.id != KL_T_RECORD) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, "the value to populate must have a row type");
    }
    if (e->args[0]->type.fields == NULL) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "could not determine the fields of the row to populate");
    }
    return kl_eval_convert(ev, e->time, kl_sig_type(e->func->params[1]), KL_CAST_EXPLICIT, json, err);
}

enum kl_rc kl_func__populate_record(KL_FUNC_ARGS) {
    struct kl_val json = args[1];
    KL_TRY(prepare(e, ev, &json, err));
    *ret = args[0];
    return json.null ? KL_OK : populate(e, ev, &args[0], kl_val_slice(&json), ret, err);
}

/* Returns the rows of json_populate_recordset() as an array. */
enum kl_rc kl_func__populate_records(KL_FUNC_ARGS) {
    struct kl_array_builder out = {.arena = ev->arena, .element = KL_T_RECORD};
    struct kl_val json = args[1], record;
    KL_TRY(prepare(e, ev, &json, err));
    struct kl_slice list = json.null ? KL_S("[]") : kl_val_slice(&json), key, object;
    KL_TRY(require_kind(list, KL_JSON_ARRAY, err));

    struct kl_json_walk w;
    for (kl_json_walk(&w, list, false); kl_json_next(&w, &key, &object);) {
        KL_TRY(populate(e, ev, &args[0], object, &record, err));
        kl_array_add(&out, &record);
    }
    return kl_array_finish(&out, NULL, ret, err);
}
