/* Fuzzes the reader of the Arrow schema in a Parquet file, for every small number of columns. */
#include "cli/copy/arrow.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_copy_parquet_field fields[8] = {0};
    for (size_t n = 0; n < KL_LEN(fields); n++) {
        kl_copy__arrow_schema(kl_slice(data, size), fields, n);
        KL_ASSERT(fields[n].units_per_second == 0 && fields[n].unsupported == NULL);
    }
    return 0;
}
