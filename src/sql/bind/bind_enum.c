/* Binds operations on enums. An enum is a TEXT expression with kl_expr.enum_type set. Every operation that depends on
 * that type becomes a function call, so neither executor ever orders labels:
 *
 *   x::mood, m = 'x'    _enum_value(x, T), m = _enum_value('x', T)      fails if the string is not a label
 *   m < x, ORDER BY m   _enum_position(m, T) < _enum_position(x, T)     compares in declaration order
 *   min(m)              _enum_label(min(_enum_position(m, T)), T)
 *
 * T is a constant that encodes the type (func/func_enum.c). Arrays are converted element by element. */
#include "sql/bind/bind_enum.h"
#include "sql/bind/search_path.h"
#include "sql/func/func.h"
#include "types/array.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/uses.h"

/* ---- finding the enum type ---- */

/* Returns the enum type with the given name, or NULL. `ns` is empty for an unqualified name. */
static const struct kl_enum *enum_named(const struct kl_binder *b, struct kl_slice ns, struct kl_slice name) {
    const struct kl_enum *e = NULL;
    if (b->ctx && b->ctx->cat) {
        e = kl_cat_enum(
            b->ctx->cat, kl_cat_resolve_namespace(b->ctx->cat, ns.len > 0 ? ns : b->ctx->session->ns), name);
    }
    if (!e && b->ctx && b->ctx->cat && ns.len == 0) {
        struct kl_search_path path;
        kl_sql_search_path(b->ctx->cat, b->ctx->session, &path);
        for (size_t i = 0; !e && i < path.n; i++) {
            e = kl_cat_enum(b->ctx->cat, kl_slice_str(path.names[i]), name);
        }
    }
    for (size_t i = 0; !e && (ns.len == 0 || !b->ctx) && b->table && i < b->table->n_cols; i++) {
        const struct kl_enum *own = b->table->cols[i].declared.enum_type;
        e = own && kl_slice_ieq_str(name, own->name) ? own : NULL;
    }
    return e;
}

/* Returns the enum that a type name refers to, or NULL. */
static const struct kl_enum *find_enum(const struct kl_binder *b, const PgQuery__TypeName *t) {
    const char *name = t && t->n_names > 0 && t->n_typmods == 0 ? kl_pg__string(t->names[t->n_names - 1]) : NULL;
    const char *ns = name && t->n_names > 1 ? kl_pg__string(t->names[t->n_names - 2]) : NULL;
    if (!name || (ns && strcmp(ns, "pg_catalog") == 0)) {
        return NULL;
    }
    const struct kl_enum *e = enum_named(b, kl_pg__slice(ns), kl_slice_str(name));
    return e && !ns && kl_sql__prefers_builtin_type(kl_slice_str(name), e) ? NULL : e;
}

const struct kl_enum *kl_sql__enum_of_type(const struct kl_binder *b, const PgQuery__TypeName *t) {
    const struct kl_enum *e = find_enum(b, t);
    if (e != NULL) {
        kl_uses__add(
            &(struct kl_use){.kind = KL_USE_TYPE, .location = t->location, .name = e->name, .enum_id = e->created_us});
    }
    return e;
}

/* ---- conversions ---- */

static void put_word(struct kl_buf *out, const char *word) {
    kl_buf_putc(out, (char)(KL_ENUM_LENGTH_BASE + strlen(word)));
    kl_buf_puts(out, word);
}

/* Replaces *e with name(*e, T). T holds the name and the labels of the type, each prefixed with its length. */
static enum kl_rc call(
    struct kl_binder *b, const char *name, const struct kl_enum *type, struct kl_expr **e, struct kl_err *err) {
    struct kl_expr *args[2] = {*e};
    struct kl_buf text = {0};
    kl_uses__mark_label(*e, type);
    put_word(&text, type->name);
    for (size_t i = 0; i < type->n_labels; i++) {
        put_word(&text, type->labels[i]);
    }
    enum kl_rc rc =
        text.failed ? kl_sql__no_memory(err) : kl_expr_const(&b->eb, kl_val_text(kl_buf_view(&text)), &args[1], err);
    kl_buf_deinit(&text);
    return rc == KL_OK ? kl_expr_call(&b->eb, kl_slice_str(name), args, 2, 0, e, err) : rc;
}

static bool is_array(const struct kl_expr *e) { return e->type.id == KL_T_ARRAY; }

enum kl_rc kl_sql__set_enum(struct kl_binder *b, const struct kl_enum *type, struct kl_expr **e, struct kl_err *err) {
    if ((*e)->enum_type == type) {
        return KL_OK;
    }
    struct kl_expr *copy = KL_ARENA_NEW(b->eb.arena, struct kl_expr);
    if (copy == NULL) {
        return kl_sql__no_memory(err);
    }
    *copy = **e;
    copy->enum_type = type;
    *e = copy;
    return KL_OK;
}

enum kl_rc kl_sql__enum_cast(struct kl_binder *b, const struct kl_enum *type, struct kl_expr **e, struct kl_err *err) {
    if (type != NULL) {
        KL_TRY(call(b, is_array(*e) ? ":enum_values" : "_enum_value", type, e, err));
        type = kl_enum_dup(type, b->eb.arena); /* a plan can outlive its catalog snapshot */
        KL_TRY(type != NULL ? KL_OK : kl_sql__no_memory(err));
    }
    return kl_sql__set_enum(b, type, e, err);
}

enum kl_rc kl_sql__enum_result(
    struct kl_binder *b, const struct kl_enum *type, struct kl_expr **e, struct kl_err *err) {
    if (type == NULL) {
        return KL_OK;
    }
    if (kl_type_scalar((*e)->type).id == KL_T_INT) {
        KL_TRY(call(b, is_array(*e) ? ":enum_labels" : "_enum_label", type, e, err));
    }
    return kl_sql__set_enum(b, type, e, err);
}

/* ---- common type ---- */

enum kl_rc kl_sql__enum_check(
    struct kl_binder *b, struct kl_expr *const *list, size_t n, const char *construct, struct kl_err *err) {
    const struct kl_enum *type = kl_expr__first_enum(list, n);
    for (size_t i = 0; type != NULL && i < n; i++) {
        const struct kl_enum *own = list[i]->enum_type;
        if (own != NULL && own->created_us != type->created_us) {
            kl_fail_state(err, KL_E_TYPE, construct != NULL ? KL_STATE_CANNOT_COERCE : KL_STATE_UNDEFINED_FUNCTION,
                "enum types %s and %s cannot be matched in %s", type->name, own->name,
                construct != NULL ? construct : "an operator");
            kl_err_hint(err, "Cast both values to text.");
            return KL_E_TYPE;
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__enum_unify(
    struct kl_binder *b, struct kl_expr **list, size_t n, const char *construct, struct kl_err *err) {
    const struct kl_enum *type = kl_expr__first_enum(list, n);
    if (type == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_sql__enum_check(b, list, n, construct, err));
    for (size_t i = 0; i < n; i++) {
        type = list[i]->enum_type != NULL || kl_expr__is_unknown(list[i]) ? type : NULL;
    }
    struct kl_type base = kl_expr__first_type(list, n);
    for (size_t i = 0; i < n; i++) {
        if (type == NULL) {
            KL_TRY(kl_sql__set_enum(b, NULL, &list[i], err));
        } else if (kl_expr__is_unknown(list[i])) {
            kl_uses__mark_label(list[i], type);
            KL_TRY(kl_expr__coerce(&b->eb, list[i], base, 0, &list[i], err));
            KL_TRY(kl_sql__enum_cast(b, type, &list[i], err));
        }
    }
    return KL_OK;
}

/* ---- ordering ---- */

enum kl_rc kl_sql__enum_positions(struct kl_binder *b, struct kl_expr **list, size_t n, struct kl_err *err) {
    const struct kl_enum *type = kl_expr__first_enum(list, n);
    bool has_array = false;
    KL_TRY(kl_sql__enum_check(b, list, n, NULL, err));
    for (size_t i = 0; i < n; i++) {
        has_array |= is_array(list[i]);
    }
    for (size_t i = 0; type != NULL && i < n; i++) {
        if (has_array && list[i]->type.id != KL_T_TEXT) {
            KL_TRY(kl_expr__coerce(&b->eb, list[i], kl_array_type(KL_TYPE(TEXT)), 0, &list[i], err));
        }
        KL_TRY(call(b, is_array(list[i]) ? ":enum_positions" : "_enum_position", type, &list[i], err));
    }
    return KL_OK;
}

enum kl_rc kl_sql__enum_operands(
    struct kl_binder *b, enum kl_expr_opcode op, struct kl_expr **l, struct kl_expr **r, struct kl_err *err) {
    struct kl_expr *pair[2] = {*l, *r};
    if (op >= KL_OP_LT && op <= KL_OP_GE) {
        KL_TRY(kl_sql__enum_positions(b, pair, 2, err));
    } else if (op != KL_OP_CONCAT || is_array(*l) || is_array(*r)) {
        KL_TRY(kl_sql__enum_check(b, pair, 2, NULL, err));
    }
    for (size_t i = 0; (op == KL_OP_EQ || op == KL_OP_NE) && i < 2; i++) {
        if (kl_expr__is_unknown(pair[i]) && pair[!i]->enum_type != NULL && !is_array(pair[!i])) {
            KL_TRY(call(b, "_enum_value", pair[!i]->enum_type, &pair[i], err));
        }
    }
    *l = pair[0];
    *r = pair[1];
    return KL_OK;
}

enum kl_rc kl_sql__enum_aggregate(
    struct kl_binder *b, struct kl_agg *agg, const struct kl_enum **ret, struct kl_err *err) {
    bool returns_inputs = agg->arg != NULL && agg->kind != KL_AGG_STRING && kl_type_scalar(agg->type).id == KL_T_TEXT;
    *ret = returns_inputs ? agg->arg->enum_type : NULL;
    if (*ret != NULL && (agg->kind == KL_AGG_MIN || agg->kind == KL_AGG_MAX)) {
        KL_TRY(kl_sql__enum_positions(b, (struct kl_expr **)&agg->arg, 1, err));
        agg->type = agg->arg->type;
    }
    return KL_OK;
}
