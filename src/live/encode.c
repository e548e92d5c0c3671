/* Encodes the messages of subscriptions: acknowledgements, batches of initial rows, changes and errors.
 * api/messages.def defines their structure, and this file writes the rows in them.
 *
 * The table shows which columns a row contains. "Selected" means the query's select list, which ends with _seq and, for
 * SELECT *, with _deleted.
 *
 *   initial row, insert    selected columns
 *   update rows            selected columns except _deleted; primary key; _seq of the new version
 *   update old_values      selected columns that have changed; primary key; _seq of the old version
 *   delta rows             primary key; _seq; changed columns, unless text was appended to them
 *   delete old_values      selected columns with _deleted set to true; primary key; _seq of the deletion, or of the
 *                          version that no longer matches the filter
 *
 * If the query does not select the whole primary key, old_values also contains _prev_seq. That is the _seq of the
 * replaced or removed version, by which a client finds the row. */
#include "catalog/pg_relations.h"
#include "live/internal.h"
#include "live/order.h"
#include "messages/messages.h"
#include "types/pg_type.h"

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

static bool is_selected(const struct kl_plan_live *p, int col) {
    for (size_t i = 0; i < p->n_cols; i++) {
        if (p->cols[i] == col) {
            return true;
        }
    }
    return false;
}

/* Writes the primary key columns that the query does not select, or all of them if `all` is set. */
static void put_key(struct kl_buf *out, const struct kl_plan *q, const struct kl_val *vals, bool all) {
    const struct kl_table *t = q->table;
    for (size_t i = 0; i < t->n_pk; i++) {
        if (all || !is_selected(q->live, t->pk[i])) {
            put_value(out, kl_slice_str(t->cols[t->pk[i]].name), &vals[t->pk[i]]);
        }
    }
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
    put_key(out, q, row->vals, false);
    put_seq(out, KL_S("_seq"), old->seq);
    put_prev_seq(out, q, old->seq);
}

/* Writes the old_values of a delete for which only the primary key is sent. */
static void put_deleted_key(struct kl_buf *out, const struct kl_plan *q, const struct kl_live__row *deleted_row) {
    const struct kl_plan_live *p = q->live;
    put_key(out, q, deleted_row->vals, true);
    put_seq(out, KL_S("_seq"), deleted_row->seq);
    for (size_t i = 0; i < p->n_cols; i++) {
        if (p->cols[i] == KL_COL_DELETED) {
            put_deleted(out, p->desc[i].name, true);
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
    put_key(out, q, row->vals, false);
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
    put_key(out, q, row->vals, false);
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
        put_key(out, q, deleted_row->vals, false);
    }
    put_prev_seq(out, q, deleted_row->prev_seq);
    kl_buf_putc(out, '}');
    kl_msg_put_delete_event_after_old_values(out, NULL);
}

/* Appends the selected columns of a row, or only those of its key, with the values of to_json(). */
static void put_record(struct kl_buf *out, const struct kl_plan *p, const struct kl_val *vals, bool key_only) {
    const char *separator = "";
    kl_buf_putc(out, '{');
    for (size_t i = 0; i < p->live->n_cols; i++) {
        int col = p->live->cols[i];
        if (col >= 0 && (!key_only || p->table->cols[col].pk_pos > 0)) {
            kl_buf_puts(out, separator);
            kl_json_str(out, kl_slice_str(p->table->cols[col].name));
            kl_buf_putc(out, ':');
            kl_val_put_json(KL_TIME_DEFAULTS, &vals[col], out);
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

void kl_live__encode_change(struct kl_buf *out, struct kl_slice id, struct kl_slice event, bool has_more) {
    kl_msg_put_change(out, &(struct kl_msg_change){.subscription_id = id, .has_more = has_more, .rest = event});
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

/* Returns a copy of the columns in which those that exist only for sorting are flagged as hidden. The caller frees the
 * copy. */
static struct kl_sink_col *mark_hidden(const struct kl_live__ack *ack, const struct kl_live_order *order) {
    struct kl_sink_col *cols = kl_xcalloc(ack->n_cols + 1, sizeof(*cols));
    memcpy(cols, ack->cols, ack->n_cols * sizeof(*cols));
    for (size_t i = 0; i < ack->plan->n_order; i++) {
        const struct kl_sink_col *col =
            order[i].hidden ? kl_live__order_column(&order[i], ack->cols, ack->n_cols) : NULL;
        if (col != NULL) {
            cols[col - ack->cols].flags |= KL_COL_HIDDEN;
        }
    }
    return cols;
}

/* Returns the sort keys, which the caller frees. Sets *ret_n to 0 if any key has no column in the result. */
static struct kl_msg_order_key *list_order(
    const struct kl_live__ack *ack, const struct kl_live_order *order, size_t *ret_n) {
    size_t n = ack->plan->n_order;
    struct kl_msg_order_key *keys = kl_xcalloc(n + 1, sizeof(*keys));
    *ret_n = n;
    for (size_t i = 0; i < n; i++) {
        const struct kl_live_order *o = &order[i];
        const struct kl_sink_col *col = kl_live__order_column(o, ack->cols, ack->n_cols);
        keys[i] = (struct kl_msg_order_key){.column = col != NULL ? col->name : KL_SLICE_NONE,
            .desc = o->descending,
            .nulls_first = o->nulls_first,
            .hidden = o->hidden};
        *ret_n = col != NULL ? *ret_n : 0;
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

/* Writes a column's default if it is a literal, the current time or the current user. Generated keys are omitted,
 * because they are known only when the row is written. */
static void put_default(struct kl_buf *out, const struct kl_column *c) {
    bool is_user = is_user_default(&c->def), is_function = is_user || c->def.kind == KL_DEFAULT_NOW;
    if (!is_function && (c->def.kind != KL_DEFAULT_LITERAL || c->def.value.null)) {
        return;
    }
    kl_buf_putc(out, out->len > 0 ? ',' : '{');
    kl_json_str(out, kl_slice_str(c->name));
    kl_buf_putc(out, ':');
    if (is_function) {
        kl_buf_puts(out, is_user ? "{\"function\":\"CURRENT_USER()\"}" : "{\"function\":\"NOW()\"}");
    } else {
        kl_val_to_json(&c->def.value, out);
    }
}

/* Returns the result column that has the name and the type of a table's column, or NULL. */
static const struct kl_sink_col *find_sent(const struct kl_live__ack *ack, const struct kl_column *c) {
    const struct kl_live_order name = {.name = kl_slice_str(c->name)};
    const struct kl_sink_col *col = kl_live__order_column(&name, ack->cols, ack->n_cols);
    return col != NULL && col->type.id == c->type.id ? col : NULL;
}

/* Returns true if the result has a column of `t` unchanged and under its own name. */
static bool selects(const struct kl_live__ack *ack, const struct kl_table *t, const struct kl_column *c) {
    const struct kl_sink_col *col = find_sent(ack, c);
    return col != NULL && col->table_oid == kl_pg_oid_of_id(t->id) && col->attnum == kl_pg_attnum(t, c);
}

/* Writes a JSON object with the defaults of the columns that are sent under their own names into the empty buffer. */
static void put_defaults(struct kl_buf *out, const struct kl_live__ack *ack, const struct kl_table *t, bool is_join) {
    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        if (is_join ? selects(ack, t, c) : find_sent(ack, c) != NULL) {
            put_default(out, c);
        }
    }
    if (out->len > 0) {
        kl_buf_putc(out, '}');
    }
}

/* Returns the table whose whole primary key is selected and starts with `col`, or NULL. */
static const struct kl_table *table_keyed_by(const struct kl_live__ack *ack, const struct kl_sink_col *col) {
    const struct kl_table *t;
    for (size_t i = 0; col->attnum != 0 && (t = kl_plan_next_table(ack->plan->query, &i)) != NULL;) {
        bool has_key = t->n_pk > 0 && kl_slice_eq_str(col->name, t->cols[t->pk[0]].name);
        for (size_t k = 0; has_key && k < t->n_pk; k++) {
            has_key = selects(ack, t, &t->cols[t->pk[k]]);
        }
        if (has_key) {
            return t;
        }
    }
    return NULL;
}

/* Writes the keys and defaults of a join's tables into the empty buffer, in the order of the select list. */
static void put_tables(struct kl_buf *out, const struct kl_live__ack *ack) {
    for (size_t i = 0; i < ack->n_cols; i++) {
        const struct kl_table *t = table_keyed_by(ack, &ack->cols[i]);
        if (t == NULL) {
            continue;
        }
        kl_buf_putc(out, out->len > 0 ? ',' : '{');
        kl_json_str(out, t->qualified);
        for (size_t k = 0; k < t->n_pk; k++) {
            kl_buf_puts(out, k > 0 ? "," : ":{\"keys\":[");
            kl_json_str(out, kl_slice_str(t->cols[t->pk[k]].name));
        }

        kl_auto_buf defaults = {0};
        put_defaults(&defaults, ack, t, true);
        kl_buf_puts(out, "],\"defaults\":");
        kl_buf_slice(out, defaults.len > 0 ? kl_buf_view(&defaults) : KL_S("{}"));
        kl_buf_putc(out, '}');
    }
    if (out->len > 0) {
        kl_buf_putc(out, '}');
    }
}

/* total_rows is always 0, because the rows have not been counted at this point. */
void kl_live__encode_ack(struct kl_buf *out, struct kl_slice id, const struct kl_live__ack *ack) {
    const struct kl_msg_batch_control control = batch_control(0, ack->loading, ack->last_seq);
    kl_autofree struct kl_live_order *keys = kl_live__client_order(ack->plan);
    size_t n_order;
    struct kl_msg_order_key *order = list_order(ack, keys, &n_order);
    struct kl_sink_col *cols = mark_hidden(ack, keys);
    const struct kl_plan *p = ack->plan;
    const struct kl_table *only = p->table != NULL || p->query == NULL ? p->table : p->query->table;
    kl_auto_buf defaults = {0};
    kl_auto_buf tables = {0};
    if (only != NULL) {
        put_defaults(&defaults, ack, only, false);
    } else if (p->query != NULL) {
        put_tables(&tables, ack);
    }

    const struct kl_msg_subscription_ack m = {.subscription_id = id,
        .batch_control = &control,
        .order = order,
        .n_order = n_order,
        .defaults = kl_buf_view(&defaults),
        .tables = kl_buf_view(&tables),
        .resync = ack->resync};
    kl_msg_put_subscription_ack(out, &m);
    kl_msg_put_columns(out, cols, ack->n_cols);
    kl_msg_put_subscription_ack_after_schema(out, &m);
    free(order);
    free(cols);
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
        {"RATE_LIMIT_EXCEEDED", "53400"}, {"WRONG_GROUP", "57P03"}, {"INTERNAL_ERROR", "XX000"}};
    for (size_t i = 0; i < KL_LEN(states); i++) {
        if (strcmp(code, states[i][0]) == 0) {
            return states[i][1];
        }
    }
    return "08P01"; /* SQLSTATE for protocol_violation */
}

void kl_live__encode_error(
    struct kl_buf *out, struct kl_slice id, const char *code, struct kl_slice message, int group) {
    kl_msg_put_live_error(out, &(struct kl_msg_live_error){.subscription_id = id,
                                   .code = kl_slice_str(code),
                                   .sqlstate = kl_slice_str(kl_live_sqlstate(code)),
                                   .message = message,
                                   .group = {.value = KL_MAX(group, 0), .present = group >= 0}});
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
