#include "sql/expr/long_names.h"

#include "catalog/catalog.h"
#include "sql/expr/node.h"
#include "types/array.h"
#include "types/pg_type.h"

static const struct kl_func name_function = {.name = "name"};

static struct kl_val cut(struct kl_val v) {
    return v.null ? v : kl_val_text(kl_utf8_cut(kl_val_slice(&v), KL_NAME_PARSED_BYTES));
}

/* Truncates a name, or each element of an array. */
static enum kl_rc eval_name(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(kl_expr_eval(e->args[0], ev, ret, err));
    if (ret->null || e->type.id != KL_T_ARRAY) {
        *ret = cut(*ret);
        return KL_OK;
    }

    KL_TRY(kl_eval_charge(ev, kl_val_borrowed(ret), err));
    struct kl_array_reader r = kl_array_read(ret);
    struct kl_array_builder names = {.arena = ev->arena, .element = KL_T_TEXT};
    for (struct kl_val v; kl_array_next(&r, &v);) {
        v = cut(v);
        kl_array_add(&names, &v);
    }
    return kl_array_finish(&names, NULL, ret, err);
}

static bool is_name(const struct kl_expr *e) { return (e->type.pg & ~KL_PG_ARRAY) == KL_PG_NAME; }

enum kl_rc kl_expr_to_name(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err) {
    if (!is_name(*e)) {
        KL_TRY(kl_expr_cast(b, *e, kl_pg_type(KL_PG_NAME), 0, e, err)); /* gives a parameter its type */
    }
    struct kl_expr *call;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, (*e)->type, e, 1, &call, err));
    call->func = &name_function;
    call->eval = eval_name;
    *e = kl_expr__finish(b, call);
    return KL_OK;
}

enum kl_rc kl_expr_truncate_names(
    struct kl_expr_builder *b, struct kl_expr **name, struct kl_expr **others, size_t n, struct kl_err *err) {
    bool is_cut = false;
    for (size_t i = 0; is_name(*name) && (*name)->type.id == KL_T_TEXT && i < n; i++) {
        const struct kl_expr *e = others[i];
        if ((!kl_expr__is_unknown(e) && !is_name(e)) || e->flags & (KL_EXPR_ROW | KL_EXPR_OUTER_PARAM)) {
            continue;
        }
        if (!kl_expr__is_const(e) || (!e->value.null && e->value.len >= KL_NAME_PARSED_BYTES)) {
            is_cut = true;
            KL_TRY(kl_expr_to_name(b, &others[i], err));
        }
    }
    return is_cut ? kl_expr_to_name(b, name, err) : KL_OK;
}
