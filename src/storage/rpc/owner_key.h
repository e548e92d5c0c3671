/* Finds the keys of a user's files (auth/user_keys.h). */
#ifndef KL_STORAGE_RPC_OWNER_KEY_H
#define KL_STORAGE_RPC_OWNER_KEY_H

#include "auth/user_keys.h"
#include "storage/writer/writer.h"

/* Gets the user's key, or the database key if `user` is empty. e->options.user_keys must be set. If the account is
 * older than the master key, first commits a new key, which fails on a follower and during the user's erasure. Blocks,
 * and must not run on a writer thread. */
enum kl_rc kl__owner_key(struct kl_engine *e, struct kl_slice user, struct kl_crypto_key *ret, struct kl_err *err);
/* Gets the key that the header of an encrypted file names. */
enum kl_rc kl__header_key(struct kl_engine *e, struct kl_slice header, struct kl_crypto_key *ret, struct kl_err *err);
/* Sends a request that modules/encryption/module.c lists from another group to group 0, which alone changes keys.
 * Blocks until this node has received the changes. */
enum kl_rc kl__keys_request(struct kl_engine *e, const char *name, struct kl_slice body, struct kl_err *err);

#define KL__OWNER_ALIAS_BYTES 24
/* Gets the name that replaces the user's id in paths, "<page>..<slot>" of the user's first key. No user can have that
 * name, because ids never contain "..". The name is empty if encryption is disabled or the user has no key. */
enum kl_rc kl__owner_alias(
    struct kl_engine *e, struct kl_slice user, char ret[KL__OWNER_ALIAS_BYTES], struct kl_err *err);
/* Adds the alias of each of the user's keys to the keys of the map. The later keys were restored from other databases,
 * in whose storages they name the user. */
enum kl_rc kl__owner_aliases(struct kl_engine *e, struct kl_slice user, struct kl_map *out, struct kl_err *err);

#endif
