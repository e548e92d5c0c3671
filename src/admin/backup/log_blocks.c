#include "admin/backup/log_blocks.h"
#include "admin/backup/backup_topics.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/encrypt.h"
#include "commit/filter.h"
#include "crypto/object.h"
#include "crypto/sha256.h"
#include "modules/state.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/keyring.h"
#include "modules/users/reserved_names.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#include <inttypes.h>
#include <stdlib.h>

#define SEAL_TEXT_BYTES (4 * sizeof(uint64_t) + KL__SHA_BYTES)

#define scoped_buf __attribute__((cleanup(kl_buf_deinit))) struct kl_buf

enum token { OPERATION = 'o', USER_OPERATION = 'u', SECTION = 's', ENTRY = 'e' };

struct stream {
    struct kl_buf plain;
    struct kl_reader unread;  /* used by reading */
    struct kl_crypto_key key; /* used by writing */
    bool is_erased;           /* used by writing */
};

static struct stream *add_stream(struct kl_map *streams, struct kl_slice name) {
    struct stream *s = kl_xcalloc(1, sizeof(*s));
    kl_buf_init(&s->plain, KL__LOG_FILE_MAX);
    kl_map_put(streams, name, s);
    return s;
}

static void free_streams(struct kl_map *streams) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(streams, &it)) != NULL;) {
        struct stream *s = en->value;
        kl_buf_deinit(&s->plain);
        explicit_bzero(s, sizeof(*s));
        free(s);
    }
    kl_map_deinit(streams);
}

static void seal_text(int64_t taken_us, const struct kl__log_file *file, struct kl_slice blocks, struct kl_buf *out) {
    uint8_t digest[KL__SHA_BYTES];
    kl_sha256(blocks, digest);
    kl_buf_le64(out, (uint64_t)taken_us);
    kl_buf_le64(out, file->first);
    kl_buf_le64(out, file->next);
    kl_buf_le64(out, (uint64_t)file->until_us);
    kl_buf_append(out, digest, sizeof(digest));
}

/* ---- tables with an OWNER_COLUMN ---- */

static void add_table(struct kl__log_encryption *x, struct kl_table *t) {
    const struct kl_table *known = kl_map_get(&x->tables, kl_slice(&t->id, sizeof(t->id)));
    if (t->options.owner_column != 0 && (known == NULL || known->version <= t->version)) {
        kl_table_ref(t);
        kl_table_unref(kl_map_put(&x->tables, kl_slice(&t->id, sizeof(t->id)), t));
    }
}

static void add_current_tables(struct kl__log_encryption *x, struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        add_table(x, kl_cat_table_at(cat, i));
    }
    kl_cat_release(cat);
}

void kl__log_encryption_deinit(struct kl__log_encryption *x) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&x->tables, &it)) != NULL;) {
        kl_table_unref(en->value);
    }
    kl_map_deinit(&x->tables);
    kl_map_init(&x->tables);
}

void kl__log_encryption_refresh(struct kl__log_encryption *x, struct kl_engine *e) {
    kl__log_encryption_deinit(x);
    add_current_tables(x, e);
}

/* ---- writing ---- */

struct writing {
    struct kl_engine *engine;
    struct kl__log_encryption *log;
    struct kl_snapshot *snap;
    struct kl__backup_keys keys;
    struct kl_map streams; /* user -> struct stream */
    struct kl_buf *order;  /* the stream of the database key */
    struct kl_map erased;  /* user -> time at which the last erasure of that name was completed */
    struct kl_map owners;  /* user -> 1 or 2, if the last 'o' record was before or after that erasure */
    struct kl_entry entry;
    struct kl_op op;
    struct kl_buf scratch;
};

static enum kl_rc add_erasure(void *ctx, const struct kl__erasure *x) {
    if (x->done_us != 0) {
        kl_map_put(ctx, x->user, (void *)(intptr_t)x->done_us);
    }
    return KL_OK;
}

static int64_t erased_us(const struct writing *w, struct kl_slice user) {
    return (int64_t)(intptr_t)kl_map_get(&w->erased, user);
}

/* Appends an operation to a user's stream, or to that of the database if `s` is NULL. */
static void append_op(struct writing *w, struct stream *s, const struct kl_op *op) {
    char id[KL_KEY_ID_BYTES + 1];
    kl_buf_clear(&w->scratch);
    kl_entry_encode_op(&w->entry, op, &w->scratch);
    w->order->failed |= w->scratch.failed;
    if (s == NULL) {
        kl_buf_u8(w->order, OPERATION);
        kl_buf_lstr(w->order, kl_buf_view(&w->scratch));
    } else {
        kl_buf_u8(w->order, USER_OPERATION);
        kl_buf_slice(w->order, kl__key_id_encode(s->key.id, id));
        kl_buf_lstr(&s->plain, kl_buf_view(&w->scratch));
    }
}

static void append_key_record(
    struct writing *w, struct stream *s, enum kl__key_record kind, struct kl_slice user, const struct kl_buf *ids) {
    char name[2 + KL_USER_ID_MAX] = {KL_META_KEYS, (char)kind};
    KL_ASSERT(user.len <= KL_USER_ID_MAX);
    memcpy(name + 2, user.ptr, user.len);
    append_op(w, s, &(struct kl_op){KL_OP_PUT, KL_CF_META, kl_slice(name, 2 + user.len), kl_buf_view(ids)});
}

/* Appends the current operation with this value under the user's key, unless the user has been erased since. */
static enum kl_rc put_owned(void *ctx, struct kl_slice user, struct kl_slice value, struct kl_err *err) {
    struct writing *w = ctx;
    const struct kl_op op = {w->op.kind, w->op.cf, w->op.key, value};
    if (user.len == 0) {
        append_op(w, NULL, &op);
        return KL_OK;
    }
    if (op.kind == KL_OP_PUT && kl_op_has_kind(&op, KL_META_USER)) { /* the reservation outlives the user's key */
        const struct kl__reservation r = kl__reservation_of(user);
        append_op(w, NULL, &(struct kl_op){KL_OP_PUT, KL_CF_META, kl_slice(&r, sizeof(r)), KL__RESERVATION_VALUE});
    }
    int64_t until_us = erased_us(w, user);
    if (until_us != 0 && w->entry.time_us <= until_us) {
        return KL_OK; /* the current key is that of another account */
    }

    struct stream *s = kl_map_get(&w->streams, user);
    if (s == NULL) {
        scoped_buf ids = {0};
        struct kl_reader r;
        enum kl_rc rc = kl_user_key_ids(w->keys.store, w->snap, user, &ids, err);
        if (rc == KL_E_NOT_FOUND && until_us != 0 && kl__is_dropped(w->engine, user)) {
            return KL_OK; /* the last commit of an erasure must not assign a new key */
        }
        if (rc == KL_E_NOT_FOUND) {
            rc = kl__backup_key_ids(w->engine, w->snap, user, &ids, err);
        }
        s = add_stream(&w->streams, user);
        if (rc == KL_OK) {
            kl_reader_init(&r, kl_buf_view(&ids));
            rc = kl__backup_keys_get(&w->keys, kl__key_id_read(&r), &s->key, err);
        }
        s->is_erased = rc == KL_E_NOT_FOUND;
        if (!s->is_erased) {
            KL_TRY(rc);
            append_key_record(w, s, KL__KEYS_OF_USER, user, &ids);
        }
    }
    if (!s->is_erased) {
        append_op(w, s, &op);
    }
    return KL_OK;
}

/* Adds the 'o' record for a name in a SHARED table, unless the file already has it. */
static enum kl_rc put_owner(struct writing *w, struct kl_slice name, struct kl_err *err) {
    if (name.len == 0 || name.len > KL_USER_ID_MAX) {
        return KL_OK;
    }
    int64_t until_us = erased_us(w, name);
    bool is_erased = until_us != 0 && w->entry.time_us <= until_us;
    void *state = (void *)(uintptr_t)(is_erased ? 1 : 2);
    if (kl_map_put(&w->owners, name, state) == state) {
        return KL_OK;
    }

    scoped_buf id = {0};
    enum kl_rc rc = is_erased ? KL_OK : kl__backup_owner_id(w->engine, w->snap, name, &id, err);
    if (rc == KL_E_NOT_FOUND && until_us != 0) {
        /* The erasure does not apply to a later row, so the record names a key that is never destroyed. */
        char bytes[KL_KEY_ID_BYTES + 1];
        kl_buf_slice(&id, kl__key_id_encode(w->log->key, bytes));
        rc = KL_OK;
    }
    if (rc == KL_OK) {
        append_key_record(w, NULL, KL__KEY_OF_OWNER, name, &id);
    }
    return kl_ignore_missing(rc);
}

/* Appends the current operation if it changes a definition that restore/replay.c restores, or requests an erasure,
 * which the keyring may not show yet. */
static enum kl_rc put_meta(struct writing *w, struct kl_err *err) {
    const struct kl_op *op = &w->op;
    enum kl__backup_kind kind = kl__backup_kind_of(op);
    struct kl_slice user = KL_S("");
    if (op->kind == KL_OP_PUT && kl_op_has_kind(op, KL_META_ERASURE)) {
        struct kl__erasure x;
        KL_TRY(kl__erasure_decode(op->key, op->value, &x, err));
        return x.state == KL__ERASURE_REQUESTED ? put_owned(w, x.user, op->value, err) : KL_OK;
    }
    if (kind == 0 || (kind == KL__BACKUP_TOKEN && !kl_agent_is_record_key(op->key))) {
        return KL_OK;
    }
    if (kind == KL__BACKUP_USER) {
        user = kl_slice_from(op->key, 1);
    } else if (kind == KL__BACKUP_TOKEN) {
        user = kl_slice(op->key.ptr + 2, strnlen(op->key.ptr + 2, op->key.len - 2));
    } else if (kind == KL__BACKUP_TABLE && op->kind == KL_OP_PUT) {
        struct kl_reader id;
        struct kl_table *t;
        kl_reader_init(&id, kl_slice_from(op->key, 1));
        KL_TRY(kl_table_decode(kl_read_be32(&id), op->value, &t, err));
        add_table(w->log, t);
        kl_table_unref(t);
    }
    return put_owned(w, user, op->value, err);
}

/* Appends the current operation, which changes a topic's record, in the form that backup_topics.h describes. */
static enum kl_rc put_topic_record(struct writing *w, struct kl_err *err) {
    scoped_buf placeholder = {0};
    const struct kl_slice user = kl_topic_record_owner(&w->op, &placeholder);
    if (user.len > 0) {
        KL_TRY(put_owned(w, KL_S(""), kl_buf_view(&placeholder), err));
        if (kl_map_get(&w->streams, user) == NULL && !kl__backup_has_account(w->engine, user)) {
            return KL_OK;
        }
    }
    return put_owned(w, user, w->op.value, err);
}

/* Appends the current operation to the stream of its owner, unless no restore uses it. */
static enum kl_rc put_op(struct writing *w, struct kl_err *err) {
    const struct kl_op *op = &w->op;
    uint32_t id = w->entry.id;
    struct kl_topic_record record;
    if (kl_topic_record_parse(op, &record)) {
        return put_topic_record(w, err);
    }
    if (op->cf == KL_CF_META) {
        return put_meta(w, err);
    }
    if (op->cf == KL_CF_LOG || (kl__is_reserved_id(id) && kl__backup_rule_of(w->engine, id) == KL__NOT_IN_BACKUP)) {
        return KL_OK;
    }

    if (w->entry.scope.kind == KL_SCOPE_SHARED && op->kind == KL_OP_PUT) {
        const struct kl_table *t = kl_map_get(&w->log->tables, kl_slice(&id, sizeof(id)));
        struct kl_file_column_record file;
        if (id == KL_CHANGES_ID && op->key.len == sizeof(int64_t)) {
            return kl__backup_change_versions(op->value, kl_key_row_seq(op->key), put_owned, w, err);
        }
        if (op->cf == KL_CF_ROW && t != NULL) {
            scoped_buf owner = {0};
            kl__backup_row_owner(t, op->value, kl_key_row_seq(op->key), &owner);
            KL_TRY(put_owner(w, kl_buf_view(&owner), err));
        } else if (op->cf == KL_CF_IDX && kl_file_column_is_record(op->key) &&
                   kl_file_column_decode(op->value, kl_file_column_key_last(op->key), &file, NULL) == KL_OK) {
            KL_TRY(put_owner(w, file.uploader, err));
        }
    }
    return put_owned(w, w->entry.scope.user, op->value, err);
}

/* Distributes the operations of one entry to the streams. */
static enum kl_rc put_entry(struct writing *w, struct kl_slice entry, uint64_t next, struct kl_err *err) {
    enum kl_rc rc;
    KL_TRY(kl_entry_open(entry, &w->entry, err));
    while ((rc = kl_entry_section(&w->entry, err)) == KL_OK) {
        while ((rc = kl_entry_op(&w->entry, &w->op, err)) == KL_OK) {
            KL_TRY(put_op(w, err));
        }
        if (rc != KL_E_END) {
            return rc;
        }
        kl_buf_u8(w->order, SECTION);
        kl_buf_le16(w->order, w->entry.shard);
        kl_buf_le64(w->order, (uint64_t)w->entry.last_seq);
        kl_buf_le64(w->order, w->entry.number);
        kl_buf_le64(w->order, (uint64_t)w->entry.time_us);
    }
    kl_buf_u8(w->order, ENTRY);
    kl_buf_le64(w->order, next);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Builds the streams, and writes their blocks and the seal. */
static enum kl_rc encrypt_records(struct writing *w, const struct kl__log_file *file, struct kl_slice records,
    struct kl_buf *out, struct kl_err *err) {
    struct stream *database = add_stream(&w->streams, KL_S(""));
    struct kl_reader r;
    w->order = &database->plain;
    KL_TRY(kl__backup_keys_get(&w->keys, w->log->key, &database->key, err));
    /* The erasures are read after the snapshot, so they include each one whose name has a new key there. */
    KL_TRY(kl__erasures_each(w->engine, add_erasure, &w->erased, err));
    add_current_tables(w->log, w->engine);
    for (kl_reader_init(&r, records); r.ptr != r.end;) {
        uint32_t length = kl_read_le32(&r);
        uint64_t next = kl_read_le64(&r);
        KL_TRY(put_entry(w, kl_read_bytes(&r, length), next, err));
        (void)kl_read_le64(&r); /* the checksum */
    }

    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&w->streams, &it)) != NULL;) {
        const struct stream *s = en->value;
        kl__blocks_encode(&s->key, kl_buf_view(&s->plain), out);
        out->failed |= s->plain.failed;
    }
    scoped_buf text = {0};
    seal_text(w->log->taken_us, file, kl_buf_view(out), &text);
    kl__seal_encode(&database->key, &text, out);
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl__log_encrypt(struct kl__log_encryption *x, struct kl_engine *e, const struct kl__log_file *file,
    struct kl_slice records, struct kl_buf *out, struct kl_err *err) {
    struct writing w = {.engine = e,
        .log = x,
        .snap = kl_snapshot_take(e->options.store),
        .keys.store = e->options.user_keys,
        .scratch.limit = UINT32_MAX};
    enum kl_rc rc = encrypt_records(&w, file, records, out, err);
    kl_snapshot_release(e->options.store, w.snap);
    kl__backup_keys_deinit(&w.keys);
    free_streams(&w.streams);
    kl_map_deinit(&w.erased);
    kl_map_deinit(&w.owners);
    kl_buf_deinit(&w.scratch);
    KL_TRY(rc);

    /* The keyring needs the new keys, and must also show the erasure of each user that the file omits. */
    struct kl__keyring_status status;
    KL_TRY(kl__keyring_status(e->modules->keyring, &status, err));
    if (status.pages_not_copied == 0) {
        return KL_OK;
    }
    if (e->stopping && kl__owns_global_data(e)) {
        return kl_fail(err, KL_E_IO, "the keyring is not up to date");
    }
    return kl__keyring_sync(e->modules->keyring, &e->stopping, err);
}

/* ---- reading ---- */

static enum kl_rc fail_corrupt(const struct kl__log_file *file, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the backup's log is corrupt after position %" PRIu64, file->first);
}

/* Verifies the seal, and maps each encoded key id to its stream. The stream of a destroyed key is empty. */
static enum kl_rc read_streams(const struct kl_backup *b, const struct kl__log_file *file, struct kl_slice bytes,
    struct kl_map *streams, struct kl_err *err) {
    size_t seal_bytes = sizeof(uint32_t) + kl_crypto_object_size(SEAL_TEXT_BYTES + KL__SHA_BYTES);
    struct kl_slice blocks = kl_slice_head(bytes, bytes.len - KL_MIN(bytes.len, seal_bytes));
    scoped_buf expected = {0}, found = {0};
    seal_text(b->info.taken_us, file, blocks, &expected);
    if (!kl__seal_decode(&b->key, kl_slice_from(bytes, blocks.len), &found) ||
        !kl_slice_eq(kl_buf_view(&found), kl_buf_view(&expected))) {
        return fail_corrupt(file, err);
    }

    struct kl_reader r;
    for (kl_reader_init(&r, blocks); r.ptr != r.end;) {
        struct kl_slice object = kl_read_bytes(&r, kl_read_le32(&r));
        struct kl_crypto_header header;
        char id[KL_KEY_ID_BYTES + 1];
        KL_TRY(kl_crypto_header_decode(object, &header, err));
        struct kl_slice name = kl__key_id_encode(header.key, id);
        struct stream *s = kl_map_get(streams, name);
        if (s == NULL) {
            s = add_stream(streams, name);
        }
        KL_TRY(kl__block_decrypt(b->keys, object, &s->plain, err));
        kl_reader_init(&s->unread, kl_buf_view(&s->plain));
    }
    return KL_OK;
}

/* Rebuilds the next entry of the commit order in `out`. Returns the position after it, or 0 if it is malformed. */
static uint64_t read_entry(struct kl_reader *order, const struct kl_map *streams, struct kl_buf *out) {
    struct kl_entry_writer w;
    kl_buf_clear(out);
    kl_entry_begin(&w, out);
    while (!order->failed) {
        uint8_t token = kl_read_u8(order);
        if (token == OPERATION) {
            kl_entry_add_encoded(&w, kl_read_lstr(order));
        } else if (token == USER_OPERATION) {
            struct stream *s = kl_map_get(streams, kl_read_bytes(order, KL_KEY_ID_BYTES));
            if (s != NULL && s->plain.len > 0) {
                kl_entry_add_encoded(&w, kl_read_lstr(&s->unread));
            }
            order->failed |= s == NULL || s->unread.failed;
        } else if (token == SECTION) {
            struct kl_entry section = {.shard = kl_read_le16(order)};
            section.last_seq = (int64_t)kl_read_le64(order);
            section.number = kl_read_le64(order);
            section.time_us = (int64_t)kl_read_le64(order);
            order->failed |= kl_entry_end_section(&w, &section, NULL) != KL_OK;
        } else {
            return token == ENTRY && kl_entry_end(&w, NULL) == KL_OK ? kl_read_le64(order) : 0;
        }
    }
    return 0;
}

enum kl_rc kl__log_decrypt(const struct kl_backup *b, const struct kl__log_file *file, struct kl_slice bytes,
    kl__visit_entry *visit, void *ctx, struct kl_err *err) {
    __attribute__((cleanup(free_streams))) struct kl_map streams = {0};
    scoped_buf entry = {.limit = KL__LOG_FILE_MAX};
    char id[KL_KEY_ID_BYTES + 1];
    KL_TRY(read_streams(b, file, bytes, &streams, err));

    struct stream *order = kl_map_get(&streams, kl__key_id_encode(b->key.id, id));
    while (order != NULL && order->unread.ptr != order->unread.end) {
        uint64_t next = read_entry(&order->unread, &streams, &entry);
        if (next == 0) {
            return fail_corrupt(file, err);
        }
        if (next > file->from) {
            KL_TRY(visit(ctx, kl_buf_view(&entry), err));
        }
    }
    return KL_OK;
}
