/* See operations.h. A take_* function consumes its part of a form, and returns false if the statement differs. */
#include "sql/operations.h"
#include "auth/privilege.h"
#include "catalog/domain.h"
#include "catalog/index.h"
#include "sql/bind/builtin_names.h"
#include "sql/func/func.h"
#include "sql/sql.h"

#define NAME_BYTES 65
#define VARIED_ARGUMENTS ((size_t)6) /* the examples of a call have each combination of so many optional arguments */
#define SEQ KL_ROW_MAX_COLS          /* the index of _seq in form.uses */

/* The clauses that name a column. A column that is written has its enum kl_privilege instead. */
enum { IN_WHERE = 32, IN_ORDER = 64, IN_LOOKUP = 128 };

struct form {
    const struct kl_cat *cat;
    const struct kl_operation_request *request;
    struct kl_buf *suggestion;
    struct kl_lexer lexer;
    struct kl_tok tok;
    uint64_t n_params;
    const struct kl_namespace *ns;
    char name[NAME_BYTES]; /* of the table or function */
    bool is_qualified;
    const struct kl_table *table;
    uint8_t uses[SEQ + 1];
    const char *update_only; /* set if an INSERT fails only because of columns that UPDATE allows, such as this one */
};

/* ---- tokens ---- */

static void advance(struct form *f) {
    const char *from = f->lexer.cur;
    kl_sql__scan(&f->lexer, &f->tok);
    if (kl_slice_trim(kl_slice(from, (size_t)(f->tok.text.ptr - from))).len > 0) {
        f->tok = (struct kl_tok){.kind = KL_TOK_BAD, .text = KL_S("")}; /* a comment, which nothing consumes */
    }
}

static bool take(struct form *f, const char *text) {
    if (!kl_slice_ieq_str(f->tok.text, text)) {
        return false;
    }
    advance(f);
    return true;
}

static bool take_end(struct form *f) {
    take(f, ";");
    return f->tok.kind == KL_TOK_END;
}

static bool take_parameter(struct form *f) {
    uint64_t n;
    if (f->tok.kind != KL_TOK_PARAM || !kl_parse_u64(kl_slice_from(f->tok.text, 1), &n) || n != ++f->n_params) {
        return false;
    }
    advance(f);
    return true;
}

/* A keyword is not a name: `user = $1` would be true for every row, even if the table has such a column. */
static bool take_name(struct form *f, char ret[NAME_BYTES]) {
    bool is_quoted = f->tok.kind == KL_TOK_IDENT && f->tok.text.ptr[0] == '"';
    bool is_plain =
        f->tok.kind == KL_TOK_WORD && !kl_name_is_keyword(f->tok.text) && !kl_slice_ieq_str(f->tok.text, "system_user");
    if (!is_quoted && !is_plain && !kl_sql__is_qualifier(&f->lexer, &f->tok)) {
        return false;
    }
    const struct kl_slice body = kl_sql__tok_body(&f->tok);
    size_t n = 0;
    for (size_t i = 0; i < body.len; i += body.ptr[i] == '"' ? 2 : 1) {
        char c = body.ptr[i];
        if (n == NAME_BYTES - 1 || c == '\0') {
            return false;
        }
        ret[n++] = (char)(!is_quoted && c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c);
    }
    ret[n] = '\0';
    advance(f);
    return n > 0;
}

/* Consumes the name of a table or function, and finds its namespace. */
static bool take_object(struct form *f) {
    if (f->tok.kind != KL_TOK_IDENT) {
        f->suggestion = NULL; /* an entry of its own opens less for handwritten SQL */
    }
    if (!take_name(f, f->name)) {
        return false;
    }
    f->is_qualified = take(f, ".");
    const struct kl_slice ns = f->is_qualified ? kl_slice_str(f->name) : f->request->ns;
    f->ns = kl_cat_namespace(f->cat, kl_cat_resolve_namespace(f->cat, ns));

    /* The binder looks up an unqualified name in pg_catalog first. */
    return f->ns != NULL && (f->is_qualified ? take_name(f, f->name) : strncasecmp(f->name, "pg_", 3) != 0);
}

/* ---- tables ---- */

static bool find_table(struct form *f) {
    f->table = kl_cat_table(f->cat, kl_slice_str(f->ns->name), kl_slice_str(f->name));
    return f->table != NULL && f->table->type != KL_TABLE_SYSTEM;
}

/* Consumes the name of a column, and records its use. Returns its index, or -1. */
static int take_column(struct form *f, unsigned use) {
    char name[NAME_BYTES];
    if (!take_name(f, name)) {
        return -1;
    }
    int col =
        use & (IN_WHERE | IN_ORDER) && strcmp(name, "_seq") == 0 ? SEQ : kl_table_col(f->table, kl_slice_str(name));
    if (col < 0 || f->uses[col] & use) {
        return -1;
    }
    f->uses[col] |= (uint8_t)use;
    return col;
}

static bool take_value(struct form *f) {
    if (!take(f, "file")) {
        return take_parameter(f) && (!take(f, "::") || take(f, "double"));
    }
    if (!take(f, "(") || f->tok.kind != KL_TOK_STRING || f->tok.flags != 0) {
        return false;
    }
    advance(f);
    return take(f, ")");
}

/* Returns true if the n columns with IN_WHERE are exactly those of `key`. */
static bool is_whole_key(const uint8_t *uses, size_t n, const uint16_t *key, size_t n_key) {
    for (size_t i = 0; i < n_key; i++) {
        if (!(uses[key[i]] & IN_WHERE)) {
            return false;
        }
    }
    return n == n_key;
}

/* Returns true if the list may hide the column's values. The SDK's `update` and `delete` identify a row by `id`. */
static bool is_hidden(const struct kl_table *t, size_t col) {
    bool shows_rows = kl_table_operations(t) & (t->privileges.returning | KL_PRIVILEGE_SELECT);
    return !shows_rows && kl_column_operations(t, col) == 0 && t->cols[col].pk_pos == 0 &&
           strcmp(t->cols[col].name, "id") != 0;
}

static bool is_unique_key(const struct kl_index *x) {
    return x->unique && x->state == KL_INDEX_READY && !kl_index_is_computed(x);
}

/* Returns true if the n columns with IN_WHERE identify at most one row. A key with a hidden column does not count,
 * because the number of changed rows would confirm a guess of its value. */
static bool identifies_row(const struct kl_table *t, const uint8_t *uses, size_t n) {
    if (uses[SEQ] & IN_WHERE) {
        return n == 1;
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        if (uses[i] & IN_WHERE && is_hidden(t, i)) {
            return false;
        }
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (is_unique_key(x) && is_whole_key(uses, n, x->cols, x->n_cols)) {
            return true;
        }
    }
    return is_whole_key(uses, n, t->pk, t->n_pk);
}

static bool take_key(struct form *f) {
    size_t n = 0;
    for (; take(f, n == 0 ? "where" : "and"); n++) {
        int col = take_column(f, IN_WHERE);
        if (col < 0 || !take(f, "=") || !take_parameter(f)) {
            return false;
        }
        /* Several integers or decimals can equal the same DOUBLE. */
        if (take(f, "::") && (col == SEQ || !kl_type_is_float(f->table->cols[col].type.id) || !take(f, "double"))) {
            return false;
        }
    }
    return n > 0 && identifies_row(f->table, f->uses, n);
}

/* Consumes the columns and values of an INSERT. */
static bool take_row(struct form *f) {
    if (take(f, "default")) {
        return take(f, "values");
    }
    size_t n = 0;
    for (; take(f, n == 0 ? "(" : ","); n++) {
        if (take_column(f, KL_PRIVILEGE_INSERT) < 0) {
            return false;
        }
    }
    bool is_valid = n > 0 && take(f, ")") && take(f, "values");
    for (size_t i = 0; is_valid && i < n; i++) {
        is_valid = take(f, i == 0 ? "(" : ",") && (take(f, "default") || take_value(f));
    }
    return is_valid && take(f, ")");
}

static bool take_assignments(struct form *f) {
    do {
        if (take_column(f, KL_PRIVILEGE_UPDATE) < 0 || !take(f, "=") || !take_value(f)) {
            return false;
        }
    } while (take(f, ","));
    return true;
}

static bool take_filter(struct form *f) {
    if (take(f, "is")) {
        return take(f, "null");
    }
    return take(f, "=") && (take(f, "any") ? take(f, "(") && take_parameter(f) && take(f, ")") : take_parameter(f));
}

/* Consumes the clauses of a watch that follow its table. */
static bool take_watch(struct form *f) {
    for (const char *word = "where"; take(f, word); word = "and") {
        if (take_column(f, IN_WHERE) < 0 || !take_filter(f)) {
            return false;
        }
    }
    if (take(f, "order")) {
        if (!take(f, "by")) {
            return false;
        }
        do {
            if (take_column(f, IN_ORDER) < 0) {
                return false;
            }
            if (!take(f, "asc")) {
                take(f, "desc");
            }
        } while (take(f, ","));
    }
    return !take(f, "limit") || take_parameter(f);
}

/* Consumes the end of the statement, and returns true if the table allows it. */
static bool match_table(struct form *f, unsigned operation) {
    const struct kl_table *t = f->table;
    bool writes = operation != KL_PRIVILEGE_SELECT, returns = writes && take(f, "returning");
    if ((returns && !take(f, "*")) || !take_end(f) || (writes && t->type == KL_TABLE_VIEW)) {
        return false;
    }

    bool is_allowed = kl_table_operations(t) & operation && (!returns || t->privileges.returning & operation);
    const char *update_only = NULL;
    for (size_t i = 0; is_allowed && i < t->n_cols; i++) {
        if (f->uses[i] & operation && !(kl_column_operations(t, i) & operation)) {
            is_allowed = kl_column_operations(t, i) & KL_PRIVILEGE_UPDATE;
            update_only = t->cols[i].name;
        }
    }
    if (is_allowed && update_only != NULL) {
        f->update_only = update_only;
        is_allowed = false;
    }
    if (!is_allowed && f->suggestion != NULL) {
        kl_operation_text(t, operation, f->uses, returns, f->suggestion);
    }
    return is_allowed;
}

/* Matches the query for the types of columns that the user may write. `f` is at the first column. */
static bool match_lookup(struct form *f) {
    struct form rest = *f;
    for (size_t n = 0; n == 0 || take(&rest, ","); n++) {
        if (n == KL_ROW_MAX_COLS || !take_name(&rest, rest.name)) {
            return false;
        }
    }
    if (!take(&rest, "from") || !take_object(&rest) || !find_table(&rest)) {
        return false;
    }

    f->table = rest.table;
    do {
        int col = take_column(f, IN_LOOKUP);
        if (col < 0 || kl_column_operations(f->table, (size_t)col) == 0) {
            return false;
        }
    } while (take(f, ","));
    return take(&rest, "limit") && take(&rest, "0") && take_end(&rest);
}

/* ---- calls ---- */

/* Returns the first input without a default that is not among `arguments`, or NULL. */
static const char *missing_argument(const struct kl_function_header *h, struct kl_slice arguments) {
    for (size_t i = 0; i + h->n_defaults < h->n_arguments; i++) {
        if (!kl_arguments_have(arguments, kl_slice_str(h->names[i]))) {
            return h->names[i];
        }
    }
    return NULL;
}

/* Returns true unless the names of a call's n arguments rule out the function. */
static bool may_resolve_to(const struct kl_function *function, struct kl_slice arguments, size_t n) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_function_header h;
    if (kl_sql_function_header(function->definition, &arena, &h, &(struct kl_err){0}) != KL_OK) {
        return true;
    }
    size_t n_known = 0;
    for (size_t i = 0; i < h.n_arguments; i++) {
        n_known += kl_arguments_have(arguments, kl_slice_str(h.names[i]));
    }
    return n_known >= n && missing_argument(&h, arguments) == NULL;
}

static bool allows_call(const struct kl_function *function, struct kl_slice arguments) {
    struct kl_reader r;
    for (kl_reader_init(&r, arguments); r.ptr != r.end;) {
        if (!kl_arguments_have(function->allowed_arguments, kl_read_lstr(&r))) {
            return false;
        }
    }
    return function->is_allowed;
}

/* Returns true if every overload that could receive the call allows it, since the user chooses the arguments' types. */
static bool match_overloads(const struct form *f, struct kl_slice arguments, size_t n) {
    const struct kl_functions *list = f->ns->functions;
    bool is_allowed = false;
    for (size_t i = 0; i < list->n && !is_allowed; i++) {
        is_allowed = strcmp(list->all[i].name, f->name) == 0 && allows_call(&list->all[i], arguments);
    }
    for (size_t i = 0; i < list->n && (is_allowed || f->suggestion != NULL); i++) {
        const struct kl_function *other = &list->all[i];
        if (strcmp(other->name, f->name) == 0 && !kl_function_is_procedure(other) && !allows_call(other, arguments) &&
            may_resolve_to(other, arguments, n)) {
            if (f->suggestion != NULL) {
                kl_allowed_call_text(f->cat, f->ns->name, other, arguments, f->suggestion);
            }
            return false;
        }
    }
    return is_allowed;
}

/* Matches the rest of a call after its opening parenthesis. */
static bool match_call(struct form *f, bool may_have_alias) {
    const struct kl_slice name = kl_slice_str(f->name);
    bool is_built_in = !f->is_qualified && kl_expr_has_function(name) && kl_sql__added_function(name) == NULL;
    if (!f->request->may_call || f->ns->functions == NULL || is_built_in) {
        return false;
    }

    kl_auto_buf arguments = {0};
    size_t n = 0;
    for (; !take(f, ")"); n++) {
        char argument[NAME_BYTES];
        if (n == KL_ROUTINE_ARGUMENTS_MAX || (n > 0 && !take(f, ",")) || !take_name(f, argument) || !take(f, "=>") ||
            !take_parameter(f)) {
            return false;
        }
        kl_buf_lstr(&arguments, kl_slice_str(argument));
    }
    if (may_have_alias) {
        take(f, "r");
    }
    return take_end(f) && !arguments.failed && match_overloads(f, kl_buf_view(&arguments), n);
}

/* ---- statements ---- */

static bool match_select(struct form *f) {
    if (!take(f, "*")) {
        struct form call = *f;
        return take_object(&call) && take(&call, "(") ? match_call(&call, true) : match_lookup(f);
    }
    bool has_seq = take(f, ",");
    if ((has_seq && !take(f, "_seq")) || !take(f, "from") || !take_object(f)) {
        return false;
    }
    if (!has_seq && take(f, "(")) {
        return match_call(f, false);
    }
    return find_table(f) && take_watch(f) && match_table(f, KL_PRIVILEGE_SELECT);
}

/* Returns true if an allowed operation admits the form's request. */
static bool match_statement(struct form *f) {
    if (f->request->sql.len == 0) {
        return false;
    }
    kl_sql__scan_init(&f->lexer, f->request->sql);
    advance(f);
    if (take(f, "insert")) {
        return take(f, "into") && take_object(f) && find_table(f) && take_row(f) && match_table(f, KL_PRIVILEGE_INSERT);
    }
    if (take(f, "update")) {
        return take_object(f) && find_table(f) && take(f, "set") && take_assignments(f) && take_key(f) &&
               match_table(f, KL_PRIVILEGE_UPDATE);
    }
    if (take(f, "delete")) {
        return take(f, "from") && take_object(f) && find_table(f) && take_key(f) && match_table(f, KL_PRIVILEGE_DELETE);
    }
    return take(f, "select") && match_select(f);
}

bool kl_sql_match_operation(
    const struct kl_cat *cat, const struct kl_operation_request *request, struct kl_buf *suggestion) {
    return match_statement(&(struct form){.cat = cat, .request = request, .suggestion = suggestion});
}

void kl_sql_explain_unlisted(const struct kl_cat *cat, const struct kl_operation_request *request, struct kl_err *err) {
    struct form f = {.cat = cat, .request = request};
    if (!match_statement(&f) && f.update_only != NULL) {
        kl_err_set_column(err, f.table->ns, f.table->name, f.update_only);
        kl_err_hint(err,
            "Column \"%s\" is allowed only in an update. Set it after the insert, or add it to ALLOW INSERT.",
            f.update_only);
    }
}

/* ---- examples ---- */

struct kl_session kl_sql_any_user(void) {
    const struct kl_slice name = KL_S("00000000-0000-4000-8000-000000000000"); /* auth.uid() requires a UUID */
    return (struct kl_session){
        .user = name, .role = KL_ROLE_USER, .actor = name, .actor_role = KL_ROLE_USER, .ns = KL_S("default")};
}

bool kl_sql_column_is_required(const struct kl_column *c) {
    const bool lacks_default = c->def.kind == KL_DEFAULT_NONE && kl_column_default_sql(c).len == 0;
    return !kl_column_accepts_null(c) && (lacks_default || (c->def.kind == KL_DEFAULT_LITERAL && c->def.value.null));
}

/* The form of an example. If it is zeroed, the example needs all the privileges of its operation. */
struct example {
    const struct kl_session *user; /* if set, the example has only the columns and the result that this user may use */
    bool is_minimal;               /* an INSERT has only the required columns, and a SELECT does not name _seq */
    const uint16_t *key;           /* the columns that identify the row of an UPDATE or DELETE instead of _seq */
    size_t n_key;
};

static bool is_granted(const struct kl_table *t, unsigned privilege, struct example form, int col) {
    return form.user == NULL || kl_auth_has_privilege(form.user, t, (enum kl_privilege)privilege, col);
}

static bool writes_column(const struct kl_table *t, unsigned operation, struct example form, size_t col) {
    const bool is_named = kl_column_operations(t, col) & operation;
    const bool is_wanted = !form.is_minimal || kl_sql_column_is_required(&t->cols[col]);
    return is_named && is_wanted && is_granted(t, operation, form, (int)col);
}

/* Appends a statement of an allowed operation, and returns the number of its parameters. */
static size_t put_example(const struct kl_table *t, unsigned operation, struct example form, struct kl_buf *out) {
    static const char *const heads[] = {[KL_PRIVILEGE_SELECT] = "SELECT *, _seq FROM ",
        [KL_PRIVILEGE_INSERT] = "INSERT INTO ",
        [KL_PRIVILEGE_UPDATE] = "UPDATE ",
        [KL_PRIVILEGE_DELETE] = "DELETE FROM "};
    bool inserts = operation == KL_PRIVILEGE_INSERT;
    const char *separator = inserts ? " (" : " SET ";
    size_t n = 0;
    kl_buf_puts(out, operation == KL_PRIVILEGE_SELECT && form.is_minimal ? "SELECT * FROM " : heads[operation]);
    kl_name_print(t->ns, out);
    kl_buf_putc(out, '.');
    kl_name_print(t->name, out);
    for (size_t i = 0; i < t->n_cols; i++) {
        if (writes_column(t, operation, form, i)) {
            kl_buf_puts(out, n++ == 0 ? separator : ", ");
            kl_name_to_sql(kl_slice_str(t->cols[i].name), out);
            if (!inserts) {
                kl_buf_printf(out, " = $%zu", n);
            }
        }
    }

    if (inserts) {
        for (size_t i = 1; i <= n; i++) {
            kl_buf_printf(out, "%s$%zu", i == 1 ? ") VALUES (" : ", ", i);
        }
        kl_buf_puts(out, n > 0 ? ")" : " DEFAULT VALUES");
    } else if (operation != KL_PRIVILEGE_SELECT && form.n_key == 0) {
        kl_buf_printf(out, " WHERE _seq = $%zu", ++n);
    }
    for (size_t i = 0; i < form.n_key; i++) {
        kl_buf_puts(out, i == 0 ? " WHERE " : " AND ");
        kl_name_to_sql(kl_slice_str(t->cols[form.key[i]].name), out);
        kl_buf_printf(out, " = $%zu", ++n);
    }
    if (t->privileges.returning & operation && is_granted(t, KL_PRIVILEGE_SELECT, form, KL_WHOLE_TABLE)) {
        kl_buf_puts(out, " RETURNING *");
    }
    return n;
}

enum kl_rc kl_sql_each_example(
    const struct kl_table *t, unsigned operation, kl_sql_visit_example *visit, void *ctx, struct kl_err *err) {
    const struct kl_session user = kl_sql_any_user();
    kl_autofree struct example *forms = kl_xcalloc(2 + t->n_indexes, sizeof(*forms));
    size_t n = 1;
    if (operation == KL_PRIVILEGE_SELECT || operation == KL_PRIVILEGE_INSERT) {
        forms[n++].is_minimal = true;
    } else {
        forms[n++] = (struct example){.key = t->pk, .n_key = t->n_pk};
        for (size_t i = 0; i < t->n_indexes; i++) {
            if (is_unique_key(&t->indexes[i])) {
                forms[n++] = (struct example){.key = t->indexes[i].cols, .n_key = t->indexes[i].n_cols};
            }
        }
    }

    for (size_t i = 0; i < n; i++) {
        kl_auto_buf sql = {0};
        forms[i].user = &user;
        put_example(t, operation, forms[i], &sql);
        KL_TRY(sql.failed ? kl_fail_memory(err) : visit(ctx, kl_buf_view(&sql), err));
    }
    return KL_OK;
}

static bool allows_argument(const struct kl_function *f, const struct kl_function_header *h, size_t i) {
    return kl_arguments_have(f->allowed_arguments, kl_slice_str(h->names[i]));
}

/* Appends a call with the function's allowed arguments. Bit i of `chosen` selects the optional one number i, and the
 * bit of the last varied argument also selects all later ones. */
static void put_call(const char *ns, const struct kl_function *f, const struct kl_function_header *h, unsigned chosen,
    struct kl_buf *out) {
    kl_name_print(ns, out);
    kl_buf_putc(out, '.');
    kl_name_to_sql(kl_slice_str(f->name), out);
    kl_buf_putc(out, '(');
    for (size_t i = 0, n_params = 0, n_optional = 0; i < h->n_arguments; i++) {
        bool is_passed = allows_argument(f, h, i);
        if (is_passed && i + h->n_defaults >= h->n_arguments) {
            is_passed = chosen & (1U << KL_MIN(n_optional, VARIED_ARGUMENTS - 1));
            n_optional++;
        }
        if (is_passed) {
            kl_buf_puts(out, n_params > 0 ? ", " : "");
            kl_name_to_sql(kl_slice_str(h->names[i]), out);
            kl_buf_printf(out, " => $%zu", ++n_params);
        }
    }
    kl_buf_putc(out, ')');
}

enum kl_rc kl_sql_each_call_example(
    const char *ns, const struct kl_function *f, kl_sql_visit_example *visit, void *ctx, struct kl_err *err) {
    static const char *const heads[] = {"SELECT ", "SELECT * FROM "};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_function_header h;
    KL_TRY(kl_sql_function_header(f->definition, &arena, &h, err));

    size_t n_optional = 0;
    for (size_t i = h.n_arguments - h.n_defaults; i < h.n_arguments; i++) {
        n_optional += allows_argument(f, &h, i);
    }

    /* A new overload can conflict with a single combination of the optional arguments. */
    for (unsigned chosen = 1U << KL_MIN(n_optional, VARIED_ARGUMENTS); chosen-- > 0;) {
        for (size_t k = kl_function_returns_rows(&h); k < KL_LEN(heads); k++) {
            kl_auto_buf sql = {0};
            kl_buf_puts(&sql, heads[k]);
            put_call(ns, f, &h, chosen, &sql);
            KL_TRY(sql.failed ? kl_fail_memory(err) : visit(ctx, kl_buf_view(&sql), err));
        }
    }
    return KL_OK;
}

/* ---- entries that users cannot use ---- */

/* Returns true if a write that does not come from a watch can identify a row. */
static bool has_simple_key(const struct kl_table *t) {
    uint8_t uses[SEQ + 1] = {0};
    int col = t->n_pk == 1 ? t->pk[0] : kl_table_col(t, KL_S("id"));
    if (col < 0) {
        return false;
    }
    uses[col] = IN_WHERE;
    return identifies_row(t, uses, 1);
}

enum kl_rc kl_sql_check_operation(
    struct kl_cat *cat, const struct kl_table *t, unsigned operation, struct kl_err *err) {
    kl_auto_buf sql = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    size_t n = put_example(t, operation, (struct example){0}, &sql);
    struct kl_val *params = KL_ARENA_ARRAY(&arena, struct kl_val, n + 1);
    KL_TRY_ALLOC(!sql.failed && params != NULL, err);
    for (size_t i = 0; i < n; i++) {
        params[i] = kl_val_null(KL_T_NULL);
    }

    const struct kl_session session = kl_sql_any_user();
    const struct kl_sql_ctx ctx = {.cat = cat, .session = &session, .http_options = true};
    struct kl_bound bound;
    KL_TRY(kl_sql_bind(&ctx, kl_buf_view(&sql), params, n, &arena, &bound, err));
    kl_bound_release(&bound);

    for (size_t i = 0; i < t->n_cols; i++) { /* the SDK queries the type of a column before it uploads a file */
        if (t->cols[i].type.id == KL_T_FILE && kl_column_operations(t, i) & operation) {
            KL_TRY(kl_auth_need_select(&session, cat, t, err));
        }
    }
    if (operation & (KL_PRIVILEGE_UPDATE | KL_PRIVILEGE_DELETE) & ~(unsigned)t->privileges.returning &&
        !has_simple_key(t)) {
        return kl_fail(err, KL_E_EXEC,
            "table %s has no single-column key to identify a row, and the writes of a watch require RETURNING",
            t->qualified.ptr);
    }
    return KL_OK;
}

enum kl_rc kl_sql_check_allowed_call(
    const struct kl_cat *cat, const char *ns, const struct kl_function *f, struct kl_err *err) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    const struct kl_session session = kl_sql_any_user();
    struct kl_function_header h;
    KL_TRY(kl_auth_need_usage(&session, cat, kl_slice_str(ns), err));
    KL_TRY(kl_sql_function_header(f->definition, &arena, &h, err));
    if (strcmp(ns, "dba") == 0 || !kl_auth_may_execute(&session, kl_sql_function_roles(f, &h))) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "permission denied for function %s: the EXECUTE privilege is required", f->name);
    }
    const char *missing = missing_argument(&h, f->allowed_arguments);
    if (missing != NULL) {
        return kl_fail(
            err, KL_E_EXEC, "argument \"%s\" of function %s is not allowed, and has no default", missing, f->name);
    }
    return KL_OK;
}
