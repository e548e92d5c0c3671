/* Compiles the routines that a statement defines or fires: DO blocks, new functions, and triggers. See routine.h. */
#include "sql/bind/routine/compiler.h"
#include "sql/bind/routine/moddatetime.h"
#include "sql/bind/stored_columns.h"
#include "sql/expr/uses.h"
#include "sql/plan/merge.h"

enum kl_rc kl_sql__compile_do(const struct kl_sql_ctx *ctx, const char *body, struct kl_arena *arena,
    const struct kl_routine **ret, struct kl_err *err) {
    const struct kl_function_header header = {.language = "plpgsql", .result = "void", .body = body};
    struct kl_compiler c = {.ctx = ctx,
        .bind_expr = kl_sql__bind_expr,
        .arena = arena,
        .err = err,
        .header = &header,
        .runs_statements = true};
    KL_TRY(kl_compiler__begin(&c));
    *ret = c.routine;
    return kl_compiler__body(&c);
}

enum kl_rc kl_sql__check_function(const struct kl_sql_ctx *ctx, const struct kl_function_header *header,
    struct kl_arena *arena, const char **ret_notice, struct kl_err *err) {
    struct kl_compiler c = {.ctx = ctx, .bind_expr = kl_sql__bind_expr, .arena = arena, .err = err, .header = header};
    c.is_trigger = strcmp(header->result, "trigger") == 0;
    c.runs_statements = true;
    KL_TRY(kl_compiler__begin(&c));
    enum kl_rc rc = kl_compiler__body(&c);
    if (rc != KL_OK && rc != KL_E_UNSUPPORTED) {
        return rc;
    }
    const struct kl_err *problem = rc != KL_OK ? err : NULL;
    for (const struct kl_instruction *in = c.routine->first; problem == NULL && in != NULL; in = in->next) {
        problem = in->error != NULL && in->error->rc == KL_E_UNSUPPORTED ? in->error : NULL;
    }
    *ret_notice = NULL;
    if (problem != NULL) {
        *ret_notice = kl_arena_printf(arena, "calls of the function will fail: %s", problem->msg);
    }
    kl_err_clear(err);
    return KL_OK;
}

/* ---- triggers ---- */

/* Compiles the WHEN condition of a trigger as a routine. Its names need no USAGE. */
static enum kl_rc compile_when(struct kl_compiler *c, const struct kl_trigger *trigger) {
    struct kl_instruction *in;
    KL_TRY(kl_compiler__begin(c));
    KL_TRY(kl_compiler__declare_value(c, "", kl_val_bool(false), &c->routine->result));
    KL_TRY(kl_compiler__emit(c, KL_DO_RETURN, &in));

    const struct kl_sql_ctx *outer = c->ctx;
    struct kl_session session = *outer->session;
    struct kl_sql_ctx ctx = *outer;
    session.skips_usage = true;
    ctx.session = &session;
    ctx.http_options = false;
    c->ctx = &ctx;
    enum kl_rc rc = kl_compiler__sql(c, in, "SELECT ", kl_arena_printf(c->arena, "(%s\n) IS TRUE", trigger->when));
    c->ctx = outer;
    return rc;
}

static void record_field(void *ctx, ProtobufCMessage *m) {
    const struct kl_table *t = ctx;
    const PgQuery__ColumnRef *ref = (const PgQuery__ColumnRef *)m;
    if (ref->n_fields == 2) {
        kl_uses__add_column(t, kl_table_col(t, kl_pg__slice(kl_pg__string(ref->fields[1]))), ref->location);
    }
}

/* Compiles a WHEN condition, and records its uses. Only the fields of NEW and OLD get locations, because the compiler
 * binds a text in which it has replaced them. */
static enum kl_rc record_when(struct kl_compiler *c, const struct kl_trigger *trigger) {
    kl_uses__enter_body(true);
    enum kl_rc rc = compile_when(c, trigger);
    kl_uses__leave_body(true);
    KL_TRY(rc);

    PgQuery__ParseResult *tree;
    const PgQuery__Node *root;
    KL_TRY(kl_sql__parse_stored(kl_slice_str(trigger->when), c->arena, &tree, &root, c->err));
    kl_pg__each(tree, &pg_query__column_ref__descriptor, record_field, (void *)c->table);
    pg_query__parse_result__free_unpacked(tree, NULL);
    return KL_OK;
}

enum kl_rc kl_sql__check_trigger(const struct kl_sql_ctx *ctx, const struct kl_table *t,
    const struct kl_trigger *trigger, struct kl_arena *arena, struct kl_err *err) {
    struct kl_compiler c = {
        .ctx = ctx, .bind_expr = kl_sql__bind_expr, .arena = arena, .err = err, .table = t, .is_trigger = true};
    KL_TRY(record_when(&c, trigger));
    if (c.routine->first->error != NULL) {
        *err = *c.routine->first->error;
        return err->rc;
    }
    if (c.routine->needs_host) {
        return kl_sql__unavailable(
            err, "a subquery, or a function that is unknown or has side effects, in a WHEN condition");
    }
    if (c.uses & KL_USES_ROUTINE) {
        return kl_sql__unavailable(err, "a user-defined function in a WHEN condition");
    }
    for (size_t i = 0; i < c.routine->n_variables; i++) {
        enum kl_variable_source source = c.routine->variables[i].source;
        if (source != KL_VARIABLE_LOCAL && !(trigger->type & KL_TRIGGER_ROW)) {
            return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_OBJECT_DEFINITION,
                "the WHEN condition of a statement-level trigger cannot reference NEW or OLD");
        }
        if ((source == KL_VARIABLE_OLD && trigger->type & KL_TRIGGER_INSERT) ||
            (source == KL_VARIABLE_NEW && trigger->type & KL_TRIGGER_DELETE)) {
            return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_OBJECT_DEFINITION,
                "a WHEN condition cannot reference OLD in an INSERT trigger, or NEW in a DELETE trigger");
        }

        size_t col = (size_t)c.routine->variables[i].position;
        if ((source != KL_VARIABLE_NEW && source != KL_VARIABLE_OLD) || col >= t->n_cols) {
            continue;
        }
        kl_uses__add_column(t, (int)col, -1);
        if (source == KL_VARIABLE_NEW && trigger->type & KL_TRIGGER_BEFORE &&
            t->cols[col].def.kind == KL_DEFAULT_GENERATED) {
            return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_OBJECT_DEFINITION,
                "the WHEN condition of a BEFORE trigger cannot reference a generated column of NEW");
        }
    }
    return KL_OK;
}

/* Compiles moddatetime(column), which sets a column of an updated row to now(). As in PostgreSQL, a wrong use fails
 * only when the trigger fires. */
static enum kl_rc compile_moddatetime(struct kl_compiler *c, const struct kl_trigger *trigger) {
    if (!(trigger->type & KL_TRIGGER_BEFORE) || c->event != KL_TRIGGER_UPDATE || trigger->n_arguments != 1) {
        return kl_fail(c->err, KL_E_EXEC, "moddatetime() requires a BEFORE UPDATE trigger with one argument");
    }
    size_t variable;
    KL_TRY(kl_compiler__lookup(c, "new", trigger->arguments[0], &variable));
    uint8_t type = c->routine->variables[variable].column.type.id;
    if (type != KL_T_TIMESTAMP && type != KL_T_DATETIME) {
        return kl_fail(c->err, KL_E_EXEC, "column \"%s\" of moddatetime() must be a TIMESTAMP or TIMESTAMPTZ",
            trigger->arguments[0]);
    }

    struct kl_instruction *in;
    KL_TRY(kl_compiler__declare_value(c, "", kl_val_null(KL_T_TEXT), &c->routine->result));
    KL_TRY(kl_compiler__emit(c, KL_DO_ASSIGN, &in));
    in->variable = variable;
    KL_TRY(kl_compiler__sql(c, in, "SELECT ", "pg_catalog.now()"));
    KL_TRY(kl_compiler__emit(c, KL_DO_RETURN, &in));
    in->row = KL_RETURN_NEW;
    return KL_OK;
}

enum kl_rc kl_compiler__trigger(struct kl_compiler *c, const struct kl_trigger *trigger, const struct kl_function *f) {
    static const char *const operations[] = {[KL_TRIGGER_INSERT] = "INSERT",
        [KL_TRIGGER_DELETE] = "DELETE",
        [KL_TRIGGER_UPDATE] = "UPDATE",
        [KL_TRIGGER_TRUNCATE] = "TRUNCATE"};
    const char *const variables[][2] = {{"tg_op", operations[c->event]}, {"tg_name", trigger->name},
        {"tg_when", trigger->type & KL_TRIGGER_BEFORE ? "BEFORE" : "AFTER"},
        {"tg_level", trigger->type & KL_TRIGGER_ROW ? "ROW" : "STATEMENT"}, {"tg_table_name", c->table->name},
        {"tg_table_schema", kl_cat_schema_name(c->ctx->cat, c->table->ns)}};
    KL_TRY(kl_compiler__begin(c));
    struct kl_instruction *first = c->end;
    for (size_t i = 0, index; i < KL_LEN(variables); i++) {
        KL_TRY(kl_compiler__declare_value(c, variables[i][0], kl_val_text(kl_slice_str(variables[i][1])), &index));
    }
    struct kl_function_header header;
    enum kl_rc rc;
    if (kl_trigger_is_moddatetime(trigger)) {
        rc = compile_moddatetime(c, trigger);
    } else if (f != NULL && strcmp(f->result, "trigger") == 0) {
        c->trigger = trigger;
        rc = kl_compiler__trigger_inputs(c, f);
        if (rc == KL_OK) {
            rc = kl_compiler__function(c, f, &header);
        }
        c->header = NULL;
    } else {
        rc = kl_fail_state(c->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_FUNCTION,
            "function %s.%s() of trigger \"%s\" does not exist", trigger->function.ns, trigger->function.name,
            trigger->name);
    }
    return kl_compiler__defer(c, first, rc);
}

/* Returns true if the update recomputes the column. As in PostgreSQL, it recomputes all generated columns if the table
 * has a row-level BEFORE UPDATE trigger, which may change any input. */
static bool is_recomputed(const struct kl_trigger_event *event, const struct kl_column *column) {
    const unsigned changes_row = KL_TRIGGER_BEFORE | KL_TRIGGER_ROW | KL_TRIGGER_UPDATE;
    const struct kl_table *t = event->table;
    bool is = false;
    for (size_t i = 0; !is && i < t->n_triggers; i++) {
        is = (t->triggers[i].type & changes_row) == changes_row;
    }
    for (size_t i = 0; !is && i < event->n_columns; i++) {
        is = kl_sql_reads_column(t, column->def.value.s, &t->cols[event->columns[i]]);
    }
    return is;
}

/* Returns false if the trigger has an UPDATE OF clause, and the event is an update of none of its columns. */
static bool matches_columns(const struct kl_trigger *trigger, const struct kl_trigger_event *event) {
    const struct kl_table *t = event->table;
    bool matches = event->type != KL_TRIGGER_UPDATE || trigger->n_columns == 0;
    for (size_t i = 0; !matches && i < event->n_columns; i++) {
        matches = kl_trigger_lists_column(trigger, t->cols[event->columns[i]].id);
    }
    for (size_t i = 0; t->has_generated && !matches && i < t->n_cols; i++) {
        matches = t->cols[i].def.kind == KL_DEFAULT_GENERATED && kl_trigger_lists_column(trigger, t->cols[i].id) &&
                  is_recomputed(event, &t->cols[i]);
    }
    return matches;
}

/* Implements kl_sql_bind_triggers within the thread's current budget. */
static enum kl_rc bind_triggers(const struct kl_sql_ctx *ctx, const struct kl_trigger_event *event,
    struct kl_arena *arena, const struct kl_bound_trigger **ret_before, const struct kl_bound_trigger **ret_after,
    struct kl_err *err) {
    const struct kl_table *t = event->table;
    *ret_before = *ret_after = NULL;
    for (size_t i = t->n_triggers; i-- > 0;) {
        const struct kl_trigger *trigger = &t->triggers[i];
        if (trigger->is_disabled || !(trigger->type & event->type) || !matches_columns(trigger, event)) {
            continue;
        }
        struct kl_compiler body = {.ctx = ctx,
            .bind_expr = kl_sql__bind_expr,
            .arena = arena,
            .err = err,
            .table = t,
            .event = event->type,
            .is_per_statement = !(trigger->type & KL_TRIGGER_ROW),
            .is_trigger = true};
        struct kl_compiler when = body;
        struct kl_bound_trigger *bound = KL_ARENA_NEW(arena, struct kl_bound_trigger);
        KL_TRY_ALLOC(bound != NULL, err);
        if (trigger->when[0] != '\0') {
            KL_TRY(compile_when(&when, trigger));
        }
        const struct kl_bound_trigger **list = trigger->type & KL_TRIGGER_BEFORE ? ret_before : ret_after;
        *bound = (struct kl_bound_trigger){
            .next = *list, .when = when.routine, .is_per_row = trigger->type & KL_TRIGGER_ROW};
        KL_TRY(kl_compiler__trigger(&body, trigger, kl_cat_function(ctx->cat, trigger->function, "")));
        bound->body = body.routine;
        *list = bound;
    }
    return KL_OK;
}

enum kl_rc kl_sql_bind_triggers(const struct kl_sql_ctx *ctx, const struct kl_trigger_event *event,
    struct kl_arena *arena, const struct kl_bound_trigger **ret_before, const struct kl_bound_trigger **ret_after,
    struct kl_err *err) {
    struct kl_sql_budget *previous = kl_sql__budget_enter(ctx->budget);
    return kl_sql__budget_leave(previous, bind_triggers(ctx, event, arena, ret_before, ret_after, err), err);
}

/* Binds the triggers for each kind of action of a MERGE. As in PostgreSQL, UPDATE OF considers the columns of all
 * UPDATE actions. */
static enum kl_rc bind_merge_triggers(const struct kl_sql_ctx *ctx, struct kl_plan *plan, struct kl_err *err) {
    struct kl_plan_write *write = plan->write;
    bool has[KL_PLAN_MERGE] = {0}, is_assigned[KL_ROW_MAX_COLS] = {0};
    uint16_t columns[KL_ROW_MAX_COLS];
    size_t n = 0;
    for (size_t i = 0; i < plan->merge->n_actions; i++) {
        const struct kl_merge_action *action = &plan->merge->actions[i];
        has[action->kind] |= !action->does_nothing;
        for (size_t k = 0; action->dml != NULL && k < action->dml->n_set; k++) {
            uint16_t col = action->dml->set_cols[k];
            if (!is_assigned[col]) {
                is_assigned[col] = true;
                columns[n++] = col;
            }
        }
    }

    struct kl_trigger_event event = {.table = plan->table, .type = KL_TRIGGER_INSERT};
    if (has[KL_PLAN_INSERT]) {
        KL_TRY(bind_triggers(ctx, &event, &plan->arena, &write->before_insert, &write->after_insert, err));
    }
    event.type = KL_TRIGGER_DELETE;
    if (has[KL_PLAN_DELETE]) {
        KL_TRY(bind_triggers(ctx, &event, &plan->arena, &write->before_delete, &write->after_delete, err));
    }
    event = (struct kl_trigger_event){plan->table, KL_TRIGGER_UPDATE, columns, n};
    return n > 0 ? bind_triggers(ctx, &event, &plan->arena, &write->before_update, &write->after_update, err) : KL_OK;
}

enum kl_rc kl_sql__bind_write_triggers(const struct kl_sql_ctx *ctx, struct kl_plan *plan, struct kl_err *err) {
    struct kl_plan_write *write = plan->write;
    struct kl_trigger_event event = {.table = plan->table};
    write->fires_triggers = !ctx->skips_triggers && !plan->truncate;
    if (!write->fires_triggers) {
        return KL_OK;
    }
    if (plan->kind == KL_PLAN_MERGE) {
        return bind_merge_triggers(ctx, plan, err);
    }
    if (plan->kind == KL_PLAN_DELETE) {
        event.type = KL_TRIGGER_DELETE;
        return bind_triggers(ctx, &event, &plan->arena, &write->before_delete, &write->after_delete, err);
    }
    if (plan->kind == KL_PLAN_INSERT) {
        const struct kl_plan_conflict *conflict = plan->insert->conflict;
        event.type = KL_TRIGGER_INSERT;
        KL_TRY(bind_triggers(ctx, &event, &plan->arena, &write->before_insert, &write->after_insert, err));
        if (conflict == NULL || !conflict->update) {
            return KL_OK;
        }
        event = (struct kl_trigger_event){plan->table, KL_TRIGGER_UPDATE, conflict->set_cols, conflict->n_set};
    } else {
        event = (struct kl_trigger_event){plan->table, KL_TRIGGER_UPDATE, plan->dml->set_cols, plan->dml->n_set};
    }
    return bind_triggers(ctx, &event, &plan->arena, &write->before_update, &write->after_update, err);
}
