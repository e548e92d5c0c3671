/* The keys that encrypt each user's files and backups. Destroying a user's key makes all copies of them unreadable.
 * The empty user id stands for the database itself, whose key covers SHARED tables and definitions.
 *
 * The master key wraps the root key, which encrypts pages of keys. All are records of the kind KL_META_KEYS, whose
 * integers are big-endian:
 *
 *   'r' | root id u64  ->  32 bytes, wrapped as in crypto/master_key.h
 *   'p' | page id u64  ->  root id u64 | an object (crypto/crypto.h) with 1,024 keys, whose header has the page's id
 *   'u' | user id      ->  for each of the user's keys, oldest first: page id u64 | slot u16
 *   'n'                ->  the next key to assign: root id u64 | page id u64 | slot u16 | id of the following page u64,
 *                          or 0 | random id of the process that generated these pages u64
 *   'v'                ->  a random u64 that changes with every write of a page
 *   's'                ->  the fields of struct kl_encryption_state, each as a u64
 *   'k'                ->  the keyring's current and previous location, each preceded by its LEB128 length
 *
 * A process assigns keys only from pages that it has generated. After a recovery of the cluster or a return to an older
 * copy of the data directory, lost commits may have assigned any slot of the other pages.
 *
 * A key that a partial restore has not copied from another database is absent, and is 32 bytes of 0xff.
 *
 * A destroyed key is 32 zero bytes, and its slot is never reused. Each lookup decrypts its page, which takes about 20
 * microseconds, so only root keys are kept in memory. Any thread that may block can read, and the metadata shard's
 * writer thread writes. */
#ifndef KL_AUTH_USER_KEYS_H
#define KL_AUTH_USER_KEYS_H

#include "crypto/master_key.h"
#include "kv/kv.h"

#define KL_KEY_PAGE_SLOTS 1024

struct kl_user_keys;
/* Unwraps the root key or, if the store has none, prepares one for the first assignment. Borrows both arguments. Sets
 * *ret to NULL if `master` is NULL. */
enum kl_rc kl_user_keys_new(
    struct kl_kv *store, const struct kl_master_key *master, struct kl_user_keys **ret, struct kl_err *err);
/* Wipes and frees the root keys. Accepts NULL. */
void kl_user_keys_free(struct kl_user_keys *k);

/* Gets the key with which a user's new objects are encrypted, the oldest one. Returns KL_E_NOT_FOUND if there is
 * none. */
enum kl_rc kl_user_key_get(struct kl_user_keys *k, struct kl_slice user, struct kl_crypto_key *ret, struct kl_err *err);
/* Gets the id of that key, even if an unfinished erasure has destroyed it. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl_user_key_id(
    struct kl_user_keys *k, struct kl_slice user, struct kl_crypto_key_id *ret, struct kl_err *err);
/* Gets a key by its id. Returns KL_E_NOT_FOUND if it was destroyed, and KL_E_CORRUPT if its page is missing. */
enum kl_rc kl_user_key_by_id(
    struct kl_user_keys *k, struct kl_crypto_key_id id, struct kl_crypto_key *ret, struct kl_err *err);

/* Assigns a key in the batch, unless the user has one. */
enum kl_rc kl_user_key_assign(struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_err *err);
/* Calls kl_user_key_assign for each account that the batch writes, except for dropped ones. */
enum kl_rc kl_user_keys_assign_written(struct kl_user_keys *k, struct kl_batch *b, struct kl_err *err);
/* Returns true if this is the name of a record that only assigns existing keys to users. Does not block. */
bool kl_user_key_is_assignment(struct kl_slice record);
/* Destroys all keys of the users that are the keys of the map, writing each page once. The keys remain in the store's
 * files until the next scrub. Their ids are kept, because they name the users' directories. */
enum kl_rc kl_user_keys_destroy(
    struct kl_user_keys *k, struct kl_batch *b, const struct kl_map *users, struct kl_err *err);
/* Deletes the ids of a user's destroyed keys, so that a new account with this name gets a new key. */
void kl_user_keys_forget(struct kl_batch *b, struct kl_slice user);

/* ---- backups and restores ---- */

#define KL_KEY_ID_BYTES 10
/* Returns the master key. */
const struct kl_master_key *kl_user_keys_master(const struct kl_user_keys *k);
/* Appends the user's 'u' record at a snapshot, which may be NULL. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl_user_key_ids(
    struct kl_user_keys *k, struct kl_snapshot *snap, struct kl_slice user, struct kl_buf *out, struct kl_err *err);
/* Appends those of another database's `ids` that the user's record lacks. First calls kl_user_key_assign, so that the
 * other database's keyring cannot decrypt new objects. */
enum kl_rc kl_user_keys_append(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_slice ids, struct kl_err *err);
/* Decrypts a page into an empty buffer. Returns KL_E_NOT_FOUND if the store does not have it. */
enum kl_rc kl_key_page_get(struct kl_user_keys *k, uint64_t id, struct kl_buf *out, struct kl_err *err);
#define KL_KEY_ABSENT_BYTE 0xff
/* Returns true if the slot of a page that starts at `key` is marked as absent. */
bool kl_key_is_absent(const char *key);
/* Stores those keys of another database's decrypted page that the store lacks. Unused ones are never assigned. */
enum kl_rc kl_key_page_add(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, const char *keys, struct kl_err *err);

/* ---- conversion and rotation (modules/encryption/encryption.h) ---- */

struct kl_encryption_state {
    uint64_t conversions;        /* number of pending requests to encrypt plaintext files */
    uint64_t plain_files;        /* number of plaintext segments and uploads at the last count */
    uint64_t old_root, new_root; /* ids of the root keys of the rotation in progress, or 0 */
    int64_t rotated_us;          /* end of the last rotation, or 0 */
};
/* Reads the state, through the batch unless that is NULL. A store that was plaintext starts with one conversion. */
enum kl_rc kl_encryption_state_get(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_encryption_state *ret, struct kl_err *err);
/* Stores the state in the batch. */
void kl_encryption_state_put(struct kl_batch *b, const struct kl_encryption_state *state);
/* Generates a root key, and appends it in wrapped form. May wait for a KMS, so it must not run on a writer thread. */
enum kl_rc kl_root_key_generate(struct kl_user_keys *k, uint64_t *ret_id, struct kl_buf *out, struct kl_err *err);
/* Makes that key the current one, and records the start of a rotation. Fails if one is in progress. */
enum kl_rc kl_root_key_replace(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_slice wrapped, struct kl_err *err);
/* Encrypts a page with the current root key, unless it already is. */
enum kl_rc kl_key_page_rewrap(struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_err *err);
/* Deletes a root key that no page uses. */
void kl_root_key_delete(struct kl_batch *b, uint64_t id);
/* Unwraps all stored root keys, so that later uses need no KMS. Fails if one needs a master key that is not set. */
enum kl_rc kl_root_keys_load(struct kl_user_keys *k, struct kl_err *err);

/* ---- copying to and from the keyring (modules/users/keyring.h) ---- */

#define KL_KEYRING_LOCATION_BYTES 1024
struct kl_keyring_locations {
    char current[KL_KEYRING_LOCATION_BYTES];  /* empty if no keyring is set */
    char previous[KL_KEYRING_LOCATION_BYTES]; /* empty unless an old copy has yet to be deleted */
};
/* Reads the keyring's locations. */
enum kl_rc kl_keyring_locations_get(struct kl_user_keys *k, struct kl_keyring_locations *ret, struct kl_err *err);
/* Stores the keyring's locations in the batch. */
void kl_keyring_locations_put(struct kl_batch *b, const struct kl_keyring_locations *locations);

/* Gets the id of the current root key, and reads the wrapped key into an empty buffer. */
enum kl_rc kl_root_key_export(struct kl_user_keys *k, uint64_t *ret_id, struct kl_buf *out, struct kl_err *err);
/* Returns a number that changes whenever a page does, or 0 if it cannot be read. */
uint64_t kl_key_pages_version(struct kl_user_keys *k);
/* Maps the id of each page, as a native uint64_t, to an opaque value that is not NULL and changes with the page. */
enum kl_rc kl_key_pages_list(struct kl_user_keys *k, struct kl_map *out, struct kl_err *err);
/* Appends the encrypted page that must replace the copy `current`, or nothing if that is up to date. It omits the keys
 * that are destroyed in the store, in `current` or in `other`. A copy that is empty or corrupt is ignored. */
enum kl_rc kl_key_page_export(struct kl_user_keys *k, uint64_t id, struct kl_slice current, struct kl_slice other,
    struct kl_buf *out, struct kl_err *err);
/* Appends the name of one user whose key exists in the store but is destroyed in this exported page, if there is such a
 * user. Reads the key lists of all users if the pages differ in that way. */
enum kl_rc kl_key_page_find_lost_user(
    struct kl_user_keys *k, uint64_t id, struct kl_slice object, struct kl_buf *out, struct kl_err *err);
/* Stores an exported page, unless the store has that page. Its unused keys are never assigned. Returns KL_E_CORRUPT if
 * no stored root key decrypts it. */
enum kl_rc kl_key_page_import(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_slice object, struct kl_err *err);

#endif
