/* Stores the rows of a result: in memory, and in a temporary file once they exceed one block.
 *
 * If the first block cannot be written, for example because the disk is full, the result stays in memory and fails only
 * at the memory limit. Queries of moderate size therefore do not depend on the disk.
 *
 * The rows that a committed write returns always stay in memory, because a failure to store them would make the write
 * appear to have failed. The engine marks them by forcing their charge. */
#include "pgwire/internal.h"

#include <stdlib.h>

#define BLOCK_BYTES ((size_t)960 << 10) /* with its last row, a block usually fits into a buffer of 1 MiB */
#define STRIDE 64                       /* number of rows between two marks */

void kl_pgwire__rows_init(
    struct kl_pgwire_rows *r, size_t max_bytes, struct kl_charge *charge, struct kl_temp_space *space) {
    *r = (struct kl_pgwire_rows){
        .window = {.limit = max_bytes, .charge = charge}, .space = space, .block_ends.charge = charge};
}

/* Declares which rows the window holds. */
static void set_window(struct kl_pgwire_rows *r, uint64_t first, uint64_t end) {
    r->first = first;
    r->end = end;
    r->last_row = r->last_offset = r->marks.len = 0;
}

static void free_aside(struct kl_pgwire_rows *r) {
    kl_pgwire__rows_deinit(r->aside);
    free(r->aside);
    r->aside = NULL;
}

void kl_pgwire__rows_clear(struct kl_pgwire_rows *r) {
    if (r->aside != NULL) {
        free_aside(r);
    }
    if (r->file != NULL || r->refusal != NULL || r->marks.data != NULL) {
        kl_temp_file_free(r->file);
        free(r->refusal);
        kl_buf_deinit(&r->block_ends);
        kl_buf_deinit(&r->marks);
        r->file = NULL;
        r->refusal = NULL;
    }
    kl_buf_clear(&r->window);
    r->n = 0;
    set_window(r, 0, 0);
}

void kl_pgwire__rows_deinit(struct kl_pgwire_rows *r) {
    kl_pgwire__rows_clear(r);
    kl_buf_deinit(&r->window);
}

/* ---- appending ---- */

/* Appends the window, which holds the last rows, to the file. */
static enum kl_rc write_window(struct kl_pgwire_rows *r, struct kl_err *err) {
    KL_ASSERT(r->end == r->n);
    if (r->file == NULL) {
        r->file = kl_temp_file_new(r->space, r->window.charge->user, r->window.charge);
    }
    KL_TRY_ALLOC(kl_buf_reserve(&r->block_ends, sizeof r->n), err);
    KL_TRY(kl_temp_file_append(r->file, kl_buf_view(&r->window), err));
    kl_buf_append(&r->block_ends, &r->n, sizeof r->n);
    kl_buf_clear(&r->window);
    set_window(r, r->n, r->n);
    return KL_OK;
}

/* Works like write_window, and records a failure, after which the file accepts no further block. */
static enum kl_rc write_block(struct kl_pgwire_rows *r, struct kl_err *err) {
    if (r->refusal == NULL) {
        struct kl_err problem = {0};
        if (write_window(r, &problem) == KL_OK) {
            return KL_OK;
        }
        r->refusal = kl_xmalloc(sizeof problem);
        *r->refusal = problem;
    }
    *err = *r->refusal;
    return err->rc;
}

bool kl_pgwire__rows_are_full(const struct kl_pgwire_rows *r) {
    return r->window.len >= KL_MIN(BLOCK_BYTES, r->window.limit / 2) && r->space != NULL && !r->window.charge->forced &&
           (r->refusal == NULL || r->file != NULL);
}

enum kl_rc kl_pgwire__rows_make_space(struct kl_pgwire_rows *r, struct kl_err *err) {
    if (!kl_pgwire__rows_are_full(r) || write_block(r, err) == KL_OK) {
        return KL_OK;
    }
    if (r->first > 0) {
        return err->rc;
    }

    /* All rows are still in memory, so continue there. */
    kl_temp_file_free(r->file);
    kl_buf_deinit(&r->block_ends);
    r->file = NULL;
    kl_err_clear(err);
    return KL_OK;
}

enum kl_rc kl_pgwire__rows_added(struct kl_pgwire_rows *r, uint64_t n, struct kl_err *err) {
    if (!r->window.failed) {
        r->end = r->n += n;
        return KL_OK;
    }
    if (r->refusal != NULL) {
        r->window.charge->refused = 0; /* the cause is the file, and not the memory budget */
        *err = *r->refusal;
        return err->rc;
    }
    return kl_fail(err, KL_E_TOO_LARGE, "%s exceeds the limit of %zu bytes (limits.max_result_bytes)",
        r->space != NULL ? "a row of the result" : "the result", r->window.limit);
}

/* ---- reading ---- */

enum kl_rc kl_pgwire__rows_load(struct kl_pgwire_rows *r, uint64_t row, struct kl_err *err) {
    KL_ASSERT(row < r->n);
    if (kl_pgwire__rows_has(r, row)) {
        return KL_OK;
    }

    /* Before the first read, the window holds the only copy of the last rows. */
    size_t n_blocks = kl_temp_file_blocks(r->file);
    KL_ASSERT(n_blocks > 0);
    if (((const uint64_t *)(void *)r->block_ends.data)[n_blocks - 1] < r->n) {
        KL_TRY(write_block(r, err));
        n_blocks++;
    }

    const uint64_t *ends = (const void *)r->block_ends.data;
    size_t low = 0;
    for (size_t high = n_blocks - 1; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (ends[middle] <= row) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    set_window(r, 0, 0);
    KL_TRY(kl_temp_file_read(r->file, low, &r->window, err));
    set_window(r, low > 0 ? ends[low - 1] : 0, ends[low]);
    return KL_OK;
}

static size_t message_bytes(const struct kl_pgwire_rows *r, size_t offset) {
    uint32_t length;
    memcpy(&length, r->window.data + offset + 1, sizeof length);
    return 1 + (size_t)__builtin_bswap32(length);
}

/* Moves the search position to the last mark before a position in the window. */
static void jump_to_mark(struct kl_pgwire_rows *r, size_t position) {
    if (r->marks.len == 0) {
        for (size_t at = 0, i = 0; at < r->window.len; at += message_bytes(r, at), i++) {
            if (i % STRIDE == 0) {
                kl_buf_append(&r->marks, &(uint32_t){(uint32_t)at}, sizeof(uint32_t));
            }
        }
    }
    KL_ASSERT(!r->marks.failed);
    r->last_row = position / STRIDE * STRIDE;
    r->last_offset = ((const uint32_t *)(void *)r->marks.data)[position / STRIDE];
}

struct kl_slice kl_pgwire__rows_get(struct kl_pgwire_rows *r, uint64_t row) {
    KL_ASSERT(kl_pgwire__rows_has(r, row));
    size_t position = row - r->first;
    if (position < r->last_row || position - r->last_row > STRIDE) {
        jump_to_mark(r, position);
    }
    for (; r->last_row < position; r->last_row++) {
        r->last_offset += message_bytes(r, r->last_offset);
    }

    /* Each row's address depends on the previous row, and another core has usually filled the window. */
    for (size_t ahead = 1024; ahead < 1280 && r->last_offset + ahead < r->window.len; ahead += 64) {
        __builtin_prefetch(r->window.data + r->last_offset + ahead);
    }
    return kl_slice(r->window.data + r->last_offset, message_bytes(r, r->last_offset));
}

/* ---- merging ---- */

void kl_pgwire__rows_set_aside(struct kl_pgwire_rows *r) {
    KL_ASSERT(r->aside == NULL && r->n > 0);
    struct kl_pgwire_rows *aside = kl_xmalloc(sizeof *aside);
    *aside = *r;
    kl_pgwire__rows_init(r, aside->window.limit, aside->window.charge, aside->space);
    r->aside = aside;
}

enum kl_rc kl_pgwire__rows_restore(struct kl_pgwire_rows *r, struct kl_err *err) {
    KL_TRY(kl_pgwire__rows_load(r->aside, r->n_restored, err));
    KL_TRY(kl_pgwire__rows_make_space(r, err));
    kl_buf_slice(&r->window, kl_pgwire__rows_get(r->aside, r->n_restored++));
    if (r->n_restored == r->aside->n) {
        free_aside(r);
    }
    return kl_pgwire__rows_added(r, 1, err);
}
