/* Writes the rows of tables at a snapshot to a backup, one file for each. backup.h describes the format.
 *
 * The tables share one pass through the users for each kind of entry. */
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
    bool has_segments;
    uint64_t n;
    struct kl_buf record;
    struct kl_arena arena; /* memory for the current segment record or file record */
    struct kl_map copied;  /* contents that are already copied: path in the storage -> file number in the backup */
};

/* The tables that share the passes. */
struct group {
    struct kl__backup_run *run;
    struct dump *dumps;
    size_t n_dumps;
    enum kl__backup_kind kind; /* the kind of records that the current pass writes */
    struct kl_map by_id;       /* id of a table or index -> struct dump */
    struct kl_iter *segments;  /* follows the pass over the hot rows */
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
static enum kl_rc skip_archived(const struct group *g, struct kl__backup_pass *pass, struct kl_err *err) {
    const struct kl_slice prefix = kl_key_view(&pass->at.prefix);
    int64_t watermark = 0;
    kl_iter_advance(g->segments, prefix);
    for (; kl_iter_valid(g->segments) && kl_slice_starts_with(kl_iter_key(g->segments), prefix);
         kl_iter_next(g->segments)) {
        watermark = kl_key_row_seq(kl_iter_key(g->segments));
    }
    KL_TRY(kl_iter_status(g->segments, err));

    struct kl_key from;
    kl_key_row(&from, &pass->at.scope, pass->at.id, watermark + 1);
    kl_iter_advance(pass->at.it, kl_key_view(&from));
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
    const struct group *g = pass->ctx;
    struct dump *d = kl_map_get(&g->by_id, kl_slice(&pass->at.id, sizeof(pass->at.id)));
    bool is_omitted = (pass->at.scope.kind == KL_SCOPE_USER) != (d->table->type == KL_TABLE_USER);
    KL_TRY(is_omitted ? KL_OK : kl__backup_omits(d->run, pass->at.scope.user, &is_omitted, err));
    if (is_omitted) {
        return KL_OK;
    }
    d->kind = g->kind;
    if (pass->cf == KL_CF_IDX) {
        d->kind = pass->at.id == d->table->id ? KL__BACKUP_FILE : KL__BACKUP_INDEX;
        d->index = d->kind == KL__BACKUP_INDEX ? index_position(d->table, pass->at.id) : 0;
    }
    d->user = pass->at.scope.user;
    if (d->out == NULL) {
        KL_TRY(kl_backup_out_new(d->run->backup, &d->out, &d->file, err));
    }
    KL_TRY(kl__backup_enter_scope(d->run, d->out, &pass->at.scope, true, err));

    if (d->kind == KL__BACKUP_ROW && d->has_segments) {
        KL_TRY(skip_archived(g, pass, err));
    }
    for (struct kl_slice rest; kl__backup_pass_key(pass, &rest); kl_iter_next(pass->at.it)) {
        kl_pace_row();
        if (d->n++ % CHECK_EVERY == 0 && *d->run->stop) {
            return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
        }
        KL_TRY(kl__backup_enter_scope(d->run, d->out, &pass->at.scope, false, err));
        KL_TRY(put_entry(d, rest, kl_iter_value(pass->at.it), err));
    }
    return KL_OK;
}

/* Writes the tables' entries in one column family. Those of KL_CF_IDX include the indexes of kl_table_encode. */
static enum kl_rc dump_kind(struct group *g, enum kl__backup_kind kind, enum kl_cf cf, struct kl_err *err) {
    kl_autofree uint32_t *ids = NULL;
    size_t n_ids = 0, cap_ids = 0;
    bool has_shared = false, has_users = false;
    for (struct dump *d = g->dumps; d < g->dumps + g->n_dumps; d++) {
        const struct kl_table *t = d->table;
        if ((cf == KL_CF_SEG || cf == KL_CF_DEAD) && !d->has_segments) {
            continue;
        }
        has_shared |= t->type != KL_TABLE_USER;
        has_users |= t->type == KL_TABLE_USER;
        KL_GROW(ids, cap_ids, n_ids + 1 + t->n_indexes);
        ids[n_ids++] = t->id;
        kl_map_put(&g->by_id, kl_slice(&t->id, sizeof(t->id)), d);
        for (const struct kl_index *x = t->indexes; cf == KL_CF_IDX && x < t->indexes + t->n_indexes; x++) {
            if (x->state != KL_INDEX_BUILDING) {
                ids[n_ids++] = x->id;
                kl_map_put(&g->by_id, kl_slice(&x->id, sizeof(x->id)), d);
            }
        }
    }

    struct kl__backup_pass pass = {.run = g->run,
        .cf = cf,
        .ids = ids,
        .n_ids = n_ids,
        .first_shard = has_shared ? KL_SHARD_SHARED : KL_SHARD_USER0,
        .last_shard = has_users ? (uint16_t)(g->run->engine->n_shards - 1) : KL_SHARD_SHARED,
        .visit = dump_partition,
        .ctx = g};
    g->kind = kind;
    return n_ids > 0 ? kl__backup_pass_run(&pass, err) : KL_OK;
}

/* Writes the tables' segments, dead-row markers, hot rows, primary keys, files and indexes. */
static enum kl_rc dump_all(struct group *g, struct kl_err *err) {
    KL_TRY(dump_kind(g, KL__BACKUP_SEGMENT, KL_CF_SEG, err));
    KL_TRY(dump_kind(g, KL__BACKUP_DEAD, KL_CF_DEAD, err));
    KL_TRY(dump_kind(g, KL__BACKUP_ROW, KL_CF_ROW, err));
    KL_TRY(dump_kind(g, KL__BACKUP_KEY, KL_CF_PK, err));
    return dump_kind(g, KL__BACKUP_FILE, KL_CF_IDX, err);
}

enum kl_rc kl__backup_rows(
    struct kl__backup_run *run, struct kl_table *const *tables, size_t n, uint32_t *ret_files, struct kl_err *err) {
    kl_autofree struct dump *dumps = kl_xcalloc(n, sizeof(*dumps));
    for (size_t i = 0; i < n; i++) {
        dumps[i] = (struct dump){
            .run = run, .table = tables[i], .has_segments = kl__may_have_segments(run->engine, tables[i]->id)};
        kl_buf_init(&dumps[i].record, KL_BACKUP_RECORD_MAX);
        kl_arena_init(&dumps[i].arena, SEGMENT_BYTES);
    }
    kl_auto_iter *segments =
        kl_iter_new(run->engine->options.store, &(struct kl_iter_options){.cf = KL_CF_SEG, .snap = run->snap});
    struct group g = {.run = run, .dumps = dumps, .n_dumps = n, .segments = segments};
    enum kl_rc rc = dump_all(&g, err);
    kl_map_deinit(&g.by_id);

    for (struct dump *d = dumps; d < dumps + n; d++) {
        if (rc == KL_OK && d->out != NULL) {
            rc = kl_backup_out_end(d->out, err);
        } else {
            kl_backup_out_abort(d->out);
        }
        kl_buf_deinit(&d->record);
        kl_arena_deinit(&d->arena);
        kl_map_deinit(&d->copied);
        ret_files[d - dumps] = d->file;
    }
    return rc;
}
