/* Converts JSON and Debezium messages to INSERT and DELETE statements. Runs on an incoming connector's thread.
 *
 * The statements keep the order of the messages. Consecutive rows share an INSERT if they have the same user and
 * columns and different keys. All values, and the user, are parameters. */
#include "auth/auth.h"
#include "base/json.h"
#include "connector/incoming.h"
#include "copy/json.h"

#include <stdlib.h>

#define STATEMENT_ROWS 100 /* each number of rows has its own cached plan */
#define STATEMENT_PARAMS 4000

struct change {
    bool is_delete;
    struct kl_slice user;  /* empty for a SHARED table */
    struct kl_slice key;   /* encoding of the primary key; ptr is NULL if the row has no complete key */
    struct kl_val *values; /* one for each column; KL_VAL_ABSENT marks those that the message omits */
};

struct kl_connector__rows {
    struct kl_store *store;
    const struct kl_table *table;
    struct kl_arena *arena;
    struct kl_slice owner;      /* name of the field with the user, or empty */
    struct kl_slice known_user; /* the account that was found last */
    bool is_debezium;
    struct kl_copy_columns columns;
    struct kl_copy_reader reader;
    struct change *changes;
    size_t n_changes, cap_changes;
    struct kl_buf text;
};

enum kl_rc kl_connector__find_target(const struct kl_connector *c, const struct kl_cat *cat,
    const struct kl_table **ret_table, struct kl_topic **ret_topic, struct kl_err *err) {
    bool has_owner = kl_connector_option(c, "owner", "")[0] != '\0';
    *ret_table = NULL;
    *ret_topic = NULL;
    if (c->direction == KL_CONNECTOR_TO_TOPIC) {
        if (has_owner || kl_connector_option(c, "format", NULL) != NULL) {
            return kl_fail(err, KL_E_INVALID_SQL, "the options owner and format do not apply to TO TOPIC");
        }
        *ret_topic = kl_cat_topic_named(cat, c->target);
        return *ret_topic != NULL ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "topic \"%s\" does not exist", c->target);
    }

    const struct kl_table *table = kl_connector_target_table(c, cat);
    if (table == NULL) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, "table \"%s\" does not exist", c->target);
    }
    if (!kl_table_is_stored(table)) {
        return kl_fail(err, KL_E_INVALID_SQL, "a connector can write only to a USER or SHARED table");
    }
    if (has_owner != (table->type == KL_TABLE_USER)) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "option owner is required for a USER table, and not allowed for a SHARED table");
    }
    if (kl_connector__is_debezium(c) && table->n_pk == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "format 'debezium' requires a table with a primary key");
    }
    *ret_table = table;
    return KL_OK;
}

struct kl_connector__rows *kl_connector__rows_new(
    const struct kl_connector__incoming *in, const struct kl_table *table, struct kl_arena *arena) {
    struct kl_connector__rows *rows = kl_xmalloc(sizeof(*rows));
    *rows = (struct kl_connector__rows){.store = in->host->store,
        .table = table,
        .arena = arena,
        .owner = kl_slice_str(kl_connector_option(&in->connector, "owner", "")),
        .is_debezium = kl_connector__is_debezium(&in->connector)};
    for (size_t i = 0; i < table->n_cols; i++) {
        kl_copy_add_column(&rows->columns, kl_slice_str(table->cols[i].name), table->cols[i].type, false);
    }
    kl_copy_reader_init(&rows->reader, NULL, KL_COPY_JSON);
    rows->reader.names = &rows->columns;
    return rows;
}

void kl_connector__rows_free(struct kl_connector__rows *rows) {
    if (rows != NULL) {
        kl_copy_reader_deinit(&rows->reader);
        kl_copy_columns_free(&rows->columns);
        kl_buf_deinit(&rows->text);
        free(rows->changes);
        free(rows);
    }
}

static enum kl_rc no_memory(struct kl_err *err) {
    kl_fail(err, KL_E_NOMEM, "the messages exceed the connector's memory limit");
    return KL_E_NOMEM;
}

/* Copies rows->text into the arena. */
static enum kl_rc save_text(struct kl_connector__rows *rows, struct kl_slice *ret, struct kl_err *err) {
    *ret = rows->text.failed ? KL_SLICE_NONE : kl_arena_dup(rows->arena, kl_buf_view(&rows->text));
    return ret->ptr != NULL ? KL_OK : no_memory(err);
}

/* ---- parsing ---- */

/* Reads the owner field. Sets *ret even if there is no such account, so that the dead letter belongs to that user. */
static enum kl_rc parse_user(
    struct kl_connector__rows *rows, struct kl_slice object, struct kl_slice *ret, struct kl_err *err) {
    struct kl_slice id = kl_json_member(object, rows->owner);
    if (kl_json_kind(id) == KL_JSON_STRING) {
        KL_TRY(kl_json_unquote(id, rows->arena, &id, err));
    } else if (kl_json_kind(id) != KL_JSON_NUMBER) {
        return kl_fail(err, KL_E_TYPE, "the message names no user in field \"%.*s\"", KL_FMT(rows->owner));
    }
    KL_TRY(kl_user_id_check(id, err));
    *ret = id;
    if (!kl_slice_eq(id, rows->known_user)) {
        struct kl_user account;
        enum kl_rc rc = kl_user_get(rows->store, id, rows->arena, &account, err);
        if (rc == KL_E_NOT_FOUND || (rc == KL_OK && account.deleted_us != 0)) {
            return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" does not exist", KL_FMT(id));
        }
        KL_TRY(rc);
    }
    rows->known_user = id;
    return KL_OK;
}

/* Converts a cell to a value in the arena. */
static enum kl_rc parse_value(struct kl_connector__rows *rows, struct kl_type type, const struct kl_copy_cell *cell,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_slice text;
    if (cell->kind == KL_COPY_ABSENT || cell->kind == KL_COPY_NULL) {
        *ret = kl_val_null(type.id);
        ret->flags = cell->kind == KL_COPY_ABSENT ? KL_VAL_ABSENT : 0;
        return KL_OK;
    }
    if (rows->is_debezium && type.id == KL_T_BYTES) {
        kl_buf_clear(&rows->text);
        if (!kl_base64_decode(&rows->text, cell->text, false)) {
            return kl_fail(err, KL_E_TYPE, "value is not valid Base64");
        }
        KL_TRY(save_text(rows, &text, err));
        *ret = kl_val_str(KL_T_BYTES, text);
        return KL_OK;
    }
    text = kl_arena_dup(rows->arena, cell->text);
    if (text.ptr == NULL) {
        return no_memory(err);
    }
    if (memchr(text.ptr, 0, text.len) != NULL) {
        return kl_fail(err, KL_E_TYPE, "value contains a NUL byte");
    }
    if (type.id != KL_T_TEXT) {
        return kl_val_parse(type, text, rows->arena, ret, err);
    }
    *ret = kl_val_text(text);
    ret->flags |= KL_VAL_UNKNOWN; /* the column may be an enum */
    return KL_OK;
}

/* Parses a row into a change whose is_delete is set. A deletion uses only the primary key. */
static enum kl_rc parse_row(
    struct kl_connector__rows *rows, struct kl_slice object, struct change *change, struct kl_err *err) {
    const struct kl_table *table = rows->table;
    if (rows->owner.len > 0 && kl_json_kind(object) == KL_JSON_OBJECT) {
        KL_TRY(parse_user(rows, object, &change->user, err));
    }
    KL_TRY(kl_copy_json_object(&rows->reader, object, err));
    change->values = KL_ARENA_ARRAY(rows->arena, struct kl_val, table->n_cols);
    if (change->values == NULL) {
        return no_memory(err);
    }
    bool has_column = false, has_key = table->n_pk > 0;
    for (size_t i = 0; i < table->n_cols; i++) {
        struct kl_copy_cell *cell = &rows->reader.cells[i];
        if (change->is_delete && table->cols[i].pk_pos == 0) {
            cell->kind = KL_COPY_ABSENT;
        }
        has_column |= cell->kind != KL_COPY_ABSENT;
        enum kl_rc rc = parse_value(rows, table->cols[i].type, cell, &change->values[i], err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "%s", table->cols[i].name);
            return rc;
        }
        has_key &= table->cols[i].pk_pos == 0 || !change->values[i].null;
    }
    if (!has_key && change->is_delete) {
        return kl_fail(err, KL_E_TYPE, "the message does not have the primary key of the row to delete");
    }
    if (!has_key) {
        return has_column ? KL_OK : kl_fail(err, KL_E_TYPE, "no field of the message matches a column");
    }
    kl_buf_clear(&rows->text);
    for (size_t i = 0; i < table->n_pk; i++) {
        kl_buf_lstr(&rows->text, rows->reader.cells[table->pk[i]].text);
    }
    return save_text(rows, &change->key, err);
}

/* Removes the envelope that Kafka Connect adds if schemas are enabled. */
static struct kl_slice without_schema(struct kl_slice json) {
    struct kl_slice payload = kl_json_member(json, KL_S("payload"));
    return payload.ptr != NULL && kl_json_member(json, KL_S("schema")).ptr != NULL ? payload : json;
}

/* Parses the key of a message without a value. It is a JSON object, or a single key column as text or JSON. */
static enum kl_rc parse_tombstone(
    struct kl_connector__rows *rows, struct kl_slice key, struct change *change, struct kl_err *err) {
    const struct kl_table *table = rows->table;
    change->is_delete = true;
    if (key.ptr != NULL && kl_json_kind(key) == KL_JSON_OBJECT) {
        return parse_row(rows, without_schema(key), change, err);
    }
    if (key.ptr == NULL || table->n_pk != 1 || !kl_utf8_valid(key)) {
        return kl_fail(err, KL_E_TYPE, "the message has no value, and its key does not identify a row");
    }
    kl_buf_clear(&rows->text);
    kl_buf_putc(&rows->text, '{');
    kl_json_str(&rows->text, kl_slice_str(table->cols[table->pk[0]].name));
    kl_buf_putc(&rows->text, ':');
    if (kl_json_kind(key) == KL_JSON_STRING && kl_json_valid(key)) {
        kl_buf_slice(&rows->text, key);
    } else {
        kl_json_str(&rows->text, key);
    }
    kl_buf_putc(&rows->text, '}');
    KL_TRY(save_text(rows, &key, err));
    return parse_row(rows, key, change, err);
}

static void add_change(struct kl_connector__rows *rows, const struct change *change) {
    KL_GROW(rows->changes, rows->cap_changes, rows->n_changes + 1);
    rows->changes[rows->n_changes++] = *change;
}

/* Parses a Debezium envelope. If an update changes the key or the user, also adds the deletion of the old row. */
static enum kl_rc parse_envelope(
    struct kl_connector__rows *rows, struct kl_slice json, struct change *change, struct kl_err *err) {
    struct kl_slice envelope = without_schema(json), op = kl_json_member(envelope, KL_S("op"));
    if (!kl_json_valid(json) || op.len != 3 || op.ptr[0] != '"' || strchr("crud", op.ptr[1]) == NULL) {
        return kl_fail(err, KL_E_TYPE, "the message is not a Debezium envelope whose op is c, r, u or d");
    }
    struct kl_slice before = kl_json_member(envelope, KL_S("before"));
    change->is_delete = op.ptr[1] == 'd';
    KL_TRY(parse_row(rows, change->is_delete ? before : kl_json_member(envelope, KL_S("after")), change, err));
    if (op.ptr[1] != 'u') {
        return KL_OK;
    }
    struct change old = {.is_delete = true};
    enum kl_rc rc = parse_row(rows, before, &old, err);
    if (rc == KL_OK && (!kl_slice_eq(old.key, change->key) || !kl_slice_eq(old.user, change->user))) {
        add_change(rows, &old);
    }
    return rc == KL_E_TYPE || rc == KL_E_NOT_FOUND ? KL_OK : rc; /* the old row is optional */
}

enum kl_rc kl_connector__rows_add(struct kl_connector__rows *rows, const struct kl_connector__message *message,
    struct kl_slice *ret_user, struct kl_err *err) {
    struct change change = {.user = KL_S("")};
    enum kl_rc rc;
    if (message->value.ptr == NULL) {
        rc = parse_tombstone(rows, message->key, &change, err);
        if (rc == KL_E_TYPE && rows->is_debezium) {
            return KL_OK; /* the key may lack the user, but the previous message has deleted the row */
        }
    } else if (message->value.len > 0 && message->value.ptr[0] == '\0') {
        rc = kl_fail(err, KL_E_UNSUPPORTED, "the message is not JSON; Avro and schema registries are not supported");
    } else if (rows->is_debezium) {
        rc = parse_envelope(rows, message->value, &change, err);
    } else {
        rc = parse_row(rows, message->value, &change, err);
    }
    *ret_user = change.user;
    if (rc == KL_OK) {
        add_change(rows, &change);
    }
    return rc;
}

/* ---- statements ---- */

static bool has_value(const struct change *change, size_t column) {
    return (change->values[column].flags & KL_VAL_ABSENT) == 0;
}

/* Returns true if first[n] can be part of the same statement as the n changes before it. */
static bool can_join(const struct kl_table *table, const struct change *first, size_t n) {
    const struct change *next = &first[n];
    bool can = n < STATEMENT_ROWS && n * table->n_cols < STATEMENT_PARAMS && !first->is_delete && !next->is_delete &&
               kl_slice_eq(first->user, next->user);
    for (size_t i = 0; can && i < table->n_cols; i++) {
        can = has_value(first, i) == has_value(next, i);
    }
    for (size_t i = 0; can && next->key.ptr != NULL && i < n; i++) {
        can = !kl_slice_eq(first[i].key, next->key);
    }
    return can;
}

static void put_name(struct kl_buf *sql, const char *prefix, const char *name) {
    kl_buf_puts(sql, prefix);
    kl_name_to_sql(kl_slice_str(name), sql);
}

/* Appends the part of an upsert of n rows that follows the table's name. */
static void put_upsert(struct kl_buf *sql, const struct kl_table *table, const struct change *first, size_t n) {
    size_t width = 0, assigned = 0;
    for (size_t i = 0; i < table->n_cols; i++) {
        if (has_value(first, i)) {
            put_name(sql, width++ == 0 ? " (" : ",", table->cols[i].name);
        }
    }
    kl_buf_puts(sql, ") OVERRIDING SYSTEM VALUE VALUES ($1");
    for (size_t i = 1; width > 0 && i < n * width; i++) {
        kl_buf_puts(sql, i % width == 0 ? "),($" : ",$");
        kl_buf_u64(sql, i + 1);
    }
    kl_buf_putc(sql, ')');
    if (first->key.ptr == NULL) {
        return; /* a generated key must not overwrite an existing row */
    }
    for (size_t i = 0; i < table->n_pk; i++) {
        put_name(sql, i == 0 ? " ON CONFLICT (" : ",", table->cols[table->pk[i]].name);
    }
    for (size_t i = 0; i < table->n_cols; i++) {
        if (has_value(first, i) && table->cols[i].pk_pos == 0) {
            put_name(sql, assigned++ == 0 ? ") DO UPDATE SET " : ",", table->cols[i].name);
            put_name(sql, " = excluded.", table->cols[i].name);
        }
    }
    if (assigned == 0) {
        kl_buf_puts(sql, ") DO NOTHING");
    }
}

/* Generates the statement for n changes. */
static enum kl_rc build_statement(struct kl_connector__rows *rows, const struct change *first, size_t n,
    struct kl_connector_statement *ret, struct kl_err *err) {
    const struct kl_table *table = rows->table;
    struct kl_buf *sql = &rows->text;
    struct kl_val *params = KL_ARENA_ARRAY(rows->arena, struct kl_val, n * table->n_cols + 1);
    if (params == NULL) {
        return no_memory(err);
    }
    *ret = (struct kl_connector_statement){.params = params};
    for (const struct change *change = first; change < first + n; change++) {
        for (size_t i = 0; i < table->n_cols; i++) {
            if (has_value(change, i)) {
                params[ret->n_params++] = change->values[i];
            }
        }
    }

    kl_buf_clear(sql);
    if (table->type == KL_TABLE_USER) {
        params[ret->n_params++] = kl_val_text(first->user);
        kl_buf_printf(sql, "EXECUTE AS USER $%zu (", ret->n_params);
    }
    put_name(sql, first->is_delete ? "DELETE FROM " : "INSERT INTO ", table->ns);
    put_name(sql, ".", table->name);
    if (!first->is_delete) {
        put_upsert(sql, table, first, n);
    }
    for (size_t i = 0, number = 0; first->is_delete && i < table->n_cols; i++) {
        if (has_value(first, i)) {
            put_name(sql, number++ == 0 ? " WHERE " : " AND ", table->cols[i].name);
            kl_buf_printf(sql, " = $%zu", number);
        }
    }
    if (table->type == KL_TABLE_USER) {
        kl_buf_putc(sql, ')');
    }
    return save_text(rows, &ret->sql, err);
}

enum kl_rc kl_connector__rows_finish(
    struct kl_connector__rows *rows, struct kl_connector_statement **ret, size_t *ret_n, struct kl_err *err) {
    *ret = KL_ARENA_ARRAY(rows->arena, struct kl_connector_statement, rows->n_changes + 1);
    *ret_n = 0;
    if (*ret == NULL) {
        return no_memory(err);
    }
    for (size_t i = 0; i < rows->n_changes;) {
        size_t n = 1;
        while (i + n < rows->n_changes && can_join(rows->table, &rows->changes[i], n)) {
            n++;
        }
        KL_TRY(build_statement(rows, &rows->changes[i], n, &(*ret)[(*ret_n)++], err));
        i += n;
    }
    return KL_OK;
}
