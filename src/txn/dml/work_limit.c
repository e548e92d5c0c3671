/* Limits the work that a statement may do on a writer thread or an event loop. */
#include "txn/dml/work_limit.h"

#define CHECK_EVERY 256
#define LOOP_CHECK_EVERY 16
/* Limits on the rows and bytes that a statement may write or examine on a writer thread. Beyond them, other commands
 * would wait for tens of milliseconds. */
#define LONG_ROWS 2000
#define LONG_BYTES ((size_t)2 << 20)
#define LOOP_ROWS 128 /* the limit on an event loop, where reads wait too */
/* Converts the cost of evaluating a plan into bytes for the work limit: for each row, this many bytes of plan size
 * count as one byte of row data read or written. */
#define PLAN_BYTES_PER_BYTE 128

enum kl_rc kl__dml_check_work_limit(const struct kl__writer *w, const struct kl_table *t, size_t rows, size_t bytes) {
    bool is_long = w->thread == KL_THREAD_LOOP ? rows > LOOP_ROWS || bytes > KL__LOOP_BYTES_MAX
                                               : rows > LONG_ROWS || bytes > LONG_BYTES;
    return is_long && !kl__writer_may_wait(w) && t->type != KL_TABLE_STREAM ? KL_E_NEEDS_POOL : KL_OK;
}

enum kl_rc kl__dml_check_stop(struct kl__dml *d, size_t i) {
    size_t every = d->writer->thread == KL_THREAD_LOOP ? LOOP_CHECK_EVERY : CHECK_EVERY;
    if (i % every != 0) {
        return KL_OK;
    }
    size_t evaluated = (i + every) * (d->plan_bytes / PLAN_BYTES_PER_BYTE);
    KL_TRY(kl__dml_check_work_limit(d->writer, d->table, i, d->bytes + evaluated));
    return kl_deadline_check(&d->cmd->ctx->until, d->err);
}
