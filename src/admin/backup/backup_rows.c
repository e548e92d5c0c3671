/* Writes the rows of a table at a snapshot to a file of a backup. backup.h describes the format. */
#include "admin/backup/encrypt.h"
#include "admin/backup/pass.h"
#include "kv/advance.h"
#include "os/pacing.h"
#include "storage/files/replicas.h"
#include "storage/scan/tiers.h"

#include <stdlib.h>

#define CHECK_EVERY 1024 /* number of entries between checks of the stop flag */
#define SEGMENT_BYTES ((size_t)16 << 20)

struct dump {
    struct kl__backup_run *run;
    struct kl_table *table;
    struct kl_slice user;      /* owner of the current partition */
    struct kl_backup_out *out; /* writer of the file; NULL until the first record is written */
    uint32_t file;
    enum kl__backup_kind kind; /* kind of the entries that are being written */
    uint8_t index;             /* position of the current index among those in the backup */
    struct kl_iter *segments;  /* follows the pass over the hot rows; NULL if the table has no segments */
    uint64_t n;
    struct kl_buf record;
    struct kl_arena arena; /* memory for the current segment record or file record */
    struct kl_map copied;  /* contents that are already copied: path in the storage -> file number in the backup */
};

static enum kl_rc put_record(struct dump *d, struct kl_err *err) {
    if (d->record.failed) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "a row or index entry of table %s is too large for a backup", d->table->qualified.ptr);
    }
    enum kl_rc rc = kl__backup_put(d->run, d->out, d->user, kl_buf_view(&d->record), err);
    kl_buf_clear(&d->record);
    return rc;
}

/* ---- writing each kind of entry; `rest` is the key suffix after the table or index id ---- */

static enum kl_rc put_row(struct dump *d, struct kl_slice rest, struct kl_slice value, struct kl_err *err) {
    struct kl_row_head head;
    if (kl_row_head(value, kl_key_row_seq(rest), &head) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "row %lld of table %s is corrupt", (long long)kl_key_row_seq(rest),
            d->table->qualified.ptr);
    }
    kl_buf_u8(&d->record, KL__BACKUP_ROW);
    kl_buf_le64(&d->record, (uint64_t)head.seq);
    kl_buf_slice(&d->record, value);
    return put_record(d, err);
}

struct original {
    const char *kind; /* description of the file for error messages */
    const char *storage_id, *path;
    uint64_t bytes, checksum;
    struct kl_slice header;
};

/* Copies a file from its storage into the backup, and verifies its size and checksum. Sets *ret_file to its number. */
static enum kl_rc copy_file(struct dump *d, const struct original *s, uint32_t *ret_file, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = d->run->stop};
    char path[KL_BACKUP_FILE_PATH_BYTES];
    struct kl__open_storage *o;
    if (d->run->encryption != NULL && s->header.len == 0) {
        return kl_fail(err, KL_E_EXEC,
            "cannot back up table %s until all of its files are encrypted; see system.encryption",
            d->table->qualified.ptr);
    }
    KL_TRY(kl_backup_reserve(d->run->backup, ret_file, err));
    kl_autofree char *source = kl_xprintf("%s/%s", s->storage_id, s->path);
    if (kl_backup_reuse_file(d->run->backup, *ret_file, source, s->bytes, s->checksum)) {
        return *d->run->stop ? kl_fail(err, KL_E_CANCELLED, "the backup was stopped") : KL_OK;
    }
    kl_backup_file_path(d->run->backup, *ret_file, path);
    const struct kl__stored_file file = {s->storage_id, s->path, s->bytes, s->checksum};
    KL_TRY(kl__replica_ensure(d->run->engine, &file, &until, err));
    KL_TRY(kl__archive_open(d->run->engine, s->storage_id, &o, err));
    enum kl_rc rc = kl_object_store_get_file(kl__archive_blob(o), s->path, NULL, path, &until, err);
    kl__archive_close(d->run->engine, o);
    if (rc == KL_OK) {
        rc = kl_backup_finish_file(d->run->backup, *ret_file, s->bytes, s->checksum, err);
    }
    if (rc != KL_OK && rc != KL_E_CANCELLED) {
        kl_err_prefix(
            err, "%s %s of table %s in storage \"%s\"", s->kind, s->path, d->table->qualified.ptr, s->storage_id);
    }
    return rc;
}

/* Writes a segment record, and copies the segment's file into the backup if it has one. */
static enum kl_rc put_segment(struct dump *d, struct kl_slice rest, struct kl_slice value, struct kl_err *err) {
    int64_t last = kl_key_row_seq(rest);
    struct kl_segment s = {0};
    uint32_t file = 0;
    if (!kl_slice_eq(value, KL__NO_SEGMENT)) {
        kl_arena_reset(&d->arena);
        if (kl_segment_decode(value, last, &d->arena, &s) != KL_OK) {
            return kl_fail(err, KL_E_CORRUPT, "a segment record of table %s is corrupt", d->table->qualified.ptr);
        }
        KL_TRY(copy_file(
            d, &(struct original){"archived file", s.storage_id, s.path, s.bytes, s.checksum, s.header}, &file, err));
    }
    kl_buf_u8(&d->record, KL__BACKUP_SEGMENT);
    kl_buf_le64(&d->record, (uint64_t)last);
    kl_buf_le32(&d->record, file);
    kl_buf_slice(&d->record, value);
    return put_record(d, err);
}

/* Writes the record of a file in a FILE column, unless no row has referenced the file yet. Content that several files
 * share is copied only once. */
static enum kl_rc put_file(struct dump *d, int64_t id, struct kl_slice value, struct kl_err *err) {
    struct kl_file_column_record f;
    KL_TRY(kl_file_column_decode(value, id, &f, err));
    if (f.is_new) {
        return KL_OK;
    }
    if (d->user.len == 0) {
        KL_TRY(kl__backup_add_owner(d->run, f.uploader, err));
    }
    void *known = kl_map_get(&d->copied, f.path);
    uint32_t file = (uint32_t)(uintptr_t)known;
    if (known == NULL) {
        kl_arena_reset(&d->arena);
        const struct original from = {"file", kl_arena_dup(&d->arena, f.storage_id).ptr,
            kl_arena_dup(&d->arena, f.path).ptr, kl_file_column_stored_size(&f), f.checksum, f.header};
        KL_TRY(copy_file(d, &from, &file, err));
        kl_map_put(&d->copied, f.path, (void *)(uintptr_t)file);
    }
    kl_buf_u8(&d->record, KL__BACKUP_FILE);
    kl_buf_le64(&d->record, (uint64_t)id);
    kl_buf_le32(&d->record, file);
    kl_buf_slice(&d->record, value);
    return put_record(d, err);
}

/* Writes one store entry as a record of the kind d->kind. */
static enum kl_rc put_entry(struct dump *d, struct kl_slice rest, struct kl_slice value, struct kl_err *err) {
    switch (d->kind) {
    case KL__BACKUP_ROW:
        return put_row(d, rest, value, err);
    case KL__BACKUP_SEGMENT:
        return put_segment(d, rest, value, err);
    case KL__BACKUP_DEAD:
        kl_buf_u8(&d->record, KL__BACKUP_DEAD);
        kl_buf_le64(&d->record, (uint64_t)kl_key_row_seq(rest));
        return put_record(d, err);
    case KL__BACKUP_FILE:
        if (rest.len > 0 && rest.ptr[0] == 'f') {
            return put_file(d, kl_file_column_key_last(rest), value, err);
        }
        if (rest.len > 0 && rest.ptr[0] == 'b') {
            /* skip the entry with the total size of the partition's files, because it also counts files that are not
             * backed up */
            return KL_OK;
        }
        kl_buf_u8(&d->record, KL__BACKUP_FILE_ENTRY);
        kl_buf_lstr(&d->record, rest);
        kl_buf_slice(&d->record, value);
        return put_record(d, err);
    default:
        kl_buf_u8(&d->record, (uint8_t)d->kind);
        if (d->kind == KL__BACKUP_INDEX) {
            kl_buf_u8(&d->record, d->index);
        }
        kl_buf_lstr(&d->record, rest);
        kl_buf_slice(&d->record, value);
        return put_record(d, err);
    }
}

/* ---- partitions ---- */

/* Skips the hot rows at or below the partition's last archived _seq, because they are copies of archived rows. */
static enum kl_rc skip_archived(const struct dump *d, struct kl__backup_pass *pass, struct kl_err *err) {
    const struct kl_slice prefix = kl_key_view(&pass->prefix);
    int64_t watermark = 0;
    kl_iter_advance(d->segments, prefix);
    for (; kl_iter_valid(d->segments) && kl_slice_starts_with(kl_iter_key(d->segments), prefix);
         kl_iter_next(d->segments)) {
        watermark = kl_key_row_seq(kl_iter_key(d->segments));
    }
    KL_TRY(kl_iter_status(d->segments, err));

    struct kl_key from;
    kl_key_row(&from, &pass->scope, pass->id, watermark + 1);
    kl_iter_advance(pass->it, kl_key_view(&from));
    return KL_OK;
}

/* Returns the position of an index among those that kl_table_encode writes. */
static uint8_t index_position(const struct kl_table *t, uint32_t id) {
    uint8_t position = 0;
    for (const struct kl_index *index = t->indexes; index->id != id; index++) {
        position += index->state != KL_INDEX_BUILDING;
    }
    return position;
}

/* Writes a partition record and the partition's entries, unless the user is erased. */
static enum kl_rc dump_partition(struct kl__backup_pass *pass, struct kl_err *err) {
    struct dump *d = pass->ctx;
    bool is_omitted;
    KL_TRY(kl__backup_omits(d->run, pass->scope.user, &is_omitted, err));
    if (is_omitted) {
        return KL_OK;
    }
    if (pass->cf == KL_CF_IDX) {
        d->kind = pass->id == d->table->id ? KL__BACKUP_FILE : KL__BACKUP_INDEX;
        d->index = d->kind == KL__BACKUP_INDEX ? index_position(d->table, pass->id) : 0;
    }
    d->user = pass->scope.user;
    if (d->out == NULL) {
        KL_TRY(kl_backup_out_new(d->run->backup, &d->out, &d->file, err));
    }
    KL_TRY(kl__backup_enter_scope(d->run, d->out, &pass->scope, true, err));

    if (d->kind == KL__BACKUP_ROW && d->segments != NULL) {
        KL_TRY(skip_archived(d, pass, err));
    }
    for (struct kl_slice rest; kl__backup_pass_key(pass, &rest); kl_iter_next(pass->it)) {
        kl_pace_row();
        if (d->n++ % CHECK_EVERY == 0 && *d->run->stop) {
            return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
        }
        KL_TRY(kl__backup_enter_scope(d->run, d->out, &pass->scope, false, err));
        KL_TRY(put_entry(d, rest, kl_iter_value(pass->it), err));
    }
    return KL_OK;
}

/* Writes the table's entries in one column family. Those of KL_CF_IDX include the indexes of kl_table_encode. */
static enum kl_rc dump_kind(struct dump *d, enum kl__backup_kind kind, enum kl_cf cf, struct kl_err *err) {
    const struct kl_table *t = d->table;
    kl_autofree uint32_t *ids = kl_xcalloc(1 + t->n_indexes, sizeof(*ids));
    const bool is_shared = t->type != KL_TABLE_USER;
    struct kl__backup_pass pass = {.run = d->run,
        .cf = cf,
        .ids = ids,
        .first_shard = is_shared ? KL_SHARD_SHARED : KL_SHARD_USER0,
        .last_shard = is_shared ? KL_SHARD_SHARED : (uint16_t)(d->run->engine->n_shards - 1),
        .visit = dump_partition,
        .ctx = d};
    ids[pass.n_ids++] = t->id;
    for (size_t i = 0; cf == KL_CF_IDX && i < t->n_indexes; i++) {
        if (t->indexes[i].state != KL_INDEX_BUILDING) {
            ids[pass.n_ids++] = t->indexes[i].id;
        }
    }
    d->kind = kind;
    return kl__backup_pass_run(&pass, err);
}

/* Writes the table's segments, dead-row markers, hot rows, primary keys, files and indexes. */
static enum kl_rc dump_all(struct dump *d, struct kl_err *err) {
    if (kl__may_have_segments(d->run->engine, d->table->id)) {
        KL_TRY(dump_kind(d, KL__BACKUP_SEGMENT, KL_CF_SEG, err));
        KL_TRY(dump_kind(d, KL__BACKUP_DEAD, KL_CF_DEAD, err));
        d->segments = kl_iter_new(
            d->run->engine->options.store, &(struct kl_iter_options){.cf = KL_CF_SEG, .snap = d->run->snap});
    }
    KL_TRY(dump_kind(d, KL__BACKUP_ROW, KL_CF_ROW, err));
    KL_TRY(dump_kind(d, KL__BACKUP_KEY, KL_CF_PK, err));
    return dump_kind(d, KL__BACKUP_FILE, KL_CF_IDX, err);
}

enum kl_rc kl__backup_rows(struct kl__backup_run *run, struct kl_table *t, uint32_t *ret_file, struct kl_err *err) {
    struct dump d = {.run = run, .table = t};
    kl_buf_init(&d.record, KL_BACKUP_RECORD_MAX);
    kl_arena_init(&d.arena, SEGMENT_BYTES);
    enum kl_rc rc = dump_all(&d, err);
    if (rc == KL_OK && d.out != NULL) {
        rc = kl_backup_out_end(d.out, err);
    } else {
        kl_backup_out_abort(d.out);
    }
    kl_iter_free(d.segments);
    kl_buf_deinit(&d.record);
    kl_arena_deinit(&d.arena);
    kl_map_deinit(&d.copied);
    *ret_file = d.file;
    return rc;
}
