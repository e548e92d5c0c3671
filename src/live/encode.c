/* Encodes the messages of subscriptions: acknowledgements, batches of initial rows, changes and errors.
 * api/messages.def defines their structure, and this file writes the rows in them.
 *
 * The table shows which columns a row contains. "Selected" means the query's select list, which ends with _seq and, for
 * SELECT *, with _deleted.
 *
 *   initial row, insert    selected columns
 *   update rows            selected columns except _deleted; _seq of the new version
 *   update old_values      selected columns that have changed; key; _seq of the old version
 *   delta rows             key; _seq; changed columns, unless text was appended to them
 *   delete old_values      selected columns with _deleted set to true, or only the key; _seq of the deletion, or of the
 *                          version that no longer matches the filter
 *
 * The key is the selected columns of the primary key, under the names that the query gives them. If it does not select
 * all of them, old_values also contains _prev_seq. That is the _seq of the replaced or removed version, by which a
 * client finds the row. A row has no other member that the acknowledgement does not list. */
#include "base/json.h"
#include "catalog/pg_relations.h"
#include "live/internal.h"
#include "messages/messages.h"
#include "types/pg_type.h"

#include <ctype.h>
#include <time.h>

/* ---- members of a row object; `out` must end with '{' or a previous member ---- */

static void put_name(struct kl_buf *out, struct kl_slice name) {
    if (out->len > 0 && out->data[out->len - 1] != '{') {
        kl_buf_putc(out, ',');
    }
    kl_json_str(out, name);
    kl_buf_putc(out, ':');
}

static void put_seq(struct kl_buf *out, struct kl_slice name, int64_t seq) {
    put_name(out, name);
    kl_buf_putc(out, '"');
    kl_buf_i64(out, seq);
    kl_buf_putc(out, '"');
}

static void put_value(struct kl_buf *out, struct kl_slice name, const struct kl_val *v) {
    put_name(out, name);
    kl_val_to_json(v, out);
}

static void put_deleted(struct kl_buf *out, struct kl_slice name, bool deleted) {
    struct kl_val v = kl_val_bool(deleted);
    put_value(out, name, &v);
}

static void put_prev_seq(struct kl_buf *out, const struct kl_plan *q, int64_t prev) {
    if (!q->live->keyed) {
        put_seq(out, KL_S("_prev_seq"), prev);
    }
}

/* ---- rows ---- */

enum row_kind { ROW_FULL, ROW_UPDATED, ROW_DELETED };
static void put_selected(
    struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *row, enum row_kind kind) {
    const struct kl_plan_live *p = q->live;
    for (size_t i = 0; i < p->n_cols; i++) {
        if (p->cols[i] == KL_COL_SEQ) {
            put_seq(out, p->desc[i].name, row->seq);
        } else if (p->cols[i] != KL_COL_DELETED) {
            put_value(out, p->desc[i].name, &row->vals[p->cols[i]]);
        } else if (kind != ROW_UPDATED) {
            put_deleted(out, p->desc[i].name, kind == ROW_DELETED || row->deleted);
        }
    }
}

void kl_live__encode_row(struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *row) {
    kl_buf_putc(out, '{');
    put_selected(out, q, row, ROW_FULL);
    kl_buf_putc(out, '}');
}

/* Writes the old_values of an update. If the old values are unknown, only the key and the old _seq are written. */
static void put_replaced(
    struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *row, const struct kl_live__row *old) {
    const struct kl_plan_live *p = q->live;
    for (size_t i = 0; i < p->n_cols; i++) {
        int c = p->cols[i];
        if (c == KL_COL_SEQ && !kl_slice_eq(p->desc[i].name, KL_S("_seq"))) {
            /* The query selects _seq under an alias, so write the old _seq under that name. */
            put_seq(out, p->desc[i].name, old->seq);
        }
        if (c < 0) {
            continue;
        }
        const struct kl_val *was = old->vals != NULL ? &old->vals[c] : &row->vals[c];
        if (q->table->cols[c].pk_pos > 0 || (old->vals != NULL && !kl_val_same(was, &row->vals[c]))) {
            put_value(out, p->desc[i].name, was);
        }
    }
    put_seq(out, KL_S("_seq"), old->seq);
    put_prev_seq(out, q, old->seq);
}

/* Writes the old_values of a delete for which only the key is sent. */
static void put_deleted_key(struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *deleted_row) {
    const struct kl_plan_live *p = q->live;
    for (size_t i = 0; i < p->n_cols; i++) {
        int c = p->cols[i];
        if (c == KL_COL_SEQ) {
            put_seq(out, p->desc[i].name, deleted_row->seq);
        } else if (c == KL_COL_DELETED) {
            put_deleted(out, p->desc[i].name, true);
        } else if (q->table->cols[c].pk_pos > 0) {
            put_value(out, p->desc[i].name, &deleted_row->vals[c]);
        }
    }
}

/* ---- events ---- */

void kl_live__encode_insert(struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *row) {
    kl_msg_put_insert_event(out, NULL);
    kl_live__encode_row(out, q, row);
    kl_msg_put_insert_event_after_rows(out, NULL);
}

void kl_live__encode_update(
    struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *row, const struct kl_live__row *old) {
    kl_msg_put_update_event(out, NULL);
    kl_buf_putc(out, '{');
    put_selected(out, q, row, ROW_UPDATED);
    kl_buf_putc(out, '}');
    kl_msg_put_update_event_after_rows(out, NULL);
    kl_buf_putc(out, '{');
    put_replaced(out, q, row, old);
    kl_buf_putc(out, '}');
    kl_msg_put_update_event_after_old_values(out, &(struct kl_msg_update_event){0});
}

static bool is_appended(const struct kl_val *old, const struct kl_val *now) {
    return now->type == KL_T_TEXT && !old->null && !now->null && old->len > 0 && now->len > old->len &&
           memcmp(old->s, now->s, old->len) == 0;
}

void kl_live__encode_delta(
    struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *row, const struct kl_live__row *old) {
    const struct kl_plan_live *p = q->live;
    kl_auto_buf appended;
    kl_buf_init(&appended, out->limit);
    kl_buf_putc(&appended, '{');
    kl_msg_put_update_event(out, NULL);
    kl_buf_putc(out, '{');
    for (size_t i = 0; i < p->n_cols; i++) {
        int c = p->cols[i];
        if (c == KL_COL_SEQ) {
            put_seq(out, p->desc[i].name, row->seq);
        } else if (c >= 0 && is_appended(&old->vals[c], &row->vals[c])) {
            const struct kl_val tail = kl_val_text(kl_slice_from(kl_val_slice(&row->vals[c]), old->vals[c].len));
            put_value(&appended, p->desc[i].name, &tail);
        } else if (c >= 0 && (q->table->cols[c].pk_pos > 0 || !kl_val_same(&old->vals[c], &row->vals[c]))) {
            put_value(out, p->desc[i].name, &row->vals[c]);
        }
    }
    kl_buf_putc(out, '}');
    kl_msg_put_update_event_after_rows(out, NULL);
    kl_buf_putc(out, '{');
    put_replaced(out, q, row, &(struct kl_live__row){.seq = old->seq});
    kl_buf_putc(out, '}');
    kl_buf_putc(&appended, '}');
    out->failed |= appended.failed;
    kl_msg_put_update_event_after_old_values(out, &(struct kl_msg_update_event){.appended = kl_buf_view(&appended)});
}

void kl_live__encode_delete(
    struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *deleted_row, bool key_only) {
    kl_msg_put_delete_event(out, NULL);
    kl_buf_putc(out, '{');
    if (key_only) {
        put_deleted_key(out, q, deleted_row);
    } else {
        put_selected(out, q, deleted_row, ROW_DELETED);
    }
    put_prev_seq(out, q, deleted_row->prev_seq);
    kl_buf_putc(out, '}');
    kl_msg_put_delete_event_after_old_values(out, NULL);
}

/* Appends the selected columns of a row, or only those of its key, with the values of to_json(). As in
 * /rest/v1, a vector is a string. */
static void put_record(struct kl_buf *out, const struct kl_plan *p, const struct kl_val *vals, bool key_only) {
    const char *separator = "";
    kl_buf_putc(out, '{');
    for (size_t i = 0; i < p->live->n_cols; i++) {
        int col = p->live->cols[i];
        if (col >= 0 && (!key_only || p->table->cols[col].pk_pos > 0)) {
            kl_buf_puts(out, separator);
            kl_json_str(out, kl_slice_str(p->table->cols[col].name));
            kl_buf_putc(out, ':');
            const char *quote = !vals[col].null && kl_type_is_vector(vals[col].type) ? "\"" : "";
            kl_buf_puts(out, quote);
            kl_val_put_json(KL_TIME_DEFAULTS, &vals[col], out);
            kl_buf_puts(out, quote);
            separator = ",";
        }
    }
    kl_buf_putc(out, '}');
}

/* Appends the name of a type as in pg_type, as a JSON string. */
static void put_type_name(struct kl_buf *out, struct kl_type type) {
    if (type.labels != NULL && !kl_pg_is_array(type)) {
        kl_json_str(out, kl_slice_str(type.labels->name));
    } else {
        kl_buf_printf(
            out, "\"%s%s\"", kl_pg_is_array(type) ? "_" : "", kl_pg_types[kl_pg_type_id(type) & ~KL_PG_ARRAY].name);
    }
}

void kl_live__encode_operation(
    struct kl_buf *out, const struct kl_plan *p, const struct kl_live__versions *v, bool shows_old, int64_t at_us) {
    static const char *const names[] = {
        [KL_CHANGE_INSERT] = "INSERT", [KL_CHANGE_UPDATE] = "UPDATE", [KL_CHANGE_DELETE] = "DELETE"};
    int64_t now_ms = at_us / 1000;
    char seconds[32];
    strftime(seconds, sizeof(seconds), "%FT%T", gmtime_r(&(time_t){now_ms / 1000}, &(struct tm){0}));
    kl_buf_printf(out, "\"type\":\"%s\",\"commit_timestamp\":\"%s.%03dZ\",\"columns\":[", names[v->change->op], seconds,
        (int)(now_ms % 1000));

    for (size_t i = 0, n = 0; i < p->live->n_cols; i++) {
        if (p->live->cols[i] >= 0) {
            const struct kl_column *c = &p->table->cols[p->live->cols[i]];
            kl_buf_puts(out, n++ > 0 ? ",{\"name\":" : "{\"name\":");
            kl_json_str(out, kl_slice_str(c->name));
            kl_buf_puts(out, ",\"type\":");
            put_type_name(out, c->type);
            kl_buf_putc(out, '}');
        }
    }
    kl_buf_putc(out, ']');

    if (v->new_row.vals != NULL) {
        kl_buf_puts(out, ",\"record\":");
        put_record(out, p, v->new_row.vals, false);
    }
    if (v->old.vals != NULL) {
        kl_buf_puts(out, ",\"old_record\":");
        /* An update may have changed the key, so a hidden old row is represented by the new key. */
        put_record(out, p, shows_old || v->new_row.vals == NULL ? v->old.vals : v->new_row.vals, !shows_old);
    }
}

void kl_live__encode_flush(struct kl_buf *out, const struct kl_flushed *f) {
    kl_msg_put_flush_event(out,
        &(struct kl_msg_flush_event){.table = f->table->qualified, .row_count = (int64_t)f->rows, ._seq = f->last_seq});
}

/* Appends a change in the older form, which has the kind of the event as its type, and its only row as `data`. */
static void put_older_change(struct kl_buf *out, struct kl_slice id, struct kl_slice event, bool has_more) {
    const struct kl_slice kind = kl_json_member(event, KL_S("change_type"));
    const struct kl_slice row = kl_json_element(kl_json_member(event, KL_S("rows")), 0);
    const struct kl_slice old = kl_json_element(kl_json_member(event, KL_S("old_values")), 0);
    char type[sizeof("INSERT")] = "";
    for (size_t i = 0; i + 2 < kind.len && i + 1 < sizeof(type); i++) {
        type[i] = (char)toupper((unsigned char)kind.ptr[i + 1]);
    }

    struct kl_msg_older_change m = {.type = type, .query_id = id, .data = event, .has_more = has_more};
    if (row.len > 0) {
        m.data = row;
        m.old_values = old.len > 0 ? old : KL_SLICE_NONE;
    } else if (old.len > 0) {
        m.data = old;
    }
    kl_msg_put_older_change(out, &m);
}

void kl_live__encode_change(struct kl_buf *out, const struct kl_live__sub *s, struct kl_slice event, bool has_more) {
    const struct kl_slice id = kl_live__sub_id(s);
    if (s->has_older_form) {
        put_older_change(out, id, event, has_more);
    } else {
        kl_msg_put_change(out, &(struct kl_msg_change){.subscription_id = id, .has_more = has_more, .rest = event});
    }
}

/* ---- acknowledgement and batches ---- */

static struct kl_msg_batch_control batch_control(uint32_t num, bool has_more, int64_t last_seq) {
    const char *status = "ready";
    if (has_more) {
        status = num == 0 ? "loading" : "loading_batch";
    }
    return (struct kl_msg_batch_control){
        .batch_num = num, .has_more = has_more, .status = status, .last_seq_id = last_seq};
}

/* Appends a string to a JSON array of which `out` ends with the bracket or an element. */
static void put_element(struct kl_buf *out, struct kl_slice text) {
    kl_buf_puts(out, out->len > 0 && out->data[out->len - 1] != '[' ? "," : "");
    kl_json_str(out, text);
}

/* Writes the names of the columns that identify a row: the primary key if it is complete, and otherwise _seq for a
 * row-by-row query, or all columns for a re-run query. */
static void put_key_names(struct kl_buf *out, const struct kl_live__ack *ack) {
    bool has_primary_key = false;
    for (size_t i = 0; i < ack->n_cols; i++) {
        has_primary_key |= ack->cols[i].flags & KL_COL_PK;
    }
    kl_buf_putc(out, '[');
    for (const struct kl_sink_col *c = ack->cols; c < ack->cols + ack->n_cols; c++) {
        if (has_primary_key ? c->flags & KL_COL_PK : ack->plan->live == NULL || kl_slice_eq_str(c->name, "_seq")) {
            put_element(out, c->name);
        }
    }
    kl_buf_putc(out, ']');
}

/* Returns the sort keys, which the caller frees. */
static struct kl_msg_order_key *list_order(const struct kl_live__ack *ack) {
    struct kl_msg_order_key *keys = kl_xcalloc(ack->n_order + 1, sizeof(*keys));
    for (size_t i = 0; i < ack->n_order; i++) {
        const struct kl_live_order *o = &ack->order[i];
        KL_ASSERT(o->column < ack->n_cols);
        keys[i] = (struct kl_msg_order_key){.column = ack->cols[o->column].name,
            .desc = o->descending,
            .nulls_first = o->nulls_first,
            .hidden = ack->cols[o->column].flags & KL_COL_HIDDEN};
    }
    return keys;
}

/* Returns true if a default is the caller's id, possibly in parentheses and cast to UUID or TEXT. */
static bool is_user_default(const struct kl_default *def) {
    static const char *const calls[] = {"auth.uid", "current_user", "current_user_id"};
    if (def->kind != KL_DEFAULT_EXPR) {
        return def->kind == KL_DEFAULT_CURRENT_USER;
    }
    struct kl_slice sql = kl_val_slice(&def->value);
    kl_auto_buf words = {0};
    for (size_t i = 0; i < sql.len; i++) {
        if (strchr("()\" \t\r\n", sql.ptr[i]) == NULL) {
            kl_buf_putc(&words, sql.ptr[i]);
        }
    }

    struct kl_slice call = kl_buf_view(&words);
    struct kl_slice cast = call.len > 6 ? kl_slice_from(call, call.len - 6) : KL_S("");
    call.len -= kl_slice_ieq_str(cast, "::uuid") || kl_slice_ieq_str(cast, "::text") ? cast.len : 0;
    for (size_t i = 0; i < KL_LEN(calls); i++) {
        if (kl_slice_ieq_str(call, calls[i])) {
            return true;
        }
    }
    return false;
}

/* Writes a column's default as a member named `name`, unless it is NULL. */
static void put_default(struct kl_buf *out, struct kl_slice name, const struct kl_column *c) {
    if (c->def.kind == KL_DEFAULT_NONE || (c->def.kind == KL_DEFAULT_LITERAL && c->def.value.null)) {
        return;
    }
    put_name(out, name);
    if (c->def.kind == KL_DEFAULT_LITERAL) {
        kl_val_to_json(&c->def.value, out);
    } else if (c->def.kind == KL_DEFAULT_NOW) {
        kl_buf_puts(out, "{\"function\":\"NOW()\"}");
    } else {
        kl_buf_puts(out, is_user_default(&c->def) ? "{\"function\":\"CURRENT_USER()\"}" : "{\"function\":null}");
    }
}

/* Returns the column of `t` that a result column returns unchanged, or NULL. In a join, it must also have its own name,
 * because a renamed column may belong to another row of the same table. */
static const struct kl_column *source_of(const struct kl_sink_col *col, const struct kl_table *t, bool is_join) {
    for (const struct kl_column *c = t->cols; col->table_oid == kl_pg_oid_of_id(t->id) && c < t->cols + t->n_cols;
         c++) {
        if (col->attnum == kl_pg_attnum(t, c)) {
            return !is_join || kl_slice_eq_str(col->name, c->name) ? c : NULL;
        }
    }
    return NULL;
}

/* Writes the names under which the whole primary key of `t` is selected, or an empty array. Returns true in the first
 * case. */
static bool put_table_keys(struct kl_buf *out, const struct kl_live__ack *ack, const struct kl_table *t, bool is_join) {
    size_t n_found = 0;
    kl_buf_putc(out, '[');
    size_t start = out->len;
    for (size_t k = 0; k < t->n_pk; k++) {
        for (const struct kl_sink_col *c = ack->cols; n_found == k && c < ack->cols + ack->n_cols; c++) {
            if (source_of(c, t, is_join) == &t->cols[t->pk[k]]) {
                put_element(out, c->name);
                n_found++;
            }
        }
    }
    out->len = n_found == t->n_pk ? out->len : start;
    kl_buf_putc(out, ']');
    return n_found > 0 && n_found == t->n_pk;
}

/* Writes the description of `t` as a member of `tables`. Omits a table of a join unless its primary key is selected. */
static void put_table(struct kl_buf *out, const struct kl_live__ack *ack, const struct kl_table *t, bool is_join) {
    kl_auto_buf keys = {0}, columns = {0}, defaults = {0};
    if (!put_table_keys(&keys, ack, t, is_join) && is_join) {
        return;
    }
    kl_buf_putc(&columns, '{');
    kl_buf_putc(&defaults, '{');
    for (const struct kl_sink_col *col = ack->cols; col < ack->cols + ack->n_cols; col++) {
        const struct kl_column *c = source_of(col, t, is_join);
        if (c != NULL) {
            put_name(&columns, col->name);
            kl_json_str(&columns, kl_slice_str(c->name));
            put_default(&defaults, col->name, c);
        }
    }
    kl_buf_putc(&columns, '}');
    kl_buf_putc(&defaults, '}');

    put_name(out, t->qualified);
    kl_msg_put_source_table(
        out, &(struct kl_msg_source_table){kl_buf_view(&keys), kl_buf_view(&columns), kl_buf_view(&defaults)});
    out->failed |= keys.failed || columns.failed || defaults.failed;
}

/* Returns the table of a join whose primary key starts with `col`, or NULL. */
static const struct kl_table *table_keyed_by(const struct kl_plan *query, const struct kl_sink_col *col) {
    const struct kl_table *t;
    for (size_t i = 0; col->attnum != 0 && (t = kl_plan_next_table(query, &i)) != NULL;) {
        if (t->n_pk > 0 && source_of(col, t, true) == &t->cols[t->pk[0]]) {
            return t;
        }
    }
    return NULL;
}

/* Writes the object `tables` into the empty buffer. Those of a join have the order of the select list. */
static void put_tables(struct kl_buf *out, const struct kl_live__ack *ack) {
    const struct kl_plan *p = ack->plan;
    const struct kl_table *only = p->query == NULL ? p->table : p->query->table;
    kl_buf_putc(out, '{');
    if (only != NULL) {
        put_table(out, ack, only, false);
    }
    for (size_t i = 0; only == NULL && i < ack->n_cols; i++) {
        const struct kl_table *t = table_keyed_by(p->query, &ack->cols[i]);
        if (t != NULL) {
            put_table(out, ack, t, true);
        }
    }
    kl_buf_putc(out, '}');
}

/* total_rows is always 0, because the rows have not been counted at this point. */
void kl_live__encode_ack(struct kl_buf *out, struct kl_slice id, const struct kl_live__ack *ack) {
    const struct kl_msg_batch_control control = batch_control(0, ack->loading, ack->last_seq);
    kl_autofree struct kl_msg_order_key *order = list_order(ack);
    kl_auto_buf key = {0}, tables = {0};
    put_key_names(&key, ack);
    put_tables(&tables, ack);

    const struct kl_msg_subscription_ack m = {.subscription_id = id,
        .batch_control = &control,
        .key = kl_buf_view(&key),
        .order = order,
        .n_order = ack->n_order,
        .tables = tables.len > 2 ? kl_buf_view(&tables) : KL_SLICE_NONE,
        .resync = ack->resync};
    kl_msg_put_subscription_ack(out, &m);
    kl_msg_put_columns(out, ack->cols, ack->n_cols);
    kl_msg_put_subscription_ack_after_schema(out, &m);
    out->failed |= key.failed || tables.failed;
}

void kl_live__encode_batch(
    struct kl_buf *out, struct kl_slice id, struct kl_slice rows, const struct kl_live__batch *b) {
    const struct kl_msg_batch_control control = batch_control(b->num, b->has_more, b->last_seq);
    const struct kl_msg_initial_data_batch m = {.subscription_id = id, .batch_control = &control};
    kl_msg_put_initial_data_batch(out, &m);
    kl_buf_slice(out, rows);
    kl_msg_put_initial_data_batch_after_rows(out, &m);
}

/* ---- errors ---- */

const char *kl_live_sqlstate(const char *code) {
    static const char *const states[][2] = {{"UNAUTHORIZED", "42501"}, {"AUTH_REQUIRED", "28000"},
        {"TOKEN_EXPIRED", "28000"}, {"NOT_FOUND", "42P01"}, {"UNSUPPORTED", "0A000"}, {"INVALID_SQL", "42601"},
        {"RATE_LIMIT_EXCEEDED", "53400"}, {"WRONG_GROUP", "57P03"}, {"CLUSTER_UNAVAILABLE", "57P03"},
        {"INTERNAL_ERROR", "XX000"}, {"SUBSCRIPTION_FAILED", "55000"}, {"SCHEMA_CHANGED", "55000"}};
    for (size_t i = 0; i < KL_LEN(states); i++) {
        if (strcmp(code, states[i][0]) == 0) {
            return states[i][1];
        }
    }
    return "08P01"; /* SQLSTATE for protocol_violation */
}

const char *kl_live__error_code(enum kl_rc rc) {
    switch (rc) {
    case KL_E_PERMISSION_DENIED:
        return "UNAUTHORIZED";
    case KL_E_NOT_FOUND:
        return "NOT_FOUND";
    case KL_E_UNSUPPORTED:
        return "UNSUPPORTED";
    case KL_E_WRONG_GROUP:
        return "WRONG_GROUP";
    case KL_E_INVALID_SQL:
    case KL_E_EMPTY_SQL:
    case KL_E_BATCH_PARSE:
    case KL_E_TYPE:
    case KL_E_EXEC:
    case KL_E_INVALID_PARAMETER:
    case KL_E_INVALID_INPUT:
        return "INVALID_SQL";
    default:
        return "SUBSCRIPTION_FAILED";
    }
}
