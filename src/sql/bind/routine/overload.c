#include "sql/bind/routine/overload.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/routine/inline.h"
#include "sql/bind/search_path.h"
#include "sql/bind/table_expressions.h"
#include "sql/expr/node.h"
#include "sql/expr/uses.h"
#include "types/composite.h"

#include <stdlib.h>

/* ---- the functions of a name ---- */

/* An iterator over the functions of a name, in the order of the search path. */
struct overloads {
    const char *name;
    const struct kl_namespace *spaces[KL_SEARCH_PATH_MAX + 1];
    size_t n_spaces, space, position;
};

static void add_namespace(struct overloads *all, const struct kl_cat *cat, struct kl_slice written) {
    const struct kl_namespace *ns = kl_cat_namespace(cat, kl_cat_resolve_namespace(cat, written));
    for (size_t i = 0; i < all->n_spaces; i++) {
        if (all->spaces[i] == ns) {
            return;
        }
    }
    if (ns != NULL && ns->functions != NULL) {
        all->spaces[all->n_spaces++] = ns;
    }
}

/* Starts the iteration. If name.ns is NULL, it covers the session's search path. */
static void overloads_init(struct overloads *all, const struct kl_sql_ctx *ctx, struct kl_qualified name) {
    *all = (struct overloads){.name = name.name};
    if (name.ns != NULL) { /* only a qualified name finds a temporary function, and only in its own connection */
        add_namespace(
            all, ctx->cat, kl_sql_namespace_of(ctx->cat, ctx->session, kl_slice_str(name.ns), kl_slice_str(name.name)));
        return;
    }

    struct kl_search_path path;
    kl_sql_search_path(ctx->cat, ctx->session, &path);
    for (size_t i = 0; i <= path.n; i++) {
        struct kl_slice written =
            i == 0 ? kl_sql_current_namespace(ctx->cat, ctx->session) : kl_slice_str(path.names[i - 1]);
        if (kl_temporary_number(written) == 0 && !kl_sql_path_skips(ctx->cat, ctx->session, written)) {
            add_namespace(all, ctx->cat, written);
        }
    }
}

static bool overloads_next(struct overloads *all, struct kl_overload *ret) {
    for (; all->space < all->n_spaces; all->space++, all->position = 0) {
        const struct kl_namespace *ns = all->spaces[all->space];
        while (all->position < ns->functions->n) {
            const struct kl_function *f = &ns->functions->all[all->position++];
            if (strcmp(f->name, all->name) == 0) {
                *ret = (struct kl_overload){ns->name, f};
                return true;
            }
        }
    }
    return false;
}

struct kl_overload kl_sql__find_function(const struct kl_sql_ctx *ctx, struct kl_qualified name) {
    struct overloads all;
    struct kl_overload found = {0};
    overloads_init(&all, ctx, name);
    overloads_next(&all, &found);
    return found;
}

bool kl_sql__is_function_hidden(const struct kl_sql_ctx *ctx, struct kl_slice name) {
    const struct kl_qualified function = {.name = kl_sql__added_function(name)};
    return function.name != NULL && ctx != NULL && ctx->cat != NULL &&
           kl_sql__find_function(ctx, function).function != NULL;
}

/* ---- types ---- */

/* Resolves a type in the signature of a function of `ns`. Its id is KL_T_NULL if functions do not support it. */
static struct kl_type resolve_type(
    const struct kl_sql_ctx *ctx, const char *ns, const char *search_path, const char *type, struct kl_arena *arena) {
    struct kl_session session = *ctx->session;
    kl_sql_enter_function(&session, search_path, false);
    const struct kl_sql_ctx inner = {.cat = ctx->cat, .session = &session};
    struct kl_compiler c = {.ctx = &inner, .arena = arena, .err = &(struct kl_err){0}, .ns = ns};
    struct kl_variable variable;
    kl_uses__pause();
    enum kl_rc rc = kl_compiler__signature_type(&c, "", type, &variable);
    kl_uses__resume();
    return rc == KL_OK ? variable.column.type : KL_TYPE(NULL);
}

/* Returns true for the same PostgreSQL type, whatever the modifiers. */
static bool is_same_type(struct kl_type a, struct kl_type b) {
    const struct kl_user_type *a_enum = kl_type_enum(a), *b_enum = kl_type_enum(b);
    if (a_enum != NULL || b_enum != NULL) {
        return a_enum != NULL && b_enum != NULL && a.id == b.id && a_enum->created_us == b_enum->created_us;
    }
    const struct kl_fields *a_row = kl_type_fields(a), *b_row = kl_type_fields(b);
    if (a_row != NULL && b_row != NULL && !kl_slice_eq(kl_pg__slice(a_row->name), kl_pg__slice(b_row->name))) {
        return false;
    }
    return kl_pg_type_id(a) == kl_pg_type_id(b);
}

/* Returns PostgreSQL's category of a type, as in pg_type.typcategory. */
static char category_of(struct kl_type t) {
    if (kl_pg_is_array(t)) {
        return 'A';
    }
    return kl_type_enum(t) != NULL ? 'E' : kl_pg_types[kl_pg_type_id(t)].category;
}

static bool is_preferred(struct kl_type t) {
    uint8_t pg = kl_type_enum(t) != NULL ? KL_PG_DEFAULT : kl_pg_type_id(t);
    return pg == KL_PG_BOOL || pg == KL_PG_FLOAT8 || pg == KL_PG_TEXT || pg == KL_PG_TIMESTAMPTZ ||
           pg == KL_PG_INTERVAL || pg == KL_PG_INET;
}

/* Returns true if PostgreSQL has an implicit cast. An unknown type converts to any other. */
static bool converts_implicitly(struct kl_type from, struct kl_type to) {
    /* Within each of these lists, a type converts to all later ones. */
    static const uint8_t chains[][7] = {{KL_PG_INT2, KL_PG_INT4, KL_PG_INT8, KL_PG_NUMERIC, KL_PG_FLOAT4, KL_PG_FLOAT8},
        {KL_PG_DATE, KL_PG_TIMESTAMP, KL_PG_TIMESTAMPTZ}};
    if (from.id == KL_T_NULL || is_same_type(from, to)) {
        return true;
    }
    if (from.id == KL_T_ARRAY || to.id == KL_T_ARRAY) {
        return from.id == to.id && converts_implicitly(kl_type_scalar(from), kl_type_scalar(to));
    }
    if (from.id == KL_T_RECORD && to.id == KL_T_RECORD) {
        return from.fields == NULL || from.fields->name == NULL;
    }
    for (size_t i = 0; i < KL_LEN(chains); i++) {
        const char *at = strchr((const char *)chains[i], kl_pg_type_id(from));
        if (at != NULL) {
            return strchr(at, kl_pg_type_id(to)) != NULL;
        }
    }
    return category_of(from) == 'S' && category_of(to) == 'S';
}

static bool accepts_type(struct kl_type from, struct kl_type to) {
    struct kl_type common;
    if (kl_type_fields(from) != NULL && kl_type_fields(to) != NULL && from.fields->name != NULL) {
        return from.id == to.id && strcmp(from.fields->name, to.fields->name) == 0;
    }
    return from.id == KL_T_NULL || from.id == to.id || (kl_type_is_integer(from.id) && kl_type_is_number(to.id)) ||
           (from.id == KL_T_DECIMAL && kl_type_is_float(to.id)) ||
           (kl_type_common(from, to, &common) && common.id == to.id);
}

bool kl_sql__accepts_json_value(const struct kl_binder *b, const struct kl_expr *argument, struct kl_type to) {
    if (b->ctx == NULL || !b->ctx->http_options || argument->kind != KL_EXPR_KIND_PARAM) {
        return false;
    }
    if (argument->type.id == KL_T_JSON) {
        return to.id == KL_T_ARRAY || kl_type_is_vector(to.id);
    }
    return argument->type.id == KL_T_DOUBLE && (to.id == KL_T_FLOAT || to.id == KL_T_DECIMAL);
}

bool kl_sql__accepts_argument(const struct kl_expr *argument, struct kl_type to) {
    return accepts_type(argument->type, to);
}

/* ---- signatures ---- */

static enum kl_rc fail_not_unique(const char *name, struct kl_err *err) {
    kl_fail_state(err, KL_E_TYPE, KL_STATE_AMBIGUOUS_FUNCTION, "function name \"%s\" is not unique", name);
    kl_err_hint(err, "Specify the types of the arguments.");
    return KL_E_TYPE;
}

/* Returns true if the argument types of `wanted` are those of the function's inputs, or of all its parameters. */
static bool has_types(const struct kl_sql_ctx *ctx, const char *ns, const struct kl_function_header *h,
    bool with_outputs, const struct kl_function_header *wanted, struct kl_arena *arena) {
    if (wanted->n_arguments != (with_outputs ? h->n_parameters : h->n_arguments)) {
        return false;
    }
    for (size_t i = 0; i < wanted->n_arguments; i++) {
        const char *declared = with_outputs ? h->parameters[i].type : h->types[i];
        if (strcmp(declared, wanted->types[i]) == 0) {
            continue;
        }
        struct kl_type a = resolve_type(ctx, ns, h->search_path, declared, arena);
        if (a.id == KL_T_NULL || !is_same_type(a, resolve_type(ctx, ns, NULL, wanted->types[i], arena))) {
            return false;
        }
    }
    return true;
}

enum kl_rc kl_sql__find_signature(const struct kl_sql_ctx *ctx, struct kl_qualified name,
    const struct kl_function_header *wanted, bool by_outputs, struct kl_overload *ret, struct kl_err *err) {
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    kl_arena_init(&arena, 0);
    *ret = (struct kl_overload){0};

    by_outputs = by_outputs && wanted->n_parameters == wanted->n_arguments;

    /* The first namespace with a match decides. */
    struct overloads all;
    overloads_init(&all, ctx, name);
    for (struct kl_overload o; overloads_next(&all, &o) && (ret->function == NULL || ret->ns == o.ns);) {
        struct kl_function_header h;
        KL_TRY(kl_sql_function_header(o.function->definition, &arena, &h, err));
        if (!has_types(ctx, o.ns, &h, false, wanted, &arena) &&
            !(by_outputs && kl_function_is_procedure(o.function) && has_types(ctx, o.ns, &h, true, wanted, &arena))) {
            continue;
        }
        if (ret->function != NULL) {
            return fail_not_unique(name.name, err);
        }
        *ret = o;
    }
    return kl_sql__work(0, err); /* resolve_type ignores errors, including an exhausted budget */
}

enum kl_rc kl_sql_named_routine(const struct kl_cat *cat, const struct kl_plan_routine *named, bool may_be_missing,
    const struct kl_function **ret, struct kl_err *err) {
    const struct kl_qualified name = named->name;
    const char *signature = named->function.signature;
    const struct kl_namespace *ns = kl_cat_namespace(cat, kl_slice_str(name.ns));
    *ret = NULL;

    /* Without argument types, only the routines of the requested kind count. */
    for (size_t i = 0; ns != NULL && ns->functions != NULL && i < ns->functions->n; i++) {
        const struct kl_function *f = &ns->functions->all[i];
        if (strcmp(f->name, name.name) != 0 ||
            (signature != NULL ? strcmp(f->signature, signature) != 0 : !kl_routine_has_kind(f, named->kind))) {
            continue;
        }
        if (*ret != NULL) {
            return fail_not_unique(name.name, err);
        }
        *ret = f;
    }

    if (*ret != NULL && !kl_routine_has_kind(*ret, named->kind)) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, "%s(%s) is a %s", name.name, signature, kl_function_noun(*ret));
    }
    if (*ret == NULL && !may_be_missing) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_FUNCTION, "%s %s.%s does not exist",
            named->kind == KL_ROUTINE_PROCEDURE ? "procedure" : "function", name.ns, name.name);
    }
    return KL_OK;
}

/* ---- candidates ---- */

/* Assigns each argument to a parameter. Returns false if that is impossible, or leaves one without a value. */
static bool match_arguments(struct kl_candidate *c, const PgQuery__FuncCall *node) {
    const struct kl_function_header *h = &c->header;
    uint8_t passed[KL_ROUTINE_ARGUMENTS_MAX]; /* the parameters that take arguments; for CALL, also the outputs */
    size_t n = 0;
    for (size_t i = 0; i < h->n_parameters; i++) {
        char mode = h->parameters[i].mode;
        if (mode != 't' && (mode != 'o' || kl_function_is_procedure(c->is.function))) {
            passed[n++] = (uint8_t)i;
        }
    }
    c->is_expanded = h->is_variadic && !node->func_variadic;
    if (node->n_args > (c->is_expanded ? KL_CALL_ARGUMENTS_MAX : n)) {
        return false;
    }

    bool has_value[KL_ROUTINE_ARGUMENTS_MAX] = {0}, has_named = false;
    for (size_t i = 0; i < node->n_args; i++) {
        size_t at = KL_MIN(i, n - 1);
        if (node->args[i]->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR) {
            for (at = 0; at < n && strcmp(h->parameters[passed[at]].name, node->args[i]->named_arg_expr->name) != 0;) {
                at++;
            }
            if (at == n || has_value[at] || c->is_expanded) {
                return false;
            }
            has_named = true;
        } else if (has_named) {
            return false;
        }
        has_value[at] = true;
        c->parameter_of[i] = passed[at];
    }

    for (size_t i = 0; i < n; i++) {
        if (!has_value[i] && h->parameters[passed[i]].default_sql.len == 0) {
            return false;
        }
    }
    return true;
}

enum kl_rc kl_sql__find_candidates(
    const struct kl_binder *b, const PgQuery__FuncCall *node, struct kl_candidates *ret, struct kl_err *err) {
    *ret = (struct kl_candidates){0};

    /* In a table's definition, the result must not depend on the session, and a function that is created later must not
     * hide a built-in one. */
    const struct kl_sql_ctx *ctx = kl_sql__call_ctx(b);
    if (ctx == NULL || ctx->cat == NULL || node->n_funcname > 2 ||
        (b->definition_ns != NULL && kl_expr_has_function(kl_sql__func_name(node)))) {
        return KL_OK;
    }
    const struct kl_qualified name = {.ns = node->n_funcname == 2 ? kl_pg__string(node->funcname[0]) : NULL,
        .name = kl_pg__string(node->funcname[node->n_funcname - 1])};

    struct overloads all;
    const struct kl_session session = kl_sql_name_session(ctx->session, name.ns == NULL ? b->definition_ns : NULL);
    overloads_init(&all, &(struct kl_sql_ctx){.cat = ctx->cat, .session = &session}, name);
    for (struct kl_overload o; overloads_next(&all, &o);) {
        if (ret->first.function == NULL) {
            ret->first = o;
        }
        KL_GROW(ret->items, ret->cap, ret->n + 1);
        struct kl_candidate *c = &ret->items[ret->n];
        c->is = o;
        KL_TRY(kl_sql_function_header(o.function->definition, b->eb.arena, &c->header, err));
        ret->n += match_arguments(c, node);
    }
    return KL_OK;
}

void kl_candidates_deinit(struct kl_candidates *list) {
    free(list->items);
    *list = (struct kl_candidates){0};
}

bool kl_call__must_interpret(const struct kl_candidates *candidates, struct kl_arena *arena) {
    if (candidates->n == 0 || !kl_function_returns_rows(&candidates->items[0].header)) {
        return false;
    }
    for (size_t i = 0; i < candidates->n; i++) {
        const struct kl_function_header *h = &candidates->items[i].header;
        struct kl_function_query query;
        if (kl_function_returns_rows(h) && kl_sql__function_query(h, arena, &query, &(struct kl_err){0}) == KL_OK &&
            (query.sql == NULL || h->is_security_definer)) {
            return true;
        }
    }
    return false;
}

/* ---- choosing ---- */

/* A candidate that has not been eliminated. */
struct choice {
    const struct kl_candidate *candidate;
    struct kl_type types[KL_CALL_ARGUMENTS_MAX]; /* the type that each argument would be converted to */
    int score;
};
struct resolution {
    struct kl_type types[KL_CALL_ARGUMENTS_MAX]; /* the types of the arguments; KL_T_NULL if unknown */
    size_t n_arguments;
    struct choice *choices;
    size_t n;
};

/* Returns the type that PostgreSQL gives to an argument. A literal that exceeds a decimal is bound as a DOUBLE. */
static struct kl_type argument_type(const PgQuery__Node *n, const struct kl_expr *e) {
    if (n->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR) {
        n = n->named_arg_expr->arg;
    }
    if (n->node_case == PG_QUERY__NODE__NODE_A_CONST && kl_type_is_float(e->type.id)) {
        return KL_TYPE(DECIMAL);
    }
    return e->type;
}

/* Adds a candidate, unless an earlier one hides it by taking the same types. */
static void add_choice(struct resolution *r, const struct kl_binder *b, const struct kl_candidate *c) {
    struct choice *added = &r->choices[r->n];
    added->candidate = c;
    for (size_t i = 0; i < r->n_arguments; i++) {
        const struct kl_function_parameter *p = &c->header.parameters[c->parameter_of[i]];
        const char *search_path = c->header.search_path != NULL ? c->header.search_path : b->definition_ns;
        struct kl_type type = resolve_type(kl_sql__call_ctx(b), c->is.ns, search_path, p->type, b->eb.arena);
        added->types[i] = p->mode == 'v' && c->is_expanded && type.id == KL_T_ARRAY ? kl_type_scalar(type) : type;
    }

    /* An earlier namespace wins, and then a function that is not expanded. Otherwise the call will be ambiguous. */
    for (struct choice *other = r->choices; other < added; other++) {
        bool is_alike = true;
        for (size_t i = 0; i < r->n_arguments; i++) {
            is_alike &= is_same_type(other->types[i], added->types[i]);
        }
        if (is_alike && (other->candidate->is.ns != c->is.ns || (c->is_expanded && !other->candidate->is_expanded))) {
            return;
        }
        if (is_alike && other->candidate->is_expanded && !c->is_expanded) {
            *other = *added;
            return;
        }
    }
    r->n++;
}

/* Keeps the choices with the highest score, and returns that score. */
static int keep_best(struct resolution *r) {
    int best = 0;
    for (size_t i = 0; i < r->n; i++) {
        best = KL_MAX(best, r->choices[i].score);
    }
    size_t n = 0;
    for (size_t i = 0; i < r->n; i++) {
        if (r->choices[i].score == best) {
            r->choices[n++] = r->choices[i];
        }
    }
    r->n = n;
    return best;
}

/* Keeps the choices that accept all arguments, and returns false if there are none. If PostgreSQL would find no
 * function, a JSON parameter may still fit one. */
static bool keep_convertible(struct resolution *r, const struct kl_binder *b, struct kl_expr *const *args) {
    for (struct choice *c = r->choices; c < r->choices + r->n; c++) {
        bool is_implicit = true, is_accepted = true;
        for (size_t i = 0; i < r->n_arguments; i++) {
            bool converts = converts_implicitly(r->types[i], c->types[i]);
            is_implicit &= converts;
            is_accepted &= converts || kl_sql__accepts_json_value(b, args[i], c->types[i]);
        }
        c->score = is_implicit ? 2 : is_accepted;
    }
    return keep_best(r) > 0;
}

/* Keeps the choices that take the most known arguments as they are or, with `or_preferred`, as a preferred type. */
static void keep_most_exact(struct resolution *r, bool or_preferred) {
    for (struct choice *c = r->choices; c < r->choices + r->n; c++) {
        c->score = 0;
        for (size_t i = 0; i < r->n_arguments; i++) {
            struct kl_type from = r->types[i], to = c->types[i];
            bool is_favored = or_preferred && is_preferred(to) && category_of(from) == category_of(to);
            c->score += from.id != KL_T_NULL && (is_same_type(from, to) || is_favored);
        }
    }
    keep_best(r);
}

/* Selects a category for each unknown argument, and keeps the choices that take it. A string is favored, and then a
 * preferred type. Does nothing if a category is undecided. */
static void keep_best_for_unknown(struct resolution *r) {
    for (struct choice *c = r->choices; c < r->choices + r->n; c++) {
        c->score = 1;
    }
    for (size_t i = 0; i < r->n_arguments; i++) {
        if (r->types[i].id != KL_T_NULL) {
            continue;
        }
        char category = category_of(r->choices[0].types[i]);
        bool has_string = false, has_conflict = false, has_preferred = false;
        for (struct choice *c = r->choices; c < r->choices + r->n; c++) {
            has_string |= category_of(c->types[i]) == 'S';
            has_conflict |= category_of(c->types[i]) != category;
        }
        if (has_conflict && !has_string) {
            return;
        }

        category = has_string ? 'S' : category;
        for (struct choice *c = r->choices; c < r->choices + r->n; c++) {
            has_preferred |= category_of(c->types[i]) == category && is_preferred(c->types[i]);
        }
        for (struct choice *c = r->choices; c < r->choices + r->n; c++) {
            c->score &= category_of(c->types[i]) == category && (!has_preferred || is_preferred(c->types[i]));
        }
    }
    keep_best(r);
}

/* If all known arguments have one type, keeps the choices that would also accept it for the unknown ones. */
static void keep_like_known(struct resolution *r) {
    struct kl_type known = KL_TYPE(NULL);
    for (size_t i = 0; i < r->n_arguments; i++) {
        if (r->types[i].id == KL_T_NULL) {
            continue;
        }
        if (known.id != KL_T_NULL && !is_same_type(known, r->types[i])) {
            return;
        }
        known = r->types[i];
    }
    for (struct choice *c = r->choices; c < r->choices + r->n; c++) {
        c->score = 1;
        for (size_t i = 0; i < r->n_arguments; i++) {
            c->score &= converts_implicitly(known, c->types[i]);
        }
    }
    keep_best(r);
}

enum kl_rc kl_sql__choose_candidate(const struct kl_binder *b, const struct kl_candidates *list,
    const PgQuery__FuncCall *node, struct kl_expr *const *args, const struct kl_candidate **ret, struct kl_err *err) {
    KL_ASSERT(list->n > 0 && node->n_args <= KL_CALL_ARGUMENTS_MAX);
    *ret = &list->items[0];
    if (list->n == 1) {
        return KL_OK;
    }

    kl_autofree struct choice *choices = kl_xcalloc(list->n, sizeof(*choices));
    kl_autofree struct resolution *r = kl_xcalloc(1, sizeof(*r));
    r->choices = choices;
    for (; r->n_arguments < node->n_args; r->n_arguments++) {
        r->types[r->n_arguments] = argument_type(node->args[r->n_arguments], args[r->n_arguments]);
    }
    for (size_t i = 0; i < list->n; i++) {
        add_choice(r, b, &list->items[i]);
    }
    KL_TRY(kl_sql__work(0, err)); /* resolve_type ignores errors, including an exhausted budget */

    const char *name = list->first.function->name;
    if (!keep_convertible(r, b, args)) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, "no function named \"%s\" accepts these arguments", name);
    }
    keep_most_exact(r, false);
    keep_most_exact(r, true);
    keep_best_for_unknown(r);
    keep_like_known(r);
    *ret = r->choices[0].candidate;
    return r->n == 1 ? KL_OK : fail_not_unique(name, err);
}
