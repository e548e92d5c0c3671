/* Resolves the type names in casts. PostgreSQL's parser converts SQL spellings to pg_catalog names, for example
 * "bigint" to int8. kl_type_parse accepts all of those names as well as KalamDB's own. */
#include "sql/bind/binder.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/search_path.h"
#include "sql/expr/uses.h"
#include "types/composite.h"
#include "types/wide_decimal.h"

/* ---- enums and domains ---- */

/* Returns the enum or domain with the given name, or NULL. `ns` is empty for an unqualified name. */
static const struct kl_user_type *type_named(const struct kl_binder *b, struct kl_slice ns, struct kl_slice name) {
    const struct kl_user_type *e = NULL;
    if (b->ctx && b->ctx->cat) {
        const struct kl_cat *cat = b->ctx->cat;
        const struct kl_session session = kl_sql_name_session(b->ctx->session, b->definition_ns);
        e = kl_cat_user_type(
            cat, kl_cat_resolve_namespace(cat, ns.len > 0 ? ns : kl_sql_current_namespace(cat, &session)), name);
        struct kl_search_path path = {0};
        if (!e && ns.len == 0) {
            kl_sql_search_path(cat, &session, &path);
        }
        for (size_t i = 0; !e && i < path.n; i++) {
            e = kl_cat_user_type(cat, kl_slice_str(path.names[i]), name);
        }
    }
    for (size_t i = 0; !e && (ns.len == 0 || !b->ctx) && b->table && i < b->table->n_cols; i++) {
        const struct kl_user_type *own = b->table->cols[i].type.labels;
        e = own && kl_slice_ieq_str(name, own->name) ? own : NULL;
    }
    return e;
}

const struct kl_user_type *kl_sql__find_user_type(const struct kl_binder *b, const PgQuery__TypeName *t) {
    const char *name = t && t->n_names > 0 && t->n_typmods == 0 ? kl_pg__string(t->names[t->n_names - 1]) : NULL;
    const char *ns = name && t->n_names > 1 ? kl_pg__string(t->names[t->n_names - 2]) : NULL;
    if (!name || (ns && strcmp(ns, "pg_catalog") == 0)) {
        return NULL;
    }
    const struct kl_user_type *e = type_named(b, kl_pg__slice(ns), kl_slice_str(name));
    return e && !ns && kl_sql__prefers_builtin_type(kl_slice_str(name), e) ? NULL : e;
}

const struct kl_user_type *kl_sql__use_user_type(const struct kl_binder *b, const PgQuery__TypeName *t) {
    const struct kl_user_type *e = kl_sql__find_user_type(b, t);
    if (e != NULL) {
        kl_uses__add(
            &(struct kl_use){.kind = KL_USE_TYPE, .location = t->location, .name = e->name, .type_id = e->created_us});
    }
    return e;
}

/* Returns true if a default or a check constraint names a domain. Their binders do not see the catalog's types. */
static bool names_hidden_domain(const struct kl_binder *b, const PgQuery__TypeName *t) {
    if (b->ctx != NULL || b->call_ctx == NULL || b->definition_ns == NULL) {
        return false;
    }
    struct kl_session session = *b->call_ctx->session;
    session.ns = kl_slice_str(b->definition_ns);
    const struct kl_sql_ctx ctx = {.cat = b->call_ctx->cat, .session = &session};
    const struct kl_user_type *type = kl_sql__find_user_type(&(struct kl_binder){.ctx = &ctx}, t);
    return type != NULL && type->domain != NULL;
}

/* ---- row types ---- */

/* Returns the table or view that a type name refers to, or NULL if there is none that the session may see. */
static const struct kl_table *find_table(const struct kl_binder *b, const PgQuery__TypeName *t) {
    if (b->ctx == NULL || b->ctx->cat == NULL || t == NULL || t->n_typmods + t->n_array_bounds > 0 || t->n_names > 2) {
        return NULL;
    }
    struct kl_rel_name name = {.ns = kl_pg__slice(t->n_names > 1 ? kl_pg__string(t->names[0]) : NULL),
        .name = kl_pg__slice(kl_pg__string(t->names[t->n_names - 1]))};
    struct kl_table *table;
    struct kl_err ignored = {0};
    bool may_exist = !kl_slice_eq_str(name.ns, "pg_catalog");

    /* A qualified name can come from a function's signature, which needs no USAGE. Casts check that privilege. */
    struct kl_session session = *b->ctx->session;
    session.skips_usage |= name.ns.len > 0;
    const struct kl_sql_ctx ctx = {.cat = b->ctx->cat, .session = &session};
    return may_exist && kl_sql__visible_table(&ctx, &name, &table, &ignored) == KL_OK ? table : NULL;
}

/* Builds the row type of a table. It borrows nothing, because the plan does not retain the table. */
static enum kl_rc row_type(
    struct kl_binder *b, const struct kl_table *t, int location, struct kl_type *ret, struct kl_err *err) {
    if (b->eb.in_policy || b->in_definition) { /* the name would be resolved for each session */
        return kl_fail(err, KL_E_UNSUPPORTED, "a row type is not supported in policies, constraints and defaults");
    }
    if (t->type == KL_TABLE_VIEW) { /* the catalog has only approximate types for its columns */
        return kl_fail(err, KL_E_UNSUPPORTED, "the row type of a view is not supported");
    }
    if (t->n_domain_checks > 0) { /* a field has only the base type, so a cast would not check it */
        return kl_fail(err, KL_E_UNSUPPORTED, "the row type of a table with a constrained domain is not supported");
    }
    kl_uses__add(&(struct kl_use){
        .kind = KL_USE_RELATION, .location = location, .name = t->name, .has_alias = true, .table = t});

    struct kl_fields *fields;
    KL_TRY(kl_sql__work(KL_RECORD_FIELD_STEPS * t->n_cols, err));
    KL_TRY(kl_fields_new(t->n_cols, b->eb.arena, &fields, err));
    fields->name = kl_arena_dup(b->eb.arena, kl_slice_str(t->name)).ptr;
    bool ok = fields->name != NULL;
    for (uint32_t i = 0; ok && i < t->n_cols; i++) {
        struct kl_field *f = &fields->items[i];
        *f = (struct kl_field){kl_arena_dup(b->eb.arena, kl_slice_str(t->cols[i].name)), t->cols[i].type, t->id, i};
        ok = f->name.ptr != NULL &&
             (f->type.labels == NULL || (f->type.labels = kl_user_type_dup(f->type.labels, b->eb.arena)) != NULL);
    }
    return ok ? kl_fields_finish(fields, ret, err) : kl_fail_memory(err);
}

/* ---- built-in types ---- */

static enum kl_rc write_mods(const PgQuery__TypeName *n, struct kl_buf *out) {
    for (size_t i = 0; i < n->n_typmods; i++) {
        const PgQuery__Node *m = n->typmods[i];
        if (m->node_case != PG_QUERY__NODE__NODE_A_CONST || m->a_const->val_case != PG_QUERY__A__CONST__VAL_IVAL) {
            return KL_E_UNSUPPORTED;
        }
        kl_buf_printf(out, "%s%d", i == 0 ? "(" : ", ", m->a_const->ival->ival);
    }
    if (n->n_typmods > 0) {
        kl_buf_putc(out, ')');
    }
    return KL_OK;
}

/* Returns true if `name` is numeric(p, s) with a precision above 38, and stores its type in *ret. Django casts
 * a double to numeric(1000,15) in order to round it. */
static bool is_wide_decimal(struct kl_slice name, struct kl_type *ret, int64_t *ret_scale) {
    const char *comma = memchr(name.ptr, ',', name.len);
    size_t first = strlen("numeric("), second = comma ? (size_t)(comma - name.ptr) + 1 : 0;
    int64_t precision, scale;
    if (second <= first || memcmp(name.ptr, "numeric(", first) != 0 || second == name.len ||
        !kl_parse_i64(kl_slice(name.ptr + first, second - 1 - first), &precision) ||
        !kl_parse_i64(kl_slice_trim(kl_slice(comma + 1, name.len - second - 1)), &scale) || precision <= 38 ||
        precision > 1000 || scale < 0 || scale > precision) {
        return false;
    }
    *ret = kl_decimal_wide(kl_decimal_modifier(precision, scale));
    *ret_scale = scale;
    return true;
}

/* Parses the name of a built-in type with its modifiers, including the names that only a cast accepts. */
static enum kl_rc parse_type(struct kl_slice name, struct kl_type *ret, struct kl_err *err) {
    const char *open = memchr(name.ptr, '(', name.len);
    uint8_t pg = kl_pg_type_named(open ? kl_slice(name.ptr, (size_t)(open - name.ptr)) : name);
    static const struct {
        const char *name;
        uint8_t pg;
    } alike[] = {{"regprocedure", KL_PG_REGPROC}, {"regoper", KL_PG_OID}, {"regoperator", KL_PG_OID},
        {"regcollation", KL_PG_OID}, {"sql_identifier", KL_PG_NAME}, {"character_data", KL_PG_VARCHAR},
        {"yes_or_no", KL_PG_VARCHAR}, {"cardinal_number", KL_PG_INT4}, {"cstring", KL_PG_TEXT}};
    for (size_t i = 0; pg == KL_PG_DEFAULT && i < KL_LEN(alike); i++) {
        if (kl_slice_eq_str(name, alike[i].name)) {
            *ret = kl_pg_type(alike[i].pg);
            return KL_OK;
        }
    }
    if (pg == KL_PG_RECORD && !open) {
        *ret = KL_TYPE(RECORD);
        return KL_OK;
    }
    bool is_internal = pg >= KL_PG_NAME && pg <= KL_PG_REGROLE && pg != KL_PG_UNKNOWN;
    if ((is_internal || kl_func__cast_function(kl_pg_type(pg))) && !open) {
        /* PostgreSQL's internal types, such as name and regrole, are accepted in casts but cannot be column types */
        *ret = kl_pg_type(pg);
        return KL_OK;
    }
    int64_t scale;
    if (!is_wide_decimal(name, ret, &scale)) {
        return kl_type_parse(name, ret, err);
    }
    if (scale > 38) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a cast to a decimal with a scale above 38 is not supported");
    }
    return KL_OK;
}

/* Builds an INTERVAL from the parser's integer modifiers: a bit mask of the fields, and an optional precision. */
static enum kl_rc interval_type(const PgQuery__TypeName *n, struct kl_type *ret, struct kl_err *err) {
    int32_t fields = n->typmods[0]->a_const->ival->ival;
    int32_t digits = n->n_typmods > 1 ? KL_MIN(n->typmods[1]->a_const->ival->ival, KL_TYPE_SECONDS_DIGITS_MAX) : 0xffff;
    *ret = KL_TYPE(INTERVAL);
    if (n->n_typmods > 2 || fields < 0 || fields > INT16_MAX || digits < 0 ||
        !kl_interval_modifier_from_pg(fields << 16 | digits, &ret->modifier)) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_PARAMETER_VALUE, "invalid INTERVAL type modifier");
    }
    return KL_OK;
}

/* Resolves a built-in type name by formatting it with its modifiers into the scratch buffer `text` and parsing that. */
static enum kl_rc type_of(const PgQuery__TypeName *n, struct kl_buf *text, struct kl_type *ret, struct kl_err *err) {
    const PgQuery__Node *last = n->n_names > 0 ? n->names[n->n_names - 1] : NULL;
    if (!last || last->node_case != PG_QUERY__NODE__NODE_STRING || n->n_array_bounds > 0 || n->setof) {
        return kl_fail(err, KL_E_UNSUPPORTED, "array types are not supported here");
    }
    struct kl_slice name = kl_pg__slice(last->string->sval);
    kl_buf_slice(text, name);
    if (write_mods(n, text) != KL_OK) {
        return kl_fail(err, KL_E_UNSUPPORTED, "this type modifier is not supported");
    }
    if (kl_slice_eq_str(name, "interval") && n->n_typmods > 0) {
        return interval_type(n, ret, err);
    }
    return parse_type(kl_buf_view(text), ret, err);
}

enum kl_rc kl_sql__bind_type(struct kl_binder *b, const PgQuery__TypeName *n, struct kl_type *ret, struct kl_err *err) {
    const struct kl_user_type *labels = n && n->n_array_bounds == 0 ? kl_sql__use_user_type(b, n) : NULL;
    if (labels != NULL ? labels->domain != NULL : names_hidden_domain(b, n)) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, n->location),
            "a domain is not supported here, or as the element of an array");
    }
    if (labels != NULL) { /* It is copied, because a plan can outlive its catalog snapshot. */
        *ret = (struct kl_type){.id = KL_T_TEXT, .labels = kl_user_type_dup(labels, b->eb.arena)};
        return ret->labels != NULL ? KL_OK : kl_fail_memory(err);
    }

    struct kl_buf text;
    kl_buf_init(&text, 4096);
    enum kl_rc rc = n ? type_of(n, &text, ret, err) : kl_fail(err, KL_E_UNSUPPORTED, "this cast is not supported");
    kl_buf_deinit(&text);

    const struct kl_table *table = rc != KL_OK || n->n_names > 1 ? find_table(b, n) : NULL;
    if (table != NULL) {
        if (err != NULL) {
            kl_err_clear(err);
        }
        rc = row_type(b, table, n->location, ret, err);
    }
    if (rc != KL_OK && err) {
        err->position = n ? kl_sql__at(b, n->location) : 0;
    }
    return rc;
}
