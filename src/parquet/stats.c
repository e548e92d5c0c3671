/* Computes the bounds of a column's values, which let a scan skip segments that cannot match.
 *
 * The invariant is min <= every value <= max in the order of kl_val_cmp. NaN sorts after all other values, so it can be
 * a maximum. For text and bytes, only the first KL_PARQUET_BOUND_BYTES are considered. A truncated minimum is still a
 * lower bound, and a truncated maximum is made an upper bound at the end by incrementing its last character. */
#include "parquet/internal.h"

static bool is_bytes(uint8_t id) { return kl_type_repr(id) >= KL_REPR_TEXT; }

void kl_parquet__stats_init(struct kl_parquet__stats *s, struct kl_type type) {
    s->type = type;
    s->ordered = kl_type_ops(type.id)->is_key && !kl_type_has_any_scale(type); /* Bounds share one scale. */
    s->any = s->min_cut = s->max_cut = false;
    s->nulls = 0;
    s->min = s->max = kl_val_null(type.id);
}

static void set_bound(struct kl_val *bound, char *bytes, struct kl_slice s) {
    if (s.len > 0) {
        memcpy(bytes, s.ptr, s.len);
    }
    bound->null = false;
    bound->s = bytes;
    bound->len = (uint32_t)s.len;
}

static void add_bytes(struct kl_parquet__stats *s, const struct kl_val *v) {
    struct kl_slice head = kl_slice(v->s, KL_MIN(v->len, (uint32_t)KL_PARQUET_BOUND_BYTES));
    bool cut = v->len > head.len;
    int low = s->any ? kl_slice_cmp(head, kl_val_slice(&s->min)) : -1;
    int high = s->any ? kl_slice_cmp(head, kl_val_slice(&s->max)) : 1;
    if (low < 0) {
        set_bound(&s->min, s->min_bytes, head);
    }
    if (high > 0) {
        set_bound(&s->max, s->max_bytes, head);
    }
    s->min_cut = low < 0 ? cut : s->min_cut || (low == 0 && cut);
    s->max_cut = high > 0 ? cut : s->max_cut || (high == 0 && cut);
    s->any = true;
}

void kl_parquet__stats_add(struct kl_parquet__stats *s, const struct kl_val *v) {
    if (v->null) {
        s->nulls++;
        return;
    }
    if (!s->ordered) {
        return;
    }
    if (is_bytes(v->type)) {
        add_bytes(s, v);
        return;
    }
    if (!s->any) {
        s->min = s->max = *v;
        s->any = true;
    } else if (kl_val_cmp(v, &s->min) < 0) {
        s->min = *v;
    } else if (kl_val_cmp(v, &s->max) > 0) {
        s->max = *v;
    }
}

/* Returns the offset of the last character of a non-empty UTF-8 string. */
static size_t last_char(const char *s, size_t len) {
    size_t at = len - 1;
    while (at > 0 && (s[at] & 0xC0) == 0x80) {
        at--;
    }
    return at;
}

/* Returns the length of a truncated UTF-8 string without its incomplete last character, if it has one. */
static uint32_t whole_chars(const char *s, uint32_t len) {
    return len == 0 || kl_utf8_valid(kl_slice(s, len)) ? len : (uint32_t)last_char(s, len);
}

/* Increments the last character that can be incremented and drops the rest, so that the result sorts after every string
 * that starts with s. Returns false if no such string exists. */
static bool raise_text(char *s, uint32_t *len) {
    while (*len > 0) {
        size_t at = last_char(s, *len);
        uint32_t code;
        kl_utf8_char(kl_slice(s + at, *len - at), &code);
        code = code == 0xD7FF ? 0xE000 : code + 1; /* skip the surrogate range */
        struct kl_buf tail = kl_buf_on(s + at, KL_PARQUET_BOUND_BYTES + 1 - at);
        *len = (uint32_t)at;
        if (code <= 0x10FFFF) {
            kl_utf8_put(&tail, code);
            if (!tail.failed) {
                *len += (uint32_t)tail.len;
                return true;
            }
        }
    }
    return false;
}

static bool raise_bytes(char *s, uint32_t *len) {
    for (; *len > 0; --*len) {
        uint8_t last = (uint8_t)s[*len - 1];
        if (last < 0xFF) {
            s[*len - 1] = (char)(last + 1);
            return true;
        }
    }
    return false;
}

/* Turns truncated text or bytes prefixes into valid bounds. The maximum becomes NULL if there is no upper bound. */
static void finish_bounds(struct kl_parquet__stats *s) {
    bool text = s->type.id == KL_T_TEXT;
    if (text && s->min_cut) {
        s->min.len = whole_chars(s->min_bytes, s->min.len);
    }
    if (text && s->max_cut) {
        s->max.len = whole_chars(s->max_bytes, s->max.len);
    }
    if (!s->max_cut) {
        return;
    }
    bool raised = text ? raise_text(s->max_bytes, &s->max.len) : raise_bytes(s->max_bytes, &s->max.len);
    if (!raised) {
        s->max = kl_val_null(s->type.id);
    }
}

bool kl_parquet__stats_end(
    struct kl_parquet__stats *s, uint32_t column_id, struct kl_arena *arena, struct kl_segment_col *ret) {
    if (s->any && is_bytes(s->type.id)) {
        finish_bounds(s);
    }
    ret->column_id = column_id;
    ret->nulls = s->nulls;
    return kl_val_dup(arena, &s->min, &ret->min) && kl_val_dup(arena, &s->max, &ret->max);
}

/* ---- reading statistics ---- */

/* If a column was added after the segment was written, all of the segment's rows have the column's default for existing
 * rows (`missing`), which is then both the minimum and the maximum. */
bool kl_segment_column(
    const struct kl_table *table, const struct kl_segment *s, size_t col, struct kl_segment_col *ret) {
    const struct kl_table_version *v = kl_parquet__version(table, s->schema_version);
    const struct kl_column *c = &table->cols[col];
    int at = v ? v->from_current[col] : -1;
    if (v && at < 0) {
        *ret = (struct kl_segment_col){c->id, c->missing.null ? s->rows : 0, c->missing, c->missing};
        return true;
    }
    if (!v || (size_t)at >= s->n_cols || s->cols[at].column_id != c->id || kl_table_recast(table, v, (unsigned)col)) {
        return false;
    }
    *ret = s->cols[at];
    return true;
}
