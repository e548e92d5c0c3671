/* Fuzzes the decoder of connector definitions, which also reads backups. An accepted record must be unchanged by
 * another round of encoding and decoding. */
#include "modules/connectors/connector.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_arena arena;
    struct kl_connector c;
    struct kl_buf first = {0}, second = {0};
    kl_arena_init(&arena, 0);
    if (kl_connector_decode(KL_S("a.b"), kl_slice(data, size), &arena, &c, NULL) == KL_OK) {
        kl_connector_encode(&c, &first);
        KL_ASSERT(kl_connector_decode(KL_S("a.b"), kl_buf_view(&first), &arena, &c, NULL) == KL_OK);
        kl_connector_encode(&c, &second);
        KL_ASSERT(kl_slice_eq(kl_buf_view(&first), kl_buf_view(&second)));
    }
    kl_buf_deinit(&first);
    kl_buf_deinit(&second);
    kl_arena_deinit(&arena);
    return 0;
}
