/* Translates POST, PATCH and DELETE of a table to one statement.
 *
 * Each value of the body is a parameter, so that a single row has a cached plan and runs on the writer thread. The
 * representation is the statement's RETURNING list, or a query of it in WITH if it must be filtered or sorted. Without
 * a representation there is no RETURNING, which would require a SELECT policy. */
#include "base/json.h"
#include "supabase/rest_query.h"

#define MEMBERS_MAX 250000 /* in all rows of a body, including those that `columns` omits */

/* The columns that the statement assigns, and one row of the body. */
struct row {
    const struct kl_column **cols;
    struct kl_slice *values; /* JSON; `ptr` is NULL for an absent member */
    size_t n_cols;
    size_t n_members; /* in all rows so far */
};

/* ---- the body ---- */

static enum kl_rc add_column(struct kl_rest__translator *t, struct kl_slice name, struct row *row) {
    const struct kl_column *c = kl_rest__find_column(&t->root, name);
    if (c == NULL) {
        return kl_rest_fail(
            t->err, KL_REST_NO_COLUMN, "column \"%.*s\" of table \"%s\" does not exist", KL_FMT(name), t->root.name);
    }
    row->cols[c - t->root.cols] = c;
    return KL_OK;
}

/* Decodes the name of a member, and counts it. */
static enum kl_rc read_key(struct kl_rest__translator *t, struct row *row, struct kl_slice *key) {
    if (++row->n_members > MEMBERS_MAX) {
        return kl_rest_fail(t->err, KL_REST_BODY, "the body has more than %d members", MEMBERS_MAX);
    }
    return kl_json_unquote(*key, t->arena, key, t->err);
}

/* Finds the columns in the parameter `columns`, or else in the first row. They have the order of the table, so that the
 * order of an object's keys does not affect the statement. */
static enum kl_rc choose_columns(struct kl_rest__translator *t, struct kl_slice first, struct row *row) {
    row->cols = KL_ARENA_ARRAY(t->arena, const struct kl_column *, t->root.n_cols + 1);
    row->values = KL_ARENA_ARRAY(t->arena, struct kl_slice, t->root.n_cols + 1);
    KL_TRY_ALLOC(row->cols != NULL && row->values != NULL, t->err);

    for (const struct kl_rest__name *n = t->columns; n != NULL; n = n->next) {
        KL_TRY(add_column(t, n->name, row));
    }
    struct kl_json_walk members;
    if (t->columns == NULL && kl_json_walk(&members, first, true)) {
        for (struct kl_slice key, value; kl_json_next(&members, &key, &value);) {
            KL_TRY(read_key(t, row, &key));
            KL_TRY(add_column(t, key, row));
        }
    }

    for (size_t i = 0; i < t->root.n_cols; i++) {
        if (row->cols[i] != NULL) {
            row->cols[row->n_cols++] = row->cols[i];
        }
    }
    return KL_OK;
}

/* Sets row->values. Without the parameter `columns`, the object must have exactly the keys of the first. */
static enum kl_rc read_row(struct kl_rest__translator *t, struct kl_slice object, struct row *row) {
    struct kl_json_walk members;
    if (!kl_json_walk(&members, object, true)) {
        return kl_rest_fail(t->err, KL_REST_BODY, "the body must be a JSON object or an array of objects");
    }

    size_t n_found = 0;
    bool has_others = false;
    memset(row->values, 0, row->n_cols * sizeof(*row->values));
    for (struct kl_slice key, value; kl_json_next(&members, &key, &value);) {
        KL_TRY(read_key(t, row, &key));
        size_t i = 0;
        while (i < row->n_cols && !kl_slice_eq_str(key, row->cols[i]->name)) {
            i++;
        }
        if (i == row->n_cols) {
            has_others = true;
        } else {
            n_found += row->values[i].ptr == NULL;
            row->values[i] = value;
        }
    }
    if (t->columns == NULL && (has_others || n_found < row->n_cols)) {
        return kl_rest_fail(t->err, KL_REST_BODY, "all objects must have the same keys");
    }
    return KL_OK;
}

static enum kl_rc put_cell(struct kl_rest__translator *t, const struct row *row, size_t i) {
    if (row->values[i].ptr == NULL && t->fills_defaults) {
        kl_buf_puts(&t->sql, "DEFAULT");
        return KL_OK;
    }
    return kl_rest__put_member(t, row->values[i], row->cols[i]->type);
}

/* ---- statements ---- */

static void put_target(struct kl_rest__translator *t, const char *command) {
    kl_buf_puts(&t->sql, command);
    kl_rest__put_name(t, t->root.table->ns, t->root.table->name);
    kl_buf_puts(&t->sql, " AS t0");
}

static void put_list_item(struct kl_rest__translator *t, size_t i, const struct kl_column *c) {
    kl_buf_puts(&t->sql, i > 0 ? ", " : "");
    kl_rest__put_name(t, NULL, c->name);
}

static bool has_conflict_target(const struct kl_rest__translator *t) {
    return t->on_conflict != NULL || t->root.table->n_pk > 0;
}

/* Appends the ON CONFLICT clause of an upsert, whose default target is the primary key. */
static enum kl_rc put_on_conflict(struct kl_rest__translator *t, const struct row *row) {
    const struct kl_table *table = t->root.table;
    if (t->resolution == KL_REST__NO_RESOLUTION || !has_conflict_target(t)) {
        return KL_OK;
    }

    kl_buf_puts(&t->sql, " ON CONFLICT (");
    size_t n = 0;
    for (const struct kl_rest__name *name = t->on_conflict; name != NULL; name = name->next) {
        const struct kl_column *c;
        KL_TRY(kl_rest__need_column(&t->root, name->name, &c, t->err));
        put_list_item(t, n++, c);
    }
    for (size_t i = 0; t->on_conflict == NULL && i < table->n_pk; i++) {
        put_list_item(t, i, &table->cols[table->pk[i]]);
    }

    if (t->resolution == KL_REST__IGNORE || row->n_cols == 0) {
        kl_buf_puts(&t->sql, ") DO NOTHING");
        return KL_OK;
    }
    kl_buf_puts(&t->sql, ") DO UPDATE SET ");
    for (size_t i = 0; i < row->n_cols; i++) {
        put_list_item(t, i, row->cols[i]);
        kl_buf_puts(&t->sql, " = ");
        kl_rest__put_name(t, "excluded", row->cols[i]->name);
    }
    return KL_OK;
}

static enum kl_rc put_values(struct kl_rest__translator *t, struct kl_slice object, struct row *row) {
    KL_TRY(read_row(t, object, row));
    kl_buf_puts(&t->sql, row->n_cols > 0 ? "(" : "(DEFAULT");
    for (size_t i = 0; i < row->n_cols; i++) {
        kl_buf_puts(&t->sql, i > 0 ? ", " : "");
        KL_TRY(put_cell(t, row, i));
    }
    kl_buf_putc(&t->sql, ')');
    return KL_OK;
}

/* Appends an INSERT of the body, which has at least one row. */
static enum kl_rc put_insert(struct kl_rest__translator *t, int64_t n_rows, struct row *row) {
    put_target(t, "INSERT INTO ");
    if (n_rows == 1 && row->n_cols == 0) { /* VALUES (DEFAULT) would need the privilege on the first column */
        kl_buf_puts(&t->sql, " DEFAULT VALUES");
        return put_on_conflict(t, row);
    }

    for (size_t i = 0; i < row->n_cols; i++) {
        kl_buf_puts(&t->sql, i == 0 ? " (" : "");
        put_list_item(t, i, row->cols[i]);
    }
    kl_buf_puts(&t->sql, row->n_cols > 0 ? ") VALUES " : " VALUES ");

    struct kl_json_walk rows;
    if (kl_json_walk(&rows, t->request->body, false)) {
        struct kl_slice key, object;
        for (size_t i = 0; !t->sql.failed && kl_json_next(&rows, &key, &object); i++) {
            kl_buf_puts(&t->sql, i > 0 ? ", " : "");
            KL_TRY(put_values(t, object, row));
        }
    } else {
        KL_TRY(put_values(t, t->request->body, row));
    }
    return put_on_conflict(t, row);
}

/* Appends an UPDATE or a DELETE, and removes its conditions from t->root. */
static enum kl_rc put_change(struct kl_rest__translator *t, const struct row *row) {
    put_target(t, t->request->method == KL_REST_PATCH ? "UPDATE " : "DELETE FROM ");
    for (size_t i = 0; i < row->n_cols; i++) {
        kl_buf_puts(&t->sql, i == 0 ? " SET " : "");
        put_list_item(t, i, row->cols[i]);
        kl_buf_puts(&t->sql, " = ");
        KL_TRY(put_cell(t, row, i));
    }

    /* Embedded tables only shape the representation, and an updated row is returned even if it no longer matches. */
    struct kl_rest__query target = t->root;
    target.items = NULL;
    t->root.conditions = NULL;
    return kl_rest__put_where(t, &target);
}

/* Rejects the requests that would change more rows than their author probably expects. */
static enum kl_rc check_change(const struct kl_rest__translator *t, int64_t n_rows) {
    const char *command = t->request->method == KL_REST_PATCH ? "UPDATE" : "DELETE";
    if (t->root.conditions == NULL) {
        return kl_fail_state(t->err, KL_E_EXEC, KL_STATE_CARDINALITY_VIOLATION, "%s requires a WHERE clause", command);
    }
    if (t->root.limit != KL_REST__NO_LIMIT || t->root.offset > 0) {
        return kl_fail(t->err, KL_E_UNSUPPORTED, "%s with a limit or an offset is not supported", command);
    }
    return n_rows <= 1 ? KL_OK : kl_rest_fail(t->err, KL_REST_BODY, "the body of an update must be one object");
}

/* Returns true if a RETURNING list cannot express the representation. */
static bool needs_query(const struct kl_rest__translator *t) {
    const struct kl_rest__query *q = &t->root;
    bool needs = q->order != NULL || kl_rest__is_aggregate(q);
    for (const struct kl_rest__item *item = q->items; item != NULL; item = item->next) {
        needs |= item->embedded != NULL && item->embedded->is_inner;
    }
    return needs || (t->request->method == KL_REST_POST && q->conditions != NULL);
}

enum kl_rc kl_rest__translate_write(struct kl_rest__translator *t) {
    struct kl_rest_translation *r = t->result;
    const struct kl_slice body = t->request->body;
    bool is_insert = r->method == KL_REST_POST;
    if (t->root.table->type == KL_TABLE_VIEW) {
        return kl_fail(t->err, KL_E_UNSUPPORTED, "writing to a view is not supported");
    }
    r->is_unpaged = true;
    r->has_body = t->returns_rows;

    /* The order may be unused, but order=eq.asc must fail, because it is a filter on a column named "order". */
    for (const struct kl_rest__order *o = t->root.order; o != NULL; o = o->next) {
        const struct kl_column *c;
        KL_TRY(o->embedded.len > 0 ? KL_OK : kl_rest__need_column(&t->root, o->field.name, &c, t->err));
    }

    bool is_list = r->method != KL_REST_DELETE && kl_json_kind(body) == KL_JSON_ARRAY;
    int64_t n_rows = is_list ? kl_json_length(body) : 1;
    struct row row = {0};
    if (!is_insert) {
        KL_TRY(check_change(t, n_rows));
    }
    if (r->method != KL_REST_DELETE && n_rows > 0) {
        const struct kl_slice first = is_list ? kl_json_element(body, 0) : body;
        KL_TRY(choose_columns(t, first, &row));
        KL_TRY(is_insert && row.n_cols > 0 ? KL_OK : read_row(t, first, &row));
    }
    if (n_rows == 0 || (r->method == KL_REST_PATCH && row.n_cols == 0)) {
        return KL_OK;
    }

    bool has_query = t->returns_rows && needs_query(t);
    kl_buf_puts(&t->sql, has_query ? "WITH written AS (" : "");
    KL_TRY(is_insert ? put_insert(t, n_rows, &row) : put_change(t, &row));
    if (t->returns_rows) {
        kl_buf_puts(&t->sql, has_query ? " RETURNING *) SELECT " : " RETURNING ");
        KL_TRY(kl_rest__put_outputs(t));
    }
    if (has_query) {
        kl_buf_puts(&t->sql, " FROM written AS t0");
        KL_TRY(kl_rest__put_clauses(t));
    } else if (is_insert && t->resolution == KL_REST__MERGE && has_conflict_target(t)) {
        /* The status depends on whether a row is new. DO UPDATE needs a SELECT policy even without RETURNING. */
        kl_buf_puts(&t->sql, t->returns_rows ? ", xmax = 0" : " RETURNING NULL, xmax = 0");
        r->reports_insertion = true;
    }

    /* A plain INSERT of one row either reports that row or has no effect, so it never needs a rollback. */
    bool is_plain_row = is_insert && n_rows == 1 && !has_query && r->offset == 0 && r->limit > 0 &&
                        (t->root.table->n_triggers == 0 || t->root.table->type == KL_TABLE_STREAM);
    r->needs_transaction = r->must_be_single && !is_plain_row;
    return kl_rest__end_statement(t);
}
