/* Tests the codec of the tag map, and its effect on the shard of a user. */
#include "catalog/tag_map.h"
#include "helper.h"

#define TWO_PLACEMENTS                                                                                                 \
    "[{\"tag\":\"eu\",\"storage\":\"far\",\"shards\":[7,2],\"prefixes\":[\"a\\\"\",\"acme:\",\"z\"]},"                 \
    "{\"tag\":\"us\",\"shards\":[3],\"prefixes\":[\"acmf\",\"b\"]}]"

/* Checks ids before, between and after the prefixes, and that the JSON survives a round trip. */
static void only_matching_users_change_their_shard(void **state) {
    static const char *const others[] = {"", "a", "acme", "acme;", "c", "y", "~"};
    uint16_t before[KL_LEN(others)];
    for (size_t i = 0; i < KL_LEN(others); i++) {
        before[i] = kl_shard_of_user(kl_slice_str(others[i]), 8);
    }

    struct kl_tag_map *map;
    assert_int_equal(kl_tag_map_decode(KL_S(TWO_PLACEMENTS), 8, &map, NULL), KL_OK);
    kl_tag_map_install(map);
    for (size_t i = 0; i < KL_LEN(others); i++) {
        assert_null(kl_tag_map_match(map, kl_slice_str(others[i])));
        assert_int_equal(kl_shard_of_user(kl_slice_str(others[i]), 8), before[i]);
    }

    unsigned used = 0;
    for (char id[] = "acme:a"; id[5] <= 'z'; id[5]++) {
        used |= 1u << (kl_shard_of_user(kl_slice_str(id), 8) - KL_SHARD_USER0);
    }
    assert_int_equal(used, 1 << 7 | 1 << 2);
    assert_int_equal(kl_shard_of_user(KL_S("b"), 8), KL_SHARD_USER0 + 3);
    assert_string_equal(kl_tag_storage_of_user(KL_S("zoe"), "local"), "far");
    assert_string_equal(kl_tag_storage_of_user(KL_S("bob"), "local"), "local");

    struct kl_buf json = {0};
    kl_tag_map_encode(map, &json);
    assert_true(kl_slice_eq(kl_buf_view(&json), KL_S(TWO_PLACEMENTS)));
    kl_buf_deinit(&json);
    kl_tag_map_reset();
}

static void invalid_maps_are_rejected(void **state) {
    static const char *const invalid[] = {"{}", "[", "[1]", "[{\"tag\":\"a\",\"shards\":[],\"prefixes\":[]}]",
        "[{\"tag\":\"a\",\"shards\":[8],\"prefixes\":[]}]", "[{\"tag\":\"a\",\"shards\":[-1],\"prefixes\":[]}]",
        "[{\"tag\":\"a\",\"shards\":[1,1],\"prefixes\":[]}]", "[{\"tag\":\"a\",\"shards\":[1],\"prefixes\":[\"\"]}]",
        "[{\"tag\":\"a\",\"shards\":[1],\"prefixes\":[\"ab\",\"c\",\"a\"]}]"};
    for (size_t i = 0; i < KL_LEN(invalid); i++) {
        struct kl_tag_map *map;
        assert_int_equal(kl_tag_map_decode(kl_slice_str(invalid[i]), 8, &map, NULL), KL_E_CORRUPT);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_matching_users_change_their_shard), cmocka_unit_test(invalid_maps_are_rejected)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
