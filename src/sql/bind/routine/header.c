/* Reads the clauses of CREATE FUNCTION. See routine.h. */
#include "catalog/allow_list.h"
#include "sql/bind/routine/compiler.h"
#include "sql/bind/search_path.h"
#include "sql/settings/settings.h"

/* Returns a type's name without modifiers, which functions ignore, or NULL if the arena is full. */
static const char *type_text(const PgQuery__TypeName *type, struct kl_arena *arena) {
    const char *text = "";
    for (size_t i = 0; text != NULL && i < type->n_names; i++) {
        const char *part = kl_pg__string(type->names[i]);
        const char *quote = part[strspn(part, "abcdefghijklmnopqrstuvwxyz0123456789_")] != '\0' ? "\"" : "";
        bool is_vector_schema = i == 0 && type->n_names == 2 && strcmp(kl_pg__string(type->names[1]), "vector") == 0 &&
                                (strcmp(part, "public") == 0 || strcmp(part, "extensions") == 0);
        if (strcmp(part, "pg_catalog") != 0 && !is_vector_schema) {
            text = kl_arena_printf(arena, "%s%s%s%s%s", text, text[0] != '\0' ? "." : "", quote, part, quote);
        }
    }
    return text != NULL && type->n_array_bounds > 0 ? kl_arena_printf(arena, "%s[]", text) : text;
}

static enum kl_rc copy_text(const char *text, struct kl_arena *arena, const char **ret, struct kl_err *err) {
    *ret = kl_arena_dup(arena, kl_pg__slice(text)).ptr;
    return *ret != NULL ? KL_OK : kl_fail_memory(err);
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
    return copy != NULL ? KL_OK : kl_fail_memory(err);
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
    return added->type != NULL ? copy_text(p->name, arena, &added->name, err) : kl_fail_memory(err);
}

/* Sets h->search_path, in the form of search_path.h. */
static enum kl_rc read_search_path(
    const PgQuery__VariableSetStmt *set, struct kl_arena *arena, struct kl_function_header *h, struct kl_err *err) {
    kl_auto_buf path = {0};
    for (size_t i = 0; i < set->n_args; i++) {
        kl_sql_add_path_name(kl_pg__slice(kl_pg__text_const(set->args[i])), &path);
    }
    h->search_path = kl_sql_finish_path(&path, arena);
    return h->search_path != NULL ? KL_OK : kl_fail_memory(err);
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
        KL_TRY(add_setting(set, arena, h, err));
        if (strcmp(set->name, "search_path") == 0 && set->n_args > 0 && set->n_args <= KL_SEARCH_PATH_MAX) {
            return read_search_path(set, arena, h, err);
        }
        if (!kl_setting_is_allowed_in_routine(kl_pg__slice(set->name))) {
            h->search_path = "pg_catalog";
            h->unsupported =
                "a SET clause other than statement_timeout, a planner setting or a search_path with at most 32 schemas";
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
    KL_TRY_ALLOC(h->parameters != NULL && h->settings != NULL, err);

    bool has_early_output = false;
    for (size_t i = 0; i < s->n_parameters; i++) {
        const PgQuery__FunctionParameter *p = s->parameters[i]->function_parameter;
        KL_TRY(add_parameter(p, arena, h, err));
        if (kl_parameter_is_output(&h->parameters[i])) {
            h->result = h->n_outputs++ == 0 ? h->parameters[i].type : "record";
            h->output_name = h->parameters[i].name;
        }
        if (p->mode == PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_OUT ||
            p->mode == PG_QUERY__FUNCTION_PARAMETER_MODE__FUNC_PARAM_TABLE) {
            continue;
        }
        if (h->is_variadic) {
            return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
                "no input argument can follow a VARIADIC argument");
        }
        h->is_variadic = h->parameters[i].mode == 'v';
        h->n_defaults += p->defexpr != NULL;
        has_early_output |= i != h->n_arguments;
        const char *type = h->parameters[i].type;
        h->signature = kl_arena_printf(arena, "%s%s%s", h->signature, h->n_arguments > 0 ? ", " : "", type);
        KL_TRY_ALLOC(h->signature != NULL, err);
        h->types[h->n_arguments] = type;
        h->names[h->n_arguments++] = h->parameters[i].name;
    }
    for (size_t i = 0; i < s->n_options; i++) {
        KL_TRY(read_option(s->options[i]->def_elem, arena, h, err));
    }
    if (s->return_type != NULL) {
        h->has_returns_clause = true;
        h->returns_set = s->return_type->setof;
        h->result = type_text(s->return_type, arena);
        KL_TRY_ALLOC(h->result != NULL, err);
    }
    if (has_early_output && h->body != NULL && kl_slice_eq_str(kl_pg__slice(h->language), "plpgsql") &&
        kl_sql_count_params(kl_slice_str(h->body)) > 0) {
        h->unsupported = "a numbered parameter after an OUT argument"; /* only PL/pgSQL numbers the outputs too */
    }

    const PgQuery__TypeName *type = s->return_type;
    if (h->returns_set && h->n_outputs == 0 && type->n_array_bounds == 0 && type->n_names <= 2) {
        KL_TRY(copy_text(kl_pg__string(type->names[type->n_names - 1]), arena, &h->row_type.name, err));
        return type->n_names == 2 ? copy_text(kl_pg__string(type->names[0]), arena, &h->row_type.ns, err) : KL_OK;
    }
    return KL_OK;
}

/* Returns the text of the default of the parameter at `position`, which is empty if it has none. */
static struct kl_slice default_of(const char *definition, size_t position) {
    struct kl_slice text = KL_SLICE_NONE;
    struct kl_lexer lexer;
    struct kl_tok token;
    size_t current = 0;
    int depth = 0;
    kl_sql__scan_init(&lexer, kl_slice_str(definition));
    do {
        kl_sql__scan(&lexer, &token);
        depth += (token.punct == '(' || token.punct == '[') - (token.punct == ')' || token.punct == ']');
        current += depth == 1 && token.punct == ',';
        if (current != position || depth == 0) {
            continue;
        }
        if (text.ptr != NULL) {
            text.len = (size_t)(lexer.cur - text.ptr);
        } else if (kl_slice_ieq_str(token.text, "default") || kl_slice_eq_str(token.text, "=")) {
            text.ptr = lexer.cur;
        }
    } while (depth > 0 && token.kind != KL_TOK_END);
    return text.len > 0 ? kl_slice_trim(text) : text;
}

enum kl_rc kl_sql_function_header(
    const char *definition, struct kl_arena *arena, struct kl_function_header *ret, struct kl_err *err) {
    const char *text = kl_arena_printf(arena, "CREATE FUNCTION f %s", definition);
    PgQuery__ParseResult *tree;
    *ret = (struct kl_function_header){.signature = "", .result = "void", .volatility = 'v'};
    KL_TRY_ALLOC(text != NULL, err);
    KL_TRY(kl_pg__parse(text, false, &tree, err));
    enum kl_rc rc = read_header(tree->stmts[0]->stmt->create_function_stmt, arena, ret, err);
    pg_query__parse_result__free_unpacked(tree, NULL);
    for (size_t i = 0; rc == KL_OK && ret->n_defaults > 0 && i < ret->n_parameters; i++) {
        ret->parameters[i].default_sql = default_of(definition, i);
    }
    return rc;
}

/* Finds the table that a type of a function of `ns` names. The result does not depend on the caller's search path. */
static struct kl_table *find_table(
    const struct kl_cat *cat, const char *ns, struct kl_slice qualifier, struct kl_slice name) {
    if (qualifier.len > 0) {
        return kl_cat_table(cat, kl_cat_resolve_namespace(cat, qualifier), name);
    }
    if (kl_pg_type_named(name) != 0 || kl_cat_user_type(cat, kl_slice_str(ns), name) != NULL) {
        return NULL;
    }
    struct kl_table *t = kl_cat_table(cat, kl_slice_str(ns), name);
    return t != NULL ? t : kl_cat_table(cat, kl_cat_resolve_namespace(cat, KL_S("public")), name);
}

struct kl_table *kl_sql_result_table(const struct kl_cat *cat, const char *ns, const struct kl_function_header *h) {
    return find_table(cat, ns, kl_pg__slice(h->row_type.ns), kl_pg__slice(h->row_type.name));
}

struct kl_table *kl_sql_signature_table(const struct kl_cat *cat, const char *ns, const char *type) {
    struct kl_lexer lexer;
    struct kl_tok first, second;
    kl_sql__scan_init(&lexer, kl_slice_str(type));
    kl_sql__scan(&lexer, &first);
    struct kl_slice name = kl_sql__tok_body(&first);
    if (kl_sql__scan_punct(&lexer, '.')) {
        kl_sql__scan(&lexer, &second);
        return find_table(cat, ns, name, kl_sql__tok_body(&second));
    }
    struct kl_table *t = find_table(cat, ns, KL_SLICE_NONE, name);
    return t != NULL && kl_type_parse(name, &(struct kl_type){0}, &(struct kl_err){0}) != KL_OK ? t : NULL;
}

/* Returns true if two functions with the same number of outputs give them the same names and types. */
static bool has_same_outputs(const struct kl_function_header *a, const struct kl_function_header *b) {
    const struct kl_function_parameter *x = a->parameters, *y = b->parameters;
    for (size_t i = 0; i < a->n_outputs; i++, x++, y++) {
        while (!kl_parameter_is_output(x)) {
            x++;
        }
        while (!kl_parameter_is_output(y)) {
            y++;
        }
        if (strcmp(x->name, y->name) != 0 || strcmp(x->type, y->type) != 0) {
            return false;
        }
    }
    return true;
}

enum kl_rc kl_sql_check_replacement(
    const struct kl_function *old, const struct kl_function *function, struct kl_arena *arena, struct kl_err *err) {
    if (kl_function_is_procedure(old) != kl_function_is_procedure(function)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, "cannot change routine kind: \"%s\" is a %s",
            old->name, kl_function_noun(old));
    }
    struct kl_function_header a, b;
    KL_TRY(kl_sql_function_header(old->definition, arena, &a, err));
    KL_TRY(kl_sql_function_header(function->definition, arena, &b, err));
    if (!kl_slice_eq(kl_pg__slice(a.result), kl_pg__slice(b.result)) || a.returns_set != b.returns_set ||
        (KL_MAX(a.n_outputs, b.n_outputs) > 1 && (a.n_outputs != b.n_outputs || !has_same_outputs(&a, &b)))) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_INVALID_FUNCTION_DEFINITION, "cannot change return type of existing function");
    }
    for (size_t i = 0; i < KL_MIN(a.n_arguments, b.n_arguments); i++) {
        if (kl_arguments_have(old->allowed_arguments, kl_slice_str(a.names[i])) &&
            strcmp(a.names[i], b.names[i]) != 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_FUNCTION_DEFINITION,
                "cannot rename argument \"%s\" of function %s(), because ALLOW CALL lists it", a.names[i], old->name);
        }
    }
    if (b.n_defaults < a.n_defaults) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "the new definition of function %s() must keep the defaults of its arguments", old->name);
    }
    return KL_OK;
}
