/* The keys that encrypt each user's files and backups. Destroying a user's key makes all copies of them unreadable.
 * The empty user id stands for the database itself, whose key covers SHARED tables and definitions.
 *
 * The master key wraps the root key, which encrypts pages of keys. All are records of the kind KL_META_KEYS, whose
 * integers are big-endian:
 *
 *   'r' | root id u64  ->  32 bytes, wrapped as in crypto/master_key.h
 *   'p' | page id u64  ->  root id u64 | an object (crypto/crypto.h) with 1,024 keys, whose header has the page's id
 *   'u' | user id      ->  for each of the user's keys, oldest first: page id u64 | slot u16
 *   'n'                ->  the next key to assign: root id u64 | page id u64 | slot u16 | id of the following page u64
 *
 * A destroyed key is 32 zero bytes, and its slot is never reused. Each lookup decrypts its page, which takes about 20
 * microseconds, so only root keys are kept in memory. Any thread that may block can read, and the metadata shard's
 * writer thread writes. */
#ifndef KL_AUTH_USER_KEYS_H
#define KL_AUTH_USER_KEYS_H

#include "crypto/master_key.h"
#include "store/store.h"

#define KL_KEY_PAGE_SLOTS 1024

struct kl_user_keys;
/* Unwraps the root key or, if the store has none, prepares one for the first assignment. Borrows both arguments. Sets
 * *ret to NULL if `master` is NULL. */
enum kl_rc kl_user_keys_new(
    struct kl_store *store, const struct kl_master_key *master, struct kl_user_keys **ret, struct kl_err *err);
/* Wipes and frees the root keys. Accepts NULL. */
void kl_user_keys_free(struct kl_user_keys *k);

/* Gets the key with which a user's new objects are encrypted, the oldest one. Returns KL_E_NOT_FOUND if there is
 * none. */
enum kl_rc kl_user_key_get(struct kl_user_keys *k, struct kl_slice user, struct kl_crypto_key *ret, struct kl_err *err);
/* Gets a key by its id. Returns KL_E_NOT_FOUND if it was destroyed, and KL_E_CORRUPT if its page is missing. */
enum kl_rc kl_user_key_by_id(
    struct kl_user_keys *k, struct kl_crypto_key_id id, struct kl_crypto_key *ret, struct kl_err *err);

/* Assigns a key in the batch, unless the user has one. */
enum kl_rc kl_user_key_assign(struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_err *err);
/* Calls kl_user_key_assign for each account that the batch writes, except for dropped ones. */
enum kl_rc kl_user_keys_assign_written(struct kl_user_keys *k, struct kl_batch *b, struct kl_err *err);
/* Destroys all of a user's keys in the batch. They remain in the store's files until the next scrub. */
enum kl_rc kl_user_keys_destroy(struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_err *err);

#endif
