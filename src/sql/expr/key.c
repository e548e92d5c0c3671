/* Builds the comparison keys of expressions. See key.h. */
#include "sql/expr/key.h"
#include "sql/expr/record.h"
#include "sql/expr/wrapper.h"

static enum kl_rc eval_key(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    return kl_eval_key(ev, e->args[0]->type, KL_KEY_ORDER, ret, err);
}

bool kl_expr_is_key(const struct kl_expr *e) { return kl_expr__function(e) == eval_key; }

enum kl_rc kl_expr_key(struct kl_expr_builder *b, enum kl_key_use use, struct kl_expr **e, struct kl_err *err) {
    static const struct kl_func function = {.name = "comparison_key"};
    if (!kl_type_has_key((*e)->type, use)) {
        return KL_OK;
    }
    return kl_expr__wrap(b, &function, eval_key, kl_type_of_key((*e)->type), e, err);
}

enum kl_rc kl_expr_check_order(struct kl_type t, struct kl_err *err) {
    /* PostgreSQL sorts these types by the size of its own storage format. */
    t = kl_type_scalar(t);
    if (t.id == KL_T_TSVECTOR || t.pg == KL_PG_TSQUERY) {
        kl_fail(
            err, KL_E_UNSUPPORTED, "ordering values of type %s is not supported", kl_pg_types[kl_pg_type_id(t)].name);
        kl_err_hint(err, "Sort by ts_rank(), or cast the values to text.");
        return KL_E_UNSUPPORTED;
    }
    for (size_t i = 0; kl_type_fields(t) != NULL && i < t.fields->n; i++) {
        KL_TRY(kl_expr_check_order(t.fields->items[i].type, err));
    }
    return kl_type_check_comparable(t, err);
}

enum kl_rc kl_expr_sort_key(struct kl_expr_builder *b, const struct kl_expr **e, struct kl_err *err) {
    KL_TRY(kl_expr_check_order((*e)->type, err));
    return kl_expr_key(b, KL_KEY_ORDER, (struct kl_expr **)e, err);
}

/* Returns the first type among the operands that has its own rules of comparison, or KL_T_NULL. Next to an array, a
 * JSON parameter is an array too. */
static struct kl_type deciding_type(struct kl_expr *const *operands, size_t n) {
    bool has_array = false;
    for (size_t i = 0; i < n; i++) {
        has_array |= operands[i]->type.id == KL_T_ARRAY;
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_type t = operands[i]->type;
        if ((t.id == KL_T_ARRAY) == has_array && (kl_type_has_key(t, KL_KEY_ORDER) || kl_type_is_bpchar(t))) {
            return kl_type_unmodified(t);
        }
    }
    return KL_TYPE(NULL);
}

/* Gives the same fields to operands that are records, or arrays of them. `type` is the type of one of them. */
static enum kl_rc match_records(
    struct kl_expr_builder *b, struct kl_type type, struct kl_expr **operands, size_t n, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        struct kl_type own = operands[i]->type;
        KL_TRY(kl_sql__work(type.fields != NULL ? KL_RECORD_FIELD_STEPS * type.fields->n_nested : 0, err));
        KL_TRY(kl_type_check_comparable(own, err));
        if (!kl_type_merge(type, own, b->arena, &type)) {
            return kl_fail_state(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION,
                "cannot compare type record%s with type %s%s", type.id == KL_T_ARRAY ? "[]" : "",
                kl_type_ops(kl_type_scalar(own).id)->name, own.id == KL_T_ARRAY ? "[]" : "");
        }
    }
    if (kl_type_check_comparable(type, NULL) != KL_OK) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, "cannot compare rows whose fields differ in number or type");
    }

    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr_type_fields(b, &operands[i], type.fields, err));
        KL_TRY(kl_expr_convert(b, &operands[i], type, KL_CAST_IMPLICIT, 0, err));
    }
    return KL_OK;
}

enum kl_rc kl_expr_match_keys(struct kl_expr_builder *b, enum kl_key_use use, struct kl_expr **operands, size_t n,
    bool *ret_uses_keys, struct kl_err *err) {
    struct kl_type type = deciding_type(operands, n);
    *ret_uses_keys = type.id != KL_T_NULL;
    if (kl_type_has_records(type)) {
        return match_records(b, type, operands, n, err);
    }
    for (size_t i = 0; *ret_uses_keys && i < n; i++) {
        struct kl_type own = operands[i]->type;
        bool is_untyped = own.id == KL_T_NULL || (type.id == KL_T_ARRAY && kl_expr__is_json_param(operands[i]));
        if (!is_untyped && (own.id != type.id || kl_type_scalar(own).id != kl_type_scalar(type).id)) {
            *ret_uses_keys = false;
            return KL_OK;
        }
        KL_TRY(kl_expr__check_enums(type, own, NULL, err));

        /* As in PostgreSQL, CHAR(n) makes a varchar ignore its trailing spaces, but not a text. */
        bool adopts = kl_type_is_bpchar(type) ? (own.pg & ~KL_PG_ARRAY) == KL_PG_VARCHAR
                                              : kl_type_enum(type) != NULL && use == KL_KEY_ORDER;
        if (is_untyped || adopts) {
            KL_TRY(kl_expr_convert(b, &operands[i], type, KL_CAST_IMPLICIT, 0, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_expr_operand_keys(
    struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr **operands, size_t n, struct kl_err *err) {
    enum kl_key_use use = op == KL_OP_EQ || op == KL_OP_NE ? KL_KEY_EQUALITY : KL_KEY_ORDER;
    for (size_t i = 0; use == KL_KEY_ORDER && i < n; i++) {
        KL_TRY(kl_expr_check_order(operands[i]->type, err));
    }

    bool uses_keys;
    KL_TRY(kl_expr_match_keys(b, use, operands, n, &uses_keys, err));
    for (size_t i = 0; uses_keys && i < n; i++) {
        KL_TRY(kl_expr_key(b, use, &operands[i], err));
    }
    return KL_OK;
}
