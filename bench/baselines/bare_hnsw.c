/* Baseline for the vector index: usearch alone, with the server's distance function. It builds a graph and searches it
 * on one thread.
 *
 *   --rows N --dim N --m N --ef N
 *
 * Each vector is a combination of 32 directions plus noise, because real embeddings occupy only a part of their space.
 * The program prints the medians add_us and search_us, and the recall of the ten nearest neighbors. */
#include "options.h"
#include "storage/index/usearch.h"
#include "types/types.h"

#include <stdlib.h>

#define AXES 32
#define SEARCHES 500
#define NEAREST 10

static uint64_t rows = 100000, dim = 384, m = 16, ef = 128;
static float *axes;

static float cosine_distance(const void *a, const void *b, void *state) {
    (void)state;
    return (float)kl_distance(KL_METRIC_COSINE, a, b, dim);
}

static void random_vector(float *v) {
    float at[AXES];
    for (size_t a = 0; a < AXES; a++) {
        at[a] = (float)drand48() * 2 - 1;
    }
    for (size_t i = 0; i < dim; i++) {
        v[i] = ((float)drand48() - 0.5F) * 0.2F;
        for (size_t a = 0; a < AXES; a++) {
            v[i] += at[a] * axes[a * dim + i];
        }
    }
}

static void check_error(const char *error) {
    if (error != NULL) {
        kl_bench_die("%s", error);
    }
}

/* Returns how many of the `n` search results are true nearest neighbors. A result counts if it is at least as close to
 * the query as the tenth nearest vector, which an exhaustive search determines. */
static size_t count_hits(const float *all, const float *query, const float *distances, size_t n) {
    float best[NEAREST];
    size_t have = 0, found = 0;
    for (size_t i = 0; i < rows; i++) {
        float d = cosine_distance(all + i * dim, query, NULL);
        size_t at = have < NEAREST ? have : NEAREST;
        while (at > 0 && best[at - 1] > d) {
            at--;
        }
        if (at < NEAREST) {
            have += have < NEAREST;
            memmove(best + at + 1, best + at, (have - at - 1) * sizeof(*best));
            best[at] = d;
        }
    }
    for (size_t i = 0; i < n; i++) {
        found += distances[i] <= best[NEAREST - 1];
    }
    return found;
}

int main(int argc, char **argv) {
    static const struct kl_bench_option options[] = {KL_BENCH_NUMBER("rows", &rows, 1, 10000000),
        KL_BENCH_NUMBER("dim", &dim, 1, 10000), KL_BENCH_NUMBER("m", &m, 1, 1000), KL_BENCH_NUMBER("ef", &ef, 1, 10000),
        {0}};
    kl_bench_options(argc, argv, options);
    struct kl_err err = {0};
    if (kl__usearch_load(&err) != KL_OK) {
        kl_bench_die("%s", err.msg);
    }
    struct kl_usearch_options o = {.metric_kind = KL_USEARCH_COS,
        .scalar_kind = KL_USEARCH_F32,
        .dimensions = dim,
        .connectivity = m,
        .expansion_add = ef,
        .expansion_search = 128};
    const char *error = NULL;
    void *index = kl_usearch.init(&o, &error);
    check_error(error);
    kl_usearch.change_metric(index, cosine_distance, &o, KL_USEARCH_COS, &error);
    check_error(error);
    kl_usearch.reserve(index, rows, &error);
    check_error(error);
    axes = kl_bench_alloc(AXES * dim * sizeof(*axes));
    float *all = kl_bench_alloc((rows + SEARCHES) * dim * sizeof(*all)), distances[NEAREST];
    for (size_t i = 0; i < AXES * dim; i++) {
        axes[i] = (float)drand48() - 0.5F;
    }
    struct kl_bench_samples add = {0}, search = {0};
    for (size_t i = 0; i < rows + SEARCHES; i++) {
        random_vector(all + i * dim);
    }
    for (size_t i = 0; i < rows; i++) {
        uint64_t begin = kl_bench_now_ns();
        kl_usearch.add(index, i + 1, all + i * dim, KL_USEARCH_F32, &error);
        check_error(error);
        kl_bench_samples_add(&add, kl_bench_now_ns() - begin);
    }
    size_t found = 0;
    for (size_t i = 0; i < SEARCHES; i++) {
        uint64_t keys[NEAREST], begin = kl_bench_now_ns();
        const float *query = all + (rows + i) * dim;
        size_t n = kl_usearch.search(index, query, KL_USEARCH_F32, NEAREST, keys, distances, &error);
        kl_bench_samples_add(&search, kl_bench_now_ns() - begin);
        check_error(error);
        found += i < 50 ? count_hits(all, query, distances, n) : 0;
    }
    struct kl_bench_results out = {0};
    kl_bench_samples_sort(&add);
    kl_bench_samples_sort(&search);
    kl_bench_result(&out, "add_us", kl_bench_samples_us(&add, 0.5));
    kl_bench_result(&out, "search_us", kl_bench_samples_us(&search, 0.5));
    kl_bench_result(&out, "recall", (double)found / 50 / NEAREST);
    kl_bench_report(&out, NULL);
    return 0;
}
