/* Baseline for exact vector search. It scans as many vectors as a partition holds at the machine's full speed, and
 * computes the distance of each to a query with the server's function.
 *
 *   --rows N --dim N --runs N
 *
 * It prints two medians over the runs: scan_us for summing all floats, and distance_us for computing the cosine
 * distances. */
#include "options.h"
#include "types/types.h"

#include <stdlib.h>

typedef float lanes __attribute__((vector_size(32), aligned(4)));

#if defined(__x86_64__) && !defined(__clang__)
__attribute__((target_clones("arch=x86-64-v3", "default")))
#endif
static float
sum_of(const float *v, size_t n) {
    lanes s[4] = {0};
    for (size_t i = 0; i + 32 <= n; i += 32) {
        const lanes *at = (const lanes *)(v + i);
        s[0] += at[0];
        s[1] += at[1];
        s[2] += at[2];
        s[3] += at[3];
    }
    s[0] += s[1] + s[2] + s[3];
    return s[0][0] + s[0][1] + s[0][2] + s[0][3] + s[0][4] + s[0][5] + s[0][6] + s[0][7];
}

int main(int argc, char **argv) {
    uint64_t rows = 10000, dim = 768, runs = 51;
    const struct kl_bench_option options[] = {KL_BENCH_NUMBER("rows", &rows, 1, 10000000),
        KL_BENCH_NUMBER("dim", &dim, 1, 10000), KL_BENCH_NUMBER("runs", &runs, 1, 10000), {0}};
    kl_bench_options(argc, argv, options);
    float *v = kl_bench_alloc((rows + 1) * dim * sizeof(*v)), *query = v + rows * dim;
    struct kl_bench_samples scan = {0}, distance = {0};
    double sink = 0;
    for (size_t i = 0; i < (rows + 1) * dim; i++) {
        v[i] = (float)drand48() - 0.5F;
    }
    for (size_t r = 0; r < runs; r++) {
        uint64_t begin = kl_bench_now_ns();
        for (size_t i = 0; i < rows; i++) {
            sink += sum_of(v + i * dim, dim);
        }
        uint64_t between = kl_bench_now_ns();
        for (size_t i = 0; i < rows; i++) {
            sink += kl_distance(KL_METRIC_COSINE, v + i * dim, query, dim);
        }
        kl_bench_samples_add(&scan, between - begin);
        kl_bench_samples_add(&distance, kl_bench_now_ns() - between);
    }
    kl_bench_samples_sort(&scan);
    kl_bench_samples_sort(&distance);
    struct kl_bench_results out = {0};
    kl_bench_result(&out, "scan_us", kl_bench_samples_us(&scan, 0.5));
    kl_bench_result(&out, "distance_us", kl_bench_samples_us(&distance, 0.5));
    kl_bench_result(&out, "check", sink);
    kl_bench_report(&out, NULL);
    free(v);
    return 0;
}
