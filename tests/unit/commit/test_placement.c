/* Checks the placement of each class of key. */
#include "../kv/store_test.h"
#include "commit/placement.h"

/* Checks one key of each class. The keys are written with octal escapes. */
static void keys_have_their_placement(void **state) {
    const struct {
        enum kl_cf cf;
        struct kl_slice key;
        struct kl_placement expected;
    } cases[] = {
        {KL_CF_ROW, KL_S("\1\1\1\1u"), {KL_PLACED_SHARD, 257}},
        {KL_CF_PK, KL_S("\0\1\2\0"), {KL_PLACED_GLOBAL, 0}},
        {KL_CF_DEAD, KL_S("\0\0\2\0"), {KL_PLACED_GLOBAL, 0}},
        {KL_CF_DEAD, KL_S("\0\0\1\1u"), {KL_PLACED_GROUP0, 0}},
        {KL_CF_DEAD, KL_S("\0\1\1\1u"), {KL_PLACED_GROUP0, 0}},
        {KL_CF_LOG, KL_S("\0\0\0\7\3\377"), {KL_PLACED_GROUP0, 0}},
        {KL_CF_LOG, KL_S("\0\0\0\7\377\377"), {KL_PLACED_GROUP0, 0}},
        {KL_CF_LOG, KL_S("\0\0\0\7\4\3"), {KL_PLACED_SHARD, 5}},
        {KL_CF_LOG, KL_S("\0\0\0\7"), {KL_PLACED_LOCAL, 0}},
        {KL_CF_META, KL_S("\24\0\0\0\7\4\0workers"), {KL_PLACED_SHARD, 2}},
        {KL_CF_META, KL_S("\5user"), {KL_PLACED_GLOBAL, 0}},
        {KL_CF_META, KL_S("\15\0\6"), {KL_PLACED_SHARD, 6}},
        {KL_CF_META, KL_S("\15\0\0"), {KL_PLACED_GROUP0, 0}},
        {KL_CF_META, KL_S("\60\0\0\0\7"), {KL_PLACED_GLOBAL, 0}},
        {KL_CF_META, KL_S("\60#digest"), {KL_PLACED_GLOBAL, 0}},
        {KL_CF_META, KL_S("\60!RS-job"), {KL_PLACED_GLOBAL, 0}},
        {KL_CF_META, KL_S("\60RS-job"), {KL_PLACED_LOCAL, 0}},
        {KL_CF_META, KL_S("\51"), {KL_PLACED_LOCAL, 0}},
        {KL_CF_META, KL_S("\17\0\0\0\7\0\1"), {KL_PLACED_GLOBAL, 0}},
        {KL_CF_META, KL_S("\20\0\1"), {KL_PLACED_GROUP0, 0}},
        {KL_CF_META, KL_S("\20\0\4"), {KL_PLACED_SHARD, 4}},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        const struct kl_placement found = kl_placement(cases[i].cf, cases[i].key);
        assert_int_equal(found.kind, cases[i].expected.kind);
        assert_int_equal(found.shard, cases[i].expected.shard);
    }
}

static void every_kind_is_resolved(void **state) {
    for (unsigned kind = 0; kind < 256; kind++) {
        const char key[16] = {(char)kind};
        for (size_t len = 0; len <= sizeof(key); len++) {
            assert_int_not_equal(kl_placement(KL_CF_META, kl_slice(key, len)).kind, KL_PLACED_BY_KEY);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_have_their_placement),
        cmocka_unit_test(every_kind_is_resolved),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
