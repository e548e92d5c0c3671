/* Tests the HTTP text parsers: cookies, origins, IP addresses, header values, query strings, and multipart and chunked
 * bodies. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "net/parts/parts.h"

static void assert_slice_eq(struct kl_slice got, const char *want) {
    if (!want) {
        assert_null(got.ptr);
        return;
    }
    assert_non_null(got.ptr);
    assert_int_equal(got.len, strlen(want));
    assert_memory_equal(got.ptr, want, got.len);
}

static void cookies(void **state) {
    struct kl_slice h = KL_S("a=1; kalamdb_auth=tok.en-1=; b ; =x; kalamdb_auth=second;q=\"quoted\"");
    assert_slice_eq(kl_cookie_get(h, "kalamdb_auth"), "tok.en-1=");
    assert_slice_eq(kl_cookie_get(h, "a"), "1");
    assert_slice_eq(kl_cookie_get(h, "q"), "quoted");
    assert_slice_eq(kl_cookie_get(h, "b"), NULL);
    assert_slice_eq(kl_cookie_get(h, "auth"), NULL);
    assert_slice_eq(kl_cookie_get(h, "A"), NULL);
    assert_slice_eq(kl_cookie_get(KL_S("a="), "a"), "");
    assert_slice_eq(kl_cookie_get(KL_SLICE_NONE, "a"), NULL);
}

static void parse_ip(const char *text, const char *want) {
    struct kl_ip ip;
    char got[KL_IP_TEXT_MAX];
    assert_true(kl_ip_parse(kl_slice_str(text), &ip));
    kl_ip_format(&ip, got);
    assert_string_equal(got, want);
}

static void addresses(void **state) {
    struct kl_ip ip;
    parse_ip("10.1.2.3", "10.1.2.3");
    parse_ip(" 10.1.2.3:8080 ", "10.1.2.3");
    parse_ip("::1", "::1");
    parse_ip("[2001:DB8::7]:443", "2001:db8::7");
    parse_ip("::ffff:10.0.0.1", "10.0.0.1");
    static const char *const bad[] = {"", "1.2.3", "1.2.3.256", "[::1", "unknown", "1.2.3.4.5", "::1::2",
        "1111:2222:3333:4444:5555:6666:7777:8888:9999:aaaa:bbbb:cccc"};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        assert_false(kl_ip_parse(kl_slice_str(bad[i]), &ip));
    }
}

static bool loopback(const char *text) {
    struct kl_ip ip;
    assert_true(kl_ip_parse(kl_slice_str(text), &ip));
    return kl_ip_is_loopback(&ip);
}

static void loopbacks(void **state) {
    assert_true(loopback("127.0.0.1"));
    assert_true(loopback("::1"));
    assert_true(loopback("::ffff:127.0.0.1"));
    assert_false(loopback("127.0.0.2"));
    assert_false(loopback("::2"));
    assert_false(loopback("10.0.0.1"));
    assert_false(loopback("0.0.0.0"));
}

static bool in_range(const char *range, const char *address) {
    struct kl_cidr c;
    struct kl_ip ip;
    assert_true(kl_cidr_parse(kl_slice_str(range), &c));
    assert_true(kl_ip_parse(kl_slice_str(address), &ip));
    return kl_cidr_match(&c, &ip);
}

/* Checks parsing and matching of IPv4 and IPv6 CIDR ranges. */
static void ranges(void **state) {
    struct kl_cidr c;
    assert_true(in_range("10.0.0.0/8", "10.255.1.2"));
    assert_false(in_range("10.0.0.0/8", "11.0.0.1"));
    assert_true(in_range("10.1.2.3", "10.1.2.3"));
    assert_false(in_range("10.1.2.3", "10.1.2.4"));
    assert_true(in_range("192.168.4.0/22", "192.168.7.255"));
    assert_false(in_range("192.168.4.0/22", "192.168.8.0"));
    assert_true(in_range("0.0.0.0/0", "8.8.8.8"));
    assert_false(in_range("0.0.0.0/0", "2001:db8::1"));
    assert_true(in_range("2001:db8::/33", "2001:db8:7fff::1"));
    assert_false(in_range("2001:db8::/33", "2001:db8:8000::1"));
    assert_true(in_range("::/0", "10.0.0.1"));
    static const char *const bad[] = {"", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/-1", "10.0.0.0/x", "/8", "::/129"};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        assert_false(kl_cidr_parse(kl_slice_str(bad[i]), &c));
    }
}

/* Checks the client address that a server trusting 10.0.0.0/8 derives from an X-Forwarded-For list, and whether the
 * search would continue in an earlier header. */
static void check_forwarded_for(const char *list, const char *want) {
    struct kl_cidr trusted;
    struct kl_ip ip;
    char text[KL_IP_TEXT_MAX];
    assert_true(kl_cidr_parse(KL_S("10.0.0.0/8"), &trusted));
    assert_true(kl_ip_parse(KL_S("10.9.9.9"), &ip));
    bool more = kl_forwarded_for(kl_slice_str(list), &trusted, 1, &ip);
    kl_ip_format(&ip, text);
    assert_string_equal(text, want);
    assert_int_equal(more, strncmp(want, "10.", 3) == 0 && !strstr(list, "x"));
}

static void forwarded(void **state) {
    check_forwarded_for("203.0.113.7", "203.0.113.7");
    /* the first address in the list was supplied by the client, so the server does not trust it */
    check_forwarded_for("198.51.100.1, 203.0.113.7", "203.0.113.7");
    check_forwarded_for("198.51.100.1, 203.0.113.7, 10.0.0.1,10.0.0.2", "203.0.113.7");
    check_forwarded_for("10.0.0.3, 10.0.0.1", "10.0.0.3");
    check_forwarded_for("203.0.113.7, x, 10.0.0.1", "10.0.0.1");
    check_forwarded_for("203.0.113.7, 127.0.0.1", "203.0.113.7");
    check_forwarded_for("127.0.0.1", "10.9.9.9");
    check_forwarded_for("", "10.9.9.9");
}

static bool same_site(const char *a, const char *b) {
    struct kl_ip x, y;
    assert_true(kl_ip_parse(kl_slice_str(a), &x) && kl_ip_parse(kl_slice_str(b), &y));
    return kl_slice_eq(kl_ip_limit_key(&x), kl_ip_limit_key(&y));
}

static void sites(void **state) {
    assert_true(same_site("2001:db8:0:7::1", "2001:db8:0:7:ffff::2"));
    assert_false(same_site("2001:db8:0:7::1", "2001:db8:0:8::1"));
    assert_false(same_site("192.0.2.1", "192.0.2.2"));
    assert_true(same_site("192.0.2.1", "::ffff:192.0.2.1"));
}

/* Checks parsing of media types, header parameters, token lists and authorization schemes. */
static void header_values(void **state) {
    assert_true(kl_media_type_is(KL_S("application/json"), "application/json"));
    assert_true(kl_media_type_is(KL_S(" Application/JSON ; charset=utf-8"), "application/json"));
    assert_false(kl_media_type_is(KL_S("application/jsonx"), "application/json"));
    assert_false(kl_media_type_is(KL_SLICE_NONE, "application/json"));
    assert_slice_eq(kl_header_param(KL_S("multipart/form-data; boundary=abc"), "boundary"), "abc");
    assert_slice_eq(kl_header_param(KL_S("form-data; name=\"a;b\"; filename=\"x\""), "filename"), "x");
    assert_slice_eq(kl_header_param(KL_S("form-data; name=\"a;b\"; filename=\"x\""), "name"), "a;b");
    assert_slice_eq(kl_header_param(KL_S("form-data; name=\"open"), "name"), NULL);
    assert_slice_eq(kl_header_param(KL_S("form-data"), "name"), NULL);
    assert_true(kl_header_has_token(KL_S("keep-alive, Upgrade"), "upgrade"));
    assert_false(kl_header_has_token(KL_S("upgraded"), "upgrade"));
    assert_slice_eq(kl_auth_scheme(KL_S("Bearer abc"), "Bearer"), "abc");
    assert_slice_eq(kl_auth_scheme(KL_S("bearer abc"), "Bearer"), "abc");
    assert_slice_eq(kl_auth_scheme(KL_S("BEARER  abc"), "Bearer"), "abc");
    assert_slice_eq(kl_auth_scheme(KL_S("Bearer "), "Bearer"), NULL);
    assert_slice_eq(kl_auth_scheme(KL_S("Bearerabc"), "Bearer"), NULL);
}

static void request_ids(void **state) {
    char longest[65];
    memset(longest, 'a', sizeof longest);
    assert_true(kl_request_id_ok(KL_S("Abc-1.2_3:4")));
    assert_true(kl_request_id_ok(kl_slice(longest, 64)));
    assert_false(kl_request_id_ok(kl_slice(longest, 65)));
    assert_false(kl_request_id_ok(KL_SLICE_NONE));
    assert_false(kl_request_id_ok(KL_S("a b")));
    assert_false(kl_request_id_ok(KL_S("a\r\nx: y")));
    assert_false(kl_request_id_ok(KL_S("\xC3\xA9")));
}

static void dates(void **state) {
    struct kl_buf b = {0};
    kl_http_date(&b, 784111777LL * 1000000);
    kl_buf_putc(&b, '\0');
    assert_string_equal(b.data, "Sun, 06 Nov 1994 08:49:37 GMT");
    kl_buf_deinit(&b);
}

/* Checks valid and invalid Range headers for a resource of 100 bytes. */
static void byte_ranges(void **state) {
    static const struct {
        const char *header;
        uint64_t offset, length;
    } good[] = {{"bytes=0-0", 0, 1}, {"bytes=10-19", 10, 10}, {"bytes=90-500", 90, 10}, {"bytes=90-", 90, 10},
        {"bytes=-1", 99, 1}, {"bytes=-500", 0, 100}, {"bytes=100-", 100, 0}, {"bytes=-0", 100, 0},
        {"bytes=99-9223372036854775807", 99, 1}, {"bytes=1-99999999999999999999", 1, 99}, {"Bytes=0-0", 0, 1}};
    static const char *const bad[] = {
        "", "bytes", "bytes=", "bytes=-", "bytes=a-b", "bytes=2-1", "bytes=1-2,4-5", "bytes=--1", "items=1-2", "-"};
    uint64_t offset, length;
    for (size_t i = 0; i < KL_LEN(good); i++) {
        assert_true(kl_range_parse(kl_slice_str(good[i].header), 100, &offset, &length));
        assert_int_equal(offset, good[i].offset);
        assert_int_equal(length, good[i].length);
    }
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        assert_false(kl_range_parse(kl_slice_str(bad[i]), 100, &offset, &length));
    }
}

static void origins(void **state) {
    static const char *const list[] = {"https://app.example.com", "http://localhost:3000/"};
    assert_true(kl_origin_listed(KL_S("https://app.example.com"), list, 2));
    assert_true(kl_origin_listed(KL_S("HTTPS://APP.example.com"), list, 2));
    assert_true(kl_origin_listed(KL_S("http://localhost:3000"), list, 2));
    assert_false(kl_origin_listed(KL_S("http://localhost:30001"), list, 2));
    assert_false(kl_origin_listed(KL_S("https://app.example.com.evil.org"), list, 2));
    assert_false(kl_origin_listed(KL_S("http://app.example.com"), list, 2));
    assert_false(kl_origin_listed(KL_S("null"), list, 2));
    assert_false(kl_origin_listed(KL_S(""), list, 2));
    assert_false(kl_origin_listed(KL_S("https://x"), list, 0));
}

static void queries(void **state) {
    struct kl_slice q = KL_S("compress=false&token=a%2Bb&flag&token=c");
    struct kl_buf b = {0};
    assert_slice_eq(kl_query_get(q, "compress"), "false");
    assert_slice_eq(kl_query_get(q, "token"), "a%2Bb");
    assert_slice_eq(kl_query_get(q, "flag"), "");
    assert_slice_eq(kl_query_get(q, "tok"), NULL);
    assert_true(kl_percent_decode(KL_S("a%2Bb+c%41"), &b));
    assert_slice_eq(kl_buf_view(&b), "a+b cA");
    assert_false(kl_percent_decode(KL_S("%4"), &b));
    assert_false(kl_percent_decode(KL_S("%zz"), &b));
    kl_buf_deinit(&b);
}

/* Starts a part in the output. The callbacks render each part as "name[=filename][:type]{content}". */
static enum kl_rc on_part(void *ctx, const struct kl_multipart_head *h, struct kl_err *err) {
    struct kl_buf *out = ctx;
    (void)err;
    kl_buf_slice(out, h->name);
    if (h->file) {
        kl_buf_putc(out, '=');
        kl_buf_slice(out, h->filename);
    }
    if (h->type.len) {
        kl_buf_putc(out, ':');
        kl_buf_slice(out, h->type);
    }
    kl_buf_putc(out, '{');
    return KL_OK;
}
static enum kl_rc on_data(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    (void)err;
    kl_buf_slice(ctx, bytes);
    return KL_OK;
}
static enum kl_rc on_end(void *ctx, struct kl_err *err) {
    (void)err;
    kl_buf_putc(ctx, '}');
    return KL_OK;
}

/* Parses a multipart body with the boundary "XX", `step` bytes at a time, and renders its parts into `out`. */
static enum kl_rc split(const char *body, size_t step, struct kl_buf *out) {
    static const struct kl_multipart_ops ops = {on_part, on_data, on_end};
    struct kl_slice rest = kl_slice_str(body);
    struct kl_multipart m;
    struct kl_err err;
    kl_buf_clear(out);
    enum kl_rc rc = kl_multipart_init(&m, KL_S("XX"), &ops, out, &err);
    while (rc == KL_OK && rest.len) {
        size_t n = KL_MIN(step, rest.len);
        rc = kl_multipart_feed(&m, kl_slice(rest.ptr, n), &err);
        rest = kl_slice_from(rest, n);
    }
    rc = rc == KL_OK ? kl_multipart_end(&m, &err) : rc;
    kl_multipart_deinit(&m);
    return rc;
}

/* Checks that valid multipart bodies yield the same parts however the input is split. */
static void multipart(void **state) {
    static const char *const good[][2] = {
        {"--XX\r\nContent-Disposition: form-data; name=\"sql\"\r\n\r\nSELECT\r\n1\r\n"
         "--XX\r\ncontent-type: text/plain\r\ncontent-disposition: Form-Data; name=params\r\n\r\n[1]\r\n--XX--\r\n",
            "sql{SELECT\r\n1}params:text/plain{[1]}"},
        {"preamble\r\n--XX\r\nContent-Disposition: form-data; name=\"f\"; filename=\"a\"\r\n\r\n\r\n--XX--", "f=a{}"},
        {"--XX\r\nContent-Disposition: form-data; name=\"file:k\"\r\n\r\nx\r\n--X\r\n--XX--", "file:k={x\r\n--X}"},
        {"--XX\r\nContent-Disposition: form-data; filename=\"a;b=\\\"c\\\"%22 %41.png\"; name=\"n\"\r\n\r\n1\r\n--XX--",
            "n=a;b=\"c\"\" %41.png{1}"},
        {"--XX\r\nContent-Disposition: form-data; name=n; filename=\"C:\\x\\y.png\"\r\n\r\n1\r\n--XX--",
            "n=C:\\x\\y.png{1}"},
        {"--XX\r\nContent-Disposition: form-data; name=n; filename*=UTF-8''%C3%A4+b; filename=\"a\"\r\n\r\n1\r\n--XX--",
            "n=\xc3\xa4+b{1}"},
        {"--XX--", ""},
    };
    struct kl_buf out = {0};
    for (size_t i = 0; i < KL_LEN(good); i++) {
        for (size_t step = 1; step < 400; step += step < 8 ? 1 : 97) {
            assert_int_equal(split(good[i][0], step, &out), KL_OK);
            assert_slice_eq(kl_buf_view(&out), good[i][1]);
        }
    }
    kl_buf_deinit(&out);
}

/* Checks that malformed or truncated multipart bodies, and a missing boundary, are rejected. */
static void broken_multipart(void **state) {
    static const char *const bad[] = {"", "--X", "x", "--XX", "--XX\r\n", "--XX\r\n\r\n\r\n--XX--",
        "--XXjunk\r\n\r\n--XX--", "--XX\r\nContent-Disposition: form-data; name=\"a\"\r\n--XX--",
        "--XX\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\nbody",
        "--XX\r\nContent-Disposition: form-data\r\n\r\nbody\r\n--XX--"};
    struct kl_buf out = {0};
    struct kl_multipart m;
    struct kl_err err;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        if (split(bad[i], 1, &out) != KL_E_INVALID_INPUT || split(bad[i], 1000, &out) != KL_E_INVALID_INPUT) {
            fail_msg("accepted: %s", bad[i]);
        }
    }
    assert_int_equal(kl_multipart_init(&m, KL_SLICE_NONE, NULL, NULL, &err), KL_E_INVALID_INPUT);
    kl_multipart_deinit(&m);
    kl_buf_deinit(&out);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cookies),
        cmocka_unit_test(addresses),
        cmocka_unit_test(loopbacks),
        cmocka_unit_test(ranges),
        cmocka_unit_test(forwarded),
        cmocka_unit_test(sites),
        cmocka_unit_test(header_values),
        cmocka_unit_test(request_ids),
        cmocka_unit_test(dates),
        cmocka_unit_test(byte_ranges),
        cmocka_unit_test(origins),
        cmocka_unit_test(queries),
        cmocka_unit_test(multipart),
        cmocka_unit_test(broken_multipart),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
