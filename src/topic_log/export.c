#include "topic_log/export.h"
#include "base/json.h"
#include "topic_log/internal.h"
#include "types/array.h"

enum kl_rc kl_topic_peek(
    struct kl_topic_log *ts, struct kl_topic_cursor *cursor, enum kl_topic_peek *ret, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    const struct kl_topic_op op = {.topic = cursor->topic, .group = cursor->group, .partition = cursor->partition};
    KL_TRY(kl_topic__lock_group(ts, &op, &s, &p, err));
    if (p->epoch == 0) {
        p->epoch = kl_random_u64() | 1;
    }
    if (cursor->epoch == 0) {
        cursor->epoch = p->epoch;
    }
    cursor->trimmed += p->trimmed;
    p->trimmed = 0;
    p->untracked_end = kl_topic__log(s, cursor->partition)->end; /* lets SET GROUP .. SKIP acknowledge these messages */

    cursor->floor = p->floor;
    cursor->end = p->untracked_end;
    cursor->offset = kl_progress_skip_done(p, cursor->offset);
    if (cursor->epoch != p->epoch) {
        *ret = KL_PEEK_MOVED;
    } else {
        *ret = cursor->offset < cursor->end ? KL_PEEK_MESSAGE : KL_PEEK_END;
    }
    pthread_mutex_unlock(&ts->state_lock);
    return KL_OK;
}

enum kl_rc kl_topic_advance(
    struct kl_topic_log *ts, struct kl_topic_cursor *cursor, struct kl_fair_scan *ret, struct kl_err *err) {
    ret->from = cursor->offset;
    ret->to = cursor->end;
    KL_TRY(kl_topic__scan(ts, cursor->topic->id, cursor->partition, ret, err));

    struct kl_topic__state *s;
    struct kl_progress *p;
    const struct kl_topic_op op = {.topic = cursor->topic, .group = cursor->group, .partition = cursor->partition};
    KL_TRY(kl_topic__lock_group(ts, &op, &s, &p, err));
    size_t n = 0;
    for (size_t i = 0; i < ret->n; i++) {
        kl_progress_skip_gap(p, cursor->offset, ret->messages[i].offset);
        cursor->offset = ret->messages[i].offset + 1;
        if (!kl_progress_is_done(p, ret->messages[i].offset)) {
            ret->messages[n++] = ret->messages[i];
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    ret->n = n;
    cursor->offset = ret->to;
    return KL_OK;
}

/* ---- values ---- */

static void put_timestamp(int64_t us, struct kl_buf *out) {
    int64_t fraction = (us % KL_US_PER_SEC + KL_US_PER_SEC) % KL_US_PER_SEC;
    struct kl_buf seconds = kl_buf_on((char[48]){0}, 48);
    kl_rfc3339(&seconds, us - fraction);
    kl_buf_printf(out, "%.*s.%06dZ", (int)(seconds.len - strlen("+00:00")), seconds.data, (int)fraction);
}

static void put_element(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    kl_topic_export_value(v, out);
}

void kl_topic_export_value(const struct kl_val *v, struct kl_buf *out) {
    if (!v->null && v->type == KL_T_ARRAY) {
        kl_array_to_json(v, put_element, KL_TIME_DEFAULTS, out);
        return;
    }
    if (!v->null && (v->type == KL_T_JSON || v->type == KL_T_FILE) && kl_json_valid(kl_val_slice(v))) {
        kl_buf_slice(out, kl_val_slice(v));
        return;
    }
    if (v->null || (v->type != KL_T_BYTES && !kl_type_is_temporal(v->type))) {
        kl_val_to_json(v, out);
        return;
    }
    kl_buf_putc(out, '"');
    if (v->type == KL_T_BYTES) {
        kl_base64_encode(out, kl_val_slice(v), false);
    } else if ((v->type == KL_T_TIMESTAMP || v->type == KL_T_DATETIME) && kl_val_infinity_sign(v) == 0) {
        put_timestamp(v->i, out);
    } else {
        kl_val_to_text(v, out);
    }
    kl_buf_putc(out, '"');
}

/* ---- messages ---- */

/* Moves the buffer's contents into the arena, and clears the buffer. */
static enum kl_rc save_text(struct kl_buf *text, struct kl_arena *arena, struct kl_slice *ret) {
    *ret = text->failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(text));
    kl_buf_clear(text);
    return ret->ptr != NULL ? KL_OK : KL_E_TOO_LARGE;
}

/* Converts a message that is stored as text: a published value or a primary key. */
static enum kl_rc export_text(const struct kl_topic__head *head, struct kl_slice rest, struct kl_arena *arena,
    struct kl_buf *text, struct kl_topic_event *ret) {
    struct kl_message m = {0};
    KL_TRY(kl_topic__decode(head, rest, (struct kl_topic__versions){0}, arena, text, &m, NULL));
    ret->key = m.key;
    if (head->op == KL_TOPIC__PUBLISHED) {
        ret->value = m.payload;
        return KL_OK;
    }
    kl_buf_slice(text, m.payload);
    return save_text(text, arena, &ret->row);
}

/* Converts a row, or only its primary key, to a JSON object. */
static enum kl_rc export_row(
    const struct kl_topic__row *row, bool only_key, struct kl_arena *arena, struct kl_buf *text, struct kl_slice *ret) {
    kl_buf_putc(text, '{');
    for (unsigned i = 0; i < (only_key ? row->table->n_pk : row->table->n_cols); i++) {
        unsigned column = only_key ? row->table->pk[i] : i;
        struct kl_val v;
        KL_TRY(kl_table_get(row->table, &row->view, column, arena, &v));
        kl_buf_puts(text, i > 0 ? "," : "");
        kl_json_str(text, kl_slice_str(row->table->cols[column].name));
        kl_buf_putc(text, ':');
        kl_topic_export_value(&v, text);
    }
    kl_buf_putc(text, '}');
    return save_text(text, arena, ret);
}

/* Converts a message that contains stored rows. */
static enum kl_rc export_change(const struct kl_topic__head *head, struct kl_slice rest, const struct kl_table *table,
    struct kl_arena *arena, struct kl_buf *text, struct kl_topic_event *ret) {
    struct kl_topic__row now, before;
    KL_TRY(kl_topic__open_rows(rest, table, &now, &before));
    kl_buf_slice(text, table->qualified);
    KL_TRY(save_text(text, arena, &ret->source));
    if (table->n_pk > 0) {
        KL_TRY(kl_topic__put_key(text, &now, arena));
        KL_TRY(save_text(text, arena, &ret->key));
    }
    ret->seq = now.view.head.seq;
    ret->previous_seq = now.view.head.prev_seq;
    ret->table_id = table->id;
    ret->is_shared = kl_table_is_shared(table);
    KL_TRY(export_row(&now, true, arena, text, &ret->primary_key));
    if (head->op == KL_CHANGE_UPDATE && before.exists) {
        KL_TRY(export_row(&before, false, arena, text, &ret->old));
    }
    /* The tombstone of a user who is over quota may lack values that the previous version has. */
    return export_row(head->op == KL_CHANGE_DELETE && before.exists ? &before : &now,
        head->payload == KL_TOPIC__KEY_ROW, arena, text, &ret->row);
}

enum kl_rc kl_topic__find_schema(struct kl_topic_log *ts, const struct kl_topic *topic, struct kl_topic__schema_id id,
    struct kl_table **ret, struct kl_err *err) {
    struct kl_topic__state *s;
    pthread_mutex_lock(&ts->state_lock);
    enum kl_rc rc = kl_topic__state_get(ts, topic->id, topic->options.partitions, &s, err);
    if (rc == KL_OK) {
        rc = kl_topic__schema(ts, s, id, ret, err);
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

bool kl_topic_is_erased(struct kl_topic_log *ts, const struct kl_topic_cursor *cursor, uint64_t offset) {
    struct kl_topic__head head;
    enum kl_rc rc = kl_topic__read_head(ts, cursor->topic->id, cursor->partition, offset, &head, &(struct kl_err){0});
    return rc == KL_E_NOT_FOUND || (rc == KL_OK && head.op == KL_TOPIC__ERASED);
}

enum kl_rc kl_topic_read_event(struct kl_topic_log *ts, const struct kl_topic_cursor *cursor, uint64_t offset,
    struct kl_arena *arena, struct kl_topic_event *ret, struct kl_err *err) {
    struct kl_topic__key key;
    struct kl_pinned pinned;
    kl_topic__message_key(&key, cursor->topic->id, cursor->partition, offset);
    KL_TRY(kl_kv_get(ts->store, NULL, KL_CF_LOG, kl_slice(key.data, key.len), &pinned, err));
    struct kl_slice record = kl_arena_dup(arena, pinned.value), rest;
    kl_pinned_release(&pinned);
    KL_TRY_ALLOC(record.ptr != NULL, err);

    struct kl_topic__head head;
    if (kl_topic__head_decode(record, &head, &rest) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "the message is corrupt");
    }
    if (head.op == KL_TOPIC__ERASED) {
        return KL_E_NOT_FOUND;
    }
    *ret = (struct kl_topic_event){.op = head.op == KL_TOPIC__PUBLISHED ? "publish" : kl_change_op_name(head.op),
        .source = cursor->topic->qualified,
        .timestamp_ms = head.timestamp_ms,
        .user = head.user,
        .actor = head.actor,
        .cause = head.cause};

    struct kl_buf text;
    uint32_t id, version;
    enum kl_rc rc;
    kl_buf_init(&text, KL_PAYLOAD_MAX);
    if (kl_topic__schema_of(&head, rest, &id, &version)) {
        struct kl_table *table;
        KL_TRY(kl_topic__find_schema(
            ts, cursor->topic, (struct kl_topic__schema_id){cursor->partition, id, version}, &table, err));
        rc = export_change(&head, rest, table, arena, &text, ret);
        kl_table_unref(table);
    } else {
        rc = export_text(&head, rest, arena, &text, ret);
    }
    kl_buf_deinit(&text);
    if (rc == KL_E_TOO_LARGE) {
        return kl_fail(err, rc, "the row exceeds the limit of %u MiB as JSON", KL_PAYLOAD_MAX >> 20);
    }
    return rc == KL_OK ? KL_OK : kl_fail(err, rc, "cannot decode the stored topic message");
}
