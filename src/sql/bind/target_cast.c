#include "sql/bind/target_cast.h"
#include "sql/expr/node.h"
#include "types/array.h"

/* A marked entry has this address as its empty list of subscripts, which a select list does not use. */
static PgQuery__Node *deferred[1];

/* Builds the type name node for a cast to `type`, including its modifiers. Returns NULL if the arena is full. */
static PgQuery__TypeName *type_node(struct kl_binder *b, struct kl_type type) {
    PgQuery__TypeName *t = KL_ARENA_NEW(b->eb.arena, PgQuery__TypeName);
    PgQuery__Node **parts = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, 3);
    struct kl_buf text;
    if (!t || !parts) {
        return NULL;
    }
    kl_buf_init(&text, 256);
    if (type.id == KL_T_ARRAY) {
        kl_buf_puts(&text, kl_pg_types[type.pg & ~KL_PG_ARRAY].name);
    } else {
        kl_type_sql_name((struct kl_type){.id = type.id, .precision = 1, .dim = 1}, &text);
    }
    struct kl_slice name = kl_buf_view(&text);
    /* cut off the modifiers, which are added below as integer nodes */
    const char *open = memchr(name.ptr, '(', name.len);
    name.len = open ? (size_t)(open - name.ptr) : name.len;
    char *lowercase = kl_arena_printf(b->eb.arena, "%.*s", KL_FMT(name));
    kl_buf_deinit(&text);
    for (char *p = lowercase; p && *p; p++) {
        *p = *p >= 'A' && *p <= 'Z' ? (char)(*p + 32) : *p;
    }
    pg_query__type_name__init(t);
    parts[0] = lowercase ? kl_pg__string_node(b->eb.arena, lowercase) : NULL;
    t->names = parts;
    t->n_names = 1;
    t->location = -1;
    t->typmods = parts + 1;
    if (type.id == KL_T_DECIMAL && type.precision > 0) {
        parts[t->n_names + t->n_typmods++] = kl_pg__int_node(b->eb.arena, type.precision);
        parts[t->n_names + t->n_typmods++] = kl_pg__int_node(b->eb.arena, type.scale);
    } else if (type.id == KL_T_EMBEDDING) {
        parts[t->n_names + t->n_typmods++] = kl_pg__int_node(b->eb.arena, type.dim);
    } else if (type.id == KL_T_ARRAY) {
        t->array_bounds = parts + 1;
        t->array_bounds[t->n_array_bounds++] = kl_pg__int_node(b->eb.arena, -1);
    }
    return parts[0] ? t : NULL;
}

enum kl_rc kl_sql__cast_untyped(
    struct kl_binder *b, PgQuery__Node *val, struct kl_type type, PgQuery__Node **ret, struct kl_err *err) {
    bool text = val->node_case == PG_QUERY__NODE__NODE_A_CONST &&
                (val->a_const->isnull || val->a_const->val_case == PG_QUERY__A__CONST__VAL_SVAL);
    bool open = val->node_case == PG_QUERY__NODE__NODE_PARAM_REF && val->param_ref->number >= 1 &&
                (unsigned)val->param_ref->number <= b->n_types && b->types[val->param_ref->number - 1].id == KL_T_NULL;
    *ret = val;
    if (!text && !open) {
        return KL_OK;
    }
    if (open) { /* the cast would make it an operand */
        struct kl_expr *param;
        KL_TRY(kl_expr_param(&b->eb, (unsigned)val->param_ref->number - 1, KL_TYPE(NULL), &param, err));
        kl_expr_expect_assigned(&b->eb, param, type);
    }

    PgQuery__Node *n = kl_pg__new_node(b->eb.arena, PG_QUERY__NODE__NODE_TYPE_CAST);
    PgQuery__TypeCast *c = n ? KL_ARENA_NEW(b->eb.arena, PgQuery__TypeCast) : NULL;
    KL_TRY_ALLOC(c, err);
    pg_query__type_cast__init(c);
    c->arg = val;
    c->type_name = type_node(b, type);
    c->location = text ? val->a_const->location : val->param_ref->location;
    n->type_cast = c;
    *ret = n;
    return c->type_name ? KL_OK : kl_fail_memory(err);
}

void kl_sql__defer_target_cast(PgQuery__ResTarget *entry) {
    KL_ASSERT(entry->n_indirection == 0);
    entry->indirection = deferred;
}

enum kl_rc kl_sql__output_value(
    struct kl_binder *b, const PgQuery__ResTarget *entry, size_t position, PgQuery__Node **ret, struct kl_err *err) {
    *ret = entry->val;
    if (entry->indirection != deferred || position >= b->in->n_targets) {
        return KL_OK;
    }
    return kl_sql__cast_untyped(b, entry->val, b->in->target->cols[b->in->targets[position]].type, ret, err);
}

void kl_sql__mark_source_values(PgQuery__SelectStmt *values) { values->target_list = deferred; }

enum kl_rc kl_sql__assign_cells(struct kl_binder *b, const PgQuery__SelectStmt *values, size_t position,
    struct kl_expr **cells, struct kl_err *err) {
    if (values->target_list != deferred || position >= b->in->n_targets) {
        return KL_OK;
    }
    const struct kl_type target = b->in->target->cols[b->in->targets[position]].type;
    bool is_mixed = false;
    for (size_t i = 0, previous = KL_T_NULL; i < values->n_values_lists; i++) {
        if (cells[i]->type.id != KL_T_NULL) {
            is_mixed |= previous != KL_T_NULL && previous != cells[i]->type.id;
            previous = cells[i]->type.id;
        }
    }
    for (size_t i = 0; is_mixed && i < values->n_values_lists; i++) {
        KL_TRY(kl_expr_convert(&b->eb, &cells[i], target, KL_CAST_ASSIGN, 0, err));
    }
    return KL_OK;
}
