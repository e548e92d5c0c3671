#include "txn/dml/trigger_limit.h"

int64_t kl__trigger_limit_begin(const struct kl_engine *e, struct kl__context *ctx) {
    if (ctx->erasure == NULL || e->options.statement_timeout_ms == 0) {
        return 0;
    }
    const int64_t deadline_ns = ctx->until.deadline_ns;
    const int64_t limit_ns = kl_clock_mono_ns() + e->options.statement_timeout_ms * 1000000;
    if (limit_ns >= deadline_ns) {
        return 0;
    }
    ctx->until.deadline_ns = ctx->steps.until.deadline_ns = limit_ns;
    return deadline_ns;
}

enum kl_rc kl__trigger_limit_end(struct kl__context *ctx, int64_t deadline_ns, enum kl_rc rc, struct kl_err *err) {
    if (deadline_ns == 0) {
        return rc;
    }
    ctx->until.deadline_ns = ctx->steps.until.deadline_ns = deadline_ns;
    if (rc == KL_E_TIMEOUT) {
        kl_err_prefix(err, "a trigger did not finish");
    }
    return rc;
}

enum kl_rc kl__triggers_fire_before(
    struct kl__dml *d, const struct kl_bound_trigger *triggers, struct kl_trigger_row *row) {
    int64_t deadline_ns = kl__trigger_limit_begin(d->writer->engine, d->cmd->ctx);
    enum kl_rc rc = kl_sql_fire_triggers(triggers, d->table, &d->ev, row, d->err);
    return kl__trigger_limit_end(d->cmd->ctx, deadline_ns, rc, d->err);
}
