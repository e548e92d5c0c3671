/* The input and the result of the task are sequences of keys with their values. */
#include "storage/jobs/backfill_record.h"

#include <stdlib.h>

#define KEY_BYTES 22
#define TARGET_BYTES 10 /* the part of a key that precedes the hash of the conditions */
#define RECORDS_PER_TARGET 128
#define RECORD_BYTES (KEY_BYTES + 8)

static const char prefix[] = {KL_META_ALL_USERS, 'b'};

void kl__backfills_add(struct kl__backfills *list, struct kl__backfill entry) {
    KL_GROW(list->items, list->cap, list->n + 1);
    list->items[list->n++] = entry;
}

void kl__backfills_deinit(struct kl__backfills *list) { free(list->items); }

bool kl__backfill_releases(const struct kl__backfill *done, const struct kl__backfill *record) {
    bool covers_all = (done->fingerprint & ~KL__BACKFILL_TARGET_MASK) == 0;
    bool is_repetition = done->fingerprint == (record->fingerprint & ~KL__BACKFILL_UNCOMMITTED) ||
                         done->fingerprint == (record->fingerprint & KL__BACKFILL_TARGET_MASK) ||
                         ((record->fingerprint & KL__BACKFILL_TARGET_MASK) == KL__BACKFILL_ANY_TARGET && covers_all);
    return done->table == record->table &&
           (done->fingerprint == 0 || (is_repetition && done->column == record->column));
}

static void encode(const struct kl__backfill *b, struct kl_buf *out) {
    kl_buf_append(out, prefix, sizeof(prefix));
    kl_buf_be32(out, b->table);
    kl_buf_be64(out, b->fingerprint);
    kl_buf_be64(out, b->column);
    kl_buf_le64(out, (uint64_t)b->job);
}

/* Reads the part of a key that follows the prefix. */
static struct kl__backfill read_key(struct kl_reader *r) {
    struct kl__backfill b = {.table = kl_read_be32(r)};
    b.fingerprint = kl_read_be64(r);
    b.column = kl_read_be64(r);
    return b;
}

static enum kl_rc decode(struct kl_slice records, struct kl__backfills *list, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, records);
    while (!r.failed && r.ptr != r.end) {
        kl_read_bytes(&r, sizeof(prefix));
        struct kl__backfill b = read_key(&r);
        b.job = (int64_t)kl_read_le64(&r);
        kl__backfills_add(list, b);
    }
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the record of a backfill is corrupt") : KL_OK;
}

/* ---- the records of this group ---- */

static enum kl_rc load_local(struct kl_engine *e, struct kl__backfills *list, struct kl_err *err) {
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = kl_slice(prefix, sizeof(prefix))};
    struct kl_iter *it = kl_iter_new(e->options.store, &options);
    kl_auto_buf records = {0};
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_slice(&records, kl_iter_key(it));
        kl_buf_slice(&records, kl_iter_value(it));
    }
    KL_TRY(kl_iter_end(it, records.failed ? kl_fail_memory(err) : KL_OK, err));
    return decode(kl_buf_view(&records), list, err);
}

struct saving {
    struct kl__awaited wait;
    const struct kl_buf *records;
    bool deletes;
};

static enum kl_rc apply_saving(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    const struct saving *x = KL_CONTAINER_OF(c, struct saving, wait.cmd);
    for (size_t at = 0; at < x->records->len; at += RECORD_BYTES) {
        const struct kl_slice record = kl_slice(x->records->data + at, RECORD_BYTES);
        if (x->deletes) {
            kl_batch_del(shard->batch, KL_CF_META, kl_slice_head(record, KEY_BYTES));
        } else {
            kl_batch_put(shard->batch, KL_CF_META, kl_slice_head(record, KEY_BYTES), kl_slice_from(record, KEY_BYTES));
        }
    }
    return KL_OK;
}

static enum kl_rc save(struct kl_engine *e, struct saving x, struct kl_err *err) {
    if (x.records->failed || x.records->len == 0) {
        return x.records->failed ? kl_fail_memory(err) : KL_OK;
    }
    kl__awaited_init(&x.wait, e, KL_SHARD_META, apply_saving);
    return kl__awaited_end(&x.wait, kl__cmd_post(&x.wait.cmd), err);
}

static bool is_stored(struct kl_engine *e, const struct kl__backfill *b) {
    char bytes[2 * RECORD_BYTES];
    struct kl_buf record = kl_buf_on(bytes, sizeof(bytes));
    struct kl_pinned stored;
    encode(b, &record);
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_slice(bytes, KEY_BYTES), &stored, NULL);
    if (rc == KL_OK) {
        kl_pinned_release(&stored);
    }
    return rc == KL_OK;
}

/* Returns true if the entry's target has fewer than RECORDS_PER_TARGET records. */
static bool has_space(struct kl_engine *e, const struct kl__backfill *b) {
    char bytes[2 * RECORD_BYTES];
    struct kl_buf record = kl_buf_on(bytes, sizeof(bytes));
    encode(b, &record);
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = kl_slice(bytes, TARGET_BYTES)};
    struct kl_iter *it = kl_iter_new(e->options.store, &options);
    size_t n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it) && n < RECORDS_PER_TARGET; kl_iter_next(it)) {
        n++;
    }
    return kl_iter_end(it, KL_OK, &(struct kl_err){0}) == KL_OK && n < RECORDS_PER_TARGET;
}

enum kl_rc kl__backfills_store(struct kl_engine *e, const struct kl__backfills *list, struct kl_err *err) {
    kl_auto_buf records = {0};
    for (size_t i = 0; i < list->n; i++) {
        const struct kl__backfill *b = &list->items[i];

        /* Conditions can have any number of values. One record without conditions stands for all of them. */
        struct kl__backfill general = *b;
        general.fingerprint &= KL__BACKFILL_TARGET_MASK | KL__BACKFILL_UNCOMMITTED;
        if (b->job != 0) {
            encode(b, &records);
        } else if (!is_stored(e, &general) && !is_stored(e, b)) {
            encode(has_space(e, b) ? b : &general, &records);
        }
    }
    return save(e, (struct saving){.records = &records}, err);
}

/* Returns true if a restore may still publish this table. Its id has a cleanup record until then. */
static bool may_be_loading(struct kl_engine *e, uint32_t table) {
    char bytes[8];
    struct kl_buf key = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&key, KL_META_CLEANUP);
    kl_buf_be32(&key, table);
    struct kl_pinned record;
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_buf_view(&key), &record, NULL);
    if (rc == KL_OK) {
        kl_pinned_release(&record);
    }
    return rc != KL_E_NOT_FOUND;
}

/* Deletes the records that match the input or whose table has been dropped, and returns the others. */
static enum kl_rc run_task(struct kl__task *t, struct kl_err *err) {
    __attribute__((cleanup(kl__backfills_deinit))) struct kl__backfills stored = {0}, patterns = {0};
    KL_TRY(decode(t->input, &patterns, err));
    KL_TRY(load_local(t->engine, &stored, err));

    kl_auto_buf deleted = {0};
    struct kl_cat *cat = kl_catalog_acquire(t->engine->options.catalog);
    for (size_t i = 0; i < stored.n; i++) {
        const struct kl__backfill *b = &stored.items[i];
        bool matches = kl_cat_table_by_id(cat, b->table) == NULL && !may_be_loading(t->engine, b->table);
        for (size_t k = 0; !matches && k < patterns.n; k++) {
            matches = kl__backfill_releases(&patterns.items[k], b);
        }
        encode(b, matches ? &deleted : &t->result);
    }
    kl_cat_release(cat);
    return save(t->engine, (struct saving){.records = &deleted, .deletes = true}, err);
}

const struct kl__task_kind kl__backfills_task = {.name = "backfills", .run = run_task, .quotes_no_values = true};

/* ---- the records of all groups ---- */

static enum kl_rc collect(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    return ctx != NULL ? decode(result, ctx, err) : KL_OK;
}

/* Runs the task in this group only. `remaining` is an optional list for the remaining records. */
static enum kl_rc run_here(
    struct kl_engine *e, struct kl_slice input, struct kl__backfills *remaining, struct kl_err *err) {
    struct kl__task local = {.engine = e, .input = input};
    enum kl_rc rc = run_task(&local, err);
    kl_auto_buf result = local.result;
    KL_TRY(rc);
    return collect(remaining, 0, kl_buf_view(&result), err);
}

/* Runs the task. q.ctx is an optional list for the remaining records. */
static enum kl_rc run_in_groups(
    struct kl_engine *e, const struct kl__backfills *patterns, struct kl__task_request q, struct kl_err *err) {
    kl_auto_buf input = {0};
    for (size_t i = 0; i < patterns->n; i++) {
        encode(&patterns->items[i], &input);
    }
    if (!kl__has_other_groups(e)) {
        return run_here(e, kl_buf_view(&input), q.ctx, err);
    }

    KL_TRY(kl__fence_shard(e, KL_SHARD_META, NULL, NULL, err));
    q.kind = &kl__backfills_task;
    q.input = kl_buf_view(&input);
    q.shard = KL__TASK_NO_SHARD;
    q.collect = collect;
    const struct kl__job_request job = {.kind = q.kind->name, .subject = KL_S(""), .parameters = KL_S("{}")};
    q.job = kl__job_begin_transient(e, &job);
    enum kl_rc rc = kl__task_run(e, &q, err);
    kl__task_end(e, q.job, q.budget);
    return rc;
}

enum kl_rc kl__backfills_load(struct kl_engine *e, const struct kl_deadline *until, struct kl__delay_budget *budget,
    struct kl__backfills *list, struct kl_err *err) {
    const struct kl__task_request q = {.budget = budget, .until = until, .ctx = list};
    return run_in_groups(e, &(struct kl__backfills){0}, q, err);
}

enum kl_rc kl__backfills_load_own(struct kl_engine *e, struct kl__backfills *list, struct kl_err *err) {
    return run_here(e, KL_S(""), list, err);
}

enum kl_rc kl__backfills_delete(struct kl_engine *e, const struct kl__backfills *list, const struct kl_deadline *until,
    struct kl__delay_budget *budget, struct kl_err *err) {
    return list->n > 0 ? run_in_groups(e, list, (struct kl__task_request){.budget = budget, .until = until}, err)
                       : KL_OK;
}

enum kl_rc kl__backfills_complete_job(struct kl_engine *e, int64_t number, struct kl_err *err) {
    __attribute__((cleanup(kl__backfills_deinit))) struct kl__backfills stored = {0}, own = {0};
    KL_TRY(load_local(e, &stored, err));
    for (size_t i = 0; i < stored.n; i++) {
        if (stored.items[i].job == number) {
            kl__backfills_add(&own, stored.items[i]);
        }
    }
    return kl__backfills_delete(e, &own, NULL, NULL, err);
}

enum kl_rc kl__backfills_gather(struct kl_engine *e, const struct kl_deadline *until, struct kl_err *err) {
    __attribute__((cleanup(kl__backfills_deinit))) struct kl__backfills all = {0};
    KL_TRY(kl__backfills_load(e, until, &(struct kl__delay_budget){0}, &all, err));
    for (size_t i = 0; i < all.n; i++) {
        all.items[i].job = 0; /* keeps an existing record unchanged */
    }
    return kl__backfills_store(e, &all, err);
}

void kl__backfills_put_lost(struct kl_engine *e, struct kl_batch *b) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type == KL_TABLE_USER && kl_temporary_number(kl_slice_str(t->ns)) == 0) {
            const struct kl__backfill lost = {
                .table = t->id, .fingerprint = KL__BACKFILL_ANY_TARGET, .column = KL__BACKFILL_LOST};
            char bytes[2 * RECORD_BYTES];
            struct kl_buf record = kl_buf_on(bytes, sizeof(bytes));
            encode(&lost, &record);
            kl_batch_put(b, KL_CF_META, kl_slice(bytes, KEY_BYTES), kl_slice_from(kl_buf_view(&record), KEY_BYTES));
        }
    }
    kl_cat_release(cat);
}

/* ---- backups ---- */

bool kl__backfill_is_key(struct kl_slice key) {
    return key.len == KEY_BYTES && memcmp(key.ptr, prefix, sizeof(prefix)) == 0;
}

enum kl_rc kl__backfill_restore(
    struct kl_engine *e, struct kl_slice name, uint32_t from, uint32_t to, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, name);
    kl_read_u8(&r);
    struct kl__backfill b = read_key(&r);
    if (r.failed || b.table != from) {
        return r.failed ? kl_fail(err, KL_E_CORRUPT, "the record of a backfill is corrupt") : KL_OK;
    }
    b.table = to;
    return kl__backfills_store(e, &(struct kl__backfills){.items = &b, .n = 1}, err);
}
