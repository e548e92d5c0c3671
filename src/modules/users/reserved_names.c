#include "modules/users/reserved_names.h"
#include "crypto/sha256.h"
#include "kv/key.h"
#include "modules/users/erasure/erasure.h"

#include <stdlib.h>

static const struct kl__reservation blank = {.prefix = {KL_META_RESTORED, '#'}};

struct kl__reservation kl__reservation_of(struct kl_slice user) {
    uint8_t digest[SHA256_DIGEST_LENGTH];
    char text[KL__NAME_DIGEST_LEN + 1];
    struct kl_buf hex = kl_buf_on(text, sizeof(text));
    kl_sha256(user, digest);
    kl_hex_encode(&hex, kl_slice(digest, sizeof(digest)));

    struct kl__reservation r = blank;
    memcpy(r.digest, text, sizeof(r.digest));
    return r;
}

enum kl_rc kl__reservation_parse(struct kl_slice digest, struct kl__reservation *ret, struct kl_err *err) {
    bool is_valid = digest.len == KL__NAME_DIGEST_LEN;
    for (size_t i = 0; is_valid && i < digest.len; i++) {
        is_valid = memchr("0123456789abcdef", digest.ptr[i], 16) != NULL;
    }
    if (!is_valid) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the digest of a reserved name must have 64 lowercase hex digits");
    }
    *ret = blank;
    memcpy(ret->digest, digest.ptr, digest.len);
    return KL_OK;
}

bool kl__is_reservation_key(struct kl_slice key) {
    return key.len == sizeof(blank) && memcmp(key.ptr, blank.prefix, sizeof(blank.prefix)) == 0;
}

void kl__reservation_put(struct kl_batch *batch, const struct kl__reservation *r) {
    kl_batch_put(batch, KL_CF_META, kl_slice(r, sizeof(*r)), KL__RESERVATION_VALUE);
}

static int compare(const void *a, const void *b) { return memcmp(a, b, sizeof(blank)); }

static bool matches(struct kl__reservation_filter filter, struct kl_slice user) {
    return filter.users.len == 0 || kl_acts_for_user(filter.users, user);
}

struct kl_iter *kl__accounts_like(struct kl_kv *store, struct kl_snapshot *snap, struct kl_slice users) {
    struct kl_key prefix = {.len = 1, .data = {KL_META_USER}};
    for (size_t i = 0; i < KL_MIN(users.len, (size_t)KL_USER_ID_MAX) && users.ptr[i] != '%'; i++) {
        kl_key_append(&prefix, kl_slice(users.ptr + i, 1));
    }
    return kl_iter_new(
        store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_key_view(&prefix), .snap = snap});
}

enum kl_rc kl__reservations_each(struct kl_kv *store, struct kl_snapshot *snap, struct kl__reservation_filter filter,
    kl__visit_reservation *visit, void *ctx, struct kl_err *err) {
    /* Accounts are read first, so that a concurrent erasure is seen in either of its states. */
    static const uint8_t kinds[] = {KL_META_USER, KL_META_ERASURE, KL_META_RESTORED};
    kl_autofree struct kl__reservation *all = NULL;
    size_t n = 0, capacity = 0;
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        kl_auto_iter *it = kinds[i] == KL_META_USER ? kl__accounts_like(store, snap, filter.users)
                                                    : kl_record_iter(store, kinds[i], snap);
        for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
            const struct kl_slice key = kl_iter_key(it);
            KL_GROW(all, capacity, n + 1);
            if (kinds[i] == KL_META_USER) {
                struct kl_user u;
                KL_TRY(kl_user_decode(kl_slice_from(key, 1), kl_iter_value(it), &u, err));
                if ((filter.includes_active || u.deleted_us != 0) && matches(filter, u.id)) {
                    all[n++] = kl__reservation_of(u.id);
                }
            } else if (kinds[i] == KL_META_ERASURE) {
                struct kl__erasure receipt;
                KL_TRY(kl__erasure_decode(key, kl_iter_value(it), &receipt, err));
                if (matches(filter, receipt.user)) {
                    all[n++] = kl__reservation_of(receipt.user);
                }
            } else if (kl__is_reservation_key(key)) {
                memcpy(&all[n++], key.ptr, key.len);
            }
        }
        KL_TRY(kl_iter_status(it, err));
    }

    if (n > 0) {
        qsort(all, n, sizeof(*all), compare);
    }
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || compare(&all[i - 1], &all[i]) != 0) {
            KL_TRY(visit(ctx, &all[i], err));
        }
    }
    return KL_OK;
}
