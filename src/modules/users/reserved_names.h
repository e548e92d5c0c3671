/* Reserves the names of users who were erased on another server, because a new account would inherit the rows that
 * contain its name. Backups and dumps carry only a digest of each name, and a restore stores it. Any thread.
 *
 *   key     KL_META_RESTORED u8 | '#' | SHA-256 of the name, as 64 lowercase hex digits
 *   value   version u8 (1) */
#ifndef KL_MODULES_USERS_RESERVED_NAMES_H
#define KL_MODULES_USERS_RESERVED_NAMES_H

#include "kv/kv.h"

#define KL__NAME_DIGEST_LEN 64
#define KL__RESERVATION_VALUE KL_S("\x01")

/* The key of a reservation. */
struct kl__reservation {
    char prefix[2], digest[KL__NAME_DIGEST_LEN];
};
/* Returns the reservation of a name. */
struct kl__reservation kl__reservation_of(struct kl_slice user);
/* Sets *ret to the reservation that has this digest. Returns KL_E_INVALID_INPUT if the digest is malformed. */
enum kl_rc kl__reservation_parse(struct kl_slice digest, struct kl__reservation *ret, struct kl_err *err);
/* Returns true if a key in KL_CF_META is that of a reservation. */
bool kl__is_reservation_key(struct kl_slice key);
/* Adds a reservation to a batch of the metadata shard. */
void kl__reservation_put(struct kl_batch *batch, const struct kl__reservation *r);

/* Returns an iterator over the accounts that start like a pattern of names, which may be empty. The caller frees it. */
struct kl_iter *kl__accounts_like(struct kl_kv *store, struct kl_snapshot *snap, struct kl_slice users);

struct kl__reservation_filter {
    /* A pattern of names, or empty for all. Stored reservations always match, because their names are unknown. */
    struct kl_slice users;
    bool includes_active; /* also visit the reservations of active accounts */
};
/* Callback that receives a reservation, which is valid during the call. */
typedef enum kl_rc kl__visit_reservation(void *ctx, const struct kl__reservation *r, struct kl_err *err);
/* Visits the stored reservations and those of erased and dropped users, once each and sorted by digest.
 * `snap` may be NULL. */
enum kl_rc kl__reservations_each(struct kl_kv *store, struct kl_snapshot *snap, struct kl__reservation_filter filter,
    kl__visit_reservation *visit, void *ctx, struct kl_err *err);

#endif
