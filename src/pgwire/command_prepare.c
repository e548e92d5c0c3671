/* Implements PREPARE, EXECUTE and DEALLOCATE. These statements share one set of names with the Parse message.
 *
 * The engine evaluates their parenthesized lists as the select list of a helper query. Parameter types become casts of
 * NULL, and arguments are evaluated as written. */
#include "pgwire/internal.h"

#include <stdio.h>

/* Consumes an item of a list, and the comma or parenthesis after it. Sets *ret_more after a comma. */
static enum kl_rc parse_item(struct kl_pgwire__parser *w, struct kl_slice *ret, bool *ret_more) {
    const char *from = w->tok.text.ptr;
    for (int depth = 0; depth > 0 || (w->tok.punct != ',' && w->tok.punct != ')'); kl_pgwire__advance(w)) {
        char sign = w->tok.punct;
        depth += (sign == '(' || sign == '[') - (sign == ')' || sign == ']');
        if (w->tok.kind == KL_TOK_END || depth < 0) {
            return kl_pgwire__syntax_error(w);
        }
    }
    if (w->tok.text.ptr == from) {
        return kl_pgwire__syntax_error(w);
    }
    *ret = kl_slice(from, (size_t)(w->tok.text.ptr - from));
    *ret_more = w->tok.punct == ',';
    kl_pgwire__advance(w);
    return KL_OK;
}

/* Parses the types of PREPARE, and appends a query with such columns. It has no row, since domains can forbid NULL. */
static enum kl_rc parse_types(struct kl_pgwire__parser *w, struct kl_buf *out) {
    kl_buf_puts(out, "SELECT ");
    for (bool more = true; more;) {
        struct kl_slice type = KL_S("");
        KL_TRY(parse_item(w, &type, &more));
        kl_buf_printf(out, "CAST(NULL AS %.*s)%s", KL_FMT(type), more ? "," : " WHERE false");
    }
    return out->failed ? kl_pgwire__no_memory(w->session) : KL_OK;
}

/* Parses the arguments of EXECUTE, and appends a query that evaluates them and checks their domains. The types are read
 * from `prepared`, which is the text that has created the statement. */
static enum kl_rc parse_arguments(struct kl_pgwire__parser *w, struct kl_slice prepared, struct kl_buf *out) {
    struct kl_pgwire__parser types;
    kl_pgwire__parser_init(&types, w->session, prepared);
    bool has_type = kl_pgwire__accept_words(&types, "prepare");
    kl_pgwire__advance(&types); /* the statement's name */
    has_type = has_type && kl_pgwire__accept_char(&types, '(');

    kl_buf_puts(out, "SELECT ");
    for (bool more = true; more; kl_buf_puts(out, more ? "," : "")) {
        struct kl_slice argument = KL_S(""), type = KL_S("text");
        KL_TRY(parse_item(w, &argument, &more));
        if (has_type) {
            KL_TRY(parse_item(&types, &type, &has_type));
        }

        if (memchr(type.ptr, '[', type.len) != NULL ||
            kl_type_parse(kl_slice_trim(type), &(struct kl_type){0}, NULL) == KL_OK) {
            kl_buf_printf(out, "(%.*s)", KL_FMT(argument));
        } else { /* the result of the cast is not used, because an explicit cast truncates a string */
            kl_buf_printf(out,
                "(SELECT CASE WHEN CAST(v AS %.*s) IS NOT NULL THEN v END FROM (SELECT (%.*s) OFFSET 0) a (v))",
                KL_FMT(type), KL_FMT(argument));
        }
    }
    return out->failed ? kl_pgwire__no_memory(w->session) : KL_OK;
}

/* Returns whether the query that was generated for the parameter types or arguments failed. Clears the error position,
 * because it refers to that query and not to the client's text. */
static bool helper_failed(struct kl_pgwire *s) {
    kl_pgwire__err(s)->position = 0;
    return s->rc != KL_OK;
}

/* ---- PREPARE ---- */

static void add_prepared(struct kl_pgwire *s) {
    if (s->rc == KL_OK) {
        kl_pgwire__statement_add(s, s->statement);
        s->statement = NULL;
    }
}

static void describe_prepared(struct kl_pgwire *s) {
    s->text = s->statement->text;
    kl_pgwire__push_step(s, add_prepared);
    kl_pgwire__describe(s, s->statement);
}

/* Reads the declared parameter types from the columns of the query that was generated to resolve them, and then
 * describes the statement. */
static void on_types_resolved(struct kl_pgwire *s) {
    if (helper_failed(s)) {
        return;
    }
    const struct kl_pgwire_result *r = &s->helper->result;
    struct kl_type *types = KL_ARENA_ARRAY(&s->statement->arena, struct kl_type, r->n_cols);
    if (types == NULL) {
        kl_pgwire__no_memory(s);
        return;
    }
    for (size_t i = 0; i < r->n_cols; i++) {
        types[i] = r->cols[i].type;
    }
    s->statement->description = (struct kl_description){.params = types, .n_params = r->n_cols};
    describe_prepared(s);
}

/* Parses a PREPARE statement, and creates the new statement in s->statement. If parameter types are declared, writes
 * the helper query that resolves them to `types`. */
static enum kl_rc parse_prepare(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p, struct kl_buf *types) {
    static const char *const verbs[] = {"insert", "update", "delete", "merge"};
    struct kl_pgwire *s = w->session;
    struct kl_slice name;
    KL_TRY(kl_pgwire__parse_name(w, &p->arena, &name));
    if (kl_slice_eq_str(name, "transaction") && w->tok.kind == KL_TOK_STRING) {
        return kl_pgwire__fail(s, "0A000", "prepared transactions are not supported");
    }
    if (kl_pgwire__accept_char(w, '(')) {
        KL_TRY(parse_types(w, types));
    }
    bool has_as = kl_pgwire__accept_words(w, "as"), is_preparable = has_as && kl_pgwire__is_query(w);
    for (size_t i = 0; i < KL_LEN(verbs) && has_as; i++) {
        is_preparable = is_preparable || kl_slice_ieq_str(w->tok.text, verbs[i]);
    }
    if (!is_preparable) {
        return kl_pgwire__syntax_error(w);
    }
    /* The stored text includes the PREPARE prefix, so that error positions match the client's text if the client sent
     * only this statement. */
    struct kl_pgwire__statement *st = kl_pgwire__statement_new(s, name, p->text.sql);
    if (st == NULL) {
        return s->rc;
    }
    st->text.sql = kl_slice_from(st->text.sent, (size_t)(w->tok.text.ptr - p->text.sql.ptr));
    kl_pgwire__statement_unref(s->statement);
    s->statement = st;
    return KL_OK;
}

void kl_pgwire__run_prepare(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_buf types = {0};
    if (parse_prepare(w, p, &types) == KL_OK) {
        kl_pgwire__push_step(w->session, types.len > 0 ? on_types_resolved : describe_prepared);
        if (types.len > 0) {
            kl_pgwire__exec_helper(w->session, kl_buf_view(&types));
        }
    }
    kl_buf_deinit(&types);
}

/* ---- EXECUTE ---- */

bool kl_pgwire__is_execute(struct kl_pgwire__parser *w) { return !kl_pgwire__accept_words(w, "as"); }

enum kl_rc kl_pgwire__describe_execute(
    struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret) {
    struct kl_pgwire_result columns = {0};
    struct kl_slice name;
    KL_TRY(kl_pgwire__parse_name(w, arena, &name));
    const struct kl_pgwire__statement *st = kl_map_get(&w->session->statements, name);
    if (st == NULL || !st->description.has_rows) {
        return KL_OK;
    }
    kl_pgwire__result_init(&columns, arena);
    KL_TRY(columns.sink.begin(&columns.sink, st->description.cols, st->description.n_cols, kl_pgwire__err(w->session)));
    ret->has_rows = true;
    ret->cols = columns.cols;
    ret->n_cols = columns.n_cols;
    return KL_OK;
}

/* Converts the DataRow in s->bind, which holds the arguments of EXECUTE, to the parameters of the current portal. */
static enum kl_rc read_arguments(struct kl_pgwire *s) {
    struct kl_pgwire__portal *p = s->portal;
    const struct kl_description *d = &s->statement->description;
    struct kl_val *vals = KL_ARENA_ARRAY(&p->arena, struct kl_val, d->n_params + 1);
    struct kl_reader r;
    kl_reader_init(&r, kl_arena_dup(&p->arena, s->bind));
    if (vals == NULL || r.ptr == NULL) {
        return kl_pgwire__no_memory(s);
    }
    kl_read_bytes(&r, 5);
    size_t n = kl_read_be16(&r);
    if (n != d->n_params) {
        return kl_pgwire__fail(
            s, "42601", "wrong number of parameters for prepared statement \"%.*s\"", KL_FMT(s->statement->name));
    }
    const struct kl_time_settings time = kl_session_time(&s->caller);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_pgwire_read_value(
            time, d->params[i], false, kl_pgwire__read_field(&r), &p->arena, &vals[i], kl_pgwire__err(s)));
    }
    p->params = vals;
    p->n_params = n;
    return KL_OK;
}

static void clear_error_position(struct kl_pgwire *s) { helper_failed(s); }

static void on_arguments_read(struct kl_pgwire *s) {
    struct kl_pgwire__portal *p = s->portal;
    struct kl_pgwire__text own = p->text;
    if (s->rc == KL_OK && kl_pgwire__check_zone(s, s->statement) == KL_OK) {
        p->text = (struct kl_pgwire__text){.sql = s->statement->text.sql};
        kl_pgwire__push_step(s, clear_error_position);
        kl_pgwire__exec(s, p);
        p->text = own;
    }
}

static void run_prepared(struct kl_pgwire *s, struct kl_slice arguments) {
    s->bind = arguments;
    kl_pgwire__push_step(s, on_arguments_read);
    kl_pgwire__convert(s, kl_pgwire__has_slow_param(&s->statement->description, arguments.len), read_arguments);
}

static void on_arguments_evaluated(struct kl_pgwire *s) {
    if (!helper_failed(s)) {
        run_prepared(s, kl_buf_view(&s->helper->result.rows.window));
    }
}

/* Parses an EXECUTE statement, and stores the prepared statement in s->statement. If there are arguments, writes the
 * helper query that evaluates them to `arguments`. */
static enum kl_rc parse_execute(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p, struct kl_buf *arguments) {
    struct kl_pgwire *s = w->session;
    struct kl_slice name;
    KL_TRY(kl_pgwire__parse_name(w, &p->arena, &name));
    struct kl_pgwire__statement *st = kl_pgwire__statement_find(s, name);
    if (st == NULL) {
        return s->rc;
    }
    if (kl_pgwire__accept_char(w, '(')) {
        KL_TRY(parse_arguments(w, st->text.sent, arguments));
    }
    KL_TRY(kl_pgwire__expect_end(w));
    if (st->text.command != NULL || st->text.sql.len == 0) {
        return kl_pgwire__fail(s, "0A000", "EXECUTE supports only queries, INSERT, UPDATE and DELETE");
    }
    st->refs++;
    kl_pgwire__statement_unref(s->statement);
    s->statement = st;
    return KL_OK;
}

void kl_pgwire__run_execute(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_buf arguments = {0};
    enum kl_rc rc = parse_execute(w, p, &arguments);
    if (rc == KL_OK && arguments.len > 0) {
        kl_pgwire__push_step(w->session, on_arguments_evaluated);
        kl_pgwire__exec_helper(w->session, kl_buf_view(&arguments));
    } else if (rc == KL_OK) {
        run_prepared(w->session, KL_S(""));
    }
    kl_buf_deinit(&arguments);
}

/* ---- DEALLOCATE ---- */

void kl_pgwire__run_deallocate(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_slice name;
    kl_pgwire__accept_words(w, "prepare");
    if (kl_pgwire__accept_words(w, "all")) {
        snprintf(p->result.tag, KL_PGWIRE_TAG_MAX, "DEALLOCATE ALL");
        if (kl_pgwire__expect_end(w) == KL_OK) {
            kl_pgwire__statements_close(w->session);
        }
    } else if (kl_pgwire__parse_name(w, &p->arena, &name) == KL_OK && kl_pgwire__expect_end(w) == KL_OK &&
               kl_pgwire__statement_find(w->session, name) != NULL) {
        kl_pgwire__statement_close(w->session, name);
    }
}
