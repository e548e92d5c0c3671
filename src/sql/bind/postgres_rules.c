/* Checks the rules of postgres_rules.h while a statement is bound, so that the result does not depend on the rows. */
#include "sql/bind/postgres_rules.h"
#include "sql/exec/exec.h"
#include "sql/expr/node.h"
#include "types/array.h"

bool kl_sql__is_assignable(struct kl_type from, struct kl_type to) {
    uint8_t f = from.id, t = to.id;
    if (t == KL_T_ARRAY && (f == KL_T_ARRAY || kl_type_is_vector(f))) {
        return kl_sql__is_assignable(f == KL_T_ARRAY ? kl_array_element(from) : KL_TYPE(FLOAT), kl_array_element(to));
    }
    bool is_string = t == KL_T_TEXT && kl_type_enum(to) == NULL;
    if (f == KL_T_NULL || f == t || is_string || kl_type_is_reference(t) || t == KL_T_ENCRYPTED) {
        return true;
    }
    if (kl_type_is_vector(t)) {
        return kl_type_is_vector(f) || f == KL_T_ARRAY;
    }
    if (t == KL_T_TIME) {
        return f == KL_T_TIMESTAMP || f == KL_T_DATETIME || f == KL_T_INTERVAL;
    }
    return (kl_type_is_number(f) && kl_type_is_number(t)) || (kl_type_is_point(f) && kl_type_is_point(t)) ||
           (f == KL_T_TIME && t == KL_T_INTERVAL) || (f == KL_T_FILE && t == KL_T_JSON) ||
           (f == KL_T_ENCRYPTED && t == KL_T_BYTES);
}

/* Returns true if a CHAR value must gain or lose trailing spaces, other than by fitting it to CHAR(n). */
static bool changes_padding(struct kl_type from, struct kl_type to) {
    if (!kl_type_is_bpchar(from) || kl_type_scalar(to).id != KL_T_TEXT) {
        return false;
    }
    if (from.id != to.id) {
        return kl_type_is_padded(from);
    }
    return !kl_type_is_padded(to) && kl_type_is_padded(from) == kl_type_is_bpchar(to);
}

enum kl_rc kl_sql__check_assignment(
    struct kl_type from, struct kl_slice column, struct kl_type to, struct kl_err *err) {
    if (changes_padding(from, to)) {
        /* The cast of a value does not know its source type, so it can neither add nor remove the padding. */
        kl_fail(err, KL_E_UNSUPPORTED, "assigning this value of type character to column \"%.*s\" requires a cast",
            KL_FMT(column));
        kl_err_hint(err, "Cast the expression to the type of the column.");
        return KL_E_UNSUPPORTED;
    }

    /* Strings are checked by the cast of each value, because the type TEXT also stands for literals and parameters. */
    if (kl_type_scalar(from).id == KL_T_TEXT || kl_sql__is_assignable(from, to)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_TYPE, "column \"%.*s\" is of type %s but expression is of type %s", KL_FMT(column),
        kl_type_enum(to) != NULL ? "enum" : kl_type_ops(to.id)->name, kl_type_ops(from.id)->name);
    kl_err_hint(err, kl_type_is_number(from.id) && kl_type_is_point(to.id) ? "Convert Unix seconds with to_timestamp()."
                                                                           : "Rewrite or cast the expression.");
    return KL_E_TYPE;
}

static enum kl_rc check_column(struct kl_type from, const struct kl_column *c, struct kl_err *err) {
    return kl_sql__check_assignment(from, kl_slice_str(c->name), c->type, err);
}

enum kl_rc kl_sql__check_assignments(const struct kl_plan *plan, struct kl_err *err) {
    const struct kl_column *cols = plan->table->cols;
    const struct kl_select *source = plan->write->query != NULL ? plan->write->query->select : NULL;
    for (size_t i = 0; plan->kind == KL_PLAN_UPDATE && i < plan->dml->n_set; i++) {
        const struct kl_expr *e = plan->dml->set_exprs[i];
        if (e != NULL) { /* NULL stands for DEFAULT, and the first output of a source query is _seq */
            KL_TRY(
                check_column(source != NULL ? source->cols[i + 1].type : e->type, &cols[plan->dml->set_cols[i]], err));
        }
    }
    if (plan->kind != KL_PLAN_INSERT) {
        return KL_OK;
    }

    const struct kl_plan_insert *insert = plan->insert;
    for (size_t i = 0; source != NULL && i < KL_MIN(insert->n_targets, source->n_output); i++) {
        KL_TRY(check_column(source->cols[i].type, &cols[insert->targets[i]], err));
    }
    for (size_t i = 0; insert->cells != NULL && i < insert->n_rows * insert->n_targets; i++) {
        if (insert->cells[i] != NULL) {
            KL_TRY(check_column(insert->cells[i]->type, &cols[insert->targets[i % insert->n_targets]], err));
        }
    }

    const struct kl_plan_conflict *conflict = insert->conflict;
    for (size_t i = 0; conflict != NULL && i < conflict->n_set; i++) {
        if (conflict->set_exprs[i] != NULL) {
            KL_TRY(check_column(conflict->set_exprs[i]->type, &cols[conflict->set_cols[i]], err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__check_case(struct kl_slice written, const char *stored, struct kl_err *err) {
    if (kl_slice_eq_str(written, stored) || !kl_slice_ieq_str(written, stored)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "name \"%.*s\" differs only in case from the existing name \"%s\"", KL_FMT(written),
        stored);
    kl_err_hint(
        err, "To refer to the existing object, write \"%s\" in double quotes. Otherwise use another name.", stored);
    return KL_E_UNSUPPORTED;
}
