/* Tests user claims, building the email index in a store that predates the index, and the lifetime of email tokens. */
#include "auth/directory.h"
#include "helper.h"

/* Checks the JSON claims of a user, and that comparing claims ignores per-token claims such as exp, iat and jti. */
static void claims(void **state) {
    struct kl_slice json;
    struct kl_user u = {.id = KL_S("a\"b"), .role = KL_ROLE_USER, .auth_type = KL_AUTH_ANONYMOUS};
    OK(kl_user_claims(&u, &world.arena, &json, &world.err));
    assert_string_equal(json.ptr, "{\"sub\":\"a\\\"b\",\"role\":\"authenticated\",\"aud\":\"authenticated\","
                                  "\"app_metadata\":{},\"user_metadata\":{},\"is_anonymous\":true}");
    u = (struct kl_user){.id = KL_S("s"), .role = KL_ROLE_SERVICE, .email = KL_S("s@x.org")};
    OK(kl_user_claims(&u, &world.arena, &json, &world.err));
    assert_string_equal(json.ptr,
        "{\"sub\":\"s\",\"role\":\"service_role\",\"email\":\"s@x.org\",\"aud\":\"authenticated\","
        "\"app_metadata\":{},\"user_metadata\":{},\"is_anonymous\":false}");

    struct kl_slice first = KL_S("{\"sub\":\"a\",\"exp\":1,\"org\":[1],\"iat\":0}");
    assert_true(kl_claims_same(first, KL_S("{\"jti\":\"x\",\"sub\":\"a\",\"exp\":2,\"org\":[1]}")));
    assert_false(kl_claims_same(first, KL_S("{\"sub\":\"a\",\"exp\":1,\"org\":[2],\"iat\":0}")));
    assert_false(kl_claims_same(first, KL_S("{\"sub\":\"a\",\"exp\":1}")));
    assert_false(kl_claims_same(first, KL_SLICE_NONE));
}

static enum kl_rc find(const char *email, struct kl_user *ret) {
    return kl_user_by_email(world.store, NULL, kl_slice_str(email), &world.arena, ret, &world.err);
}

/* Checks that the email index is built once for an existing store, and omits deleted and OAuth users. */
static void email_index_is_built_for_an_older_store(void **state) {
    const struct kl_user users[] = {{.id = KL_S("ann"), .auth_type = KL_AUTH_PASSWORD, .email = KL_S("Ann@x.org")},
        {.id = KL_S("gone"), .auth_type = KL_AUTH_PASSWORD, .email = KL_S("ann@x.org"), .deleted_us = 1},
        {.id = KL_S("guest"), .auth_type = KL_AUTH_OAUTH, .email = KL_S("ann@x.org")}};
    struct kl_user u;
    size_t n;
    for (size_t i = 0; i < KL_LEN(users); i++) {
        kl_user_put(world.batch, &users[i]);
    }
    commit();
    assert_int_equal(find("ann@x.org", &u), KL_E_NOT_FOUND);
    OK(kl_email_index_build(world.store, world.batch, &n, &world.err));
    assert_int_equal(n, 1);
    commit();
    OK(find("ANN@x.org", &u));
    assert_string_equal(u.id.ptr, "ann");
    OK(kl_email_index_build(world.store, world.batch, &n, &world.err));
    assert_int_equal(n, 0);

    u.auth_type = KL_AUTH_OAUTH; /* an index entry is ignored if the user record no longer matches it */
    kl_user_put(world.batch, &u);
    commit();
    assert_int_equal(find("ann@x.org", &u), KL_E_NOT_FOUND);
}

static void count_sampled(void *ctx, struct kl_slice id) { ++*(size_t *)ctx; }

/* Checks that an incomplete directory is built in steps, and is maintained from then on. */
static void incomplete_directory_is_built(void **state) {
    struct kl_directory_counts scanned, stored;
    size_t steps = 0;
    for (int i = 0; i < 5000; i++) {
        struct kl_slice id = kl_slice_str(kl_arena_printf(&world.arena, "u%d", i));
        kl_user_put(
            world.batch, &(struct kl_user){.id = id, .auth_type = KL_AUTH_OAUTH, .email = id, .deleted_us = i % 2});
    }
    const char count_key[] = {KL_META_DIRECTORY, 1}, end_key[] = {KL_META_DIRECTORY + 1};
    commit();
    kl_batch_del_range(world.batch, KL_CF_META, kl_slice(count_key, 2), kl_slice(end_key, 1));
    commit();
    OK(kl_directory_count(world.store, &scanned, &world.err));

    for (struct kl_directory_build build = {0}; !build.done; steps++) {
        assert_false(kl_directory_is_complete(world.store));
        OK(kl_directory_build(world.store, world.batch, &build, &world.err));
        commit();
    }
    assert_int_equal(steps, 2);
    assert_true(kl_directory_is_complete(world.store));
    kl_user_remove(world.batch, KL_S("u0"));
    kl_user_remove(world.batch, KL_S("u1"));
    commit();
    OK(kl_directory_count(world.store, &stored, &world.err));
    assert_int_equal(stored.users, scanned.users - 1);
    assert_int_equal(stored.accounts, scanned.accounts - 2);
    size_t sampled = 0;
    OK(kl_directory_sample(world.store, SIZE_MAX, count_sampled, &sampled, &world.err));
    assert_int_equal(sampled, stored.accounts);

    for (int dropped = 0; dropped < 2; dropped++) {
        kl_user_put(world.batch, &(struct kl_user){.id = KL_S("u2"),
                                     .auth_type = KL_AUTH_PASSWORD,
                                     .role = KL_ROLE_DBA,
                                     .password_hash = KL_S("hash"),
                                     .deleted_us = dropped});
        commit();
        OK(kl_directory_count(world.store, &stored, &world.err));
        assert_int_equal(stored.admins, scanned.admins + !dropped);
    }
}

static struct kl_slice put_token(const char *email, const char *user, int64_t lifetime_s) {
    struct kl_buf text = {0};
    const struct kl_mail_token t = {.purpose = KL_MAIL_RESET,
        .email = kl_slice_str(email),
        .user = kl_slice_str(user),
        .sent_us = world.now_us,
        .expires_us = world.now_us + lifetime_s * KL_US_PER_SEC};
    OK(kl_mail_token_put(world.batch, &t, &world.arena, &text, &world.err));
    struct kl_slice token = kl_arena_dup(&world.arena, kl_buf_view(&text));
    kl_buf_deinit(&text);
    return token;
}

static bool is_valid(struct kl_slice token) {
    struct kl_mail_token t = {.purpose = KL_MAIL_RESET};
    return kl_mail_token_check(world.store, NULL, token, &world.arena, &t, &world.err) == KL_OK;
}

/* Checks that a sweep deletes expired tokens and the tokens of an erased user, and keeps all other tokens. */
static void sweep(void **state) {
    struct kl_slice expired = put_token("a@x.org", "a", 100), erased = put_token("b@x.org", "b", 900);
    struct kl_slice unexpired = put_token("c@x.org", "c", 900), without_user = put_token("d@x.org", "", 900);
    put_token("e@x.org", "e", 100);
    commit();
    assert_true(is_valid(expired) && is_valid(erased) && !is_valid(without_user));
    world.now_us += 200 * KL_US_PER_SEC;
    /* replaces an expired token in the same batch as the sweep */
    struct kl_slice replaced = put_token("e@x.org", "e", 100);
    OK(kl_mail_tokens_sweep(world.store, world.batch, &(struct kl_user){.id = KL_S("b")}, &world.err));
    commit();
    /* Turn the clock back, so that a token is invalid only if the sweep deleted it. */
    world.now_us -= 200 * KL_US_PER_SEC;
    assert_true(is_valid(unexpired) && is_valid(replaced));
    assert_false(is_valid(expired) || is_valid(erased));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        CASE(claims), CASE(email_index_is_built_for_an_older_store), CASE(incomplete_directory_is_built), CASE(sweep)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
