/* The keys of one directory's files. They are stored in that directory, wrapped by the master key, so a copy of the
 * directory opens on any node that has the master key. The file KEYS wraps these bytes:
 *
 *   u8 version, 1 | u8 1 if plaintext files are accepted | for each key, newest first: u64 id, big-endian | 32 bytes
 *
 * A keyset is NULL if encryption is disabled. The functions may be called from any thread. */
#ifndef KL_CRYPTO_KEYSET_H
#define KL_CRYPTO_KEYSET_H

#include "crypto/file.h"
#include "crypto/master_key.h"

#define KL_KEYSET_FILE "KEYS"

struct kl_keyset;
/* Loads the keyset of an existing directory, or creates it if there is a master key. `master` is borrowed, and may be
 * NULL. If the directory already has data, `sample` is the path of one of its files, and a new keyset accepts
 * plaintext; otherwise it is NULL. Changes nothing if the master key is wrong, or if the keyset was lost. */
enum kl_rc kl_keyset_open(const struct kl_master_key *master, const char *dir, const char *sample,
    struct kl_keyset **ret, struct kl_err *err);
/* Wipes and frees the keys. Accepts NULL. */
void kl_keyset_free(struct kl_keyset *k);
/* Copies the key for new files to `storage` and returns it, or returns NULL if `k` is NULL. */
const struct kl_crypto_key *kl_keyset_newest(struct kl_keyset *k, struct kl_crypto_key *storage);
/* Finds the key of the file that starts with `header`. Returns KL_E_DECLINED for an acceptable plaintext file, and
 * KL_E_CORRUPT for another plaintext file or an unknown key. Accepts NULL. */
enum kl_rc kl_keyset_find(struct kl_keyset *k, struct kl_slice header, struct kl_crypto_key *ret, struct kl_err *err);
/* Opens a file with the key that it names. Returns KL_E_NOT_FOUND if it does not exist, and KL_E_END for a log whose
 * first frame has not been started. Accepts NULL. */
enum kl_rc kl_keyset_read_file(
    struct kl_keyset *k, const char *path, enum kl_crypto_form form, struct kl_crypto_reader **ret, struct kl_err *err);

struct kl_keyset_status {
    bool accepts_plaintext;
    bool has_old_files; /* files may be plaintext, or use another key than the newest */
    bool needs_previous_master_key;
    uint64_t newest_id;
};
/* Returns the keyset's status, which is all zeros if `k` is NULL. */
struct kl_keyset_status kl_keyset_status(struct kl_keyset *k);

/* ---- rotation; only one thread at a time may call these ---- */

/* Adds a random key with this id for new files, and stores the keyset under the current master key. Does nothing if
 * the newest key has that id, so that a rotation can be resumed any number of times. */
enum kl_rc kl_keyset_rotate(struct kl_keyset *k, uint64_t id, struct kl_err *err);
/* Destroys all but the newest key, and stops accepting plaintext. The caller has replaced all older files. */
enum kl_rc kl_keyset_retire(struct kl_keyset *k, struct kl_err *err);

#endif
