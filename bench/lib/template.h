/* A prebuilt HTTP request for a statement whose numbers are rewritten in place before each send.
 *
 * The statement can contain these placeholders:
 *   {n:W}          a row counter, written as W digits with leading zeros
 *   {r:W:MIN:MAX}  a random number from MIN to MAX, written as W digits
 *
 * A template is not thread-safe. */
#ifndef KL_BENCH_TEMPLATE_H
#define KL_BENCH_TEMPLATE_H

#include "common.h"

struct kl_bench_placeholder;
struct kl_bench_template {
    char *request; /* complete HTTP request, with the numbers from the last kl_bench_template_fill */
    size_t request_len;
    struct kl_bench_placeholder *placeholders;
    size_t n_placeholders;
    uint64_t next; /* value of {n} for the next row */
};

struct kl_bench_template_options {
    const char *path, *token; /* path and bearer token of the request */
    const char *sql;          /* the whole statement, or the part before the rows */
    const char *row;          /* row that is appended `repeat` times, separated by commas; may be NULL */
    unsigned repeat;
    uint64_t first; /* value of {n} for the first row */
};
/* Builds the request and locates its placeholders. Exits if a placeholder is invalid. */
void kl_bench_template_init(struct kl_bench_template *t, const struct kl_bench_template_options *options);
/* Writes the next numbers into the request. `random` must return 64 random bits. */
void kl_bench_template_fill(struct kl_bench_template *t, uint64_t (*random)(void));

#endif
