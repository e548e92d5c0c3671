/* Translates a request for rpc/NAME to a call with named arguments. Only the functions that the catalog stores in the
 * request's schema are candidates, and the names of the arguments select one of them. */
#include "base/json.h"
#include "catalog/domain.h"
#include "sql/bind/routine/routine.h"
#include "sql/statement/calls.h"
#include "supabase/rest_query.h"
#include "types/pg_type.h"

struct callee {
    const struct kl_function *function;
    struct kl_function_header header;
    bool is_overloaded;
    bool takes_body; /* the whole body is its one unnamed argument */
};

static bool is_json_type(const char *type) { return strcmp(type, "json") == 0 || strcmp(type, "jsonb") == 0; }

static struct kl_slice without_quotes(struct kl_slice name) {
    return name.len >= 2 && name.ptr[0] == '"' ? kl_slice(name.ptr + 1, name.len - 2) : name;
}

/* Resolves a built-in type or a domain in a function's header. Returns TEXT for others, which do not affect the SQL. */
static struct kl_type base_type(const struct kl_rest__translator *t, const char *text) {
    struct kl_slice brackets = kl_slice_str(text), name = kl_rest_take_part(&brackets, '[');
    unsigned built_in = kl_pg_type_named(name);
    struct kl_type type = built_in != 0 ? kl_pg_type(built_in) : KL_TYPE(TEXT);

    if (built_in == 0) {
        struct kl_slice ns = t->result->ns;
        if (memchr(name.ptr, '.', name.len) != NULL) {
            ns = kl_cat_resolve_namespace(t->cat, without_quotes(kl_rest_take_part(&name, '.')));
        }
        const struct kl_user_type *named = kl_cat_user_type(t->cat, ns, without_quotes(name));
        named = named != NULL ? named : kl_cat_user_type(t->cat, KL_S("default"), without_quotes(name));
        type = named != NULL && named->domain != NULL ? named->domain->base : type;
    }
    return brackets.len > 0 ? kl_array_type(kl_type_scalar(type)) : type;
}

/* ---- choosing the function ---- */

/* Stores the members of the body in t->arguments. Stops when there are more than any function accepts. */
static enum kl_rc read_body(struct kl_rest__translator *t) {
    struct kl_json_walk members;
    t->arguments = KL_ARENA_ARRAY(t->arena, struct kl_rest_param, KL_ROUTINE_ARGUMENTS_MAX + 1);
    KL_TRY_ALLOC(t->arguments != NULL, t->err);
    if (!kl_json_walk(&members, t->request->body, true)) {
        return KL_OK;
    }
    for (struct kl_rest_param a;
         t->n_arguments <= KL_ROUTINE_ARGUMENTS_MAX && kl_json_next(&members, &a.name, &a.value);) {
        KL_TRY(kl_json_unquote(a.name, t->arena, &a.name, t->err));
        t->arguments[t->n_arguments++] = a;
    }
    return KL_OK;
}

static const struct kl_rest_param *find_argument(const struct kl_rest__translator *t, const char *name) {
    for (size_t i = 0; name[0] != '\0' && i < t->n_arguments; i++) {
        if (kl_slice_eq_str(t->arguments[i].name, name)) {
            return &t->arguments[i];
        }
    }
    return NULL;
}

/* Returns true if each argument of the request is one of the function, and the others have defaults. */
static bool accepts_arguments(const struct kl_rest__translator *t, const struct kl_function_header *h) {
    size_t n_found = 0;
    for (size_t i = 0; i < h->n_arguments; i++) {
        if (find_argument(t, h->names[i]) != NULL) {
            n_found++;
        } else if (i < h->n_arguments - h->n_defaults) {
            return false;
        }
    }
    return n_found == t->n_arguments;
}

static enum kl_rc fail_no_function(const struct kl_rest__translator *t) {
    char storage[200];
    struct kl_buf names = kl_buf_on(storage, sizeof(storage));
    for (size_t i = 0; i < t->n_arguments; i++) {
        kl_buf_puts(&names, i > 0 ? ", " : "");
        kl_buf_slice(&names, t->arguments[i].name);
    }
    return kl_rest_fail(t->err, KL_REST_NO_FUNCTION, "function %.*s.%.*s(%.*s) does not exist",
        KL_FMT(t->request->schema), KL_FMT(t->request->name), KL_FMT(kl_buf_view(&names)));
}

/* Chooses the function that accepts the named arguments, or else the one that accepts the whole body. */
static enum kl_rc choose_function(struct kl_rest__translator *t, struct callee *ret) {
    const struct kl_rest_request *r = t->request;
    const struct kl_namespace *ns = kl_cat_namespace(t->cat, t->result->ns);
    /* The Dart client sends null if there are no arguments. */
    bool has_names = r->method != KL_REST_POST || r->body.len == 0 || kl_json_kind(r->body) == KL_JSON_OBJECT ||
                     kl_json_kind(r->body) == KL_JSON_NULL;
    size_t n_named = 0, n_unnamed = 0, n_overloads = 0;

    for (size_t i = 0; ns != NULL && ns->functions != NULL && i < ns->functions->n; i++) {
        const struct kl_function *f = &ns->functions->all[i];
        if (!kl_slice_eq_str(r->name, f->name)) {
            continue;
        }
        n_overloads++;
        if (kl_function_is_procedure(f) || strcmp(f->result, "trigger") == 0) {
            continue;
        }

        struct kl_function_header h;
        KL_TRY(kl_sql_function_header(f->definition, t->arena, &h, t->err));
        if (has_names && accepts_arguments(t, &h)) {
            *ret = (struct callee){.function = f, .header = h};
            n_named++;
        } else if (n_named == 0 && r->method == KL_REST_POST && h.n_arguments == 1 && h.names[0][0] == '\0' &&
                   is_json_type(h.types[0])) {
            *ret = (struct callee){.function = f, .header = h, .takes_body = true};
            n_unnamed++;
        }
    }

    ret->is_overloaded = n_overloads > 1;
    if ((n_named > 0 ? n_named : n_unnamed) > 1) {
        enum kl_rc rc = kl_rest_fail(
            t->err, KL_REST_AMBIGUOUS_FUNCTION, "more than one function %.*s accepts the arguments", KL_FMT(r->name));
        kl_err_hint(t->err, "Give the arguments of overloaded functions different names.");
        return rc;
    }
    return n_named + n_unnamed > 0 ? KL_OK : fail_no_function(t);
}

/* Sets the columns of t->root, which has none if the function returns scalars. */
static enum kl_rc describe_result(struct kl_rest__translator *t, const struct callee *c) {
    const struct kl_function_header *h = &c->header;
    struct kl_table *table = kl_sql_signature_table(t->cat, t->result->ns.ptr, h->result);
    t->root.name = c->function->name;
    if (table != NULL && strchr(h->result, '[') == NULL) {
        kl_rest__use_table(&t->root, table);
        return KL_OK;
    }

    struct kl_column *cols = KL_ARENA_ARRAY(t->arena, struct kl_column, h->n_outputs + 1);
    KL_TRY_ALLOC(cols != NULL, t->err);
    t->root.cols = cols;
    for (size_t i = 0; i < h->n_parameters; i++) {
        const struct kl_function_parameter *p = &h->parameters[i];
        if (kl_parameter_is_output(p)) {
            cols[t->root.n_cols++] = (struct kl_column){.name = p->name, .type = base_type(t, p->type)};
        }
    }
    return KL_OK;
}

/* ---- the statement ---- */

/* Appends the call. Casts make the binder choose the same one of several overloads. */
static enum kl_rc put_call(struct kl_rest__translator *t, const struct callee *c) {
    const struct kl_function_header *h = &c->header;
    bool has_body = t->request->method == KL_REST_POST;
    kl_rest__put_name(t, t->result->ns.ptr, c->function->name);
    kl_buf_putc(&t->sql, '(');
    if (c->takes_body) {
        kl_rest__put_param(t, t->request->body.len > 0 ? t->request->body : KL_S("{}"));
        kl_buf_printf(&t->sql, "::%s)", h->types[0]);
        return KL_OK;
    }

    for (size_t i = 0, n = 0; i < h->n_arguments; i++) {
        const struct kl_rest_param *a = find_argument(t, h->names[i]);
        bool is_variadic = h->is_variadic && i + 1 == h->n_arguments;
        if (a == NULL) {
            continue;
        }
        if (is_variadic && !has_body) {
            return kl_fail(t->err, KL_E_UNSUPPORTED, "a variadic argument is supported only with POST");
        }
        if (has_body && kl_sql_signature_table(t->cat, t->result->ns.ptr, h->types[i]) != NULL) {
            return kl_fail(t->err, KL_E_UNSUPPORTED, "a row as the argument of a function is not supported");
        }

        kl_buf_printf(&t->sql, "%s%s", n++ > 0 ? ", " : "", is_variadic ? "VARIADIC " : "");
        kl_rest__put_name(t, NULL, h->names[i]);
        kl_buf_puts(&t->sql, " => ");
        if (has_body) {
            KL_TRY(kl_rest__put_member(t, a->value, base_type(t, h->types[i])));
        } else {
            kl_rest__put_param(t, a->value);
        }
        if (c->is_overloaded || is_variadic) {
            kl_buf_printf(&t->sql, "::%s", h->types[i]);
        }
    }
    kl_buf_putc(&t->sql, ')');
    return KL_OK;
}

/* Returns true if the query can raise an error or drop a row, depending on the values of its input. */
static bool depends_on_values(const struct kl_rest__query *q) {
    bool depends = q->conditions != NULL || q->is_inner || q->offset > 0;
    for (const struct kl_rest__item *item = q->items; item != NULL; item = item->next) {
        depends |= item->cast != NULL || (item->kind == KL_REST__EMBEDDED && depends_on_values(item->embedded));
    }
    return depends;
}

enum kl_rc kl_rest__translate_call(struct kl_rest__translator *t) {
    struct kl_rest_translation *r = t->result;
    const struct kl_rest__query *q = &t->root;
    struct callee c = {0};
    if (r->method == KL_REST_PATCH || r->method == KL_REST_DELETE) {
        return kl_rest_fail(t->err, KL_REST_CALL_METHOD, "a function must be called with POST, GET or HEAD");
    }
    if (t->columns != NULL) {
        return kl_fail(t->err, KL_E_UNSUPPORTED, "the parameter columns is not supported for a function");
    }
    if (r->method == KL_REST_POST) {
        KL_TRY(read_body(t));
    }
    KL_TRY(choose_function(t, &c));
    KL_TRY(describe_result(t, &c));

    /* A caller who can make the request fail for chosen results could learn them, and have the writes rolled back. */
    r->forbids_writing_calls = c.header.volatility == 'v' && (r->is_read_only || depends_on_values(q));
    if (r->forbids_writing_calls && t->request->is_on_loop) {
        return KL_E_NEEDS_POOL;
    }
    if (r->forbids_writing_calls && kl_function_only_reads(t->cat, r->ns.ptr, c.function)) {
        r->forbids_writing_calls = false;
        r->is_read_only = true;
    }

    /* The function must run only once, so the sink counts its rows. */
    r->is_unpaged = r->wants_count || !c.header.returns_set;
    r->is_array &= c.header.returns_set;
    r->has_body = strcmp(c.header.result, "void") != 0;
    r->is_read_only |= c.header.volatility != 'v';
    r->needs_transaction = r->must_be_single && !r->is_read_only && (c.header.returns_set || q->n_cols > 0);
    if (!c.header.returns_set) {
        KL_TRY(kl_rest_check_row_count(r, 1, t->err)); /* the page may exclude the only row */
    }

    bool is_vector = strcmp(c.header.result, "vector") == 0;
    bool has_from = q->n_cols > 0 || c.header.returns_set || is_vector;
    kl_buf_puts(&t->sql, "SELECT ");
    if (q->n_cols > 0) {
        KL_TRY(kl_rest__resolve(t, &t->root));
        if (r->wants_count && kl_rest__is_aggregate(q)) {
            return kl_fail(t->err, KL_E_UNSUPPORTED, "counting the aggregate of a function is not supported");
        }
        KL_TRY(kl_rest__put_outputs(t));
    } else if (q->items->kind != KL_REST__STAR || q->items->next != NULL) {
        return kl_fail_state(t->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, "function %s has no columns", q->name);
    } else if (has_from) {
        kl_buf_puts(&t->sql, is_vector ? "t0::text" : "*");
    }

    kl_buf_puts(&t->sql, has_from ? " FROM " : "");
    KL_TRY(put_call(t, &c));
    kl_buf_puts(&t->sql, has_from ? " AS t0" : "");
    KL_TRY(kl_rest__put_clauses(t));
    return kl_rest__end_statement(t);
}
