/* The module descriptor of the job that encrypts existing data and rotates keys. */
#include "modules/encryption/encryption.h"
#include "storage/shard/module.h"

#define POLL_MS 1000

static enum kl_rc start(struct kl_engine *e, struct kl_err *err) {
    if (e->options.user_keys != NULL) {
        kl__timer_add(e, kl__encryption_poll, POLL_MS, POLL_MS, KL__ON_LEADER);
    }
    return KL_OK;
}

static enum kl_rc resume(struct kl_engine *e, struct kl_err *err) {
    kl__encryption_poll(e);
    return KL_OK;
}

const struct kl__module kl__encryption_module = {
    .name = "encryption",
    .jobs = {&kl__encryption_kind},
    .services = {&kl__encryption_requests},
    .start = start,
    .resume = resume,
};
