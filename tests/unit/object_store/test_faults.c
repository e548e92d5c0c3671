/* Tests how the client handles a misbehaving object store. A fake HTTP server replies to each request with the next
 * response that the test has scripted as raw bytes, and records the request lines. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../listener.h"
#include "../sleep_hook.h"
#include "../wait.h"
#include "object_store/object_store.h"
#include "os/os.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define DIR_PATH KL_TEST_TMP "/test_faults"
#define REQUESTS_MAX 40
#define SECRET "a+secret/KEY=that-nobody-may-see"

struct response {
    const char *text;
    bool stalls; /* after the text, the connection stays open and silent until the client closes it */
};

static struct {
    int fd;
    int port;
    pthread_t thread;
    const struct response *responses; /* scripted responses; the last one is repeated for all further requests */
    size_t n_responses;
    _Atomic size_t n_requests;
    char requests[REQUESTS_MAX][400]; /* first line of each request received */
    atomic_bool stop;
} server;

static struct kl_object_store *store;
static struct kl_err err;

/* ---- the fake server ---- */

/* Reads a whole request, so that closing the socket does not reset the connection, and copies its first line to `line`.
 * Returns false if the connection closes early. */
static bool read_request(int fd, char *line, size_t size) {
    static char text[1 << 20];
    size_t n = 0;
    char *end = NULL;
    while (!end && n < sizeof text - 1) {
        ssize_t got = read(fd, text + n, sizeof text - 1 - n);
        if (got <= 0) {
            return false;
        }
        n += (size_t)got;
        text[n] = 0;
        end = strstr(text, "\r\n\r\n");
    }
    const char *length = end ? strcasestr(text, "\r\ncontent-length:") : NULL;
    int64_t left = length && length < end ? atoll(length + 17) : 0;
    snprintf(line, size, "%.*s", (int)strcspn(text, "\r"), text);
    left -= (int64_t)(n - (size_t)(end + 4 - text));
    while (left > 0) {
        ssize_t got = read(fd, text, sizeof text);
        if (got <= 0) {
            return false;
        }
        left -= got;
    }
    return true;
}

static void *serve(void *ctx) {
    for (int fd; (fd = accept(server.fd, NULL, NULL)) >= 0 && !atomic_load(&server.stop);) {
        size_t i = atomic_load(&server.n_requests);
        if (read_request(fd, server.requests[KL_MIN(i, (size_t)REQUESTS_MAX - 1)], 400)) {
            const struct response *a = &server.responses[KL_MIN(i, server.n_responses - 1)];
            atomic_store(&server.n_requests, i + 1);
            assert_int_equal(send(fd, a->text, strlen(a->text), MSG_NOSIGNAL), strlen(a->text));
            for (char byte; a->stalls && read(fd, &byte, 1) > 0;) {
            }
        }
        close(fd);
    }
    return NULL;
}

static struct kl_object_store_config config(void) {
    static char endpoint[60];
    snprintf(endpoint, sizeof endpoint, "http://127.0.0.1:%d", server.port);
    return (struct kl_object_store_config){.type = KL_OBJECT_STORE_S3,
        .name = "test",
        .base = "bucket",
        .endpoint = endpoint,
        .key_id = "id",
        .key = SECRET,
        .stall_timeout_ms = PATIENCE_MS,
        .part_bytes = 1000,
        .attempts = 3};
}

/* ---- the client's pauses ---- */

static _Atomic int64_t paused_ns;
static atomic_bool has_paused;

static int64_t read_paused_ns(void *ctx) { return 1 + paused_ns; }

static void skip_pause(int64_t duration_ns) {
    paused_ns += duration_ns;
    has_paused = true;
}

/* Stops the monotonic clock, which then advances only by the pauses of the client. Those return immediately. */
static void skip_pauses(void) {
    paused_ns = 0;
    has_paused = false;
    kl_clock_set_ops(&(struct kl_clock_ops){.mono_ns = read_paused_ns});
    sleep_hook = skip_pause;
}

/* ---- the fixture ---- */

static int start(void **state) {
    memset(&server, 0, sizeof server);
    server.fd = listener_open(&server.port);
    struct kl_object_store_config c = config();
    kl_dir_discard(DIR_PATH);
    return kl_dir_create(DIR_PATH, 0700, &err) != KL_OK || kl_object_store_open(&c, &store, &err) != KL_OK;
}

static int stop(void **state) {
    atomic_store(&server.stop, true);
    shutdown(server.fd, SHUT_RDWR);
    if (server.thread) {
        pthread_join(server.thread, NULL);
    }
    close(server.fd);
    kl_object_store_close(store);
    sleep_hook = nullptr;
    kl_clock_set_ops(nullptr);
    return kl_dir_remove(DIR_PATH) != KL_OK;
}

static void respond_with(const struct response *responses, size_t n) {
    server.responses = responses;
    server.n_responses = n;
    assert_int_equal(pthread_create(&server.thread, NULL, serve, NULL), 0);
}
#define REPLY(bytes)                                                                                                   \
    { .text = bytes }
#define RESPONSES(...)                                                                                                 \
    static const struct response responses_[] = {__VA_ARGS__};                                                         \
    respond_with(responses_, KL_LEN(responses_))

#define EMPTY_OK "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
#define FAILED "HTTP/1.1 500 Oh\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
#define HELLO "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello"
#define XML(status, text) "HTTP/1.1 " status "\r\nConnection: close\r\n\r\n" text

static enum kl_rc get(struct kl_buf *got, const struct kl_object_store_range *range) {
    *got = (struct kl_buf){0};
    return kl_object_store_get(store, "a", range, got, NULL, &err);
}

/* ---- transient errors are retried ---- */

static void retries_server_errors(void **state) {
    RESPONSES(REPLY(FAILED), REPLY("HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"),
        REPLY(EMPTY_OK));
    assert_int_equal(kl_object_store_put(store, "a", KL_S("x"), NULL, &err), KL_OK);
    assert_int_equal(server.n_requests, 3);
}

static void honors_retry_after(void **state) {
    RESPONSES(REPLY("HTTP/1.1 429 Too Many\r\nRetry-After: 1\r\nContent-Length: 0\r\nConnection: "
                    "close\r\n\r\n"),
        REPLY(EMPTY_OK));
    skip_pauses();
    assert_int_equal(kl_object_store_put(store, "a", KL_S("x"), NULL, &err), KL_OK);
    assert_true(paused_ns >= 1'000'000'000);
}

/* Checks that a truncated response is retried, and that its partial data remains in neither the buffer nor the file. */
static void retries_a_truncated_response(void **state) {
    RESPONSES(REPLY("HTTP/1.1 200 OK\r\nContent-Length: 500\r\nConnection: close\r\n\r\nlong and cut"), REPLY(HELLO),
        REPLY("HTTP/1.1 200 OK\r\nContent-Length: 500\r\nConnection: close\r\n\r\nlong again"), REPLY(HELLO));
    struct kl_buf got;
    assert_int_equal(get(&got, NULL), KL_OK);
    assert_true(kl_slice_eq_str(kl_buf_view(&got), "hello"));
    kl_buf_clear(&got);
    assert_int_equal(kl_object_store_get_file(store, "a", NULL, DIR_PATH "/f", NULL, &err), KL_OK);
    assert_int_equal(kl_file_read(DIR_PATH "/f", 1000, &got, &err), KL_OK);
    assert_true(kl_slice_eq_str(kl_buf_view(&got), "hello"));
    kl_buf_deinit(&got);
    assert_int_equal(server.n_requests, 4);
}

static void retries_a_stalled_response(void **state) {
    RESPONSES({"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe", true}, REPLY(HELLO));
    struct kl_object_store_config c = config();
    c.stall_timeout_ms = 300;
    c.attempts = 20; /* on a busy machine, the later attempts can time out too */
    kl_object_store_close(store);
    assert_int_equal(kl_object_store_open(&c, &store, &err), KL_OK);
    struct kl_buf got;
    assert_int_equal(get(&got, NULL), KL_OK);
    assert_true(kl_slice_eq_str(kl_buf_view(&got), "hello"));
    kl_buf_deinit(&got);
    assert_true(server.n_requests >= 2);
}

static void fails_after_the_last_attempt(void **state) {
    RESPONSES(REPLY(FAILED));
    struct kl_buf got;
    assert_int_equal(get(&got, NULL), KL_E_IO);
    assert_int_equal(server.n_requests, 3);
    assert_non_null(strstr(err.msg, "3 attempts failed"));
    assert_non_null(strstr(err.msg, "cannot read \"a\""));
    kl_buf_deinit(&got);
}

/* ---- permanent errors are not retried ---- */

static void does_not_retry_access_denied(void **state) {
    RESPONSES(REPLY(XML("403 No", "<Error><Code>AccessDenied</Code><Message>no &lt;way&gt; &#8364;\nmore"
                                  "</Message></Error>")));
    assert_int_equal(kl_object_store_put(store, "a", KL_S("x"), NULL, &err), KL_E_PERMISSION_DENIED);
    assert_int_equal(server.n_requests, 1);
    assert_non_null(strstr(err.msg, "403 AccessDenied: no <way> €"));
    assert_null(strstr(err.msg, "more"));
    assert_non_null(strstr(err.hint, "credentials"));
}

static void errors_do_not_leak_the_secret(void **state) {
    RESPONSES(REPLY(XML("400 No", "<Error><Code>X</Code><Message>you sent " SECRET "</Message></Error>")));
    assert_int_equal(kl_object_store_put(store, "a", KL_S("x"), NULL, &err), KL_E_IO);
    assert_int_equal(server.n_requests, 1);
    assert_null(strstr(err.msg, SECRET));
    assert_non_null(strstr(err.msg, "400"));
}

static void a_redirect_hints_at_the_region(void **state) {
    RESPONSES(REPLY(XML("301 Moved", "<Error><Code>PermanentRedirect</Code></Error>")));
    assert_int_equal(kl_object_store_put(store, "a", KL_S("x"), NULL, &err), KL_E_IO);
    assert_int_equal(server.n_requests, 1);
    assert_non_null(strstr(err.hint, "region"));
}

static void rejects_a_wrong_range(void **state) {
    RESPONSES(REPLY("HTTP/1.1 206 Part\r\nContent-Range: bytes 0-4/9\r\nContent-Length: 5\r\nConnection: "
                    "close\r\n\r\nhello"),
        REPLY("HTTP/1.1 206 Part\r\nContent-Range: bytes 2-6/9\r\nContent-Length: 3\r\nConnection: "
              "close\r\n\r\nhel"),
        REPLY(HELLO));
    const struct kl_object_store_range range = {2, 5};
    for (int i = 0; i < 3; i++) {
        struct kl_buf got;
        assert_int_equal(get(&got, &range), KL_E_IO);
        assert_int_equal(got.len, 0);
        kl_buf_deinit(&got);
    }
    assert_int_equal(server.n_requests, 3);
}

static void stops_at_the_limit_of_a_buffer(void **state) {
    RESPONSES(REPLY(HELLO));
    struct kl_buf got;
    kl_buf_init(&got, 4);
    assert_int_equal(kl_object_store_get(store, "a", NULL, &got, NULL, &err), KL_E_TOO_LARGE);
    assert_int_equal(got.len, 0);
    assert_int_equal(server.n_requests, 1);
    kl_buf_deinit(&got);
}

static enum kl_rc no_item(void *ctx, const struct kl_object_store_item *item, struct kl_err *e) {
    fail_msg("unexpected listing item '%s'", item->path);
    return KL_OK;
}

static void rejects_an_invalid_listing(void **state) {
    RESPONSES(REPLY(XML("200 OK", "<R><Contents><Key>other/x</Key><Size>1</Size></Contents></R>")),
        REPLY(XML("200 OK", "<R><Contents><Key>p/x</Key><Size>-1</Size></Contents></R>")));
    const struct kl_object_store_visitor v = {no_item, NULL};
    assert_int_equal(kl_object_store_list(store, "p/", &v, NULL, &err), KL_E_IO);
    assert_int_equal(kl_object_store_list(store, "p/", &v, NULL, &err), KL_E_IO);
}

/* ---- deadlines and cancellation ---- */

static void stops_at_the_deadline(void **state) {
    RESPONSES({"", true});
    struct kl_object_store_config c = config();
    struct kl_object_store *patient;
    c.stall_timeout_ms = 3'600'000;
    assert_int_equal(kl_object_store_open(&c, &patient, &err), KL_OK);
    const struct kl_deadline until = {.deadline_ns = kl_clock_mono_ns() + 300000000};
    assert_int_equal(kl_object_store_put(patient, "a", KL_S("x"), &until, &err), KL_E_TIMEOUT);
    kl_object_store_close(patient);
}

/* Checks a cancellation during the first step of a wait for 20 seconds. */
static void stops_when_canceled(void **state) {
    RESPONSES(REPLY("HTTP/1.1 429 Too Many\r\nRetry-After: 20\r\nContent-Length: 0\r\nConnection: "
                    "close\r\n\r\n"));
    const struct kl_deadline until = {.cancelled = &has_paused};
    skip_pauses();
    assert_int_equal(kl_object_store_put(store, "a", KL_S("x"), &until, &err), KL_E_CANCELLED);
    assert_true(paused_ns < 1'000'000'000);
    assert_non_null(strstr(err.msg, "429"));
}

/* ---- multipart uploads ---- */

#define BEGUN XML("200 OK", "<R><UploadId>u/1</UploadId></R>")
#define PART "HTTP/1.1 200 OK\r\nETag: \"e\"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
static const char content[2500];

static void aborts_an_upload_that_fails(void **state) {
    RESPONSES(REPLY(BEGUN), REPLY(PART), REPLY(XML("403 No", "")), REPLY(EMPTY_OK));
    assert_int_equal(kl_object_store_put(store, "a", kl_slice(content, 2500), NULL, &err), KL_E_PERMISSION_DENIED);
    assert_int_equal(server.n_requests, 4);
    assert_string_equal(server.requests[0], "POST /bucket/a?uploads= HTTP/1.1");
    assert_string_equal(server.requests[1], "PUT /bucket/a?partNumber=1&uploadId=u%2F1 HTTP/1.1");
    assert_string_equal(server.requests[3], "DELETE /bucket/a?uploadId=u%2F1 HTTP/1.1");
}

/* A transient code would be retried instead. */
static void detects_an_error_in_a_200_response(void **state) {
    RESPONSES(REPLY(BEGUN), REPLY(PART), REPLY(PART), REPLY(PART),
        REPLY(XML("200 OK", "<?xml?>\n  <Error><Code>InvalidPart</Code></Error>")), REPLY(EMPTY_OK));
    assert_int_equal(kl_object_store_put(store, "a", kl_slice(content, 2500), NULL, &err), KL_E_IO);
    assert_non_null(strstr(err.msg, "InvalidPart"));
    assert_int_equal(server.n_requests, 6);
}

/* Checks that an upload succeeds if the store completed it, but the response to the completion request was lost. */
static void detects_a_completed_upload_after_a_lost_response(void **state) {
    RESPONSES(REPLY(BEGUN), REPLY(PART), REPLY(PART), REPLY(PART), REPLY(""), REPLY(XML("404 No", "")),
        REPLY("HTTP/1.1 200 OK\r\nContent-Length: 2500\r\nConnection: close\r\n\r\n"));
    assert_int_equal(kl_object_store_put(store, "a", kl_slice(content, 2500), NULL, &err), KL_OK);
    assert_int_equal(server.n_requests, 7);
    assert_string_equal(server.requests[6], "HEAD /bucket/a HTTP/1.1");
}

static void reports_an_unreachable_endpoint(void **state) {
    shutdown(server.fd, SHUT_RDWR);
    close(server.fd);
    assert_int_equal(kl_object_store_put(store, "a", KL_S("x"), NULL, &err), KL_E_IO);
    assert_non_null(strstr(err.msg, "127.0.0.1"));
    server.fd = -1;
}

int main(void) {
#define TEST(f) cmocka_unit_test_setup_teardown(f, start, stop)
    const struct CMUnitTest tests[] = {TEST(retries_server_errors), TEST(honors_retry_after),
        TEST(retries_a_truncated_response), TEST(retries_a_stalled_response), TEST(fails_after_the_last_attempt),
        TEST(does_not_retry_access_denied), TEST(errors_do_not_leak_the_secret), TEST(a_redirect_hints_at_the_region),
        TEST(rejects_a_wrong_range), TEST(stops_at_the_limit_of_a_buffer), TEST(rejects_an_invalid_listing),
        TEST(stops_at_the_deadline), TEST(stops_when_canceled), TEST(aborts_an_upload_that_fails),
        TEST(detects_an_error_in_a_200_response), TEST(detects_a_completed_upload_after_a_lost_response),
        TEST(reports_an_unreachable_endpoint)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
