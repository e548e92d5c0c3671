/* Compiles functions into the plans that call them, directly or through a trigger. See routine.h.
 *
 * As in PostgreSQL, an error in a body is raised only when execution reaches it, so one trigger function can serve
 * tables with different columns. */
#include "auth/privilege.h"
#include "base/steps_scope.h"
#include "catalog/cron_tables.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/routine/inline.h"
#include "sql/bind/search_path.h"
#include "sql/exec/trigger_depth.h"
#include "sql/expr/domain_check.h"
#include "sql/expr/node.h"
#include "sql/expr/record.h"
#include "sql/expr/uses.h"
#include "sql/expr/wrapper.h"
#include "sql/func/array.h"
#include "sql/func/host.h"
#include "sql/settings/settings.h"
#include "types/array.h"

struct kl_compiled_function {
    const struct kl_function *function;
    const struct kl_compiled_function *caller; /* NULL for the outermost function */
};

static thread_local struct kl_function_observer *observer;

void kl_compiler__observe(struct kl_function_observer *o) { observer = o; }

/* ---- bodies ---- */

/* Returns the namespace of a function, or NULL if it is being checked before its creation. */
static const char *namespace_of(const struct kl_cat *cat, const struct kl_function *f) {
    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const char *ns = kl_cat_namespace_at(cat, i)->name;
        if (kl_cat_function(cat, (struct kl_qualified){ns, f->name}, f->signature) == f) {
            return ns;
        }
    }
    return NULL;
}

/* Gives a SECURITY DEFINER function the clause SET search_path with its own namespace, because the caller's search path
 * could redirect it to tables that the caller may not access. */
static enum kl_rc add_definer_path(struct kl_compiler *c, struct kl_function_header *header) {
    KL_ASSERT(c->ns != NULL);
    struct kl_clauses *clauses = &c->routine->clauses;
    const char **items = KL_ARENA_ARRAY(c->arena, const char *, clauses->n + 1);
    const char *item = kl_arena_printf(c->arena, "search_path=%s", strcmp(c->ns, "default") == 0 ? "public" : c->ns);
    header->search_path = kl_arena_dup(c->arena, kl_slice_str(c->ns)).ptr;
    KL_TRY_ALLOC(items != NULL && item != NULL && header->search_path != NULL, c->err);
    for (size_t i = 0; i < clauses->n; i++) {
        items[i] = clauses->items[i];
    }
    items[clauses->n++] = item;
    clauses->items = items;
    return KL_OK;
}

enum kl_rc kl_compiler__function(
    struct kl_compiler *c, const struct kl_function *f, struct kl_function_header *header) {
    c->name = f->name;
    const char *ns = namespace_of(c->ctx->cat, f);
    c->ns = ns != NULL ? ns : c->ns; /* the caller names the namespace of a function that is being created */
    c->header = header;
    KL_TRY(kl_sql_function_header(f->definition, c->arena, header, c->err));
    c->routine->clauses = (struct kl_clauses){header->settings, header->n_settings, .in_policy = c->in_policy};
    if (header->is_security_definer && header->search_path == NULL) {
        KL_TRY(add_definer_path(c, header));
    }
    if (kl_cat_is_cron_namespace(c->ctx->cat, c->ns)) {
        header->search_path = kl_cron_namespace; /* lets the function write the extension's tables */
    }
    c->routine->search_path = header->search_path;
    KL_TRY(kl_call__inherit_clauses(c->ctx->session, c->arena, &c->routine->clauses, c->err));
    c->routine->is_definer = header->is_security_definer;
    c->routine->is_stable = header->volatility != 'v';
    size_t n_callers = 0;
    for (const struct kl_compiled_function *at = c->ctx->compiling; at != NULL; at = at->caller, n_callers++) {
        if (at->function == f) {
            return kl_sql__unavailable(c->err, "recursion"); /* the host binds the call when it is reached */
        }
    }
    if (n_callers == KL_CALL_DEPTH_MAX) {
        return kl_fail(
            c->err, KL_E_TOO_LARGE, "function calls can be nested at most %d levels deep", KL_CALL_DEPTH_MAX);
    }

    const struct kl_sql_ctx *outer = c->ctx;
    struct kl_session session = *outer->session;
    const struct kl_compiled_function compiling = {f, outer->compiling};
    const struct kl_sql_ctx ctx = {
        .cat = outer->cat, .session = &session, .inline_depth = outer->inline_depth, .compiling = &compiling};
    session.clauses = NULL; /* the routine applies them when it runs */
    if (header->search_path != NULL || outer->live) {
        session.time = kl_session_time(outer->session);
        session.connection = NULL;
    }
    kl_sql_enter_function(&session, header->search_path, header->is_security_definer);
    c->ctx = &ctx;
    kl_uses__pause();
    enum kl_rc rc = kl_compiler__body(c);
    kl_uses__resume();
    c->routine->clauses.runs_statements = c->routine->needs_host || c->runs_statements;
    if (rc == KL_OK && observer != NULL) {
        observer->compiled(observer, c, f);
    }
    c->ctx = outer;
    return rc;
}

/* ---- calls ---- */

static kl_expr_eval_fn eval_call;

enum kl_rc kl_sql_pass_arguments(const struct kl_expr *e, struct kl_eval *ev, struct kl_frame *f, struct kl_err *err) {
    for (size_t i = 0; i < e->n_args; i++) {
        struct kl_val value;
        KL_TRY(kl_expr_eval(e->args[i], ev, &value, err));
        struct kl_steps *outer = kl_steps_enter(ev->steps);
        KL_TRY(kl_steps_leave(outer, kl_routine_assign(f, i, value, err), err));
        if (value.null && ((const struct kl_routine_call *)e->func)->is_strict) {
            f->at = NULL;
        }
    }
    if (f->at == NULL) {
        f->values[f->routine->result] = kl_val_null(e->type.id);
    }
    return KL_OK;
}

/* Evaluates the arguments of a call, and runs the function. */
static enum kl_rc eval_call(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_routine_call *call = (const struct kl_routine_call *)e->func;
    struct kl_frame frame;
    KL_TRY(kl_routine_start(&frame, call->routine, ev->arena, err));
    KL_TRY(kl_sql_pass_arguments(e, ev, &frame, err));
    enum kl_rc rc = kl_routine_eval(&frame, ev, err);
    if (rc == KL_E_CROSS_SHARD) {
        kl_err_prefix(err, "in function %s", call->func.name);
    }
    KL_TRY(rc);
    *ret = frame.values[call->routine->result];
    return KL_OK;
}

/* Returns the call of a user-defined function that `e` is, if kl_routine_eval cannot run all of it. */
static struct kl_routine_call *incomplete_call(const struct kl_expr *e) {
    struct kl_routine_call *call = kl_expr__function(e) == eval_call ? (struct kl_routine_call *)e->func : NULL;
    return call != NULL && call->needs_statements ? call : NULL;
}

bool kl_sql_runs_statements(const struct kl_expr *e) { return incomplete_call(e) != NULL; }

bool kl_sql_has_statement_call(const struct kl_expr *e) {
    bool has = e != NULL && kl_sql_runs_statements(e);
    for (size_t i = 0; e != NULL && !has && i < e->n_args; i++) {
        has = kl_sql_has_statement_call(e->args[i]);
    }
    return has;
}

bool kl_sql_may_write(const struct kl_expr *e) {
    if (!kl_expr_volatile(e)) {
        return false;
    }
    bool may_write = e->kind == KL_EXPR_KIND_QUERY || kl_sql_runs_statements(e) ||
                     (e->kind == KL_EXPR_KIND_CALL && e->func != NULL && kl_func_takes_lock(e->func));
    for (size_t i = 0; !may_write && i < e->n_args; i++) {
        may_write = kl_sql_may_write(e->args[i]);
    }
    return may_write;
}

static bool needs_statements(const struct kl_routine *routine) {
    for (const struct kl_instruction *in = routine->first; in != NULL; in = in->next) {
        if (in->error != NULL && in->error->rc == KL_E_UNSUPPORTED) {
            return true;
        }
    }
    return routine->needs_host;
}

/* Applies kl_compiler__unsupported to the functions that an expression calls. */
static const struct kl_err *unsupported_call(const struct kl_expr *e) {
    const struct kl_err *problem = NULL;
    if (e == NULL || !(e->flags & KL_EXPR_STATEMENT)) {
        return NULL;
    }
    const struct kl_routine_call *call =
        kl_expr__function(e) == eval_call ? (const struct kl_routine_call *)e->func : NULL;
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

/* Binds the default of a parameter, whose names refer to the function's namespace. */
static enum kl_rc bind_default(
    struct kl_call *call, struct kl_binder *caller, const struct kl_function_parameter *p, struct kl_expr **ret) {
    struct kl_compiler *c = &call->compiler;
    const struct kl_session session = kl_sql_name_session(kl_sql__call_ctx(caller)->session, call->ns);
    KL_TRY(kl_call__enter(call, kl_arena_printf(c->arena, "SELECT (%.*s)", KL_FMT(p->default_sql))));
    const struct kl_sql_ctx ctx = {.cat = call->ctx.cat,
        .session = &session,
        .live = call->ctx.live,
        .is_stored_code = call->ctx.is_stored_code,
        .inline_depth = call->ctx.inline_depth,
        .compiling = call->ctx.compiling};
    struct kl_binder b = {
        .ctx = &ctx, .eb = caller->eb, .no_columns = "DEFAULT", .in_definition = caller->in_definition};
    enum kl_rc rc =
        c->bind_expr(&b, call->tree->stmts[0]->stmt->select_stmt->target_list[0]->res_target->val, ret, c->err);
    kl_call__leave(call);
    caller->uses |= b.uses;
    return rc;
}

static enum kl_rc fail_arguments(const struct kl_function *f, struct kl_err *err) {
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, "%s %s(%s) does not accept these arguments",
        kl_function_noun(f), f->name, f->signature);
}

/* Checks that a bound argument can be passed as `type`, which also becomes the type of an untyped parameter. */
static enum kl_rc expect_argument(struct kl_call *call, struct kl_binder *b, struct kl_expr *e, struct kl_type type) {
    kl_uses__mark_label(e, kl_type_enum(type));
    kl_uses__mark_timestamp(e, type);
    /* `json_strings` applies to an untyped parameter, as it does to the value of a column. */
    if (type.id == KL_T_JSON && e->type.id == KL_T_NULL) {
        kl_expr_expect_assigned(&b->eb, e, type);
    } else {
        kl_expr_expect(&b->eb, e, type);
    }
    bool is_accepted = kl_sql__accepts_argument(e, type) || kl_sql__accepts_json_value(b, e, type);
    return is_accepted ? KL_OK : fail_arguments(call->function, call->compiler.err);
}

/* Combines the values of a VARIADIC argument into an array. */
static enum kl_rc pack_variadic(struct kl_call *call, struct kl_binder *b, struct kl_expr **items, size_t n,
    struct kl_type array, struct kl_expr **ret) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(expect_argument(call, b, items[i], kl_type_scalar(array)));
        KL_TRY(kl_expr_convert(&b->eb, &items[i], kl_type_scalar(array), KL_CAST_EXPLICIT, 0, call->compiler.err));
    }
    return kl_expr_array(&b->eb, items, n, 0, ret, call->compiler.err);
}

/* Puts the n bound arguments and the defaults of the omitted ones into call->args, and checks their types. As in
 * PostgreSQL, the arguments that CALL passes for OUT parameters are not evaluated. */
static enum kl_rc place_arguments(
    struct kl_call *call, struct kl_binder *b, const struct kl_candidate *chosen, struct kl_expr **args, size_t n) {
    struct kl_compiler *c = &call->compiler;
    for (size_t input = 0, parameter = 0; input < call->header.n_arguments; parameter++) {
        const struct kl_function_parameter *p = &call->header.parameters[parameter];
        if (p->mode == 'o') {
            continue;
        }
        size_t at = 0;
        while (at < n && chosen->parameter_of[at] != parameter) {
            at++;
        }

        struct kl_type type = c->routine->variables[input].column.type;
        struct kl_expr **e = &call->args[input++];
        if (at == n) {
            KL_TRY(bind_default(call, b, p, e));
            kl_uses__mark_label(*e, kl_type_enum(type));
        } else if (p->mode == 'v' && chosen->is_expanded) {
            KL_TRY(pack_variadic(call, b, args + at, n - at, type, e));
        } else {
            *e = args[at];
            if (kl_expr__is_json_param(*e) && kl_sql__accepts_json_value(b, *e, type)) { /* parsed like a string */
                KL_TRY(kl_expr_param(&b->eb, (*e)->index, KL_TYPE(NULL), e, c->err));
            }
            KL_TRY(expect_argument(call, b, *e, type));
        }
        const struct kl_domain_check *domain = c->routine->variables[input - 1].domain;
        if (domain != NULL) { /* an inlined function assigns no variable */
            KL_TRY(kl_expr_to_domain(&b->eb, domain, KL_CAST_IMPLICIT, 0, e, c->err));
        }
        if (kl_type_is_bpchar((*e)->type)) { /* the value alone does not determine its trailing spaces */
            KL_TRY(kl_expr_convert(&b->eb, e, type, KL_CAST_IMPLICIT, 0, c->err));
        }
    }
    return KL_OK;
}

/* Binds the arguments of a call, in the order in which they are written. */
static enum kl_rc bind_arguments(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *node,
    struct kl_expr ***ret, struct kl_err *err) {
    *ret = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, node->n_args + 1);
    KL_TRY_ALLOC(*ret != NULL, err);
    for (size_t i = 0; i < node->n_args; i++) {
        const PgQuery__Node *n = node->args[i];
        bool is_named = n->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR;
        KL_TRY(bind_expr(b, is_named ? n->named_arg_expr->arg : n, &(*ret)[i], err));
    }
    return KL_OK;
}

/* Checks that a call may use the chosen function. The statement was planned for the columns of the first candidate. */
static enum kl_rc check_choice(const PgQuery__FuncCall *node, const struct kl_candidate *chosen,
    const struct kl_candidate *first, struct kl_err *err) {
    const struct kl_function *f = chosen->is.function;
    if (kl_function_is_procedure(f) != (node->funcformat == KL_PROCEDURE_FORMAT)) {
        kl_fail_state(
            err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, "%s(%s) is a %s", f->name, f->signature, kl_function_noun(f));
        kl_err_hint(err, "Use CALL for a procedure, and SELECT for a function.");
        return KL_E_EXEC;
    }

    const struct kl_function_header *a = &chosen->header, *b = &first->header;
    bool has_same_name = (a->n_outputs == 1) == (b->n_outputs == 1) &&
                         (a->n_outputs != 1 || strcmp(a->output_name, b->output_name) == 0);
    if (kl_function_returns_rows(a) != kl_function_returns_rows(b) || !has_same_name) {
        kl_fail_state(err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED,
            "the overloads of %s() for these arguments have different kinds of results, which is not supported",
            f->name);
        kl_err_hint(err, "Give their arguments different names, and call the function with named arguments.");
        return KL_E_EXEC;
    }
    return KL_OK;
}

/* Returns the roles that may make a call. The author of a policy chooses its calls, so users need no grant for
 * a SECURITY DEFINER function. A service account does, because it can write policies itself. */
static unsigned roles_of_call(const struct kl_call *call) {
    unsigned implied = call->compiler.in_policy ? KL_POLICY_TO_ANONYMOUS | KL_POLICY_TO_USER : 0;
    unsigned roles = kl_sql_function_roles(call->function, &call->header);
    return (implied != 0 ? roles & KL_POLICY_TO_PUBLIC : roles) | (implied & ~(unsigned)call->function->revoked);
}

/* Finds the search path that replaces the caller's in a function that a table's definition calls, or NULL. It
 * is the table's namespace. A policy's function searches `public` first, as with PostgreSQL's default path. */
static enum kl_rc inherited_path(const struct kl_binder *b, const char **ret, struct kl_err *err) {
    *ret = b->definition_ns;
    if (*ret == NULL || !b->eb.in_policy) {
        return KL_OK;
    }
    const char *comma = strrchr(*ret, ','); /* only a new policy has a longer path, which is not stored */
    *ret = comma != NULL ? comma + 1 : *ret;
    struct kl_slice first = kl_cat_resolve_namespace(b->ctx->cat, KL_S("public"));
    if (!kl_slice_eq_str(first, *ret)) {
        *ret = kl_arena_printf(b->eb.arena, "%.*s,%s", KL_FMT(first), *ret);
    }
    return *ret != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_call__resolve(struct kl_call *call, struct kl_binder *b, kl_sql__bind_fn *bind_expr,
    const PgQuery__FuncCall *node, struct kl_err *err) {
    __attribute__((cleanup(kl_candidates_deinit))) struct kl_candidates candidates = {0};
    call->function = NULL;
    KL_TRY(err != NULL ? kl_sql__find_candidates(b, node, &candidates, err) : KL_OK);
    if (candidates.first.function == NULL) {
        return KL_OK;
    }
    const struct kl_sql_ctx *ctx = kl_sql__call_ctx(b);
    bool hides_signature = strcmp(candidates.first.ns, "dba") == 0 && !kl_role_is_admin(ctx->session->role);
    if (candidates.n == 0 && hides_signature) {
        return kl_fail(
            err, KL_E_PERMISSION_DENIED, "permission denied for function %s", candidates.first.function->name);
    }
    if (candidates.n == 0) {
        return fail_arguments(candidates.first.function, err);
    }

    struct kl_expr **args;
    const struct kl_candidate *chosen;
    KL_TRY(bind_arguments(b, bind_expr, node, &args, err));
    KL_TRY(kl_sql__choose_candidate(b, &candidates, node, args, &chosen, err));
    const struct kl_function *f = chosen->is.function;
    const struct kl_qualified name = {chosen->is.ns, f->name};
    if (b->definition_ns == NULL && !kl_auth_has_function_usage(ctx->session, ctx->cat, kl_slice_str(name.ns))) {
        return kl_auth_fail_usage(ctx->session, kl_slice_str(name.ns), err);
    }
    if (strcmp(name.ns, "dba") == 0 && !kl_role_is_admin(ctx->session->role)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for function %s", f->name);
    }
    if (kl_temporary_number(kl_slice_str(name.ns)) != 0 &&
        (b->in_definition || b->eb.in_policy || ctx->live || kl_uses__is_active())) {
        return kl_sql__unavailable(err, "a temporary function in a stored definition or a live query");
    }
    KL_TRY(check_choice(node, chosen, &candidates.items[0], err));
    if (strcmp(f->result, "trigger") == 0) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "trigger functions can only be called as triggers");
    }

    *call = (struct kl_call){.function = f, .ns = name.ns, .session = *ctx->session, .ctx = *ctx};
    call->ctx.session = &call->session;
    call->ctx.http_options = false;
    call->ctx.n_cte_results = 0;
    call->ctx.users = kl_users_nested(call->ctx.users);
    const char *path;
    KL_TRY(inherited_path(b, &path, err));
    kl_sql_enter_function(&call->session, path, false);
    struct kl_compiler *c = &call->compiler;
    *c = (struct kl_compiler){.ctx = &call->ctx,
        .bind_expr = bind_expr,
        .arena = b->eb.arena,
        .err = err,
        .interprets_rows = candidates.n > 1 && kl_call__must_interpret(&candidates, b->eb.arena),
        .in_definition = b->in_definition,
        .in_policy = b->eb.in_policy};
    KL_TRY(kl_compiler__begin(c));
    enum kl_rc rc = kl_compiler__function(c, f, &call->header);
    if (!kl_auth_may_execute(ctx->session, roles_of_call(call))) {
        kl_err_clear(err);
        kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for function %s: the EXECUTE privilege is required",
            f->name);
        kl_err_hint(err, "An administrator can allow the call with GRANT EXECUTE ON FUNCTION.");
        return KL_E_PERMISSION_DENIED;
    }
    if (rc == KL_E_UNSUPPORTED && ctx->compiling == NULL) {
        return kl_fail_state(err, ctx->inline_depth > 0 ? rc : KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED,
            "function %s(): %s", f->name, err->msg);
    }
    KL_TRY(rc);
    KL_TRY(kl_sql__function_query(&call->header, c->arena, &call->query, err));
    kl_sql_enter_function(&call->session, call->header.search_path, call->header.is_security_definer);

    const struct kl_user_type *result_enum = kl_type_enum(c->routine->variables[c->routine->result].column.type);
    kl_uses__add(&(struct kl_use){.kind = KL_USE_FUNCTION,
        .location = node->location,
        .name = f->name,
        .qualifier = name.ns,
        .signature = f->signature,
        .type_id = result_enum != NULL ? result_enum->created_us : 0});
    b->uses |= KL_USES_ROUTINE;
    return place_arguments(call, b, chosen, args, node->n_args);
}

static bool has_no_result(const struct kl_call *call) {
    return kl_function_is_procedure(call->function) && call->header.n_outputs == 0;
}

/* Returns true if a call needs a transaction. Only the code for such calls can omit the result. */
static bool call_needs_statements(const struct kl_call *call) {
    return needs_statements(call->compiler.routine) || has_no_result(call);
}

enum kl_rc kl_call__interpret(struct kl_call *call, struct kl_binder *b, struct kl_expr **ret) {
    const struct kl_compiler *c = &call->compiler;
    struct kl_routine_call *bound = KL_ARENA_NEW(c->arena, struct kl_routine_call);
    const char *label = kl_arena_printf(c->arena, "%s.%s", call->ns, c->name);
    KL_TRY_ALLOC(bound != NULL && label != NULL, c->err);
    *bound = (struct kl_routine_call){.func = {.name = label, .flags = c->uses & KL_USES_CLOCK ? KL_FUNC_STABLE : 0},
        .routine = c->routine,
        .function = call->function,
        .is_strict = call->header.is_strict,
        .needs_statements = call_needs_statements(call),
        .has_no_result = has_no_result(call)};
    KL_TRY(kl_expr__node(&b->eb, KL_EXPR_KIND_CALL, c->routine->variables[c->routine->result].column.type, call->args,
        call->header.n_arguments, ret, c->err));
    (*ret)->func = &bound->func;
    (*ret)->eval = eval_call;
    (*ret)->domain = c->routine->variables[c->routine->result].column.domain;
    (*ret)->flags |= KL_EXPR_STATEMENT | KL_EXPR_NULLABLE; /* never a constant, because the function can be replaced */

    b->uses |= c->uses;
    if (c->uses & KL_USES_RANDOM) {
        bound->func.flags = KL_FUNC_VOLATILE;
        (*ret)->flags |= KL_EXPR_VOLATILE;
    }
    return KL_OK;
}

/* Returns true if the body has an assignment that a scalar subquery cannot express: INTO the fields of a row, or to a
 * variable or result that has a domain. */
static bool needs_assignment(const struct kl_compiler *c) {
    for (size_t i = c->header->n_arguments; i < c->routine->n_variables; i++) {
        const struct kl_variable *v = &c->routine->variables[i];
        if (v->domain != NULL || (i != c->routine->result && v->column.type.id == KL_T_RECORD)) {
            return true;
        }
    }
    return false;
}

/* Returns true for a VOLATILE function in a write. Unlike a subquery, it sees the rows written so far. */
static bool must_see_writes(const struct kl_call *call, const struct kl_binder *b) {
    const struct kl_binder *top = b->scope != NULL ? b->scope->planner->top : b;
    bool is_in_write = top->plan != NULL && (top->plan->write != NULL || (top->in != NULL && top->in->target != NULL));
    return (is_in_write || top->ctx->n_cte_results > 0) && call->header.volatility == 'v';
}

enum call_form { CALL_OR_INLINE, CALL_SCALAR, CALL_ROWS };

/* Binds a call of a user-defined function. The call is volatile if the body is, or if the function is declared so. A
 * table's definition ignores the declaration, because VOLATILE is the default and PostgreSQL accepts it there. */
static enum kl_rc bind_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *node,
    enum call_form form, struct kl_expr **ret, struct kl_err *err) {
    kl_autofree struct kl_call *call = kl_xmalloc(sizeof(*call)); /* too large for the stack of nested calls */
    *ret = NULL;
    KL_TRY(kl_call__resolve(call, b, bind_expr, node, err));
    if (call->function == NULL) {
        return KL_OK;
    }
    struct kl_compiler *c = &call->compiler;
    if (kl_function_returns_rows(&call->header) && (form != CALL_ROWS || c->in_policy)) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "function %s() returns rows, which is not supported outside FROM", c->name);
    }
    if (b->in_definition && c->uses & KL_USES_CATALOG) {
        return kl_fail(err, KL_E_UNSUPPORTED, "function %s() reads the catalog, which is not supported here", c->name);
    }
    uint16_t declared = call->header.volatility == 'v' && !b->in_definition ? KL_USES_RANDOM : 0;
    c->uses |= declared;
    if (!call_needs_statements(call)) {
        return kl_call__interpret(call, b, ret);
    }

    const bool is_inlining = call->ctx.inline_depth > 0;

    /* A plan has the privileges of one session, except that the subqueries of policies need none. */
    bool prefers_call =
        !b->in_definition && b->ctx != NULL && !is_inlining && (b->ctx->avoids_inlining || must_see_writes(call, b));
    bool may_inline = form == CALL_OR_INLINE && !call->header.is_security_definer && !prefers_call;
    may_inline |= b->bind_body != NULL && form != CALL_ROWS;
    if (b->call_ctx != NULL && !is_inlining) {
        /* A default or a check constraint runs in the write that uses it. A default has a new value for each row. */
        c->uses = b->no_columns != NULL ? KL_USES_RANDOM : 0;
        return kl_call__interpret(call, b, ret);
    }
    if (may_inline && call->query.sql != NULL && !needs_assignment(c)) {
        b->uses |= declared;
        kl_sql__report(call->ctx.has_inlined, true);
        enum kl_rc rc = kl_call__inline(call, b, ret);
        if (rc != KL_E_UNSUPPORTED || b->interpret_call == NULL) {
            return rc;
        }
        kl_err_clear(err);
    }
    if (b->interpret_call != NULL) {
        return b->interpret_call(b, call, ret);
    }
    if (b->in_definition || is_inlining) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "function %s() accesses tables and cannot be inlined, which is not supported here", c->name);
    }

    /* The planner does not see the tables, so it relies on the declared volatility. */
    c->uses = declared;
    if (kl_uses__may_inline()) {
        b->uses |= KL_USES_STATEMENTS | KL_USES_SEQUENCE | KL_USES_RANDOM;
        if (b->plan != NULL) { /* the plan of a write does not take the flags of its binders */
            b->plan->uses |= b->plan->uses & KL_USES_STATEMENTS ? KL_USES_SEVERAL_CALLS : KL_USES_STATEMENTS;
        }
    }
    return kl_call__interpret(call, b, ret);
}

enum kl_rc kl_sql__bind_routine_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *call,
    struct kl_expr **ret, struct kl_err *err) {
    bool is_stored = b->ctx == NULL || b->in_definition;
    if (!is_stored && call->n_args == 0 && kl_slice_eq_str(kl_sql__func_name(call), "pg_trigger_depth")) {
        b->uses |= b->scope != NULL ? KL_USES_ROUTINE : 0; /* DuckDB must not run the query */
        return kl_trigger_depth_call(&b->eb, ret, err);
    }

    /* A definition does not depend on the objects in a function's body. */
    return bind_call(b, bind_expr, call, kl_uses__may_inline() ? CALL_OR_INLINE : CALL_SCALAR, ret, err);
}

enum kl_rc kl_sql__bind_rows_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *call,
    struct kl_expr **ret, struct kl_err *err) {
    return bind_call(b, bind_expr, call, CALL_ROWS, ret, err);
}

/* ---- calls that are whole statements ---- */

enum kl_rc kl_sql__plan_routine_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *call,
    const char *name, struct kl_err *err) {
    struct kl_select *select = KL_ARENA_NEW(b->eb.arena, struct kl_select);
    struct kl_sink_col *column = KL_ARENA_NEW(b->eb.arena, struct kl_sink_col);
    struct kl_expr **output = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, 1);
    KL_TRY_ALLOC(select != NULL && column != NULL && output != NULL, err);
    KL_TRY(bind_call(b, bind_expr, call, CALL_SCALAR, output, err));
    if (*output == NULL) {
        return kl_sql__unavailable(err, "this function call");
    }
    column->type = (*output)->type;
    *select = (struct kl_select){.output = (const struct kl_expr **)output, .cols = column, .n_output = 1};
    b->plan->select = select;
    b->plan->uses = b->uses;
    return kl_sql__plan_dup(b->plan, kl_slice_str(name), &column->name, err);
}

/* Returns true if an argument of e, at any depth, advances a sequence or runs statements. */
static bool has_effect_in_arguments(const struct kl_expr *e) {
    for (size_t i = 0; i < e->n_args; i++) {
        const struct kl_expr *arg = e->args[i];
        bool advances = arg->kind == KL_EXPR_KIND_CALL && arg->func->flags & KL_FUNC_SEQUENCE;
        if (advances || incomplete_call(arg) != NULL || has_effect_in_arguments(arg)) {
            return true;
        }
    }
    return false;
}

/* Returns the incomplete call that is a plan's only output, if its arguments can be evaluated on their own. */
static struct kl_routine_call *only_call(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_SELECT || !(p->uses & KL_USES_ROUTINE) || p->uses & KL_USES_NOTIFY || p->n_steps > 0 ||
        p->n_queries > 0 || p->select->n_output != 1 || p->select->n_aggs > 0 || p->select->stages != NULL) {
        return NULL;
    }
    const struct kl_expr *e = p->select->output[0];
    return has_effect_in_arguments(e) ? NULL : incomplete_call(e);
}

enum kl_rc kl_sql__attach_statements(const struct kl_sql_ctx *ctx, kl_sql__bind_fn *bind_expr,
    kl_sql__function_test *may_run_ddl, struct kl_plan *plan, struct kl_err *err) {
    struct kl_routine_call *call = only_call(plan);
    struct kl_compiler c = {
        .ctx = ctx, .bind_expr = bind_expr, .arena = &plan->arena, .err = err, .runs_statements = true};
    struct kl_function_header header;
    if (call == NULL || !may_run_ddl(ctx->cat, namespace_of(ctx->cat, call->function), call->function)) {
        return KL_OK;
    }
    KL_TRY(kl_compiler__begin(&c));
    call->statements = c.routine;
    enum kl_rc rc = kl_compiler__function(&c, call->function, &header);
    if (rc != KL_OK) {
        kl_err_prefix(err, "function %s()", call->function->name);
    }
    return rc;
}

const struct kl_routine_call *kl_sql_statement_call(const struct kl_plan *plan) {
    const struct kl_routine_call *call = only_call(plan);
    return call != NULL && call->statements != NULL ? call : NULL;
}

bool kl_sql_call_has_no_result(const struct kl_plan *plan) {
    const struct kl_routine_call *call = plan->is_call ? incomplete_call(plan->select->output[0]) : NULL;
    return call != NULL && call->has_no_result;
}
