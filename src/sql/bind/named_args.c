/* Puts the arguments of a call of a built-in function in positional order, before they are bound. */
#include "sql/bind/binder.h"

/* Returns true for a sequence function with a 'name'::regclass argument, and for unaccent() with a
 * 'name'::regdictionary. The native functions take the name without the cast. */
static bool casts_name(const PgQuery__FuncCall *f) {
    if (f->n_args == 0 || f->args[0]->node_case != PG_QUERY__NODE__NODE_TYPE_CAST) {
        return false;
    }
    const PgQuery__TypeName *type = f->args[0]->type_cast->type_name;
    const char *type_name = kl_pg__string(type->names[type->n_names - 1]);
    if (strcmp(type_name, "regdictionary") == 0) {
        return f->n_args == 2 && strcmp(kl_pg__string(f->funcname[f->n_funcname - 1]), "unaccent") == 0;
    }
    return strcmp(type_name, "regclass") == 0 && kl_func__flags(kl_sql__func_name(f)) & KL_FUNC_NAMES_SEQUENCE;
}

/* The parameters of the built-in functions that accept named arguments. A default is an untyped literal. */
#define NAMED_MAX 8
static const struct named_signature {
    const char *prefix; /* of the names of the functions */
    const char *names[NAMED_MAX + 1], *defaults[NAMED_MAX];
} named_signatures[] = {
    {"make_interval", {"years", "months", "weeks", "days", "hours", "mins", "secs"},
        {"0", "0", "0", "0", "0", "0", "0"}},
    {"jsonb_path_", {"target", "path", "vars", "silent"}, {NULL, NULL, "{}", "false"}},
    {"jsonb_insert", {"jsonb_in", "path", "replacement", "insert_after"}, {NULL, NULL, NULL, "false"}},
    {"jsonb_set_lax", {"jsonb_in", "path", "replacement", "create_if_missing", "null_value_treatment"},
        {NULL, NULL, NULL, "true", "use_json_null"}},
    {"jsonb_set", {"jsonb_in", "path", "replacement", "create_if_missing"}, {NULL, NULL, NULL, "true"}},
    {"realtime.send", {"payload", "event", "topic", "private"}, {[3] = "true"}},
    {"realtime.broadcast_changes",
        {"topic_name", "event_name", "operation", "table_name", "table_schema", "new", "old", "level"}, {[7] = "ROW"}},
};

/* Creates the parse tree of a string literal that borrows `text`. */
static enum kl_rc new_literal(const char *text, struct kl_arena *arena, PgQuery__Node **ret, struct kl_err *err) {
    PgQuery__AConst *constant = KL_ARENA_NEW(arena, PgQuery__AConst);
    PgQuery__String *value = KL_ARENA_NEW(arena, PgQuery__String);
    *ret = KL_ARENA_NEW(arena, PgQuery__Node);
    KL_TRY_ALLOC(constant != NULL && value != NULL && *ret != NULL, err);
    pg_query__node__init(*ret);
    pg_query__a__const__init(constant);
    pg_query__string__init(value);
    value->sval = (char *)text;
    constant->val_case = PG_QUERY__A__CONST__VAL_SVAL;
    constant->sval = value;
    (*ret)->node_case = PG_QUERY__NODE__NODE_A_CONST;
    (*ret)->a_const = constant;
    return KL_OK;
}

/* Stores each argument of a call at the position of its parameter. Returns false if one has no parameter of its own. */
static bool place_args(const PgQuery__FuncCall *f, const struct named_signature *s, PgQuery__Node **args) {
    for (size_t i = 0; i < f->n_args; i++) {
        size_t at = i;
        PgQuery__Node *arg = f->args[i];
        if (arg->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR) {
            for (at = 0; s->names[at] != NULL && strcmp(s->names[at], arg->named_arg_expr->name) != 0;) {
                at++;
            }
            arg = arg->named_arg_expr->arg;
        }
        if (at >= NAMED_MAX || s->names[at] == NULL || args[at] != NULL) {
            return false;
        }
        args[at] = arg;
    }
    return true;
}

enum kl_rc kl_sql__named_args(const PgQuery__FuncCall *f, struct kl_arena *arena, int position, PgQuery__Node ***ret,
    size_t *ret_n, struct kl_err *err) {
    bool named = f->n_args > 0 && f->args[f->n_args - 1]->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR;
    *ret = f->args;
    *ret_n = f->n_args;
    if (casts_name(f)) {
        KL_TRY_ALLOC((*ret = KL_ARENA_ARRAY(arena, PgQuery__Node *, f->n_args)), err);
        memcpy(*ret, f->args, f->n_args * sizeof(**ret));
        (*ret)[0] = f->args[0]->type_cast->arg;
    }
    if (!named) {
        return KL_OK;
    }

    const struct named_signature *s = named_signatures, *end = s + KL_LEN(named_signatures);
    while (s < end && !kl_slice_starts_with(kl_sql__func_name(f), kl_slice_str(s->prefix))) {
        s++;
    }
    PgQuery__Node **args = KL_ARENA_ARRAY(arena, PgQuery__Node *, NAMED_MAX);
    KL_TRY_ALLOC(args != NULL, err);
    memset(args, 0, NAMED_MAX * sizeof(*args));

    bool ok = s < end && place_args(f, s, args);
    size_t n = 0;
    for (; ok && s->names[n] != NULL; n++) {
        if (args[n] == NULL && s->defaults[n] != NULL) {
            KL_TRY(new_literal(s->defaults[n], arena, &args[n], err));
        }
        ok = args[n] != NULL;
    }
    *ret = args;
    *ret_n = n;
    return ok ? KL_OK : kl_fail_at(err, KL_E_UNSUPPORTED, position, "a named argument is not supported");
}
