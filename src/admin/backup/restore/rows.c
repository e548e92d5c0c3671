/* Loads the rows of a table from a backup under a new table id. backup.h describes the format.
 *
 * The table is not visible yet, so the order and size of the commits do not matter (out.c). A segment's record
 * is committed before its file is written, so that cleanup can find the file however the restore ends. */
#include "admin/backup/restore/restore.h"
#include "storage/files/replicas.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define FILES_AT_ONCE 64
#define ARENA_BYTES ((size_t)64 << 20)

struct file {
    uint32_t number;
    const char *storage_id, *path;
};
struct load {
    struct kl__restore_run *run;
    const struct kl__restore_table *to;
    struct kl__restore_out *out;
    struct kl_scope scope; /* scope of the current partition */
    bool in_partition;     /* a partition record has been read */
    bool skipped;          /* the current partition is skipped, because its user was erased or is not being restored */
    char user[KL_USER_ID_MAX];
    struct file files[FILES_AT_ONCE]; /* files to copy to their storages once their records have been committed */
    size_t n_files;
    /* highest backup file number among the FILE column contents that have been queued for copying */
    uint32_t last_file;
    struct kl_arena arena; /* memory for the pending files and their records */
};

static enum kl_rc fail_corrupt(const struct load *l, struct kl_err *err) {
    return kl_fail(
        err, KL_E_CORRUPT, "the backup is corrupt: the rows of table %s cannot be read", l->to->table->qualified.ptr);
}

/* ---- committing ---- */

/* Verifies a file of the backup, copies it to its storage, and replicates it. */
static enum kl_rc put_file(struct load *l, const struct file *f, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = l->run->stop};
    char path[KL_BACKUP_FILE_PATH_BYTES];
    struct kl__open_storage *o;
    int fd;
    KL_TRY(kl__restore_prepare_file(l->run, f->number, err));
    KL_TRY(kl__archive_open(l->run->engine, f->storage_id, &o, err));
    enum kl_rc rc = kl_backup_open_file(l->run->source.backup, f->number, &fd, err);
    if (rc == KL_OK) {
        snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
        rc = kl_object_store_put_file(kl__archive_blob(o), f->path, path, &until, err);
        close(fd);
    }
    if (rc == KL_OK) {
        rc = kl__replicate_file(l->run->engine, o, f->path, l->run->stop, err);
    }
    kl__archive_close(l->run->engine, o);
    return rc;
}

/* Commits the buffered operations, and then copies the pending files to their storages. */
static enum kl_rc commit_all(struct load *l, struct kl_err *err) {
    if (*l->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl__restore_out_commit(l->out, err));
    for (size_t i = 0; i < l->n_files; i++) {
        KL_TRY(put_file(l, &l->files[i], err));
    }
    l->n_files = 0;
    kl_arena_reset(&l->arena);
    return KL_OK;
}

/* ---- entries ---- */

static enum kl_rc add_entry(
    struct load *l, enum kl_cf cf, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    const struct kl_op op = {.kind = KL_OP_PUT, .cf = cf, .key = key, .value = value};
    KL_TRY(kl__restore_out_add(l->out, l->scope.shard, &op, err));
    return kl__restore_out_is_full(l->out) ? commit_all(l, err) : KL_OK;
}

/* Buffers an entry whose key is relative to the current partition of the table or index `id`. */
static enum kl_rc add_relative(
    struct load *l, enum kl_cf cf, uint32_t id, const struct kl__backup_entry *x, struct kl_err *err) {
    const struct kl_op op = {.kind = KL_OP_PUT, .cf = cf, .key = x->key, .value = x->value};
    KL_TRY(kl__restore_out_add_relative(l->out, &l->scope, id, &op, err));
    return kl__restore_out_is_full(l->out) ? commit_all(l, err) : KL_OK;
}

static enum kl_rc add_at(struct load *l, enum kl_cf cf, int64_t seq, struct kl_slice value, struct kl_err *err) {
    struct kl_key key;
    if (seq <= 0 || seq > KL_SEQ_MAX) {
        return fail_corrupt(l, err);
    }
    kl__restore_out_seq(l->out, l->scope.shard, seq);
    kl_key_row(&key, &l->scope, l->to->table->id, seq);
    return add_entry(l, cf, kl_key_view(&key), value, err);
}

static enum kl_rc enter_partition(struct load *l, struct kl_slice user, struct kl_err *err) {
    const struct kl_table *t = l->to->table;
    bool fits = t->type == KL_TABLE_USER ? kl_user_id_check(user, NULL) == KL_OK : user.len == 0;
    if (!fits) {
        return fail_corrupt(l, err);
    }
    if (user.len > 0) {
        memcpy(l->user, user.ptr, user.len);
    }
    l->scope = kl_table_scope(t, kl_slice(l->user, user.len), l->run->engine->user_shards);
    l->in_partition = true;
    l->skipped = !kl__restore_loads_user(l->run, user) || kl__restore_erased_us(l->run, user) > 0;
    l->run->partitions += !l->skipped;
    return KL_OK;
}

/* ---- segments ---- */

const char *kl__restore_storage_of(
    const struct kl__restore_run *run, const struct kl_table *t, struct kl_slice user, const char *storage_id) {
    kl_auto_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    bool exists = kl_cat_storage(cat, kl_slice_str(storage_id)) != NULL;
    return kl_tag_storage_of_user(user, exists ? storage_id : t->options.storage_id);
}

enum kl_rc kl__restore_partition_dir(const struct kl__restore_run *run, const struct kl_table *t,
    const struct kl_scope *scope, const char *storage_id, struct kl_arena *arena, const char **ret,
    struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    const struct kl_storage *storage = kl_cat_storage(cat, kl_slice_str(storage_id));
    struct kl_buf dir = {0};
    enum kl_rc rc = storage != NULL ? kl__archive_partition_dir(run->engine, storage, t, scope, &dir, err)
                                    : kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", storage_id);
    kl_cat_release(cat);
    if (rc == KL_OK) {
        *ret = kl_arena_printf(arena, "%.*s", KL_FMT(kl_buf_view(&dir)));
        rc = *ret != NULL ? KL_OK : kl_fail_memory(err);
    }
    kl_buf_deinit(&dir);
    return rc;
}

/* Buffers a segment's record with a new, unique path, and queues the segment's file for copying. */
static enum kl_rc add_segment(struct load *l, int64_t last, uint32_t file, struct kl_slice record, struct kl_err *err) {
    struct kl_segment s;
    struct kl_buf changed = {0};
    char key[KL__COLD_KEY_BYTES];
    kl__cold_register_table(l->run->engine, l->to->table->id);
    KL_TRY(add_entry(l, KL_CF_META, kl__cold_table_key(l->to->table->id, l->scope.shard, key), KL_S("\x01"), err));
    if (file == 0) {
        return kl_slice_eq(record, KL__NO_SEGMENT) ? add_at(l, KL_CF_SEG, last, record, err) : fail_corrupt(l, err);
    }
    if (l->n_files == FILES_AT_ONCE) {
        KL_TRY(commit_all(l, err));
    }
    struct kl_slice copy = kl_arena_dup(&l->arena, record); /* the decoded segment's strings point into this copy */
    if (file > kl_backup_n_files(l->run->source.backup) || copy.ptr == NULL ||
        kl_segment_decode(copy, last, &l->arena, &s) != KL_OK) {
        return fail_corrupt(l, err);
    }
    const char *dir;
    s.storage_id = kl__restore_storage_of(l->run, l->to->table, l->scope.user, s.storage_id);
    KL_TRY(kl__restore_check_file_key(l->run, s.header, err));
    KL_TRY(kl__restore_partition_dir(l->run, l->to->table, &l->scope, s.storage_id, &l->arena, &dir, err));
    s.path = kl_arena_printf(&l->arena, "%sbatch-%llu-%016llx-%llu.parquet", dir, (unsigned long long)s.number,
        (unsigned long long)l->run->source.token, (unsigned long long)l->run->files++);
    KL_TRY_ALLOC(s.path != NULL, err);
    l->files[l->n_files++] = (struct file){file, s.storage_id, s.path};
    KL_TRY(kl__restore_note_header(l->run, s.header, err));
    kl_segment_encode(&s, &changed);
    enum kl_rc rc = changed.failed ? kl_fail_memory(err) : add_at(l, KL_CF_SEG, last, kl_buf_view(&changed), err);
    kl_buf_deinit(&changed);
    return rc;
}

/* ---- files of FILE columns ---- */

/* Buffers the record of a FILE column's file, and queues its content for copying. The content gets a unique path,
 * because the replaced table may have the same files until it is cleaned up. */
static enum kl_rc add_file(struct load *l, int64_t id, uint32_t file, struct kl_slice record, struct kl_err *err) {
    struct kl_file_column_record f;
    struct kl_key key;
    struct kl_buf changed = {0};
    const char *dir;
    if (l->n_files == FILES_AT_ONCE) {
        KL_TRY(commit_all(l, err));
    }
    struct kl_slice copy = kl_arena_dup(&l->arena, record);
    if (file == 0 || file > kl_backup_n_files(l->run->source.backup) || copy.ptr == NULL ||
        kl_file_column_decode(copy, id, &f, err) != KL_OK) {
        return fail_corrupt(l, err);
    }
    const char *storage_id =
        kl__restore_storage_of(l->run, l->to->table, l->scope.user, kl_arena_dup(&l->arena, f.storage_id).ptr);
    f.storage_id = kl_slice_str(storage_id);
    KL_TRY(kl__restore_check_file_key(l->run, f.header, err));
    KL_TRY(kl__restore_partition_dir(l->run, l->to->table, &l->scope, storage_id, &l->arena, &dir, err));
    const char *path =
        kl_arena_printf(&l->arena, "%sfiles/%016llx-%u", dir, (unsigned long long)l->run->source.token, file);
    KL_TRY_ALLOC(path != NULL, err);
    if (file > l->last_file) {
        /* Queue the content for copying only if its file number is new. A repeated number means that an earlier file
         * shares this content, which is already queued. */
        l->last_file = file;
        l->files[l->n_files++] = (struct file){file, storage_id, path};
    }
    f.path = kl_slice_str(path);
    KL_TRY(kl__restore_note_header(l->run, f.header, err));
    kl_file_column_encode(&f, &changed);
    kl_file_column_key(&key, &l->scope, l->to->table->id, id);
    enum kl_rc rc =
        changed.failed ? kl_fail_memory(err) : add_entry(l, KL_CF_IDX, kl_key_view(&key), kl_buf_view(&changed), err);
    kl_buf_deinit(&changed);
    return rc;
}

/* ---- records ---- */

/* Buffers an index entry under the index's new id. The replayed log may have changed the index's position in the table.
 * If it dropped the index, the entry is skipped. */
static enum kl_rc load_index_entry(struct load *l, const struct kl__backup_entry *x, struct kl_err *err) {
    const struct kl_table *original = l->to->base != NULL ? l->to->base : l->to->table, *current = l->to->table;
    if (x->index >= original->n_indexes) {
        return fail_corrupt(l, err);
    }
    for (uint32_t i = 0; i < current->n_indexes; i++) {
        if (current->indexes[i].id == original->indexes[x->index].id) {
            return add_relative(l, KL_CF_IDX, l->to->table->id + 1 + i, x, err);
        }
    }
    return KL_OK;
}

/* Loads one entry of the current partition according to its kind. */
static enum kl_rc load_entry(struct load *l, const struct kl__backup_entry *x, struct kl_err *err) {
    switch (x->kind) {
    case KL__BACKUP_INDEX:
        return load_index_entry(l, x, err);
    case KL__BACKUP_KEY:
        return add_relative(l, KL_CF_PK, l->to->table->id, x, err);
    case KL__BACKUP_FILE_ENTRY:
        return add_relative(l, KL_CF_IDX, l->to->table->id, x, err);
    case KL__BACKUP_ROW:
        return add_at(l, KL_CF_ROW, x->seq, x->value, err);
    case KL__BACKUP_DEAD:
        return add_at(l, KL_CF_DEAD, x->seq, KL_SLICE_NONE, err);
    case KL__BACKUP_SEGMENT:
        return add_segment(l, x->seq, x->file, x->value, err);
    default:
        KL_ASSERT(x->kind == KL__BACKUP_FILE);
        return add_file(l, x->seq, x->file, x->value, err);
    }
}

static enum kl_rc load_record(struct load *l, struct kl_slice record, struct kl_err *err) {
    struct kl__backup_entry x;
    if (!kl__backup_entry_read(record, &x)) {
        return fail_corrupt(l, err);
    }
    if (x.kind == KL__BACKUP_PARTITION) {
        return enter_partition(l, x.value, err);
    }
    if (!l->in_partition || x.kind == KL__BACKUP_USER_RECORD) {
        return fail_corrupt(l, err);
    }
    return l->skipped ? KL_OK : load_entry(l, &x, err);
}

static enum kl_rc load_all(struct load *l, struct kl_err *err) {
    struct kl_backup_in *in;
    struct kl_slice record;
    KL_TRY(kl_backup_in_new(l->run->source.backup, l->to->file, &in, err));
    enum kl_rc rc;
    while ((rc = kl_backup_next(in, &record, err)) == KL_OK && (rc = load_record(l, record, err)) == KL_OK) {
    }
    kl_backup_in_free(in);
    return rc == KL_E_END ? commit_all(l, err) : rc;
}

enum kl_rc kl__restore_rows(struct kl__restore_run *run, const struct kl__restore_table *t, struct kl_err *err) {
    struct load *l = kl_xcalloc(1, sizeof(*l));
    l->run = run;
    l->to = t;
    l->out = kl__restore_out_new(run->engine);
    kl_arena_init(&l->arena, ARENA_BYTES);
    enum kl_rc rc = load_all(l, err);
    kl__restore_out_free(l->out);
    kl_arena_deinit(&l->arena);
    free(l);
    return rc;
}
