/* Generates names for keys, indexes and sequences that have no explicit name. Any thread. */
#include "catalog/internal.h"

#include <stdio.h>

/* Builds the name "<table>_<middle>_<label>". Shortens the longer of `table` and `middle` until the name fits, so that
 * both remain recognizable. */
const char *kl_catalog__compose_name(
    const char *table, struct kl_slice middle, const char *label, unsigned number, struct kl_arena *arena) {
    char tail[32];
    int n = number ? snprintf(tail, sizeof(tail), "%s%u", label, number) : snprintf(tail, sizeof(tail), "%s", label);
    size_t a = strlen(table), b = middle.len, fixed = (size_t)n + 1 + (b > 0);
    while (a + b + fixed > KL__GENERATED_NAME_MAX) {
        if (a > b) {
            a--;
        } else {
            b--;
        }
    }
    struct kl_slice head = kl_utf8_cut(kl_slice_str(table), a);
    middle = kl_utf8_cut(middle, b);
    return kl_arena_printf(arena, "%.*s%s%.*s_%s", KL_FMT(head), middle.len > 0 ? "_" : "", KL_FMT(middle), tail);
}
