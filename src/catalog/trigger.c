/* Adds, removes and disables the triggers of a table, as part of an ALTER TABLE (alter.c). */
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

/* Enables or disables the foreign keys of `child` for writes to the table `t`, which may be the child itself. */
static enum kl_rc enable_keys(struct kl_catalog *c, struct kl_table *child, const struct kl_table *t, bool disables,
    struct kl_arena *arena, struct kl_err *err) {
    KL_TRY(kl_catalog__unshare_foreign_keys(child, arena, err));
    for (size_t i = 0; i < child->n_foreign_keys; i++) {
        struct kl_foreign_key *key = &child->foreign_keys[i];
        if (child == t) {
            key->rules.child_disabled = disables;
        }
        if (kl_cat_table(kl_catalog__base(c), kl_slice_str(key->parent.ns), kl_slice_str(key->parent.name))->id ==
            t->id) {
            key->rules.parent_disabled = disables;
        }
    }
    return KL_OK;
}

enum kl_rc kl_catalog__enable_triggers(struct kl_catalog *c, struct kl_table *spec, const struct kl_alter *alter,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_trigger *list = KL_ARENA_ARRAY(arena, struct kl_trigger, spec->n_triggers + 1);
    if (list == NULL) {
        return kl_catalog__too_large(err);
    }
    for (size_t i = 0; i < spec->n_triggers; i++) {
        list[i] = spec->triggers[i];
        if (alter->column.len == 0 || kl_slice_eq_str(alter->column, list[i].name)) {
            list[i].is_disabled = alter->disables;
        }
    }
    spec->triggers = list;
    if (alter->op != KL_ALTER_ENABLE_ALL) {
        return KL_OK;
    }
    for (size_t i = 0; i < spec->n_children; i++) {
        const struct kl_qualified *name = &spec->children[i];
        struct kl_table child =
            kl_catalog__spec(kl_cat_table(kl_catalog__base(c), kl_slice_str(name->ns), kl_slice_str(name->name)));
        if (child.id != spec->id) {
            KL_TRY(enable_keys(c, &child, spec, alter->disables, arena, err));
            KL_TRY(kl_catalog__store_spec(c, &child, err));
        }
    }
    return enable_keys(c, spec, spec, alter->disables, arena, err);
}
