/* Compiles and binds the bodies of new functions and triggers without running them. See check_routine.h. */
#include "sql/command/check_routine.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/routine/compiler.h"
#include "sql/depend/function_body.h"
#include "sql/settings/settings.h"

static bool is_exempt(const struct kl_parser *p) {
    return kl_slice_starts_with(p->stmt, KL_S(KL_SQL_CREATE_UNCHECKED));
}

/* ---- triggers ---- */

/* Rejects the tables that a trigger cannot use. Implements kl_sql__visit_plan. */
static enum kl_rc check_tables(void *err, const struct kl_plan *p) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->type != KL_TABLE_USER && t->type != KL_TABLE_SHARED && t->id < KL_ROWS_TABLE_BASE) {
            return kl_fail(err, KL_E_UNSUPPORTED, "a trigger cannot use the STREAM or system table \"%s\"", t->name);
        }
    }
    return p->write != NULL && p->write->query != NULL ? check_tables(err, p->write->query) : KL_OK;
}

/* Fails if one of the statements of a trigger is not supported. As in PostgreSQL, names need not exist yet. */
static enum kl_rc check_statement(const struct kl_compiler *c, const struct kl_instruction *in) {
    enum kl_rc rc = kl_sql__each_instruction_plan(c, in, check_tables, c->err);
    return rc != KL_OK && strcmp(kl_err_sqlstate(c->err, rc), "0A000") == 0 ? rc : KL_OK;
}

/* Checks that f can run as a trigger of t. The supported features are the same for all events, so one is compiled. */
static enum kl_rc check_trigger(
    struct kl_parser *p, const struct kl_table *t, const struct kl_trigger *trigger, const struct kl_function *f) {
    struct kl_err cause = {0};
    struct kl_arena scratch;
    kl_arena_init(&scratch, 0);
    struct kl_compiler c = {.ctx = p->ctx,
        .bind_expr = kl_sql__bind_expr,
        .arena = &scratch,
        .err = &cause,
        .table = t,
        .event = KL_TRIGGER_UPDATE,
        .is_trigger = true,
        .is_per_statement = !(trigger->type & KL_TRIGGER_ROW)};
    enum kl_rc rc = kl_compiler__trigger(&c, trigger, f);

    for (const struct kl_instruction *in = rc == KL_OK ? c.routine->first : NULL; rc == KL_OK && in != NULL;
         in = in->next) {
        const struct kl_err *problem = kl_compiler__unsupported(in);
        if (problem != NULL) {
            cause = *problem;
            rc = KL_E_UNSUPPORTED;
        } else if (in->exprs == NULL && in->error == NULL && in->sql != NULL && !in->is_dynamic && !in->reads_fields) {
            rc = check_statement(&c, in);
        }
    }
    if (rc == KL_OK && c.routine->needs_host && !kl_table_is_stored(t)) {
        rc = kl_sql__unavailable(&cause, "accessing tables in a trigger of a STREAM table");
    }
    kl_arena_deinit(&scratch);

    if (rc != KL_OK) {
        *p->err = cause;
        kl_err_prefix(p->err, "trigger \"%s\" on table \"%s\" cannot run", trigger->name, t->name);
    }
    return rc;
}

enum kl_rc kl_sql__check_new_trigger(struct kl_parser *p) {
    const struct kl_trigger *trigger = &p->plan->routine->trigger;
    return is_exempt(p)
               ? KL_OK
               : check_trigger(p, p->plan->table, trigger, kl_cat_function(p->ctx->cat, trigger->function, ""));
}

/* Checks f with each trigger of the function that it replaces. */
static enum kl_rc check_existing_triggers(struct kl_parser *p, const struct kl_function *f) {
    const struct kl_qualified name = p->plan->routine->name;
    for (size_t i = 0; i < kl_cat_n_tables(p->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(p->ctx->cat, i);
        for (size_t k = 0; k < t->n_triggers; k++) {
            const struct kl_qualified used = t->triggers[k].function;
            if (strcmp(used.ns, name.ns) == 0 && strcmp(used.name, name.name) == 0) {
                KL_TRY(check_trigger(p, t, &t->triggers[k], f));
            }
        }
    }
    return KL_OK;
}

/* ---- SQL functions ---- */

/* Returns true if an error from binding a statement of a new function would also occur in every call. */
static bool is_mistake(const struct kl_compiler *c, const struct kl_instruction *in, enum kl_rc rc) {
    if (c->err->state == KL_STATE_UNDEFINED_FUNCTION && (rc == KL_E_UNSUPPORTED || in->uses == NULL)) {
        /* The function itself is not in the catalog yet, so a recursive call cannot be bound. */
        struct kl_parser at;
        for (kl_sql__parser_init(&at, NULL, kl_slice_str(in->sql), NULL); at.tok.kind != KL_TOK_END;) {
            struct kl_slice word = at.tok.kind == KL_TOK_IDENT ? kl_sql__tok_body(&at.tok) : at.tok.text;
            kl_sql__advance(&at);
            if (at.tok.punct == '(' && kl_slice_ieq_str(word, c->name)) {
                return false;
            }
        }
        return true;
    }

    /* The type of an argument's name is uncertain, because a column of that name hides it in an inlined call. */
    return rc == KL_E_NOT_FOUND || c->err->state == KL_STATE_UNDEFINED_COLUMN ||
           c->err->state == KL_STATE_UNDEFINED_TABLE || c->err->state == KL_STATE_UNDEFINED_OBJECT ||
           c->err->state == KL_STATE_AMBIGUOUS_COLUMN || (rc == KL_E_TYPE && in->uses == NULL);
}

/* Binds the statements of an SQL function, up to the first DDL statement, which may create what the others use. */
static enum kl_rc check_sql_body(struct kl_parser *p, const struct kl_function *f) {
    struct kl_err cause = {0};
    struct kl_compiler c = {.ctx = p->ctx, .arena = p->arena, .err = &cause, .runs_statements = true};
    struct kl_function_header header;
    if (kl_compiler__begin(&c) != KL_OK || kl_compiler__function(&c, f, &header) != KL_OK) {
        return KL_OK; /* kl_sql__check_function has reported this */
    }

    for (const struct kl_instruction *in = c.routine->first; in->sql != NULL && kl_sql__is_query_instruction(in);
         in = in->next) {
        struct kl_plan *plan;
        enum kl_rc rc = kl_sql__bind_instruction(&c, header.search_path, in, &plan);
        if (rc == KL_OK) {
            kl_plan_unref(plan);
        } else if (is_mistake(&c, in, rc)) {
            *p->err = cause;
            kl_err_prefix(p->err, "function %s()", f->name);
            return rc;
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__check_new_function(struct kl_parser *p, const struct kl_function_header *header) {
    if (is_exempt(p)) {
        return KL_OK;
    }

    /* The compiler would search the catalog for the namespace of a SECURITY DEFINER function. */
    struct kl_function f = p->plan->routine->function;
    if (header->is_security_definer && header->search_path == NULL) {
        const struct kl_namespace *ns = kl_cat_namespace(p->ctx->cat, kl_slice_str(p->plan->routine->name.ns));
        if (ns == NULL) {
            return KL_OK; /* the statement fails when it runs */
        }
        f.definition = kl_arena_printf(p->arena, "%s SET search_path = '%s'", f.definition, ns->name);
        KL_TRY_ALLOC(f.definition != NULL, p->err);
    }
    if (strcmp(f.result, "trigger") == 0) {
        return p->plan->replace ? check_existing_triggers(p, &f) : KL_OK;
    }

    const struct kl_connection *connection = p->ctx->session->connection;
    struct kl_slice checks;
    KL_TRY(kl_settings_get(
        connection != NULL ? connection->settings : NULL, KL_S("check_function_bodies"), p->arena, &checks, p->err));
    bool is_checked = kl_slice_eq_str(checks, "on");
    return strcmp(header->language, "sql") == 0 && is_checked ? check_sql_body(p, &f) : KL_OK;
}
