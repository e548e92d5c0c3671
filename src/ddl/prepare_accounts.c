/* Creates the objects that user accounts need, when a server starts accepting writes: the topic auth.mails if sign-up
 * is enabled, and the index of email addresses and the user directory if the store lacks them. Usually all exist
 * and nothing is committed. */
#include "auth/directory.h"
#include "ddl/ddl.h"
#include "modules/topics/topics.h"
#include "storage/writer/shard_map.h"

#define MAILS_RETENTION_S 86400 /* kept short because the messages contain email addresses and tokens */
#define MAILS_RETENTION_BYTES (UINT64_C(1) << 30)
#define MAILS_VISIBILITY_S 60

struct preparation {
    struct kl_shard_call call;
    struct kl_engine *engine;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

static enum kl_rc build_email_index(struct kl__ddl_change *c, struct kl_err *err) {
    size_t n;
    KL_TRY(kl_email_index_build(c->engine->options.store, c->batch, &n, err));
    return n > 0 ? KL_OK : KL_E_UNCHANGED;
}

static enum kl_rc build_directory(struct kl__ddl_change *c, struct kl_err *err) {
    return kl_directory_build(c->engine->options.store, c->batch, c->ctx, err);
}

static enum kl_rc create_namespace(struct kl__ddl_change *c, struct kl_err *err) {
    enum kl_rc rc =
        kl_cat_create_namespace(c->engine->options.catalog, KL_S(KL__MAILS_NAMESPACE), kl_clock_wall_us(), err);
    return rc == KL_E_EXISTS ? KL_E_UNCHANGED : rc;
}

static enum kl_rc create_topic(struct kl__ddl_change *c, struct kl_err *err) {
    const struct kl_topic_options options = {.partitions = 1,
        .retention_seconds = MAILS_RETENTION_S,
        .retention_bytes = MAILS_RETENTION_BYTES,
        .visibility_seconds = MAILS_VISIBILITY_S};
    uint32_t id;
    enum kl_rc rc = kl_cat_create_topic(c->engine->options.catalog, KL_S(KL__MAILS_NAMESPACE), KL_S(KL__MAILS_TOPIC),
        &options, kl_clock_wall_us(), &id, err);
    return rc == KL_E_EXISTS ? KL_E_UNCHANGED : rc;
}

static enum kl_rc prepare_accounts(struct kl_engine *e, struct kl_err *err) {
    KL_TRY(kl__ddl_change(&(struct kl__ddl_change){.engine = e, .op = build_email_index}, err));
    if (e->options.signup.allow_signup || kl_slice_str(e->options.signup.smtp_url).len > 0) {
        KL_TRY(kl__ddl_change(&(struct kl__ddl_change){.engine = e, .op = create_namespace}, err));
        KL_TRY(kl__ddl_change(&(struct kl__ddl_change){.engine = e, .op = create_topic}, err));
    }
    for (struct kl_directory_build build = {0}; !build.done;) {
        KL_TRY(kl__ddl_change(&(struct kl__ddl_change){.engine = e, .op = build_directory, .ctx = &build}, err));
    }
    kl_err_clear(err);
    return KL_OK;
}

static void run_preparation(struct kl_shard_call *call) {
    struct preparation *x = KL_CONTAINER_OF(call, struct preparation, call);
    x->rc = prepare_accounts(x->engine, x->err);
    kl__wait_done(&x->wait);
}

void kl__prepare_accounts(struct kl_engine *e) {
    if (!kl__owns_global_data(e)) {
        return;
    }
    struct kl_err err = {0};
    struct preparation x = {.call = {.shard = KL_SHARD_META, .run = run_preparation}, .engine = e, .err = &err};
    kl__wait_init(&x.wait);
    kl_engine_call_always(e, &x.call);
    kl__wait_for(&x.wait);
    kl__wait_deinit(&x.wait);
    if (x.rc != KL_OK) { /* only warn, so that the server can still start on a full disk */
        kl_log_warn("auth",
            "could not create topic auth.mails or the index of email addresses; will retry at the next startup: %s",
            err.msg);
    }
}
