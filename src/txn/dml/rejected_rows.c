/* Records the invalid input rows of an INSERT. See rejected_rows.h. */
#include "txn/dml/rejected_rows.h"

#include "base/mem.h"

#include <stdlib.h>
#include <string.h>

static void clear_list(struct kl__rejected_rows *f) {
    for (size_t i = 0; i < f->n; i++) {
        free(f->all[i].message);
    }
    f->n = 0;
    f->ended = false;
}

void kl__rejected_rows_deinit(struct kl__rejected_rows *f) {
    clear_list(f);
    for (size_t i = 0; i < f->n_rows; i++) {
        free(f->outcomes[i].late_error);
    }
    free(f->outcomes);
    free(f->all);
}

void kl__rejected_rows_reset(struct kl__rejected_rows *f, size_t n_rows, size_t max) {
    kl__rejected_rows_deinit(f);
    *f = (struct kl__rejected_rows){
        .max = max, .outcomes = kl_xcalloc(n_rows + 1, sizeof(*f->outcomes)), .n_rows = n_rows};
}

void kl__rejected_rows_begin_attempt(struct kl__rejected_rows *f) {
    clear_list(f);
    for (struct kl__row_outcome *o = f->outcomes; o < f->outcomes + f->n_rows; o++) {
        o->is_skipped = o->awaits_parent = false;
        if (!o->is_confirmed) {
            free(o->late_error);
            o->late_error = NULL;
        }
    }
}

bool kl__is_row_error(enum kl_rc rc, const struct kl_err *err) {
    return rc == KL_E_CONSTRAINT || rc == KL_E_TYPE || rc == KL_E_INVALID_INPUT || rc == KL_E_EXEC ||
           (rc == KL_E_TOO_LARGE && err->mark != KL_MARK_MEMORY);
}

bool kl__rejected_rows_add(struct kl__rejected_rows *f, size_t row, struct kl_err *err) {
    KL_GROW(f->all, f->cap, f->n + 1);
    /* A custom SQLSTATE is not a static string, so the code is stored after the message. */
    char *message = kl_xprintf("%s %s", err->msg, kl_err_sqlstate(err, err->rc)), *end = message + strlen(err->msg);
    *end = '\0';
    f->all[f->n++] = (struct kl__rejected_row){row, end + 1, message};
    f->outcomes[row].is_skipped = true;
    f->ended = f->n > f->max;
    if (f->ended) {
        f->last_error = *err;
    }
    kl_err_clear(err);
    return !f->ended;
}

void kl__rejected_rows_add_late(struct kl__rejected_rows *f, size_t row, const struct kl_err *err) {
    KL_ASSERT(row < f->n_rows);
    if (f->outcomes[row].late_error == NULL) {
        f->outcomes[row].late_error = memcpy(kl_xmalloc(sizeof(*err)), err, sizeof(*err));
    }
}

bool kl__rejected_rows_confirm(struct kl__rejected_rows *f) {
    bool has_new = false;
    for (struct kl__row_outcome *o = f->outcomes; o < f->outcomes + f->n_rows; o++) {
        has_new |= o->late_error != NULL && !o->is_confirmed;
        o->is_confirmed = o->late_error != NULL;
    }
    return has_new;
}
