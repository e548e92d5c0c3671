/* Tests the client side of the WebSocket frame codec: the examples from RFC 6455, every length encoding, split input,
 * and invalid server frames. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "http/websocket/websocket.h"

#include <stdlib.h>

#define LIMIT ((size_t)1 << 20)

static void known_bytes(void **state) {
    static const uint8_t mask[4] = {0x37, 0xfa, 0x21, 0x3d};
    struct kl_buf out = {0};
    kl_ws_put_masked(&out, KL_WS_TEXT, KL_S("Hello"), mask); /* example from RFC 6455, section 5.7 */
    assert_true(kl_slice_eq(kl_buf_view(&out), KL_S("\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58")));
    kl_buf_deinit(&out);
    char accept[29];
    assert_true(kl_ws_accept_key(KL_S("dGhlIHNhbXBsZSBub25jZQ=="), accept)); /* example from RFC 6455, section 1.3 */
    assert_string_equal(accept, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
}

/* Checks that server frames with each length encoding are parsed correctly when they arrive in two pieces. */
static void every_length_and_split(void **state) {
    static const size_t lengths[] = {0, 1, 125, 126, 127, 65535, 65536, 70000};
    char *payload = kl_xmalloc(70000);
    for (size_t i = 0; i < 70000; i++) {
        payload[i] = (char)(i * 31);
    }
    for (size_t i = 0; i < KL_LEN(lengths); i++) {
        struct kl_buf bytes = {0};
        uint8_t head[10];
        kl_buf_append(&bytes, head, kl_ws_header(head, KL_WS_BINARY, lengths[i]));
        kl_buf_append(&bytes, payload, lengths[i]);
        size_t whole = bytes.len;
        kl_buf_putc(&bytes, 'x');
        for (size_t cut = 0; cut<whole; cut += whole> 1000 ? 997 : 1) {
            struct kl_ws_parser p;
            kl_ws_parser_init(&p, LIMIT);
            p.from_server = true;
            struct kl_slice first = kl_slice(bytes.data, cut), rest = kl_slice_from(kl_buf_view(&bytes), cut);
            assert_int_equal(kl_ws_feed(&p, &first), KL_WS_NEED_MORE);
            assert_int_equal(kl_ws_feed(&p, &rest), KL_WS_ON_BINARY);
            assert_int_equal(rest.len, 1);
            assert_true(kl_slice_eq(kl_ws_payload(&p, KL_WS_ON_BINARY), kl_slice(payload, lengths[i])));
            kl_ws_parser_deinit(&p);
        }
        kl_buf_deinit(&bytes);
    }
    free(payload);
}

/* Checks that the server's parser decodes the masked frames that a client writes. */
static void server_parses_client_frames(void **state) {
    static const size_t lengths[] = {0, 1, 125, 126, 65535, 65536};
    static const uint8_t mask[4] = {1, 2, 3, 4};
    char *payload = kl_xcalloc(1, 65536);
    for (size_t i = 0; i < KL_LEN(lengths); i++) {
        struct kl_buf out = {0};
        struct kl_ws_parser p;
        kl_ws_parser_init(&p, LIMIT);
        kl_ws_put_masked(&out, KL_WS_TEXT, kl_slice(payload, lengths[i]), mask);
        struct kl_slice in = kl_buf_view(&out);
        assert_int_equal(kl_ws_feed(&p, &in), KL_WS_ON_TEXT);
        assert_true(kl_slice_eq(kl_ws_payload(&p, KL_WS_ON_TEXT), kl_slice(payload, lengths[i])));
        kl_ws_parser_deinit(&p);
        kl_buf_deinit(&out);
    }
    free(payload);
}

/* Checks that a client rejects invalid server frames with a reason. */
static void invalid_frames_are_rejected(void **state) {
    static const struct kl_slice bad[] = {
        KL_S("\xC1\x00"),                                 /* RSV1 is set, but compression was not negotiated */
        KL_S("\x83\x00"),                                 /* reserved opcode */
        KL_S("\x8B\x00"),                                 /* reserved control opcode */
        KL_S("\x81\x80\x01\x02\x03\x04"),                 /* a server must not mask its frames */
        KL_S("\x09\x00"),                                 /* fragmented control frame */
        KL_S("\x89\x7E\x00\x7E"),                         /* control frame longer than 125 bytes */
        KL_S("\x81\x7F\x00\x00\x00\x00\x10\x00\x00\x00"), /* 256 MiB exceeds the size limit */
        KL_S("\x81\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF"),
    };
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        struct kl_ws_parser p;
        struct kl_slice in = bad[i];
        kl_ws_parser_init(&p, LIMIT);
        p.from_server = true;
        assert_int_equal(kl_ws_feed(&p, &in), KL_WS_ON_BAD);
        assert_true(p.reason[0] != '\0');
        kl_ws_parser_deinit(&p);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(known_bytes),
        cmocka_unit_test(every_length_and_split),
        cmocka_unit_test(server_parses_client_frames),
        cmocka_unit_test(invalid_frames_are_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
