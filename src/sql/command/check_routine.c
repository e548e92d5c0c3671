/* Compiles and binds the bodies of new functions and triggers without running them. See check_routine.h. */
#include "sql/command/check_routine.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/routine/compiler.h"
#include "sql/depend/function_body.h"
#include "sql/expr/caller.h"
#include "sql/expr/node.h"
#include "sql/expr/uses.h"
#include "sql/settings/settings.h"

#include <ctype.h>

static bool is_exempt(const struct kl_parser *p) {
    return kl_slice_starts_with(p->stmt, KL_S(KL_SQL_CREATE_UNCHECKED));
}

/* Returns true if an instruction runs a query, INSERT, UPDATE, DELETE, MERGE or CALL. */
static bool is_query(const struct kl_instruction *in) {
    static const char *const verbs[] = {
        "select", "insert", "update", "delete", "merge", "with", "values", "table", "call"};
    struct kl_parser start;
    kl_sql__parser_init(&start, NULL, kl_slice_str(in->sql), NULL);
    bool found = start.tok.punct == '(';
    for (size_t i = 0; i < KL_LEN(verbs); i++) {
        found |= kl_sql__at_word(&start, verbs[i]);
    }
    return found;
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

    for (const struct kl_instruction *in = c.routine->first; in->sql != NULL && is_query(in); in = in->next) {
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
        if (f.definition == NULL) {
            return kl_sql__no_memory(p->err);
        }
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

/* ---- the type of auth.uid() ---- */

#define CALLERS_MAX 256 /* the body is compiled for each call */

/* Counts the calls of auth.uid() that can supply the value of e. */
static size_t count_alternatives(const struct kl_expr *e) {
    if (!kl_expr_is_user_id(e)) {
        return 0;
    }
    size_t n = 0;
    for (size_t i = e->has_operand ? 2 : 0; i < e->n_args; i++) {
        n += count_alternatives(e->args[i]);
    }
    return KL_MAX(n, (size_t)1);
}

static size_t count_returned(const struct kl_expr *e) {
    return count_alternatives(e->kind == KL_EXPR_KIND_CAST ? e->args[0] : e);
}

/* Sets the size_t at `ctx` to the number of calls of auth.uid() that can supply the plan's first column. */
static enum kl_rc inspect_result(void *ctx, const struct kl_plan *p) {
    size_t *n = ctx;
    if (kl_plan_is_dml(p)) {
        *n = p->write->n_returning > 0 ? count_returned(p->write->returning[0]) : 0;
    } else {
        bool has_output = p->kind == KL_PLAN_SELECT && p->select != NULL && p->select->n_output > 0;
        *n = has_output ? count_returned(p->select->output[0]) : 0;
    }
    return KL_OK;
}

/* Compiles a trigger function for its first trigger. Returns KL_E_NOT_FOUND if it has none. */
static enum kl_rc compile_for_trigger(struct kl_compiler *c, const struct kl_function *f) {
    for (size_t i = 0; i < kl_cat_n_tables(c->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(c->ctx->cat, i);
        for (size_t k = 0; k < t->n_triggers; k++) {
            const struct kl_function *stored = kl_cat_function(c->ctx->cat, t->triggers[k].function, "");
            if (stored != NULL && stored->name == f->name) { /* f may be a shallow copy */
                c->table = t;
                c->event = KL_TRIGGER_UPDATE;
                c->is_trigger = true;
                c->is_per_statement = !(t->triggers[k].type & KL_TRIGGER_ROW);
                return kl_compiler__trigger(c, &t->triggers[k], f);
            }
        }
    }
    return KL_E_NOT_FOUND;
}

struct caller_counts {
    size_t n_bound, n_uuids;
};

/* Counts the calls in the body that can be bound, and their conversions to a UUID. */
static struct caller_counts bind_callers(const struct kl_cat *cat, const char *ns, const struct kl_function *f) {
    const struct kl_session admin = {.role = KL_ROLE_SYSTEM, .actor_role = KL_ROLE_SYSTEM, .ns = kl_slice_str(ns)};
    const struct kl_sql_ctx ctx = {.cat = (struct kl_cat *)cat, .session = &admin, .dialect = KL_DIALECT_POSTGRES};
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    struct kl_err ignored = {0};
    struct kl_function_header h;
    kl_arena_init(&arena, 0);
    if (kl_sql_function_header(f->definition, &arena, &h, &ignored) != KL_OK) {
        return (struct caller_counts){0};
    }

    /* The binder does not see the conversion of an SQL function's result. */
    size_t n_returned = 0;

    struct kl_compiler c = {.ctx = &ctx, .ns = ns, .bind_expr = kl_sql__bind_expr, .arena = &arena, .err = &ignored};
    struct kl_uses uses;
    kl_uses__start(&uses, cat, ns);
    uses.user_id_pauses = 1; /* the compiler pauses the recorder */
    c.runs_statements = strcasecmp(h.result, "trigger") != 0;
    bool is_compiled = c.runs_statements ? kl_compiler__begin(&c) == KL_OK && kl_compiler__function(&c, f, &h) == KL_OK
                                         : compile_for_trigger(&c, f) == KL_OK;
    uses.user_id_pauses = 0;
    for (const struct kl_instruction *in = is_compiled ? c.routine->first : NULL; in != NULL; in = in->next) {
        if (in->exprs == NULL && in->error == NULL && in->sql != NULL && !in->is_dynamic && !in->reads_fields &&
            is_query(in)) {
            (void)!kl_sql__each_instruction_plan(&c, in, inspect_result, &n_returned);
        } else if (in->exprs != NULL && in->error == NULL && in->sql != NULL && in->n_exprs > 0) {
            n_returned = count_returned(in->exprs[0]);
        }
    }
    (void)kl_uses__stop();

    bool converts_result = strcasecmp(h.result, "uuid") == 0 && kl_slice_eq_str(kl_slice_str(h.language), "sql");
    struct caller_counts counts = {uses.n_user_ids, converts_result ? n_returned : 0};
    for (size_t i = 0; i < uses.n_user_ids; i++) {
        counts.n_uuids += uses.user_ids[i].is_uuid;
    }
    kl_uses_deinit(&uses);
    return counts;
}

/* Consumes *text through its next auth.uid(), even one in a string, and returns that call or an empty slice. */
static struct kl_slice next_caller(struct kl_slice *text) {
    for (; text->len > 0; *text = kl_slice_from(*text, 1)) {
        const char *wanted = "auth.uid()";
        size_t n = text->ptr[0] == '"';
        for (size_t first = n; n < text->len && *wanted != '\0'; n++) {
            unsigned char c = (unsigned char)text->ptr[n];
            if (tolower(c) == *wanted) {
                wanted++;
            } else if (n == first || (c != '"' && !isspace(c))) {
                break;
            }
        }
        if (*wanted == '\0') {
            struct kl_slice call = kl_slice_head(*text, n);
            *text = kl_slice_from(*text, n);
            return call;
        }
    }
    return KL_SLICE_NONE;
}

static size_t count_callers(struct kl_slice text) {
    size_t n = 0;
    while (next_caller(&text).len > 0) {
        n++;
    }
    return n;
}

enum kl_caller_type kl_sql_caller_type(
    const struct kl_cat *cat, const char *ns, const struct kl_function *f, struct kl_slice rest) {
    size_t n = count_callers(kl_slice_str(f->definition)), n_later = count_callers(rest);
    if (n > CALLERS_MAX) {
        return KL_CALLER_UNKNOWN;
    }
    const struct caller_counts all = bind_callers(cat, ns, f);
    if (all.n_uuids == 0) {
        return KL_CALLER_TEXT;
    }

    /* The compiler reports no positions in the body, so it receives a copy in which this call is plain text. The
     * call is a UUID if that removes a conversion. */
    kl_autofree char *definition = kl_xstrdup(f->definition);
    for (struct kl_slice text = kl_slice_str(definition); n-- > 0;) {
        struct kl_slice call = next_caller(&text);
        if (n == n_later) {
            memcpy(memset(definition + (call.ptr - definition), ' ', call.len), "NULL::text", strlen("NULL::text"));
        }
    }
    struct kl_function copy = *f;
    copy.definition = definition;
    const struct caller_counts others = bind_callers(cat, ns, &copy);
    if (others.n_uuids < all.n_uuids) {
        return KL_CALLER_UUID;
    }
    return others.n_bound < all.n_bound ? KL_CALLER_TEXT : KL_CALLER_UNKNOWN;
}
