/* Parses the query string of PostgREST's protocol by recursive descent, without the catalog.
 *
 *     select     item,...      item       * | [alias:]field[::type] | [alias:]table[!hint][!inner](item,...)
 *     field      name{->key | ->>key}     operation  [not.]operator.value
 *     a filter   [table.]...field=operation, or [table.]...[not.]{and | or}=(condition,...)
 *     condition  field.operation | [not.]{and | or}(condition,...)
 *     order      {field | table(field)}[.asc | .desc][.nullsfirst | .nullslast],... */
#include "supabase/rest_query.h"

#include <ctype.h>

struct parser {
    struct kl_rest__translator *t;
    const char *what; /* for messages */
    struct kl_slice text, rest;
    bool is_change_filter; /* the text has names and values, so an equals sign ends a JSON key */
};

static const struct filter_operator {
    const char *name;
    enum kl_rest__operator_kind kind;
    const char *sql; /* NULL if the operator is not supported */
} operators[] = {{"eq", KL_REST__BINARY, "="}, {"neq", KL_REST__BINARY, "<>"}, {"gt", KL_REST__BINARY, ">"},
    {"gte", KL_REST__BINARY, ">="}, {"lt", KL_REST__BINARY, "<"}, {"lte", KL_REST__BINARY, "<="},
    {"cs", KL_REST__BINARY, "@>"}, {"cd", KL_REST__BINARY, "<@"}, {"ov", KL_REST__BINARY, "&&"},
    {"like", KL_REST__PATTERN, "LIKE"}, {"ilike", KL_REST__PATTERN, "ILIKE"}, {"in", KL_REST__IN, "= ANY"},
    {"is", KL_REST__IS, ""}, {"fts", KL_REST__SEARCH, "to_tsquery"}, {"plfts", KL_REST__SEARCH, "plainto_tsquery"},
    {"phfts", KL_REST__SEARCH, "phraseto_tsquery"}, {"wfts", KL_REST__SEARCH, "websearch_to_tsquery"},
    {.name = "match"}, {.name = "imatch"}, {.name = "isdistinct"}, {.name = "sl"}, {.name = "sr"}, {.name = "nxl"},
    {.name = "nxr"}, {.name = "adj"}};

static const char *const casts[] = {"bigint", "bool", "boolean", "date", "decimal", "float", "float4", "float8", "int",
    "int2", "int4", "int8", "integer", "interval", "json", "jsonb", "numeric", "real", "smallint", "text", "time",
    "timestamp", "timestamptz", "uuid", "varchar"};

/* ---- tokens ---- */

void *kl_rest__new_node(struct kl_rest__translator *t, size_t size) {
    if (++t->n_nodes > KL_REST__NODES_MAX) {
        kl_rest_fail(t->err, KL_REST_SYNTAX, "the request has more than %d fields and conditions", KL_REST__NODES_MAX);
        return NULL;
    }
    void *node = kl_arena_alloc(t->arena, size);
    if (node == NULL) {
        kl_fail_memory(t->err);
        return NULL;
    }
    return memset(node, 0, size);
}

static struct parser parser_for(struct kl_rest__translator *t, const char *what, struct kl_slice text) {
    text = text.len > 0 ? text : KL_S(""); /* an empty value is not NULL */
    return (struct parser){.t = t, .what = what, .text = text, .rest = text};
}

static enum kl_rc fail_expecting(const struct parser *p, const char *expected) {
    enum kl_rc rc = kl_rest_fail(p->t->err, KL_REST_SYNTAX, "failed to parse %s (%.*s)", p->what, KL_FMT(p->text));
    kl_err_set_detail(p->t->err, "Expected %s at byte %zu.", expected, p->text.len - p->rest.len + 1);
    return rc;
}

static enum kl_rc check_depth(const struct parser *p, unsigned depth) {
    if (depth > KL_REST__DEPTH_MAX) {
        return kl_rest_fail(p->t->err, KL_REST_SYNTAX, "%s has more than %d levels", p->what, KL_REST__DEPTH_MAX);
    }
    return KL_OK;
}

static bool is_at(const struct parser *p, const char *text) {
    return kl_slice_starts_with(p->rest, kl_slice_str(text));
}

static struct kl_slice take_bytes(struct parser *p, size_t n) {
    const struct kl_slice taken = kl_slice_head(p->rest, n);
    p->rest = kl_slice_from(p->rest, n);
    return taken;
}

static bool take(struct parser *p, const char *text) {
    bool found = is_at(p, text);
    take_bytes(p, found ? strlen(text) : 0);
    return found;
}

static struct kl_slice take_until(struct parser *p, const char *stops) {
    size_t n = 0;
    while (n < p->rest.len && strchr(stops, p->rest.ptr[n]) == NULL) {
        n++;
    }
    return take_bytes(p, n);
}

static void skip_spaces(struct parser *p) {
    while (p->rest.len > 0 && isspace((unsigned char)p->rest.ptr[0])) {
        take_bytes(p, 1);
    }
}

/* Consumes punctuation that may have white space on both sides. */
static bool take_spaced(struct parser *p, const char *text) {
    skip_spaces(p);
    bool found = take(p, text);
    skip_spaces(p);
    return found;
}

static enum kl_rc expect_close(struct parser *p) {
    return take_spaced(p, ")") ? KL_OK : fail_expecting(p, "a comma or a closing parenthesis");
}

static enum kl_rc expect_end(const struct parser *p) { return p->rest.len == 0 ? KL_OK : fail_expecting(p, "the end"); }

/* Returns the length of the string in double quotes with which `s` starts, or 0. A backslash escapes the next byte. */
static size_t quoted_length(struct kl_slice s) {
    for (size_t i = 1; i < s.len && s.ptr[0] == '"'; i++) {
        if (s.ptr[i] == '"') {
            return i + 1;
        }
        i += s.ptr[i] == '\\';
    }
    return 0;
}

static enum kl_rc parse_quoted(struct parser *p, struct kl_slice *ret) {
    const struct kl_slice quoted = take_bytes(p, quoted_length(p->rest));
    char *text = kl_arena_alloc(p->t->arena, quoted.len);
    size_t n = 0;
    KL_TRY_ALLOC(text != NULL, p->t->err);
    for (size_t i = 1; i + 1 < quoted.len; i++) {
        i += quoted.ptr[i] == '\\';
        text[n++] = quoted.ptr[i];
    }
    *ret = kl_slice(text, n);
    return KL_OK;
}

/* Parses a name or a JSON key, which may contain more characters without quotes. */
static enum kl_rc parse_name(struct parser *p, bool is_json_key, struct kl_slice *ret) {
    if (quoted_length(p->rest) > 0) {
        return parse_quoted(p, ret);
    }

    const char *key_ends = p->is_change_filter ? "(:.,>)=" : "(:.,>)";
    size_t n = 0;
    for (; n < p->rest.len && !kl_slice_starts_with(kl_slice_from(p->rest, n), KL_S("->")); n++) {
        unsigned char c = (unsigned char)p->rest.ptr[n];
        bool is_allowed = is_json_key ? strchr(key_ends, c) == NULL : isalnum(c) || c >= 0x80 || strchr("_ $-", c);
        if (!is_allowed) {
            break;
        }
    }
    *ret = kl_slice_trim(take_bytes(p, n));
    return ret->len > 0 ? KL_OK : fail_expecting(p, "a name");
}

static enum kl_rc parse_field(struct parser *p, struct kl_rest__field *ret) {
    KL_TRY(parse_name(p, false, &ret->name));
    for (struct kl_rest__step **end = &ret->path; take(p, "->"); end = &(*end)->next) {
        struct kl_rest__step *step = *end = kl_rest__new_node(p->t, sizeof(*step));
        if (step == NULL) {
            return p->t->err->rc;
        }
        step->returns_text = take(p, ">");
        bool may_be_index = !is_at(p, "\"") && !is_at(p, "+");
        KL_TRY(parse_name(p, true, &step->key));
        step->is_index = may_be_index && kl_parse_i64(step->key, &(int64_t){0});
    }
    return KL_OK;
}

/* ---- filters ---- */

/* Parses a value that ends at a comma or a closing parenthesis, unless all of it is in quotes. */
static enum kl_rc parse_element(struct parser *p, struct kl_slice *ret) {
    size_t n = quoted_length(p->rest);
    if (n > 0 && (n == p->rest.len || p->rest.ptr[n] == ',' || p->rest.ptr[n] == ')')) {
        return parse_quoted(p, ret);
    }
    *ret = take_until(p, ",)");
    return KL_OK;
}

void kl_rest__add_element(struct kl_buf *array, struct kl_slice element) {
    kl_buf_puts(array, array->len > 1 ? "," : "");
    if (element.ptr == NULL) {
        kl_buf_puts(array, "NULL");
        return;
    }

    kl_buf_putc(array, '"');
    for (size_t i = 0; i < element.len; i++) {
        if (element.ptr[i] == '"' || element.ptr[i] == '\\') {
            kl_buf_putc(array, '\\');
        }
        kl_buf_putc(array, element.ptr[i]);
    }
    kl_buf_putc(array, '"');
}

/* Converts the list of `in` to an array literal, so that its length does not affect the statement. */
static enum kl_rc parse_list(struct parser *p, struct kl_slice *ret) {
    kl_auto_buf array = {0};
    if (!take_spaced(p, "(")) {
        return fail_expecting(p, "a list in parentheses");
    }

    kl_buf_putc(&array, '{');
    for (bool has_more = !is_at(p, ")"); has_more; has_more = take(p, ",")) {
        struct kl_slice element = KL_SLICE_NONE;
        KL_TRY(parse_element(p, &element));
        kl_rest__add_element(&array, element);
    }
    kl_buf_putc(&array, '}');

    *ret = kl_arena_dup(p->t->arena, kl_buf_view(&array));
    return array.failed || ret->ptr == NULL ? kl_fail_memory(p->t->err) : expect_close(p);
}

/* Parses the operand of a filter. Outside a group, that is the rest of the parameter, including any quotes. */
static enum kl_rc parse_value(struct parser *p, bool in_group, struct kl_slice *ret) {
    if (!in_group) {
        *ret = take_bytes(p, p->rest.len);
        return KL_OK;
    }

    struct parser array = *p;
    if (take(&array, "{")) {
        take_until(&array, "{}");
        if (take(&array, "}")) {
            *ret = take_bytes(p, p->rest.len - array.rest.len);
            return KL_OK;
        }
    }
    return parse_element(p, ret);
}

static const struct filter_operator *take_operator(struct parser *p) {
    const struct kl_slice name = take_until(p, ".(");
    for (size_t i = 0; p->rest.len > 0 && i < KL_LEN(operators); i++) {
        if (kl_slice_eq_str(name, operators[i].name)) {
            return &operators[i];
        }
    }
    return NULL;
}

static enum kl_rc choose_test(const struct parser *p, struct kl_rest__condition *c) {
    static const char *const tests[] = {"NULL", "TRUE", "FALSE", "UNKNOWN"};
    if (kl_slice_ieq_str(c->value, "not_null")) {
        c->value = KL_S("null");
        c->is_negated = !c->is_negated;
    }
    for (size_t i = 0; i < KL_LEN(tests); i++) {
        if (kl_slice_ieq_str(c->value, tests[i])) {
            c->sql = tests[i];
            return KL_OK;
        }
    }
    return fail_expecting(p, "null, not_null, true, false or unknown");
}

/* Parses the part of a filter that follows its field. */
static enum kl_rc parse_operation(struct parser *p, bool in_group, struct kl_rest__condition *c) {
    c->is_negated = take(p, "not.");
    const struct filter_operator *op = take_operator(p);
    if (op == NULL) {
        return fail_expecting(p, "an operator such as eq");
    }
    if (op->sql == NULL) {
        return kl_fail(p->t->err, KL_E_UNSUPPORTED, "the operator %s is not supported", op->name);
    }
    if (is_at(p, "(any)") || is_at(p, "(all)")) {
        return kl_fail(p->t->err, KL_E_UNSUPPORTED, "the modifiers any and all are not supported");
    }
    c->kind = op->kind;
    c->sql = op->sql;

    if (c->kind == KL_REST__SEARCH && take(p, "(")) {
        KL_TRY(parse_name(p, false, &c->language));
        KL_TRY(expect_close(p));
    }
    if (!take(p, ".")) {
        return fail_expecting(p, "a period");
    }
    KL_TRY(c->kind == KL_REST__IN ? parse_list(p, &c->value) : parse_value(p, in_group, &c->value));

    if (c->kind == KL_REST__PATTERN) { /* a URL can write % as * */
        c->value = kl_arena_dup(p->t->arena, c->value);
        KL_TRY_ALLOC(c->value.ptr != NULL, p->t->err);
        for (char *star = strchr(c->value.ptr, '*'); star != NULL; star = strchr(star, '*')) {
            *star = '%';
        }
    }
    return c->kind == KL_REST__IS ? choose_test(p, c) : KL_OK;
}

/* Consumes the keywords of a group if a parenthesis or the end follows them. Otherwise they start a name. */
static bool take_connective(struct parser *p, struct kl_rest__condition *group) {
    struct parser after = *p;
    bool is_negated = take(&after, "not."), is_or = take(&after, "or");
    if (!is_or && !take(&after, "and")) {
        return false;
    }
    skip_spaces(&after);
    if (after.rest.len > 0 && !is_at(&after, "(")) {
        return false;
    }
    *group = (struct kl_rest__condition){.is_negated = is_negated, .sql = is_or ? " OR " : " AND "};
    *p = after;
    return true;
}

/* Parses the conditions of a group, with their parentheses. */
static enum kl_rc parse_operands(struct parser *p, unsigned depth, struct kl_rest__condition *group) {
    KL_TRY(check_depth(p, depth));
    if (!take_spaced(p, "(")) {
        return fail_expecting(p, "conditions in parentheses");
    }

    struct kl_rest__condition **end = &group->operands;
    do {
        struct kl_rest__condition *c = *end = kl_rest__new_node(p->t, sizeof(*c));
        if (c == NULL) {
            return p->t->err->rc;
        }
        if (take_connective(p, c)) {
            KL_TRY(parse_operands(p, depth + 1, c));
        } else {
            KL_TRY(parse_field(p, &c->field));
            KL_TRY(take(p, ".") ? parse_operation(p, true, c) : fail_expecting(p, "a period"));
        }
        end = &c->next;
    } while (take_spaced(p, ","));
    return expect_close(p);
}

enum kl_rc kl_rest__parse_change_filter(struct kl_rest__translator *t, struct kl_slice text) {
    struct parser p = parser_for(t, "filter", text);
    p.is_change_filter = true;
    struct kl_rest__condition **end = &t->root.conditions;
    for (bool has_more = text.len > 0; has_more; has_more = take(&p, ",")) {
        struct kl_rest__condition *c = *end = kl_rest__new_node(t, sizeof(*c));
        if (c == NULL) {
            return t->err->rc;
        }
        KL_TRY(parse_field(&p, &c->field));
        KL_TRY(take(&p, "=") ? parse_operation(&p, true, c) : fail_expecting(&p, "an equals sign"));
        end = &c->next;
    }
    return expect_end(&p);
}

/* Adds a filter or a group to the query. `name` is at the part of the parameter's name that follows the tables. */
static enum kl_rc parse_filter(struct parser *name, struct kl_slice value, struct kl_rest__query *q) {
    struct parser p = parser_for(name->t, "filter", value);
    struct kl_rest__condition *c = kl_rest__new_node(p.t, sizeof(*c)), **end = &q->conditions;
    if (c == NULL) {
        return p.t->err->rc;
    }
    if (take_connective(name, c)) {
        KL_TRY(parse_operands(&p, 1, c));
    } else {
        KL_TRY(parse_field(name, &c->field));
        KL_TRY(parse_operation(&p, false, c));
    }

    while (*end != NULL) {
        end = &(*end)->next;
    }
    *end = c;
    KL_TRY(expect_end(name));
    return expect_end(&p);
}

/* ---- select and order ---- */

static enum kl_rc parse_items(struct parser *p, unsigned depth, struct kl_rest__query *q);

/* Parses the part of an embedded table that follows its name. */
static enum kl_rc parse_embedded(struct parser *p, unsigned depth, struct kl_rest__item *item) {
    KL_TRY(check_depth(p, depth));
    if (++p->t->n_tables > KL_REST__TABLES_MAX) {
        return kl_rest_fail(p->t->err, KL_REST_SYNTAX, "select embeds more than %d tables", KL_REST__TABLES_MAX);
    }
    struct kl_rest__query *q = item->embedded = kl_rest__new_node(p->t, sizeof(*q));
    if (q == NULL) {
        return p->t->err->rc;
    }
    item->kind = KL_REST__EMBEDDED;
    q->number = (unsigned)p->t->n_tables;
    q->limit = KL_REST__NO_LIMIT;

    for (bool has_join = false; take(p, "!");) {
        struct kl_slice word = KL_SLICE_NONE;
        KL_TRY(parse_name(p, false, &word));
        if (!has_join && (kl_slice_eq_str(word, "inner") || kl_slice_eq_str(word, "left"))) {
            q->is_inner = kl_slice_eq_str(word, "inner");
            has_join = true;
        } else if (q->hint.ptr == NULL) {
            q->hint = word;
        } else {
            return fail_expecting(p, "only one hint");
        }
    }

    if (!take_spaced(p, "(")) {
        return fail_expecting(p, "columns in parentheses");
    }
    if (!is_at(p, ")")) {
        KL_TRY(parse_items(p, depth, q));
    }
    return expect_close(p);
}

static enum kl_rc parse_cast(struct parser *p, struct kl_rest__item *item) {
    struct kl_slice type = KL_SLICE_NONE;
    KL_TRY(parse_name(p, false, &type));
    for (size_t i = 0; i < KL_LEN(casts); i++) {
        if (kl_slice_ieq_str(type, casts[i])) {
            item->cast = casts[i];
            return KL_OK;
        }
    }
    return kl_fail(p->t->err, KL_E_UNSUPPORTED, "a cast to \"%.*s\" is not supported", KL_FMT(type));
}

/* Parses one element of `select`. */
static enum kl_rc parse_item(struct parser *p, unsigned depth, struct kl_rest__item *item) {
    if (take_spaced(p, "*")) {
        item->kind = KL_REST__STAR;
        return KL_OK;
    }
    if (is_at(p, "...")) {
        return kl_fail(p->t->err, KL_E_UNSUPPORTED, "spreading an embedded table is not supported");
    }

    /* Without an alias, the member has the name of the column or of the last JSON key. */
    item->kind = KL_REST__FIELD;
    KL_TRY(parse_field(p, &item->field));
    item->key = item->field.name;
    for (const struct kl_rest__step *s = item->field.path; s != NULL; s = s->next) {
        item->key = s->is_index ? item->key : s->key;
    }
    if (item->field.path == NULL && !is_at(p, "::") && take_spaced(p, ":")) {
        KL_TRY(parse_field(p, &item->field));
    }

    if (item->field.path == NULL && kl_slice_eq_str(item->field.name, "count") && take(p, "()")) {
        item->kind = KL_REST__COUNT;
    } else if (item->field.path == NULL && (is_at(p, "!") || is_at(p, "("))) {
        return parse_embedded(p, depth + 1, item);
    }
    if (take(p, "::")) {
        KL_TRY(parse_cast(p, item));
    }
    struct parser aggregate = *p;
    if (take(&aggregate, ".") && take_until(&aggregate, ",(").len > 0 && is_at(&aggregate, "()")) {
        return kl_fail(p->t->err, KL_E_UNSUPPORTED, "aggregates of columns are not supported");
    }
    return KL_OK;
}

static enum kl_rc parse_items(struct parser *p, unsigned depth, struct kl_rest__query *q) {
    struct kl_rest__item **end = &q->items;
    do {
        *end = kl_rest__new_node(p->t, sizeof(**end));
        KL_TRY(*end != NULL ? parse_item(p, depth, *end) : p->t->err->rc);
        end = &(*end)->next;
    } while (take_spaced(p, ","));
    return KL_OK;
}

/* Parses the list of sort keys. */
static enum kl_rc parse_order(struct parser *p, struct kl_rest__order **end) {
    do {
        struct kl_rest__order *o = *end = kl_rest__new_node(p->t, sizeof(*o));
        if (o == NULL) {
            return p->t->err->rc;
        }
        KL_TRY(parse_field(p, &o->field));
        if (o->field.path == NULL && take(p, "(")) {
            o->embedded = o->field.name;
            KL_TRY(parse_field(p, &o->field));
            KL_TRY(expect_close(p));
        }

        o->direction = !take(p, ".asc") && take(p, ".desc") ? " DESC" : "";
        if (take(p, ".nullsfirst")) {
            o->nulls = " NULLS FIRST";
        } else {
            o->nulls = take(p, ".nullslast") ? " NULLS LAST" : "";
        }
        end = &o->next;
    } while (take_spaced(p, ","));
    return expect_end(p);
}

/* ---- parameters ---- */

static enum kl_rc parse_names(struct parser *p, struct kl_rest__name **end) {
    do {
        *end = kl_rest__new_node(p->t, sizeof(**end));
        KL_TRY(*end != NULL ? parse_name(p, false, &(*end)->name) : p->t->err->rc);
        end = &(*end)->next;
    } while (take_spaced(p, ","));
    return expect_end(p);
}

/* Parses a limit or an offset. As in PostgREST, a word such as `undefined` or `NaN` means `absent`, except in PATCH and
 * DELETE, which would then change all rows. Other text is rejected, because it may be meant as a filter. */
static enum kl_rc parse_row_count(const struct parser *p, int64_t absent, int64_t *ret) {
    bool is_ignored = p->t->request->method != KL_REST_PATCH && p->t->request->method != KL_REST_DELETE;
    for (size_t i = 0; i < p->text.len; i++) {
        is_ignored &= isalpha((unsigned char)p->text.ptr[i]) != 0;
    }
    *ret = absent;
    if (!is_ignored && !kl_parse_i64(p->text, ret)) {
        return fail_expecting(p, "an integer");
    }
    return *ret >= 0 ? KL_OK : kl_rest_fail(p->t->err, KL_REST_RANGE, "%s must not be negative", p->what);
}

struct kl_rest__item *kl_rest__find_embedded(const struct kl_rest__query *q, struct kl_slice name) {
    struct kl_rest__item *by_table = NULL;
    for (struct kl_rest__item *item = q->items; item != NULL; item = item->next) {
        if (item->embedded != NULL && kl_slice_eq(item->key, name)) {
            return item;
        }
        if (item->embedded != NULL && by_table == NULL && kl_slice_eq(item->field.name, name)) {
            by_table = item;
        }
    }
    return by_table;
}

enum kl_rc kl_rest__fail_not_embedded(struct kl_slice name, struct kl_err *err) {
    enum kl_rc rc = kl_rest_fail(err, KL_REST_NOT_EMBEDDED, "\"%.*s\" is not an embedded table", KL_FMT(name));
    kl_err_hint(err, "Add the table to select.");
    return rc;
}

/* Consumes the embedded tables with which the name of a parameter starts, and advances *q to the last one. */
static enum kl_rc parse_tables(struct parser *p, struct kl_rest__query **q) {
    while (!kl_slice_eq_str(p->rest, "not.or") && !kl_slice_eq_str(p->rest, "not.and")) {
        struct parser after = *p;
        struct kl_slice table = KL_SLICE_NONE;
        KL_TRY(parse_name(&after, false, &table));
        if (!take(&after, ".")) {
            break;
        }
        const struct kl_rest__item *item = kl_rest__find_embedded(*q, table);
        if (item == NULL) {
            return kl_rest__fail_not_embedded(table, p->t->err);
        }
        *q = item->embedded;
        *p = after;
    }
    return KL_OK;
}

/* Returns true if a parameter of a call is an argument rather than a filter of its result. */
static bool is_argument(struct parser name, struct kl_slice value) {
    struct parser p = parser_for(name.t, "filter", value);
    take(&p, "not.");
    return name.t->arguments != NULL && !take_connective(&name, &(struct kl_rest__condition){0}) &&
           take_operator(&p) == NULL;
}

/* Parses one parameter. `select` must have been parsed, because the others refer to its tables. */
static enum kl_rc parse_param(struct kl_rest__translator *t, const struct kl_rest_param *param) {
    enum { ORDER, LIMIT, OFFSET, SELECT, COLUMNS, ON_CONFLICT, KEYWORDS };
    static const char *const keywords[KEYWORDS] = {"order", "limit", "offset", "select", "columns", "on_conflict"};
    struct parser name = parser_for(t, "the name of a parameter", param->name);
    struct kl_rest__query *q = &t->root;
    KL_TRY(parse_tables(&name, &q));

    unsigned keyword = 0, n_keywords = q == &t->root ? KEYWORDS : SELECT;
    while (keyword < n_keywords && !kl_slice_eq_str(name.rest, keywords[keyword])) {
        keyword++;
    }
    if (keyword == n_keywords && q == &t->root && is_argument(name, param->value)) {
        t->arguments[t->n_arguments++] = *param;
        return KL_OK;
    }
    if (keyword == n_keywords) {
        return parse_filter(&name, param->value, q);
    }

    /* As in PostgREST, the last page applies. The Python client adds one with each call of range(). */
    if (q->seen & 1u << keyword && keyword != LIMIT && keyword != OFFSET) {
        return kl_rest_fail(t->err, KL_REST_SYNTAX, "the parameter %.*s is repeated", KL_FMT(param->name));
    }
    q->seen |= 1u << keyword;
    struct parser p = parser_for(t, keywords[keyword], param->value);
    switch (keyword) {
    case ORDER:
        return parse_order(&p, &q->order);
    case LIMIT:
        return parse_row_count(&p, KL_REST__NO_LIMIT, &q->limit);
    case OFFSET:
        return parse_row_count(&p, 0, &q->offset);
    case SELECT:
        return KL_OK;
    default:
        return p.text.len > 0 ? parse_names(&p, keyword == COLUMNS ? &t->columns : &t->on_conflict) : KL_OK;
    }
}

enum kl_rc kl_rest__parse(struct kl_rest__translator *t) {
    const struct kl_rest_request *r = t->request;
    t->root.limit = KL_REST__NO_LIMIT;
    if (r->is_call && r->method != KL_REST_POST) {
        t->arguments = KL_ARENA_ARRAY(t->arena, struct kl_rest_param, r->n_params + 1);
        KL_TRY_ALLOC(t->arguments != NULL, t->err);
    }

    struct parser select = parser_for(t, "select", KL_S("*"));
    for (size_t i = 0; i < r->n_params; i++) {
        if (kl_slice_eq_str(r->params[i].name, "select") && r->params[i].value.len > 0) {
            select = parser_for(t, "select", r->params[i].value);
        }
    }
    KL_TRY(parse_items(&select, 0, &t->root));
    KL_TRY(expect_end(&select));

    for (size_t i = 0; i < r->n_params; i++) {
        KL_TRY(parse_param(t, &r->params[i]));
    }
    return KL_OK;
}
