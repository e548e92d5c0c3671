/* Fuzzes the configuration file parser. The values and errors that it reports must satisfy the guarantees in
 * server/toml.h. */
#include "server/toml.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static enum kl_rc check_value(void *ctx, const char *path, const struct kl_toml *value) {
    int *line = ctx;
    KL_ASSERT(path[0] != '\0' && kl_utf8_valid(kl_slice_str(path)));
    KL_ASSERT(value->line > *line);
    *line = value->line;
    KL_ASSERT(value->type != KL_TOML_STRING || kl_utf8_valid(value->text));
    for (size_t i = 0; value->type == KL_TOML_ARRAY && i < value->n_items; i++) {
        KL_ASSERT(kl_utf8_valid(value->items[i]));
    }
    return KL_OK;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_err err = {0};
    int line = 0;
    enum kl_rc rc = kl_toml_parse(kl_slice(data, size), check_value, &line, &err);
    if (rc != KL_OK) {
        KL_ASSERT(rc == KL_E_INVALID_INPUT || rc == KL_E_TOO_LARGE);
        KL_ASSERT(err.msg[0] != '\0' && err.position >= 0 && (size_t)err.position <= size + 1);
    }
    return 0;
}
