#include "storage/scan/dropped_values.h"

#include "base/snowflake.h"
#include "kv/dropped.h"

/* Returns true if the column was NOT NULL when the row was deleted, and could hold a long value. A flush encodes a
 * tombstone with the schema of its own time, so `written` may be later than the deletion. */
static bool required_long_value(
    const struct kl_table *t, const struct kl_table_version *written, int64_t seq, unsigned col) {
    const struct kl_table_version *v = written;
    while (v > t->versions && v->created_us / 1000 >= kl_snowflake_ms(seq)) {
        v--;
    }
    if (v->from_current[col] < 0) {
        return false;
    }
    const struct kl_column *c = &v->cols[v->from_current[col]];
    return !c->nullable && (kl_type_is_varlen(c->type.id) || kl_type_is_vector(c->type.id));
}

bool kl__value_is_dropped(const struct kl_table *t, const struct kl_row_view *tombstone, unsigned col) {
    const struct kl_table_version *written = &t->versions[tombstone->head.schema_version - t->versions[0].version];
    const int index = written->from_current[col];
    if (index < 0) { /* the column was added later */
        return false;
    }

    struct kl_val stored;
    kl_row_get(tombstone, (unsigned)index, &stored);
    if (!stored.null) { /* the value does not fit the column's new type */
        return true;
    }
    if (tombstone->head.origin_seq == 0) { /* only the key is known */
        return true;
    }

    /* Format 28 shortens a tombstone without listing the dropped values. */
    bool is_listed;
    return kl_row_get_dropped(tombstone, (unsigned)index, &is_listed)
               ? is_listed
               : required_long_value(t, written, tombstone->head.seq, col);
}
