/* The master key, which wraps (encrypts) other keys. A wrapped secret has one of two formats:
 *
 *   "file:PATH" and "hex:DIGITS"   an object (crypto.h) whose key id is the master key's fingerprint
 *   "command:NAME"                 "KLSC" | u64 fingerprint, big-endian | the line that the command printed
 *
 * The fingerprint is the first 8 bytes of the HMAC-SHA-256 of "kalamdb master key", keyed with the key or with NAME.
 * The functions may be called from any thread that may block. */
#ifndef KL_CRYPTO_MASTER_KEY_H
#define KL_CRYPTO_MASTER_KEY_H

#include "crypto/crypto.h"

struct kl_master_key;
/* All strings are borrowed until kl_master_key_free. */
struct kl_master_key_options {
    const char *current, *previous; /* either may be empty */
    const char *const *command;     /* program and arguments, to which "wrap NAME" or "unwrap NAME" is appended */
    size_t n_command;
    const char *data_dir; /* must not contain a key file; may be NULL */
    int64_t retry_ms;     /* time for which a command is retried, unless it denies access */
};
/* Validates the options and reads the key files. Sets *ret to NULL if no key is configured. */
enum kl_rc kl_master_key_new(const struct kl_master_key_options *o, struct kl_master_key **ret, struct kl_err *err);
/* Wipes and frees the keys. Accepts NULL. */
void kl_master_key_free(struct kl_master_key *m);
/* Returns the fingerprint of the current or the previous key, or 0 if there is none. Accepts NULL. */
uint64_t kl_master_key_fingerprint(const struct kl_master_key *m, bool previous);
/* Returns the fingerprint of the master key that wrapped a secret, or 0 if the format is unknown. */
uint64_t kl_master_key_used(struct kl_slice wrapped);

#define KL_MASTER_KEY_SECRET_MAX 2048
/* Appends a secret of at most KL_MASTER_KEY_SECRET_MAX bytes, wrapped with the current key. */
enum kl_rc kl_master_key_wrap(
    const struct kl_master_key *m, struct kl_slice secret, struct kl_buf *out, struct kl_err *err);
/* Appends the secret. Returns KL_E_INVALID_INPUT, with the fingerprints, if `m` is NULL or has neither key. */
enum kl_rc kl_master_key_unwrap(
    const struct kl_master_key *m, struct kl_slice wrapped, struct kl_buf *out, struct kl_err *err);

#endif
