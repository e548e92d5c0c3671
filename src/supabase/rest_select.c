/* Prints a resolved query as SQL.
 *
 * The request's own table returns plain columns, which rest_result.c encodes, so that a simple request has the plan of
 * a handwritten query. Each embedded table is a correlated subquery that builds its JSON:
 *
 *     SELECT t0."id", to_json(ARRAY(SELECT json_build_object($1, t1."body") FROM "default"."messages" AS t1
 *         WHERE t1."room" = t0."id" LIMIT $2)) FROM "default"."rooms" AS t0 LIMIT $3 */
#include "base/json.h"
#include "supabase/rest_query.h"
#include "text/text.h"
#include "types/pg_type.h"

#include <stdio.h>

#define MEMBERS_PER_CALL 50 /* a function has at most 100 arguments */

/* ---- parameters and names ---- */

static void put(struct kl_rest__translator *t, const char *sql) { kl_buf_puts(&t->sql, sql); }

static void put_value(struct kl_rest__translator *t, struct kl_val v) {
    kl_buf_append(&t->params, &v, sizeof(v));
    put(t, "$");
    kl_buf_u64(&t->sql, t->params.len / sizeof(v));
}

void kl_rest__put_param(struct kl_rest__translator *t, struct kl_slice text) {
    struct kl_val v = kl_pg_untyped_text(KL_TYPE(TEXT), text);
    v.flags |= KL_VAL_IGNORE_ZONE;
    put_value(t, v);
}

/* Converts a JSON array to a literal of the type json[]. A cast would parse each string element as JSON again. */
static enum kl_rc quote_json_elements(struct kl_rest__translator *t, struct kl_json_walk *items, struct kl_slice *ret) {
    kl_auto_buf array = {0};
    kl_buf_putc(&array, '{');
    for (struct kl_slice key, item; kl_json_next(items, &key, &item);) {
        kl_rest__add_element(&array, kl_json_kind(item) == KL_JSON_NULL ? KL_SLICE_NONE : kl_slice_trim(item));
    }
    kl_buf_putc(&array, '}');
    *ret = kl_arena_dup(t->arena, kl_buf_view(&array));
    return array.failed || ret->ptr == NULL ? kl_fail_memory(t->err) : KL_OK;
}

enum kl_rc kl_rest__put_member(struct kl_rest__translator *t, struct kl_slice json, struct kl_type type) {
    enum kl_json_kind kind = kl_json_kind(json);
    struct kl_slice text = kind == KL_JSON_NONE || kind == KL_JSON_NULL ? KL_SLICE_NONE : kl_slice_trim(json);
    bool is_json = type.id == KL_T_JSON;
    struct kl_json_walk items;
    if (kind == KL_JSON_STRING && !is_json) {
        KL_TRY(kl_json_unquote(text, t->arena, &text, t->err));
    } else if (!is_json && kl_type_scalar(type).id == KL_T_JSON && kl_json_walk(&items, json, false)) {
        KL_TRY(quote_json_elements(t, &items, &text));
    }
    kl_rest__put_param(t, text);
    return KL_OK;
}

void kl_rest__put_name(struct kl_rest__translator *t, const char *ns, const char *name) {
    if (ns != NULL) {
        kl_name_to_sql(kl_slice_str(ns), &t->sql);
        put(t, ".");
    }
    kl_name_to_sql(kl_slice_str(name), &t->sql);
}

/* The alias of a table (t1), or of the junction table that leads to it (j1). */
struct alias {
    char letter;
    unsigned number;
};

static struct alias alias_of(const struct kl_rest__query *q) { return (struct alias){'t', q->number}; }

static void put_alias(struct kl_rest__translator *t, struct alias a) {
    kl_buf_putc(&t->sql, a.letter);
    kl_buf_u64(&t->sql, a.number);
}

static void put_table(struct kl_rest__translator *t, const struct kl_table *table, struct alias a) {
    kl_rest__put_name(t, table->ns, table->name);
    put(t, " AS ");
    put_alias(t, a);
}

static void put_column(struct kl_rest__translator *t, struct alias a, const struct kl_column *c) {
    put_alias(t, a);
    put(t, ".");
    kl_rest__put_name(t, NULL, c->name);
}

/* Appends a column with its JSON path, which also applies to the JSON form of an array. */
static enum kl_rc put_field(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__field *f) {
    const struct kl_column *c;
    KL_TRY(kl_rest__need_column(q, f->name, &c, t->err));
    if (f->path == NULL) {
        put_column(t, alias_of(q), c);
        return KL_OK;
    }

    put(t, c->type.id == KL_T_JSON ? "((" : "(to_jsonb(");
    put_column(t, alias_of(q), c);
    put(t, ")");
    for (const struct kl_rest__step *s = f->path; s != NULL; s = s->next) {
        put(t, s->returns_text ? " ->> " : " -> ");
        kl_rest__put_param(t, s->key);
        put(t, s->is_index ? "::int" : "::text");
    }
    put(t, ")");
    return KL_OK;
}

/* ---- the rows of a query ---- */

static void put_page(struct kl_rest__translator *t, int64_t offset, int64_t limit) {
    if (limit != KL_REST__NO_LIMIT) {
        put(t, " LIMIT ");
        put_value(t, kl_val_i64(limit));
    }
    if (offset > 0) {
        put(t, " OFFSET ");
        put_value(t, kl_val_i64(offset));
    }
}

static void put_key_equality(
    struct kl_rest__translator *t, const struct kl_reference *r, struct alias child, struct alias parent) {
    for (size_t i = 0; i < r->key->n_cols; i++) {
        put(t, i > 0 ? " AND " : "");
        put_column(t, child, &r->child->cols[r->cols[i]]);
        put(t, " = ");
        put_column(t, parent, &r->parent->cols[r->parent_cols[i]]);
    }
}

/* Appends the FROM and WHERE clauses that find the rows of an embedded table for one row of its parent. */
static enum kl_rc put_embedded_rows(struct kl_rest__translator *t, const struct kl_rest__query *q) {
    /* Each test of an embedded table repeats its subquery, so nested tests could grow exponentially. */
    if (++t->n_subqueries > KL_REST__TABLES_MAX) {
        return kl_rest_fail(t->err, KL_REST_SYNTAX, "the request needs more than %d subqueries", KL_REST__TABLES_MAX);
    }

    const struct kl_rest__relationship *r = &q->relationship;
    struct alias joined = alias_of(q);
    put(t, " FROM ");
    if (r->kind == KL_REST__THROUGH_JUNCTION) {
        joined.letter = 'j';
        put_table(t, r->first.child, joined);
        put(t, " JOIN ");
        put_table(t, q->table, alias_of(q));
        put(t, " ON ");
        put_key_equality(t, &r->second, joined, alias_of(q));
    } else {
        put_table(t, q->table, joined);
    }

    put(t, " WHERE ");
    if (r->kind == KL_REST__TO_PARENT) {
        put_key_equality(t, &r->first, alias_of(q->parent), joined);
    } else {
        put_key_equality(t, &r->first, joined, alias_of(q->parent));
    }
    return kl_rest__put_where(t, q);
}

/* Appends the condition that the page of an embedded table is not empty. */
static enum kl_rc put_exists(struct kl_rest__translator *t, const struct kl_rest__query *q) {
    if (kl_rest__is_aggregate(q)) {
        return kl_fail(t->err, KL_E_UNSUPPORTED, "filtering by an embedded count is not supported");
    }
    put(t, "EXISTS (SELECT 1");
    KL_TRY(put_embedded_rows(t, q));
    put_page(t, q->offset, q->limit == 0 ? 0 : KL_REST__NO_LIMIT);
    put(t, ")");
    return KL_OK;
}

/* Appends a text search. The language is a constant from the server's table, so that it can select an index. */
static enum kl_rc put_search(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__condition *c) {
    char language[64] = "";
    if (c->language.ptr != NULL) {
        int number;
        KL_TRY(kl_text_language(c->language, &number, t->err));
        snprintf(language, sizeof(language), "'%s', ", kl_text_language_name(number));
    }

    const struct kl_column *column;
    KL_TRY(kl_rest__need_column(q, c->field.name, &column, t->err));
    if (kl_pg_type_id(column->type) == KL_PG_TSVECTOR) {
        put(t, "(");
    } else {
        kl_buf_printf(&t->sql, "to_tsvector(%s", language);
    }
    KL_TRY(put_field(t, q, &c->field));
    kl_buf_printf(&t->sql, ") @@ %s(%s", c->sql, language);
    kl_rest__put_param(t, c->value);
    put(t, ")");
    return KL_OK;
}

/* Appends a filter without its negation. */
static enum kl_rc put_filter(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__condition *c) {
    if (c->kind == KL_REST__SEARCH) {
        return put_search(t, q, c);
    }
    if (c->kind == KL_REST__IS && strcmp(c->sql, "NULL") == 0 && c->field.path == NULL) {
        const struct kl_rest__item *item = kl_rest__find_embedded(q, c->field.name);
        if (item != NULL && kl_slice_eq(item->key, c->field.name)) {
            put(t, "NOT ");
            return put_exists(t, item->embedded);
        }
    }

    KL_TRY(put_field(t, q, &c->field));
    put(t, c->kind == KL_REST__IS ? " IS " : " ");
    put(t, c->sql);
    if (c->kind != KL_REST__IS) {
        put(t, c->kind == KL_REST__IN ? " (" : " ");
        kl_rest__put_param(t, c->value);
        put(t, c->kind == KL_REST__IN ? ")" : "");
    }
    return KL_OK;
}

static enum kl_rc put_condition(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__condition *c) {
    put(t, c->is_negated ? "NOT " : "");
    if (c->operands == NULL) {
        return put_filter(t, q, c); /* every operator binds more tightly than NOT */
    }
    for (const struct kl_rest__condition *operand = c->operands; operand != NULL; operand = operand->next) {
        put(t, operand == c->operands ? "(" : c->sql);
        KL_TRY(put_condition(t, q, operand));
    }
    put(t, ")");
    return KL_OK;
}

enum kl_rc kl_rest__put_where(struct kl_rest__translator *t, const struct kl_rest__query *q) {
    const char *keyword = q->parent != NULL ? " AND " : " WHERE "; /* an embedded table has its join condition */
    for (const struct kl_rest__condition *c = q->conditions; c != NULL; c = c->next) {
        put(t, keyword);
        KL_TRY(put_condition(t, q, c));
        keyword = " AND ";
    }
    for (const struct kl_rest__item *item = q->items; item != NULL; item = item->next) {
        if (item->embedded != NULL && item->embedded->is_inner) {
            put(t, keyword);
            KL_TRY(put_exists(t, item->embedded));
            keyword = " AND ";
        }
    }
    return KL_OK;
}

/* Appends a sort key that is a field of an embedded table. */
static enum kl_rc put_embedded_key(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__order *o) {
    const struct kl_rest__item *item = kl_rest__find_embedded(q, o->embedded);
    if (item == NULL) {
        return kl_rest__fail_not_embedded(o->embedded, t->err);
    }
    if (!item->embedded->relationship.is_to_one) {
        return kl_rest_fail(t->err, KL_REST_RELATED_ORDER, "cannot order by \"%.*s\", which can have several rows",
            KL_FMT(o->embedded));
    }
    put(t, "(SELECT ");
    KL_TRY(put_field(t, item->embedded, &o->field));
    KL_TRY(put_embedded_rows(t, item->embedded));
    put_page(t, item->embedded->offset, item->embedded->limit);
    put(t, ")");
    return KL_OK;
}

/* Appends ORDER BY. Applications that omit it rely on the order of PostgreSQL's heap, in which rows usually appear as
 * they were written. The engine's default, the primary key, would shuffle messages whose keys are random. */
static enum kl_rc put_order(struct kl_rest__translator *t, const struct kl_rest__query *q) {
    bool scans_table = q->parent != NULL ? !q->relationship.is_to_one : !t->request->is_call && !t->result->is_write;
    if (q->order == NULL && scans_table && q->table->type != KL_TABLE_VIEW && !kl_rest__is_aggregate(q)) {
        put(t, " ORDER BY ");
        put_alias(t, alias_of(q));
        put(t, "._seq");
    }
    for (const struct kl_rest__order *o = q->order; o != NULL; o = o->next) {
        put(t, o == q->order ? " ORDER BY " : ", ");
        KL_TRY(o->embedded.ptr != NULL ? put_embedded_key(t, q, o) : put_field(t, q, &o->field));
        put(t, o->direction);
        put(t, o->nulls);
    }
    return KL_OK;
}

enum kl_rc kl_rest__put_clauses(struct kl_rest__translator *t) {
    KL_TRY(kl_rest__put_where(t, &t->root));
    KL_TRY(put_order(t, &t->root));
    if (!t->result->is_unpaged) {
        put_page(t, t->result->offset, t->result->limit);
    }
    return KL_OK;
}

/* ---- select lists ---- */

static enum kl_rc put_output(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__item *item);

/* Returns the first item from `item` on that appears in the response, or NULL. */
static const struct kl_rest__item *next_output(const struct kl_rest__item *item) {
    while (item != NULL && item->embedded != NULL && next_output(item->embedded->items) == NULL) {
        item = item->next;
    }
    return item;
}

static size_t count_outputs(const struct kl_rest__query *q) {
    size_t n = 0;
    for (const struct kl_rest__item *item = next_output(q->items); item != NULL; item = next_output(item->next)) {
        n++;
    }
    return n;
}

/* Appends the JSON object for a row of an embedded table. A wide row joins the text of several objects. */
static enum kl_rc put_object(struct kl_rest__translator *t, const struct kl_rest__query *q) {
    bool is_wide = count_outputs(q) > MEMBERS_PER_CALL;
    put(t, is_wide ? "('{' || " : "");
    for (const struct kl_rest__item *item = next_output(q->items); item != NULL;) {
        put(t, is_wide ? "substr(left(json_build_object(" : "json_build_object(");
        for (size_t i = 0; item != NULL && i < MEMBERS_PER_CALL; i++, item = next_output(item->next)) {
            put(t, i > 0 ? ", " : "");
            put_value(t, kl_val_text(item->key));
            put(t, ", ");
            KL_TRY(put_output(t, q, item));
        }
        put(t, is_wide ? ")::text, -1), 2)" : ")");
        put(t, item != NULL ? " || ',' || " : "");
    }
    put(t, is_wide ? " || '}')::json" : "");
    return KL_OK;
}

/* Appends the expression for one member of the response. */
static enum kl_rc put_output(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__item *item) {
    const struct kl_rest__query *embedded = item->embedded;
    if (embedded != NULL) {
        bool is_to_one = embedded->relationship.is_to_one;
        put(t, is_to_one ? "(SELECT " : "to_json(ARRAY(SELECT ");
        KL_TRY(put_object(t, embedded));
        KL_TRY(put_embedded_rows(t, embedded));
        KL_TRY(put_order(t, embedded));
        put_page(t, embedded->offset, is_to_one ? embedded->limit : KL_MIN(embedded->limit, t->request->max_rows));
        put(t, is_to_one ? ")" : "))");
        return KL_OK;
    }

    if (item->kind == KL_REST__COUNT) {
        put(t, "count(*)");
    } else {
        KL_TRY(put_field(t, q, &item->field));
        bool is_vector =
            item->field.path == NULL && kl_type_is_vector(kl_rest__find_column(q, item->field.name)->type.id);
        put(t, is_vector ? "::text" : ""); /* the JSON form of pgvector's type is a string */
    }
    if (item->cast != NULL) {
        put(t, "::");
        put(t, item->cast);
    }
    return KL_OK;
}

enum kl_rc kl_rest__put_outputs(struct kl_rest__translator *t) {
    struct kl_slice *keys = KL_ARENA_ARRAY(t->arena, struct kl_slice, count_outputs(&t->root) + 1);
    size_t n = 0;
    KL_TRY_ALLOC(keys != NULL, t->err);
    for (const struct kl_rest__item *item = next_output(t->root.items); item != NULL; item = next_output(item->next)) {
        put(t, n > 0 ? ", " : "");
        KL_TRY(put_output(t, &t->root, item));
        keys[n++] = item->key;
    }
    put(t, n == 0 ? "1" : "");
    t->result->keys = keys;
    t->result->n_keys = n;
    return KL_OK;
}

/* ---- statements ---- */

enum kl_rc kl_rest__end_statement(struct kl_rest__translator *t) {
    struct kl_rest_translation *r = t->result;
    if (t->sql.failed || t->params.failed) {
        enum kl_rc rc = kl_rest_fail(t->err, KL_REST_BODY, "the request needs more than %zu values or %zu bytes of SQL",
            t->params.limit / sizeof(struct kl_val), t->sql.limit);
        kl_err_hint(t->err, "Send fewer rows in each request.");
        return rc;
    }

    size_t n_params = t->params.len / sizeof(struct kl_val);
    struct kl_val *params = KL_ARENA_ARRAY(t->arena, struct kl_val, n_params + 1);
    const struct kl_slice sql = kl_arena_dup(t->arena, kl_buf_view(&t->sql));
    KL_TRY_ALLOC(params != NULL && sql.ptr != NULL, t->err);
    if (n_params > 0) {
        memcpy(params, t->params.data, t->params.len);
    }

    KL_ASSERT(r->n_statements < KL_LEN(r->statements));
    r->statements[r->n_statements++] = (struct kl_rest_statement){sql, params, n_params};
    kl_buf_clear(&t->sql);
    kl_buf_clear(&t->params);
    t->n_subqueries = 0;
    return KL_OK;
}

enum kl_rc kl_rest__translate_read(struct kl_rest__translator *t) {
    struct kl_rest_translation *r = t->result;
    if (r->wants_count) {
        put(t, "SELECT count(*) FROM ");
        put_table(t, t->root.table, alias_of(&t->root));
        KL_TRY(kl_rest__put_where(t, &t->root));
        KL_TRY(kl_rest__end_statement(t));
        r->awaits_count = true;
    }

    put(t, "SELECT ");
    KL_TRY(kl_rest__put_outputs(t));
    put(t, " FROM ");
    put_table(t, t->root.table, alias_of(&t->root));
    KL_TRY(kl_rest__put_clauses(t));

    /* HEAD reports only the size of the page, which follows from the count. The query's names have been checked. */
    if (r->wants_count && r->method == KL_REST_HEAD && !kl_rest__is_aggregate(&t->root)) {
        r->is_unpaged = true;
        return KL_OK;
    }
    r->needs_transaction = r->wants_count; /* both statements read one snapshot */
    return kl_rest__end_statement(t);
}
