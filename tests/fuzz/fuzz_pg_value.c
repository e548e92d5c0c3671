/* Fuzzes the codec for PostgreSQL values. The input is read as a text or binary parameter of any type, and is also
 * written as a result value, which exercises array parsing. An accepted value must survive a round trip in both
 * formats.
 *
 * Input: u8 type, optionally with KL_PG_ARRAY | u8 binary format if odd | bytes. */
#include "pg/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(struct kl_type t, bool binary, const struct kl_val *v, struct kl_arena *arena) {
    struct kl_buf out = {0};
    struct kl_val back;
    kl_buf_reserve(&out, 1); /* ensures a non-NULL pointer, so that an empty value is not mistaken for NULL */
    KL_ASSERT(kl_pg_write_value(t, binary, v, &out, NULL) == KL_OK);
    KL_ASSERT(kl_pg_read_value(t, binary, kl_buf_view(&out), arena, &back, NULL) == KL_OK);
    KL_ASSERT(kl_val_cmp(v, &back) == 0);
    kl_buf_deinit(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (size < 2) {
        return 0;
    }
    struct kl_type t = kl_pg_type((1 + (data[0] & 0x7f) % (KL_PG_LIMIT - 1)) | (data[0] & KL_PG_ARRAY));
    struct kl_slice bytes = kl_slice(data + 2, size - 2);
    struct kl_arena arena = {0};
    struct kl_buf out = {0};
    struct kl_err err;
    struct kl_val v;
    if (kl_pg_read_value(t, data[1] & 1, bytes, &arena, &v, &err) == KL_OK && !(v.flags & KL_VAL_UNKNOWN)) {
        check_round_trip(t, true, &v, &arena);
        if (t.id != KL_T_INTERVAL) {
            /* as in PostgreSQL, the text form of the smallest interval cannot be parsed back */
            check_round_trip(t, false, &v, &arena);
        }
    }
    v = kl_val_text(bytes);
    (void)kl_pg_write_value(t, data[1] & 1, &v, &out, &err);
    kl_buf_deinit(&out);
    kl_arena_deinit(&arena);
    return 0;
}
