/* Implements system.stats_history, an in-memory ring buffer with the metric samples of the last hour.
 *
 * The table's columns determine which values are sampled. Each column is either named after a metric of system.stats,
 * or is a percentile of the durations observed since the previous sample. The background thread writes samples, and any
 * thread may read them. The lock is never held together with another lock. */
#include "system/state.h"
#include "system/system_internal.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define COLUMNS_MAX 40
#define SAMPLES (3600 * 1000 / KL__STATS_HISTORY_MS)

struct sample {
    int64_t us;
    double values[COLUMNS_MAX]; /* indexed by column; NAN if the value is unavailable */
};

struct kl__stats_history {
    struct kl_histogram_sum before[3]; /* the histograms at the previous sample; used only by the background thread */
    pthread_mutex_t lock;
    size_t n; /* number of samples taken since startup; `n` and `samples` are protected by lock */
    struct sample samples[SAMPLES];
};

struct kl__stats_history *kl__stats_history_new(void) {
    struct kl__stats_history *h = kl_xcalloc(1, sizeof(*h));
    pthread_mutex_init(&h->lock, NULL);
    return h;
}

void kl__stats_history_free(struct kl__stats_history *h) {
    if (h != NULL) {
        pthread_mutex_destroy(&h->lock);
        free(h);
    }
}

/* ---- taking a sample ---- */

static void set_value(struct sample *s, const struct kl_table *t, struct kl_slice name, double value) {
    for (size_t i = 1; i < t->n_cols; i++) {
        if (kl_slice_eq_str(name, t->cols[i].name)) {
            s->values[i] = value;
        }
    }
}

/* Estimates a percentile of the durations, in microseconds, by linear interpolation within its histogram bucket. */
static double percentile_us(const struct kl_histogram_sum *h, unsigned percent) {
    double wanted = (double)h->count * percent / 100, below = 0, low = 0, high = KL_HISTOGRAM_FIRST_NS / 1e3;
    size_t i = 0;
    for (; i < KL_HISTOGRAM_BOUNDS && below + (double)h->buckets[i] < wanted; i++) {
        below += (double)h->buckets[i];
        low = high;
        high *= 2;
    }
    return h->buckets[i] > 0 ? low + (high - low) * (wanted - below) / (double)h->buckets[i] : high;
}

/* Stores in the sample the 50th and 99th percentiles of the commit, request and live event durations since the previous
 * sample. */
static void set_percentiles(struct kl_engine *e, struct sample *s, const struct kl_table *t) {
    static const char *const names[] = {"commit", "http_request", "live_event"};
    static const unsigned percentiles[] = {50, 99};
    struct kl_engine_stats stats;
    struct kl_histogram_sum now[KL_LEN(names)] = {0};
    kl_engine_stats(e, &stats);
    now[0] = stats.commit_ns;
    if (e->options.server_info.durations != NULL) {
        e->options.server_info.durations(e->options.server_info.ctx, &now[1], &now[2]);
    }
    for (size_t i = 0; i < KL_LEN(names); i++) {
        const struct kl_histogram_sum *before = &e->system->stats_history->before[i];
        struct kl_histogram_sum since = {.count = now[i].count - before->count};
        for (size_t k = 0; k <= KL_HISTOGRAM_BOUNDS; k++) {
            since.buckets[k] = now[i].buckets[k] - before->buckets[k];
        }
        for (size_t k = 0; since.count > 0 && k < KL_LEN(percentiles); k++) {
            char name[32];
            snprintf(name, sizeof(name), "%s_us_p%u", names[i], percentiles[k]);
            set_value(s, t, kl_slice_str(name), percentile_us(&since, percentiles[k]));
        }
        e->system->stats_history->before[i] = now[i];
    }
}

void kl__stats_history_sample(struct kl_engine *e) {
    struct kl__stats_history *h = e->system->stats_history;
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_table *t = kl_cat_table(cat, KL_S("system"), KL_S("stats_history"));
    struct kl_arena arena;
    kl_arena_init(&arena, (size_t)1 << 20);
    struct kl__sys r = {.engine = e, .cat = cat, .arena = &arena, .width = 2};
    struct sample s = {.us = kl_clock_wall_us()};
    KL_ASSERT(t->n_cols <= COLUMNS_MAX);
    for (size_t i = 0; i < COLUMNS_MAX; i++) {
        s.values[i] = NAN;
    }
    if (kl__sys_runtime_metrics(&r) == KL_OK) {
        for (size_t i = 0; i < r.n; i++) {
            double value;
            if (kl_parse_double(kl_val_slice(&r.vals[2 * i + 1]), &value)) {
                set_value(&s, t, kl_val_slice(&r.vals[2 * i]), value);
            }
        }
        set_percentiles(e, &s, t);
        pthread_mutex_lock(&h->lock);
        h->samples[h->n++ % SAMPLES] = s;
        pthread_mutex_unlock(&h->lock);
    }
    kl_arena_deinit(&arena);
    kl_cat_release(cat);
}

/* ---- generating rows ---- */

static void put_sample(struct kl__sys *r, const struct kl_table *t, const struct sample *s) {
    kl__sys_time(r, s->us);
    for (size_t i = 1; i < t->n_cols; i++) {
        uint8_t type = t->cols[i].type.id;
        if (isnan(s->values[i])) {
            kl__sys_null(r, type);
        } else {
            kl__sys_put(r, type == KL_T_DOUBLE ? kl_val_double(s->values[i]) : kl_val_i64((int64_t)s->values[i]));
        }
    }
}

enum kl_rc kl__sys_stats_history(struct kl__sys *r) {
    struct kl__stats_history *h = r->engine->system->stats_history;
    const struct kl_table *t = kl_cat_table(r->cat, KL_S("system"), KL_S("stats_history"));
    pthread_mutex_lock(&h->lock);
    for (size_t i = h->n - KL_MIN(h->n, (size_t)SAMPLES); i < h->n; i++) {
        put_sample(r, t, &h->samples[i % SAMPLES]);
    }
    pthread_mutex_unlock(&h->lock);
    return kl__sys_rc(r);
}
