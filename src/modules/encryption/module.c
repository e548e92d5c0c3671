/* The module descriptor of the job that encrypts existing data and rotates keys. */
#include "storage/writer/module.h"
#include "modules/encryption/internal.h"
#include "modules/state.h"
#include "modules/users/keyring.h"
#include "storage/writer/replicate.h"

#define POLL_MS 1000

static enum kl_rc start(struct kl_engine *e, struct kl_err *err) {
    if (e->options.user_keys != NULL) {
        kl__timer_add(e, (struct kl__timer_spec){
                             "encryption", kl__encryption_poll, POLL_MS, POLL_MS, KL__ON_LEADER, KL__OWN_THREAD});
    }
    return KL_OK;
}

static enum kl_rc resume(struct kl_engine *e, struct kl_err *err) {
    kl__encryption_poll(e);
    return KL_OK;
}

/* Handles kl__keys_request on the leader of group 0. The response is its feed position as a u64.
 *
 *     keys/assign    user id     assigns a key to an account that is older than the master key
 *     keys/sync                  updates the keyring
 *     keys/convert               requests a conversion */
static enum kl_rc handle_keys_request(
    void *ctx, uint16_t from, const char *rest, struct kl_slice body, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    if (e->follows || !kl__owns_global_data(e)) {
        return kl__fail_not_leader(e, err);
    }
    if (e->options.user_keys == NULL || body.len > KL_USER_ID_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "malformed key request");
    }
    if (strcmp(rest, "assign") == 0) {
        KL_TRY(kl__owner_key(e, body, &(struct kl_crypto_key){0}, err));
    } else if (strcmp(rest, "sync") == 0) {
        KL_TRY(kl__keyring_sync(e->modules->keyring, &e->stopping, err));
    } else if (strcmp(rest, "convert") == 0) {
        KL_TRY(kl__encryption_request(e, err));
    } else {
        return kl_fail(err, KL_E_UNSUPPORTED, "key request \"%s\" requires a newer version of KalamDB", rest);
    }
    kl_buf_le64(response, e->sharding->feed_position);
    return KL_OK;
}

static const struct kl_peer_source keys_requests = {.kind = "keys", .handle = handle_keys_request};

const struct kl__module kl__encryption_module = {
    .name = "encryption",
    .jobs = {&kl__encryption_kind},
    .tasks = {&kl__encryption_task},
    .services = {&kl__encryption_requests, &keys_requests},
    .start = start,
    .resume = resume,
};
