/* Declares the arguments and the result of a routine, and compiles its body. See compiler.h. */
#include "sql/bind/routine/inline.h"
#include "sql/settings/settings.h"
#include "types/array.h"
#include "types/composite.h"

enum kl_rc kl_compiler__begin(struct kl_compiler *c) {
    c->routine = KL_ARENA_NEW(c->arena, struct kl_routine);
    c->end = KL_ARENA_NEW(c->arena, struct kl_instruction);
    KL_TRY_ALLOC(c->routine != NULL && c->end != NULL, c->err);
    c->routine->time = kl_session_time(c->ctx->session);
    c->routine->first = c->end;
    c->routine->is_trigger = c->is_trigger;
    c->routine->needs_deadline = c->in_definition || c->in_policy;
    return KL_OK;
}

/* Compiles the statements of an SQL function. The last one supplies the result. */
static enum kl_rc compile_sql_body(struct kl_compiler *c, bool is_void) {
    struct kl_stmt_text *texts;
    struct kl_instruction *in;
    size_t n;
    enum kl_rc rc = kl_sql_split(kl_slice_str(c->header->body), c->arena, &texts, &n, c->err);
    if (rc == KL_E_EMPTY_SQL && is_void) {
        kl_err_clear(c->err);
        n = 0;
    } else if (rc != KL_OK) {
        return rc == KL_E_EMPTY_SQL ? kl_sql__unavailable(c->err, "an SQL function without statements") : rc;
    }
    for (size_t i = 0; i < n; i++) {
        bool returns_set = c->routine->returns_set && i + 1 == n;
        KL_TRY(kl_compiler__emit(c, returns_set ? KL_DO_RETURN_QUERY : KL_DO_STATEMENT, &in));
        char *plain; /* in PostgreSQL's syntax, which has no CURRENT_USER() */
        KL_TRY(kl_sql__plain_text(texts[i].text, c->arena, &plain, c->err));
        in->discards_rows = is_void || i + 1 < n;
        in->targets = &c->routine->result;
        KL_TRY(kl_compiler__sql(c, in, "", plain));
        in->sets_found = false;
        in->n_targets = in->discards_rows ? 0 : 1;
    }
    return kl_compiler__emit(c, KL_DO_RETURN, &in);
}

/* Describes the record that the OUT arguments form. In PL/pgSQL, also declares them. */
static enum kl_rc declare_outputs(struct kl_compiler *c, struct kl_fields *fields) {
    const struct kl_function_header *h = c->header;
    size_t *outputs = KL_ARENA_ARRAY(c->arena, size_t, h->n_outputs), n = 0, n_inputs = 0;
    for (const struct kl_function_parameter *p = h->parameters; n < h->n_outputs; p++) {
        n_inputs += p->mode != 'o' && p->mode != 't';
        if (!kl_parameter_is_output(p)) {
            continue;
        }
        const char *name = p->name[0] != '\0' ? p->name : kl_arena_printf(c->arena, "column%zu", n + 1);
        KL_TRY_ALLOC(outputs != NULL && name != NULL, c->err);

        struct kl_variable variable;
        KL_TRY(kl_compiler__signature_type(c, p->name, p->type, &variable));
        if (variable.domain != NULL && (c->routine->is_sql || h->returns_set)) {
            return kl_sql__unavailable(c->err, "a domain in the rows of a function");
        }
        if (h->n_outputs == 1 && variable.column.type.id == KL_T_RECORD) {
            return kl_sql__unavailable(c->err, "a set whose only OUT argument is a row");
        }
        if (p->mode == 'b') {
            outputs[n] = n_inputs - 1;
        } else if (!c->routine->is_sql) {
            KL_TRY(kl_compiler__declare(c, variable, &outputs[n]));
        }
        fields->items[n++] = (struct kl_field){.name = kl_slice_str(name), .type = variable.column.type};
    }
    c->routine->outputs = c->routine->is_sql ? NULL : outputs;
    return KL_OK;
}

/* Declares the result of a function that returns a set or several outputs, and is not inlined. */
static enum kl_rc declare_rows(struct kl_compiler *c) {
    const struct kl_function_header *h = c->header;
    struct kl_routine *routine = c->routine;
    struct kl_variable single = {0};
    struct kl_fields *fields;
    KL_TRY(kl_fields_new(KL_MAX(h->n_outputs, (size_t)1), c->arena, &fields, c->err));
    if (h->n_outputs > 0) {
        KL_TRY(declare_outputs(c, fields));
    } else {
        KL_TRY(kl_compiler__signature_type(c, "", h->result, &single));
        if (single.domain != NULL) {
            return kl_sql__unavailable(c->err, "a domain in the rows of a function");
        }
        fields->items[0] = (struct kl_field){.name = KL_S(""), .type = single.column.type};
    }

    struct kl_type row = single.column.type;
    routine->returns_set = h->returns_set;
    if (row.id != KL_T_RECORD) {
        routine->returns_scalars = fields->n == 1;
        KL_TRY(kl_fields_finish(fields, &row, c->err));
    }
    KL_TRY(kl_compiler__declare_value(c, "", kl_val_null(KL_T_RECORD), &routine->result_row));
    routine->variables[routine->result_row].column.type = row;
    routine->result = routine->result_row;
    if (h->returns_set) {
        KL_TRY(kl_compiler__declare_value(c, "", kl_val_null(KL_T_ARRAY), &routine->result));
        routine->variables[routine->result].column.type = kl_array_type(row);
    }
    return KL_OK;
}

/* Declares the variable that holds the result. In PL/pgSQL, that is the OUT or INOUT argument if there is one. */
static enum kl_rc declare_result(struct kl_compiler *c) {
    const struct kl_function_header *h = c->header;
    bool is_argument = h->n_outputs == 1 && strcmp(h->language, "plpgsql") == 0;
    for (size_t i = 0; is_argument && i < h->n_parameters; i++) {
        if (h->parameters[i].mode == 'b') {
            c->routine->result = i;
            return KL_OK;
        }
    }
    struct kl_variable variable;
    KL_TRY(kl_compiler__signature_type(c, is_argument ? h->output_name : "", h->result, &variable));
    return kl_compiler__declare(c, variable, &c->routine->result);
}

enum kl_rc kl_compiler__body(struct kl_compiler *c) {
    const struct kl_function_header *h = c->header;
    struct kl_variable variable;
    struct kl_instruction *in;
    size_t index;
    if (h->language == NULL || h->body == NULL) {
        return kl_fail_state(c->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "a function must have a language and a body");
    }
    if (h->unsupported != NULL) {
        return kl_sql__unavailable(c->err, h->unsupported);
    }
    for (size_t i = 0; i < h->n_arguments; i++) {
        KL_TRY(kl_compiler__signature_type(c, h->names[i], h->types[i], &variable));
        KL_TRY(kl_compiler__declare(c, variable, &index));
    }
    if (h->is_variadic && c->routine->variables[c->routine->n_variables - 1].column.type.id != KL_T_ARRAY) {
        return kl_fail_state(c->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "a VARIADIC argument must have an array type");
    }
    bool is_void = strcmp(h->result, "void") == 0;
    bool returns_rows = kl_function_returns_rows(h);
    struct kl_function_query query = {0};
    if (returns_rows && (c->is_trigger || is_void)) {
        return kl_sql__unavailable(c->err, "SETOF trigger or SETOF void");
    }
    if (returns_rows) {
        KL_TRY(kl_sql__function_query(h, c->arena, &query, c->err));
    }

    /* Only a policy inlines a SECURITY DEFINER function, because a plan has the privileges of one session. */
    bool is_inlined = query.sql != NULL && (c->in_policy || (!h->is_security_definer && !c->interprets_rows));
    c->routine->is_sql = strcmp(h->language, "sql") == 0;
    if (is_void || c->is_trigger || is_inlined) {
        struct kl_val nothing = c->routine->is_sql ? kl_val_null(KL_T_TEXT) : kl_val_text(KL_S(""));
        KL_TRY(kl_compiler__declare_value(c, "", nothing, &c->routine->result));
    } else {
        KL_TRY(returns_rows ? declare_rows(c) : declare_result(c));
    }

    if (is_inlined) { /* the instructions never run, and are compiled only to check a new function */
        return c->runs_statements && c->routine->is_sql ? compile_sql_body(c, true) : KL_OK;
    }
    if (c->routine->is_sql && !c->is_trigger) {
        return compile_sql_body(c, is_void);
    }
    if (strcmp(h->language, "plpgsql") != 0) {
        return kl_fail(c->err, KL_E_UNSUPPORTED, "language \"%s\" is not supported for the result type %s", h->language,
            h->result);
    }
    KL_TRY(kl_compiler__declare_value(c, "found", kl_val_bool(false), &c->routine->found));
    KL_TRY(kl_compiler__plpgsql(c));
    KL_TRY(kl_compiler__emit(c, KL_DO_RETURN, &in));
    if (is_void || returns_rows || h->n_outputs == 1) {
        return KL_OK;
    }
    kl_fail_state(c->err, KL_E_EXEC, KL_STATE_FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
        "control reached end of function without RETURN");
    return kl_compiler__defer(c, in, KL_E_EXEC);
}
