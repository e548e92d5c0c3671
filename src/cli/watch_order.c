/* Sorts the initial rows of a live query by its ORDER BY clause. The server sends the sort keys, but does not sort the
 * rows. */
#include "cli/internal.h"

#include <stdlib.h>

#define KEYS_MAX 16 /* further sort keys are ignored, because they rarely affect the order */
#define ARENA_BYTES ((size_t)256 << 20)

struct key {
    const char *name;
    struct kl_type type;
    bool desc, nulls_first;
};
struct keyed_row {
    json_t *row;
    size_t at; /* arrival position, used to keep the sort stable */
    struct kl_val vals[KEYS_MAX];
};
struct sorting {
    struct key keys[KEYS_MAX];
    size_t n;
    struct kl_arena arena;
};

static void read_keys(struct sorting *s, const json_t *schema, const json_t *order) {
    size_t i, c;
    json_t *key, *column;
    json_array_foreach(order, i, key) {
        const char *name = json_string_value(json_object_get(key, "column"));
        json_array_foreach(schema, c, column) {
            const char *known = json_string_value(json_object_get(column, "name"));
            if (s->n < KEYS_MAX && name != NULL && known != NULL && strcmp(name, known) == 0) {
                s->keys[s->n++] = (struct key){name, kl_cli__column_type(column),
                    json_is_true(json_object_get(key, "desc")), json_is_true(json_object_get(key, "nulls_first"))};
                break;
            }
        }
    }
}

/* Returns the value of a sort key in the arena, or NULL if the cell cannot be parsed. */
static struct kl_val value_of(struct sorting *s, const struct key *k, const json_t *row) {
    const json_t *cell = json_object_get(row, k->name);
    struct kl_val ret = kl_val_null(k->type.id), text;
    struct kl_buf buf = {0};
    if (cell != NULL && !json_is_null(cell)) {
        kl_cli__cell_text(cell, k->type, &buf);
        text = kl_val_text(kl_arena_dup(&s->arena, kl_buf_view(&buf)));
        struct kl_type type = k->type.id == KL_T_DECIMAL ? KL_TYPE_NUMERIC : k->type;
        type.precision = type.scale = 0; /* The decimals in an array must not be rounded either. */
        if (kl_val_cast(&text, type, KL_CAST_EXPLICIT, &s->arena, &ret, NULL) != KL_OK) {
            ret = kl_val_null(k->type.id);
        }
    }
    kl_buf_deinit(&buf);
    return ret;
}

/* Compares two rows by the sort keys, and by arrival order if all keys are equal. */
static int compare(const void *x, const void *y, void *ctx) {
    const struct keyed_row *a = x, *b = y;
    const struct sorting *s = ctx;
    for (size_t i = 0; i < s->n; i++) {
        const struct kl_val *u = &a->vals[i], *v = &b->vals[i];
        int c = 0;
        if (!u->null && !v->null) {
            c = s->keys[i].desc ? kl_val_cmp(v, u) : kl_val_cmp(u, v);
        } else if (u->null != v->null) {
            c = (u->null != 0) == s->keys[i].nulls_first ? -1 : 1;
        }
        if (c != 0) {
            return c;
        }
    }
    return a->at < b->at ? -1 : a->at > b->at;
}

json_t *kl_cli__sort_rows(const json_t *rows, const json_t *schema, const json_t *order) {
    size_t n = json_array_size(rows), i;
    struct keyed_row *list = kl_xcalloc(n + 1, sizeof(*list));
    struct sorting s = {0};
    json_t *row, *ret = json_array();
    read_keys(&s, schema, order);
    kl_arena_init(&s.arena, ARENA_BYTES);
    json_array_foreach(rows, i, row) {
        list[i] = (struct keyed_row){.row = row, .at = i};
        for (size_t k = 0; k < s.n; k++) {
            list[i].vals[k] = value_of(&s, &s.keys[k], row);
        }
    }
    qsort_r(list, n, sizeof(*list), compare, &s);
    for (i = 0; i < n; i++) {
        json_array_append(ret, list[i].row);
    }
    kl_arena_deinit(&s.arena);
    free(list);
    return ret;
}
