/* Replays a backup's log over the data that was loaded from the backup. See replay.h. */
#include "admin/backup/restore/replay.h"
#include "admin/backup/directory_internal.h"
#include "catalog/topic_copy.h"
#include "commit/filter.h"
#include "modules/users/erasure/erasure.h"
#include "storage/scan/tiers.h"

#include <stdlib.h>

#define TEXT_BYTES ((size_t)1 << 30)
#define SEQ_BYTES 8
#define FILES_AT_ONCE 64
#define FILES_BYTES ((size_t)16 << 20)

/* The latest state of a catalog definition that the log writes or removes. It is looked up by its kind and its name or
 * id. */
struct change {
    struct kl__backup_definition definition;
    bool removed, done;
};
/* The archiving progress of a partition. Rows up to the _seq `loaded` are in the backup's segments. Rows up to the _seq
 * `moved` had been archived at the point of the log that the replay has reached. */
struct partition {
    int64_t loaded, moved;
};
/* The loaded table or index that corresponds to an id in the log. */
struct target {
    struct kl_table *table;
    uint32_t id; /* new id of the table or index */
};
struct kl__replay {
    struct kl__restore_run *run;
    struct kl__restore_source source;
    struct kl__log_dir *log_dir;
    struct kl__log_file *files;
    size_t n_files;
    struct kl_map names; /* old table id (u32) -> the table's qualified name at the target time */
    /* Definitions changed in the log; maps u8 kind followed by the name (the id for a table or topic) to struct
     * change. */
    struct kl_map changes;
    struct kl_map erasures;   /* user -> time at which the last erasure in the log was requested */
    struct kl_map targets;    /* old id of a table or index (u32) -> struct target */
    struct kl_map partitions; /* new table id (u32) | user -> struct partition */
    struct kl_arena arena;
    struct kl__restore_out *out;
    kl_visit_topic_record *visit_topic; /* the arguments of kl__replay_topics */
    void *topic_ctx;
    /* files of FILE columns whose records are buffered; their contents are copied after the commit */
    struct kl_file_column_record files_due[FILES_AT_ONCE];
    size_t n_due;
    struct kl_arena due; /* owns the strings in `files_due` */
    /* sequence number of the last commit read from the log for each shard; 0 if there was none yet */
    uint64_t numbers[UINT16_MAX + 1];
};

/* ---- definitions ---- */

static bool has_id(enum kl__backup_kind kind) { return kind == KL__BACKUP_TABLE || kind == KL__BACKUP_TOPIC; }

static struct kl_slice change_key(
    const struct kl__backup_definition *d, char id[sizeof(uint32_t)], struct kl_buf *out) {
    memcpy(id, &d->id, sizeof(d->id));
    kl_buf_clear(out);
    kl_buf_u8(out, (uint8_t)d->kind);
    kl_buf_slice(out, has_id(d->kind) ? kl_slice(id, sizeof(d->id)) : d->name);
    return kl_buf_view(out);
}

/* Stores a logged table definition in `c`. Encoding it again omits indexes that were not fully built, as a backup
 * does. */
static enum kl_rc store_table(struct kl__replay *r, struct change *c, struct kl_slice record, struct kl_err *err) {
    struct kl_table *t;
    struct kl_buf out = {0};
    KL_TRY(kl_table_decode(c->definition.id, record, &t, err));
    enum kl_rc rc = kl_table_encode(t, &out, err);
    kl_table_unref(t);
    c->definition.record = rc == KL_OK ? kl_arena_dup(&r->arena, kl_buf_view(&out)) : KL_SLICE_NONE;
    kl_buf_deinit(&out);
    return rc;
}

/* Updates r->changes if the operation on KL_CF_META writes or deletes a definition. */
static enum kl_rc record_definition(struct kl__replay *r, const struct kl_op *op, struct kl_err *err) {
    struct kl__backup_definition d = {.kind = kl__backup_kind_of(op)};
    struct kl_buf key_buf = {0};
    char id[sizeof(uint32_t)];
    if (d.kind == 0) {
        return KL_OK;
    }
    d.name = kl_slice_from(op->key, 1);
    if (has_id(d.kind)) {
        struct kl_reader at;
        kl_reader_init(&at, d.name);
        d.id = kl_read_be32(&at);
        d.name = KL_SLICE_NONE;
    }
    struct kl_slice key = change_key(&d, id, &key_buf);
    struct change *c = kl_map_get(&r->changes, key);
    if (c == NULL) {
        c = KL_ARENA_NEW(&r->arena, struct change);
        d.name = kl_arena_dup(&r->arena, d.name);
        if (c == NULL) {
            kl_buf_deinit(&key_buf);
            return kl_fail_memory(err);
        }
        *c = (struct change){.definition = d};
        kl_map_put(&r->changes, key, c);
    }
    kl_buf_deinit(&key_buf);
    c->removed = op->kind == KL_OP_DELETE;
    if (c->removed) {
        return KL_OK;
    }
    if (d.kind == KL__BACKUP_TABLE) {
        return store_table(r, c, op->value, err);
    }
    /* Reuse the memory, because every commit of an incoming connector rewrites its definition. */
    if (op->value.len > 0 && op->value.len <= c->definition.record.len) {
        c->definition.record =
            kl_slice(memcpy((char *)c->definition.record.ptr, op->value.ptr, op->value.len), op->value.len);
        return KL_OK;
    }
    c->definition.record = kl_arena_dup(&r->arena, op->value);
    return c->definition.record.ptr != NULL || op->value.len == 0 ? KL_OK : kl_fail_memory(err);
}

/* Collects changed definitions and erasures in the first pass over the log. A range deletion of all of a user's rows
 * identifies an erasure, because nothing else does that. */
static enum kl_rc scan_op(struct kl__replay *r, const struct kl_entry *e, const struct kl_op *op, struct kl_err *err) {
    if (r->source.backup->is_encrypted && kl_op_has_kind(op, KL_META_KEYS) && op->key.len > 2) {
        return kl__restore_key_record(r->run, (uint8_t)op->key.ptr[1], kl_slice_from(op->key, 2), op->value, err);
    }
    if (op->kind == KL_OP_PUT && kl_op_has_kind(op, KL_META_ERASURE)) {
        struct kl__erasure x;
        KL_TRY(kl__erasure_decode(op->key, op->value, &x, err));
        kl_map_put(&r->erasures, x.user, (void *)(intptr_t)x.requested_us);
    }
    if (op->cf == KL_CF_META) {
        return record_definition(r, op, err);
    }
    if (op->cf == KL_CF_ROW && op->kind == KL_OP_RANGE && e->id == 0 && e->scope.kind == KL_SCOPE_USER) {
        kl__restore_record_erasure(r->run, e->scope.user, e->time_us);
    }
    return KL_OK;
}

/* Records the name of a table at the target time, because a backup identifies the sources of a topic by name. */
static enum kl_rc record_name(struct kl__replay *r, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl_table *t;
    if (d->kind != KL__BACKUP_TABLE) {
        return KL_OK;
    }
    KL_TRY(kl_table_decode(1, d->record, &t, err));
    struct kl_slice name = kl_arena_dup(&r->arena, t->qualified);
    kl_map_put(&r->names, kl_slice(&d->id, sizeof(d->id)), (void *)name.ptr);
    kl_table_unref(t);
    return name.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* Converts a topic record from the log to the form in a backup, with its namespace and the names of its source
 * tables. */
static enum kl_rc export_topic(struct kl__replay *r, struct kl__backup_definition *d, struct kl_err *err) {
    struct kl_buf out = {0};
    enum kl_rc rc = kl_topic_export(d->record, &r->names, &r->arena, &d->name, &out, err);
    d->record = rc == KL_OK ? kl_arena_dup(&r->arena, kl_buf_view(&out)) : KL_SLICE_NONE;
    kl_buf_deinit(&out);
    KL_TRY(rc);
    return d->record.ptr != NULL && d->name.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

struct merge {
    struct kl__replay *replay;
    kl__visit_definition *visit;
    void *ctx;
};

/* Passes a definition from the backup to the visitor with the log's change applied, or skips it if the log removed
 * it. */
static enum kl_rc merge_definition(void *ctx, const struct kl__backup_definition *original, struct kl_err *err) {
    struct merge *m = ctx;
    struct kl__backup_definition d = *original;
    struct kl_buf key_buf = {0};
    char id[sizeof(uint32_t)];
    if (has_id(d.kind) && d.id == 0) {
        return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: the ids of tables or topics are missing");
    }
    struct change *c = kl_map_get(&m->replay->changes, change_key(&d, id, &key_buf));
    kl_buf_deinit(&key_buf);
    if (c != NULL && d.kind == KL__BACKUP_TOPIC) {
        return KL_OK; /* it is visited last, because a source may be a table that only the log has */
    }
    if (c != NULL) {
        c->done = true;
        if (d.kind == KL__BACKUP_USER || d.kind == KL__BACKUP_TOKEN) {
            c->definition.base = kl_arena_dup(&m->replay->arena, d.record);
            KL_TRY_ALLOC(c->definition.base.ptr != NULL, err);
        }
        d.base = d.record;
        d.record = c->definition.record;
        if (c->removed) {
            return KL_OK;
        }
    }
    KL_TRY(record_name(m->replay, &d, err));
    return m->visit(m->ctx, &d, err);
}

enum kl_rc kl__replay_definitions(
    struct kl__replay *r, struct kl_backup *b, kl__visit_definition *visit, void *ctx, struct kl_err *err) {
    struct merge m = {.replay = r, .visit = visit, .ctx = ctx};
    const struct kl_map_entry *e;
    if (r == NULL) {
        return kl__backup_definitions(b, visit, ctx, err);
    }
    KL_TRY(kl__backup_definitions(b, merge_definition, &m, err));
    for (int topics = 0; topics <= 1; topics++) {
        /* topics come last, because they need the names of their source tables */
        for (size_t at = 0; (e = kl_map_next(&r->changes, &at)) != NULL;) {
            struct change *c = e->value;
            if (!c->done && !c->removed && (c->definition.kind == KL__BACKUP_TOPIC) == topics) {
                struct kl__backup_definition d = c->definition;
                if (topics) {
                    KL_TRY(export_topic(r, &d, err));
                }
                KL_TRY(record_name(r, &d, err));
                KL_TRY(visit(ctx, &d, err));
            }
        }
    }
    return KL_OK;
}

/* Visits a backfill of the backup, unless the log has changed its record. */
static enum kl_rc visit_backfill(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct merge *m = ctx;
    kl_auto_buf key = {0};
    char id[sizeof(uint32_t)];
    bool is_current = d->kind == KL__BACKUP_BACKFILL &&
                      (m->replay == NULL || kl_map_get(&m->replay->changes, change_key(d, id, &key)) == NULL);
    return is_current ? m->visit(m->ctx, d, err) : KL_OK;
}

enum kl_rc kl__replay_backfills(
    struct kl__replay *r, struct kl_backup *b, kl__visit_definition *visit, void *ctx, struct kl_err *err) {
    KL_TRY(kl__backup_definitions(b, visit_backfill, &(struct merge){r, visit, ctx}, err));
    const struct kl_map_entry *e;
    for (size_t at = 0; r != NULL && (e = kl_map_next(&r->changes, &at)) != NULL;) {
        const struct change *c = e->value;
        if (c->definition.kind == KL__BACKUP_BACKFILL && !c->removed) {
            KL_TRY(visit(ctx, &c->definition, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__replay_changed_logins(
    const struct kl__replay *r, kl__visit_definition *visit, void *ctx, struct kl_err *err) {
    const struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&r->changes, &at)) != NULL;) {
        const struct change *c = e->value;
        struct kl__backup_definition d = c->definition;
        if (d.base.ptr != NULL) {
            d.record = c->removed ? KL_SLICE_NONE : d.record;
            KL_TRY(visit(ctx, &d, err));
        }
    }
    return KL_OK;
}

const struct kl_map *kl__replay_erasures(const struct kl__replay *r) { return &r->erasures; }

/* ---- reading the log up to the target time ---- */

typedef enum kl_rc visit_op(struct kl__replay *r, const struct kl_entry *e, const struct kl_op *op, struct kl_err *err);
struct walk {
    struct kl__replay *replay;
    visit_op *visit;
};

/* Visits the operations of one log entry. Returns KL_E_END at the first commit after the target time, or KL_E_CORRUPT
 * if a shard's commit numbers have a gap. */
static enum kl_rc walk_entry(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    const struct walk *w = ctx;
    struct kl_entry e;
    struct kl_op op;
    if (*w->replay->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl_entry_open(bytes, &e, err));
    enum kl_rc rc;
    while ((rc = kl_entry_section(&e, err)) == KL_OK) {
        if (e.time_us > w->replay->run->restore_time_us) {
            return KL_E_END;
        }
        /* In the log of a part, the internal shards have only feed entries, the group's own records, and
         * changes to the partitions of topics. */
        bool is_skipped = w->replay->source.backup->info.group != 0 && e.shard < KL_SHARD_USER0;
        uint64_t last = w->replay->numbers[e.shard];
        w->replay->numbers[e.shard] = e.number != 0 ? e.number : last;
        if (!is_skipped && last != 0 && e.number != 0 && e.number != last + 1) {
            return kl_fail(err, KL_E_CORRUPT, "commits are missing from the backup's log");
        }
        while ((rc = kl_entry_op(&e, &op, err)) == KL_OK) {
            if (!is_skipped || kl_topic_record_parse(&op, &(struct kl_topic_record){0})) {
                KL_TRY(w->visit(w->replay, &e, &op, err));
            }
        }
        if (rc != KL_E_END) {
            return rc;
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc walk_log(struct kl__replay *r, visit_op *visit, struct kl_err *err) {
    struct walk w = {r, visit};
    enum kl_rc rc = KL_OK;
    memset(r->numbers, 0, sizeof(r->numbers));
    for (size_t i = 0; rc == KL_OK && i < r->n_files; i++) {
        rc = kl__log_each(r->log_dir, r->source.backup, &r->files[i], walk_entry, &w, err);
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* ---- rows ---- */

static enum kl_rc put_target(
    struct kl__replay *r, uint32_t old_id, struct kl_table *t, uint32_t id, struct kl_err *err) {
    struct target *x = KL_ARENA_NEW(&r->arena, struct target);
    KL_TRY_ALLOC(x != NULL, err);
    *x = (struct target){t, id};
    kl_map_put(&r->targets, kl_slice(&old_id, sizeof(old_id)), x);
    return KL_OK;
}

/* Sets *ret to the watermarks of a partition of the loaded table, reading them from the store on first use. */
static enum kl_rc find_partition(struct kl__replay *r, const struct target *x, const struct kl_scope *scope,
    struct partition **ret, struct kl_err *err) {
    char key[sizeof(uint32_t) + KL_USER_ID_MAX];
    memcpy(key, &x->table->id, sizeof(x->table->id));
    if (scope->user.len > 0) {
        memcpy(key + sizeof(x->table->id), scope->user.ptr, scope->user.len);
    }
    struct kl_slice name = kl_slice(key, sizeof(x->table->id) + scope->user.len);
    *ret = kl_map_get(&r->partitions, name);
    if (*ret != NULL) {
        return KL_OK;
    }
    const struct kl__partition location = {.engine = r->run->engine, .table = x->table, .scope = *scope};
    struct partition *p = KL_ARENA_NEW(&r->arena, struct partition);
    KL_TRY_ALLOC(p != NULL, err);
    KL_TRY(kl__watermark(&location, &p->loaded, err));
    p->moved = p->loaded;
    r->run->partitions++;
    kl_map_put(&r->partitions, name, p);
    *ret = p;
    return KL_OK;
}

/* Commits the buffered operations, and then copies the contents of the pending files. Records are committed first so
 * that cleanup can find every file that was written. */
static enum kl_rc commit_all(struct kl__replay *r, struct kl_err *err) {
    KL_TRY(kl__restore_out_commit(r->out, err));
    for (size_t i = 0; i < r->n_due; i++) {
        enum kl_rc rc = kl__log_restore_file(r->log_dir, &r->files_due[i], err);
        r->run->lost_files += rc == KL_E_NOT_FOUND;
        KL_TRY(kl_ignore_missing(rc));
    }
    r->n_due = 0;
    kl_arena_reset(&r->due);
    return KL_OK;
}

static int64_t seq_of(struct kl_slice rest) { return rest.len == SEQ_BYTES ? kl_key_row_seq(rest) : -1; }

/* Translates a logged operation for the restored table, in which rows that were archived after the backup stay hot (see
 * replay.h). Returns false if the operation must be skipped. */
static bool translate_op(struct partition *p, const struct kl_op *op, struct kl_op *out) {
    int64_t seq = seq_of(op->key);
    *out = *op;
    switch (op->cf) {
    case KL_CF_SEG:
        p->moved = op->kind == KL_OP_PUT ? KL_MAX(p->moved, seq) : p->moved;
        return false;
    case KL_CF_DEAD:
        if (seq > p->loaded) {
            out->cf = KL_CF_ROW;
            out->kind = KL_OP_DELETE;
        }
        return op->kind == KL_OP_PUT;
    case KL_CF_ROW:
        if (op->kind == KL_OP_PUT) {
            return seq > p->loaded;
        }
        if (op->kind == KL_OP_DELETE) {
            return seq > p->moved;
        }
        /* A range deletion covers either rows that were archived, in which case it is skipped, or all rows. */
        return op->value.len == 0 || seq_of(op->value) > p->moved + 1;
    default:
        return true;
    }
}

static enum kl_rc put_op(struct kl__replay *r, const struct target *x, const struct kl_scope *scope,
    const struct kl_op *op, struct kl_err *err) {
    KL_TRY(kl__restore_out_add_relative(r->out, scope, x->id, op, err));
    return kl__restore_out_is_full(r->out) ? commit_all(r, err) : KL_OK;
}

/* Replays the record of a file that was added after the backup, and queues its content for copying. Like the files in
 * the backup, it gets a new, unique path. */
static enum kl_rc put_file(struct kl__replay *r, const struct target *x, const struct kl_scope *scope,
    const struct kl_op *op, struct kl_err *err) {
    struct kl_file_column_record f;
    struct kl_key key;
    struct kl_pinned known;
    const char *dir, *path;
    KL_TRY(kl_file_column_decode(op->value, kl_file_column_key_last(op->key), &f, err));
    kl_autofree char *name =
        kl_xprintf("files/%016llx-%016llx", (unsigned long long)r->source.token, (unsigned long long)f.id);
    kl_file_column_key(&key, scope, x->id, f.id);
    enum kl_rc rc = kl_kv_get(r->run->engine->options.store, NULL, KL_CF_IDX, kl_key_view(&key), &known, err);
    if (rc == KL_OK) {
        /* A former leader of this group may have replayed the record without copying the content. */
        bool was_replayed =
            r->run->task != NULL && memmem(known.value.ptr, known.value.len, name, strlen(name)) != NULL;
        rc = was_replayed ? KL_E_NOT_FOUND : KL_OK;
        kl_pinned_release(&known);
    }
    if (rc != KL_E_NOT_FOUND || f.is_new) {
        return kl_ignore_missing(rc);
    }
    if (r->n_due == FILES_AT_ONCE) {
        KL_TRY(commit_all(r, err));
    }
    f.storage_id = kl_arena_dup(&r->due, f.storage_id);
    f.header = f.header.len > 0 ? kl_arena_dup(&r->due, f.header) : KL_S("");
    KL_TRY_ALLOC(f.storage_id.ptr != NULL && f.header.ptr != NULL, err);
    f.storage_id = kl_slice_str(kl__restore_storage_of(r->run, x->table, scope->user, f.storage_id.ptr));
    KL_TRY(kl__restore_check_file_key(r->run, f.header, err));
    KL_TRY(kl__restore_partition_dir(r->run, x->table, scope, f.storage_id.ptr, &r->due, &dir, err));
    path = kl_arena_printf(&r->due, "%s%s", dir, name);
    KL_TRY_ALLOC(path != NULL, err);
    KL_TRY(kl__restore_note_header(r->run, f.header, err));
    f.path = kl_slice_str(path);
    struct kl_buf record = {0};
    kl_file_column_encode(&f, &record);
    const struct kl_op put = {.kind = KL_OP_PUT, .cf = KL_CF_IDX, .key = op->key, .value = kl_buf_view(&record)};
    r->files_due[r->n_due++] = f;
    rc = put_op(r, x, scope, &put, err);
    kl_buf_deinit(&record);
    return rc;
}

/* Replays an operation on a partition's file metadata (file_column/file_column.h). Deletions are skipped except for row
 * references, because the regular cleanup removes unreferenced files when they are due. */
static enum kl_rc put_file_entry(struct kl__replay *r, const struct target *x, const struct kl_scope *scope,
    const struct kl_op *op, struct kl_err *err) {
    char kind = op->key.len > 0 ? op->key.ptr[0] : '\0';
    if (kind == 'b' || (op->kind != KL_OP_PUT && kind != 'u')) {
        /* Skip entries of kind 'b', which hold total file sizes and are recomputed, and all deletions except those of
         * row references (kind 'u'). */
        return KL_OK;
    }
    return kl_file_column_is_record(op->key) ? put_file(r, x, scope, op, err) : put_op(r, x, scope, op, err);
}

/* Applies one logged operation to the loaded tables, history, agent calls or durable streams. Skips operations on
 * tables and users that are not restored. */
static enum kl_rc replay_op(
    struct kl__replay *r, const struct kl_entry *e, const struct kl_op *op, struct kl_err *err) {
    if (op->cf == KL_CF_META || op->cf == KL_CF_LOG) {
        return KL_OK;
    }
    const struct target *x = kl_map_get(&r->targets, kl_slice(&e->id, sizeof(e->id)));
    if (x == NULL && op->cf == KL_CF_DEAD && r->run->staging_id != 0) {
        KL_TRY(
            kl__restore_record(r->run, r->out, &(struct kl__user_record){e->scope.user, e->id, e->time_us, *op}, err));
        return kl__restore_out_is_full(r->out) ? commit_all(r, err) : KL_OK;
    }
    bool wanted = x != NULL && kl__restore_loads_user(r->run, e->scope.user);
    if (!wanted || e->time_us <= kl__restore_erased_us(r->run, e->scope.user)) {
        return KL_OK;
    }
    const struct kl_scope scope = kl_table_scope(x->table, e->scope.user, r->run->engine->user_shards);
    struct partition *p;
    struct kl_op out;
    bool by_seq = op->cf == KL_CF_ROW || op->cf == KL_CF_SEG || op->cf == KL_CF_DEAD;
    if (by_seq && (seq_of(op->key) > KL_SEQ_MAX || (op->kind != KL_OP_RANGE && seq_of(op->key) <= 0))) {
        return kl_fail(err, KL_E_CORRUPT, "the backup's log is corrupt");
    }
    KL_TRY(find_partition(r, x, &scope, &p, err));
    if (!translate_op(p, op, &out)) {
        return KL_OK;
    }
    if (out.cf == KL_CF_ROW && out.kind == KL_OP_PUT) {
        kl__restore_out_seq(r->out, scope.shard, seq_of(out.key));
    }
    return out.cf == KL_CF_IDX && x->id == x->table->id ? put_file_entry(r, x, &scope, &out, err)
                                                        : put_op(r, x, &scope, &out, err);
}

enum kl_rc kl__replay_rows(struct kl__replay *r, struct kl_err *err) {
    for (size_t i = 0; i < r->run->n_tables; i++) {
        struct kl_table *t = r->run->tables[i].table;
        if (kl_table_is_stored(t)) {
            KL_TRY(put_target(r, r->run->tables[i].old_id, t, t->id, err));
            for (uint32_t k = 0; k < t->n_indexes; k++) {
                KL_TRY(put_target(r, t->indexes[k].id, t, t->id + 1 + k, err));
            }
        }
    }
    r->out = kl__restore_out_new(r->run->engine);
    KL_TRY(walk_log(r, replay_op, err));
    return commit_all(r, err);
}

/* ---- topics ---- */

static enum kl_rc visit_topic_op(
    struct kl__replay *r, const struct kl_entry *e, const struct kl_op *op, struct kl_err *err) {
    return kl_topic_record_parse(op, &(struct kl_topic_record){0}) ? r->visit_topic(r->topic_ctx, op, err) : KL_OK;
}

enum kl_rc kl__replay_topics(struct kl__replay *r, kl_visit_topic_record *visit, void *ctx, struct kl_err *err) {
    r->visit_topic = visit;
    r->topic_ctx = ctx;
    return walk_log(r, visit_topic_op, err);
}

/* ---- open ---- */

/* Fails unless the log covers the target time. */
static enum kl_rc check_restore_time(const struct kl__replay *r, struct kl_err *err) {
    KL_TRY(kl__backup_require_taken_by(r->source.backup, r->run->restore_time_us, err));
    if (r->n_files == 0) {
        kl_fail(err, KL_E_EXEC, "the backup has no log, so it can only be restored without TO TIMESTAMP");
        kl_err_hint(err, "Use CREATE BACKUP SCHEDULE .. WITH LOG to keep a log with each backup.");
        return KL_E_EXEC;
    }
    int64_t until_us = r->files[r->n_files - 1].until_us;
    if (r->run->restore_time_us <= until_us) {
        return KL_OK;
    }
    bool has_groups = kl_backup_info(r->run->backup)->n_parts > 0 || r->run->task != NULL;
    kl_auto_buf at = {0};
    kl_rfc3339(&at, until_us);
    kl_fail(err, KL_E_EXEC, "the backup's log%s ends at %.*s",
        has_groups ? ", which does not continue across a shard move," : "", KL_FMT(kl_buf_view(&at)));
    kl_err_hint(err, "Use TO LATEST to restore up to the end of the log.");
    return KL_E_EXEC;
}

/* Opens the backup's log, checks that it covers the restore time, and makes the first pass over it. */
static enum kl_rc scan_log(struct kl__replay *r, const struct kl_backup_rules *rules, struct kl_err *err) {
    const struct kl__restore_run *run = r->run;
    const struct kl_deadline until = {.cancelled = run->stop};
    const struct kl__log_location source = {rules, run->source.location, run->source.backup->node};
    uint64_t position = kl_backup_info(run->source.backup)->position;
    KL_TRY(kl__log_dir_open(run->engine, &source, until, &r->log_dir, err));
    KL_TRY(kl__log_files(r->log_dir, position, &r->files, &r->n_files, err));
    KL_TRY(check_restore_time(r, err));
    return walk_log(r, scan_op, err);
}

enum kl_rc kl__replay_open(
    struct kl__restore_run *run, const struct kl_backup_rules *rules, struct kl__replay **ret, struct kl_err *err) {
    struct kl__replay *r = kl_xcalloc(1, sizeof(*r));
    r->run = run;
    r->source = run->source;
    kl_arena_init(&r->arena, TEXT_BYTES);
    kl_arena_init(&r->due, FILES_BYTES);

    enum kl_rc rc = scan_log(r, rules, err);
    if (rc != KL_OK) {
        kl__replay_free(r);
        return rc;
    }
    *ret = r;
    return KL_OK;
}

void kl__replay_free(struct kl__replay *r) {
    if (r == NULL) {
        return;
    }
    kl__restore_out_free(r->out);
    kl__log_dir_close(r->log_dir);
    kl_map_deinit(&r->names);
    kl_map_deinit(&r->changes);
    kl_map_deinit(&r->erasures);
    kl_map_deinit(&r->targets);
    kl_map_deinit(&r->partitions);
    kl_arena_deinit(&r->arena);
    kl_arena_deinit(&r->due);
    free(r->files);
    free(r);
}
