/* Fuzzes the Parquet footer decoder. The row groups of an accepted footer must be consecutive, must cover the file's
 * data exactly, and must have their metadata within the footer. */
#include "parquet/internal.h"

#define DATA_END 100000

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_arena arena = {0};
    struct kl_segment s = {0};
    struct kl_segment_part *parts;
    struct kl_slice footer = kl_slice(data, size);
    if (kl_parquet__read_footer(footer, DATA_END, &arena, &s, &parts, NULL) == KL_OK) {
        uint64_t pages = KL_PARQUET__MAGIC, entries = 0;
        for (size_t i = 0; i < s.n_groups; i++) {
            KL_ASSERT(parts[i].bytes > 0 && parts[i].footer_bytes > 0);
            KL_ASSERT(i == 0 || s.group_ends[i] > s.group_ends[i - 1]);
            pages += parts[i].bytes;
            entries += parts[i].footer_bytes;
        }
        KL_ASSERT(pages == DATA_END);
        KL_ASSERT(parts[s.n_groups].bytes + entries + parts[s.n_groups].footer_bytes < size);
    }
    kl_arena_deinit(&arena);
    return 0;
}
