/* Fuzzes the decoders for FILE columns. A decoded file record must be unchanged by a round trip, and its reference and
 * stored name must parse back to its ID.
 *
 * The whole input is parsed as a file record, as a reference in a row, and as a file name in a URL. */
#include "base/json.h"
#include "file_column/file_column.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_record(const struct kl_file_column_record *f) {
    struct kl_buf once = {0}, twice = {0};
    struct kl_file_column_record again;
    struct kl_err err;
    kl_file_column_encode(f, &once);
    KL_ASSERT(kl_file_column_decode(kl_buf_view(&once), f->id, &again, &err) == KL_OK);
    kl_file_column_encode(&again, &twice);
    KL_ASSERT(kl_slice_eq(kl_buf_view(&once), kl_buf_view(&twice)));
    kl_buf_deinit(&once);
    kl_buf_deinit(&twice);
}

static void check_names(const struct kl_file_column_record *f) {
    struct kl_buf out = {0};
    int64_t id;
    bool shown;
    kl_file_column_put_stored_name(f, &out);
    KL_ASSERT(kl_file_column_stored_id(kl_buf_view(&out), &id) && id == f->id);
    kl_buf_clear(&out);
    kl_file_column_put_reference(f, &out);
    KL_ASSERT(kl_file_column_reference_id(kl_buf_view(&out), &id) && id == f->id);
    KL_ASSERT(!kl_utf8_valid(f->name) || !kl_utf8_valid(f->mime) || !kl_utf8_valid(f->sub) ||
              kl_json_valid(kl_buf_view(&out)));
    KL_ASSERT(f->mime.len == 0 || kl_file_column_served_type(f->mime, &shown).len > 0);
    kl_buf_deinit(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_file_column_record f;
    struct kl_err err;
    int64_t id;
    /* allocated with the exact size, so that a sanitizer detects reads past the end */
    char *copy = malloc(size + !size);
    memcpy(copy, data, size);
    struct kl_slice text = kl_slice(copy, size);
    if (kl_file_column_decode(text, 42, &f, &err) == KL_OK) {
        check_record(&f);
        check_names(&f);
    }
    KL_ASSERT(!kl_file_column_reference_id(text, &id) || id > 0);
    KL_ASSERT(!kl_file_column_stored_id(text, &id) || id > 0);
    kl_file_column_type(text, KL_S("a/b"), KL_S("a.png"));
    kl_file_column_type(KL_S(""), text, text);
    free(copy);
    return 0;
}
