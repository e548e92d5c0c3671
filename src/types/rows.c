/* Helpers for the implementations of the interfaces in rows.h. */
#include "types/rows.h"

struct kl_sink_col *kl_sink_cols_dup(struct kl_arena *arena, const struct kl_sink_col *cols, size_t n) {
    struct kl_sink_col *copy = KL_ARENA_ARRAY(arena, struct kl_sink_col, n + 1);
    for (size_t i = 0; copy != NULL && i < n; i++) {
        copy[i] = cols[i];
        copy[i].name = kl_arena_dup(arena, cols[i].name);
        if (copy[i].name.ptr == NULL) {
            return NULL;
        }
    }
    return copy;
}
