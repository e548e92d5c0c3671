/* Generates system.streams, which lists the session user's durable streams that have not expired. */
#include "modules/durable/internal.h"
#include "system/system_internal.h"

static enum kl_rc put_stream(void *ctx, const char *path, const struct kl_durable_stream *s, struct kl_err *err) {
    struct kl__sys *r = ctx;
    (void)err;
    if (!kl__durable_has_ended(s, kl_clock_wall_us()) &&
        kl__durable_check_namespace(r->session, path, s, NULL) == KL_OK) {
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(path));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->content_type));
        kl__sys_i64(r, (int64_t)s->tail.bytes);
        kl__sys_bool(r, s->closed);
        kl__sys_time(r, s->created_us);
        kl__sys_time(r, kl__durable_end_us(s));
    }
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_streams(struct kl__sys *r, struct kl_err *err) {
    const struct kl__durable_scope in = kl__durable_scope(r->engine, r->session->user);
    return kl__durable_each(&in, put_stream, r, err);
}
