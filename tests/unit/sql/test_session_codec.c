/* Tests that a session survives its codec, and that truncated input is rejected. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "sql/settings/session_codec.h"
#include "sql/settings/settings.h"

#include <cmocka.h>

/* Appends a session in which neighboring fields differ. */
static void encode_sample(struct kl_buf *out) {
    const struct kl_agent agent = {
        "0123456789abcdef", "helper", KL_AGENT_WRITE, 11, 12, 13, KL_ROLE_SERVICE, true, true, {0}};
    struct kl_connection connection = {-7, KL_S("shop"), kl_settings_new(), 8, {.of[15] = {1, 2, -3}}};
    assert_int_equal(
        kl_settings_set(connection.settings, KL_S("TimeZone"), KL_S("Asia/Tokyo"), KL_SETTING_SESSION, NULL), KL_OK);
    const struct kl_session session = {.user = KL_S("ann"),
        .role = KL_ROLE_USER,
        .actor = KL_S("backend"),
        .actor_role = KL_ROLE_SERVICE,
        .ns = KL_S("app"),
        .request_id = KL_S("r1"),
        .client_ip = KL_S("10.0.0.1"),
        .arrived_us = 5,
        .claims = KL_S("{}"),
        .acts_for_all = true,
        .connection = &connection,
        .view_temporary = 6,
        .in_definer = true,
        .agent = &agent,
        .cause = KL_CAUSE_UNDO,
        .reason = KL_S("why")};
    kl_session_encode(&session, out);
    kl_settings_free(connection.settings);
}

static void a_decoded_session_has_the_same_encoding(void **state) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf first = {0}, second = {0};
    kl_auto_session decoded = {0};
    struct kl_reader in;
    encode_sample(&first);
    kl_reader_init(&in, kl_buf_view(&first));
    kl_session_decode(&in, &decoded);
    assert_true(!in.failed && in.ptr == in.end);

    kl_session_encode(&decoded.session, &second);
    assert_true(kl_slice_eq(kl_buf_view(&first), kl_buf_view(&second)));
    assert_false(kl_time_is_utc(kl_session_time(&decoded.session)));
}

static void truncated_input_is_rejected(void **state) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf bytes = {0};
    encode_sample(&bytes);
    for (size_t len = 0; len < bytes.len; len++) {
        kl_auto_session decoded = {0};
        struct kl_reader in;
        kl_reader_init(&in, kl_slice(bytes.data, len));
        kl_session_decode(&in, &decoded);
        assert_true(in.failed);
    }
}

static void every_setting_is_found(void **state) {
    for (size_t i = 0; i < kl_setting_count; i++) {
        assert_ptr_equal(kl_setting_find(kl_slice_str(kl_setting_list[i].name)), &kl_setting_list[i]);
    }
    assert_string_equal(kl_setting_find(KL_S("timeZONE"))->name, "TimeZone");
    assert_null(kl_setting_find(KL_S("timezon")));
    assert_null(kl_setting_find(KL_S("timezone\0")));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_decoded_session_has_the_same_encoding),
        cmocka_unit_test(truncated_input_is_rejected), cmocka_unit_test(every_setting_is_found)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
