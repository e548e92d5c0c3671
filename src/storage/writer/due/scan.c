/* Writes the due list's keys (due.h) for records that were stored without them or under other rules.
 *
 *   KL_META_DUE_SCANNED u8                             -> the settings of the last scan of all records, or empty
 *   KL_META_DUE_RESCAN u8 | id i64 be | table u32 be   -> empty: a request to scan one table
 *
 * All records are scanned if the first record is missing or the settings have changed.
 *
 * A scan runs on the background thread in short steps. The scan of a table is a walk (walk.h), which resumes after a
 * restart. The scan of all records also covers keys outside partitions, and starts over. */
#include "commit/filter.h"
#include "os/pacing.h"
#include "storage/writer/due/groups.h"
#include "storage/writer/due/internal.h"
#include "storage/writer/erased.h"
#include "storage/writer/scrubs.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/timers.h"

#define STEP_RECORDS 4096
/* The expired values that a scan of all records finds stay for this time, so that an administrator can extend their
 * retention after an upgrade. */
#define NOTICE_S 86400

static const enum kl_cf families[] = {KL_CF_META, KL_CF_DEAD, KL_CF_IDX, KL_CF_ROW, KL_CF_SEG};

struct step {
    struct kl__walk walk;
    struct kl__awaited awaited;
    struct kl__due_deriver deriver;
    uint16_t shard; /* the shard of all collected keys */
    int64_t begun_ns;
    struct {
        uint64_t hash;
        int64_t at_s;
    } last[KL__DUE_KINDS]; /* the last collected key of each kind */
};

/* ---- requests ---- */

static struct kl_slice record_key(enum kl_meta_kind kind, struct kl_key *out) {
    out->data[0] = (char)kind;
    out->len = 1;
    return kl_key_view(out);
}

/* Encodes the settings that due times depend on. The number of kinds is included, so that a new task causes a scan. */
static struct kl_slice encode_settings(const struct kl_engine *e, struct kl_key *out) {
    const uint32_t settings[] = {kl__due_n_kinds(), e->options.flush_check_ms > 0, e->options.flush_rows,
        e->options.flush_interval_s, e->options.flush_min_bytes, e->options.flush_keep_rows,
        e->options.flush_keep_bytes, (uint32_t)e->options.deletion_grace_days};
    out->len = 0;
    for (size_t i = 0; i < KL_LEN(settings); i++) {
        kl_key_append_be32(out, settings[i]);
    }
    return kl_key_view(out);
}

/* Returns true if a scan of all records has finished, with the given settings unless they are empty. */
static bool was_scanned(struct kl_engine *e, struct kl_slice settings) {
    struct kl_key key;
    struct kl_pinned record = {0};
    bool found =
        kl_kv_get(e->options.store, NULL, KL_CF_META, record_key(KL_META_DUE_SCANNED, &key), &record, NULL) == KL_OK &&
        (settings.len == 0 || kl_slice_eq(record.value, settings));
    kl_pinned_release(&record);
    return found;
}

/* Returns true if a column was dropped, or no longer references files. */
static bool has_lost_column(const struct kl_table *before, const struct kl_table *after) {
    for (size_t i = 0; i < before->n_cols; i++) {
        const bool had_files = kl_type_is_reference(before->cols[i].type.id);
        bool is_lost = true;
        for (size_t k = 0; is_lost && k < after->n_cols; k++) {
            is_lost =
                after->cols[k].id != before->cols[i].id || (had_files && !kl_type_is_reference(after->cols[k].type.id));
        }
        if (is_lost) {
            return true;
        }
    }
    return false;
}

/* `before` is NULL for a new table, which has rows if it was restored, or filled in the same transaction. */
static bool changes_due_times(const struct kl_table *before, const struct kl_table *after) {
    const struct kl_retain *retain = &after->options.retain;
    if (before == NULL) {
        return retain->seconds > 0 || kl__has_dropped_columns(after);
    }
    const struct kl_table_options *old = &before->options, *now = &after->options;
    return now->flush_rows != old->flush_rows || now->flush_interval_s != old->flush_interval_s ||
           now->history_seconds < old->history_seconds ||
           (retain->seconds > 0 && retain->version != old->retain.version) ||
           kl_table_retention_ms(after) < kl_table_retention_ms(before) ||
           kl_table_purge_days(after) < kl_table_purge_days(before) || has_lost_column(before, after);
}

static void request_scan(struct kl_engine *e, struct kl_batch *b, uint32_t table) {
    struct kl_key key;
    record_key(KL_META_DUE_RESCAN, &key);
    kl_key_append_be64(&key, (uint64_t)kl_snowflake_next(e->options.ids));
    kl_key_append_be32(&key, table);
    kl_batch_put(b, KL_CF_META, kl_key_view(&key), KL_SLICE_NONE);
}

void kl__due_on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after) {
    for (struct kl_cat_diff d = {0}; kl_cat_diff(before, after, &d);) {
        if (d.new_table != NULL && changes_due_times(d.old_table, d.new_table)) {
            request_scan(e, kl__shard(e, KL_SHARD_META)->batch, d.new_table->id);
        }
    }
}

void kl__due_on_feed_entry(struct kl_engine *e, struct kl_batch *entry) {
    kl_auto_map requested = {0}; /* a migration's entry has a record for each of its statements */
    kl__scrub_on_feed_entry(e, entry);
    for (size_t i = 0, n = kl_batch_count(entry); i < n; i++) {
        struct kl_op op;
        struct kl__due_key due;
        kl_batch_op(entry, i, &op);
        if (op.kind != KL_OP_PUT && kl_op_has_kind(&op, KL_META_DUE) && kl__due_decode(op.key, &due) &&
            due.kind == KL__DUE_SCRUB) {
            kl__scrub_put(entry, due.at_s); /* group 0 has requested a scrub for data that this group also has */
            continue;
        }
        if (op.kind != KL_OP_PUT || !kl_op_has_kind(&op, KL_META_TABLE) || op.key.len != 1 + sizeof(uint32_t)) {
            continue;
        }
        struct kl_reader key;
        kl_reader_init(&key, kl_slice_from(op.key, 1));
        struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
        const uint32_t id = kl_read_be32(&key);
        struct kl_table *before = kl_cat_table_by_id(cat, id), *after;
        if ((before == NULL || before->type == KL_TABLE_USER) &&
            kl_table_decode(id, op.value, &after, &(struct kl_err){0}) == KL_OK) {
            if (after->type == KL_TABLE_USER && changes_due_times(before, after) &&
                kl_map_put(&requested, kl_slice(&id, sizeof(id)), e) == NULL) {
                request_scan(e, entry, id);
            }
            kl_table_unref(after);
        }
        kl_cat_release(cat);
    }
}

enum kl_rc kl__due_encode_scans(struct kl_engine *e, struct kl_buf *out, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_DUE_RESCAN, NULL);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_le32(out, (uint32_t)kl_key_row_seq(kl_iter_key(it)));
    }
    kl_buf_le32(out, 0);
    return kl_iter_end(it, KL_OK, err);
}

void kl__due_adopt_scans(struct kl_engine *e, struct kl_reader *r, struct kl_batch *b) {
    /* Without this set, the requests would multiply as shards move back and forth. */
    __attribute__((cleanup(kl_map_deinit))) struct kl_map adopted = {0};
    for (uint32_t table; (table = kl_read_le32(r)) != 0;) {
        if (kl_map_put(&adopted, kl_slice(&table, sizeof(table)), e) == NULL) {
            request_scan(e, b, table);
        }
    }
}

/* Returns true if a shard is moving to this group. A scan that began now could end before the shard arrives. */
static bool awaits_shard(struct kl_engine *e) {
    for (unsigned shard = KL_SHARD_USER0; kl__has_other_groups(e) && shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        if (p.move_id != 0 && p.target == kl__own_group(e)) {
            return true;
        }
    }
    return false;
}

static enum kl_rc run_on_metadata(struct kl_engine *e,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    struct kl__awaited command;
    kl__awaited_init(&command, e, KL_SHARD_META, apply);
    return kl__awaited_end(&command, kl__cmd_post(&command.cmd), err);
}

static enum kl_rc apply_barrier(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) { return KL_OK; }

/* Forgets the settings of the last scan, so that returning to them before this scan has finished causes another. Also
 * requests a scrub, because no record shows the values that an earlier version has removed. */
static enum kl_rc apply_begin(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_key key;
    kl__scrub_put(s->batch, kl_clock_wall_ms() / 1000 + 2 * NOTICE_S);
    kl_batch_put(s->batch, KL_CF_META, record_key(KL_META_DUE_SCANNED, &key), KL_SLICE_NONE);
    return KL_OK;
}

/* Starts the next scan. Returns KL_E_END if none is needed. */
static enum kl_rc begin_scan(struct kl_engine *e, struct kl__due_scan *scan, struct kl_err *err) {
    scan->request.len = scan->cursor.len = 0;
    scan->table = 0;
    scan->family = 0;
    if (scan->is_current) {
        struct kl_key prefix;
        struct kl_iter *it = kl_iter_new(e->options.store,
            &(struct kl_iter_options){.cf = KL_CF_META, .prefix = record_key(KL_META_DUE_RESCAN, &prefix)});
        kl_iter_seek_first(it);
        if (kl_iter_valid(it) && kl_iter_key(it).len <= sizeof(scan->request.data)) {
            kl_key_append(&scan->request, kl_iter_key(it));
            scan->table = (uint32_t)kl_key_row_seq(kl_iter_key(it));
            scan->walk = (struct kl__walk){.engine = e,
                .kind = KL__WALK_SCHEDULE,
                .number = (uint64_t)kl_key_row_seq(kl_slice_head(
                    kl_iter_key(it), KL_MAX(kl_iter_key(it).len - sizeof(scan->table), sizeof(int64_t))))};
        }
        KL_TRY(kl_iter_end(it, KL_OK, err));
        if (scan->request.len == 0 || awaits_shard(e)) {
            return KL_E_END;
        }
        /* Wait until the writer thread has published the catalog that it committed with the request. */
        KL_TRY(run_on_metadata(e, apply_barrier, err));
    } else if (was_scanned(e, KL_SLICE_NONE)) {
        KL_TRY(run_on_metadata(e, apply_begin, err));
    }
    scan->is_running = true;
    return KL_OK;
}

/* Records that the scan has finished. */
static enum kl_rc apply_end(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__due_scan *scan = &w->engine->background.due->scan;
    struct kl_key key, settings;
    if (scan->request.len > 0) {
        kl_batch_del(s->batch, KL_CF_META, kl_key_view(&scan->request));
    } else {
        kl_batch_put(
            s->batch, KL_CF_META, record_key(KL_META_DUE_SCANNED, &key), encode_settings(w->engine, &settings));
    }
    return KL_OK;
}

/* ---- scanning ---- */

static void collect_key(struct kl__due_deriver *d, const struct kl__due_key *key) {
    struct step *step = KL_CONTAINER_OF(d, struct step, deriver);
    struct kl_key bytes;
    if (!kl__owns_shard(d->record.engine, key->shard)) {
        return;
    }
    uint64_t hash = kl__due_hash(key);
    if (step->last[key->kind].hash != hash || step->last[key->kind].at_s > key->at_s) {
        step->last[key->kind].hash = hash;
        step->last[key->kind].at_s = key->at_s;
        step->shard = key->shard;
        kl_buf_lstr(&d->keys, kl__due_encode(key, &bytes));
        KL_ASSERT(!d->keys.failed);
    }
}

static enum kl_rc put_keys(const struct step *step, struct kl__writer *w, const struct kl_buf *keys) {
    struct kl_reader r;
    for (kl_reader_init(&r, kl_buf_view(keys)); r.ptr != r.end;) {
        struct kl__due_key key;
        if (kl__due_decode(kl_read_lstr(&r), &key) &&
            !kl__is_erased_since(w->engine, kl__due_user(&key), step->begun_ns)) {
            kl__due_put(w->engine, &key);
        }
    }
    return KL_OK;
}

static enum kl_rc apply_keys(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct step *step = KL_CONTAINER_OF(c, struct step, awaited.cmd);
    return put_keys(step, w, &step->deriver.keys);
}

static enum kl_rc apply_items(struct kl__walk *walk, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    return put_keys(KL_CONTAINER_OF(walk, struct step, walk), w, &walk->items);
}

static enum kl_rc visit_record(struct kl__walk *walk, struct kl_err *err) {
    struct kl__due_deriver *d = &KL_CONTAINER_OF(walk, struct step, walk)->deriver;
    kl__due_derive(d, walk->phases[walk->phase].cf, kl_iter_key(walk->it), kl_iter_value(walk->it));
    kl_buf_slice(&walk->items, kl_buf_view(&d->keys));
    walk->n_operations += d->keys.len > 0;
    kl_buf_clear(&d->keys);
    return KL_OK;
}

/* Commits the keys for the next records of the requested table. */
static enum kl_rc scan_table(struct kl__due_scan *scan, struct step *step, struct kl_err *err) {
    const struct kl__walk_phase phases[] = {
        {KL_CF_DEAD, KL_HISTORY_ID, .visit_key = visit_record},
        {KL_CF_DEAD, scan->table, .visit_key = visit_record},
        {KL_CF_IDX, scan->table, .visit_key = visit_record},
        {KL_CF_ROW, scan->table, .visit_key = visit_record},
        {KL_CF_SEG, scan->table, .visit_key = visit_record},
    };
    step->walk = scan->walk;
    step->walk.phases = phases;
    step->walk.n_phases = KL_LEN(phases);
    step->walk.is_shared = kl__is_shared_table_id(step->walk.engine, scan->table);
    step->walk.apply = apply_items;
    enum kl_rc rc = kl__walk_step(&step->walk, err);
    step->walk.phases = NULL;
    scan->walk = step->walk;
    if (rc == KL_E_END) {
        scan->family = KL_LEN(families);
        return KL_OK;
    }
    return rc;
}

/* Collects the keys for up to STEP_RECORDS records of one shard, and leaves the iterator at the next record. */
static void read_records(const struct kl__due_scan *scan, struct step *step, struct kl_iter *it) {
    enum kl_cf cf = families[scan->family];
    for (size_t n = 0; n < STEP_RECORDS && kl_iter_valid(it); n++) {
        struct kl_scope scope;
        struct kl_slice rest;
        uint32_t id;
        if (cf != KL_CF_META && kl_key_parse(kl_iter_key(it), &scope, &id, &rest) == KL_OK) {
            if (step->deriver.keys.len > 0 && scope.shard != step->shard) {
                return;
            }
        }
        kl__due_derive(&step->deriver, cf, kl_iter_key(it), kl_iter_value(it));
        kl_iter_next(it);
    }
}

/* Commits the keys for the next records, and advances the scan if that succeeds. */
static enum kl_rc scan_records(struct kl_engine *e, struct kl__due_scan *scan, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct step step = {.deriver.emit = collect_key, .begun_ns = kl_clock_mono_ns()};
    const int64_t now_ms = kl_clock_wall_ms();
    step.deriver.record = (struct kl__due_record){.engine = e,
        .cat = cat,
        .now_s = now_ms / 1000,
        .not_before_s = scan->table == 0 ? kl__due_round(now_ms, 3600) + NOTICE_S : now_ms / 1000,
        .is_scan = true};
    if (scan->table != 0) {
        enum kl_rc rc = scan_table(scan, &step, err);
        kl_cat_release(cat);
        kl_buf_deinit(&step.deriver.keys);
        return rc;
    }

    struct kl_key next = {0};
    struct kl_iter *it = kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = families[scan->family]});
    kl_iter_seek(it, kl_key_view(&scan->cursor));
    read_records(scan, &step, it);
    if (kl_iter_valid(it)) {
        kl_key_append(&next, kl_slice_head(kl_iter_key(it), sizeof(next.data)));
    }
    enum kl_rc rc = kl_iter_end(it, KL_OK, err);
    kl_cat_release(cat);

    if (rc == KL_OK && step.deriver.keys.len > 0) {
        kl__awaited_init(&step.awaited, e, step.shard, apply_keys);
        rc = kl__awaited_end(&step.awaited, kl__cmd_post(&step.awaited.cmd), err);
    }
    kl_buf_deinit(&step.deriver.keys);
    KL_TRY(rc);
    scan->cursor = next;
    scan->family += next.len == 0;
    return KL_OK;
}

/* Runs one step of the pending scan. Returns KL_E_END if there is none. */
static enum kl_rc advance_scan(struct kl_engine *e, struct kl__due_scan *scan, struct kl_err *err) {
    if (!scan->is_running) {
        KL_TRY(begin_scan(e, scan, err));
    }
    KL_TRY(kl_fault_check("due.scan", err));
    if (scan->family < KL_LEN(families)) {
        kl_pacing_begin();
        kl_pace();
        enum kl_rc rc = scan_records(e, scan, err);
        kl_pacing_end();
        return rc;
    }
    KL_TRY(run_on_metadata(e, apply_end, err));
    scan->is_running = false;
    scan->is_current = true;
    return KL_OK;
}

void kl__due_scan(struct kl_engine *e) {
    struct kl__due_scan *scan = &e->background.due->scan;
    struct kl_err err = {0};
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&e->background.due->lanes[KL__DUE_FAST].lock);
    if (scan->first_id != e->first_id || scan->n_kinds != kl__due_n_kinds()) {
        struct kl_key settings;
        *scan = (struct kl__due_scan){.first_id = e->first_id, .n_kinds = kl__due_n_kinds()};
        scan->is_current = was_scanned(e, encode_settings(e, &settings));
    }

    for (int64_t until_ms = kl_clock_mono_ms() + KL__DUE_SLICE_MS; rc == KL_OK && kl_clock_mono_ms() < until_ms;) {
        rc = advance_scan(e, scan, &err);
    }
    bool has_failed = rc != KL_OK && rc != KL_E_END;
    if (has_failed && !scan->has_failed && !e->stopping && !e->follows) {
        kl_log_warn("due", "could not schedule the background work for stored data; will retry: %s", err.msg);
    }
    scan->has_failed = has_failed;
    pthread_mutex_unlock(&e->background.due->lanes[KL__DUE_FAST].lock);
    if (rc == KL_OK && !e->stopping) {
        kl__timer_run_now(e, kl__due_scan);
    }
}
