/* Messages are read from a snapshot and replaced in commits of limited size. */
#include "topic_log/erasure.h"
#include "topic_log/internal.h"

#include <stdlib.h>

#define ERASE_MAX 1000                /* maximum number of messages replaced in one commit */
#define ERASE_BYTES ((size_t)4 << 20) /* size of the replacements at which they are committed early */
#define RECORD_BYTES ((size_t)128 << 20)

/* A stored message. */
struct message {
    struct kl_topic *topic;
    struct kl_delivery at;
    struct kl_topic__head head;
    struct kl_slice rest; /* the bytes after the header */
};

/* The parts of a message that is stored as text (message.c). */
struct text {
    struct kl_slice key, value, origin;
};

static bool decode_text(struct kl_slice rest, struct text *ret) {
    struct kl_reader r;
    kl_reader_init(&r, rest);
    bool has_key = kl_read_u8(&r) != 0;
    struct kl_slice key = kl_read_lstr(&r);
    ret->key = has_key ? key : KL_SLICE_NONE;
    ret->value = kl_read_lstr(&r);
    ret->origin = kl_read_lstr(&r);
    return !r.failed;
}

/* Decodes the new and the previous row of a message, and returns a reference to their schema. Returns NULL if the
 * message has no row, or is corrupt, in which case it is never delivered either. */
static struct kl_table *decode_rows(struct kl_topic_log *ts, const struct message *m, struct kl_change *ret) {
    struct kl_topic__schema_id id = {.partition = m->at.partition};
    struct kl_table *t;
    if (!kl_topic__schema_of(&m->head, m->rest, &id.table, &id.version) ||
        kl_topic__find_schema(ts, m->topic, id, &t, &(struct kl_err){0}) != KL_OK) {
        return NULL;
    }
    struct kl_row_head head;
    *ret = (struct kl_change){.op = m->head.op, .table = t};
    if (kl_topic__split_rows(m->rest, ret) != KL_OK || kl_row_head(ret->new_row, ret->seq, &head) != KL_OK) {
        kl_table_unref(t);
        return NULL;
    }
    ret->prev_seq = head.prev_seq;
    return t;
}

/* ---- origins ---- */

static bool may_have_owner(const struct kl_table *t) {
    bool cascades = false;
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        cascades |= t->foreign_keys[i].rules.on_delete == KL_KEY_CASCADE;
    }
    return cascades || (t->options.owner_column != 0 && t->options.on_erase != KL_ON_ERASE_KEEP);
}

/* Appends the origin of a message about this version, or nothing if it has no schema. */
static void encode_origin(const struct kl_row_version *v, struct kl_buf *out) {
    const struct kl_table *t = v->schema;
    if (t == NULL || !kl_table_is_stored(t)) {
        return;
    }
    kl_auto_buf reduced = {0};
    struct kl_row_view row;
    bool has_row = v->row.len > 0 && kl_table_open_row(t, v->row, v->seq, &row) == KL_OK &&
                   kl_reduce_row_to_keys(t, &row, &reduced) == KL_OK;
    kl_buf_varint(out, t->id);
    kl_buf_lstr(out, t->qualified);
    kl_buf_le64(out, (uint64_t)t->created_us);
    kl_buf_u8(out, t->type == KL_TABLE_SHARED && may_have_owner(t));
    kl_buf_le64(out, (uint64_t)v->seq);
    kl_buf_lstr(out, has_row ? kl_buf_view(&reduced) : KL_SLICE_NONE);
}

static bool decode_origin(struct kl_slice origin, struct kl_row_version *ret) {
    struct kl_reader r;
    kl_reader_init(&r, origin);
    *ret = (struct kl_row_version){.table_id = (uint32_t)kl_read_varint(&r)};
    ret->table_name = kl_read_lstr(&r);
    ret->table_created_us = (int64_t)kl_read_le64(&r);
    ret->may_have_owner = kl_read_u8(&r) != 0;
    ret->seq = (int64_t)kl_read_le64(&r);
    ret->row = kl_read_lstr(&r);
    return !r.failed && ret->table_name.len > 0 && ret->seq > 0 && ret->seq < KL_PROVISIONAL_SEQ;
}

enum kl_rc kl_topic_origin_of(struct kl_topic_log *ts, const struct kl_topic *t, struct kl_delivery at,
    struct kl_arena *arena, struct kl_slice *ret) {
    struct message m = {.topic = (struct kl_topic *)t, .at = at};
    struct kl_topic__key key;
    kl_auto_pinned record = {0};
    kl_topic__message_key(&key, t->id, at.partition, at.offset);
    *ret = KL_SLICE_NONE;
    if (kl_kv_get(ts->store, NULL, KL_CF_LOG, kl_slice(key.data, key.len), &record, &(struct kl_err){0}) != KL_OK ||
        kl_topic__head_decode(record.value, &m.head, &m.rest) != KL_OK) {
        return KL_OK;
    }

    kl_auto_buf origin = {0};
    struct kl_change change;
    struct text text;
    kl_auto_table *schema = decode_rows(ts, &m, &change);
    if (schema != NULL) {
        const struct kl_row_version version = kl_row_version_of(schema, change.new_row, change.seq);
        encode_origin(&version, &origin);
    } else if (decode_text(m.rest, &text)) {
        kl_buf_slice(&origin, text.origin);
    }
    *ret = kl_arena_dup(arena, kl_buf_view(&origin));
    return ret->ptr != NULL ? KL_OK : KL_E_TOO_LARGE;
}

/* ---- replacing messages ---- */

struct erasure {
    struct kl_topic_log *ts;
    /* Appends the replacement of a message, or nothing if it stays unchanged. */
    enum kl_rc (*replace)(struct erasure *e, struct message *m, struct kl_buf *out, struct kl_err *err);
    const struct kl_map *users;
    struct kl_redactor *redactor;
    bool is_purge;        /* see kl_topic_log_purge */
    struct kl_slice user; /* user of the current message */
    struct kl_deadline until;
    struct kl_topic_op *ops; /* ERASE_MAX operations, of which `n` are not committed yet */
    size_t n;
    struct kl_arena records;
};

static enum kl_rc commit_replacements(struct erasure *e, struct kl_err *err) {
    enum kl_rc rc = e->n > 0 ? e->ts->commits.commit(e->ts->commits.ctx, e->ops, e->n, err) : KL_OK;
    e->n = 0;
    kl_arena_reset(&e->records);
    return rc;
}

/* Passes each message of a topic to e->replace, and commits the replacements. */
static enum kl_rc replace_in_topic(struct erasure *e, struct kl_topic *t, struct kl_err *err) {
    struct kl_topic__key prefix;
    kl_topic__message_key(&prefix, t->id, 0, 0);
    kl_auto_buf record;
    kl_buf_init(&record, RECORD_BYTES);
    kl_auto_iter *it = kl_iter_new(
        e->ts->store, &(struct kl_iter_options){.cf = KL_CF_LOG, .prefix = kl_slice(prefix.data, sizeof(t->id))});

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct message m = {.topic = t};
        KL_TRY(kl_deadline_check(&e->until, err));
        if (!kl_topic__is_message(kl_iter_key(it)) ||
            kl_topic__head_decode(kl_iter_value(it), &m.head, &m.rest) != KL_OK || m.head.op == KL_TOPIC__ERASED) {
            continue;
        }
        struct kl_reader key;
        kl_reader_init(&key, kl_slice_from(kl_iter_key(it), sizeof(t->id)));
        m.at.partition = kl_read_be16(&key);
        m.at.offset = kl_read_be64(&key);

        kl_buf_clear(&record);
        KL_TRY(e->replace(e, &m, &record, err));
        if (record.len == 0 || kl_slice_eq(kl_buf_view(&record), kl_iter_value(it))) {
            continue;
        }
        const struct kl_slice copy = record.failed ? KL_SLICE_NONE : kl_arena_dup(&e->records, kl_buf_view(&record));
        KL_TRY_ALLOC(copy.ptr != NULL, err);
        e->ops[e->n++] = (struct kl_topic_op){
            .kind = KL_TOPIC_REPLACE, .topic = t, .partition = m.at.partition, .offset = m.at.offset, .value = copy};
        if (e->n == ERASE_MAX || e->records.used >= ERASE_BYTES) {
            KL_TRY(commit_replacements(e, err));
        }
    }
    KL_TRY(kl_iter_status(it, err));
    return commit_replacements(e, err);
}

static enum kl_rc replace_in_all_topics(struct erasure *e, struct kl_catalog *catalog, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(catalog);
    enum kl_rc rc = KL_OK;
    e->ops = kl_xcalloc(ERASE_MAX, sizeof(*e->ops));
    kl_arena_init(&e->records, RECORD_BYTES);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_topics(cat); i++) {
        rc = replace_in_topic(e, kl_cat_topic_at(cat, i), err);
    }
    kl_arena_deinit(&e->records);
    free(e->ops);
    return rc;
}

/* ---- users ---- */

static enum kl_rc remove_user(struct erasure *e, struct message *m, struct kl_buf *out, struct kl_err *err) {
    if (kl_map_get(e->users, m->head.user) != NULL) {
        kl_topic__encode_erased(out, &m->head);
    } else if (m->head.actor.len > 0 && kl_map_get(e->users, m->head.actor) != NULL) {
        m->head.actor = KL_SLICE_NONE;
        kl_topic__head_encode(out, &m->head);
        kl_buf_slice(out, m->rest);
    }
    return KL_OK;
}

enum kl_rc kl_topic_log_erase_users(struct kl_topic_log *ts, struct kl_catalog *catalog, const struct kl_map *users,
    const _Atomic bool *stop, struct kl_err *err) {
    struct erasure e = {.ts = ts, .replace = remove_user, .users = users, .until.cancelled = stop};
    KL_TRY(replace_in_all_topics(&e, catalog, err));
    return kl_topic__sweep_dropped(ts, catalog, err);
}

/* ---- rows ---- */

/* Inspects a row of a message. Empties *row if it is erased, and points it to `buffer` if it loses only some values. */
static enum kl_rc redact_row(struct erasure *e, struct kl_table *t, struct kl_slice *row, int64_t seq,
    struct kl_buf *buffer, struct kl_err *err) {
    if (row->len == 0) {
        return KL_OK;
    }
    struct kl_row_version version = kl_row_version_of(t, *row, seq);
    version.user = e->user;
    struct kl_redaction redaction;
    KL_TRY(e->redactor->inspect(e->redactor, &version, &redaction, err));

    struct kl_row_view view;
    if (redaction.extent == KL_REDACT_ROW) {
        *row = KL_SLICE_NONE;
    } else if (redaction.n_columns > 0) {
        bool is_readable =
            kl_table_open_row(t, *row, seq, &view) == KL_OK && kl_redact_row(&redaction, t, &view, buffer) == KL_OK;
        *row = is_readable ? kl_buf_view(buffer) : KL_SLICE_NONE;
    }
    return KL_OK;
}

/* Appends the replacement of a message with stored rows, if the redactor selects either row. */
static enum kl_rc redact_change(
    struct erasure *e, const struct message *m, struct kl_change stored, struct kl_buf *out, struct kl_err *err) {
    kl_auto_buf new_row = {0};
    kl_auto_buf old_row = {0};
    struct kl_change c = stored;
    KL_TRY(redact_row(e, c.table, &c.new_row, c.seq, &new_row, err));
    KL_TRY(redact_row(e, c.table, &c.old_row, c.prev_seq, &old_row, err));
    if (c.new_row.ptr == stored.new_row.ptr && c.old_row.ptr == stored.old_row.ptr) {
        return KL_OK;
    }

    if (c.new_row.len > 0) {
        return kl_topic__encode_row(out, &m->head, &c, err);
    }
    if (c.op == KL_CHANGE_DELETE || e->is_purge) {
        return kl_topic__encode_key_row(out, m->head, &stored, err);
    }
    kl_topic__encode_erased(out, &m->head);
    return KL_OK;
}

/* Appends the replacement of a dead letter, if the redactor selects its origin. */
static enum kl_rc redact_text(struct erasure *e, const struct message *m, struct kl_buf *out, struct kl_err *err) {
    struct text text;
    struct kl_row_version version;
    if (!decode_text(m->rest, &text) || !decode_origin(text.origin, &version)) {
        return KL_OK;
    }
    version.topic = m->topic;
    version.user = e->user;
    struct kl_redaction redaction;
    KL_TRY(e->redactor->inspect(e->redactor, &version, &redaction, err));

    if (redaction.extent == KL_REDACT_ROW) {
        kl_topic__encode_erased(out, &m->head);
    } else if (redaction.n_columns > 0) {
        kl_auto_buf value = {0};
        kl_redact_json(&redaction, text.value, &value);

        /* The origin's own row may have a cleared key. */
        kl_auto_buf row = {0};
        kl_auto_buf origin = {0};
        version.schema = (struct kl_table *)redaction.table;
        KL_TRY(redact_row(e, version.schema, &version.row, version.seq, &row, err));
        encode_origin(&version, &origin);
        kl_topic__encode_text(out, &m->head, text.key, kl_buf_view(&value));
        kl_buf_lstr(out, kl_buf_view(&origin));
    }
    return KL_OK;
}

static enum kl_rc redact_message(struct erasure *e, struct message *m, struct kl_buf *out, struct kl_err *err) {
    e->user = m->head.user;
    if (m->head.op == KL_TOPIC__PUBLISHED) {
        return redact_text(e, m, out, err);
    }
    if ((e->user.len > 0 && !e->is_purge) || m->head.payload == KL_PAYLOAD_KEY ||
        m->head.payload == KL_TOPIC__KEY_ROW) {
        return KL_OK;
    }
    struct kl_change change;
    kl_auto_table *schema = decode_rows(e->ts, m, &change);
    return schema != NULL ? redact_change(e, m, change, out, err) : KL_OK;
}

enum kl_rc kl_topic_log_redact(
    struct kl_topic_log *ts, struct kl_catalog *catalog, struct kl_redactor *redactor, struct kl_err *err) {
    struct erasure e = {.ts = ts, .replace = redact_message, .redactor = redactor, .until.cancelled = redactor->stop};
    return replace_in_all_topics(&e, catalog, err);
}

enum kl_rc kl_topic_log_purge(
    struct kl_topic_log *ts, struct kl_catalog *catalog, struct kl_redactor *redactor, struct kl_err *err) {
    struct erasure e = {
        .ts = ts, .replace = redact_message, .redactor = redactor, .is_purge = true, .until.cancelled = redactor->stop};
    KL_TRY(replace_in_all_topics(&e, catalog, err));
    return kl_topic__sweep_dropped(ts, catalog, err);
}
