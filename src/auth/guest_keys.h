/* Keeps the sessions of guests valid on a server that has restored their accounts, but lacks the signing secret.
 *
 * A refresh token with the role user has a second signature, the claim "proof". It uses Ed25519, with a key that is
 * derived from the secret. A backup has only the public key, which verifies tokens but cannot create them. A restore
 * copies that key into the auth_data of each guest, as the only member:
 *
 *   token_keys   up to 16 public keys in hex, without separators, from the oldest to the newest
 *
 * The keys are removed when the guest first presents a refresh token of this server. A guest with a linked identity
 * gets none, because that account can have several sessions, whose revocations a restore does not recover.
 *
 * The functions may be called on any thread that owns their batch. */
#ifndef KL_AUTH_GUEST_KEYS_H
#define KL_AUTH_GUEST_KEYS_H

#include "auth/auth.h"

#define KL_GUEST_KEY_LEN 64 /* length of a public key in hex digits */

/* Makes `u` accept the refresh tokens of a public key, if it is a guest. Allocates the new auth_data in the arena. */
enum kl_rc kl_guest_keys_add(struct kl_user *u, struct kl_slice key, struct kl_arena *arena, struct kl_err *err);
/* Gives a restored guest the keys of its current account, so that a backup cannot bring back a removed one. */
void kl_guest_keys_keep(const struct kl_user *current, struct kl_user *restored);
/* Removes the user's keys in the batch, if there are any. */
enum kl_rc kl_guest_keys_remove(struct kl_batch *b, struct kl_slice user, struct kl_err *err);

/* Writes the public key that belongs to a private one as a C string. */
void kl_auth__proof_public_key(const uint8_t private_key[32], char ret[KL_GUEST_KEY_LEN + 1]);
/* Adds the claim "proof" to the JSON object in `claims`. Returns false if it cannot be signed. */
bool kl_auth__proof_add(const uint8_t private_key[32], struct kl_buf *claims);
/* Returns true if the JSON object has the claims of a guest's refresh token, and one of that guest's keys verifies its
 * proof. Reads the account into the arena. */
bool kl_auth__proof_is_valid(struct kl_kv *s, struct kl_slice claims, struct kl_arena *arena);

/* ---- token.c ---- */
/* Writes the public keys of the signing secret and of the previous one, which are equal if there is none. */
void kl_tokens_guest_keys(struct kl_tokens *t, char ret[KL_GUEST_KEY_LEN + 1], char ret_previous[KL_GUEST_KEY_LEN + 1]);
/* Returns true if the token is signed with the current or the previous secret. */
bool kl_tokens_is_own(struct kl_tokens *t, struct kl_slice jwt);

#endif
