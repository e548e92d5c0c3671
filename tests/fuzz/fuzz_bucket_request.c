/* Fuzzes the translation of /storage/v1. The lines are the method, the path, the query string, the bucket's limits, an
 * upload's type, its metadata and the body. No token is valid, no SQL has the client's text, and responses are JSON. */
#include "supabase/bucket.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Translates the request, and writes the response for a result of one row. */
static enum kl_rc respond(struct kl_slice input, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    const struct kl_file_column_record file = {0};
    struct kl_bucket_request q = {.arena = arena, .user = KL_S("u"), .upload.file = &file};
    const struct kl_slice method = kl_rest_take_part(&input, '\n');
    KL_TRY(kl_bucket_parse_path(&q, method, kl_rest_take_part(&input, '\n'), err));
    q.query = kl_rest_take_part(&input, '\n');
    q.limits = kl_rest_take_part(&input, '\n');
    q.upload.type = q.upload.cache_control = kl_rest_take_part(&input, '\n');
    q.upload.metadata = kl_rest_take_part(&input, '\n');
    q.body = input;
    struct kl_bucket_token token;
    KL_ASSERT(kl_bucket_parse_token(&q, &token, err) != KL_OK || kl_bucket_check_token(&q, &token, err) != KL_OK);

    KL_TRY(kl_bucket_translate(&q, err));
    for (size_t i = 0; i < q.sql.len; i++) { /* no statement has these bytes */
        KL_ASSERT(q.sql.ptr[i] >= ' ' && q.sql.ptr[i] <= '~' && strchr("Z;\\/%#\"", q.sql.ptr[i]) == NULL);
    }

    struct kl_bucket_result result;
    kl_bucket_result_init(&result, out);
    kl_buf_puts(out, "true");
    result.n_rows = 1;
    return kl_bucket_finish(&q, &result, err);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    kl_auto_buf out = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_err err = {0};
    if (respond(kl_slice(data, size), &arena, &out, &err) != KL_OK) {
        kl_buf_clear(&out);
        kl_bucket_put_error(&err, 400, true, &out);
    }
    KL_ASSERT(kl_json_valid(kl_buf_view(&out)));
    return 0;
}
