/* Tests the HTTP client against a fake server: requests, keep-alive, login and token refresh, errors and malformed
 * responses. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../wait.h"
#include "client/client.h"
#include "fake_server.h"

#include <poll.h>
#include <sys/syscall.h>

static int client_fd; /* the socket of the latest call of connect() */

static struct kl_client *client_for(const struct fake_server *server, int timeout_ms, int cancel_fd) {
    struct kl_client_options options = {
        .timeout_ms = timeout_ms, .cancel_fd = cancel_fd, .max_response_bytes = 1 << 20};
    assert_int_equal(kl_url_from_host(KL_S("127.0.0.1"), server->port, &options.url, NULL), KL_OK);
    return kl_client_new(&options);
}

static enum kl_rc run_query(struct kl_client *client, const char *sql, struct kl_reply *reply, struct kl_err *err) {
    struct kl_query query = {.sql = kl_slice_str(sql), .namespace_id = "app"};
    return kl_client_query(client, &query, reply, err);
}

#define EMPTY "{\"status\":\"success\",\"results\":[],\"took\":1.5}"

/* Responds with one row: the request's SQL, its namespace, the number of requests served so far, and its bearer
 * token. */
static bool echo_back(int fd, const char *request, const char *body) {
    static int n_requests;
    static char json[8192];
    json_t *in = json_loads(body, 0, NULL);
    const char *auth = strstr(request, "Authorization: Bearer ");
    snprintf(json, sizeof(json),
        "{\"status\":\"success\",\"took\":0.5,\"results\":[{\"schema\":[{\"name\":\"sql\",\"data_"
        "type\":\"Text\"},"
        "{\"name\":\"ns\",\"data_type\":\"Text\"},{\"name\":\"n\",\"data_type\":\"Int\"},{\"name\":"
        "\"auth\",\"data_type\":\"Text\"}],"
        "\"rows\":[[\"%s\",\"%s\",%d,\"%.*s\"]],\"row_count\":1}]}",
        json_string_value(json_object_get(in, "sql")), json_string_value(json_object_get(in, "namespace_id")),
        ++n_requests, auth ? (int)strcspn(auth + 22, "\r") : 0, auth ? auth + 22 : "");
    json_decref(in);
    fake_json(fd, 200, json);
    return true;
}

/* Checks that a query sends its SQL, namespace and token, and that invalid UTF-8 and header injection are rejected. */
static void a_query_round_trip(void **state) {
    struct fake_server server = fake_start(echo_back);
    struct kl_client *client = client_for(&server, PATIENCE_MS, -1);
    kl_client_set_token(client, "tok.en");
    for (int i = 1; i <= 3; i++) {
        struct kl_reply reply;
        struct kl_err err = {0};
        if (run_query(client, "SELECT 'é'", &reply, &err) != KL_OK) {
            fail_msg("%s", err.msg);
        }
        json_t *row = json_array_get(json_object_get(json_array_get(reply.results, 0), "rows"), 0);
        assert_string_equal(json_string_value(json_array_get(row, 0)), "SELECT 'é'");
        assert_string_equal(json_string_value(json_array_get(row, 1)), "app");
        assert_int_equal(json_integer_value(json_array_get(row, 2)), i);
        assert_string_equal(json_string_value(json_array_get(row, 3)), "tok.en");
        assert_false(reply.failed);
        kl_reply_deinit(&reply);
    }
    struct kl_reply reply;
    assert_int_equal(run_query(client, "bad \xff utf8", &reply, NULL), KL_E_INVALID_INPUT);
    kl_client_set_token(client, "evil\r\nX: 1");
    assert_int_equal(run_query(client, "SELECT 1", &reply, NULL), KL_E_INVALID_CREDENTIALS);
    kl_client_free(client);
    fake_stop(&server);
}

static bool close_each(int fd, const char *request, const char *body) {
    fake_json(fd, 200, EMPTY);
    return false;
}

/* Checks that the client reconnects if the server closes the connection after each response. */
static void a_closed_connection_is_opened_again(void **state) {
    struct fake_server server = fake_start(close_each);
    struct kl_client *client = client_for(&server, PATIENCE_MS, -1);
    for (int i = 0; i < 5; i++) {
        struct kl_reply reply;
        struct kl_err err = {0};
        if (run_query(client, "SELECT 1", &reply, &err) != KL_OK) {
            fail_msg("%s", err.msg);
        }
        assert_true(reply.took_ms == 1.5);
        kl_reply_deinit(&reply);
        assert_int_equal(poll(&(struct pollfd){.fd = client_fd, .events = POLLRDHUP}, 1, PATIENCE_MS), 1);
    }
    kl_client_free(client);
    fake_stop(&server);
}

/* Handles login and one token refresh. A query succeeds only with the refreshed token, and never if it contains
 * "again". */
static bool login_server(int fd, const char *request, const char *body) {
    static int refreshes;
    if (strncmp(request, "POST /v1/api/auth/login", 23) == 0) {
        if (strcmp(body, "{\"user\":\"al\\\"ice\",\"password\":\"p w\"}") != 0) {
            fake_json(fd, 401, "{\"error\":\"unauthorized\",\"message\":\"Invalid credentials\"}");
        } else {
            fake_json(fd, 200, "{\"access_token\":\"old\",\"refresh_token\":\"ref\"}");
        }
    } else if (strncmp(request, "POST /v1/api/auth/refresh", 25) == 0) {
        bool ok = strstr(request, "Authorization: Bearer ref\r\n") != NULL && refreshes++ == 0;
        fake_json(fd, ok ? 200 : 401,
            ok ? "{\"access_token\":\"new\",\"refresh_token\":\"ref2\"}"
               : "{\"error\":\"unauthorized\",\"message\":\"no\"}");
    } else if (strstr(request, "Authorization: Bearer new\r\n") != NULL && strstr(body, "again") == NULL) {
        fake_json(fd, 200, EMPTY);
    } else {
        fake_json(fd, 401,
            "{\"status\":\"error\",\"error\":{\"code\":\"TOKEN_EXPIRED\",\"message\":\"Invalid "
            "credentials\"},\"results\":[],"
            "\"took\":0.1}");
    }
    return true;
}

/* Checks that an expired token is refreshed and the query retried, and that a failed refresh returns the original
 * error. */
static void an_expired_login_is_renewed_once(void **state) {
    struct fake_server server = fake_start(login_server);
    struct kl_client *client = client_for(&server, PATIENCE_MS, -1);
    struct kl_err err = {0};
    struct kl_reply reply;
    assert_int_equal(kl_client_login(client, "alice", "wrong", &err), KL_E_INVALID_CREDENTIALS);
    assert_non_null(strstr(err.msg, "Invalid credentials"));
    assert_false(kl_client_can_refresh(client));
    assert_int_equal(kl_client_login(client, "al\"ice", "p w", &err), KL_OK);
    assert_true(kl_client_can_refresh(client));
    assert_int_equal(run_query(client, "SELECT 1", &reply, &err), KL_OK);
    assert_false(reply.failed);
    kl_reply_deinit(&reply);
    /* the token has expired again, and the server rejects the second refresh */
    assert_int_equal(run_query(client, "again", &reply, &err), KL_OK);
    assert_true(reply.failed);
    assert_string_equal(reply.code, "TOKEN_EXPIRED");
    assert_int_equal(reply.http_status, 401);
    kl_reply_deinit(&reply);
    kl_client_free(client);
    fake_stop(&server);
}

static bool accept_only_second_token(int fd, const char *request, const char *body) {
    if (strstr(request, "Authorization: Bearer second\r\n") != NULL) {
        fake_json(fd, 200, EMPTY);
    } else {
        fake_json(fd, 401,
            "{\"status\":\"error\",\"error\":{\"code\":\"INVALID_CREDENTIALS\",\"message\":\"no\"},"
            "\"results\":[],\"took\":0}");
    }
    return true;
}

static bool next_token(struct kl_client *client, void *ctx) {
    const char **token = ctx;
    const char *text = *token;
    *token = NULL;
    if (text != NULL) {
        kl_client_set_token(client, text);
    }
    return text != NULL;
}

/* Checks that a rejected token is replaced through the renew callback, and that the error is returned if no other token
 * is available. */
static void a_rejected_token_is_replaced_once(void **state) {
    struct fake_server server = fake_start(accept_only_second_token);
    const char *token = "second";
    struct kl_client_options options = {.cancel_fd = -1, .renew = next_token, .renew_ctx = &token};
    assert_int_equal(kl_url_from_host(KL_S("127.0.0.1"), server.port, &options.url, NULL), KL_OK);
    struct kl_client *client = kl_client_new(&options);
    struct kl_reply reply;
    kl_client_set_token(client, "first");
    assert_int_equal(run_query(client, "SELECT 1", &reply, NULL), KL_OK);
    assert_false(reply.failed);
    kl_reply_deinit(&reply);
    kl_client_set_token(client, "third");
    assert_int_equal(run_query(client, "SELECT 1", &reply, NULL), KL_OK);
    assert_true(reply.failed);
    kl_reply_deinit(&reply);
    kl_client_free(client);
    fake_stop(&server);
}

static bool silent(int fd, const char *request, const char *body) { return fake_stay_silent(fd); }

static bool force_self_connect;

/* Overrides connect() of the C library. If force_self_connect is set, it first binds the socket to the destination
 * address, so that the client connects to itself. */
int connect(int fd, const struct sockaddr *to, socklen_t len) {
    client_fd = fd;
    if (force_self_connect && bind(fd, to, len) != 0) {
        return -1;
    }
    return (int)syscall(SYS_connect, fd, to, len);
}

static void a_connection_to_itself_is_refused(void **state) {
    struct fake_server server;
    close(listener_open(&server.port)); /* find a port that has no listener */
    struct kl_client *client = client_for(&server, PATIENCE_MS, -1);
    struct kl_reply reply;
    struct kl_err err = {0};
    force_self_connect = true;
    assert_int_equal(run_query(client, "SELECT 1", &reply, &err), KL_E_IO);
    force_self_connect = false;
    assert_non_null(strstr(err.msg, "Connection refused"));
    kl_client_free(client);
}

/* Checks that a query ends on a timeout, on cancellation, and if the connection is refused. */
static void timeouts_and_cancellation(void **state) {
    struct fake_server server = fake_start(silent);
    struct kl_client *client = client_for(&server, 100, -1);
    struct kl_reply reply;
    assert_int_equal(run_query(client, "SELECT 1", &reply, NULL), KL_E_TIMEOUT);
    kl_client_free(client);
    fake_stop(&server);

    int wake[2];
    assert_int_equal(pipe(wake), 0);
    server = fake_start(silent);
    client = client_for(&server, 0, wake[0]);
    assert_int_equal(write(wake[1], "x", 1), 1);
    assert_int_equal(run_query(client, "SELECT 1", &reply, NULL), KL_E_CANCELLED);
    kl_client_free(client);
    fake_stop(&server);
    struct kl_err err = {0};
    client = client_for(&server, 0, -1); /* the server has stopped, so the port has no listener */
    assert_int_equal(run_query(client, "SELECT 1", &reply, &err), KL_E_IO);
    assert_non_null(strstr(err.msg, "cannot connect"));
    kl_client_free(client);
    close(wake[0]);
    close(wake[1]);
}

static bool hang_up(int fd, const char *request, const char *body) { return false; }

static bool stopping(int fd, const char *request, const char *body) {
    fake_json(fd, 503, "{\"error\":\"OVERLOADED\",\"message\":\"the server is shutting down\"}");
    return true;
}

/* Checks failover across four addresses: one without a listener, one that drops every request, one that is shutting
 * down, and one that works. */
static void the_next_address_is_used(void **state) {
    struct fake_server servers[] = {
        fake_start(hang_up), fake_start(hang_up), fake_start(stopping), fake_start(echo_back)};
    struct kl_url urls[KL_LEN(servers)];
    for (size_t i = 0; i < KL_LEN(servers); i++) {
        assert_int_equal(kl_url_from_host(KL_S("127.0.0.1"), servers[i].port, &urls[i], NULL), KL_OK);
    }
    fake_stop(&servers[0]);
    struct kl_client_options options = {
        .url = urls[0], .others = urls + 1, .n_others = KL_LEN(urls) - 1, .timeout_ms = PATIENCE_MS, .cancel_fd = -1};
    struct kl_client *client = kl_client_new(&options);
    struct kl_query query = {.sql = KL_S("INSERT"), .namespace_id = "app"};
    struct kl_reply reply;
    /* not retried, because the write may already have run */
    assert_int_equal(kl_client_query(client, &query, &reply, NULL), KL_E_IO);
    assert_int_equal(kl_client_url(client)->port, servers[2].port);
    query.key = "once";
    assert_int_equal(kl_client_query(client, &query, &reply, NULL), KL_OK);
    assert_false(reply.failed);
    kl_reply_deinit(&reply);
    assert_int_equal(kl_client_url(client)->port, servers[3].port);
    kl_client_free(client);

    client = kl_client_new(&options);
    query = (struct kl_query){.sql = KL_S("SELECT"), .namespace_id = "app", .retries_reads = true};
    assert_int_equal(kl_client_query(client, &query, &reply, NULL), KL_OK);
    assert_false(reply.failed);
    kl_reply_deinit(&reply);
    fake_stop(&servers[3]);
    /* The lost response is reported, because the status 503 of the retry would imply that nothing has run. */
    assert_int_equal(kl_client_query(client, &query, &reply, NULL), KL_E_IO);
    kl_client_free(client);
    fake_stop(&servers[1]);
    fake_stop(&servers[2]);
}

static bool reject_large_body(int fd, const char *request, const char *body) {
    fake_json(fd, 413, "{\"error\":\"BODY_TOO_LARGE\",\"message\":\"too much\",\"size_bytes\":1}");
    return false;
}

static void http_level_errors_are_parsed(void **state) {
    struct fake_server server = fake_start(reject_large_body);
    struct kl_client *client = client_for(&server, PATIENCE_MS, -1);
    struct kl_reply reply;
    assert_int_equal(run_query(client, "SELECT 1", &reply, NULL), KL_OK);
    assert_true(reply.failed);
    assert_string_equal(reply.code, "BODY_TOO_LARGE");
    assert_string_equal(reply.message, "too much");
    kl_reply_deinit(&reply);
    kl_client_free(client);
    fake_stop(&server);
}

static void check_reply(const char *body, int status, enum kl_rc want) {
    struct kl_reply reply = {0};
    struct kl_err err = {0};
    enum kl_rc rc = kl_reply_parse(kl_slice_str(body), status, &reply, &err);
    if (rc != want) {
        fail_msg("%s: %s %s", body, kl_rc_name(rc), err.msg);
    }
    if (rc == KL_OK) {
        assert_true(json_is_array(reply.results));
    } else {
        assert_true(err.msg[0] != '\0');
    }
    kl_reply_deinit(&reply);
}

/* Checks which response bodies are accepted, and which are reported as malformed. */
static void response_structure_is_validated(void **state) {
    check_reply(EMPTY, 200, KL_OK);
    check_reply("{\"status\":\"success\",\"results\":[{\"row_count\":2,\"message\":\"x\"}],"
                "\"took\":1,\"error\":null}",
        200, KL_OK);
    check_reply("{\"status\":\"success\",\"results\":[{\"schema\":[],\"rows\":[]}]}", 200, KL_OK);
    check_reply("{\"status\":\"success\",\"results\":[{\"schema\":[{\"name\":\"a\"}],\"rows\":[[1]]}]}", 200, KL_OK);
    check_reply("{\"error\":\"X\",\"message\":\"y\"}", 429, KL_OK);
    check_reply("{\"error\":{\"code\":7}}", 500, KL_OK);
    check_reply("", 200, KL_E_CORRUPT);
    check_reply("", 502, KL_E_IO);
    check_reply("<html>", 404, KL_E_IO);
    check_reply("[]", 200, KL_E_CORRUPT);
    check_reply("{}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\"}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":7,\"results\":[]}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\",\"results\":{}}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\",\"results\":[1]}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\",\"results\":[{\"schema\":[{\"name\":\"a\"}]}]}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\",\"results\":[{\"rows\":[]}]}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\",\"results\":[{\"schema\":[{\"name\":1}],\"rows\":[]}]}", 200, KL_E_CORRUPT);
    check_reply(
        "{\"status\":\"success\",\"results\":[{\"schema\":[{\"name\":\"a\"}],\"rows\":[[1,2]]}]}", 200, KL_E_CORRUPT);
    check_reply(
        "{\"status\":\"success\",\"results\":[{\"schema\":[{\"name\":\"a\"}],\"rows\":[1]}]}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\",\"results\":[{\"schema\":{},\"rows\":[]}]}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"error\",\"error\":{\"code\":\"X\"},\"results\":7}", 200, KL_E_CORRUPT);
}

static void an_error_has_its_position_and_hint(void **state) {
    struct kl_reply reply;
    const char *body = "{\"status\":\"error\",\"results\":[],\"took\":0.4,\"error\":{\"code\":"
                       "\"INVALID_SQL\",\"message\":"
                       "\"no\",\"position\":8,\"hint\":\"try\"}}";
    assert_int_equal(kl_reply_parse(kl_slice_str(body), 400, &reply, NULL), KL_OK);
    assert_int_equal(reply.position, 8);
    assert_string_equal(reply.hint, "try");
    kl_reply_deinit(&reply);
    body = "{\"status\":\"error\",\"results\":[],\"error\":{\"position\":-3}}";
    assert_int_equal(kl_reply_parse(kl_slice_str(body), 400, &reply, NULL), KL_OK);
    assert_int_equal(reply.position, 0);
    assert_null(reply.hint);
    kl_reply_deinit(&reply);
}

static void a_response_has_the_same_tree_as_in_jansson(void **state) {
    const char *body = "{ \"status\" : \"success\",\n\"results\":[], "
                       "\"\\u00e9\\\"\":[[],{},[[1,-2],{\"a\":{\"a\":1,\"a\":2}}],"
                       "9223372036854775807,-9223372036854775808,0.5,1e3,-0.0,true,false,null,"
                       "\"\",\"],:\",\"\\\\\",\"a\\nb\\ud83d\\ude00\",\"a\\u0000b\"] }";
    struct kl_reply reply = {0};
    json_t *expected = json_loads(body, JSON_ALLOW_NUL, NULL);
    assert_int_equal(kl_reply_parse(kl_slice_str(body), 200, &reply, NULL), KL_OK);
    assert_true(json_equal(reply.root, expected));
    json_decref(expected);
    kl_reply_deinit(&reply);
    check_reply("{\"status\":\"success\",\"results\":[],\"a\":[{\"\\ud83d\":1}]}", 200, KL_E_CORRUPT);
    check_reply("{\"status\":\"success\",\"results\":[],\"a\":[1,]}", 200, KL_E_CORRUPT);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_query_round_trip),
        cmocka_unit_test(a_closed_connection_is_opened_again),
        cmocka_unit_test(an_expired_login_is_renewed_once),
        cmocka_unit_test(a_rejected_token_is_replaced_once),
        cmocka_unit_test(a_connection_to_itself_is_refused),
        cmocka_unit_test(timeouts_and_cancellation),
        cmocka_unit_test(the_next_address_is_used),
        cmocka_unit_test(http_level_errors_are_parsed),
        cmocka_unit_test(response_structure_is_validated),
        cmocka_unit_test(a_response_has_the_same_tree_as_in_jansson),
        cmocka_unit_test(an_error_has_its_position_and_hint),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
