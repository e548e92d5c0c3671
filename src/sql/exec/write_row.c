/* Evaluates the values that a write stores: the rows of an INSERT, the new values of an UPDATE, and defaults. The
 * functions are stateless and may run on any thread. */
#include "catalog/domain.h"
#include "sql/exec/exec.h"
#include "sql/expr/charged.h"
#include "sql/plan/insert_owners.h"
#include "types/array.h"

static enum kl_rc to_embedding(const struct kl_column *c, struct kl_eval *ev, struct kl_val *v, struct kl_err *err) {
    struct kl_type any = c->type;
    any.dim = 0;
    v->flags |= v->type == KL_T_TEXT ? KL_VAL_UNKNOWN : 0; /* a computed string is parsed like a literal */
    KL_TRY(kl_eval_cast(ev, ev->time, any, KL_CAST_ASSIGN, v, err));
    size_t dim = v->len / sizeof(float);
    if (!v->null && c->type.dim != 0 && dim != c->type.dim) {
        return kl_fail(err, KL_E_TYPE, "Embedding dimension mismatch for column '%s': expected %u, got %zu", c->name,
            (unsigned)c->type.dim, dim);
    }
    return KL_OK;
}

/* Casts *v to the column's type, with the rules for assignment. */
static enum kl_rc to_column(const struct kl_column *c, struct kl_eval *ev, struct kl_val *v, struct kl_err *err) {
    /* A value that already has the column's type needs no cast, except that a DECIMAL must also match the scale, and an
     * EMBEDDING the dimension. The cast also validates an ENCRYPTED value and converts the elements of an array. */
    bool same = v->type == c->type.id && !v->null && !(v->flags & KL_VAL_UNKNOWN) && v->type != KL_T_DECIMAL &&
                v->type != KL_T_EMBEDDING && v->type != KL_T_ENCRYPTED && v->type != KL_T_ARRAY;
    if (kl_type_is_vector(c->type.id) && !v->null) {
        return to_embedding(c, ev, v, err);
    }
    return same ? KL_OK : kl_eval_cast(ev, ev->time, c->type, KL_CAST_ASSIGN, v, err);
}

static enum kl_rc check_not_null(
    const struct kl_table *t, const struct kl_column *c, const struct kl_val *v, size_t row, struct kl_err *err) {
    if (!v->null || c->nullable || c->def.kind == KL_DEFAULT_GENERATED) { /* checked by kl__dml_finish_row */
        return KL_OK;
    }
    if (row > 0) {
        kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION,
            "NOT NULL constraint violation: column '%s' cannot be NULL (row %zu)", c->name, row);
    } else {
        kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION,
            "NOT NULL constraint violation: column '%s' cannot be NULL", c->name);
    }
    kl_err_set_column(err, t->ns, t->name, c->name);
    return KL_E_CONSTRAINT;
}

static enum kl_rc fit_column(const struct kl_column *c, struct kl_eval *ev, struct kl_val *v, struct kl_err *err) {
    if (!kl_type_needs_fit(c->type) && c->type.id != KL_T_ARRAY) {
        return KL_OK;
    }
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    enum kl_rc rc = kl_steps_leave(outer, kl_column_fit(c->type, ev->arena, v, err), err);
    if (rc != KL_OK && c->type.id != KL_T_JSON) { /* the errors of jsonb have their own hints */
        kl_err_hint(err, "The value was assigned to column \"%s\".", c->name);
    }
    return rc;
}

static enum kl_rc generated_text(struct kl_eval *ev, const char *text, struct kl_val *ret, struct kl_err *err) {
    struct kl_slice s = kl_arena_dup(ev->arena, kl_slice_str(text));
    KL_TRY_ALLOC(s.ptr, err);
    *ret = kl_val_text(s);
    ret->flags = KL_VAL_UNKNOWN; /* untyped, so that UUID_V7() can be cast to a UUID column */
    return KL_OK;
}

enum kl_rc kl_sql_eval_default(
    const struct kl_column *c, const struct kl_expr *expr, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    char text[40];
    uint8_t uuid[16];
    switch (c->def.kind) {
    case KL_DEFAULT_NONE:
        *ret = kl_val_null(c->type.id);
        return expr != NULL ? kl_expr_eval(expr, ev, ret, err) : KL_OK; /* the default of a domain */
    case KL_DEFAULT_GENERATED:                                          /* computed when the rest of the row is final */
        *ret = kl_val_null(c->type.id);
        return KL_OK;
    case KL_DEFAULT_LITERAL:
        *ret = c->def.value;
        return KL_OK;
    case KL_DEFAULT_EXPR:
        return kl_expr_eval(expr, ev, ret, err);
    case KL_DEFAULT_NOW:
        *ret = kl_val_int(KL_T_DATETIME, ev->now_us);
        if (c->type.id != KL_T_DATETIME) {
            *ret = kl_val_int(KL_T_TIMESTAMP, kl_val_local_us(ev->time, ret));
        }
        break;
    case KL_DEFAULT_SNOWFLAKE:
        *ret = kl_val_i64(kl_snowflake_next(ev->ids));
        break;
    case KL_DEFAULT_SEQUENCE:
    case KL_DEFAULT_NEXTVAL:
        *ret = kl_val_int(c->type.id, 0);
        return ev->serials->next(ev->serials, c, &ret->i, err);
    case KL_DEFAULT_UUID_V7:
        kl_uuid_v7(ev->ids, uuid);
        kl_uuid_format(uuid, text);
        KL_TRY(generated_text(ev, text, ret, err));
        break;
    case KL_DEFAULT_ULID:
        kl_ulid(ev->ids, text);
        KL_TRY(generated_text(ev, text, ret, err));
        break;
    case KL_DEFAULT_CURRENT_USER:
        *ret = kl_val_text(ev->session->user);
        break;
    default:
        return kl_fail(err, KL_E_CORRUPT, "column \"%s\" has an unknown kind of default", c->name);
    }
    struct kl_val value = *ret;
    return kl_val_cast(&value, c->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

bool kl_sql__convert_cells(
    const struct kl_plan *plan, struct kl_val *vals, size_t width, size_t rows, struct kl_arena *arena) {
    const struct kl_plan_insert *ins = plan->insert;
    struct kl_eval ev = {.arena = arena, .time = plan->time, .steps = kl_sql__cast_steps()};
    for (size_t i = 0; i < ins->n_targets; i++) {
        const struct kl_expr *cell = ins->cells[i];
        if (!cell || cell->kind != KL_EXPR_KIND_PARAM || cell->type.id != KL_T_NULL) {
            continue;
        }
        const struct kl_column *c = &plan->table->cols[ins->targets[i]];
        for (size_t r = 0; r < rows; r++) {
            struct kl_val *v = &vals[r * width + cell->index], value = *v;
            if (!v->null && kl_type_is_integer(v->type) && kl_type_is_temporal(c->type.id)) {
                return false;
            }
            if (to_column(c, &ev, &value, NULL) == KL_OK) {
                *v = value;
            }
        }
    }
    return true;
}

static const struct kl_expr *default_of(const struct kl_plan *plan, size_t col) {
    return plan->write->defaults ? plan->write->defaults[col] : NULL;
}

/* Fills the columns that have no explicit value with their defaults, and checks every column against its NOT NULL
 * constraint and declared type. */
static enum kl_rc complete_row(const struct kl_plan *plan, const bool *has_value, size_t number, struct kl_eval *ev,
    struct kl_val *vals, struct kl_err *err) {
    const struct kl_table *t = plan->table;
    for (size_t col = 0; col < t->n_cols; col++) {
        enum kl_rc rc =
            has_value[col] ? KL_OK : kl_sql_eval_default(&t->cols[col], default_of(plan, col), ev, &vals[col], err);
        if (rc == KL_E_TYPE && t->cols[col].type.id == KL_T_UUID) {
            kl_err_hint(err,
                "The value is the default of column \"%s\". The ID of an account created with CREATE USER is its name, "
                "so specify a value for the column or change its type to TEXT.",
                t->cols[col].name);
        }
        KL_TRY(rc);
        if (plan->write->before_insert == NULL) { /* otherwise checked after the triggers */
            KL_TRY(check_not_null(t, &t->cols[col], &vals[col], number, err));
        }
        KL_TRY(fit_column(&t->cols[col], ev, &vals[col], err));
    }
    return KL_OK;
}

static const struct kl_expr *const *cells_of(const struct kl_plan_insert *ins, size_t r) {
    return ins->cells + (ins->n_rows == 1 ? 0 : r) * ins->n_targets;
}

bool kl_sql_uses_default(const struct kl_bound *b, size_t r, unsigned col) {
    const struct kl_plan_insert *ins = b->plan->insert;
    for (size_t i = 0; i < ins->n_targets; i++) {
        if (ins->targets[i] == col) {
            return ins->cells && !cells_of(ins, r)[i];
        }
    }
    return true;
}

enum kl_rc kl_sql_insert_row(
    const struct kl_bound *b, size_t r, struct kl_eval *ev, struct kl_val *vals, struct kl_err *err) {
    const struct kl_plan_insert *ins = b->plan->insert;
    const struct kl_table *t = b->plan->table;
    struct kl_eval row = *ev;
    bool *has_value = KL_ARENA_ARRAY(ev->arena, bool, t->n_cols + 1);
    KL_TRY_ALLOC(has_value, err);
    /* In a collapsed VALUES list, all rows share the same expressions, and each row has its own range of parameter
     * values and their casts. */
    size_t width = b->plan->n_values + b->plan->n_derived;
    bool collapsed = b->plan->insert->n_rows == 1 && b->n_rows > 1;
    row.params = collapsed ? b->vals + r * width : b->vals;
    row.n_params = collapsed ? width : b->n_vals;
    row.row = NULL;
    const struct kl_expr *const *cells = cells_of(ins, r);
    for (size_t i = 0; i < ins->n_targets; i++) {
        unsigned col = ins->targets[i];
        if (cells[i]) {
            KL_TRY(kl_expr_eval(cells[i], &row, &vals[col], err));
            KL_TRY(to_column(&t->cols[col], &row, &vals[col], err));
            has_value[col] = true;
        }
    }
    return complete_row(b->plan, has_value, r + 1, &row, vals, err);
}

enum kl_rc kl_sql_insert_query_row(const struct kl_bound *b, const struct kl_val *input, size_t number,
    struct kl_eval *ev, struct kl_val *vals, struct kl_err *err) {
    const struct kl_plan_insert *ins = b->plan->insert;
    const struct kl_table *t = b->plan->table;
    const struct kl_plan *query = b->plan->write->query;
    bool lists_defaults = query && kl_insert_owners(b->plan)->lists_defaults;
    bool *has_value = KL_ARENA_ARRAY(ev->arena, bool, t->n_cols + 1);
    KL_TRY_ALLOC(has_value, err);
    for (size_t i = 0; i < ins->n_targets; i++) {
        unsigned col = ins->targets[i];
        if (input[i].flags & KL_VAL_ABSENT || (lists_defaults && input[ins->n_targets].s[i] == KL_CELL_DEFAULT)) {
            continue;
        }
        vals[col] = input[i];
        KL_TRY(to_column(&t->cols[col], ev, &vals[col], err));
        has_value[col] = true;
    }
    return complete_row(b->plan, has_value, number, ev, vals, err);
}

/* ---- updating a row ---- */
enum kl_rc kl_sql_assign(
    const struct kl_table *t, const struct kl_column *c, struct kl_eval *ev, struct kl_val *v, struct kl_err *err) {
    KL_TRY(to_column(c, ev, v, err));
    KL_TRY(check_not_null(t, c, v, 0, err));
    return fit_column(c, ev, v, err);
}

/* A list of SET assignments. A NULL element of exprs means DEFAULT. If `values` is not NULL, it holds precomputed
 * results of the other expressions. */
struct assignments {
    size_t n;
    const uint16_t *cols;
    const struct kl_expr *const *exprs;
    const struct kl_val *values;
};

/* Applies the assignments to vals, and sets *ret_changed to whether any value changed. */
static enum kl_rc assign_all(const struct kl_plan *plan, const struct assignments *a, struct kl_eval *ev,
    struct kl_val *vals, bool *ret_changed, struct kl_err *err) {
    bool changed = false;
    for (size_t i = 0; i < a->n; i++) {
        const struct kl_column *c = &plan->table->cols[a->cols[i]];
        struct kl_val v;
        if (!a->exprs[i]) {
            changed |= c->def.kind == KL_DEFAULT_GENERATED;
            KL_TRY(kl_sql_eval_default(c, default_of(plan, a->cols[i]), ev, &v, err));
        } else if (a->values) {
            v = a->values[i];
        } else {
            KL_TRY(kl_expr_eval(a->exprs[i], ev, &v, err));
        }
        if (plan->write->before_update != NULL) { /* constraints are checked after the triggers */
            KL_TRY(to_column(c, ev, &v, err));
            KL_TRY(fit_column(c, ev, &v, err));
        } else {
            KL_TRY(kl_sql_assign(plan->table, c, ev, &v, err));
            changed |= !kl_val_same(&vals[a->cols[i]], &v);
        }
        vals[a->cols[i]] = v;
    }
    *ret_changed = changed;
    return KL_OK;
}

enum kl_rc kl_sql_update_row(
    const struct kl_bound *b, struct kl_eval *ev, struct kl_val *vals, bool *ret_changed, struct kl_err *err) {
    const struct kl_plan_dml *dml = b->plan->dml;
    struct assignments a = {.n = dml->n_set, .cols = dml->set_cols, .exprs = dml->set_exprs};
    return assign_all(b->plan, &a, ev, vals, ret_changed, err);
}

enum kl_rc kl_sql_update_query_row(const struct kl_bound *b, const struct kl_val *input, struct kl_eval *ev,
    struct kl_val *vals, bool *ret_changed, struct kl_err *err) {
    const struct kl_plan_dml *dml = b->plan->dml;
    struct assignments a = {.n = dml->n_set, .cols = dml->set_cols, .exprs = dml->set_exprs, .values = input};
    return assign_all(b->plan, &a, ev, vals, ret_changed, err);
}

enum kl_rc kl_sql_conflict_row(const struct kl_bound *b, struct kl_eval *ev, struct kl_val *vals, bool *ret_chosen,
    bool *ret_changed, struct kl_err *err) {
    const struct kl_plan_conflict *c = b->plan->insert->conflict;
    struct assignments a = {.n = c->n_set, .cols = c->set_cols, .exprs = c->set_exprs};
    *ret_changed = false;
    KL_TRY(kl_expr_test_row(c->filter, ev, ret_chosen, err));
    return *ret_chosen ? assign_all(b->plan, &a, ev, vals, ret_changed, err) : KL_OK;
}

enum kl_rc kl_sql_check_row(
    const struct kl_bound *b, bool (*is_exempt)(const struct kl_expr *check), struct kl_eval *ev, struct kl_err *err) {
    const struct kl_plan_write *w = b->plan->write;
    const struct kl_table *t = b->plan->table;
    for (size_t i = 0; i < w->n_checks; i++) {
        if (w->checks[i] == NULL || (is_exempt != NULL && is_exempt(w->checks[i]))) {
            continue;
        }
        struct kl_val v;
        KL_TRY(kl_expr_eval(w->checks[i], ev, &v, err));
        if (!v.null && !v.i) {
            if (t->checks[i].domain != NULL) {
                return kl_domain_fail(&t->checks[i], err);
            }
            kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_CHECK_VIOLATION,
                "new row for relation \"%s\" violates check constraint \"%s\"", t->name, t->checks[i].name);
            kl_err_set_constraint(err, t->ns, t->name, t->checks[i].name);
            return KL_E_CONSTRAINT;
        }
    }
    return KL_OK;
}
