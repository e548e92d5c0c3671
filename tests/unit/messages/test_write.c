/* Tests writing messages as JSON: omitted fields, nulls, and lists that are written incrementally. Also tests request
 * fields that have constraints beyond their type. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "messages/messages.h"

static struct kl_buf out;

/* Checks that the output since the previous call equals `want`, and clears the output. */
static void assert_written(const char *want) {
    kl_buf_putc(&out, '\0');
    assert_string_equal(out.data, want);
    kl_buf_clear(&out);
}

static void omits_absent_optional_fields(void **state) {
    const struct kl_msg_sql_error error = {
        .code = KL_S("INVALID_SQL"), .sqlstate = KL_S("42601"), .message = KL_S("no \"x\""), .hint = KL_S("")};
    kl_msg_put_sql_error(&out, &error);
    assert_written("{\"code\":\"INVALID_SQL\",\"sqlstate\":\"42601\",\"message\":\"no \\\"x\\\"\"}");
    kl_msg_put_subscribe_options(&out, &(struct kl_msg_subscribe_options){0});
    assert_written("{}");
    kl_msg_put_subscribe_options(&out, &(struct kl_msg_subscribe_options){.from = {.present = true, .from_text = true},
                                           .last_rows = {7, .present = true}});
    assert_written("{\"from\":\"0\",\"last_rows\":7}");
    kl_msg_put_ping(&out, NULL);
    assert_written("{\"type\":\"ping\"}");
}

static void writes_null_and_zero(void **state) {
    kl_msg_put_batch_control(&out, &(struct kl_msg_batch_control){.status = "ready"});
    assert_written("{\"batch_num\":0,\"has_more\":false,\"status\":\"ready\",\"last_seq_id\":null}");
    kl_msg_put_batch_control(
        &out, &(struct kl_msg_batch_control){.has_more = true, .status = "loading", .last_seq_id = INT64_MAX});
    assert_written(
        "{\"batch_num\":0,\"has_more\":true,\"status\":\"loading\",\"last_seq_id\":\"9223372036854775807\"}");
}

/* A message can be written in parts, between which the caller appends its lists. */
static void writes_lists_in_parts(void **state) {
    const struct kl_sink_col cols[] = {
        {.name = KL_S("id"), .type = KL_TYPE(BIGINT), .flags = KL_COL_PK | KL_COL_NOT_NULL | KL_COL_UNIQUE},
        {.name = KL_S("v"), .type = {.id = KL_T_EMBEDDING, .dim = 8192}}};
    kl_msg_put_sql_response(&out, NULL);
    kl_msg_put_rows_result(&out, NULL);
    kl_msg_put_columns(&out, cols, KL_LEN(cols));
    kl_msg_put_rows_result_after_schema(&out, NULL);
    kl_buf_puts(&out, "[\"1\",null]");
    kl_msg_put_rows_result_after_rows(&out, &(struct kl_msg_rows_result){.row_count = 1, .as_user = KL_S("u")});
    kl_msg_put_sql_response_after_results(&out, &(struct kl_msg_sql_response){.took = 12034});
    assert_written("{\"status\":\"success\",\"results\":[{\"schema\":["
                   "{\"name\":\"id\",\"data_type\":\"BigInt\",\"index\":0,\"flags\":[\"pk\",\"nn\",\"uq\"]},"
                   "{\"name\":\"v\",\"data_type\":{\"Embedding\":8192},\"index\":1}],"
                   "\"rows\":[[\"1\",null]],\"row_count\":1,\"as_user\":\"u\"}],\"took\":12.034}");
}

static void puts_an_event_into_a_message(void **state) {
    kl_msg_put_change(
        &out, &(struct kl_msg_change){KL_S("s"), .rest = KL_S("{\"change_type\":\"insert\",\"rows\":[]}")});
    assert_written("{\"type\":\"change\",\"subscription_id\":\"s\",\"change_type\":\"insert\",\"rows\":[]}");
}

/* ---- requests ---- */

static struct kl_arena arena;

static enum kl_rc read_as(const struct kl_msg_shape *schema, const char *text, void *ret, struct kl_err *err) {
    kl_arena_reset(&arena);
    struct kl_slice copy = kl_arena_dup(&arena, kl_slice_str(text));
    return kl_msg_read(schema, (char *)copy.ptr, copy.len, &arena, ret, err);
}

static enum kl_rc read_login(const char *text, struct kl_msg_login_request *ret, struct kl_err *err) {
    return read_as(kl_msg_shape_login_request(), text, ret, err);
}

static void error_names_the_invalid_field(void **state) {
    static const char *const wrong[][2] = {{"{\"user\":\"u\"}", "\"password\" is missing"},
        {"{\"user\":\"u\",\"password\":null}", "\"password\" must be a string"},
        {"{\"user\":\"u\",\"password\":\"p\",\"root_password\":\"r\",\"more\":[1]}",
            "\"more\" is not a field of this request"},
        {"{\"user\":\"u\",\"user\":\"v\",\"password\":\"p\"}", "\"user\" is specified twice"}};
    struct kl_msg_setup_request m;
    for (size_t i = 0; i < KL_LEN(wrong); i++) {
        struct kl_err err = {0};
        assert_int_equal(read_as(kl_msg_shape_setup_request(), wrong[i][0], &m, &err), KL_E_INVALID_INPUT);
        assert_string_equal(err.msg + strlen("Invalid JSON payload: "), wrong[i][1]);
        assert_true(kl_slice_eq_str(m.user, "u")); /* the fields that were parsed before the error are still set */
    }
}

static void limits_lengths(void **state) {
    struct kl_msg_login_request m;
    struct kl_err err = {0};
    struct kl_buf text = {0};
    assert_int_equal(read_login("{\"user\":\"u\",\"password\":\"\"}", &m, &err), KL_OK);
    assert_true(kl_slice_eq_str(m.user, "u") && m.password.ptr && m.password.len == 0);
    for (int over = 0; over < 2; over++) {
        kl_buf_clear(&text);
        kl_buf_printf(&text, "{\"password\":\"p\",\"user\":\"%0*d\"}", 128 + over, 0);
        kl_buf_putc(&text, '\0');
        assert_int_equal(read_login(text.data, &m, &err), over ? KL_E_INVALID_INPUT : KL_OK);
    }
    assert_string_equal(err.msg, "Invalid JSON payload: \"user\" is longer than 128 bytes");
    kl_buf_deinit(&text);
}

/* Checks which JSON values are accepted for a field that must be a non-negative integer. */
static void reads_non_negative_integers(void **state) {
    static const struct {
        const char *json;
        int64_t value; /* expected value, or -1 if the input must be rejected */
    } cases[] = {{"7", 7}, {"\"7\"", 7}, {"0", 0}, {"3e5", 300000}, {"20.0", 20}, {"9223372036854775807", INT64_MAX},
        {"9223372036854775808", -1}, {"1e30", -1}, {"-1", -1}, {"1.5", -1}, {"\"x\"", -1}, {"true", -1}, {"[]", -1}};
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct kl_msg_subscribe_options m;
        struct kl_err err = {0};
        kl_arena_reset(&arena);
        char *text = kl_arena_printf(&arena, "{\"from\":%s}", cases[i].json);
        enum kl_rc rc = kl_msg_read(kl_msg_shape_subscribe_options(), text, strlen(text), &arena, &m, &err);
        assert_int_equal(rc, cases[i].value < 0 ? KL_E_INVALID_INPUT : KL_OK);
        assert_int_equal(m.from.present, cases[i].value >= 0);
        assert_int_equal(m.from.value, KL_MAX(cases[i].value, 0));
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(omits_absent_optional_fields),
        cmocka_unit_test(writes_null_and_zero),
        cmocka_unit_test(writes_lists_in_parts),
        cmocka_unit_test(puts_an_event_into_a_message),
        cmocka_unit_test(error_names_the_invalid_field),
        cmocka_unit_test(limits_lengths),
        cmocka_unit_test(reads_non_negative_integers),
    };
    kl_arena_init(&arena, 0);
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    kl_arena_deinit(&arena);
    kl_buf_deinit(&out);
    return failed;
}
