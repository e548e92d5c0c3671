/* Tests the assignment and destruction of user keys. */
#include "helper.h"

#include "auth/user_keys.h"

#define USERS (2 * KL_KEY_PAGE_SLOTS + 1)

static struct kl_slice name_of(int i) { return kl_slice_str(kl_arena_printf(&world.arena, "u%d", i)); }

/* Fills three pages in one commit, and then erases and recreates the first user after a restart. */
static void each_account_has_its_own_key_until_it_is_destroyed(void **state) {
    static struct kl_crypto_key before[USERS];
    struct kl_master_key *master;
    struct kl_user_keys *keys;
    struct kl_crypto_key key;
    struct kl_map seen = {0};
    const struct kl_master_key_options o = {.current = kl_arena_printf(&world.arena, "hex:%064d", 1), .previous = ""};
    OK(kl_master_key_new(&o, &master, &world.err));
    OK(kl_user_keys_new(world.store, master, &keys, &world.err));
    for (int i = 0; i < USERS; i++) {
        kl_user_put(world.batch, &(struct kl_user){.id = name_of(i), .auth_type = KL_AUTH_ANONYMOUS});
    }
    OK(kl_user_keys_assign_written(keys, world.batch, &world.err));
    commit();
    for (int i = 0; i < USERS; i++) {
        OK(kl_user_key_get(keys, name_of(i), &before[i], &world.err));
        assert_null(kl_map_put(&seen, kl_slice(before[i].bytes, sizeof(key.bytes)), keys));
    }

    kl_user_keys_free(keys);
    OK(kl_user_keys_new(world.store, master, &keys, &world.err));
    struct kl_map erased = {0};
    kl_map_put(&erased, name_of(0), keys);
    OK(kl_user_keys_destroy(keys, world.batch, &erased, &world.err));
    kl_map_deinit(&erased);
    commit();
    OK(kl_user_key_id(keys, name_of(0), &key.id, &world.err));
    assert_int_equal(key.id.page, before[0].id.page);
    kl_user_keys_forget(world.batch, name_of(0));
    OK(kl_user_key_assign(keys, world.batch, name_of(0), &world.err));
    OK(kl_user_key_assign(keys, world.batch, name_of(1), &world.err));
    commit();
    assert_int_equal(kl_user_key_by_id(keys, before[0].id, &key, NULL), KL_E_NOT_FOUND);
    assert_int_equal(kl_user_key_by_id(keys, (struct kl_crypto_key_id){.page = 7}, &key, NULL), KL_E_CORRUPT);
    OK(kl_user_key_get(keys, name_of(0), &key, &world.err));
    assert_null(kl_map_get(&seen, kl_slice(key.bytes, sizeof(key.bytes))));
    OK(kl_user_key_get(keys, name_of(1), &key, &world.err));
    assert_memory_equal(key.bytes, before[1].bytes, sizeof(key.bytes));
    kl_map_deinit(&seen);
    kl_user_keys_free(keys);
    kl_master_key_free(master);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(
        each_account_has_its_own_key_until_it_is_destroyed, world_setup, world_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
