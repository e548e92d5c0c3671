/* The digest has only 32 bits of a derived key, so it cannot be used to sign a token. */
#include "admin/backup/signing_secret.h"

/* Gets the digests of the current secret and of the previous one. Neither is 0. */
static void get_digests(struct kl_engine *e, uint32_t ret[2]) {
    uint8_t keys[2][32];
    kl_tokens_derive(e->options.tokens, "digest in backups", keys[0], keys[1]);
    for (size_t i = 0; i < 2; i++) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice(keys[i], sizeof(keys[i])));
        ret[i] = kl_read_be32(&r) | 1;
    }
}

uint32_t kl__backup_signing_digest(struct kl_engine *e) {
    uint32_t digests[2];
    get_digests(e, digests);
    return digests[0];
}

void kl__restore_report_signing_secret(const struct kl__restore_run *run) {
    const uint32_t original = kl_backup_info(run->backup)->signing_digest;
    uint32_t digests[2];
    get_digests(run->engine, digests);
    if (run->new_accounts.count > 0 && original != 0 && original != digests[0] && original != digests[1]) {
        kl__job_add_message(run->job,
            "warning: auth.jwt_secret differs, so all sessions end and guests lose access (restart with the original)");
    }
}
