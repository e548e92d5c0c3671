/* Parses DO, and the statements that create, alter and drop functions and triggers. Only administrators may define
 * these objects, because their code runs inside the statements of other users. */
#include "catalog/sequence.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/routine/moddatetime.h"
#include "sql/bind/routine/routine.h"
#include "sql/bind/search_path.h"
#include "sql/bind/supabase.h"
#include "sql/command/check_roles.h"
#include "sql/command/check_routine.h"
#include "sql/command/parse.h"
#include "sql/command/routine_clauses.h"
#include "sql/command/routine_syntax.h"
#include "sql/depend/depend.h"
#include "sql/depend/function_body.h"
#include "sql/depend/session_text.h"
#include "sql/settings/settings.h"

#define NAME_BYTES 63
#define WHEN_BYTES 65536

enum kl_rc kl_sql__parse_do(struct kl_parser *p) {
    struct kl_slice language = KL_S("plpgsql"), body;
    kl_sql__start_plan(p, KL_PLAN_DO);
    bool has_language = kl_sql__take(p, "language");
    if (has_language) {
        KL_TRY(kl_sql__take_text(p, &language));
    }
    if (p->tok.kind != KL_TOK_STRING) {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(kl_sql__take_string(p, &body));
    if (!has_language && kl_sql__take(p, "language")) {
        KL_TRY(kl_sql__take_text(p, &language));
    }
    KL_TRY(kl_sql__need_end(p));
    if (!kl_slice_ieq_str(language, "plpgsql")) {
        return kl_sql__unavailable(p->err, "DO in a language other than plpgsql");
    }
    KL_TRY(kl_sql__plan_dup(p->plan, body, &body, p->err));
    if (strcasestr(body.ptr, "current_user") || strcasestr(body.ptr, "current_role") ||
        strcasestr(body.ptr, "session_user")) {
        KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.block = body.ptr}));
    }
    return kl_sql__compile_do(p->ctx, body.ptr, p->arena, &p->plan->block, p->err);
}

static enum kl_rc begin_definition(struct kl_parser *p, enum kl_plan_kind kind) {
    kl_sql__start_plan(p, kind);
    if (!kl_role_is_admin(p->ctx->session->role)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "%s requires the dba or system role", kl_plan_kind_name(kind));
    }
    p->plan->routine = KL_ARENA_NEW(p->arena, struct kl_plan_routine);
    return p->plan->routine != NULL ? KL_OK : kl_fail_memory(p->err);
}

static enum kl_rc store_text(struct kl_parser *p, struct kl_slice text, const char **ret) {
    *ret = kl_arena_dup(p->arena, text).ptr;
    return *ret != NULL ? KL_OK : kl_fail_memory(p->err);
}

/* Consumes a name, and truncates it as PostgreSQL's parser does. */
static enum kl_rc take_name(struct kl_parser *p, const char **ret) {
    struct kl_slice name;
    KL_TRY(kl_sql__take_spelled_name(p, &name));
    return name.len > 0 ? store_text(p, kl_utf8_cut(name, NAME_BYTES), ret) : kl_sql__syntax_error(p);
}

/* Replaces *ns, which is pg_temp or a temporary namespace, with the name of the connection's temporary namespace. */
static enum kl_rc resolve_temporary(struct kl_parser *p, struct kl_slice *ns) {
    const struct kl_connection *c = p->ctx->session->connection;
    uint64_t number = kl_temporary_number(*ns);
    if (c == NULL || (number != 0 && number != c->temporary)) {
        return kl_sql__unavailable(p->err, "a temporary function outside its own PostgreSQL connection");
    }
    if (p->plan->kind == KL_PLAN_CREATE_TRIGGER) {
        return kl_sql__unavailable(p->err, "a trigger with a temporary function");
    }
    return kl_sql__temporary_namespace(p, ns);
}

static enum kl_rc take_qualified(struct kl_parser *p, struct kl_qualified *ret) {
    *ret = (struct kl_qualified){0};
    KL_TRY(take_name(p, &ret->name));
    if (!kl_sql__take_punct(p, '.')) {
        return KL_OK;
    }
    ret->ns = ret->name;
    return take_name(p, &ret->name);
}

/* Sets the namespace of a function's name to that of `found`, or else to the one in which it would be created. */
static enum kl_rc resolve_namespace(struct kl_parser *p, struct kl_qualified *name, struct kl_overload found) {
    const char *written = found.function != NULL ? found.ns : name->ns;
    struct kl_slice ns =
        written != NULL ? kl_slice_str(written) : kl_sql_current_namespace(p->ctx->cat, p->ctx->session);
    if (kl_slice_eq_str(ns, "pg_temp") || kl_temporary_number(ns) != 0) {
        KL_TRY(resolve_temporary(p, &ns));
    }
    KL_TRY(store_text(p, kl_cat_resolve_namespace(p->ctx->cat, ns), &name->ns));
    p->plan->name = kl_slice_str(kl_arena_printf(p->arena, "%s.%s", name->ns, name->name));
    return KL_OK;
}

/* Resolves the namespace of a function with these argument types, which need not exist. Sets *ret_signature to their
 * spelling in the catalog. */
static enum kl_rc resolve_signature(struct kl_parser *p, struct kl_qualified *name,
    const struct kl_function_header *header, const char **ret_signature) {
    struct kl_overload found;
    KL_TRY(kl_sql__find_signature(p->ctx, *name, header, p->plan->kind != KL_PLAN_CREATE_FUNCTION, &found, p->err));
    KL_TRY(resolve_namespace(p, name, found));
    return store_text(
        p, kl_slice_str(found.function != NULL ? found.function->signature : header->signature), ret_signature);
}

/* Consumes the rest of the statement, and returns it without trailing comments. */
static enum kl_rc take_rest(struct kl_parser *p, const char **ret) {
    const char *from = p->tok.text.ptr, *to = from;
    while (p->tok.kind != KL_TOK_END && p->tok.kind != KL_TOK_BAD && p->tok.punct != ';') {
        to = p->tok.text.ptr + p->tok.text.len;
        kl_sql__advance(p);
    }
    KL_TRY(kl_sql__need_end(p));
    return store_text(p, kl_slice(from, (size_t)(to - from)), ret);
}

/* ---- functions ---- */

bool kl_sql_defines_function(struct kl_slice stmt) {
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, stmt, NULL);
    if (!kl_sql__take(&p, "create")) {
        return false;
    }
    kl_sql__take(&p, "or replace");
    return kl_sql__at_word(&p, "function") || kl_sql__at_word(&p, "procedure");
}

/* Consumes the statements and the END that follow BEGIN ATOMIC, and returns the statements. */
static enum kl_rc take_atomic_body(struct kl_parser *p, const char **ret) {
    const char *from = p->tok.text.ptr, *to;
    do {
        while (p->tok.kind != KL_TOK_END && p->tok.kind != KL_TOK_BAD && p->tok.punct != ';') {
            kl_sql__advance(p);
        }
        to = p->tok.text.ptr;
        KL_TRY(kl_sql__need_punct(p, ';'));
    } while (!kl_sql__take(p, "end"));
    KL_TRY(kl_sql__need_end(p));
    return store_text(p, kl_slice(from, (size_t)(to - from)), ret);
}

/* Consumes the expression that follows RETURN, and returns it as a query. */
static enum kl_rc take_return_body(struct kl_parser *p, const char **ret) {
    KL_TRY(take_rest(p, ret));
    *ret = kl_arena_printf(p->arena, "SELECT (%s)", *ret);
    return *ret != NULL ? KL_OK : kl_fail_memory(p->err);
}

/* Returns a definition that consists of `clauses` and a string with the statements of a body that was not quoted. */
static enum kl_rc quote_body(struct kl_parser *p, const char *clauses, const char *statements, const char **ret) {
    struct kl_function_header header;
    KL_TRY(kl_sql_function_header(clauses, p->arena, &header, p->err));
    if (header.body != NULL || (header.language != NULL && strcmp(header.language, "sql") != 0)) {
        return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "BEGIN ATOMIC or RETURN must be the only body of a function in the language SQL");
    }

    struct kl_buf text = {0};
    const struct kl_val body = kl_val_text(kl_slice_str(statements));
    kl_buf_printf(&text, "%s%s", clauses, header.language == NULL ? " LANGUAGE sql" : "");
    /* PostgreSQL resolves the names of such a body when the function is created. A SECURITY DEFINER function already
     * has a fixed search path, which is its own namespace. */
    if (header.search_path == NULL && !header.is_security_definer) {
        struct kl_slice ns = kl_sql_current_namespace(p->ctx->cat, p->ctx->session);
        kl_buf_puts(&text, " SET search_path = ");
        kl_name_to_sql(
            kl_slice_eq_str(ns, "default") ? kl_slice_str(kl_cat_schema_name(p->ctx->cat, "default")) : ns, &text);
    }
    kl_buf_puts(&text, KL_ATOMIC_BODY);
    kl_val_to_sql(&body, &text);
    enum kl_rc rc = text.failed ? kl_fail_memory(p->err) : store_text(p, kl_buf_view(&text), ret);
    kl_buf_deinit(&text);
    return rc;
}

/* Consumes the text of CREATE FUNCTION that follows the name. */
static enum kl_rc take_definition(struct kl_parser *p, const char **ret) {
    int depth = 0;
    for (struct kl_parser ahead = *p;
         ahead.tok.kind != KL_TOK_END && ahead.tok.kind != KL_TOK_BAD && ahead.tok.punct != ';';
         kl_sql__advance(&ahead)) {
        struct kl_slice clauses = kl_slice(p->tok.text.ptr, (size_t)(ahead.tok.text.ptr - p->tok.text.ptr));
        depth += (ahead.tok.punct == '(') - (ahead.tok.punct == ')');
        bool is_expression = depth == 0 && kl_sql__take(&ahead, "return");
        if (is_expression || kl_sql__take(&ahead, "begin atomic")) {
            const char *statements;
            *p = ahead;
            KL_TRY(store_text(p, clauses, ret));
            KL_TRY(is_expression ? take_return_body(p, &statements) : take_atomic_body(p, &statements));
            return quote_body(p, *ret, statements, ret);
        }
    }
    return take_rest(p, ret);
}

/* Checks the clauses that only one kind of routine can have. */
static enum kl_rc check_kind(struct kl_parser *p, const struct kl_function_header *h, enum kl_routine_kind kind) {
    if (h->is_security_definer && h->search_path == NULL &&
        kl_temporary_number(kl_slice_str(p->plan->routine->name.ns)) != 0) {
        return kl_sql__unavailable(p->err, "a temporary SECURITY DEFINER function without SET search_path");
    }

    const char *problem = NULL;
    if (kind == KL_ROUTINE_FUNCTION) {
        problem = !h->has_returns_clause && h->n_outputs == 0 ? "a function must have a result type" : NULL;
    } else if (h->has_returns_clause) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "a procedure cannot have a result type");
    } else if (h->is_strict || h->volatility != 'v') {
        problem = "a procedure cannot be STRICT, STABLE or IMMUTABLE";
    } else if (h->is_variadic && h->parameters[h->n_parameters - 1].mode != 'v') {
        problem = "a VARIADIC argument of a procedure must be the last one";
    }
    return problem != NULL
               ? kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION, "%s", problem)
               : KL_OK;
}

/* Parses the rest of CREATE FUNCTION or CREATE PROCEDURE. */
static enum kl_rc parse_create(struct kl_parser *p, enum kl_routine_kind kind) {
    KL_TRY(begin_definition(p, KL_PLAN_CREATE_FUNCTION));
    struct kl_plan_routine *routine = p->plan->routine;
    struct kl_function_header header;
    const char *definition;
    KL_TRY(take_qualified(p, &routine->name));
    KL_TRY(resolve_namespace(p, &routine->name, (struct kl_overload){0}));
    KL_TRY(kl_sql__check_function_name(routine->name, p->err));
    if (p->tok.punct != '(') {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(take_definition(p, &definition));
    KL_TRY(kl_sql_function_header(definition, p->arena, &header, p->err));
    KL_TRY(check_kind(p, &header, kind));
    for (size_t i = 0; i < header.n_settings; i++) {
        struct kl_slice value;
        if (kl_setting_is_allowed_in_routine(kl_clause_name(header.settings[i]))) {
            KL_TRY(kl_clause_value(header.settings[i], p->arena, &value, p->err));
        }
    }
    KL_TRY(kl_sql__check_function(p->ctx, &header, p->arena, &p->plan->notice, p->err));
    KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.function = &header}));
    if (strcmp(header.result, "trigger") == 0 && header.n_arguments > 0) {
        return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "trigger functions cannot have declared arguments");
    }
    if (header.n_outputs > 1 && strcmp(header.result, "record") != 0) {
        return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "a function with several OUT arguments must return record");
    }

    bool needs_default = false;
    for (const struct kl_function_parameter *a = header.parameters; a < header.parameters + header.n_parameters; a++) {
        bool is_input = a->mode != 'o' && a->mode != 't';
        if (a->default_sql.len > 0 ? !is_input : is_input && needs_default) {
            return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
                "only the last input arguments of a function can have defaults");
        }
        needs_default |= a->default_sql.len > 0;
    }
    routine->kind = kind;
    routine->function = (struct kl_function){.name = routine->name.name,
        .result = kind == KL_ROUTINE_PROCEDURE ? "" : header.result,
        .definition = definition};
    KL_TRY(resolve_signature(p, &routine->name, &header, &routine->function.signature));
    KL_TRY(kl_sql__check_new_function(p, &header));
    return kl_function_keep_meaning(p->ctx->cat, p->plan, header.body, p->err);
}

enum kl_rc kl_sql__parse_create_function(struct kl_parser *p) { return parse_create(p, KL_ROUTINE_FUNCTION); }

enum kl_rc kl_sql__parse_create_procedure(struct kl_parser *p) { return parse_create(p, KL_ROUTINE_PROCEDURE); }

/* Returns the kind of routine that the second word of ALTER or DROP names. */
static enum kl_routine_kind kind_of_statement(const struct kl_parser *p) {
    struct kl_parser start;
    kl_sql__parser_init(&start, NULL, p->stmt, NULL);
    kl_sql__advance(&start);
    if (kl_sql__at_word(&start, "routine")) {
        return KL_ROUTINE_ANY;
    }
    return kl_sql__at_word(&start, "procedure") ? KL_ROUTINE_PROCEDURE : KL_ROUTINE_FUNCTION;
}

/* Consumes a function's name and its optional argument list. The function need not exist. */
static enum kl_rc take_signature(struct kl_parser *p, struct kl_plan_routine *ret) {
    struct kl_function_header header;
    const char *list;
    KL_TRY(take_qualified(p, &ret->name));
    if (p->tok.punct != '(') {
        return resolve_namespace(p, &ret->name, kl_sql__find_function(p->ctx, ret->name));
    }
    const char *from = p->tok.text.ptr, *to;
    int depth = 0;
    do {
        if (p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD) {
            return kl_sql__syntax_error(p);
        }
        depth += (p->tok.punct == '(') - (p->tok.punct == ')');
        to = p->tok.text.ptr + p->tok.text.len;
        kl_sql__advance(p);
    } while (depth > 0);
    KL_TRY(store_text(p, kl_slice(from, (size_t)(to - from)), &list));
    KL_TRY(kl_sql_function_header(list, p->arena, &header, p->err));
    return resolve_signature(p, &ret->name, &header, &ret->function.signature);
}

enum kl_rc kl_sql__take_existing_function(struct kl_parser *p, enum kl_routine_kind kind, struct kl_overload *ret) {
    struct kl_plan_routine routine = {.kind = kind};
    KL_TRY(take_signature(p, &routine));
    ret->ns = routine.name.ns;
    return kl_sql_named_routine(p->ctx->cat, &routine, false, &ret->function, p->err);
}

bool kl_sql__take_supabase_function(struct kl_parser *p) {
    struct kl_parser ahead = *p;
    struct kl_plan_routine routine = {0};
    ahead.err = &(struct kl_err){0};
    if (take_signature(&ahead, &routine) != KL_OK || kl_cat_function(p->ctx->cat, routine.name, NULL) != NULL ||
        kl_sql_supabase_function(routine.name.ns, routine.name.name, routine.function.signature) == NULL) {
        return false;
    }
    ahead.err = p->err;
    *p = ahead;
    return true;
}

enum kl_rc kl_sql__take_commented_function(struct kl_parser *p, enum kl_routine_kind kind) {
    KL_TRY(begin_definition(p, KL_PLAN_COMMENT));
    p->plan->routine->kind = kind;
    return take_signature(p, p->plan->routine);
}

/* Parses OWNER TO. In PostgreSQL, it determines the privileges of a SECURITY DEFINER function, which here are fixed. */
static enum kl_rc alter_owner(struct kl_parser *p) {
    const struct kl_function *f;
    struct kl_function_header header;
    KL_TRY(kl_sql_named_routine(p->ctx->cat, p->plan->routine, false, &f, p->err));
    KL_TRY(kl_sql_function_header(f->definition, p->arena, &header, p->err));

    struct kl_parser ahead = *p;
    struct kl_slice owner;
    KL_TRY(kl_sql__need(&ahead, "owner to"));
    KL_TRY(kl_sql__take_name(&ahead, &owner));
    bool is_administrator = kl_slice_eq(owner, p->ctx->session->user) || kl_slice_eq_str(owner, "postgres") ||
                            kl_slice_eq_str(owner, "current_user");
    if (header.is_security_definer && !is_administrator) {
        return kl_sql__unavailable(p->err, "another owner than postgres or the caller for a SECURITY DEFINER function");
    }
    KL_TRY(kl_sql__take_owner(p, "ALTER FUNCTION"));
    return kl_sql__need_end(p);
}

/* Fails if the types in a function's signature would be others in the namespace `to`. */
static enum kl_rc check_moved_types(struct kl_parser *p, const struct kl_function *f, const char *to) {
    const struct kl_transition same = {.before = p->ctx->cat, .after = p->ctx->cat};
    struct kl_definition old = {.kind = KL_DEFINITION_FUNCTION,
        .ns = p->plan->routine->name.ns,
        .name = f->name,
        .signature = f->signature,
        .part = KL_PART_SIGNATURE,
        .text = kl_slice_str(f->definition),
        .is_valid = true};
    struct kl_definition moved = old;
    moved.ns = to;
    bool is_same = kl_definition_uses(&old, p->ctx->cat, &old.uses, p->err) == KL_OK &&
                   kl_transition_compare(&same, &old, &moved, p->err) == KL_OK;
    kl_uses_deinit(&old.uses);
    return is_same ? KL_OK : kl_sql__unavailable(p->err, "SET SCHEMA of a function whose types are not qualified");
}

/* Parses what follows SET SCHEMA. */
static enum kl_rc alter_schema(struct kl_parser *p, const struct kl_function *f, const struct kl_function_header *h) {
    struct kl_plan_routine *routine = p->plan->routine;
    struct kl_slice name;
    KL_TRY(kl_sql__take_namespace(p, &name));
    KL_TRY(kl_sql__need_end(p));
    if (kl_temporary_number(kl_slice_str(routine->name.ns)) != 0 || kl_temporary_number(name) != 0 ||
        kl_slice_eq_str(name, "pg_temp")) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "cannot move objects into or out of temporary schemas");
    }
    const struct kl_namespace *to = kl_cat_namespace(p->ctx->cat, name);
    if (to == NULL) {
        return kl_fail_state(
            p->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, "schema \"%.*s\" does not exist", KL_FMT(name));
    }

    routine->function.definition = routine->old_definition;
    if (strcmp(to->name, routine->name.ns) == 0) {
        return KL_OK;
    }
    KL_TRY(kl_sql__check_function_name((struct kl_qualified){to->name, f->name}, p->err));
    KL_TRY(check_moved_types(p, f, to->name));
    if (h->is_security_definer && h->search_path == NULL) { /* its body keeps using the old namespace */
        routine->function.definition = kl_arena_printf(
            p->arena, "%s SET search_path = \"%s\"", f->definition, kl_cat_schema_name(p->ctx->cat, routine->name.ns));
    }
    return routine->function.definition != NULL ? store_text(p, kl_slice_str(to->name), &routine->new_ns)
                                                : kl_fail_memory(p->err);
}

/* Parses the actions that replace clauses of CREATE FUNCTION, such as STABLE. */
static enum kl_rc alter_clauses(
    struct kl_parser *p, const struct kl_function *f, const struct kl_function_header *old) {
    const char **definition = &p->plan->routine->function.definition;
    struct kl_function_header now;
    KL_TRY(kl_sql__take_routine_actions(p, f->definition, definition));
    KL_TRY(kl_sql_function_header(*definition, p->arena, &now, p->err));
    KL_TRY(check_kind(p, &now, kl_function_is_procedure(f) ? KL_ROUTINE_PROCEDURE : KL_ROUTINE_FUNCTION));
    if (now.unsupported != NULL && old->unsupported == NULL) {
        return kl_sql__unavailable(p->err, now.unsupported);
    }

    /* PostgreSQL has already resolved the names in such a body, so nothing may change their search path. */
    bool keeps_path = kl_slice_eq(kl_slice_str(old->search_path), kl_slice_str(now.search_path)) &&
                      (now.search_path != NULL || now.is_security_definer);
    if (!keeps_path && kl_sql__find_comment(kl_slice_str(f->definition), KL_ATOMIC_COMMENT) != NULL) {
        return kl_sql__unavailable(p->err, "changing the search path of a function with BEGIN ATOMIC or RETURN");
    }
    return KL_OK;
}

enum kl_rc kl_sql__parse_alter_function(struct kl_parser *p) {
    KL_TRY(begin_definition(p, KL_PLAN_ALTER_FUNCTION));
    p->plan->routine->kind = kind_of_statement(p);
    KL_TRY(take_signature(p, p->plan->routine));
    struct kl_function *function = &p->plan->routine->function;
    if (kl_sql__at_word(p, "owner")) {
        return alter_owner(p);
    }
    bool renames = kl_sql__take(p, "rename to");
    if (renames) {
        KL_TRY(take_name(p, &function->name));
        KL_TRY(kl_sql__check_function_name((struct kl_qualified){p->plan->routine->name.ns, function->name}, p->err));
        KL_TRY(kl_sql__need_end(p));
    }

    const struct kl_function *old;
    struct kl_function_header header;
    KL_TRY(kl_sql_named_routine(p->ctx->cat, p->plan->routine, false, &old, p->err));
    KL_TRY(kl_sql_function_header(old->definition, p->arena, &header, p->err));
    if (renames) {
        return kl_sql__check_roles(p, (struct kl_role_check){.function = &header});
    }
    KL_TRY(store_text(p, kl_slice_str(old->definition), &p->plan->routine->old_definition));
    return kl_sql__take(p, "set schema") ? alter_schema(p, old, &header) : alter_clauses(p, old, &header);
}

enum kl_rc kl_sql__parse_drop_function(struct kl_parser *p) {
    KL_TRY(begin_definition(p, KL_PLAN_DROP_FUNCTION));
    p->plan->routine->kind = kind_of_statement(p);
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(take_signature(p, p->plan->routine));
    if (p->tok.punct == ',') {
        return kl_sql__unavailable(p->err, "DROP FUNCTION with several functions inside another statement");
    }
    kl_sql__take_cascade(p);
    return kl_sql__need_end(p);
}

/* ---- triggers ---- */

/* Consumes ON and a table's name. With IF EXISTS, a missing table leaves the plan without one. */
static enum kl_rc take_trigger_table(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(kl_sql__need(p, "on"));
    KL_TRY(kl_sql__take_table(p, &name));
    enum kl_rc rc = kl_sql__lookup_table(p, &name, &t);
    if (rc == KL_E_NOT_FOUND && p->plan->if_exists) {
        kl_err_clear(p->err);
        return KL_OK;
    }
    KL_TRY(rc);
    kl_sql__plan_set_table(p->plan, t);
    return kl_auth_may_alter(p->ctx->session->role, t, p->err);
}

/* Consumes the columns after UPDATE OF. Stores their IDs if the plan's table is already known. */
static enum kl_rc take_columns(struct kl_parser *p, struct kl_trigger *trigger) {
    const struct kl_table *t = p->plan->table;
    do {
        struct kl_slice name;
        KL_TRY(kl_sql__take_name(p, &name));
        if (t == NULL) {
            continue;
        }
        int col = kl_table_col(t, name);
        if (col < 0) {
            return kl_fail_state(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN,
                "column \"%.*s\" of relation \"%s\" does not exist", KL_FMT(name), t->name);
        }
        if (kl_trigger_lists_column(trigger, t->cols[col].id)) {
            return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_COLUMN,
                "column \"%.*s\" specified more than once", KL_FMT(name));
        }
        trigger->column_ids[trigger->n_columns++] = t->cols[col].id;
    } while (kl_sql__take_punct(p, ','));
    return KL_OK;
}

/* Consumes a trigger's events and its table. */
static enum kl_rc take_events(struct kl_parser *p, struct kl_trigger *trigger) {
    struct kl_parser columns = {0};
    do {
        unsigned event = KL_TRIGGER_UPDATE;
        if (kl_sql__take(p, "insert")) {
            event = KL_TRIGGER_INSERT;
        } else if (kl_sql__take(p, "delete")) {
            event = KL_TRIGGER_DELETE;
        } else if (kl_sql__take(p, "truncate")) {
            event = KL_TRIGGER_TRUNCATE;
        } else if (kl_sql__take(p, "update of")) {
            columns = *p;
            KL_TRY(take_columns(p, trigger));
        } else {
            KL_TRY(kl_sql__need(p, "update"));
        }
        if (trigger->type & event) {
            return kl_fail(p->err, KL_E_INVALID_SQL, "duplicate trigger events specified");
        }
        trigger->type |= event;
    } while (kl_sql__take(p, "or"));

    KL_TRY(take_trigger_table(p));
    if (!kl_table_is_stored(p->plan->table) || kl_table_is_sequence(p->plan->table)) {
        return kl_fail_state(
            p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, "only USER and SHARED tables can have triggers");
    }
    trigger->column_ids = KL_ARENA_ARRAY(p->arena, uint32_t, p->plan->table->n_cols + 1);
    KL_TRY_ALLOC(trigger->column_ids != NULL, p->err);
    return columns.plan != NULL ? take_columns(&columns, trigger) : KL_OK;
}

/* Consumes the items that follow REFERENCING. */
static enum kl_rc take_transition_tables(struct kl_parser *p, struct kl_trigger *trigger) {
    unsigned events = trigger->type & (KL_TRIGGER_INSERT | KL_TRIGGER_UPDATE | KL_TRIGGER_DELETE);
    if ((events & (events - 1)) != 0 || trigger->n_columns > 0 || trigger->type & KL_TRIGGER_TRUNCATE) {
        return kl_sql__unavailable(p->err, "REFERENCING with several events, with UPDATE OF or with TRUNCATE");
    }
    do {
        bool is_old = kl_sql__take(p, "old");
        KL_TRY(kl_sql__need(p, is_old ? "table" : "new table"));
        kl_sql__take(p, "as");
        const char **name = is_old ? &trigger->old_table : &trigger->new_table;
        bool is_repeated = **name != '\0';
        KL_TRY(take_name(p, name));
        if (is_repeated || strcmp(trigger->old_table, trigger->new_table) == 0) {
            return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_OBJECT_DEFINITION,
                "each transition table must have one name of its own");
        }
        if (trigger->type & KL_TRIGGER_BEFORE || events == (is_old ? KL_TRIGGER_INSERT : KL_TRIGGER_DELETE)) {
            return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_OBJECT_DEFINITION,
                "%s TABLE requires an AFTER trigger for UPDATE or %s", is_old ? "OLD" : "NEW",
                is_old ? "DELETE" : "INSERT");
        }
    } while (kl_sql__at_word(p, "old") || kl_sql__at_word(p, "new"));
    return KL_OK;
}

/* Consumes a trigger's arguments and the closing parenthesis. Names and numbers become strings. */
static enum kl_rc take_trigger_arguments(struct kl_parser *p, struct kl_trigger *trigger) {
    trigger->arguments = KL_ARENA_ARRAY(p->arena, const char *, KL_TRIGGER_ARGUMENTS_MAX);
    KL_TRY_ALLOC(trigger->arguments != NULL, p->err);
    do {
        if (trigger->n_arguments == KL_TRIGGER_ARGUMENTS_MAX) {
            return kl_fail(p->err, KL_E_TOO_LARGE, "a trigger can have at most %d arguments", KL_TRIGGER_ARGUMENTS_MAX);
        }
        struct kl_slice text = p->tok.text;
        if (p->tok.kind == KL_TOK_INT || p->tok.kind == KL_TOK_NUMBER) {
            while (p->tok.kind == KL_TOK_INT && text.len > 1 && text.ptr[0] == '0') {
                text = kl_slice_from(text, 1);
            }
            kl_sql__advance(p);
        } else {
            KL_TRY(p->tok.kind == KL_TOK_STRING ? kl_sql__take_string(p, &text) : kl_sql__take_spelled_name(p, &text));
        }
        KL_TRY(store_text(p, text, &trigger->arguments[trigger->n_arguments++]));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

/* Consumes and resolves the name of a trigger's function. A user's function hides the built-in moddatetime(). */
static enum kl_rc take_trigger_function(struct kl_parser *p, struct kl_qualified *ret) {
    const char *signature;
    KL_TRY(take_qualified(p, ret));
    bool may_be_built_in = strcmp(ret->name, KL_MODDATETIME) == 0 &&
                           (ret->ns == NULL || strcmp(ret->ns, "public") == 0 || strcmp(ret->ns, "extensions") == 0);
    KL_TRY(resolve_signature(p, ret, &(struct kl_function_header){.signature = ""}, &signature));
    if (may_be_built_in && kl_cat_function(p->ctx->cat, *ret, "") == NULL) {
        ret->ns = KL_MODDATETIME_NAMESPACE;
    }
    return KL_OK;
}

enum kl_rc kl_sql__parse_create_trigger(struct kl_parser *p) {
    KL_TRY(begin_definition(p, KL_PLAN_CREATE_TRIGGER));
    struct kl_trigger *trigger = &p->plan->routine->trigger;
    *trigger = (struct kl_trigger){.when = "", .old_table = "", .new_table = ""};
    KL_TRY(take_name(p, &trigger->name));
    if (kl_sql__at_word(p, "instead")) {
        return kl_sql__unavailable(p->err, "an INSTEAD OF trigger");
    }
    if (!kl_sql__take(p, "after")) {
        KL_TRY(kl_sql__need(p, "before"));
        trigger->type = KL_TRIGGER_BEFORE;
    }
    KL_TRY(take_events(p, trigger));
    if (!(trigger->type & KL_TRIGGER_BEFORE) && strcmp(p->plan->table->ns, "dba") == 0) {
        return kl_sql__unavailable(p->err, "an AFTER trigger in the namespace dba"); /* the server writes there */
    }
    if (kl_sql__take(p, "referencing")) {
        KL_TRY(take_transition_tables(p, trigger));
    }
    if (kl_sql__take(p, "for each row") || kl_sql__take(p, "for row")) {
        if (trigger->type & KL_TRIGGER_TRUNCATE) {
            return kl_sql__unavailable(p->err, "a TRUNCATE trigger with FOR EACH ROW");
        }
        trigger->type |= KL_TRIGGER_ROW;
    } else if (trigger->type & KL_TRIGGER_BEFORE && trigger->type != (KL_TRIGGER_BEFORE | KL_TRIGGER_TRUNCATE)) {
        return kl_sql__unavailable(p->err, "a BEFORE trigger without FOR EACH ROW, except for TRUNCATE alone,");
    } else if (!kl_sql__take(p, "for each statement")) {
        kl_sql__take(p, "for statement");
    }
    if (kl_sql__take(p, "when")) {
        struct kl_slice condition;
        KL_TRY(kl_sql__take_check(p, &condition));
        if (condition.len > WHEN_BYTES) {
            return kl_fail(p->err, KL_E_TOO_LARGE, "a WHEN condition can have at most %d bytes", WHEN_BYTES);
        }
        trigger->when = condition.ptr;
        const struct kl_definition definition = {
            .kind = KL_DEFINITION_TRIGGER, .table = p->plan->table, .part = KL_PART_WHEN};
        KL_TRY(kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, &trigger->when, p->err));
        KL_TRY(kl_sql__check_trigger(p->ctx, p->plan->table, trigger, p->arena, p->err));
    }
    if (!kl_sql__take(p, "execute procedure")) {
        KL_TRY(kl_sql__need(p, "execute function"));
    }
    KL_TRY(take_trigger_function(p, &trigger->function));
    KL_TRY(kl_sql__need_punct(p, '('));
    if (!kl_sql__take_punct(p, ')')) {
        KL_TRY(take_trigger_arguments(p, trigger));
    }
    KL_TRY(kl_sql__need_end(p));
    KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.trigger = &p->plan->routine->trigger}));
    return kl_sql__check_new_trigger(p);
}

enum kl_rc kl_sql__parse_alter_trigger(struct kl_parser *p) {
    KL_TRY(begin_definition(p, KL_PLAN_ALTER_TRIGGER));
    KL_TRY(take_name(p, &p->plan->routine->trigger.name));
    KL_TRY(take_trigger_table(p));
    KL_TRY(kl_sql__need(p, "rename"));
    KL_TRY(kl_sql__need(p, "to"));
    KL_TRY(take_name(p, &p->plan->routine->new_trigger_name));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_trigger(struct kl_parser *p) {
    KL_TRY(begin_definition(p, KL_PLAN_DROP_TRIGGER));
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(take_name(p, &p->plan->routine->trigger.name));
    KL_TRY(take_trigger_table(p));
    kl_sql__take_cascade(p);
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__take_trigger_target(struct kl_parser *p, const struct kl_table *t, struct kl_alter *a) {
    if (!kl_role_is_admin(p->ctx->session->role)) {
        return kl_fail(
            p->err, KL_E_PERMISSION_DENIED, "enabling or disabling triggers requires the dba or system role");
    }
    a->op = kl_sql__take(p, "all") ? KL_ALTER_ENABLE_ALL : KL_ALTER_ENABLE_TRIGGERS;
    if (a->op == KL_ALTER_ENABLE_ALL || kl_sql__take(p, "user")) {
        return KL_OK;
    }
    KL_TRY(kl_sql__take_spelled_name(p, &a->column));
    if (kl_table_trigger(t, a->column.ptr) == NULL) {
        return kl_fail_state(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT,
            "trigger \"%s\" for table \"%s\" does not exist", a->column.ptr, t->name);
    }
    return KL_OK;
}
