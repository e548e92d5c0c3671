/* Decodes the old and new versions of a changed row into values. Runs on the writer thread. */
#include "live/internal.h"

static struct kl_val *decode_row(
    struct kl_arena *arena, const struct kl_live__versions *v, struct kl_slice bytes, int64_t seq) {
    const struct kl_table *t = v->table;
    struct kl_row_view view;
    struct kl_val *vals = KL_ARENA_ARRAY(arena, struct kl_val, t->n_cols + 1);
    if (vals == NULL || kl_table_open_row(t, bytes, seq, &view) != KL_OK) {
        return NULL;
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        if ((v->wanted == NULL || v->wanted[i]) && kl_table_get(t, &view, (unsigned)i, arena, &vals[i]) != KL_OK) {
            return NULL;
        }
    }
    return vals;
}

void kl_live__decode_versions(struct kl_arena *arena, struct kl_live__versions *v, const struct kl_table *t) {
    const struct kl_change *c = v->change;
    if (v->table != NULL && v->version == t->version) {
        return;
    }
    v->table = t;
    v->version = t->version;
    v->new_row = (struct kl_live__row){.seq = c->seq, .prev_seq = c->prev_seq};
    v->old = (struct kl_live__row){.seq = c->prev_seq};
    v->broken = false;
    if (c->op != KL_CHANGE_DELETE) {
        v->new_row.vals = decode_row(arena, v, c->new_row, c->seq);
        v->broken = v->new_row.vals == NULL;
    }
    if (c->op != KL_CHANGE_INSERT) {
        v->old.vals = decode_row(arena, v, c->old_row, c->prev_seq);
        v->broken = v->broken || v->old.vals == NULL;
    }
}
