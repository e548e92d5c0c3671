/* Fuzzes the codec for PostgreSQL values. The input is read as a text or binary parameter of any type, and is also
 * written as a result value, which exercises array parsing. An accepted value must survive a round trip in both
 * formats.
 *
 * Input: u8 type, optionally with KL_PG_ARRAY | u8 binary format if odd | bytes. */
#include "pgwire/value.h"
#include "types/array.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(struct kl_type t, bool binary, const struct kl_val *v, struct kl_arena *arena) {
    struct kl_buf out = {0};
    struct kl_val back;
    kl_buf_reserve(&out, 1); /* ensures a non-NULL pointer, so that an empty value is not mistaken for NULL */
    enum kl_rc rc = kl_pgwire_write_value(KL_TIME_DEFAULTS, t, binary, v, &out, NULL);
    if (rc == KL_E_TOO_LARGE && binary && (kl_pg_type_id(t) & ~KL_PG_ARRAY) == KL_PG_TSVECTOR) {
        kl_buf_deinit(&out); /* the binary format has lower limits than the type */
        return;
    }
    KL_ASSERT(rc == KL_OK);
    KL_ASSERT(kl_pgwire_read_value(KL_TIME_DEFAULTS, t, binary, kl_buf_view(&out), arena, &back, NULL) == KL_OK);
    KL_ASSERT(kl_val_cmp(v, &back) == 0);
    kl_buf_deinit(&out);
}

/* Checks that an array in text form is encoded validly, and keeps its value when it is printed and parsed again. */
static void check_array(struct kl_type t, struct kl_slice input, struct kl_arena *arena) {
    struct kl_val array, text, back;
    uint8_t element = kl_array_element(t).id;
    (void)kl_array_valid(input, element);
    if (element == KL_T_INTERVAL || kl_val_parse(t, input, arena, &array, NULL) != KL_OK) {
        return;
    }
    KL_ASSERT(kl_array_valid(kl_val_slice(&array), element));
    KL_ASSERT(kl_val_cast(&array, KL_TYPE(TEXT), KL_CAST_EXPLICIT, arena, &text, NULL) == KL_OK);
    KL_ASSERT(kl_val_parse(t, kl_val_slice(&text), arena, &back, NULL) == KL_OK);
    KL_ASSERT(kl_val_cmp(&array, &back) == 0 && kl_val_hash(&array) == kl_val_hash(&back));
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
    if (kl_pgwire_read_value(KL_TIME_DEFAULTS, t, data[1] & 1, bytes, &arena, &v, &err) == KL_OK &&
        !(v.flags & KL_VAL_UNKNOWN)) {
        check_round_trip(t, true, &v, &arena);
        check_round_trip(t, false, &v, &arena);
    }
    check_array(kl_array_type(t), bytes, &arena);
    v = kl_val_text(bytes);
    (void)kl_pgwire_write_value(KL_TIME_DEFAULTS, t, data[1] & 1, &v, &out, &err);
    kl_buf_deinit(&out);
    kl_arena_deinit(&arena);
    return 0;
}
