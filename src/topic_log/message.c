/* The storage format of messages, and their conversion to JSON for readers.
 *
 * Every record starts with this header (s is a length-prefixed string):
 *
 *     format u8 | operation u8 | payload u8 | varint bytes of earlier messages | varint Unix time in ms | s user
 *     | in format 2: cause u8 | s actor
 *
 * The messages of sources have format 2. So do those that a bound account has published: their cause is 0, and they
 * name the account as their actor, and also as their user, so that they are erased with it. All others have format 1.
 *
 * The rest depends on the kind of message:
 *
 *     payload full, diff or both      varint table id | varint schema version | _seq u64 le | s row | s previous row
 *     payload key, or published       has key u8 | s key | s value | s origin (erasure.h)
 *     erased                          nothing
 *
 * Trailing fields that are empty may be omitted. An erased or purged row has NULL in all but its key columns.
 *
 * The writer thread thus only copies row bytes that it already has. The JSON payload of a row contains:
 *
 *     full   every column, _seq, _deleted and _table ("ns:table")
 *     both   the members of full, and for an update _old with every column of the previous row
 *     key    the primary key columns
 *     diff   the primary key columns, _seq, _deleted, _table, and for the changed columns
 *            _changes: {"column": {"old": .., "new": ..}} */
#include "catalog/redaction.h"
#include "topic_log/internal.h"
#include "types/array.h"

#define FORMAT 1
#define FORMAT_CAUSE 2

void kl_topic__head_encode(struct kl_buf *out, const struct kl_topic__head *h) {
    kl_buf_u8(out, h->has_cause ? FORMAT_CAUSE : FORMAT);
    kl_buf_u8(out, h->op);
    kl_buf_u8(out, h->payload);
    kl_buf_varint(out, h->at);
    kl_buf_varint(out, (uint64_t)h->timestamp_ms);
    kl_buf_lstr(out, h->user);
    if (h->has_cause) {
        kl_buf_u8(out, h->cause);
        kl_buf_lstr(out, h->actor);
    }
}

enum kl_rc kl_topic__head_decode(struct kl_slice record, struct kl_topic__head *ret, struct kl_slice *ret_rest) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    *ret = (struct kl_topic__head){.op = kl_read_u8(&r), .payload = kl_read_u8(&r)};
    ret->at = kl_read_varint(&r);
    ret->timestamp_ms = (int64_t)kl_read_varint(&r);
    ret->user = kl_read_lstr(&r);
    ret->has_cause = format == FORMAT_CAUSE;
    if (ret->has_cause) {
        ret->cause = kl_read_u8(&r);
        ret->actor = kl_read_lstr(&r);
    }
    *ret_rest = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    bool bad = r.failed || (format != FORMAT && !ret->has_cause) || ret->cause >= KL_CAUSES ||
               ret->op > KL_TOPIC__ERASED || ret->payload > KL_TOPIC__KEY_ROW;
    return bad ? KL_E_CORRUPT : KL_OK;
}

/* ---- rows as JSON ---- */

static enum kl_rc open_row(const struct kl_table *t, struct kl_slice bytes, int64_t seq, struct kl_topic__row *ret) {
    *ret = (struct kl_topic__row){.table = t, .exists = bytes.len > 0};
    return ret->exists ? kl_table_open_row(t, bytes, seq, &ret->view) : KL_OK;
}

static enum kl_rc put_cell(struct kl_buf *out, const struct kl_topic__row *r, size_t col, struct kl_arena *arena) {
    struct kl_val v;
    KL_TRY(kl_table_get(r->table, &r->view, (unsigned)col, arena, &v));
    kl_val_to_json(&v, out);
    return KL_OK;
}

static void put_name(struct kl_buf *out, const char *name, bool *first) {
    if (!*first) {
        kl_buf_putc(out, ',');
    }
    *first = false;
    kl_json_str(out, kl_slice_str(name));
    kl_buf_putc(out, ':');
}

static enum kl_rc put_key_cells(
    struct kl_buf *out, const struct kl_topic__row *r, struct kl_arena *arena, bool *first) {
    for (size_t i = 0; i < r->table->n_pk; i++) {
        put_name(out, r->table->cols[r->table->pk[i]].name, first);
        KL_TRY(put_cell(out, r, r->table->pk[i], arena));
    }
    return KL_OK;
}

enum kl_rc kl_topic__put_key(struct kl_buf *out, const struct kl_topic__row *r, struct kl_arena *arena) {
    if (r->table->n_pk == 1) {
        struct kl_val v;
        KL_TRY(kl_table_get(r->table, &r->view, r->table->pk[0], arena, &v));
        kl_val_to_text(&v, out);
        return KL_OK;
    }
    bool first = true;
    kl_buf_putc(out, '{');
    KL_TRY(put_key_cells(out, r, arena, &first));
    kl_buf_putc(out, '}');
    return KL_OK;
}

static void put_system_cells(struct kl_buf *out, const struct kl_topic__row *r, bool deleted, bool *first) {
    put_name(out, "_seq", first);
    kl_buf_putc(out, '"');
    kl_buf_i64(out, r->view.head.seq);
    kl_buf_slice(
        out, deleted ? KL_S("\",\"_deleted\":true,\"_table\":\"") : KL_S("\",\"_deleted\":false,\"_table\":\""));
    kl_buf_puts(out, r->table->ns);
    kl_buf_putc(out, ':');
    kl_buf_puts(out, r->table->name);
    kl_buf_putc(out, '"');
}

/* Returns true if `c`, a column of a later version of `written`, was added with one value for all existing rows. */
static bool is_added(const struct kl_table *written, const struct kl_column *c) {
    for (size_t i = 0; i < written->n_cols; i++) {
        if (written->cols[i].id == c->id) {
            return false;
        }
    }
    /* A dropped or renamed column keeps its name in the message. */
    return kl_table_col(written, kl_slice_str(c->name)) < 0 && (c->nullable || !c->missing.null);
}

/* Appends the columns of a row, followed by those that were added in `newer`, which may be NULL. */
static enum kl_rc put_all_cells(struct kl_buf *out, const struct kl_topic__row *r, const struct kl_table *newer,
    struct kl_arena *arena, bool *first) {
    for (size_t i = 0; i < r->table->n_cols; i++) {
        put_name(out, r->table->cols[i].name, first);
        KL_TRY(put_cell(out, r, i, arena));
    }
    for (size_t i = 0; newer != NULL && i < newer->n_cols; i++) {
        if (is_added(r->table, &newer->cols[i])) {
            put_name(out, newer->cols[i].name, first);
            kl_val_to_json(&newer->cols[i].missing, out);
        }
    }
    return KL_OK;
}

/* Appends the "_changes" object with the old and new value of each changed column. Values are compared by their JSON
 * representation. */
static enum kl_rc put_changes(
    struct kl_buf *out, const struct kl_topic__row *now, const struct kl_topic__row *before, struct kl_arena *arena) {
    kl_auto_buf a = {0};
    kl_auto_buf b = {0};
    enum kl_rc rc = KL_OK;
    bool first = true;
    kl_buf_puts(out, ",\"_changes\":{");
    for (size_t i = 0; rc == KL_OK && i < now->table->n_cols; i++) {
        kl_buf_clear(&a);
        kl_buf_clear(&b);
        rc = now->exists ? put_cell(&a, now, i, arena) : KL_OK;
        if (rc == KL_OK && before->exists) {
            rc = put_cell(&b, before, i, arena);
        }
        if (a.failed || b.failed) {
            rc = KL_E_TOO_LARGE;
        }
        if (rc != KL_OK || (now->exists && before->exists && kl_slice_eq(kl_buf_view(&a), kl_buf_view(&b)))) {
            continue;
        }
        put_name(out, now->table->cols[i].name, &first);
        kl_buf_putc(out, '{');
        if (before->exists) {
            kl_buf_puts(out, "\"old\":");
            kl_buf_slice(out, kl_buf_view(&b));
        }
        if (now->exists) {
            kl_buf_puts(out, before->exists ? ",\"new\":" : "\"new\":");
            kl_buf_slice(out, kl_buf_view(&a));
        }
        kl_buf_putc(out, '}');
    }
    kl_buf_putc(out, '}');
    return rc;
}

/* Returns true if a reader needs the column type to restore a value from its JSON. Floats are included, because NaN is
 * written as a string. */
static bool needs_type(uint8_t id) {
    return kl_type_is_float(id) || kl_type_is_temporal(id) || id == KL_T_JSON || id == KL_T_FILE || id == KL_T_BYTES;
}

/* Adds a column to a JSON object such as {"sent_at":"Timestamp"}, if JSON cannot represent its type natively. The
 * object starts at offset `from`, and is complete after each call. Nothing is written until the first such column. */
static void add_type(struct kl_buf *out, size_t from, struct kl_slice column, struct kl_type type) {
    if (!needs_type(kl_type_scalar(type).id) || out->failed) {
        return;
    }
    bool is_first = out->len == from;
    out->len -= !is_first;
    kl_buf_putc(out, is_first ? '{' : ',');
    kl_json_str(out, column);
    kl_buf_putc(out, ':');
    kl_type_json_name(type, out);
    kl_buf_putc(out, '}');
}

/* ---- writing ---- */

/* Appends the body of a KL_PAYLOAD_KEY message: the key as text, and the primary key columns as a JSON object. */
static enum kl_rc put_key_message(struct kl_buf *out, const struct kl_change *c, struct kl_arena *arena) {
    struct kl_topic__row r;
    struct kl_buf key = {0}, value = {0};
    bool first = true;
    enum kl_rc rc = open_row(c->table, c->new_row, c->seq, &r);
    if (rc == KL_OK) {
        rc = kl_topic__put_key(&key, &r, arena);
    }
    kl_buf_putc(&value, '{');
    if (rc == KL_OK) {
        rc = put_key_cells(&value, &r, arena, &first);
    }
    kl_buf_putc(&value, '}');
    kl_buf_u8(out, c->table->n_pk > 0);
    kl_buf_lstr(out, kl_buf_view(&key));
    kl_buf_lstr(out, kl_buf_view(&value));
    out->failed |= key.failed || value.failed;
    kl_buf_deinit(&key);
    kl_buf_deinit(&value);
    return rc;
}

static void put_rows(struct kl_buf *out, const struct kl_change *c, struct kl_slice new_row, struct kl_slice old_row) {
    kl_buf_varint(out, c->table->id);
    kl_buf_varint(out, c->table->version);
    kl_buf_le64(out, (uint64_t)c->seq);
    kl_buf_lstr(out, new_row);
    kl_buf_lstr(out, old_row);
}

enum kl_rc kl_topic__encode_key_row(
    struct kl_buf *out, struct kl_topic__head head, const struct kl_change *c, struct kl_err *err) {
    kl_auto_buf key_row = {0};
    struct kl_row_view row;
    if (kl_table_open_row(c->table, c->new_row, c->seq, &row) != KL_OK ||
        kl_redact_row(&(struct kl_redaction){.extent = KL_REDACT_ROW}, c->table, &row, &key_row) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "cannot decode a row of table \"%.*s\"", KL_FMT(c->table->qualified));
    }
    head.payload = KL_TOPIC__KEY_ROW;
    kl_topic__head_encode(out, &head);
    put_rows(out, c, kl_buf_view(&key_row), KL_SLICE_NONE);
    return KL_OK;
}

enum kl_rc kl_topic__encode_row(
    struct kl_buf *out, const struct kl_topic__head *head, const struct kl_change *c, struct kl_err *err) {
    if (c->is_erasure && c->op == KL_CHANGE_DELETE && head->payload != KL_PAYLOAD_KEY) {
        return kl_topic__encode_key_row(out, *head, c, err);
    }
    kl_topic__head_encode(out, head);
    if (head->payload == KL_PAYLOAD_KEY) {
        struct kl_arena arena;
        kl_arena_init(&arena, 0);
        enum kl_rc rc = put_key_message(out, c, &arena);
        kl_arena_deinit(&arena);
        if (rc != KL_OK) {
            return kl_fail(err, rc, "cannot decode a row of table \"%.*s\"", KL_FMT(c->table->qualified));
        }
        return KL_OK;
    }
    put_rows(out, c, c->new_row, head->payload != KL_PAYLOAD_FULL && !c->is_erasure ? c->old_row : KL_SLICE_NONE);
    return KL_OK;
}

void kl_topic__encode_erased(struct kl_buf *out, const struct kl_topic__head *head) {
    kl_topic__head_encode(
        out, &(struct kl_topic__head){.op = KL_TOPIC__ERASED, .at = head->at, .timestamp_ms = head->timestamp_ms});
}

void kl_topic__encode_text(
    struct kl_buf *out, const struct kl_topic__head *head, struct kl_slice key, struct kl_slice value) {
    kl_topic__head_encode(out, head);
    kl_buf_u8(out, key.ptr != NULL);
    kl_buf_lstr(out, key);
    kl_buf_lstr(out, value);
}

/* ---- reading ---- */

static bool has_row(const struct kl_topic__head *h) {
    return h->op < KL_TOPIC__PUBLISHED && h->payload != KL_PAYLOAD_KEY;
}

bool kl_topic__schema_of(
    const struct kl_topic__head *head, struct kl_slice rest, uint32_t *ret_table, uint32_t *ret_version) {
    struct kl_reader r;
    kl_reader_init(&r, rest);
    if (!has_row(head)) {
        return false;
    }
    *ret_table = (uint32_t)kl_read_varint(&r);
    *ret_version = (uint32_t)kl_read_varint(&r);
    return !r.failed;
}

enum kl_rc kl_topic__split_rows(struct kl_slice rest, struct kl_change *ret) {
    struct kl_reader r;
    kl_reader_init(&r, rest);
    kl_read_varint(&r);
    kl_read_varint(&r);
    ret->seq = (int64_t)kl_read_le64(&r);
    ret->new_row = kl_read_lstr(&r);
    ret->old_row = kl_read_lstr(&r);
    return r.failed || ret->new_row.len == 0 ? KL_E_CORRUPT : KL_OK;
}

enum kl_rc kl_topic__open_rows(struct kl_slice rest, const struct kl_table *table, struct kl_topic__row *ret_now,
    struct kl_topic__row *ret_before) {
    struct kl_change c;
    KL_TRY(kl_topic__split_rows(rest, &c));
    KL_TRY(open_row(table, c.new_row, c.seq, ret_now));
    return open_row(table, c.old_row, ret_now->view.head.prev_seq, ret_before);
}

/* Renders a row message into `text`: first the key, whose length is returned in *ret_key_len, then the JSON payload. */
static enum kl_rc decode_row(const struct kl_topic__head *head, struct kl_slice rest, struct kl_topic__versions table,
    struct kl_buf *text, size_t *ret_key_len, struct kl_arena *arena) {
    struct kl_topic__row now, before;
    bool first = true;
    KL_TRY(kl_topic__open_rows(rest, table.written, &now, &before));
    KL_TRY(kl_topic__put_key(text, &now, arena));
    *ret_key_len = text->len;
    kl_buf_putc(text, '{');
    bool deleted = head->op == KL_CHANGE_DELETE;
    if (head->payload == KL_TOPIC__KEY_ROW) {
        KL_TRY(put_key_cells(text, &now, arena, &first));
        put_system_cells(text, &now, deleted, &first);
    } else if (head->payload != KL_PAYLOAD_DIFF) {
        KL_TRY(put_all_cells(text, deleted && before.exists ? &before : &now, table.newer, arena, &first));
        put_system_cells(text, &now, deleted, &first);
        if (!deleted && before.exists) {
            first = true;
            kl_buf_puts(text, ",\"_old\":{");
            KL_TRY(put_all_cells(text, &before, table.newer, arena, &first));
            kl_buf_putc(text, '}');
        }
    } else {
        KL_TRY(put_key_cells(text, &now, arena, &first));
        put_system_cells(text, &now, deleted, &first);
        /* For a deletion, the stored row holds the deleted values, which are reported as the old ones. */
        struct kl_topic__row previous = deleted ? now : before;
        now.exists = !deleted;
        KL_TRY(put_changes(text, &now, &previous, arena));
    }
    kl_buf_putc(text, '}');
    return KL_OK;
}

static enum kl_rc decode_text(struct kl_slice rest, struct kl_message *ret) {
    struct kl_reader r;
    kl_reader_init(&r, rest);
    bool has_key = kl_read_u8(&r) != 0;
    struct kl_slice key = kl_read_lstr(&r);
    ret->key = has_key ? key : KL_SLICE_NONE;
    ret->payload = kl_read_lstr(&r);
    ret->types = KL_SLICE_NONE;
    return r.failed ? KL_E_CORRUPT : KL_OK;
}

enum kl_rc kl_topic__decode(const struct kl_topic__head *head, struct kl_slice rest, struct kl_topic__versions versions,
    struct kl_arena *arena, struct kl_buf *text, struct kl_message *ret, struct kl_err *err) {
    enum kl_rc rc;
    if (head->op == KL_TOPIC__ERASED) {
        ret->exhausted = true;
        return KL_OK;
    }
    ret->op = head->op == KL_TOPIC__PUBLISHED ? "publish" : kl_change_op_name((enum kl_change_op)head->op);
    const bool has_publisher = head->op == KL_TOPIC__PUBLISHED && head->has_cause;
    ret->user = has_publisher ? KL_S("") : head->user; /* a worker would act as that user */
    ret->cause = head->has_cause && !has_publisher ? kl_slice_str(kl_cause_name(head->cause)) : KL_SLICE_NONE;
    ret->actor = head->actor.len > 0 ? head->actor : KL_SLICE_NONE;
    ret->timestamp_ms = head->timestamp_ms;
    if (has_row(head)) {
        const struct kl_table *table = versions.written, *newer = versions.newer;
        size_t key_len = 0;
        rc = decode_row(head, rest, versions, text, &key_len, arena);
        size_t end = text->len;
        for (size_t i = 0; i < table->n_cols; i++) {
            add_type(text, end, kl_slice_str(table->cols[i].name), table->cols[i].type);
        }
        for (size_t i = 0; newer != NULL && i < newer->n_cols; i++) {
            if (is_added(table, &newer->cols[i])) {
                add_type(text, end, kl_slice_str(newer->cols[i].name), newer->cols[i].type);
            }
        }
        if (rc == KL_OK && text->failed) {
            rc = KL_E_TOO_LARGE;
        }
        ret->key = table->n_pk > 0 ? kl_slice(text->data, key_len) : KL_SLICE_NONE;
        ret->payload = kl_slice(text->data + key_len, end - key_len);
        ret->types = kl_slice_from(kl_buf_view(text), end);
    } else {
        rc = decode_text(rest, ret);
    }
    return rc == KL_OK ? KL_OK : kl_fail(err, rc, "cannot decode the stored topic message");
}
