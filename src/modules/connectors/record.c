/* The records of connectors. Both keys consist of the record's kind and the connector's qualified name.
 *
 *   definition  u8 format (1) | u8 state | u8 owns topic | u64 id | v version | i64 created | v topic id | s topic
 *               | s kind | s address | s error | v options, each: s name | u8 sealed | s value
 *               | if incoming: u8 direction | s target | s position | s skip position
 *   status      u8 format (1) | v done | v given up | v lost | v time of loss | v retrying since | s error
 *               | if incoming, or since format 27: v lag | v time of the position
 *               | since format 27: v time of the error
 *
 * The position is part of the definition, so that a backup has the position that matches its rows.
 *
 * Integers are little-endian, `v` is a varint, and `s` is a string with a varint length. */
#include "modules/connectors/internal.h"

#include <stdio.h>

#define FORMAT 1
#define KEY_BYTES 256

const char *kl_connector_state_name(enum kl_connector_state state) {
    static const char *const names[] = {"running", "paused", "failed", "retrying"};
    KL_ASSERT(state < KL_LEN(names));
    return names[state];
}

struct kl_slice kl_connector_namespace(struct kl_slice name) {
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    return kl_slice(name.ptr, dot != NULL ? (size_t)(dot - name.ptr) : 0);
}

struct kl_slice kl_connector_group(const struct kl_connector *c, char buffer[KL_GROUP_NAME_MAX + 1]) {
    snprintf(buffer, KL_GROUP_NAME_MAX + 1, KL_CONNECTOR_GROUP_PREFIX "%s", c->name);
    return kl_slice_str(buffer);
}

const char *kl_connector_option(const struct kl_connector *c, const char *name, const char *absent) {
    for (size_t i = 0; i < c->n_options; i++) {
        if (strcmp(c->options[i].name, name) == 0) {
            return c->options[i].value;
        }
    }
    return absent;
}

const struct kl_table *kl_connector_target_table(const struct kl_connector *c, const struct kl_cat *cat) {
    if (c->direction != KL_CONNECTOR_TO_TABLE) {
        return NULL;
    }
    struct kl_slice target = kl_slice_str(c->target), ns = kl_connector_namespace(target);
    return kl_cat_table(cat, ns, kl_slice_from(target, ns.len + 1));
}

struct kl_topic *kl_connector_dead_letter(const struct kl_connector *c, const struct kl_cat *cat) {
    const struct kl_topic *topic = kl_cat_topic_named(cat, c->topic);
    return kl_cat_topic_named(
        cat, kl_connector_option(c, "dead_letter", topic != NULL ? topic->options.dead_letter : NULL));
}

/* Builds a key. Truncation is harmless, because no connector has such a long name. */
static struct kl_slice key_of(enum kl_meta_kind kind, struct kl_slice name, char buffer[KEY_BYTES]) {
    name = kl_slice_head(name, KEY_BYTES - 1);
    buffer[0] = (char)kind;
    memcpy(buffer + 1, name.ptr, name.len);
    return kl_slice(buffer, 1 + name.len);
}

/* Adds a record to the batch, and frees the buffer. */
static void put_record(struct kl_batch *batch, enum kl_meta_kind kind, const char *name, struct kl_buf *record) {
    char key[KEY_BYTES];
    KL_ASSERT(!record->failed);
    kl_batch_put(batch, KL_CF_META, key_of(kind, kl_slice_str(name), key), kl_buf_view(record));
    kl_buf_deinit(record);
}

/* ---- definitions ---- */

void kl_connector_encode(const struct kl_connector *c, struct kl_buf *out) {
    kl_buf_u8(out, FORMAT);
    kl_buf_u8(out, (uint8_t)c->state);
    kl_buf_u8(out, c->owns_topic);
    kl_buf_le64(out, c->id);
    kl_buf_varint(out, c->version);
    kl_buf_le64(out, (uint64_t)c->created_us);
    kl_buf_varint(out, c->topic_id);
    kl_buf_lstr(out, kl_slice_str(c->topic));
    kl_buf_lstr(out, kl_slice_str(c->kind));
    kl_buf_lstr(out, kl_slice_str(c->address));
    kl_buf_lstr(out, kl_slice_str(c->error));
    kl_buf_varint(out, c->n_options);
    for (size_t i = 0; i < c->n_options; i++) {
        kl_buf_lstr(out, kl_slice_str(c->options[i].name));
        kl_buf_u8(out, c->options[i].sealed);
        kl_buf_lstr(out, kl_slice_str(c->options[i].value));
    }
    if (c->direction != KL_CONNECTOR_OUTGOING) {
        kl_buf_u8(out, (uint8_t)c->direction);
        kl_buf_lstr(out, kl_slice_str(c->target));
        kl_buf_lstr(out, kl_slice_str(c->position));
        kl_buf_lstr(out, kl_slice_str(c->skip_position));
    }
}

static const char *read_text(struct kl_reader *r, struct kl_arena *arena) {
    struct kl_slice text = kl_arena_dup(arena, kl_read_lstr(r));
    r->failed |= text.ptr == NULL || text.len > (size_t)2 * KL_CONNECTOR_TEXT_MAX;
    return text.ptr;
}

enum kl_rc kl_connector_decode(struct kl_slice name, struct kl_slice record, struct kl_arena *arena,
    struct kl_connector *ret, struct kl_err *err) {
    struct kl_connector c = {.name = kl_arena_dup(arena, name).ptr};
    struct kl_reader r;
    KL_TRY_ALLOC(c.name != NULL, err);
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    c.state = kl_read_u8(&r);
    c.owns_topic = kl_read_u8(&r);
    c.id = kl_read_le64(&r);
    c.version = kl_read_varint(&r);
    c.created_us = (int64_t)kl_read_le64(&r);
    c.topic_id = (uint32_t)kl_read_varint(&r);
    c.topic = read_text(&r, arena);
    c.kind = read_text(&r, arena);
    c.address = read_text(&r, arena);
    c.error = read_text(&r, arena);
    c.n_options = kl_read_varint(&r);
    r.failed |= c.n_options > KL_CONNECTOR_OPTIONS_MAX;
    for (size_t i = 0; !r.failed && i < c.n_options; i++) {
        c.options[i].name = read_text(&r, arena);
        c.options[i].sealed = kl_read_u8(&r);
        c.options[i].value = read_text(&r, arena);
    }
    if (!r.failed && r.ptr != r.end) {
        c.direction = kl_read_u8(&r);
        c.target = read_text(&r, arena);
        c.position = read_text(&r, arena);
        c.skip_position = read_text(&r, arena);
        r.failed |= c.direction != KL_CONNECTOR_TO_TABLE && c.direction != KL_CONNECTOR_TO_TOPIC;
    }
    if (r.failed || r.ptr != r.end || format != FORMAT || c.state > KL_CONNECTOR_FAILED) {
        return kl_fail(err, KL_E_CORRUPT, "the record of connector \"%.*s\" is corrupt", KL_FMT(name));
    }
    *ret = c;
    return KL_OK;
}

static enum kl_rc decode_stored(struct kl_slice name, struct kl_slice record, struct kl_arena *arena,
    struct kl_connector *ret, struct kl_err *err) {
    if (kl_connector_decode(name, record, arena, ret, NULL) != KL_OK) {
        *ret = (struct kl_connector){.name = kl_arena_dup(arena, name).ptr,
            .kind = "",
            .address = "",
            .topic = "",
            .state = KL_CONNECTOR_FAILED,
            .error = "the connector's record is corrupt; drop the connector and create it again"};
    }
    return ret->name != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_connector_get(
    struct kl_kv *store, struct kl_slice name, struct kl_arena *arena, struct kl_connector *ret, struct kl_err *err) {
    char key[KEY_BYTES];
    struct kl_pinned record;
    enum kl_rc rc = kl_kv_get(store, NULL, KL_CF_META, key_of(KL_META_CONNECTOR, name, key), &record, err);
    if (rc == KL_E_NOT_FOUND) {
        kl_fail_state(err, rc, KL_STATE_UNDEFINED_OBJECT, "connector \"%.*s\" does not exist", KL_FMT(name));
    }
    KL_TRY(rc);
    rc = decode_stored(name, record.value, arena, ret, err);
    kl_pinned_release(&record);
    return rc;
}

void kl_connector_put(struct kl_batch *batch, const struct kl_connector *c) {
    struct kl_buf record = {0};
    kl_connector_encode(c, &record);
    put_record(batch, KL_META_CONNECTOR, c->name, &record);
}

void kl_connector_delete(struct kl_batch *batch, const struct kl_connector *c) {
    char key[KEY_BYTES];
    kl_batch_del(batch, KL_CF_META, key_of(KL_META_CONNECTOR, kl_slice_str(c->name), key));
    kl_connector_delete_status(batch, c);
}

void kl_connector_delete_status(struct kl_batch *batch, const struct kl_connector *c) {
    char key[KEY_BYTES];
    kl_batch_del(batch, KL_CF_META, key_of(KL_META_CONNECTOR_STATUS, kl_slice_str(c->name), key));
}

enum kl_rc kl_connectors_each(
    struct kl_kv *store, struct kl_snapshot *snap, kl_visit_connector *visit, void *ctx, struct kl_err *err) {
    const char kind = KL_META_CONNECTOR;
    struct kl_iter *it =
        kl_iter_new(store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&kind, 1), .snap = snap});
    struct kl_arena arena;
    enum kl_rc rc = KL_OK;
    kl_arena_init(&arena, 0);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_connector c;
        kl_arena_reset(&arena);
        rc = decode_stored(kl_slice_from(kl_iter_key(it), 1), kl_iter_value(it), &arena, &c, err);
        if (rc == KL_OK) {
            rc = visit(ctx, &c, err);
        }
    }
    kl_arena_deinit(&arena);
    return kl_iter_end(it, rc, err);
}

/* ---- status ---- */

void kl_connector__copy_error(struct kl_connector_status *status, const char *error) {
    status->error_us = kl_clock_wall_us();
    snprintf(status->error, sizeof(status->error), "%s", error);
    for (char *c = status->error; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            *c = '?';
        }
    }
}

enum kl_rc kl_connector__status_get(
    struct kl_kv *store, const char *name, struct kl_connector_status *ret, struct kl_err *err) {
    char key[KEY_BYTES];
    struct kl_pinned record;
    struct kl_reader r;
    *ret = (struct kl_connector_status){0};
    enum kl_rc rc =
        kl_kv_get(store, NULL, KL_CF_META, key_of(KL_META_CONNECTOR_STATUS, kl_slice_str(name), key), &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_reader_init(&r, record.value);
    uint8_t format = kl_read_u8(&r);
    struct kl_connector_status status = {.done = kl_read_varint(&r)};
    status.given_up = kl_read_varint(&r);
    status.held = kl_read_varint(&r);
    status.lost = kl_read_varint(&r);
    status.lost_us = (int64_t)kl_read_varint(&r);
    status.retrying_us = (int64_t)kl_read_varint(&r);
    struct kl_slice error = kl_read_lstr(&r);
    snprintf(status.error, sizeof(status.error), "%.*s", KL_FMT(error));
    if (r.ptr != r.end) {
        status.lag = kl_read_varint(&r);
        status.position_ms = (int64_t)kl_read_varint(&r);
    }
    if (r.ptr != r.end) {
        status.error_us = (int64_t)kl_read_varint(&r);
    }
    if (!r.failed && format == FORMAT) {
        *ret = status;
    }
    kl_pinned_release(&record);
    return KL_OK;
}

/* Reads the latest definition through the batch, and checks that `c` may still commit. */
static enum kl_rc read_for_commit(const struct kl_connector *c, struct kl_batch *batch, struct kl_arena *arena,
    struct kl_connector *ret, struct kl_err *err) {
    char key[KEY_BYTES];
    struct kl_buf record = {0};
    struct kl_slice name = kl_slice_str(c->name);
    enum kl_rc rc = kl_batch_get(batch, KL_CF_META, key_of(KL_META_CONNECTOR, name, key), &record, err);
    if (rc == KL_OK) {
        rc = decode_stored(name, kl_buf_view(&record), arena, ret, err);
    }
    kl_buf_deinit(&record);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_E_NOT_FOUND || ret->id != c->id ||
        (c->direction != KL_CONNECTOR_OUTGOING &&
            (ret->version != c->version || !kl_slice_eq_str(kl_slice_str(ret->position), c->position)))) {
        kl_fail(err, KL_E_CANCELLED, "connector \"%s\" was changed or dropped", c->name);
        return KL_E_CANCELLED;
    }
    return KL_OK;
}

/* Stops the connector as `c` specifies, unless it was altered, because the reason may then no longer apply. */
static void put_stopped(struct kl_batch *batch, struct kl_connector stored, const struct kl_connector *c) {
    if (stored.version == c->version) {
        stored.state = c->state;
        stored.error = c->error;
        stored.skip_position = c->skip_position;
        stored.version++;
        kl_connector_put(batch, &stored);
    }
}

enum kl_rc kl_connector_put_stopped(
    struct kl_batch *batch, const struct kl_connector *c, struct kl_arena *scratch, struct kl_err *err) {
    struct kl_connector stored;
    KL_TRY(read_for_commit(c, batch, scratch, &stored, err));
    put_stopped(batch, stored, c);
    return KL_OK;
}

enum kl_rc kl_connector_commit_apply(
    const struct kl_connector_commit *commit, struct kl_batch *batch, struct kl_arena *scratch, struct kl_err *err) {
    const struct kl_connector_status *status = &commit->status;
    struct kl_connector stored;
    KL_TRY(read_for_commit(commit->connector, batch, scratch, &stored, err));
    if (commit->position != NULL) {
        stored.position = commit->position;
        kl_connector_put(batch, &stored);
    }
    if (commit->state != KL_CONNECTOR_RUNNING && !commit->keeps_definition) {
        put_stopped(batch, stored,
            &(struct kl_connector){.version = commit->connector->version,
                .state = commit->state,
                .error = status->error,
                .skip_position = commit->skip_position});
    }

    struct kl_buf record = {0};
    kl_buf_u8(&record, FORMAT);
    kl_buf_varint(&record, status->done);
    kl_buf_varint(&record, status->given_up);
    kl_buf_varint(&record, status->held);
    kl_buf_varint(&record, status->lost);
    kl_buf_varint(&record, (uint64_t)status->lost_us);
    kl_buf_varint(&record, (uint64_t)status->retrying_us);
    /* The reason why an incoming connector stopped may quote a value, so only the definition stores it. */
    bool has_stopped = stored.direction != KL_CONNECTOR_OUTGOING && commit->state != KL_CONNECTOR_RUNNING;
    kl_buf_lstr(&record, kl_slice_str(has_stopped ? "" : status->error));
    kl_buf_varint(&record, status->lag);
    kl_buf_varint(&record, (uint64_t)status->position_ms);
    kl_buf_varint(&record, (uint64_t)status->error_us);
    put_record(batch, KL_META_CONNECTOR_STATUS, stored.name, &record);
    return KL_OK;
}
