/* Finds the account of a linked identity; see identity.h. */
#include "auth/identity.h"
#include "auth/internal.h"

enum kl_rc kl_user_by_identity(struct kl_kv *s, struct kl_batch *b, struct kl_identity identity, struct kl_arena *arena,
    struct kl_user *ret, struct kl_err *err) {
    kl_auto_buf element = {0};
    kl_auto_buf id = {0};
    struct kl_auth__key key;
    struct kl_user u;
    kl_auth__identity_encode(&element, identity);
    KL_TRY_ALLOC(!element.failed, err);

    struct kl_err failure = {0};
    enum kl_rc rc = kl_auth__get(s, b, kl_auth__identity_key(kl_buf_view(&element), &key), &id, &failure);
    if (rc == KL_OK) {
        rc = b != NULL ? kl_user_get_in_batch(b, kl_buf_view(&id), arena, &u, &failure)
                       : kl_user_get(s, kl_buf_view(&id), arena, &u, &failure);
    }
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? rc : kl_fail(err, rc, "%s", failure.msg);
    }
    if (!kl_auth__has_identity(&u, kl_buf_view(&element))) {
        return KL_E_NOT_FOUND;
    }
    *ret = u;
    return KL_OK;
}

enum kl_rc kl_user_find_taken_identity(struct kl_batch *b, const struct kl_user *u, struct kl_arena *arena,
    struct kl_identity *ret, struct kl_user *ret_holder, struct kl_err *err) {
    struct kl_identities list;
    KL_TRY(kl_user_identities(u, arena, &list, err));
    for (size_t i = 0; i < list.n; i++) {
        enum kl_rc rc = kl_user_by_identity(NULL, b, list.items[i], arena, ret_holder, err);
        if (rc == KL_OK && !kl_slice_eq(ret_holder->id, u->id)) {
            *ret = list.items[i];
            return KL_OK;
        }
        KL_TRY(kl_ignore_missing(rc));
    }
    return KL_E_NOT_FOUND;
}

void kl_tokens_set_providers(struct kl_tokens *t, const struct kl_oidc *providers) { t->providers = providers; }

const struct kl_oidc *kl_tokens_providers(const struct kl_tokens *t) { return t != NULL ? t->providers : NULL; }
