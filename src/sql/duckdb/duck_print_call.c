/* What calls of all kinds have in common: arguments, aggregates, windows. */
#include "sql/duckdb/duck_print_internal.h"
#include "sql/bind/routine.h"

enum kl_rc kl_dp__unknown_function(struct kl_dp *p, PgQuery__FuncCall *f) {
    struct kl_qualified own = {
        f->n_funcname > 1 ? kl_pg__string(f->funcname[0]) : NULL, kl_pg__string(f->funcname[f->n_funcname - 1])};
    if (kl_sql__find_function(p->ctx, &own) != NULL) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_dp__pos(f->location),
            "user-defined function %s() is not supported in a query that needs DuckDB", own.name);
    }
    struct kl_buf name;
    kl_buf_init(&name, 1024);
    for (size_t i = 0; i < f->n_funcname; i++) {
        kl_buf_puts(&name, i ? "." : "");
        kl_buf_puts(&name, kl_pg__string(f->funcname[i]));
    }
    kl_fail_state_at(p->err, KL_E_UNSUPPORTED, KL_STATE_UNDEFINED_FUNCTION, kl_dp__pos(f->location),
        "function %.*s(%s) with %zu arguments does not exist or is not allowed", KL_FMT(kl_buf_view(&name)),
        f->agg_star ? "*"
        : f->n_args ? "..."
                    : "",
        f->n_args);
    kl_buf_deinit(&name);
    return KL_E_UNSUPPORTED;
}

enum kl_rc kl_dp__args(struct kl_dp *p, PgQuery__FuncCall *f) {
    for (size_t i = 0; i < f->n_args; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(kl_dp__arg(p, f->args[i]));
    }
    return KL_OK;
}

static bool has_aggregate_parts(const PgQuery__FuncCall *f) {
    return f->n_agg_order || f->agg_filter || f->over || f->agg_within_group || f->agg_star || f->agg_distinct;
}

enum kl_rc kl_dp__check_plain(struct kl_dp *p, const PgQuery__FuncCall *f) {
    return has_aggregate_parts(f)
               ? kl_dp__refuse(p, f->location, "DISTINCT, ORDER BY, FILTER or OVER with this function")
               : KL_OK;
}

enum kl_rc kl_dp__want_args(struct kl_dp *p, PgQuery__FuncCall *f, size_t min, size_t max) {
    KL_TRY(kl_dp__check_plain(p, f));
    return f->n_args < min || f->n_args > max ? kl_dp__unknown_function(p, f) : KL_OK;
}

static enum kl_rc over(struct kl_dp *p, PgQuery__WindowDef *w) {
    kl_dp__puts(p, " OVER ");
    bool named = w->name && *w->name;
    p->scope->window_uses += named || (w->refname && *w->refname);
    if (named) {
        kl_dp__ident(p, w->name);
        return KL_OK;
    }
    return kl_dp__window(p, w);
}

enum kl_rc kl_dp__aggregate_tail(struct kl_dp *p, PgQuery__FuncCall *f) {
    if (f->agg_distinct) {
        KL_TRY(kl_dp__check_comparable(p, f->args, f->n_args));
    }
    p->scope->windows |= f->over != NULL;
    p->scope->aggregates |= f->over == NULL;
    if (f->agg_filter) {
        KL_TRY(kl_dp__print(p, " FILTER (WHERE %e)", f->agg_filter));
    }
    return f->over ? over(p, f->over) : KL_OK;
}

enum kl_rc kl_dp__aggregate(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    kl_buf_printf(p->out, "%s(", name);
    if (f->agg_star) {
        kl_dp__puts(p, "*");
    } else {
        kl_dp__puts(p, f->agg_distinct ? "DISTINCT " : "");
        KL_TRY(kl_dp__args(p, f));
    }
    if (f->agg_within_group) {
        kl_dp__puts(p, ") WITHIN GROUP (");
    }
    KL_TRY(kl_dp__order_by(p, f->agg_order, f->n_agg_order, false));
    kl_dp__puts(p, ")");
    return kl_dp__aggregate_tail(p, f);
}

enum kl_rc kl_dp__expand(struct kl_dp *p, PgQuery__FuncCall *f, const char *template) {
    for (const char *t = template; *t; t++) {
        bool digit = (t[0] == '$' || t[0] == '#') && t[1] >= '1' && t[1] <= '9';
        if (digit) {
            PgQuery__Node *arg = f->args[t[1] - '1'];
            KL_TRY(t[0] == '$' ? kl_dp__arg_or_array(p, arg) : kl_dp__expr(p, arg));
            t++;
        } else if (t[0] == '@') {
            kl_buf_i64(p->out, kl_dp__first_subscript(p, f->args[*++t - '1']));
        } else if (t[0] == '$' && t[1] == '*') {
            KL_TRY(kl_dp__args(p, f));
            t++;
        } else {
            kl_buf_putc(p->out, *t);
        }
    }
    return KL_OK;
}

enum kl_rc kl_dp__check_aggregate(struct kl_dp *p, PgQuery__FuncCall *f, const char *name, bool window) {
    bool ordered_set = strncmp(name, "percentile_", 11) == 0 || strcmp(name, "mode") == 0;
    if (f->agg_star && strcmp(name, "count") != 0) {
        return kl_dp__unknown_function(p, f);
    }
    if (!f->agg_star && f->n_args == 0 && strcmp(name, "count") == 0) {
        return kl_dp__unknown_function(p, f);
    }
    if (ordered_set != (bool)f->agg_within_group) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(f->location),
            ordered_set ? "%s needs WITHIN GROUP"
                        : "%s is not an ordered-set aggregate, so it cannot have WITHIN GROUP",
            name);
    }
    if (window && !f->over) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, kl_dp__pos(f->location), "window function %s requires an OVER clause", name);
    }
    return KL_OK;
}
