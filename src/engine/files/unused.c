/* Removes files that no row references, once their table's retention period has passed, and files of uploads that a
 * shutdown or crash interrupted. Runs on the background thread. See file/file.h for the record formats.
 *
 * A partition that a long-running write holds exclusively is skipped, because the write may reference a file that no
 * committed row references yet.
 *
 * Dropping a column does not modify rows, so its file references remain in the index. They are searched for once per
 * schema version of the table, and once after each startup. */
#include "engine/files/files.h"

#include "engine/dml/dml.h"
#include "engine/history/files.h"
#include "engine/scan/storages.h"

#include <stdlib.h>

#define TARGET "files"
#define BATCH_SIZE 500
#define HELD_MS (3600 * 1000) /* delay before rechecking a file that only earlier row versions reference */
/* how long the garbage sweep waits for running queries to finish; waiting is worthwhile because sweeps are
 * infrequent */
#define QUERY_WAIT_MS 1000

struct due_files {
    struct kl__awaited awaited;
    const struct kl_scope *scope;
    uint32_t table;
    size_t n;
    struct {
        int64_t ms, id;
    } due[BATCH_SIZE];
};
struct sweep {
    struct kl_engine *engine;
    const struct kl_table *table;
    /* the table has not been swept since its schema changed or the server started, so dropped columns may still have
     * file references */
    bool changed;
};

/* ---- on the writer thread ---- */

/* Removes each file whose scheduled check is due and that is still unreferenced, or postpones the check if the table's
 * history references the file. Deletes the entry that scheduled the check. */
static enum kl_rc apply_due_files(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct due_files *l = KL_CONTAINER_OF(c, struct due_files, awaited.cmd);
    struct kl_key k;
    for (size_t i = 0; i < l->n; i++) {
        bool is_referenced = kl__file_is_referenced(s, l->scope, l->table, l->due[i].id);
        if (!is_referenced && kl__history_holds_file(w, s, l->scope, l->table, l->due[i].id)) {
            kl_file_key_due(&k, l->scope, l->table, kl_clock_wall_ms() + HELD_MS, l->due[i].id);
            kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&k), KL_SLICE_NONE);
        } else if (!is_referenced) {
            KL_TRY(kl__file_forget(w, s, l->scope, l->table, l->due[i].id, false, &c->err));
        }
        kl_file_key_due(&k, l->scope, l->table, l->due[i].ms, l->due[i].id);
        kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    }
    return KL_OK;
}

/* ---- dropped columns ---- */

struct drop {
    struct kl__awaited awaited;
    const struct sweep *sweep;
    const struct kl_scope *scope;
    size_t n;
    struct kl_key uses[BATCH_SIZE];
};

/* Deletes the collected file references of dropped columns, and schedules each file to be checked after the table's
 * retention period. */
static enum kl_rc apply_drop(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct drop *d = KL_CONTAINER_OF(c, struct drop, awaited.cmd);
    const struct kl_table *t = d->sweep->table;
    int64_t due_ms = kl_clock_wall_ms() + kl_table_retention_ms(t);
    (void)w;
    for (size_t i = 0; i < d->n; i++) {
        struct kl_key due;
        int64_t id;
        uint32_t column;
        kl_file_key_parse_use(kl_key_view(&d->uses[i]), &id, &column);
        kl_file_key_due(&due, d->scope, t->id, due_ms, id);
        kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&due), KL_SLICE_NONE);
        kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&d->uses[i]));
    }
    return KL_OK;
}

static bool is_file_column(const struct kl_table *t, uint32_t id) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (t->cols[i].id == id) {
            return t->cols[i].type.id == KL_T_FILE;
        }
    }
    return false;
}

/* Collects up to BATCH_SIZE file references of the partition whose column is no longer a FILE column of the table. */
static enum kl_rc next_dropped(struct drop *d, struct kl_err *err) {
    const struct sweep *s = d->sweep;
    struct kl_key k;
    kl_file_key_uses(&k, d->scope, s->table->id, -1);
    struct kl_iter *it =
        kl_iter_new(s->engine->o.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
    d->n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it) && d->n < BATCH_SIZE; kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it);
        int64_t id;
        uint32_t column;
        kl_file_key_parse_use(key, &id, &column);
        if (!is_file_column(s->table, column)) {
            memcpy(d->uses[d->n].data, key.ptr, key.len);
            d->uses[d->n++].len = (uint16_t)key.len;
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

static enum kl_rc drop_uses(const struct sweep *s, const struct kl_scope *scope, struct kl_err *err) {
    struct drop *d = kl_xcalloc(1, sizeof(*d));
    enum kl_rc rc = KL_OK;
    d->sweep = s;
    d->scope = scope;
    do {
        rc = next_dropped(d, err);
        if (rc == KL_OK && d->n > 0) {
            kl__awaited_init(&d->awaited, s->engine, scope->shard, apply_drop);
            rc = kl__awaited_end(&d->awaited, kl__cmd_post(&d->awaited.cmd), err);
        }
    } while (rc == KL_OK && d->n > 0);
    free(d);
    return rc;
}

/* ---- files that are due ---- */

/* Returns true if a file is due to be checked. A file marked KL_FILE_DUE_AT_START is due only if it predates this run
 * of the server, because a newer upload may still be in progress. */
static bool is_due(const struct kl_engine *e, int64_t ms, int64_t id) {
    return ms == KL_FILE_DUE_AT_START ? id < e->first_id : ms <= kl_clock_wall_ms();
}

static int64_t time_of(struct kl_slice key) { return kl_file_key_last(kl_slice(key.ptr, key.len - 8)); }

/* Collects into l->due up to BATCH_SIZE files of the partition that are due to be checked for references. */
static enum kl_rc next_due(struct kl_engine *e, struct due_files *l, struct kl_err *err) {
    struct kl_key k;
    kl_file_key_due(&k, l->scope, l->table, -1, -1);
    struct kl_iter *it = kl_iter_new(e->o.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
    l->n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it) && l->n < BATCH_SIZE; kl_iter_next(it)) {
        int64_t ms = time_of(kl_iter_key(it)), id = kl_file_key_last(kl_iter_key(it));
        if (is_due(e, ms, id)) {
            l->due[l->n].ms = ms;
            l->due[l->n++].id = id;
        } else if (ms != KL_FILE_DUE_AT_START) {
            break;
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

static enum kl_rc sweep_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct sweep *s = ctx;
    struct due_files l = {.scope = scope, .table = s->table->id};
    if (s->changed) {
        KL_TRY(drop_uses(s, scope, err));
    }
    do {
        KL_TRY(next_due(s->engine, &l, err));
        if (l.n > 0) {
            kl__awaited_init(&l.awaited, s->engine, scope->shard, apply_due_files);
            KL_TRY(kl__awaited_end(&l.awaited, kl__cmd_post(&l.awaited.cmd), err));
        }
    } while (l.n > 0 && !s->engine->stopping);
    return s->engine->stopping ? KL_E_SHUTTING_DOWN : KL_OK;
}

/* Returns true if any schema version of the table has a FILE column. Older versions matter because a dropped column
 * leaves its files behind. */
static bool has_had_files(const struct kl_table *t) {
    for (size_t v = 0; v < t->n_versions; v++) {
        for (size_t i = 0; i < t->versions[v].n_cols; i++) {
            if (t->versions[v].cols[i].type.id == KL_T_FILE) {
                return true;
            }
        }
    }
    return false;
}

static enum kl_rc sweep_table(struct kl_engine *e, const struct kl_table *t, struct kl_err *err) {
    struct kl_slice key = kl_slice(&t->id, sizeof(t->id));
    void *version = (void *)(uintptr_t)t->version;
    struct sweep s = {e, t, kl_map_get(&e->files_seen, key) != version};
    KL_TRY(kl__each_partition_in(e, KL_CF_IDX, t->id, sweep_partition, &s, err));
    kl_map_put(&e->files_seen, key, version);
    return KL_OK;
}

void kl__files_sweep(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->o.catalog);
    struct kl_err err;
    enum kl_rc rc = KL_OK;
    kl_err_clear(&err);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_table_is_stored(t) && has_had_files(t)) {
            rc = sweep_table(e, t, &err);
        }
    }
    if (rc != KL_OK && !e->stopping) {
        kl_log_warn(TARGET, "could not remove unreferenced files; will retry later: %s", err.msg);
    }
    kl_cat_release(cat);
    kl__garbage_sweep(e, QUERY_WAIT_MS);
}
