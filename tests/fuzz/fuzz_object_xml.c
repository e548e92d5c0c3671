/* Fuzzes the XML scanner for object store listings and errors. The scanner must always advance, and an element's
 * decoded text must be shorter than the input that it consumed. */
#include "object_store/internal.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const char *const names[] = {"Contents", "Blob", "Key", "Message"};
    struct kl_slice doc = kl_slice(data, size);
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    for (size_t i = 0; i < KL_LEN(names); i++) {
        size_t at = 0, before = 0;
        for (const char *text; (text = kl_object_store__xml_next(doc, &at, names[i], &arena));) {
            KL_ASSERT(at > before && at <= size && strlen(text) < at - before);
            before = at;
        }
    }
    kl_arena_deinit(&arena);
    return 0;
}
