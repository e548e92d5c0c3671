/* Implements system.table_stats and system.user_stats, which report row counts and sizes.
 *
 * No row counts are maintained, and an exact count would read everything. Instead, the rows in the first SAMPLE_BYTES
 * of a partition on disk are counted, and the remainder is extrapolated from its size on disk, which the store knows.
 * When all partitions are measured, the estimates are then scaled to match the store's approximate total row count,
 * because older files are compressed more tightly and unflushed data has no size on disk yet. Counts of archived rows
 * are exact, but include rows that were deleted after they were archived.
 *
 * The sizes of all partitions are measured on demand and cached. The cache is valid for ten seconds or for twenty times
 * the duration of the measurement, whichever is longer, and retains only the largest partitions. A query about
 * specific users measures their partitions instead.
 *
 * With more than SAMPLE_USERS users, system.table_stats has a separate cache, for which only the partitions of the
 * user directory's sample are measured, and system.user_stats is not cached (system_partitions.c).
 *
 * Runs in the query pool. Only one thread refreshes the cache at a time. Other threads use the previous result, or wait
 * if there is none yet. */
#include "auth/directory.h"
#include "kv/advance.h"
#include "storage/scan/tiers.h"
#include "system/state.h"
#include "system/system_partitions.h"

#include <stdlib.h>

#define STEP 500 /* number of rows to read between checks of whether the sample is large enough */
#define SAMPLE_BYTES (512 << 10)
#define SAMPLE_USERS 2000
#define MIN_TTL_NS 10000000000LL
#define TTL_FACTOR 20
/* Maximum number of partitions whose sizes are cached; a refresh may temporarily hold twice as many. */
#define PARTITIONS_MAX 50000
#define SEGMENTS_BYTES ((size_t)64 << 20)

struct size {
    uint32_t table;
    char *user;                                                  /* owner of the partition; NULL for a SHARED table */
    uint64_t rows, cold_rows, hot_bytes, cold_bytes, cold_files; /* `rows` includes cold_rows */
    uint64_t uploads, upload_bytes; /* files in FILE columns; identical content counts once per upload */
    uint64_t seen;                  /* hot rows that were read, including tombstones */
    double estimated;               /* estimate of the hot rows that were not read; not yet included in `rows` */
};

struct table_size {
    struct size all;
    uint64_t partitions;
    bool is_estimate;
};

struct survey {
    pthread_mutex_t refresh_lock; /* held during a refresh */
    pthread_mutex_t lock;         /* protects the fields below; acquired after refresh_lock */
    struct size *parts;
    struct table_size *tables;
    size_t n_parts, cap_parts, n_tables, cap_tables;
    int64_t expires_ns; /* monotonic time when the cache expires; 0 if it has never been filled */
};

struct kl__size_cache {
    struct survey all, sampled;
};

static void survey_init(struct survey *s) {
    pthread_mutex_init(&s->refresh_lock, NULL);
    pthread_mutex_init(&s->lock, NULL);
}

struct kl__size_cache *kl__size_cache_new(void) {
    struct kl__size_cache *s = kl_xcalloc(1, sizeof *s);
    survey_init(&s->all);
    survey_init(&s->sampled);
    return s;
}

static void free_parts(struct size *parts, size_t from, size_t n) {
    for (size_t i = from; i < n; i++) {
        free(parts[i].user);
    }
}

static void clear(struct survey *s) {
    free_parts(s->parts, 0, s->n_parts);
    free(s->parts);
    free(s->tables);
}

static void survey_deinit(struct survey *s) {
    clear(s);
    pthread_mutex_destroy(&s->refresh_lock);
    pthread_mutex_destroy(&s->lock);
}

void kl__size_cache_free(struct kl__size_cache *s) {
    if (s) {
        survey_deinit(&s->all);
        survey_deinit(&s->sampled);
        free(s);
    }
}

/* ---- one partition ---- */

/* Counts a partition's hot rows until SAMPLE_BYTES on disk have been read, and extrapolates the remainder into
 * ret->estimated. `rows` is the iterator of a pass through all partitions, or NULL. */
static enum kl_rc measure_hot(
    const struct kl__partition *p, struct kl_iter *rows, struct size *ret, struct kl_err *err) {
    struct kl_kv *store = p->engine->options.store;
    struct kl_key first, end;
    int64_t watermark = 0;
    uint64_t raw = 0, sampled = 0, rest = 0;
    KL_TRY(kl__may_have_segments(p->engine, p->table->id) ? kl__watermark(p, &watermark, err) : KL_OK);
    /* skip the hot rows up to the watermark (the last archived _seq), because they are copies of archived rows */
    kl_key_row(&first, &p->scope, p->table->id, watermark + 1);
    kl_key_row(&end, &p->scope, p->table->id, INT64_MAX);
    kl_auto_iter *own = rows == NULL ? kl__partition_iter(p, KL_CF_ROW) : NULL;
    struct kl_iter *it = rows != NULL ? rows : own;
    for (kl_iter_advance(it, kl_key_view(&first)); rest == 0 && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_row_head head;
        struct kl_slice key = kl_iter_key(it), value = kl_iter_value(it);
        if (kl_slice_cmp(key, kl_key_view(&end)) > 0) {
            break;
        }
        raw += key.len + value.len;
        ret->rows += kl_row_head(value, kl_key_row_seq(key), &head) == KL_OK && !head.tombstone;
        if (++ret->seen % STEP == 0) {
            sampled = kl_kv_range_bytes(store, KL_CF_ROW, kl_key_view(&first), key);
            rest = sampled >= SAMPLE_BYTES ? kl_kv_range_bytes(store, KL_CF_ROW, key, kl_key_view(&end)) : 0;
        }
    }
    ret->estimated = rest > 0 ? (double)ret->rows * (double)rest / (double)sampled : 0;
    ret->hot_bytes = rest > 0 ? sampled + rest : raw;
    return kl_iter_status(it, err);
}

/* Adds the number and size of a partition's uploaded files to *ret. */
static enum kl_rc measure_uploads(const struct kl__partition *p, struct size *ret, struct kl_err *err) {
    struct kl_key files;
    enum kl_rc rc = KL_OK;
    if (!p->table->has_files) {
        return KL_OK;
    }
    kl_file_column_key(&files, &p->scope, p->table->id, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&files)};
    struct kl_iter *it = kl_iter_new(p->engine->options.store, &o);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_file_column_record f;
        rc = kl_file_column_decode(kl_iter_value(it), kl_file_column_key_last(kl_iter_key(it)), &f, err);
        ret->uploads += rc == KL_OK;
        ret->upload_bytes += rc == KL_OK ? f.size : 0;
    }
    return kl_iter_end(it, rc, err);
}

/* Measures a partition's hot rows, uploaded files and archived rows. */
static enum kl_rc measure(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, struct kl_iter *rows,
    struct size *ret, struct kl_err *err) {
    const struct kl__partition p = {.engine = e, .table = t, .scope = *scope};
    struct kl_segment *list;
    struct kl_arena arena;
    size_t n = 0;
    *ret = (struct size){.table = t->id};
    KL_TRY(measure_hot(&p, rows, ret, err));
    KL_TRY(measure_uploads(&p, ret, err));
    if (!kl__may_have_segments(e, t->id)) {
        return KL_OK;
    }
    kl_arena_init(&arena, SEGMENTS_BYTES);
    enum kl_rc rc = kl__segments(&p, &arena, &list, &n, err);
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        ret->cold_rows += list[i].rows - list[i].tombstones;
        ret->cold_bytes += list[i].bytes;
        ret->cold_files += list[i].rows > 0;
    }
    ret->rows += ret->cold_rows;
    kl_arena_deinit(&arena);
    return rc;
}

enum kl_rc kl__partition_measure(
    struct kl_engine *e, struct kl_table *t, struct kl_slice user, struct kl__partition_size *ret, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
    struct size s;
    KL_TRY(measure(e, t, &scope, NULL, &s, err));
    *ret = (struct kl__partition_size){
        s.rows - s.cold_rows + (uint64_t)s.estimated, s.cold_rows, s.hot_bytes, s.cold_bytes};
    return KL_OK;
}

/* ---- the size cache ---- */

struct sampled_user {
    char id[KL_USER_ID_MAX];
    size_t len;
};

struct refresh_state {
    struct sampled_user *sample; /* has space for SAMPLE_USERS; NULL if all users are measured */
    size_t n_sampled;
    double weight; /* number of accounts that each sampled user represents */
    struct kl_engine *engine;
    struct kl_table *table;
    struct survey new;
};

static int larger_first(const void *a, const void *b) {
    const struct size *x = a, *y = b;
    uint64_t x_bytes = x->hot_bytes + x->cold_bytes + x->upload_bytes;
    uint64_t y_bytes = y->hot_bytes + y->cold_bytes + y->upload_bytes;
    return (x_bytes < y_bytes) - (x_bytes > y_bytes);
}

static void keep_largest(struct survey *s) {
    if (s->n_parts > 0) {
        qsort(s->parts, s->n_parts, sizeof *s->parts, larger_first);
    }
    free_parts(s->parts, KL_MIN(s->n_parts, (size_t)PARTITIONS_MAX), s->n_parts);
    s->n_parts = KL_MIN(s->n_parts, (size_t)PARTITIONS_MAX);
}

static void add_size(struct table_size *t, const struct size *one) {
    t->partitions++;
    t->all.rows += one->rows;
    t->all.seen += one->seen;
    t->all.estimated += one->estimated;
    t->all.hot_bytes += one->hot_bytes;
    t->all.cold_bytes += one->cold_bytes;
    t->all.cold_files += one->cold_files;
    t->all.uploads += one->uploads;
    t->all.upload_bytes += one->upload_bytes;
}

static void extrapolate(struct table_size *t, double weight) {
    uint64_t *const totals[] = {&t->partitions, &t->all.rows, &t->all.seen, &t->all.hot_bytes, &t->all.cold_bytes,
        &t->all.cold_files, &t->all.uploads, &t->all.upload_bytes};
    for (size_t i = 0; i < KL_LEN(totals); i++) {
        *totals[i] = (uint64_t)((double)*totals[i] * weight);
    }
    t->all.estimated *= weight;
}

static bool is_empty(const struct size *s) { return s->hot_bytes + s->cold_bytes + s->upload_bytes == 0; }

static void sample_user(void *ctx, struct kl_slice id) {
    struct refresh_state *x = ctx;
    struct sampled_user *next = &x->sample[x->n_sampled++];
    next->len = id.len;
    memcpy(next->id, id.ptr, id.len);
}

/* Estimates a USER table's totals from the sampled users, or measures the only partition of a SHARED table. */
static enum kl_rc add_sample(struct refresh_state *x, struct kl_err *err) {
    struct table_size *t = &x->new.tables[x->new.n_tables - 1];
    t->is_estimate = x->table->type == KL_TABLE_USER;
    for (size_t i = 0; i < (t->is_estimate ? x->n_sampled : 1); i++) {
        const struct sampled_user *user = &x->sample[i];
        const struct kl_scope scope = kl_table_scope(x->table, kl_slice(user->id, user->len), x->engine->user_shards);
        struct size one;
        if (x->engine->stopping) {
            return kl_fail(err, KL_E_CANCELLED, "the server is stopping");
        }
        KL_TRY(measure(x->engine, x->table, &scope, NULL, &one, err));
        if (!is_empty(&one)) {
            add_size(t, &one);
        }
    }
    if (t->is_estimate) {
        extrapolate(t, x->weight);
    }
    return KL_OK;
}

/* Measures a partition and adds it to its table's totals. A user's partition is also recorded individually. */
static enum kl_rc add_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct refresh_state *x = ctx;
    struct survey *s = &x->new;
    struct table_size *t = &s->tables[s->n_tables - 1];
    struct size one;
    if (x->engine->stopping) {
        return kl_fail(err, KL_E_CANCELLED, "the server is stopping");
    }
    KL_TRY(measure(x->engine, x->table, scope, NULL, &one, err));
    add_size(t, &one);
    if (scope->user.len > 0) {
        one.user = kl_xprintf("%.*s", KL_FMT(scope->user));
        KL_GROW(s->parts, s->cap_parts, s->n_parts + 1);
        s->parts[s->n_parts++] = one;
    }
    if (s->n_parts == 2 * PARTITIONS_MAX) {
        keep_largest(s);
    }
    return KL_OK;
}

/* Scales the extrapolated row counts to match the store's estimate of its total rows, and adds them to `rows`. */
static void scale_estimates(struct refresh_state *x) {
    struct survey *s = &x->new;
    struct kl_kv_stats store;
    double seen = 0, estimated = 0;
    kl_kv_stats(x->engine->options.store, &store);
    for (size_t i = 0; i < s->n_tables; i++) {
        seen += (double)s->tables[i].all.seen;
        estimated += s->tables[i].all.estimated;
    }
    double factor = estimated > 0 ? ((double)store.keys_estimate[KL_CF_ROW] - seen) / estimated : 0;
    /* Limit the scale factor, because the store's estimate includes copies of archived rows, and after a restart it
     * omits the files of large commits. */
    factor = factor < 0.5 ? 1 : KL_MIN(factor, 2.0);
    for (size_t i = 0; i < s->n_tables; i++) {
        s->tables[i].all.rows += (uint64_t)(factor * s->tables[i].all.estimated);
    }
    for (size_t i = 0; i < s->n_parts; i++) {
        s->parts[i].rows += (uint64_t)(factor * s->parts[i].estimated);
    }
}

/* Measures all stored tables into x->new. */
static enum kl_rc measure_all(struct kl__sys *r, struct refresh_state *x, struct kl_err *err) {
    if (x->sample != NULL) {
        struct kl_directory_counts count;
        KL_TRY(kl_directory_count(x->engine->options.store, &count, err));
        KL_TRY(kl_directory_sample(x->engine->options.store, SAMPLE_USERS, sample_user, x, err));
        x->weight = (double)count.accounts / (double)KL_MAX(x->n_sampled, (size_t)1);
    }
    for (size_t i = 0; i < kl_cat_n_tables(r->cat); i++) {
        x->table = kl_cat_table_at(r->cat, i);
        if (kl_table_is_stored(x->table)) {
            KL_GROW(x->new.tables, x->new.cap_tables, x->new.n_tables + 1);
            x->new.tables[x->new.n_tables++] = (struct table_size){.all.table = x->table->id};
            if (x->sample != NULL) {
                KL_TRY(add_sample(x, err));
            } else {
                KL_TRY(kl__each_partition(x->engine, x->table->id, add_partition, x, err));
            }
        }
    }
    keep_largest(&x->new);
    scale_estimates(x);
    return KL_OK;
}

static int64_t expiry_time(struct survey *s) {
    pthread_mutex_lock(&s->lock);
    int64_t ns = s->expires_ns;
    pthread_mutex_unlock(&s->lock);
    return ns;
}

/* Measures all partitions and replaces the cache's contents. Leaves the cache unchanged on failure. The caller holds
 * refresh_lock. */
static enum kl_rc refresh(struct kl__sys *r, struct survey *s, struct kl_err *err) {
    struct refresh_state x = {.engine = r->engine};
    if (s == &r->engine->system->sizes->sampled) {
        x.sample = kl_xcalloc(SAMPLE_USERS, sizeof(*x.sample));
    }
    int64_t start = kl_clock_mono_ns();
    enum kl_rc rc = measure_all(r, &x, err);
    free(x.sample);
    if (rc != KL_OK) {
        clear(&x.new);
        return rc;
    }
    int64_t now = kl_clock_mono_ns();
    pthread_mutex_lock(&s->lock);
    clear(s);
    s->parts = x.new.parts;
    s->tables = x.new.tables;
    s->n_parts = x.new.n_parts;
    s->n_tables = x.new.n_tables;
    s->expires_ns = now + KL_MAX(MIN_TTL_NS, (now - start) * TTL_FACTOR);
    pthread_mutex_unlock(&s->lock);
    return KL_OK;
}

/* Refreshes the cache if it has expired. On KL_OK the cache has contents, which may be stale if another thread is
 * refreshing it. */
static enum kl_rc refresh_if_expired(struct kl__sys *r, struct survey *s, struct kl_err *err) {
    int64_t until = expiry_time(s);
    if (until > kl_clock_mono_ns()) {
        return KL_OK;
    }
    if (until == 0) {
        pthread_mutex_lock(&s->refresh_lock);
    } else if (pthread_mutex_trylock(&s->refresh_lock) != 0) {
        return KL_OK;
    }
    enum kl_rc rc = expiry_time(s) > kl_clock_mono_ns() ? KL_OK : refresh(r, s, err);
    pthread_mutex_unlock(&s->refresh_lock);
    return rc;
}

/* ---- rows ---- */

static void put_sizes(struct kl__sys *r, const struct size *s) {
    kl__sys_i64(r, (int64_t)s->rows);
    kl__sys_i64(r, (int64_t)s->hot_bytes);
    kl__sys_i64(r, (int64_t)s->cold_bytes);
    kl__sys_i64(r, (int64_t)s->cold_files);
    kl__sys_i64(r, (int64_t)s->uploads);
    kl__sys_i64(r, (int64_t)s->upload_bytes);
}

static void put_table(struct kl__sys *r, const struct kl_table *t) {
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
}

bool kl__sys_has_many_users(const struct kl__sys *r) {
    struct kl_kv *store = r->engine->options.store;
    struct kl_directory_counts count;
    return kl_directory_is_complete(store) && kl_directory_count(store, &count, NULL) == KL_OK &&
           count.accounts > SAMPLE_USERS;
}

enum kl_rc kl__sys_table_stats(struct kl__sys *r, struct kl_err *err) {
    struct survey *s = kl__sys_has_many_users(r) ? &r->engine->system->sizes->sampled : &r->engine->system->sizes->all;
    KL_TRY(refresh_if_expired(r, s, err));
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < s->n_tables; i++) {
        const struct kl_table *t = kl_cat_table_by_id(r->cat, s->tables[i].all.table);
        if (t) { /* skip tables that were dropped after the measurement */
            put_table(r, t);
            kl__sys_i64(r, (int64_t)s->tables[i].partitions);
            put_sizes(r, &s->tables[i].all);
            kl__sys_bool(r, s->tables[i].is_estimate);
        }
    }
    pthread_mutex_unlock(&s->lock);
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_user_stats_row(
    struct kl__sys *r, struct kl_table *t, const struct kl_scope *scope, struct kl_iter *rows, struct kl_err *err) {
    struct size own;
    if (t->type != KL_TABLE_USER) {
        return KL_OK;
    }
    KL_TRY(measure(r->engine, t, scope, rows, &own, err));
    own.rows += (uint64_t)own.estimated;
    if (!is_empty(&own)) {
        kl__sys_copy(r, KL_T_TEXT, scope->user);
        put_table(r, t);
        put_sizes(r, &own);
    }
    return KL_OK;
}

/* Measures a user's partition of each USER table, and appends a row for each one that is not empty. */
static enum kl_rc put_partitions(struct kl__sys *r, struct kl_slice user, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_tables(r->cat); i++) {
        struct kl_table *t = kl_cat_table_at(r->cat, i);
        if (t->type == KL_TABLE_USER && kl_auth_may_query(r->session, t)) {
            const struct kl_scope scope = kl_table_scope(t, user, r->engine->user_shards);
            KL_TRY(kl__sys_user_stats_row(r, t, &scope, NULL, err));
        }
    }
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_user_stats(struct kl__sys *r, struct kl_err *err) {
    struct survey *s = &r->engine->system->sizes->all;
    if (!kl_role_is_admin(r->session->role)) {
        return put_partitions(r, r->session->user, err);
    }
    if (r->users.is_list) {
        for (size_t i = 0; i < r->users.n; i++) {
            KL_TRY(kl_deadline_check(r->until, err));
            KL_TRY(put_partitions(r, r->users.list[i], err));
        }
        return KL_OK;
    }

    KL_TRY(refresh_if_expired(r, s, err));
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < s->n_parts; i++) {
        const struct kl_table *t = kl_cat_table_by_id(r->cat, s->parts[i].table);
        if (t) {
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->parts[i].user));
            put_table(r, t);
            put_sizes(r, &s->parts[i]);
        }
    }
    pthread_mutex_unlock(&s->lock);
    return kl__sys_rc(r);
}
