/* Implements the command-line parser declared in options.h. */
#include "options.h"
#include <getopt.h>
#include <stdlib.h>

#define OPTIONS_MAX 32

/* Converts `value` according to the option's type, and stores it in the option's variable. */
static void set(const struct kl_bench_option *o, const char *value) {
    switch (o->type) {
    case BENCH_TEXT:
        *(const char **)o->to = value;
        break;
    case BENCH_INT:
        *(unsigned *)o->to = (unsigned)kl_bench_number(o->name, value, o->min, o->max);
        break;
    case BENCH_NUMBER:
        *(uint64_t *)o->to = kl_bench_number(o->name, value, o->min, o->max);
        break;
    case BENCH_LINE:
        *(char **)o->to = kl_bench_read_line(value);
        break;
    case BENCH_LINES:
        *(char ***)o->to = kl_bench_read_lines(value, o->count);
        break;
    case BENCH_FLAG:
        *(bool *)o->to = true;
        break;
    }
}

void kl_bench_options(int argc, char **argv, const struct kl_bench_option *options) {
    struct option known[OPTIONS_MAX + 1] = {0};
    bool is_set[OPTIONS_MAX] = {0};
    int n = 0, i;
    for (; options[n].name != NULL; n++) {
        if (n == OPTIONS_MAX) {
            kl_bench_die("more than %d options", OPTIONS_MAX);
        }
        known[n] = (struct option){options[n].name, options[n].type != BENCH_FLAG, NULL, n};
    }
    while ((i = getopt_long(argc, argv, "", known, NULL)) != -1) {
        if (i == '?') { /* getopt_long has already printed the error */
            exit(1);
        }
        set(&options[i], optarg);
        is_set[i] = true;
    }
    for (i = 0; i < n; i++) {
        if (options[i].needed && !is_set[i]) {
            kl_bench_die("--%s is required", options[i].name);
        }
    }
}
