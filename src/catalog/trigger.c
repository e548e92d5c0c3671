/* Adds and removes the triggers of a table, as part of an ALTER TABLE (alter.c). */
#include "catalog/internal.h"
#include <stdlib.h>

static int by_name(const void *a, const void *b) {
    return strcmp(((const struct kl_trigger *)a)->name, ((const struct kl_trigger *)b)->name);
}

enum kl_rc kl_catalog__change_trigger(
    struct kl_table *spec, const struct kl_alter *alter, struct kl_arena *arena, struct kl_err *err) {
    struct kl_trigger *list = KL_ARENA_ARRAY(arena, struct kl_trigger, spec->n_triggers + 1);
    size_t n = 0;
    if (list == NULL) {
        return kl_catalog__too_large(err);
    }
    for (size_t i = 0; i < spec->n_triggers; i++) {
        if (!kl_slice_eq_str(alter->column, spec->triggers[i].name)) {
            list[n++] = spec->triggers[i];
        }
    }
    if (alter->trigger != NULL) {
        list[n++] = *alter->trigger;
    }
    if (n > KL_TRIGGERS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a table can have at most %d triggers", KL_TRIGGERS_MAX);
    }
    qsort(list, n, sizeof(*list), by_name);
    spec->triggers = list;
    spec->n_triggers = n;
    return KL_OK;
}
