/* Compiles the variables of a routine and the SQL inside it. See compiler.h.
 *
 * PostgreSQL's parser locates the column references of a statement. Those that name a variable are replaced with
 * parameters in the text, so the binder and both executors need no knowledge of variables. */
#include "sql/bind/bind_domain.h"
#include "sql/bind/routine/append.h"
#include "sql/bind/routine/compiler.h"
#include "sql/exec/absent_row.h"
#include "sql/func/func.h"
#include "types/array.h"

#define VARIABLES_MAX 4096
#define JSON_FIELDS_MAX (KL_FUNC_MAX_ARGS / 2) /* fields per call of json_build_object */

enum kl_rc kl_compiler__emit(struct kl_compiler *c, enum kl_instruction_op op, struct kl_instruction **ret) {
    struct kl_instruction *next = KL_ARENA_NEW(c->arena, struct kl_instruction);
    *ret = c->end;
    KL_TRY_ALLOC(next != NULL, c->err);
    **ret = (struct kl_instruction){.op = op, .next = next, .handler = c->handler};
    c->end = next;
    return kl_sql__work(KL_SQL_NODE_STEPS, c->err);
}

enum kl_rc kl_compiler__defer(struct kl_compiler *c, struct kl_instruction *in, enum kl_rc rc) {
    if (rc == KL_OK || kl_rc_lacks_memory(rc) || (c->runs_statements && !c->is_trigger && rc != KL_E_EXEC)) {
        return rc;
    }
    KL_TRY(kl_sql__work(0, c->err));
    struct kl_err *copy = KL_ARENA_NEW(c->arena, struct kl_err);
    KL_TRY_ALLOC(copy != NULL, c->err);
    *copy = *c->err;
    copy->rc = rc;
    copy->position = 0;
    if (c->name != NULL) {
        kl_err_prefix(copy, "function %s()", c->name);
    }
    in->error = copy;
    kl_err_clear(c->err);
    return KL_OK;
}

/* ---- variables ---- */

enum kl_rc kl_compiler__declare(struct kl_compiler *c, struct kl_variable variable, size_t *ret) {
    struct kl_routine *routine = c->routine;
    *ret = routine->n_variables;
    if (routine->n_variables == VARIABLES_MAX) {
        return kl_fail(c->err, KL_E_TOO_LARGE, "a function or DO block can have at most %d variables", VARIABLES_MAX);
    }
    if (routine->n_variables == c->capacity) {
        c->capacity = c->capacity * 2 + 8;
        struct kl_variable *grown = KL_ARENA_ARRAY(c->arena, struct kl_variable, c->capacity);
        KL_TRY_ALLOC(grown != NULL, c->err);
        for (size_t i = 0; i < routine->n_variables; i++) {
            grown[i] = routine->variables[i];
        }
        routine->variables = grown;
    }
    routine->variables[routine->n_variables++] = variable;
    if (variable.source != KL_VARIABLE_LOCAL) {
        return KL_OK;
    }
    struct kl_visible_variable *visible = KL_ARENA_NEW(c->arena, struct kl_visible_variable);
    KL_TRY_ALLOC(visible != NULL, c->err);
    *visible = (struct kl_visible_variable){.next = c->visible, .variable = *ret};
    c->visible = visible;
    return KL_OK;
}

enum kl_rc kl_compiler__declare_value(struct kl_compiler *c, const char *name, struct kl_val value, size_t *ret) {
    const struct kl_variable variable = {
        .column = {.name = name, .type.id = value.type, .nullable = true}, .initial = value};
    return kl_compiler__declare(c, variable, ret);
}

/* Gives a variable the base type and the constraints of a domain. */
static enum kl_rc use_domain(struct kl_compiler *c, const struct kl_domain_check *check, struct kl_variable *ret) {
    const struct kl_domain *domain = check->type->domain;
    if (check->flags != 0) { /* an assignment has neither */
        return kl_sql__unavailable(c->err, "a variable whose domain reads the clock or the session");
    }
    ret->column.type = domain->base;
    ret->column.domain = check->type;
    ret->initial = kl_val_null(domain->base.id);
    ret->domain = kl_domain_n_constraints(domain) > 0 || kl_type_needs_fit(domain->base) ? check : NULL;
    return kl_sql__parameter_cast(domain->base, c->arena, &ret->cast, c->err);
}

/* Sets the type of a variable, including its length limit or enum labels. */
static enum kl_rc resolve_type(struct kl_compiler *c, const PgQuery__TypeName *type, struct kl_variable *ret) {
    if (type->n_array_bounds > 0) {
        const char *cast = ret->cast;
        PgQuery__TypeName element = *type;
        element.n_array_bounds = 0;
        KL_TRY(resolve_type(c, &element, ret));
        if (ret->column.domain != NULL) {
            return kl_sql__unavailable(c->err, "an array of a domain");
        }
        ret->column.type = kl_array_type(ret->column.type);
        ret->initial = kl_val_null(KL_T_ARRAY);
        ret->cast = cast; /* A NULL does not record its element type. */
        return KL_OK;
    }
    struct kl_binder b = {.ctx = c->ctx, .eb.arena = c->arena, .in_definition = c->in_definition};
    const struct kl_domain_check *domain;
    KL_TRY(kl_sql__bind_domain(&b, c->bind_expr, type, &domain, c->err));
    if (domain != NULL) {
        return use_domain(c, domain, ret);
    }

    struct kl_column *column = &ret->column;
    if (kl_sql__bind_type(&b, type, &column->type, c->err) != KL_OK || kl_pg_is_reg(column->type) ||
        (column->type.id == KL_T_RECORD && column->type.fields == NULL)) {
        return kl_fail(c->err, KL_E_UNSUPPORTED, "type %s is not supported in functions and DO blocks", ret->cast);
    }
    uint8_t id = column->type.id;
    ret->initial = kl_val_null(id);
    if (id == KL_T_DECIMAL && type->n_typmods == 0) {
        column->type = KL_TYPE(DECIMAL); /* each value keeps its own scale */
    }
    if (id != KL_T_RECORD && column->type.labels == NULL && !kl_type_is_bpchar(column->type)) {
        ret->cast = NULL; /* the parameter already has this type */
    }
    return KL_OK;
}

enum kl_rc kl_compiler__typed(struct kl_compiler *c, const char *name, const char *type, struct kl_variable *ret) {
    const char *text = kl_arena_printf(c->arena, "SELECT CAST(NULL AS %s\n)", type);
    PgQuery__ParseResult *tree;
    *ret = (struct kl_variable){.column = {.name = name, .nullable = true}, .cast = type};
    KL_TRY_ALLOC(text != NULL, c->err);
    KL_TRY(kl_pg__parse(text, false, &tree, c->err));
    const PgQuery__Node *select = tree->stmts[0]->stmt;
    const PgQuery__Node *n =
        kl_pg__is_bare_select(select) ? select->select_stmt->target_list[0]->res_target->val : NULL;
    enum kl_rc rc;
    if (n != NULL && n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST) {
        rc = resolve_type(c, n->type_cast->type_name, ret);
    } else {
        rc = kl_fail(c->err, KL_E_INVALID_SQL, "invalid type name \"%s\"", type);
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

enum kl_rc kl_compiler__signature_type(
    struct kl_compiler *c, const char *name, const char *type, struct kl_variable *ret) {
    const struct kl_table *t = c->ns != NULL ? kl_sql_signature_table(c->ctx->cat, c->ns, type) : NULL;
    if (t != NULL) {
        type = kl_arena_printf(c->arena, "\"%s\".\"%s\"%s", t->ns, t->name, strstr(type, "[]") != NULL ? "[]" : "");
    }
    KL_TRY(type != NULL ? kl_compiler__typed(c, name, type, ret) : kl_fail_memory(c->err));
    if (c->ns != NULL && t == NULL && kl_type_has_records(ret->column.type)) {
        return kl_sql__unavailable(c->err, "an unqualified row type from another namespace");
    }
    if (ret->column.domain != NULL) {
        return KL_OK; /* its modifier is part of the type */
    }
    ret->column.type = kl_type_unmodified(ret->column.type);
    if (kl_type_is_bpchar(ret->column.type)) {
        ret->cast = ret->column.type.id == KL_T_ARRAY ? "bpchar[]" : "bpchar";
    }
    return KL_OK;
}

static bool is_record(const struct kl_compiler *c, const char *name) {
    return c->is_trigger && name != NULL && (strcmp(name, "new") == 0 || strcmp(name, "old") == 0);
}

/* Returns true if the trigger's event has no such row. */
static bool lacks_row(const struct kl_compiler *c, const char *record) {
    return c->is_per_statement || c->event == (strcmp(record, "new") == 0 ? KL_TRIGGER_DELETE : KL_TRIGGER_INSERT);
}

/* Finds the variable that tells whether such a row has been assigned, and adds it on first use. */
static enum kl_rc lookup_assigned_flag(struct kl_compiler *c, const char *record, size_t *ret) {
    const struct kl_variable flag = {.column = {.name = "", .type = KL_TYPE(BOOLEAN)},
        .source = strcmp(record, "new") == 0 ? KL_VARIABLE_NEW : KL_VARIABLE_OLD,
        .position = KL_ROW_IS_ASSIGNED,
        .initial = kl_val_bool(false)};
    *ret = kl_routine_assigned_flag(c->routine, flag.source);
    return *ret != SIZE_MAX ? KL_OK : kl_compiler__declare(c, flag, ret);
}

/* Finds the variable for a field of NEW or OLD, and adds it on first use. */
static enum kl_rc lookup_field(struct kl_compiler *c, const char *record, const char *name, size_t *ret) {
    enum kl_variable_source source = strcmp(record, "new") == 0 ? KL_VARIABLE_NEW : KL_VARIABLE_OLD;
    int position = c->table != NULL ? kl_table_col(c->table, kl_slice_str(name)) : -1;
    if (position < 0) {
        return kl_fail_state(
            c->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, "record \"%s\" has no field \"%s\"", record, name);
    }
    KL_TRY(lacks_row(c, record) ? lookup_assigned_flag(c, record, ret) : KL_OK);
    for (*ret = 0; *ret < c->routine->n_variables; ++*ret) {
        if (c->routine->variables[*ret].source == source && c->routine->variables[*ret].position == (size_t)position) {
            return KL_OK;
        }
    }
    struct kl_variable field = {.column = c->table->cols[position], .source = source, .position = (size_t)position};
    field.column.nullable = true;
    field.initial = kl_val_null(field.column.type.id);
    KL_TRY(kl_sql__parameter_cast(field.column.type, c->arena, &field.cast, c->err));
    return kl_compiler__declare(c, field, ret);
}

enum kl_rc kl_compiler__lookup(struct kl_compiler *c, const char *qualifier, const char *name, size_t *ret) {
    *ret = SIZE_MAX;
    KL_TRY(kl_sql__work(10 * c->routine->n_variables, c->err));
    if (is_record(c, qualifier)) {
        return lookup_field(c, qualifier, name, ret);
    }
    bool is_argument = qualifier != NULL && c->name != NULL && strcmp(qualifier, c->name) == 0;
    for (const struct kl_visible_variable *v = c->visible; v != NULL && *ret == SIZE_MAX; v = v->next) {
        if ((qualifier == NULL || (is_argument && v->variable < KL_MAX(c->header->n_arguments, c->routine->found)) ||
                (v->label != NULL && strcmp(v->label, qualifier) == 0)) &&
            strcmp(c->routine->variables[v->variable].column.name, name) == 0) {
            *ret = v->variable;
        }
    }
    return KL_OK;
}

enum kl_rc kl_compiler__field(struct kl_compiler *c, size_t record, const char *name, size_t *ret) {
    struct kl_variable field = {
        .column.nullable = true, .source = KL_VARIABLE_FIELD, .position = record, .initial = kl_val_null(KL_T_TEXT)};
    const struct kl_variable *all = c->routine->variables;
    if (record == SIZE_MAX || all[record].column.type.id != KL_T_RECORD) {
        *ret = SIZE_MAX;
        return KL_OK;
    }
    for (*ret = 0; *ret < c->routine->n_variables; ++*ret) {
        const struct kl_variable *v = &all[*ret];
        if (v->source == KL_VARIABLE_FIELD && v->position == record && strcmp(v->column.name, name) == 0) {
            return KL_OK;
        }
    }
    field.is_constant = all[record].is_constant;
    field.column.name = kl_arena_dup(c->arena, kl_slice_str(name)).ptr;
    return field.column.name != NULL ? kl_compiler__declare(c, field, ret) : kl_fail_memory(c->err);
}

/* ---- SQL ---- */

static void put_parameter(const struct kl_compiler *c, size_t variable, struct kl_buf *out) {
    const char *cast = c->routine->variables[variable].cast;
    if (cast != NULL) {
        kl_buf_printf(out, " (CAST($%zu AS %s\n))", variable + 1, cast);
    } else {
        kl_buf_printf(out, " ($%zu)", variable + 1);
    }
}

/* Returns true for all of NEW or OLD, unless a declared variable has that name. */
static bool is_whole_row(const struct kl_compiler *c, const PgQuery__ColumnRef *ref) {
    const char *name = kl_pg__string(ref->fields[0]);
    bool is_row = is_record(c, name) && (ref->n_fields == 1 || kl_pg__string(ref->fields[1]) == NULL);
    for (const struct kl_visible_variable *v = c->visible; is_row && v != NULL; v = v->next) {
        is_row = strcmp(c->routine->variables[v->variable].column.name, name) != 0;
    }
    return is_row;
}

/* The text that replaces all of NEW or OLD. The forms ROW_JSON and ROW_CONSTRUCTOR avoid building a record. */
enum row_form {
    ROW_RECORD,
    ROW_JSON,        /* the argument of a conversion to JSON; also marks the name row_to_json before it */
    ROW_CONSTRUCTOR, /* an operand of IS [NOT] DISTINCT FROM between two such rows */
    ROW_VALUES,      /* NEW.* in VALUES or ROW() */
    ROW_COLUMNS      /* NEW.* in a select list */
};

struct whole_rows {
    const struct kl_compiler *compiler;
    enum row_form *at; /* indexed by the offset in the statement */
};

static bool is_row_node(const struct whole_rows *rows, const PgQuery__Node *n) {
    return n != NULL && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && is_whole_row(rows->compiler, n->column_ref);
}

static void note_compared_rows(void *ctx, ProtobufCMessage *m) {
    const struct whole_rows *rows = ctx;
    const PgQuery__AExpr *e = (const PgQuery__AExpr *)m;
    if ((e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_DISTINCT ||
            e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT) &&
        is_row_node(rows, e->lexpr) && is_row_node(rows, e->rexpr)) {
        rows->at[e->lexpr->column_ref->location] = rows->at[e->rexpr->column_ref->location] = ROW_CONSTRUCTOR;
    }
}

static void note_star(const struct whole_rows *rows, const PgQuery__Node *n, enum row_form form) {
    if (is_row_node(rows, n) && n->column_ref->n_fields == 2) {
        rows->at[n->column_ref->location] = form;
    }
}

static void note_selected_stars(void *ctx, ProtobufCMessage *m) {
    const PgQuery__SelectStmt *s = (const PgQuery__SelectStmt *)m;
    for (size_t i = 0; i < s->n_target_list; i++) {
        note_star(ctx, s->target_list[i]->res_target->val, ROW_COLUMNS);
    }
    for (size_t i = 0; i < s->n_values_lists; i++) {
        for (size_t k = 0; k < s->values_lists[i]->list->n_items; k++) {
            note_star(ctx, s->values_lists[i]->list->items[k], ROW_VALUES);
        }
    }
}

static void note_row_stars(void *ctx, ProtobufCMessage *m) {
    const PgQuery__RowExpr *row = (const PgQuery__RowExpr *)m;
    for (size_t i = 0; i < row->n_args; i++) {
        note_star(ctx, row->args[i], ROW_VALUES);
    }
}

/* Returns the argument of to_json, to_jsonb or row_to_json if it is all of NEW or OLD, and otherwise NULL. */
static const PgQuery__ColumnRef *json_row(const struct kl_compiler *c, const PgQuery__FuncCall *f) {
    const char *name = kl_pg__string(f->funcname[0]);
    bool converts = strcmp(name, "to_json") == 0 || strcmp(name, "to_jsonb") == 0 || strcmp(name, "row_to_json") == 0;
    if (!converts || f->n_funcname != 1 || f->n_args != 1 || f->args[0]->node_case != PG_QUERY__NODE__NODE_COLUMN_REF) {
        return NULL;
    }
    return is_whole_row(c, f->args[0]->column_ref) ? f->args[0]->column_ref : NULL;
}

static void note_json_row(void *ctx, ProtobufCMessage *m) {
    const struct whole_rows *rows = ctx;
    const PgQuery__FuncCall *f = (const PgQuery__FuncCall *)m;
    const PgQuery__ColumnRef *ref = json_row(rows->compiler, f);
    if (ref != NULL) {
        rows->at[ref->location] = ROW_JSON;
        rows->at[f->location] = strcmp(kl_pg__string(f->funcname[0]), "row_to_json") == 0 ? ROW_JSON : ROW_RECORD;
    }
}

/* Appends NEW or OLD as a JSON object. */
static enum kl_rc put_json_row(struct kl_compiler *c, const char *record, struct kl_buf *out) {
    kl_buf_puts(out, c->table->n_cols > JSON_FIELDS_MAX ? " jsonb_build_object(" : " json_build_object(");
    for (size_t i = 0, variable; i < c->table->n_cols; i++) {
        KL_TRY(kl_compiler__lookup(c, record, c->table->cols[i].name, &variable));
        if (i > 0) {
            kl_buf_puts(out, i % JSON_FIELDS_MAX == 0 ? ") || jsonb_build_object(" : ",");
        }
        kl_text_to_sql(kl_slice_str(c->table->cols[i].name), out);
        kl_buf_putc(out, ',');
        put_parameter(c, variable, out);
    }
    kl_buf_putc(out, ')');
    return KL_OK;
}

/* Appends all fields of NEW or OLD in one of the forms. */
static enum kl_rc put_fields(struct kl_compiler *c, const char *record, enum row_form form, struct kl_buf *out) {
    if (form == ROW_JSON) {
        return put_json_row(c, record, out);
    }
    bool is_constructor = form == ROW_RECORD || form == ROW_CONSTRUCTOR;
    kl_buf_puts(out, form == ROW_RECORD ? " (CAST(" : "");
    kl_buf_puts(out, is_constructor ? " ROW(" : "");
    for (size_t i = 0, variable; i < c->table->n_cols; i++) {
        KL_TRY(kl_compiler__lookup(c, record, c->table->cols[i].name, &variable));
        kl_buf_puts(out, i > 0 ? "," : "");
        put_parameter(c, variable, out);
        if (form == ROW_COLUMNS) {
            kl_buf_puts(out, " AS ");
            kl_name_to_sql(kl_slice_str(c->table->cols[i].name), out);
        }
    }
    kl_buf_puts(out, is_constructor ? ")" : "");
    if (form == ROW_RECORD) {
        kl_buf_printf(out, " AS \"%s\".\"%s\"))", c->table->ns, c->table->name);
    }
    return KL_OK;
}

/* Appends the replacement of all of NEW or OLD. */
static enum kl_rc put_row(struct kl_compiler *c, const char *record, enum row_form form, struct kl_buf *out) {
    if (!lacks_row(c, record) || (form != ROW_RECORD && form != ROW_JSON)) {
        return put_fields(c, record, form, out);
    }
    size_t is_assigned;
    KL_TRY(lookup_assigned_flag(c, record, &is_assigned));
    kl_buf_printf(out, " (CASE WHEN $%zu THEN", is_assigned + 1);
    KL_TRY(put_fields(c, record, form, out));
    kl_buf_puts(out, " END)");
    return KL_OK;
}

/* Appends the replacement of a column reference, or nothing if it does not name a variable. */
static enum kl_rc put_reference(
    struct kl_compiler *c, struct kl_instruction *in, const PgQuery__ColumnRef *ref, struct kl_buf *out) {
    const char *first = kl_pg__string(ref->fields[0]), *last = kl_pg__string(ref->fields[ref->n_fields - 1]);
    size_t variable = SIZE_MAX;
    if (last != NULL && ref->n_fields <= 2) {
        KL_TRY(kl_compiler__lookup(c, ref->n_fields == 2 ? first : NULL, last, &variable));
    }
    if (variable != SIZE_MAX) {
        put_parameter(c, variable, out);
        return KL_OK;
    }

    if (ref->n_fields == 2) {
        KL_TRY(kl_compiler__lookup(c, NULL, first, &variable));
    } else if (ref->n_fields == 3 && !is_record(c, first)) {
        KL_TRY(kl_compiler__lookup(c, first, kl_pg__string(ref->fields[1]), &variable));
    }
    if (variable == SIZE_MAX || c->routine->variables[variable].column.type.id != KL_T_RECORD) {
        return KL_OK;
    }
    if (last == NULL) {
        return kl_fail(c->err, KL_E_UNSUPPORTED, "%s.* is not supported here; write (%s).* instead", first, first);
    }
    if (kl_variable_is_untyped_record(&c->routine->variables[variable])) {
        KL_TRY(kl_compiler__field(c, variable, last, &variable));
        put_parameter(c, variable, out);
        in->reads_fields = true;
        return KL_OK;
    }
    put_parameter(c, variable, out);
    kl_buf_putc(out, '.');
    kl_name_to_sql(kl_slice_str(last), out);
    return KL_OK;
}

static void note_reference(void *ctx, ProtobufCMessage *m) {
    const PgQuery__ColumnRef **by_offset = ctx, *ref = (const PgQuery__ColumnRef *)m;
    if (ref->location >= 0 && ref->n_fields <= 3) {
        by_offset[ref->location] = ref;
    }
}

/* Removes the items of ORDER BY that name an output column, which takes precedence over a variable. */
static void forget_sort_names(void *ctx, ProtobufCMessage *m) {
    const PgQuery__ColumnRef **by_offset = ctx;
    const PgQuery__SelectStmt *s = (const PgQuery__SelectStmt *)m;
    for (size_t i = 0; i < s->n_sort_clause && kl_sql__work(20 * s->n_target_list, NULL) == KL_OK; i++) {
        const PgQuery__Node *n = s->sort_clause[i]->sort_by->node;
        if (n->node_case != PG_QUERY__NODE__NODE_COLUMN_REF || n->column_ref->n_fields != 1) {
            continue;
        }
        bool is_output = s->larg != NULL;
        for (size_t k = 0; !is_output && k < s->n_target_list; k++) {
            const PgQuery__ResTarget *t = s->target_list[k]->res_target;
            const char *name = kl_pg__slice(t->name).len > 0 ? t->name : kl_sql__output_name(t->val);
            is_output = kl_slice_eq(kl_pg__slice(name), kl_pg__slice(kl_pg__string(n->column_ref->fields[0])));
        }
        if (is_output) {
            by_offset[n->column_ref->location] = NULL;
        }
    }
}

/* Marks the offset of a column reference that is a whole output column without an alias. */
static void note_output(void *ctx, ProtobufCMessage *m) {
    const PgQuery__ResTarget *t = (const PgQuery__ResTarget *)m;
    if (kl_pg__slice(t->name).len == 0 && t->val != NULL && t->val->node_case == PG_QUERY__NODE__NODE_COLUMN_REF &&
        t->location >= 0 && t->location == t->val->column_ref->location) {
        ((bool *)ctx)[t->location] = true;
    }
}

/* Sets the flag at `ctx` if a table or alias has the name of a trigger's record. */
static void note_record_name(void *ctx, ProtobufCMessage *m) {
    const char *name = m->descriptor == &pg_query__alias__descriptor ? ((PgQuery__Alias *)m)->aliasname
                                                                     : ((PgQuery__RangeVar *)m)->relname;
    *(bool *)ctx |= strcmp(name, "new") == 0 || strcmp(name, "old") == 0;
}

/* Returns true if parameter $number is an argument whose value does not determine its type. */
static bool needs_cast(const struct kl_compiler *c, int64_t number) {
    return c->header != NULL && number >= 1 && (size_t)number <= c->header->n_arguments &&
           c->routine->variables[number - 1].cast != NULL;
}

/* Writes in->sql to `out` with parameters in place of variables, and records the replacements in in->uses. */
static enum kl_rc replace_variables(
    struct kl_compiler *c, struct kl_instruction *in, PgQuery__ParseResult *tree, struct kl_buf *out) {
    struct kl_slice text = kl_slice_str(in->sql);
    kl_autofree const PgQuery__ColumnRef **by_offset = kl_xcalloc(text.len + 1, sizeof(*by_offset));
    const char *copied = text.ptr;
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_pg__each(tree, &pg_query__column_ref__descriptor, note_reference, by_offset);
    kl_pg__each(tree, &pg_query__select_stmt__descriptor, forget_sort_names, by_offset);
    kl_autofree enum row_form *forms = kl_xcalloc(text.len + 1, sizeof(*forms));
    if (c->table != NULL) {
        struct whole_rows rows = {c, forms};
        kl_pg__each(tree, &pg_query__func_call__descriptor, note_json_row, &rows);
        kl_pg__each(tree, &pg_query__a__expr__descriptor, note_compared_rows, &rows);
        kl_pg__each(tree, &pg_query__select_stmt__descriptor, note_selected_stars, &rows);
        kl_pg__each(tree, &pg_query__row_expr__descriptor, note_row_stars, &rows);
    }
    kl_autofree bool *is_output = kl_xcalloc(text.len + 1, sizeof(*is_output));
    kl_pg__each(tree, &pg_query__res_target__descriptor, note_output, is_output);
    bool names_record = false;
    kl_pg__each(tree, &pg_query__alias__descriptor, note_record_name, &names_record);
    kl_pg__each(tree, &pg_query__range_var__descriptor, note_record_name, &names_record);
    const PgQuery__ColumnRef *appended;
    KL_TRY(kl_compiler__find_append(c, tree->stmts[0]->stmt, in, &appended));
    kl_sql__scan_init(&lexer, text);
    for (kl_sql__scan(&lexer, &token); token.kind != KL_TOK_END; kl_sql__scan(&lexer, &token)) {
        const PgQuery__ColumnRef *ref = by_offset[token.text.ptr - text.ptr];
        enum row_form form = forms[token.text.ptr - text.ptr];
        int64_t number;
        if (token.kind == KL_TOK_PARAM && kl_parse_i64(kl_slice_from(token.text, 1), &number) &&
            needs_cast(c, number)) {
            kl_buf_slice(out, kl_slice(copied, (size_t)(token.text.ptr - copied)));
            put_parameter(c, (size_t)number - 1, out);
            copied = token.text.ptr + token.text.len;
        }
        if (ref == NULL && form != ROW_JSON) {
            continue;
        }
        kl_buf_slice(out, kl_slice(copied, (size_t)(token.text.ptr - copied)));
        copied = token.text.ptr;
        if (ref == NULL) { /* row_to_json accepts only rows */
            kl_buf_puts(out, " to_json");
            copied += token.text.len;
            continue;
        }
        size_t from = out->len;
        bool is_row = c->table != NULL && is_whole_row(c, ref);
        if (ref == appended) {
            put_parameter(c, in->append_operand, out);
        } else {
            KL_TRY(is_row ? put_row(c, kl_pg__string(ref->fields[0]), form, out) : put_reference(c, in, ref, out));
        }
        if (out->len == from) {
            continue;
        }
        for (size_t i = 1; i < 2 * ref->n_fields - 1; i++) {
            kl_sql__scan(&lexer, &token);
        }
        if (is_output[ref->location] && token.text.ptr[0] != '*') { /* the column keeps the name of the variable */
            kl_buf_printf(out, " AS %.*s", KL_FMT(token.text));
        }
        struct kl_variable_use *use = KL_ARENA_NEW(c->arena, struct kl_variable_use);
        KL_TRY_ALLOC(use != NULL, c->err);
        *use = (struct kl_variable_use){
            in->uses, from, out->len, kl_slice(copied, (size_t)(token.text.ptr - copied) + token.text.len)};
        if (names_record || (ref->n_fields == 1 && form == ROW_RECORD) ||
            !is_record(c, kl_pg__string(ref->fields[0]))) {
            in->uses = use;
        }
        copied += use->name.len;
    }
    kl_buf_puts(out, copied);
    in->sql = out->failed ? NULL : kl_arena_dup(c->arena, kl_buf_view(out)).ptr;
    return in->sql != NULL ? KL_OK : kl_fail_memory(c->err);
}

static void note_subquery(void *ctx, ProtobufCMessage *m) { *(bool *)ctx = m != NULL; }

/* Returns true for a SELECT that has only a select list, and no subquery. */
static bool only_computes(PgQuery__ParseResult *tree) {
    bool has_subquery = false;
    kl_pg__each(tree, &pg_query__sub_link__descriptor, note_subquery, &has_subquery);
    return !has_subquery && kl_pg__is_bare_select(tree->stmts[0]->stmt);
}

static void note_call(void *ctx, ProtobufCMessage *m) { *(bool *)ctx |= !((PgQuery__FuncCall *)m)->agg_star; }

/* Returns true for a query of which only the first row is used, if further rows could take locks or have effects. */
static bool must_stop_at_first_row(const struct kl_instruction *in, PgQuery__ParseResult *tree) {
    const PgQuery__Node *n = tree->stmts[0]->stmt;
    if (in->op != KL_DO_STATEMENT || in->targets == NULL || in->discards_rows || in->rejects_many_rows ||
        n->node_case != PG_QUERY__NODE__NODE_SELECT_STMT || kl_pg__is_bare_select(n) ||
        n->select_stmt->limit_count != NULL) {
        return false;
    }
    if (n->select_stmt->n_from_clause == 1 &&
        n->select_stmt->from_clause[0]->node_case == PG_QUERY__NODE__NODE_RANGE_FUNCTION &&
        n->select_stmt->n_target_list == 1 &&
        n->select_stmt->target_list[0]->res_target->val->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
        return false; /* SELECT * FROM f() must remain a whole statement, which can run DDL. */
    }
    bool has_effects = n->select_stmt->n_locking_clause > 0;
    kl_pg__each(tree, &pg_query__func_call__descriptor, note_call, &has_effects);
    return has_effects;
}

/* Checks that the routine may contain the statement, and replaces its variables if it accepts parameters. */
static enum kl_rc prepare_statement(struct kl_compiler *c, struct kl_instruction *in, PgQuery__ParseResult *tree) {
    KL_TRY(kl_compiler__check_statement(c, in, tree));
    if (!in->sets_found) {
        return KL_OK;
    }
    size_t highest = kl_sql_count_params(kl_slice_str(in->sql));
    if (highest > (c->header != NULL ? c->header->n_arguments : 0)) {
        return kl_fail_state(c->err, KL_E_EXEC, KL_STATE_UNDEFINED_PARAMETER, "there is no parameter $%zu", highest);
    }
    struct kl_buf out = {0};
    enum kl_rc rc = replace_variables(c, in, tree, &out);
    kl_buf_deinit(&out);
    if (only_computes(tree)) {
        in->uses = NULL;
    }
    if (rc == KL_OK && must_stop_at_first_row(in, tree)) {
        in->sql = kl_arena_printf(c->arena, "%s\nLIMIT 1", in->sql);
    }
    return in->sql != NULL ? rc : kl_fail_memory(c->err);
}

/* Binds the select list of an instruction, with the routine's variables as parameters. */
static enum kl_rc bind_outputs(struct kl_compiler *c, struct kl_instruction *in, const PgQuery__SelectStmt *select) {
    size_t n = c->routine->n_variables;
    kl_autofree struct kl_type *types = kl_xcalloc(n + 1, sizeof(*types));
    for (size_t i = 0; i < n; i++) {
        types[i] = c->routine->variables[i].column.type;
    }
    struct kl_sql_ctx ctx = *c->ctx;
    ctx.is_stored_code = true;
    struct kl_binder b = {.ctx = &ctx,
        .eb = {.arena = c->arena, .time = c->routine->time, .in_policy = c->in_policy},
        .in_definition = c->in_definition,
        .types = types,
        .n_types = (unsigned)n};
    in->n_exprs = select->n_target_list;
    in->exprs = KL_ARENA_ARRAY(c->arena, struct kl_expr *, in->n_exprs + 1);
    KL_TRY_ALLOC(in->exprs != NULL, c->err);
    for (size_t i = 0; i < in->n_exprs; i++) {
        KL_TRY(c->bind_expr(&b, select->target_list[i]->res_target->val, &in->exprs[i], c->err));
    }
    if (b.uses & KL_USES_NOTIFY || (b.uses & KL_USES_SEQUENCE && !(b.uses & KL_USES_STATEMENTS))) {
        return KL_E_UNSUPPORTED; /* the host decides on which thread and partition these functions run */
    }
    c->routine->needs_host |= (b.uses & KL_USES_STATEMENTS) != 0;
    c->uses |= b.uses;
    return KL_OK;
}

/* Returns true if the instruction depends on types that are known only at run time, or needs a whole result or the
 * request. */
static bool needs_late_binding(const struct kl_compiler *c, const struct kl_instruction *in) {
    return in->reads_fields || in->sets_timeout || kl_instruction_keeps_rows(in) ||
           (in->n_targets == 1 && kl_variable_is_untyped_record(&c->routine->variables[in->targets[0]]));
}

struct table_search {
    const struct kl_sql_ctx *ctx;
    PgQuery__ParseResult *tree;
    const char *name; /* the relation that is being resolved */
    bool is_cte;
    const struct kl_table *found;
};

static void note_cte_name(void *ctx, ProtobufCMessage *m) {
    struct table_search *s = ctx;
    s->is_cte |= kl_slice_ieq_str(kl_slice_str(((PgQuery__CommonTableExpr *)m)->ctename), s->name);
}

/* Records the first table that is not SHARED. Skips a name that may refer to a WITH query, or to a temporary table of
 * the caller, which the policy does not see. */
static void note_unshared_table(void *ctx, ProtobufCMessage *m) {
    struct table_search *s = ctx;
    const PgQuery__RangeVar *v = (PgQuery__RangeVar *)m;
    const struct kl_rel_name name = {.ns = kl_pg__slice(v->schemaname), .name = kl_slice_str(v->relname)};
    struct kl_table *t;
    if (s->found != NULL || kl_sql__find_table(s->ctx, &name, &t, &(struct kl_err){0}) != KL_OK ||
        t->type == KL_TABLE_SHARED || t->type == KL_TABLE_VIEW || kl_temporary_number(kl_slice_str(t->ns)) != 0) {
        return;
    }
    s->is_cte = false;
    if (name.ns.len == 0) {
        s->name = v->relname;
        kl_pg__each(s->tree, &pg_query__common_table_expr__descriptor, note_cte_name, s);
    }
    s->found = s->is_cte ? NULL : t;
}

/* Fails if a statement in a policy's function names a table that storage/scan/policy_host.c would reject. */
static enum kl_rc check_policy_tables(struct kl_compiler *c, PgQuery__ParseResult *tree) {
    struct table_search s = {.ctx = c->ctx, .tree = tree};
    kl_pg__each(tree, &pg_query__range_var__descriptor, note_unshared_table, &s);
    if (s.found == NULL) {
        return KL_OK;
    }
    c->routine->needs_host = true; /* so that the call reaches kl_policy__interpret_call, which rejects it */
    return kl_fail_state(
        c->err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "table %s is not a SHARED table", s.found->qualified.ptr);
}

enum kl_rc kl_compiler__sql(struct kl_compiler *c, struct kl_instruction *in, const char *prefix, const char *text) {
    PgQuery__ParseResult *tree;
    in->sql = text != NULL ? kl_arena_printf(c->arena, "%s%s", prefix, text) : NULL;
    KL_TRY_ALLOC(in->sql != NULL, c->err);
    KL_TRY(kl_compiler__transition_tables(c, in));
    KL_TRY(kl_pg__parse_collecting(in->sql, false, c->ctx->role_uses, &tree, c->err));
    enum kl_rc rc = c->in_policy || c->is_policy_set ? check_policy_tables(c, tree) : KL_OK;
    if (rc == KL_OK) {
        rc = prepare_statement(c, in, tree);
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
    if (rc == KL_OK && !c->runs_statements) {
        KL_TRY(kl_pg__parse(in->sql, false, &tree, c->err));
        rc = only_computes(tree) && !needs_late_binding(c, in) ? bind_outputs(c, in, tree->stmts[0]->stmt->select_stmt)
                                                               : KL_E_UNSUPPORTED;
        pg_query__parse_result__free_unpacked(tree, NULL);
        if (rc == KL_E_UNSUPPORTED) { /* The host binds it as a whole statement, and reports any error. */
            kl_err_clear(c->err);
            in->exprs = NULL;
            in->n_exprs = 0;
            c->routine->needs_host = true;
            return KL_OK;
        }
        in->follows_path = c->header != NULL && !c->in_definition && !c->in_policy;
    }
    return kl_compiler__defer(c, in, rc);
}
