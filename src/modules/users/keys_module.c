/* The module descriptor of encryption keys and the keyring. */
#include "modules/state.h"
#include "modules/users/keyring.h"
#include "storage/rpc/owner_key.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#define POLL_MS 1000

static void init(struct kl_engine *e) { e->modules->keyring = kl__keyring_new(e); }

static enum kl_rc start(struct kl_engine *e, struct kl_err *err) {
    if (e->options.user_keys != NULL && kl__owns_global_data(e)) {
        kl__timer_add(e, (struct kl__timer_spec){
                             "keyring", kl__keyring_poll, POLL_MS, POLL_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD});
    }
    return KL_OK;
}

static void stop(struct kl_engine *e) { kl__keyring_stop(e->modules->keyring); }

static void deinit(struct kl_engine *e) { kl__keyring_free(e->modules->keyring); }

/* Assigns the keys of the database and of root. After a failure, such as a full disk, their first use does that. */
static void assign_first_keys(struct kl_engine *e) {
    struct kl_crypto_key key;
    struct kl_err err;
    if (e->options.user_keys == NULL || !kl__owns_global_data(e)) {
        return;
    }
    if (kl__owner_key(e, KL_S(""), &key, &err) != KL_OK || kl__owner_key(e, KL_S("root"), &key, &err) != KL_OK) {
        kl_log_warn("encryption", "could not create the database key: %s", err.msg);
    }
}

const struct kl__module kl__keys_module = {
    .name = "keys",
    .records = {{.id = KL_META_KEYS}},
    .init = init,
    .start = start,
    .stop = stop,
    .deinit = deinit,
    .prepare = assign_first_keys,
};
