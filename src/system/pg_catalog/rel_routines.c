/* Describes user-defined functions and triggers. Like the queries of views, function bodies and WHEN conditions can
 * contain secrets, so only roles that may create views see them. */
#include "sql/bind/routine.h"
#include "system/pg_catalog/internal.h"

uint32_t kl__pg_type_named(struct kl__pg_catalog *c, const char *name) {
    const struct kl__pg_object *type = NULL;
    struct kl_err ignored;
    return kl__pg_find(c, KL__PG_TYPE, kl_slice_str(name), &c->arena, &type, &ignored) == KL_OK ? kl__pg_oid(type) : 0;
}

enum kl_rc kl__pg_describe_function(struct kl__pg_rows *r, const struct kl_function *function, struct kl_err *err) {
    struct kl_function_header h;
    int64_t types[KL_ROUTINE_ARGUMENTS_MAX];
    KL_TRY(kl_deadline_check(r->catalog->until, err));
    KL_TRY(kl_sql_function_header(function->definition, &r->arena, &h, err));
    for (size_t i = 0; i < h.n_arguments; i++) {
        types[i] = kl__pg_type_named(r->catalog, h.types[i]);
    }
    SET(r, COL(prolang, kl_slice_eq_str(kl_slice_str(h.language), "sql") ? KL__OID_SQL : KL__OID_PLPGSQL),
        COL(procost, 100), COL(prorettype, kl__pg_type_named(r->catalog, function->result)),
        COL(prosecdef, h.is_security_definer), COL(proisstrict, h.is_strict), COL(proretset, h.returns_set),
        COL(provolatile, h.volatility), COL(proparallel, 'u'), COL(pronargs, h.n_arguments),
        COL(proargtypes, kl__pg_numbers(r, types, h.n_arguments)),
        COL(prosrc, kl__pg_sees_views(r->catalog) ? h.body : ""));
    return KL_OK;
}

enum kl_rc kl__pg_fill_trigger(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_TRIGGER) {
        const struct kl_trigger *trigger = o->trigger;
        const struct kl_table *t = o->relation->table;
        const struct kl__pg_object *schema = kl__pg_by_name(
            r->catalog, KL__PG_SCHEMA, NULL, kl_slice_str(kl_cat_schema_name(r->catalog->cat, trigger->function.ns)));
        const struct kl__pg_object *function =
            schema != NULL ? kl__pg_by_name(r->catalog, KL__PG_FUNCTION, schema, kl_slice_str(trigger->function.name))
                           : NULL;
        int64_t columns[KL_ROW_MAX_COLS];
        size_t n = 0;
        for (size_t i = 0; i < t->n_cols; i++) {
            if (kl_trigger_lists_column(trigger, t->cols[i].id)) {
                columns[n++] = kl__pg_attnum(t, &t->cols[i]);
            }
        }
        ROW(r, COL(oid, o->oid), COL(tgrelid, o->relation->oid), COL(tgname, o->name),
            COL(tgfoid, kl__pg_oid(function)), COL(tgtype, trigger->type),
            COL(tgenabled, (char)(trigger->is_disabled ? 'D' : 'O')), COL(tgattr, kl__pg_numbers(r, columns, n)));
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_trigger_definition(struct kl__pg_call *f) {
    int64_t oid;
    bool is_oid = kl_parse_i64(kl_val_slice(&f->args[0]), &oid);
    const struct kl__pg_object *o = is_oid ? kl__pg_by_oid(f->catalog, KL__PG_TRIGGER, (uint32_t)oid) : NULL;
    f->is_null = o == NULL || (o->trigger->when[0] != '\0' && !kl__pg_sees_views(f->catalog));
    if (!f->is_null) {
        struct kl_trigger trigger = *o->trigger;
        const struct kl__pg_object *visible =
            kl__pg_by_name(f->catalog, KL__PG_FUNCTION, NULL, kl_slice_str(trigger.function.name));
        if (visible != NULL && visible->function == kl_cat_function(f->catalog->cat, trigger.function)) {
            trigger.function.ns = NULL; /* the search path finds the function */
        }
        kl_trigger_text(f->catalog->cat, o->relation->table, &trigger, kl__pg_write_ident, &f->out);
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_function_definition(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_FUNCTION, &o));
    f->is_null = o == NULL || o->function == NULL || !kl__pg_sees_views(f->catalog);
    if (!f->is_null) {
        kl_function_text(f->catalog->cat, o->schema->name, o->function, kl__pg_write_ident, &f->out);
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_function_arguments(struct kl__pg_call *f) {
    const struct kl__pg_object *o;
    struct kl_function_header h;
    KL_TRY(kl__pg_argument(f, 0, KL__PG_FUNCTION, &o));
    f->is_null = o == NULL || o->function == NULL;
    if (f->is_null) {
        return KL_OK;
    }
    KL_TRY(kl_sql_function_header(o->function->definition, f->arena, &h, f->err));
    for (size_t i = 0; i < h.n_arguments; i++) {
        const struct kl__pg_object *type =
            kl__pg_by_oid(f->catalog, KL__PG_TYPE, kl__pg_type_named(f->catalog, h.types[i]));
        kl_buf_puts(&f->out, i > 0 ? ", " : "");
        if (h.names[i][0] != '\0') {
            kl__pg_write_ident(h.names[i], &f->out);
            kl_buf_putc(&f->out, ' ');
        }
        if (type != NULL) {
            kl__pg_write_type(f->catalog, type, -1, &f->out);
        } else {
            kl_buf_puts(&f->out, h.types[i]);
        }
    }
    return KL_OK;
}

enum kl_rc kl__pg_call_identity_arguments(struct kl__pg_call *f) { return kl__pg_call_function_arguments(f); }
