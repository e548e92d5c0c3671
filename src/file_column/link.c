/* Signed links, which give access to a file without a login until they expire. The URL contains the user who created
 * the link, the file id, the expiration time, and an HMAC over all three. A link gives access only if its creator can
 * see the file at the time of use. */
#include "file_column/link.h"
#include "crypto/hmac.h"

#include <openssl/crypto.h>

#define MAC_BYTES 32

static struct {
    uint8_t key[KL_FILE_COLUMN_KEY_BYTES], previous_key[KL_FILE_COLUMN_KEY_BYTES];
    const char *origin;
} links; /* The link keys and the origin are set at startup and are read-only afterward. */

void kl_file_column_links_start(const uint8_t key[KL_FILE_COLUMN_KEY_BYTES],
    const uint8_t previous_key[KL_FILE_COLUMN_KEY_BYTES], const char *origin) {
    memcpy(links.previous_key, previous_key, sizeof(links.previous_key));
    memcpy(links.key, key, sizeof(links.key));
    links.origin = origin;
}

static void sign(const uint8_t key[KL_FILE_COLUMN_KEY_BYTES], struct kl_slice user, int64_t id, int64_t expires_s,
    uint8_t ret[MAC_BYTES]) {
    struct kl_buf text = {0};
    kl_buf_le64(&text, (uint64_t)id);
    kl_buf_le64(&text, (uint64_t)expires_s);
    kl_buf_slice(&text, user);
    KL_ASSERT(!text.failed);
    kl_hmac_sha256(kl_slice(key, KL_FILE_COLUMN_KEY_BYTES), kl_buf_view(&text), ret);
    kl_buf_deinit(&text);
}

void kl_file_column_put_signature(struct kl_slice subject, int64_t id, int64_t expires_s, struct kl_buf *out) {
    uint8_t mac[MAC_BYTES];
    sign(links.key, subject, id, expires_s, mac);
    kl_base64_encode(out, kl_slice(mac, sizeof(mac)), true);
}

void kl_file_column_put_link(
    struct kl_slice user, const struct kl_file_column_record *f, int64_t expires_s, struct kl_buf *out) {
    kl_buf_puts(out, links.origin != NULL ? links.origin : "");
    kl_buf_puts(out, "/v1/files/signed/");
    kl_file_column_put_stored_name(f, out);
    kl_buf_puts(out, "?user=");
    kl_percent_encode(out, user, "");
    kl_buf_printf(out, "&expires=%lld&signature=", (long long)expires_s);
    kl_file_column_put_signature(user, f->id, expires_s, out);
}

bool kl_file_column_check_link(struct kl_slice user, int64_t id, int64_t expires_s, struct kl_slice signature) {
    uint8_t mac[MAC_BYTES], previous[MAC_BYTES];
    struct kl_buf decoded = {0};
    bool good = signature.len < 64 && kl_base64_decode(&decoded, signature, true) && decoded.len == sizeof(mac);
    sign(links.key, user, id, expires_s, mac);
    sign(links.previous_key, user, id, expires_s, previous);
    good = good && (CRYPTO_memcmp(mac, decoded.data, sizeof(mac)) == 0 ||
                       CRYPTO_memcmp(previous, decoded.data, sizeof(mac)) == 0);
    good = good && kl_clock_wall_us() / 1000000 < expires_s;
    kl_buf_deinit(&decoded);
    return good;
}
