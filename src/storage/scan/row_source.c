/* Row decoding that all sources over stored rows share, and simple sources over values in memory. */
#include "base/fault.h"
#include "storage/scan/deterministic.h"
#include "storage/scan/dropped_values.h"
#include "storage/scan/scan_internal.h"
#include "types/dropped_value.h"
#include "types/row_batch.h"

#include <stdlib.h>

/* evaluation steps counted per policy test, so that a scan over hidden rows still checks its deadline */
#define POLICY_STEPS 300

enum kl_rc kl__fill_slots(const struct kl_table *t, const struct kl_row_view *v, const int16_t *slots, size_t n,
    struct kl_arena *arena, struct kl_val *row) {
    for (size_t i = 0; i < n; i++) {
        switch (slots[i]) {
        case KL_COL_SEQ:
            row[i] = kl_val_i64(v->head.seq);
            break;
        case KL_COL_DELETED:
            row[i] = kl_val_bool(v->head.tombstone);
            break;
        case KL_COL_ORIGIN:
            row[i] = kl_val_i64(v->head.origin_seq);
            break;
        case KL_COL_PREV:
            row[i] = kl_val_i64(v->head.prev_seq);
            break;
        default:
            KL_TRY(kl_table_get(t, v, (unsigned)slots[i], arena, &row[i]));
            if (v->head.tombstone && row[i].null && kl__value_is_dropped(t, v, (unsigned)slots[i])) {
                row[i] = kl_val_dropped(row[i].type, t->cols[slots[i]].name);
            }
        }
    }
    return KL_OK;
}

/* ---- decoding stored rows ---- */

enum kl_rc kl__row_source_fill(
    struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    struct kl__row_source *s = KL_CONTAINER_OF(source, struct kl__row_source, source);
    enum kl_rc rc = kl__fill_slots(s->table, &s->view, s->slots + from, to - from, s->arena, row + from);
    if (rc == KL_E_TYPE || rc == KL_E_INVALID_INPUT) {
        return kl_fail(err, rc, "row %lld of table \"%s\" has a value that does not fit the type of its column",
            (long long)s->view.head.seq, s->table->qualified.ptr);
    }
    return rc == KL_E_CORRUPT ? kl__scan_corrupt(s->table, s->view.head.seq, err) : rc;
}

bool kl__scan_needs_row(const struct kl_scan *scan) {
    for (size_t i = 0; i < scan->n_slots; i++) {
        if (scan->slots[i] != KL_COL_SEQ && scan->slots[i] != KL_COL_DELETED) {
            return true;
        }
    }
    return scan->policy_filter != NULL;
}

enum kl_rc kl__row_source_test_policy(const struct kl__row_source *s, const struct kl_val *row, struct kl_err *err) {
    struct kl_eval ev = s->policy_state->ev;
    struct kl_arena_mark mark = kl_arena_mark(ev.arena);
    bool passes;
    ev.row = row;
    KL_TRY(kl_eval_charge(&ev, POLICY_STEPS, err));
    KL_TRY(kl_policy_filter_test(s->policy_filter, &ev, &passes, err));
    kl_arena_rewind(ev.arena, mark);
    return passes ? KL_OK : KL_E_ROW_FILTERED;
}

/* Tests the row in s->view against the policy filter, and returns KL_E_ROW_FILTERED if it fails. A tombstone that
 * contains only the key always fails. */
static enum kl_rc test_policy_filter(struct kl__row_source *s, struct kl_err *err) {
    if (s->view.head.tombstone && s->view.head.origin_seq == 0) {
        KL_TRY(kl_eval_charge(&s->policy_state->ev, POLICY_STEPS, err));
        return KL_E_ROW_FILTERED;
    }

    struct kl_arena *arena = s->policy_state->ev.arena;
    struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_val stack_row[32], *row = stack_row;
    if (s->table->n_cols > KL_LEN(stack_row)) {
        row = kl_arena_alloc(arena, s->table->n_cols * sizeof(*row));
    }
    KL_TRY_ALLOC(row != NULL, err);
    for (const struct kl_policy_filter *g = s->policy_filter; g != NULL; g = g->next) {
        for (size_t i = 0; i < g->n_cols; i++) {
            enum kl_rc rc = kl_table_get(s->table, &s->view, (unsigned)g->cols[i], arena, &row[g->cols[i]]);
            if (rc != KL_OK) {
                return kl__scan_unreadable(s->table, s->view.head.seq, rc, err);
            }
        }
    }
    enum kl_rc rc = kl__row_source_test_policy(s, row, err);
    kl_arena_rewind(arena, mark);
    return rc;
}

void kl__row_source_init(struct kl__row_source *s, const struct kl_scan *scan, struct kl_table *t, int16_t *slots_buf) {
    KL_ASSERT(scan->policy_filter != NULL || scan->bypass_policies || !kl_table_has_row_security(t));
    s->policy_filter = scan->policy_filter;
    s->policy_state = scan->policy_state;
    s->is_deterministic = kl__scan_is_deterministic(scan);
    s->filter_ranges = scan->filter_ranges;
    if (scan->n_slots > 0) {
        memcpy(slots_buf, scan->slots, scan->n_slots * sizeof(*slots_buf));
    }
    s->table = t;
    s->arena = scan->arena;
    s->slots = slots_buf;
    s->n_slots = scan->n_slots;
    s->bytes_left = kl__limits(scan->thread)->max_bytes;
    s->source.fill = kl__row_source_fill;
    s->source.n_first = scan->n_slots;
}

enum kl_rc kl__row_source_decode(struct kl__row_source *s, struct kl_slice bytes, int64_t seq, bool tombstones,
    struct kl_val *row, struct kl_err *err) {
    if (bytes.len > s->bytes_left) {
        return KL_E_NEEDS_POOL;
    }
    s->bytes_left -= bytes.len;
    enum kl_rc rc = s->n_slots > 0 || s->policy_filter != NULL ? kl_table_open_row(s->table, bytes, seq, &s->view)
                                                               : kl_row_head(bytes, seq, &s->view.head);
    if (rc != KL_OK || kl_fault("scan.decode")) {
        return kl__scan_corrupt(s->table, seq, err);
    }
    if (s->view.head.tombstone && !tombstones) {
        return KL_E_NOT_FOUND;
    }
    if (s->policy_filter != NULL) {
        KL_TRY(test_policy_filter(s, err));
        KL_TRY(s->is_deterministic ? kl__test_filter_ranges(s, err) : KL_OK);
    }
    s->bytes = bytes;
    return kl__row_source_fill(&s->source, 0, s->source.n_first, row, err);
}

/* ---- sources over arrays of values ---- */

struct values_scan {
    struct kl_source source;
    const struct kl_val *vals;
    size_t width, n_rows, i, n_slots;
    int16_t slots[];
};

static enum kl_rc values_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct values_scan *s = KL_CONTAINER_OF(source, struct values_scan, source);
    (void)err;
    if (s->i >= s->n_rows) {
        return KL_E_END;
    }
    const struct kl_val *from = s->vals + s->i++ * s->width;
    for (size_t k = 0; k < s->n_slots; k++) {
        row[k] = s->slots[k] >= 0 ? from[s->slots[k]] : kl_val_i64(0); /* a join uses _seq to detect a match */
    }
    return KL_OK;
}

static void values_close(struct kl_source *source) { free(KL_CONTAINER_OF(source, struct values_scan, source)); }

struct kl_source *kl__scan_values(
    const struct kl_val *vals, size_t width, size_t n_rows, const int16_t *slots, size_t n_slots) {
    struct values_scan *s = kl_xcalloc(1, sizeof(*s) + n_slots * sizeof(int16_t));
    s->source = (struct kl_source){.next = values_next, .close = values_close};
    s->vals = vals;
    s->width = width;
    s->n_rows = n_rows;
    s->n_slots = n_slots;
    if (n_slots > 0) {
        memcpy(s->slots, slots, n_slots * sizeof(int16_t));
    }
    return &s->source;
}

struct kl_source *kl__scan_empty(void) {
    return kl__scan_values(NULL, 0, 0, NULL, 0);
}

struct kl_source *kl__scan_dual(void) {
    return kl__scan_values(NULL, 0, 1, NULL, 0);
}

/* ---- counting the rows of another source ---- */

struct counted {
    struct kl_source source;
    struct kl_source *inner;
    uint64_t *rows;
};

static enum kl_rc counted_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct counted *c = KL_CONTAINER_OF(source, struct counted, source);
    c->inner->n_first = source->n_first;
    enum kl_rc rc = c->inner->next(c->inner, row, err);
    *c->rows += rc == KL_OK;
    return rc;
}

static enum kl_rc counted_fill(
    struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    struct counted *c = KL_CONTAINER_OF(source, struct counted, source);
    return c->inner->fill(c->inner, from, to, row, err);
}

static enum kl_rc counted_rescan(struct kl_source *source, struct kl_eval *ev, struct kl_err *err) {
    struct counted *c = KL_CONTAINER_OF(source, struct counted, source);
    return c->inner->rescan(c->inner, ev, err);
}

static enum kl_rc counted_batch(struct kl_source *source, struct kl_row_batch **ret, struct kl_err *err) {
    struct counted *c = KL_CONTAINER_OF(source, struct counted, source);
    KL_TRY(c->inner->batch(c->inner, ret, err));
    *c->rows += (*ret)->n;
    return KL_OK;
}

static enum kl_rc counted_skip(struct kl_source *source, uint64_t n, uint64_t *ret, struct kl_err *err) {
    struct counted *c = KL_CONTAINER_OF(source, struct counted, source);
    return c->inner->skip(c->inner, n, ret, err);
}

static void counted_close(struct kl_source *source) {
    struct counted *c = KL_CONTAINER_OF(source, struct counted, source);
    c->inner->close(c->inner);
    free(c);
}

struct kl_source *kl__count_rows(struct kl_source *inner, uint64_t *rows) {
    struct counted *c = kl_xcalloc(1, sizeof(*c));
    c->source = (struct kl_source){.next = counted_next,
        .close = counted_close,
        .fill = inner->fill ? counted_fill : NULL,
        .n_first = inner->n_first};
    c->source.rescan = inner->rescan ? counted_rescan : NULL;
    c->source.batch = inner->batch ? counted_batch : NULL;
    c->source.skip = inner->skip ? counted_skip : NULL;
    c->inner = inner;
    c->rows = rows;
    return &c->source;
}
