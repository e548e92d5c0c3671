/* Compiles functions into the plans that call them, directly or through a trigger. See routine.h.
 *
 * As in PostgreSQL, an error in a body is raised only when execution reaches it, so one trigger function can serve
 * tables with different columns. */
#include "sql/bind/routine_call.h"
#include "sql/bind/routine_compiler.h"
#include "sql/bind/search_path.h"
#include "sql/expr/node.h"
#include "auth/privilege.h"
#include "base/steps_scope.h"
#include "sql/bind/builtin_names.h"
#include "sql/expr/uses.h"

#define CALL_DEPTH_MAX 16

/* The functions that this thread is compiling, outermost first. */
static _Thread_local const struct kl_function *callers[CALL_DEPTH_MAX];
static _Thread_local size_t n_callers;

/* ---- the clauses of CREATE FUNCTION ---- */

/* Returns a type's name without modifiers, which functions ignore, or NULL if the arena is full. */
static const char *type_text(const PgQuery__TypeName *type, struct kl_arena *arena) {
    const char *text = "";
    for (size_t i = 0; text != NULL && i < type->n_names; i++) {
        const char *part = kl_pg__string(type->names[i]);
        const char *quote = part[strspn(part, "abcdefghijklmnopqrstuvwxyz0123456789_")] != '\0' ? "\"" : "";
        if (strcmp(part, "pg_catalog") != 0) {
            text = kl_arena_printf(arena, "%s%s%s%s%s", text, text[0] != '\0' ? "." : "", quote, part, quote);
        }
    }
    return text != NULL && type->n_array_bounds > 0 ? kl_arena_printf(arena, "%s[]", text) : text;
}

static enum kl_rc copy_text(const char *text, struct kl_arena *arena, const char **ret, struct kl_err *err) {
    *ret = kl_arena_dup(arena, kl_pg__slice(text)).ptr;
    return *ret != NULL ? KL_OK : kl_sql__no_memory(err);
}

/* Appends a SET clause to h->settings as name=value, unless it has no value. */
static enum kl_rc add_setting(
    const PgQuery__VariableSetStmt *set, struct kl_arena *arena, struct kl_function_header *h, struct kl_err *err) {
    if (set->n_args == 0) {
        return KL_OK;
    }
    struct kl_buf text = {0};
    for (size_t i = 0; i < set->n_args; i++) {
        const PgQuery__AConst *number =
            set->args[i]->node_case == PG_QUERY__NODE__NODE_A_CONST ? set->args[i]->a_const : NULL;
        const char *value = kl_pg__text_const(set->args[i]);
        kl_buf_printf(&text, i == 0 ? "%s=" : ", ", set->name);
        if (value != NULL && strcmp(set->name, "search_path") == 0) {
            bool is_plain = value[0] != '\0' && value[strspn(value, "abcdefghijklmnopqrstuvwxyz0123456789_")] == '\0';
            kl_buf_printf(&text, is_plain ? "%s" : "\"%s\"", strcmp(value, "default") == 0 ? "public" : value);
        } else if (value != NULL) {
            kl_buf_puts(&text, value);
        } else if (number != NULL && number->val_case == PG_QUERY__A__CONST__VAL_IVAL) {
            kl_buf_i64(&text, number->ival->ival);
        } else if (number != NULL && number->val_case == PG_QUERY__A__CONST__VAL_FVAL) {
            kl_buf_puts(&text, number->fval->fval);
        }
    }

    const char *copy = text.failed ? NULL : kl_arena_dup(arena, kl_buf_view(&text)).ptr;
    kl_buf_deinit(&text);
    h->settings[h->n_settings++] = copy;
    return copy != NULL ? KL_OK : kl_sql__no_memory(err);
}

/* Appends a parameter to h->parameters. */
static enum kl_rc add_parameter(
    const PgQuery__FunctionParameter *p, struct kl_arena *arena, struct kl_function_header *h, struct kl_err *err) {
    static const char modes[] = {[PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_IN] = 'i',
        [PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_OUT] = 'o',
        [PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_INOUT] = 'b',
        [PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_VARIADIC] = 'v',
        [PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_TABLE] = 't',
        [PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_DEFAULT] = 'i'};
    struct kl_function_parameter *added = &h->parameters[h->n_parameters++];
    *added = (struct kl_function_parameter){.type = type_text(p->arg_type, arena), .mode = modes[p->mode]};
    return added->type != NULL ? copy_text(p->name, arena, &added->name, err) : kl_sql__no_memory(err);
}

/* Reads one option of CREATE FUNCTION. COST, ROWS, PARALLEL and LEAKPROOF only advise PostgreSQL's planner. */
static enum kl_rc read_option(
    const PgQuery__DefElem *option, struct kl_arena *arena, struct kl_function_header *h, struct kl_err *err) {
    const char *name = option->defname;
    if (strcmp(name, "as") == 0) {
        KL_TRY(copy_text(kl_pg__string(option->arg->list->items[0]), arena, &h->body, err));
    } else if (strcmp(name, "language") == 0) {
        KL_TRY(copy_text(kl_pg__string(option->arg), arena, &h->language, err));
    } else if (strcmp(name, "volatility") == 0) {
        h->volatility = kl_pg__string(option->arg)[0];
    } else if (strcmp(name, "strict") == 0) {
        h->is_strict = option->arg->boolean->boolval;
    } else if (strcmp(name, "security") == 0) {
        h->is_security_definer = option->arg->boolean->boolval;
    } else if (strcmp(name, "window") == 0 || strcmp(name, "transform") == 0) {
        h->unsupported = "WINDOW or TRANSFORM";
    } else if (strcmp(name, "set") == 0) {
        const PgQuery__VariableSetStmt *set = option->arg->variable_set_stmt;
        size_t n = 0;
        KL_TRY(add_setting(set, arena, h, err));
        h->search_path = "pg_catalog";
        for (size_t i = 0; i < set->n_args; i++) {
            const char *schema = kl_pg__text_const(set->args[i]);
            if (schema != NULL && schema[0] != '\0' && strcmp(schema, "pg_catalog") != 0 &&
                strcmp(schema, "pg_temp") != 0) {
                KL_TRY(copy_text(schema, arena, &h->search_path, err));
                n++;
            }
        }
        if (strcmp(set->name, "search_path") != 0 || set->n_args == 0 || n > 1) {
            h->unsupported = "a SET clause other than a search_path with one schema";
        }
    }
    return KL_OK;
}

/* Copies the arguments, result type and options of a parsed CREATE FUNCTION into *h. */
static enum kl_rc read_header(
    const PgQuery__CreateFunctionStmt *s, struct kl_arena *arena, struct kl_function_header *h, struct kl_err *err) {
    if (s->n_parameters > KL_ROUTINE_ARGUMENTS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a function can have at most %d arguments", KL_ROUTINE_ARGUMENTS_MAX);
    }
    if (s->sql_body != NULL) {
        return kl_sql__unavailable(err, "a function body that is not a string");
    }
    h->parameters = KL_ARENA_ARRAY(arena, struct kl_function_parameter, s->n_parameters + 1);
    h->settings = KL_ARENA_ARRAY(arena, const char *, s->n_options + 1);
    if (h->parameters == NULL || h->settings == NULL) {
        return kl_sql__no_memory(err);
    }

    for (size_t i = 0; i < s->n_parameters; i++) {
        const PgQuery__FunctionParameter *p = s->parameters[i]->function_parameter;
        KL_TRY(add_parameter(p, arena, h, err));
        if (p->mode != PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_IN &&
            p->mode != PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_DEFAULT) {
            h->unsupported = "an OUT, INOUT or VARIADIC argument";
            h->result = "record";
        } else if (p->defexpr != NULL) {
            h->unsupported = "an argument with a default";
        }
        if (p->mode == PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_OUT ||
            p->mode == PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_TABLE) {
            continue;
        }
        const char *type = h->parameters[i].type;
        h->signature = kl_arena_printf(arena, "%s%s%s", h->signature, h->n_arguments > 0 ? ", " : "", type);
        if (h->signature == NULL) {
            return kl_sql__no_memory(err);
        }
        h->types[h->n_arguments] = type;
        h->names[h->n_arguments++] = h->parameters[i].name;
    }
    for (size_t i = 0; i < s->n_options; i++) {
        KL_TRY(read_option(s->options[i]->def_elem, arena, h, err));
    }
    if (s->return_type != NULL) {
        h->returns_set = s->return_type->setof;
        h->result = type_text(s->return_type, arena);
        if (h->result == NULL) {
            return kl_sql__no_memory(err);
        }
    }
    if (h->returns_set) {
        h->unsupported = "RETURNS SETOF or TABLE";
    }
    return KL_OK;
}

enum kl_rc kl_sql_function_header(
    const char *definition, struct kl_arena *arena, struct kl_function_header *ret, struct kl_err *err) {
    const char *text = kl_arena_printf(arena, "CREATE FUNCTION f %s", definition);
    PgQuery__ParseResult *tree;
    *ret = (struct kl_function_header){.signature = "", .volatility = 'v'};
    if (text == NULL) {
        return kl_sql__no_memory(err);
    }
    KL_TRY(kl_pg__parse(text, false, &tree, err));
    enum kl_rc rc = read_header(tree->stmts[0]->stmt->create_function_stmt, arena, ret, err);
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

const struct kl_function *kl_sql__find_function(const struct kl_sql_ctx *ctx, struct kl_qualified *name) {
    struct kl_search_path path = {0};
    struct kl_slice first = name->ns != NULL ? kl_slice_str(name->ns) : ctx->session->ns;
    if (name->ns == NULL) {
        kl_sql_search_path(ctx->cat, ctx->session, &path);
    }
    for (size_t i = 0; i <= path.n; i++) {
        struct kl_slice written = i == 0 ? first : kl_slice_str(path.names[i - 1]);
        const struct kl_namespace *ns = kl_cat_namespace(ctx->cat, kl_cat_resolve_namespace(ctx->cat, written));
        const struct kl_function *f =
            ns != NULL ? kl_cat_function(ctx->cat, (struct kl_qualified){ns->name, name->name}) : NULL;
        if (f != NULL) {
            name->ns = ns->name;
            return f;
        }
    }
    return NULL;
}

bool kl_sql__is_function_hidden(const struct kl_sql_ctx *ctx, struct kl_slice name) {
    struct kl_qualified function = {.name = kl_sql__added_function(name)};
    return function.name != NULL && ctx != NULL && ctx->cat != NULL && kl_sql__find_function(ctx, &function) != NULL;
}

/* ---- bodies ---- */

enum kl_rc kl_compiler__begin(struct kl_compiler *c) {
    c->routine = KL_ARENA_NEW(c->arena, struct kl_routine);
    c->end = KL_ARENA_NEW(c->arena, struct kl_instruction);
    if (c->routine == NULL || c->end == NULL) {
        kl_sql__no_memory(c->err);
        return KL_E_TOO_LARGE;
    }
    c->routine->time = kl_sql__plan_time(c->ctx);
    c->routine->first = c->end;
    return KL_OK;
}

/* Compiles the statements of an SQL function. The result is the first row of the last one. */
static enum kl_rc compile_sql_body(struct kl_compiler *c, bool is_void) {
    struct kl_stmt_text *texts;
    struct kl_instruction *in;
    size_t n;
    enum kl_rc rc = kl_sql_split(kl_slice_str(c->header->body), c->arena, &texts, &n, c->err);
    if (rc != KL_OK) {
        return rc == KL_E_EMPTY_SQL ? kl_sql__unavailable(c->err, "an SQL function without statements") : rc;
    }
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_compiler__emit(c, KL_DO_STATEMENT, &in));
        char *plain; /* in PostgreSQL's syntax, which has no CURRENT_USER() */
        KL_TRY(kl_sql__plain_text(texts[i].text, c->arena, &plain, c->err));
        KL_TRY(kl_compiler__sql(c, in, "", plain));
        in->sets_found = false;
        in->discards_rows = is_void || i + 1 < n;
        in->targets = &c->routine->result;
        in->n_targets = in->discards_rows ? 0 : 1;
    }
    return kl_compiler__emit(c, KL_DO_RETURN, &in);
}

/* Describes an argument or the result. As in PostgreSQL, a length or a number of fractional seconds is ignored. */
static enum kl_rc signature_variable(
    struct kl_compiler *c, const char *name, const char *type, struct kl_variable *ret) {
    KL_TRY(kl_compiler__typed(c, name, type, ret));
    ret->column.type = kl_type_unmodified(ret->column.type);
    if (kl_type_is_bpchar(ret->column.type)) {
        ret->cast = ret->column.type.id == KL_T_ARRAY ? "bpchar[]" : "bpchar";
    }
    return KL_OK;
}

enum kl_rc kl_compiler__body(struct kl_compiler *c) {
    const struct kl_function_header *h = c->header;
    struct kl_variable variable;
    struct kl_instruction *in;
    size_t index;
    if (h->result == NULL || h->language == NULL || h->body == NULL) {
        return kl_fail_state(c->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "a function must have a result type, a language and a body");
    }
    if (h->unsupported != NULL) {
        return kl_sql__unavailable(c->err, h->unsupported);
    }
    for (size_t i = 0; i < h->n_arguments; i++) {
        KL_TRY(signature_variable(c, h->names[i], h->types[i], &variable));
        KL_TRY(kl_compiler__declare(c, variable, &index));
    }
    bool is_void = strcmp(h->result, "void") == 0;
    if (is_void || c->is_trigger) {
        KL_TRY(kl_compiler__declare_value(c, "", kl_val_text(KL_S("")), &c->routine->result));
    } else {
        KL_TRY(signature_variable(c, "", h->result, &variable));
        KL_TRY(kl_compiler__declare(c, variable, &c->routine->result));
    }

    if (strcmp(h->language, "sql") == 0 && !c->is_trigger) {
        return compile_sql_body(c, is_void);
    }
    if (strcmp(h->language, "plpgsql") != 0) {
        return kl_fail(c->err, KL_E_UNSUPPORTED, "language \"%s\" is not supported for the result type %s", h->language,
            h->result);
    }
    KL_TRY(kl_compiler__declare_value(c, "found", kl_val_bool(false), &c->routine->found));
    KL_TRY(kl_compiler__plpgsql(c));
    KL_TRY(kl_compiler__emit(c, KL_DO_RETURN, &in));
    if (is_void) {
        return KL_OK;
    }
    kl_fail_state(c->err, KL_E_EXEC, KL_STATE_FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
        "control reached end of function without RETURN");
    return kl_compiler__defer(c, in, KL_E_EXEC);
}

static const char *namespace_of(const struct kl_cat *cat, const struct kl_function *f) {
    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const char *ns = kl_cat_namespace_at(cat, i)->name;
        if (kl_cat_function(cat, (struct kl_qualified){ns, f->name}) == f) {
            return ns;
        }
    }
    KL_UNREACHABLE();
}

void kl_sql_enter_function(struct kl_session *session, const char *search_path, bool is_definer) {
    if (search_path != NULL) {
        session->ns = kl_slice_str(search_path);
        session->in_view = true; /* ignores the connection's search path and temporary tables */
    }
    session->in_definer |= is_definer;
}

enum kl_rc kl_compiler__function(
    struct kl_compiler *c, const struct kl_function *f, struct kl_function_header *header) {
    c->name = f->name;
    c->header = header;
    KL_TRY(kl_sql_function_header(f->definition, c->arena, header, c->err));
    if (header->is_security_definer && header->search_path == NULL) {
        /* The caller's search path could redirect the function to tables that the caller may not access. */
        KL_TRY(copy_text(namespace_of(c->ctx->cat, f), c->arena, &header->search_path, c->err));
    }
    for (size_t i = 0; i < n_callers; i++) {
        if (callers[i] == f) {
            return kl_sql__unavailable(c->err, "recursion");
        }
    }
    if (n_callers == CALL_DEPTH_MAX) {
        return kl_fail(c->err, KL_E_TOO_LARGE, "function calls can be nested at most %d levels deep", CALL_DEPTH_MAX);
    }
    const struct kl_sql_ctx *outer = c->ctx;
    struct kl_session session = *outer->session;
    const struct kl_sql_ctx ctx = {.cat = outer->cat, .session = &session};
    if (header->search_path != NULL || outer->live) {
        session.time = kl_sql__plan_time(outer);
        session.connection = NULL;
    }
    kl_sql_enter_function(&session, header->search_path, header->is_security_definer);
    c->ctx = &ctx;
    callers[n_callers++] = f;
    kl_uses__pause();
    enum kl_rc rc = kl_compiler__body(c);
    kl_uses__resume();
    n_callers--;
    c->ctx = outer;
    return rc;
}

/* ---- calls ---- */

enum kl_rc kl_sql_pass_arguments(const struct kl_expr *e, struct kl_eval *ev, struct kl_frame *f, struct kl_err *err) {
    for (size_t i = 0; i < e->n_args; i++) {
        struct kl_val value;
        KL_TRY(kl_expr_eval(e->args[i], ev, &value, err));
        struct kl_steps *outer = kl_steps_enter(ev->steps);
        KL_TRY(kl_steps_leave(outer, kl_routine_assign(f, i, value, err), err));
        if (value.null && ((const struct kl_routine_call *)e->func)->is_strict) {
            f->values[f->routine->result] = kl_val_null(e->type.id);
            f->at = NULL;
        }
    }
    return KL_OK;
}

/* Evaluates the arguments of a call, and runs the function. */
static enum kl_rc eval_call(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_routine_call *call = (const struct kl_routine_call *)e->func;
    struct kl_frame frame;
    KL_TRY(kl_routine_start(&frame, call->routine, ev->arena, err));
    KL_TRY(kl_sql_pass_arguments(e, ev, &frame, err));
    KL_TRY(kl_routine_eval(&frame, ev, err));
    *ret = frame.values[call->routine->result];
    return KL_OK;
}

/* Returns the call of a user-defined function that `e` is, if kl_routine_eval cannot run all of it. */
static struct kl_routine_call *incomplete_call(const struct kl_expr *e) {
    struct kl_routine_call *call = e->eval == eval_call ? (struct kl_routine_call *)e->func : NULL;
    return call != NULL && call->needs_statements ? call : NULL;
}

static bool needs_statements(const struct kl_routine *routine) {
    for (const struct kl_instruction *in = routine->first; in != NULL; in = in->next) {
        if (in->error != NULL ? in->error->rc == KL_E_UNSUPPORTED
                              : in->n_exprs == 1 && incomplete_call(in->exprs[0]) != NULL) {
            return true;
        }
    }
    return false;
}

/* Applies kl_compiler__unsupported to the functions that an expression calls. */
static const struct kl_err *unsupported_call(const struct kl_expr *e) {
    const struct kl_err *problem = NULL;
    if (e == NULL || !kl_expr_volatile(e)) {
        return NULL;
    }
    const struct kl_routine_call *call = e->eval == eval_call ? (const struct kl_routine_call *)e->func : NULL;
    for (const struct kl_instruction *in = call ? call->routine->first : NULL; in && !problem; in = in->next) {
        problem = kl_compiler__unsupported(in);
    }
    for (size_t i = 0; problem == NULL && i < e->n_args; i++) {
        problem = unsupported_call(e->args[i]);
    }
    return problem;
}

const struct kl_err *kl_compiler__unsupported(const struct kl_instruction *in) {
    if (in->error != NULL) {
        return strcmp(kl_err_sqlstate(in->error, in->error->rc), "0A000") == 0 ? in->error : NULL;
    }
    const struct kl_err *problem = NULL;
    for (size_t i = 0; problem == NULL && i < in->n_exprs; i++) {
        problem = unsupported_call(in->exprs[i]);
    }
    return problem;
}

/* Returns true if an argument is converted implicitly. Integers may narrow, because HTTP literals are BIGINT. */
static bool accepts_argument(struct kl_type from, struct kl_type to) {
    struct kl_type common;
    return from.id == KL_T_NULL || from.id == to.id || (kl_type_is_integer(from.id) && kl_type_is_number(to.id)) ||
           (from.id == KL_T_DECIMAL && kl_type_is_float(to.id)) ||
           (kl_type_common(from, to, &common) && common.id == to.id);
}

/* Puts the call's arguments into `ret` in the order of the declaration. Returns false unless each is given exactly
 * once, and the positional ones precede the named ones. */
static bool order_arguments(
    const PgQuery__FuncCall *call, const struct kl_function_header *header, PgQuery__Node **ret) {
    bool has_named = false;
    if (call->n_args != header->n_arguments) {
        return false;
    }
    memset(ret, 0, call->n_args * sizeof(PgQuery__Node *));
    for (size_t i = 0; i < call->n_args; i++) {
        if (call->args[i]->node_case != PG_QUERY__NODE__NODE_NAMED_ARG_EXPR) {
            if (has_named) {
                return false;
            }
            ret[i] = call->args[i];
            continue;
        }

        const PgQuery__NamedArgExpr *named = call->args[i]->named_arg_expr;
        size_t at = 0;
        while (at < call->n_args && (header->names[at] == NULL || strcmp(header->names[at], named->name) != 0)) {
            at++;
        }
        if (at == call->n_args || ret[at] != NULL) {
            return false;
        }
        ret[at] = named->arg;
        has_named = true;
    }
    return true;
}

/* Binds a call of a user-defined function. Every call is volatile, because a function
 * can be replaced at any time, and stored conditions must not depend on it. */
static enum kl_rc bind_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *call,
    bool may_inline, struct kl_expr **ret, struct kl_err *err) {
    struct kl_qualified name = {.name = kl_pg__string(call->funcname[call->n_funcname - 1])};
    name.ns = call->n_funcname == 2 ? kl_pg__string(call->funcname[0]) : NULL;
    bool has_catalog = b->ctx != NULL && b->ctx->cat != NULL && !b->eb.in_policy && err != NULL;
    const struct kl_function *f = has_catalog && call->n_funcname <= 2 ? kl_sql__find_function(b->ctx, &name) : NULL;
    *ret = NULL;
    if (f == NULL) {
        return KL_OK;
    }
    if (strcmp(name.ns, "dba") == 0 && !kl_role_is_admin(b->ctx->session->role)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for function %s", f->name);
    }
    if (strcmp(f->result, "trigger") == 0) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "trigger functions can only be called as triggers");
    }
    struct kl_function_header header;
    struct kl_compiler c = {.ctx = b->ctx, .bind_expr = bind_expr, .arena = b->eb.arena, .err = err};
    KL_TRY(kl_compiler__begin(&c));
    enum kl_rc rc = kl_compiler__function(&c, f, &header);
    if (!kl_auth_may_execute(b->ctx->session, kl_sql_function_roles(f, &header))) {
        kl_err_clear(err);
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "permission denied for function %s: the EXECUTE privilege is required", f->name);
    }
    if (rc == KL_E_UNSUPPORTED && n_callers == 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "function %s(): %s", f->name, err->msg);
    }
    KL_TRY(rc);

    const struct kl_enum *result_enum = c.routine->variables[c.routine->result].column.type.labels;
    kl_uses__add(&(struct kl_use){.kind = KL_USE_FUNCTION,
        .location = call->location,
        .name = f->name,
        .qualifier = name.ns,
        .enum_id = result_enum != NULL ? result_enum->created_us : 0});

    struct kl_expr *args[KL_ROUTINE_ARGUMENTS_MAX];
    PgQuery__Node *nodes[KL_ROUTINE_ARGUMENTS_MAX];
    bool matches = order_arguments(call, &header, nodes);
    for (size_t i = 0; matches && i < call->n_args; i++) {
        KL_TRY(bind_expr(b, nodes[i], &args[i], err));
        kl_uses__mark_label(args[i], c.routine->variables[i].column.type.labels);
        kl_expr_expect(&b->eb, args[i], c.routine->variables[i].column.type);
        matches = accepts_argument(args[i]->type, c.routine->variables[i].column.type);
        if (matches && kl_type_is_bpchar(args[i]->type)) { /* the value alone does not determine its trailing spaces */
            KL_TRY(kl_expr_convert(&b->eb, &args[i], c.routine->variables[i].column.type, KL_CAST_IMPLICIT, 0, err));
        }
    }
    if (!matches) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION,
            "function %s(%s) does not accept these arguments", f->name, f->signature);
    }

    b->uses |= c.uses | KL_USES_RANDOM | KL_USES_ROUTINE;
    bool is_incomplete = needs_statements(c.routine);
    if (is_incomplete && may_inline && !header.is_security_definer) { /* a plan has the privileges of one session */
        KL_TRY(kl_compiler__inline(&c, b, args, ret));
        if (*ret != NULL) {
            return KL_OK;
        }
    }

    struct kl_routine_call *bound = KL_ARENA_NEW(c.arena, struct kl_routine_call);
    const char *label = kl_arena_printf(c.arena, "%s.%s", name.ns, f->name);
    if (bound == NULL || label == NULL) {
        return kl_sql__no_memory(err);
    }
    *bound = (struct kl_routine_call){.func = {.name = label, .flags = KL_FUNC_VOLATILE},
        .routine = c.routine,
        .search_path = header.search_path,
        .is_definer = header.is_security_definer,
        .is_strict = header.is_strict,
        .needs_statements = is_incomplete};
    KL_TRY(kl_expr__node(
        &b->eb, KL_EXPR_KIND_CALL, c.routine->variables[c.routine->result].column.type, args, call->n_args, ret, err));
    (*ret)->func = &bound->func;
    (*ret)->eval = eval_call;
    (*ret)->flags |= KL_EXPR_VOLATILE | KL_EXPR_NULLABLE;
    return KL_OK;
}

enum kl_rc kl_sql__bind_routine_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *call,
    struct kl_expr **ret, struct kl_err *err) {
    /* A definition does not depend on the objects in a function's body. */
    return bind_call(b, bind_expr, call, kl_uses__may_inline(), ret, err);
}

/* ---- calls that are whole statements ---- */

enum kl_rc kl_sql__plan_routine_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *call,
    const char *name, struct kl_err *err) {
    struct kl_select *select = KL_ARENA_NEW(b->eb.arena, struct kl_select);
    struct kl_sink_col *column = KL_ARENA_NEW(b->eb.arena, struct kl_sink_col);
    struct kl_expr **output = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, 1);
    if (select == NULL || column == NULL || output == NULL) {
        return kl_sql__no_memory(err);
    }
    KL_TRY(bind_call(b, bind_expr, call, false, output, err));
    if (*output == NULL) {
        return kl_sql__unavailable(err, "this function call");
    }
    column->type = (*output)->type;
    *select = (struct kl_select){.output = (const struct kl_expr **)output, .cols = column, .n_output = 1};
    b->plan->select = select;
    b->plan->uses = b->uses;
    return kl_sql__plan_dup(b->plan, kl_slice_str(name), &column->name, err);
}

/* Returns the incomplete call that is a plan's only output, if its arguments can be evaluated on their own. */
static struct kl_routine_call *only_call(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_SELECT || !(p->uses & KL_USES_ROUTINE) || p->uses & KL_USES_SEQUENCE || p->n_steps > 0 ||
        p->n_queries > 0 || p->select->n_output != 1 || p->select->n_aggs > 0 || p->select->stages != NULL) {
        return NULL;
    }
    return incomplete_call(p->select->output[0]);
}

enum kl_rc kl_sql__attach_statements(
    const struct kl_sql_ctx *ctx, const struct kl_function *f, struct kl_plan *plan, struct kl_err *err) {
    struct kl_routine_call *call = only_call(plan);
    struct kl_compiler c = {.ctx = ctx, .arena = &plan->arena, .err = err, .runs_statements = true};
    struct kl_function_header header;
    if (call == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_compiler__begin(&c));
    call->statements = c.routine;
    enum kl_rc rc = kl_compiler__function(&c, f, &header);
    if (rc != KL_OK) {
        kl_err_prefix(err, "function %s()", f->name);
    }
    return rc;
}

const struct kl_routine_call *kl_sql_statement_call(const struct kl_plan *plan) {
    const struct kl_routine_call *call = only_call(plan);
    return call != NULL && call->statements != NULL ? call : NULL;
}
