/* Consistency check of durable streams for `--check`. It verifies that every stream can be read to its tail, that the
 * fork counts of the sources are correct, and that each user's usage record equals the sum over the user's streams. */
#include "modules/durable/internal.h"
#include "storage/scan/tiers.h"

#include <stdio.h>

struct check {
    struct kl__durable_scope in;
    void (*report)(void *ctx, const char *problem);
    void *ctx;
    struct kl__durable_usage sum;
    uint64_t forks_found, forks_recorded;
};

static void report_problem(const struct check *c, const char *subject, const char *problem) {
    char text[1400];
    snprintf(text, sizeof(text), "durable streams of user '%.*s': %s: %s", KL_FMT(c->in.scope.user), subject, problem);
    c->report(c->ctx, text);
}

static enum kl_rc skip_append(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    (void)ctx, (void)bytes, (void)err;
    return KL_OK;
}

/* Checks one stream and adds it to the totals. The appends that a fork inherits are checked as part of its source. */
static enum kl_rc check_stream(void *ctx, const char *path, const struct kl_durable_stream *s, struct kl_err *err) {
    struct check *c = ctx;
    struct kl_durable_stream source;
    c->sum.streams++;
    c->sum.bytes += s->cost;
    c->forks_found += s->depth > 0;
    c->forks_recorded += s->forks;

    enum kl_rc rc = s->depth > 0 ? kl__durable_get(&c->in, s->source, &source, err) : KL_OK;
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && s->depth > 0 && source.tail.appends < s->base.appends)) {
        report_problem(c, path, "its source is missing or too short");
        return KL_OK;
    }

    if (rc == KL_OK) {
        rc = kl__durable_each_append(&c->in, s, s->base, skip_append, NULL, err);
    }
    if (rc == KL_E_CORRUPT || rc == KL_E_STREAM_REJECTED) {
        report_problem(c, path, "an append is corrupt or missing");
        return KL_OK;
    }
    return rc;
}

/* Checks all streams of one user, and compares the totals with the usage record and the recorded fork counts. */
static enum kl_rc check_user(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct check *c = ctx;
    struct kl__durable_usage usage;
    *c = (struct check){.in = {.engine = c->in.engine, .scope = *scope}, .report = c->report, .ctx = c->ctx};

    enum kl_rc rc = kl__durable_each(&c->in, check_stream, c, err);
    if (rc == KL_OK) {
        rc = kl__durable_get_usage(&c->in, &usage, err);
    }
    if (rc == KL_E_CORRUPT) {
        report_problem(c, "stream list", err->msg);
        return KL_OK;
    }
    KL_TRY(rc);

    if (usage.streams != c->sum.streams || usage.bytes != c->sum.bytes || usage.streams == 0) {
        report_problem(c, "usage", "does not match the stream records");
    }
    if (c->forks_found != c->forks_recorded) {
        report_problem(c, "forks", "the number of forks does not match the counts in their sources");
    }
    return KL_OK;
}

enum kl_rc kl__durable_check(
    struct kl_engine *e, void (*report)(void *ctx, const char *problem), void *ctx, struct kl_err *err) {
    struct check c = {.in.engine = e, .report = report, .ctx = ctx};
    return kl__each_partition_in(e, KL_CF_DEAD, KL_STREAMS_ID, check_user, &c, err);
}
