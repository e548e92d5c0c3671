/* Parses command-line options of the form `--name value` into variables of the program. */
#ifndef KL_BENCH_OPTIONS_H
#define KL_BENCH_OPTIONS_H

#include "common.h"

enum kl_bench_option_type { BENCH_TEXT, BENCH_INT, BENCH_NUMBER, BENCH_LINE, BENCH_LINES, BENCH_FLAG };
struct kl_bench_option {
    const char *name;
    enum kl_bench_option_type type;
    void *to;
    uint64_t min, max;
    size_t *count;
    bool needed;
};

/* Each macro defines an option and the variable that receives its value. Append `.needed = true` to make the option
 * required. */
#define KL_BENCH_TEXT(name_, to_, ...)                                                                                 \
    { .name = name_, .type = BENCH_TEXT, .to = to_, __VA_ARGS__ } /* stores a const char * */
/* Stores a number in an int or unsigned variable. */
#define KL_BENCH_INT(name_, to_, min_, max_, ...)                                                                      \
    { .name = name_, .type = BENCH_INT, .to = to_, .min = min_, .max = max_, __VA_ARGS__ }
/* Stores a number in a uint64_t variable. */
#define KL_BENCH_NUMBER(name_, to_, min_, max_, ...)                                                                   \
    { .name = name_, .type = BENCH_NUMBER, .to = to_, .min = min_, .max = max_, __VA_ARGS__ }
/* Reads the named file, and stores its first line in a char * variable. */
#define KL_BENCH_LINE(name_, to_, ...)                                                                                 \
    { .name = name_, .type = BENCH_LINE, .to = to_, __VA_ARGS__ }
/* Reads the named file, and stores its lines in a char ** variable and their count in a size_t variable. */
#define KL_BENCH_LINES(name_, to_, count_, ...)                                                                        \
    { .name = name_, .type = BENCH_LINES, .to = to_, .count = count_, __VA_ARGS__ }
#define KL_BENCH_FLAG(name_, to_)                                                                                      \
    { .name = name_, .type = BENCH_FLAG, .to = to_ } /* sets a bool; the option has no value */

#define KL_BENCH_PORT(to_) KL_BENCH_INT("port", to_, 1, 65535, .needed = true)
#define KL_BENCH_TOKENS(to_, count_) KL_BENCH_LINES("tokens", to_, count_, .needed = true)

/* Parses the command line. Exits if an option is unknown, has an invalid value, or is required but missing. The
 * `options` array must end with {0}. */
void kl_bench_options(int argc, char **argv, const struct kl_bench_option *options);

#endif
