/* Fuzzes the backup manifest decoder. A valid checksum is appended to the input so that decoding gets past the checksum
 * test. An accepted manifest must be unchanged by another round of encoding and decoding. */
#include "admin/backup/directory_internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <xxhash.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define ARENA_BYTES ((size_t)64 << 20)

static enum kl_rc decode(struct kl_slice text, struct kl_backup *ret) {
    struct kl_err err = {0};
    *ret = (struct kl_backup){.path = "a backup"};
    kl_arena_init(&ret->arena, ARENA_BYTES);
    enum kl_rc rc = kl_backup__manifest_decode(ret, text, &err);
    KL_ASSERT(rc == KL_OK || err.msg[0] != '\0');
    return rc;
}

static void free_backup(struct kl_backup *b) {
    kl_arena_deinit(&b->arena);
    free(b->files);
}

static void check_round_trip(const struct kl_backup *b) {
    struct kl_buf once = {0}, twice = {0};
    struct kl_backup again;
    kl_backup__manifest_encode(b, &b->info, &once);
    KL_ASSERT(decode(kl_buf_view(&once), &again) == KL_OK);
    KL_ASSERT(again.n_files == b->n_files && again.info.n_namespaces == b->info.n_namespaces);
    kl_backup__manifest_encode(&again, &again.info, &twice);
    KL_ASSERT(kl_slice_eq(kl_buf_view(&once), kl_buf_view(&twice)));
    free_backup(&again);
    kl_buf_deinit(&once);
    kl_buf_deinit(&twice);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_buf text = {0};
    struct kl_backup b;
    kl_buf_append(&text, (const char *)data, size);
    kl_buf_printf(&text, "\"xxh3\": \"%016" PRIx64 "\"\n}\n", (uint64_t)XXH3_64bits(data, size));
    if (decode(kl_buf_view(&text), &b) == KL_OK) {
        check_round_trip(&b);
    }
    free_backup(&b);
    kl_buf_deinit(&text);
    return 0;
}
