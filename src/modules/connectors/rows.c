/* Converts JSON and Debezium messages to statements. Runs on an incoming connector's thread.
 *
 * The statements keep the order of the messages. Consecutive rows share an INSERT if they have the same user and
 * columns and different keys. All values, and the user, are parameters.
 *
 * Debezium does not send a large value that an update left unchanged. This partial change cannot be an upsert, because
 * a new row would lack the value. It becomes an UPDATE, after a query that fails unless the row exists.
 *
 * A change of the key is a deletion and an insertion, possibly in different partitions. The insertion does not show
 * whether its NULLs are real. The deletion does: it has all old values exactly if the insertion is complete. It is
 * therefore a partial change too, whose query fails if the stored row has a value that could be lost. Without
 * Debezium's headers, any deletion may belong to a change of the key. */
#include "auth/auth.h"
#include "base/json.h"
#include "copy/json.h"
#include "modules/connectors/debezium.h"
#include "modules/connectors/incoming.h"
#include "types/array.h"

#include <stdlib.h>

#define STATEMENT_ROWS 100 /* each number of rows has its own cached plan */
#define STATEMENT_PARAMS 4000
/* PostgreSQL moves the largest values out of a row that exceeds 2 kB, which rarely includes a smaller one than this. */
#define LARGE_VALUE_BYTES 256
#define INLINE_VALUE_BYTES 20 /* it never moves a value of this size, because the pointer would save no space */
#define FILLER_BYTES_MAX 64   /* instead of an old value, a deletion can have NULL, an empty value or the default */

/* How a partial change treats a column. */
enum availability {
    AVAILABLE,
    UNCHANGED,
    UNCHANGED_OR_NULL,     /* can be applied only if the stored value is NULL, because both meanings then agree */
    OMITTED,               /* a deletion can be applied only if the stored value is NULL or that of the message */
    OMITTED_IF_LARGE,      /* the same, but any stored value that is not large is accepted too */
    OMITTED_UNLESS_INLINE, /* the same, if no insertion in the transaction would reveal the loss of a smaller value */
};

struct change {
    bool is_delete;
    enum availability *partial; /* one for each column, or NULL if the change is not partial */
    struct kl_slice user;       /* empty for a SHARED table */
    struct kl_slice key;        /* encoding of the primary key; ptr is NULL if the row has no complete key */
    struct kl_val *values;      /* one for each column; KL_VAL_ABSENT marks those that the message omits */
};

/* A row or a key in a message. */
struct image {
    struct kl_slice object, schema;
    bool is_encoded;         /* see struct kl_connector__field */
    bool may_be_partial;     /* placeholders are not ordinary values */
    bool has_ambiguous_null; /* see kl_connector__lacks_placeholder */
    bool has_insertion;      /* see struct kl_connector__message */
    bool may_have_new_key;   /* the row is deleted, and the headers do not rule out that reason */
};

struct kl_connector__rows {
    struct kl_kv *store;
    const struct kl_table *table;
    struct kl_arena *arena;
    struct kl_slice owner;      /* name of the field with the user, or empty */
    struct kl_slice known_user; /* the account that was found last */
    bool is_debezium;
    struct kl_copy_columns columns;
    struct kl_copy_reader reader;
    struct kl_slice schema;         /* the schema that was used last */
    struct kl_slice *field_schemas; /* its entry for each column */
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
        /* The cell of a JSON column is the unconverted member, which debezium.c needs. */
        struct kl_type type = rows->is_debezium ? KL_TYPE(JSON) : table->cols[i].type;
        kl_copy_add_column(&rows->columns, kl_slice_str(table->cols[i].name), type, false);
    }
    rows->field_schemas = kl_xcalloc(table->n_cols, sizeof(*rows->field_schemas));
    kl_copy_reader_init(&rows->reader, NULL, KL_COPY_JSON);
    rows->reader.names = &rows->columns;
    return rows;
}

void kl_connector__rows_free(struct kl_connector__rows *rows) {
    if (rows != NULL) {
        kl_copy_reader_deinit(&rows->reader);
        kl_copy_columns_free(&rows->columns);
        kl_buf_deinit(&rows->text);
        free(rows->field_schemas);
        free(rows->changes);
        free(rows);
    }
}

/* Copies rows->text into the arena. */
static enum kl_rc save_text(struct kl_connector__rows *rows, struct kl_slice *ret, struct kl_err *err) {
    *ret = rows->text.failed ? KL_SLICE_NONE : kl_arena_dup(rows->arena, kl_buf_view(&rows->text));
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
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

/* Sets rows->field_schemas from the schema of a row, which may be absent. */
static enum kl_rc use_schema(struct kl_connector__rows *rows, struct kl_slice schema, struct kl_err *err) {
    if (kl_slice_eq(schema, rows->schema)) {
        return KL_OK;
    }

    /* Turn the list of fields into an object, so that its names match the same columns as those of the row. */
    struct kl_json_walk walk;
    bool has_fields = kl_json_walk(&walk, kl_json_member(schema, KL_S("fields")), false);
    kl_buf_clear(&rows->text);
    kl_buf_putc(&rows->text, '{');
    for (struct kl_slice key, field; has_fields && kl_json_next(&walk, &key, &field);) {
        kl_buf_puts(&rows->text, rows->text.len > 1 ? "," : "");
        kl_buf_slice(&rows->text, kl_json_member(field, KL_S("field")));
        kl_buf_putc(&rows->text, ':');
        kl_buf_slice(&rows->text, field);
    }
    kl_buf_putc(&rows->text, '}');
    struct kl_slice object;
    KL_TRY(save_text(rows, &object, err));
    if (kl_copy_json_object(&rows->reader, object, err) != KL_OK) {
        return kl_fail(err, KL_E_TYPE, "the schema of the message is invalid");
    }

    for (size_t i = 0; i < rows->table->n_cols; i++) {
        rows->field_schemas[i] = rows->reader.cells[i].text;
    }
    rows->schema = schema;
    return KL_OK;
}

static bool has_value(const struct change *change, size_t column) {
    return (change->values[column].flags & KL_VAL_ABSENT) == 0;
}

static enum kl_rc mark_partial(struct kl_connector__rows *rows, struct change *change, size_t column,
    enum availability availability, struct kl_err *err) {
    if (change->partial == NULL) {
        change->partial = KL_ARENA_ARRAY(rows->arena, enum availability, rows->table->n_cols);
        KL_TRY_ALLOC(change->partial != NULL, err);
    }
    change->partial[column] = availability;
    return KL_OK;
}

/* Converts the reader's cell for column i, and stores it in the change. */
static enum kl_rc parse_value(
    struct kl_connector__rows *rows, const struct image *image, size_t i, struct change *change, struct kl_err *err) {
    const struct kl_column *column = &rows->table->cols[i];
    const struct kl_copy_cell *cell = &rows->reader.cells[i];
    if (cell->kind == KL_COPY_NULL) {
        if (image->has_ambiguous_null && kl_connector__lacks_placeholder(column, rows->field_schemas[i])) {
            return mark_partial(rows, change, i, UNCHANGED_OR_NULL, err);
        }
        change->values[i] = kl_val_null(column->type.id);
        return KL_OK;
    }
    if (image->may_be_partial && kl_connector__is_placeholder(cell->text)) {
        return column->pk_pos == 0 ? mark_partial(rows, change, i, UNCHANGED, err) : KL_OK;
    }

    struct kl_slice text = kl_arena_dup(rows->arena, cell->text);
    KL_TRY_ALLOC(text.ptr != NULL, err);
    if (!rows->is_debezium) {
        return kl_connector__parse_text(text, column->type, rows->arena, &change->values[i], err);
    }
    const struct kl_connector__field field = {text, rows->field_schemas[i], image->is_encoded};
    return kl_connector__decode_field(field, column->type, rows->arena, &change->values[i], err);
}

/* Returns which stored values of column i the deletion in the reader must not remove, or else AVAILABLE. */
static enum availability protection_of(const struct kl_connector__rows *rows, const struct image *image, size_t i) {
    const struct kl_column *column = &rows->table->cols[i];
    const struct kl_copy_cell *cell = &rows->reader.cells[i];
    unsigned type = column->type.id;
    /* A tombstone has only the key, whereas a column that an envelope lacks does not exist in the source. */
    if (!image->may_have_new_key || column->pk_pos > 0 || (cell->kind == KL_COPY_ABSENT && image->is_encoded)) {
        return AVAILABLE;
    }

    /* Only a placeholder in the same transaction reveals a loss. The text of JSON or an array can be much shorter than
     * its stored form, so its length proves nothing. */
    if (kl_connector__lacks_placeholder(column, rows->field_schemas[i]) ||
        (!image->has_insertion && (type == KL_T_JSON || type == KL_T_ARRAY))) {
        return OMITTED;
    }
    if (!image->has_insertion && (type == KL_T_TEXT || type == KL_T_BYTES)) {
        return OMITTED_UNLESS_INLINE;
    }
    bool may_be_filler =
        cell->kind == KL_COPY_ABSENT || cell->kind == KL_COPY_NULL || cell->text.len <= FILLER_BYTES_MAX;
    return may_be_filler ? OMITTED_IF_LARGE : AVAILABLE;
}

/* Adds the values that the change does not have yet, and sets its key if that is then complete. */
static enum kl_rc parse_values(struct kl_connector__rows *rows, const struct image *image, bool only_key,
    struct change *change, struct kl_err *err) {
    const struct kl_table *table = rows->table;
    if (rows->is_debezium) {
        KL_TRY(use_schema(rows, image->schema, err));
    }
    KL_TRY(kl_copy_json_object(&rows->reader, image->object, err));
    for (size_t i = 0; i < table->n_cols; i++) {
        const struct kl_copy_cell *cell = &rows->reader.cells[i];
        enum availability protection = protection_of(rows, image, i);
        if (protection != AVAILABLE) {
            KL_TRY(mark_partial(rows, change, i, protection, err));
        }
        /* The message may have the real value instead of a filler, which need not be valid. */
        if ((protection == OMITTED || protection == OMITTED_UNLESS_INLINE) && cell->kind != KL_COPY_ABSENT &&
            parse_value(rows, image, i, change, &(struct kl_err){0}) != KL_OK) {
            change->values[i] = kl_val_null(table->cols[i].type.id);
        }
        bool is_needed = !only_key || table->cols[i].pk_pos > 0;
        if (!is_needed || cell->kind == KL_COPY_ABSENT || has_value(change, i)) {
            continue;
        }
        enum kl_rc rc = parse_value(rows, image, i, change, err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "%s", table->cols[i].name);
            return rc;
        }
    }

    /* No text form contains a NUL byte, so that byte can separate the values. */
    kl_buf_clear(&rows->text);
    for (size_t i = 0; i < table->n_pk; i++) {
        if (change->values[table->pk[i]].null) {
            return KL_OK;
        }
        kl_val_to_text(&change->values[table->pk[i]], &rows->text);
        kl_buf_putc(&rows->text, '\0');
    }
    return table->n_pk > 0 ? save_text(rows, &change->key, err) : KL_OK;
}

/* Removes the envelope that Kafka Connect adds if schemas are enabled. */
static struct image unwrap(struct kl_slice json) {
    struct image image = {
        .object = kl_json_member(json, KL_S("payload")), .schema = kl_json_member(json, KL_S("schema"))};
    return image.object.ptr != NULL && image.schema.ptr != NULL ? image : (struct image){.object = json};
}

/* Parses a row into a change whose is_delete is set. A deletion uses only the primary key. The optional `message_key`
 * provides the key columns that the row lacks. */
static enum kl_rc parse_row(struct kl_connector__rows *rows, struct image row, struct kl_slice message_key,
    struct change *change, struct kl_err *err) {
    const struct kl_table *table = rows->table;
    if (rows->owner.len > 0 && kl_json_kind(row.object) == KL_JSON_OBJECT) {
        KL_TRY(parse_user(rows, row.object, &change->user, err));
    }
    change->values = KL_ARENA_ARRAY(rows->arena, struct kl_val, table->n_cols);
    KL_TRY_ALLOC(change->values != NULL, err);
    for (size_t i = 0; i < table->n_cols; i++) {
        change->values[i] = (struct kl_val){.null = true, .flags = KL_VAL_ABSENT};
    }

    KL_TRY(parse_values(rows, &row, change->is_delete, change, err));
    if (change->key.ptr == NULL && kl_json_kind(message_key) == KL_JSON_OBJECT) {
        struct image key = unwrap(message_key);
        key.is_encoded = row.is_encoded;
        key.may_be_partial = row.may_be_partial;
        KL_TRY(parse_values(rows, &key, true, change, err));
    }

    /* Only a plain JSON message may leave the key to the column's default. */
    if (change->key.ptr == NULL && (change->is_delete || rows->is_debezium)) {
        return kl_fail(err, KL_E_TYPE, "the message does not have the primary key of its row");
    }
    for (size_t i = 0; i < table->n_cols; i++) {
        if (has_value(change, i)) {
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_TYPE, "no field of the message matches a column");
}

/* Parses the key of a message without a value. It is a JSON object, or a single key column as text or JSON. */
static enum kl_rc parse_tombstone(struct kl_connector__rows *rows, const struct kl_connector__message *message,
    struct change *change, struct kl_err *err) {
    struct kl_slice key = message->key;
    const struct kl_table *table = rows->table;
    change->is_delete = true;
    if (key.ptr != NULL && kl_json_kind(key) == KL_JSON_OBJECT) {
        struct image row = unwrap(key);
        row.may_have_new_key = rows->is_debezium && !message->keeps_key;
        return parse_row(rows, row, KL_SLICE_NONE, change, err);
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
    return parse_row(rows, (struct image){.object = key}, KL_SLICE_NONE, change, err);
}

static void add_change(struct kl_connector__rows *rows, const struct change *change) {
    KL_GROW(rows->changes, rows->cap_changes, rows->n_changes + 1);
    rows->changes[rows->n_changes++] = *change;
}

/* Returns the row "before" or "after" of an envelope, with its schema. */
static struct image row_of(const struct image *envelope, struct kl_slice name) {
    struct image row = {.object = kl_json_member(envelope->object, name), .is_encoded = envelope->is_encoded};
    struct kl_json_walk walk;
    bool has_fields = kl_json_walk(&walk, kl_json_member(envelope->schema, KL_S("fields")), false);
    for (struct kl_slice key, field; has_fields && row.schema.ptr == NULL && kl_json_next(&walk, &key, &field);) {
        if (kl_json_has(kl_json_member(field, KL_S("field")), name)) {
            row.schema = field;
        }
    }
    return row;
}

/* Parses a Debezium envelope. If an update changes the key or the user, also adds the deletion of the old row. */
static enum kl_rc parse_envelope(struct kl_connector__rows *rows, const struct kl_connector__message *message,
    struct change *change, struct kl_err *err) {
    struct image envelope = unwrap(message->value);
    struct kl_slice op = kl_json_member(envelope.object, KL_S("op"));
    if (!kl_json_valid(message->value) || op.len != 3 || op.ptr[0] != '"' || strchr("crud", op.ptr[1]) == NULL) {
        KL_TRY(kl_json_check_depth(message->value, KL_E_TYPE, err));
        return kl_fail(err, KL_E_TYPE, "the message is not a Debezium envelope whose op is c, r, u or d");
    }
    struct kl_slice producer = kl_json_member(kl_json_member(envelope.object, KL_S("source")), KL_S("connector"));
    bool is_own = kl_json_has(producer, KL_S("kalamdb"));
    envelope.is_encoded = producer.ptr != NULL && !is_own;

    /* An update of the key is sent as "d" and "c", so only a snapshot is always complete. With REPLICA IDENTITY FULL,
     * an update has the old row, from which Debezium takes the unchanged values. */
    struct image before = row_of(&envelope, KL_S("before")), after = row_of(&envelope, KL_S("after"));
    after.may_be_partial = op.ptr[1] != 'r' && !is_own;
    if (kl_json_has(producer, KL_S("postgresql"))) {
        after.may_be_partial &= op.ptr[1] != 'c' || !message->keeps_key;
        after.has_ambiguous_null = op.ptr[1] == 'u' && kl_json_kind(before.object) != KL_JSON_OBJECT;
        before.has_insertion = message->has_insertion;
        before.may_have_new_key = op.ptr[1] == 'd' && (message->has_new_key || !message->keeps_key);
    }

    change->is_delete = op.ptr[1] == 'd';
    KL_TRY(parse_row(rows, change->is_delete ? before : after, message->key, change, err));
    if (op.ptr[1] != 'u') {
        return KL_OK;
    }
    struct change old = {.is_delete = true};
    enum kl_rc rc = parse_row(rows, before, KL_SLICE_NONE, &old, err);
    if (rc == KL_OK && (!kl_slice_eq(old.key, change->key) || !kl_slice_eq(old.user, change->user))) {
        add_change(rows, &old);
    }
    return rc == KL_E_TYPE ? KL_OK : kl_ignore_missing(rc); /* the old row is optional */
}

enum kl_rc kl_connector__rows_add(struct kl_connector__rows *rows, const struct kl_connector__message *message,
    struct kl_slice *ret_user, struct kl_err *err) {
    struct change change = {.user = KL_S("")};
    enum kl_rc rc;
    if (message->value.ptr == NULL) {
        if (rows->is_debezium && message->has_new_key) {
            return KL_OK; /* the row must remain if the previous message was rejected */
        }
        rc = parse_tombstone(rows, message, &change, err);
        if (rc == KL_E_TYPE && rows->is_debezium) {
            return KL_OK; /* the key may lack the user, but the previous message has deleted the row */
        }
    } else if (message->value.len > 0 && message->value.ptr[0] == '\0') {
        rc = kl_fail(err, KL_E_UNSUPPORTED, "the message is not JSON; Avro and schema registries are not supported");
    } else if (rows->is_debezium) {
        rc = parse_envelope(rows, message, &change, err);
    } else {
        rc = parse_row(rows, (struct image){.object = message->value}, KL_SLICE_NONE, &change, err);
    }
    *ret_user = change.user;
    if (rc == KL_OK) {
        add_change(rows, &change);
    }
    return rc;
}

/* ---- statements ---- */

/* Returns true if first[n] can be part of the same statement as the n changes before it. */
static bool can_join(const struct kl_table *table, const struct change *first, size_t n) {
    const struct change *next = &first[n];
    bool can = n < STATEMENT_ROWS && n * table->n_cols < STATEMENT_PARAMS && !first->is_delete && !next->is_delete &&
               first->partial == NULL && next->partial == NULL && kl_slice_eq(first->user, next->user);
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

/* A statement that is being generated. */
struct builder {
    const struct kl_table *table;
    struct kl_buf *sql;
    struct kl_val *params;
    size_t n_params;
};

static void put_param(struct builder *b, const char *prefix, struct kl_val value) {
    b->params[b->n_params++] = value;
    kl_buf_puts(b->sql, prefix);
    kl_buf_putc(b->sql, '$');
    kl_buf_u64(b->sql, b->n_params);
}

static void put_table(struct builder *b, const char *prefix) {
    put_name(b->sql, prefix, b->table->ns);
    put_name(b->sql, ".", b->table->name);
}

static void put_where(struct builder *b, const struct change *change) {
    KL_ASSERT(change->key.ptr != NULL);
    for (size_t i = 0; i < b->table->n_pk; i++) {
        put_name(b->sql, i == 0 ? " WHERE " : " AND ", b->table->cols[b->table->pk[i]].name);
        put_param(b, " = ", change->values[b->table->pk[i]]);
    }
}

/* Appends a query that divides by zero unless the stored row agrees with a partial change. Only a deletion accepts a
 * missing row. SQL has no other way to abort the transaction; kl_connector__rows_explain replaces the error. */
static void put_check(struct builder *b, const struct change *change) {
    put_table(b, change->is_delete ? "SELECT 1 / (1 - count(*)) FROM " : "SELECT 1 / count(*) FROM ");
    put_where(b, change);
    kl_buf_puts(b->sql, change->is_delete ? " AND NOT (true" : " AND (true");
    for (size_t i = 0; i < b->table->n_cols; i++) {
        enum availability availability = change->partial[i];
        if (availability != AVAILABLE && availability != UNCHANGED) {
            put_name(b->sql, " AND (", b->table->cols[i].name);
            kl_buf_puts(b->sql, " IS NULL");
            if (availability == OMITTED_IF_LARGE || availability == OMITTED_UNLESS_INLINE) {
                put_name(b->sql, " OR octet_length(", b->table->cols[i].name);
                kl_buf_printf(
                    b->sql, "::text) <= %d", availability == OMITTED_IF_LARGE ? LARGE_VALUE_BYTES : INLINE_VALUE_BYTES);
            }
            if (!change->values[i].null) { /* the message may have the real value instead of a filler */
                struct kl_type type = b->table->cols[i].type;
                const char *as_jsonb = type.id == KL_T_ARRAY ? "::jsonb[]" : "::jsonb"; /* json has no equality */
                const char *cast = kl_type_scalar(type).id == KL_T_JSON ? as_jsonb : "";
                put_name(b->sql, " OR ", b->table->cols[i].name);
                kl_buf_puts(b->sql, cast);
                put_param(b, " = ", change->values[i]);
                kl_buf_puts(b->sql, cast);
            }
            kl_buf_putc(b->sql, ')');
        }
    }
    kl_buf_putc(b->sql, ')');
}

/* Appends the UPDATE of a partial change. Unchanged columns are assigned to themselves, so the list is never empty. */
static void put_update(struct builder *b, const struct change *change) {
    put_table(b, "UPDATE ");
    for (size_t i = 0, assigned = 0; i < b->table->n_cols; i++) {
        const struct kl_column *column = &b->table->cols[i];
        if (change->partial[i] != AVAILABLE) {
            put_name(b->sql, assigned++ == 0 ? " SET " : ",", column->name);
            put_name(b->sql, " = ", column->name);
        } else if (has_value(change, i) && column->pk_pos == 0) {
            put_name(b->sql, assigned++ == 0 ? " SET " : ",", column->name);
            put_param(b, " = ", change->values[i]);
        }
    }
    put_where(b, change);
}

/* Appends an upsert of n rows. */
static void put_upsert(struct builder *b, const struct change *first, size_t n) {
    const struct kl_table *table = b->table;
    struct kl_buf *sql = b->sql;
    size_t width = 0, assigned = 0;
    put_table(b, "INSERT INTO ");
    for (size_t i = 0; i < table->n_cols; i++) {
        if (has_value(first, i)) {
            put_name(sql, width++ == 0 ? " (" : ",", table->cols[i].name);
        }
    }
    for (const struct change *change = first; change < first + n; change++) {
        const char *separator = change == first ? ") OVERRIDING SYSTEM VALUE VALUES (" : "),(";
        for (size_t i = 0; i < table->n_cols; i++) {
            if (has_value(change, i)) {
                put_param(b, separator, change->values[i]);
                separator = ",";
            }
        }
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

/* Generates the statement for n changes, or the check that precedes a partial change. */
static enum kl_rc build_statement(struct kl_connector__rows *rows, const struct change *first, size_t n, bool is_check,
    struct kl_connector_statement *ret, struct kl_err *err) {
    struct builder b = {.table = rows->table, .sql = &rows->text};
    b.params = KL_ARENA_ARRAY(rows->arena, struct kl_val, n * b.table->n_cols + 1);
    KL_TRY_ALLOC(b.params != NULL, err);

    kl_buf_clear(b.sql);
    if (b.table->type == KL_TABLE_USER) {
        put_param(&b, "EXECUTE AS USER ", kl_val_text(first->user));
        kl_buf_puts(b.sql, " (");
    }
    if (is_check) {
        put_check(&b, first);
    } else if (first->is_delete) {
        put_table(&b, "DELETE FROM ");
        put_where(&b, first);
    } else if (first->partial != NULL) {
        put_update(&b, first);
    } else {
        put_upsert(&b, first, n);
    }
    if (b.table->type == KL_TABLE_USER) {
        kl_buf_putc(b.sql, ')');
    }

    *ret = (struct kl_connector_statement){.params = b.params, .n_params = b.n_params};
    return save_text(rows, &ret->sql, err);
}

bool kl_connector__rows_explain(const struct kl_connector__rows *rows, struct kl_err *err) {
    bool has_check = false, has_deletion = false;
    for (size_t i = 0; i < rows->n_changes; i++) {
        has_check |= rows->changes[i].partial != NULL;
        has_deletion |= rows->changes[i].is_delete;
    }
    if (!has_check || err->state != KL_STATE_DIVISION_BY_ZERO) {
        return false;
    }
    kl_fail(err, KL_E_TYPE, "%s; set REPLICA IDENTITY FULL on the source table%s",
        has_deletion ? "the message may be a change of the key that would lose a value of the stored row"
                     : "the message omits a large value that cannot be determined from the stored row",
        has_deletion ? ", and update or delete the stored row as in the source" : "");
    return has_deletion;
}

enum kl_rc kl_connector__rows_finish(
    struct kl_connector__rows *rows, struct kl_connector_statement **ret, size_t *ret_n, struct kl_err *err) {
    *ret = KL_ARENA_ARRAY(rows->arena, struct kl_connector_statement, 2 * rows->n_changes + 1);
    *ret_n = 0;
    KL_TRY_ALLOC(*ret != NULL, err);
    for (size_t i = 0; i < rows->n_changes;) {
        size_t n = 1;
        while (i + n < rows->n_changes && can_join(rows->table, &rows->changes[i], n)) {
            n++;
        }
        if (rows->changes[i].partial != NULL) {
            KL_TRY(build_statement(rows, &rows->changes[i], n, true, &(*ret)[(*ret_n)++], err));
        }
        KL_TRY(build_statement(rows, &rows->changes[i], n, false, &(*ret)[(*ret_n)++], err));
        i += n;
    }
    return KL_OK;
}
