/* Tests the records that a TLS stream frames itself, with OpenSSL as the peer. */
#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <cmocka.h>

#include "net/core/tls_stream.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#define CONTENT_MAX SSL3_RT_MAX_PLAIN_LENGTH

static const char *const suites[] = {
    "TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"};
static SSL_CTX *server_context, *client_context;
static struct kl_net__tls_ciphers ciphers;
static char content[CONTENT_MAX], got[CONTENT_MAX];
static uint8_t wire[2 * CONTENT_MAX];

struct pair {
    int fds[2]; /* the client's and the server's */
    SSL *client;
    struct kl_net__tls_stream *server;
};

static void close_pair(struct pair *p) {
    SSL_free(p->client);
    kl_net__tls_stream_free(p->server);
    close(p->fds[0]);
    close(p->fds[1]);
}
#define scoped_pair __attribute__((cleanup(close_pair))) struct pair

/* Completes a handshake. The client's later output stays in memory until a test takes it. */
static struct pair open_pair(const char *suite, size_t tickets, uint8_t fragment) {
    struct pair p = {.client = SSL_new(client_context)};
    SSL *ssl = SSL_new(server_context);
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, p.fds), 0);
    assert_true(SSL_set_fd(p.client, p.fds[0]) && SSL_set_ciphersuites(p.client, suite) &&
                SSL_set_tlsext_max_fragment_length(p.client, fragment) && SSL_set_num_tickets(ssl, tickets));
    SSL_set_accept_state(ssl);
    p.server = kl_net__tls_stream_new(ssl, p.fds[1], &ciphers);

    int error = SSL_ERROR_WANT_READ;
    for (int i = 0; i < 4 && error == SSL_ERROR_WANT_READ; i++) {
        (void)SSL_connect(p.client);
        error = kl_net__tls_stream_handshake(p.server);
    }
    assert_int_equal(error, SSL_ERROR_NONE);
    SSL_set0_wbio(p.client, BIO_new(BIO_s_mem()));
    return p;
}

/* Moves the client's output to `wire`, and returns its length. */
static size_t take_output(struct pair *p) { return (size_t)BIO_read(SSL_get_wbio(p->client), wire, sizeof wire); }

static size_t encrypt_content(struct pair *p, size_t len) {
    assert_int_equal(SSL_write(p->client, content, (int)len), len);
    return take_output(p);
}

/* Sends bytes to the server, and returns the result of one read. */
static ssize_t deliver(struct pair *p, const uint8_t *bytes, size_t len) {
    assert_int_equal(write(p->fds[0], bytes, len), len);
    memset(got, 0, sizeof got);
    return kl_net__tls_stream_read(p->server, got);
}

static void expect_at_client(struct pair *p, size_t len) {
    assert_int_equal(SSL_read(p->client, got, sizeof got), len);
    assert_memory_equal(got, content, len);
}

static void exchange(struct pair *p, size_t len) {
    assert_int_equal(deliver(p, wire, encrypt_content(p, len)), len);
    assert_memory_equal(got, content, len);
    assert_int_equal(kl_net__tls_stream_write(p->server, content, len), len);
    expect_at_client(p, len);
}

/* Asserts that the server has sent a fatal alert, and neither reads nor writes any more. */
static void expect_alert(struct pair *p, int description) {
    assert_int_equal(deliver(p, wire, encrypt_content(p, 1)), -1);
    assert_int_equal(kl_net__tls_stream_write(p->server, content, 1), -1);
    assert_true(SSL_read(p->client, got, sizeof got) <= 0);
    assert_int_equal(ERR_GET_REASON(ERR_get_error()), SSL_AD_REASON_OFFSET + description);
    ERR_clear_error();
}

static void every_suite_works_without_openssl_state(void **state) {
    for (size_t i = 0; i < KL_LEN(suites); i++) {
        scoped_pair p = open_pair(suites[i], i + 1, 0);
        scoped_pair other = open_pair(suites[i], 1, 0); /* shares the cipher context */
        assert_null(kl_net__tls_stream_ssl(p.server));
        for (size_t len = 1; len < 300; len++) { /* the sequence number grows beyond one byte */
            exchange(&p, len);
            exchange(&other, CONTENT_MAX + 1 - len);
        }
        assert_true(SSL_set_block_padding(p.client, 4096));
        exchange(&p, 1);
        exchange(&p, CONTENT_MAX - 10);
    }
}

static void other_connections_stay_with_openssl(void **state) {
    scoped_pair without_tickets = open_pair(suites[0], 0, 0);
    scoped_pair small_records = open_pair(suites[0], 1, TLSEXT_max_fragment_length_512);
    scoped_pair rare_suite = open_pair("TLS_AES_128_CCM_SHA256", 1, 0);
    struct pair *all[] = {&without_tickets, &small_records, &rare_suite};
    for (size_t i = 0; i < KL_LEN(all); i++) {
        assert_non_null(kl_net__tls_stream_ssl(all[i]->server));
        exchange(all[i], 100);
    }
}

static void a_record_can_arrive_in_parts(void **state) {
    scoped_pair p = open_pair(suites[0], 1, 0);
    for (size_t step = 1; step < 70; step++) {
        size_t len = encrypt_content(&p, 40), at = 0;
        for (; at + step < len; at += step) {
            assert_int_equal(deliver(&p, wire + at, step), 0);
        }
        assert_int_equal(deliver(&p, wire + at, len - at), 40);
        assert_memory_equal(got, content, 40);
    }
    assert_int_equal(deliver(&p, wire, encrypt_content(&p, 40) - 1), 0);
    shutdown(p.fds[0], SHUT_WR);
    assert_int_equal(kl_net__tls_stream_read(p.server, got), -1);
}

static void a_write_continues_after_a_full_socket(void **state) {
    scoped_pair p = open_pair(suites[1], 1, 0);
    assert_int_equal(setsockopt(p.fds[1], SOL_SOCKET, SO_SNDBUF, &(int){2048}, sizeof(int)), 0);
    for (int i = 0; i < 10; i++) {
        /* A retry may offer more bytes, but completes only the record that has begun. */
        ssize_t n = kl_net__tls_stream_write(p.server, content, 15000);
        assert_int_equal(n, 0);
        while (n == 0) {
            assert_true(SSL_read(p.client, got, sizeof got) < 0);
            n = kl_net__tls_stream_write(p.server, content, CONTENT_MAX);
        }
        assert_int_equal(n, 15000);
        expect_at_client(&p, 15000);
    }
}

/* The server updates its own key only if the client requests that. */
static void keys_can_be_updated(void **state) {
    for (size_t i = 0; i < KL_LEN(suites); i++) {
        scoped_pair p = open_pair(suites[i], 1, 0);
        for (int round = 0; round < 4; round++) {
            int request = round % 2 ? SSL_KEY_UPDATE_REQUESTED : SSL_KEY_UPDATE_NOT_REQUESTED;
            exchange(&p, 10);
            assert_true(SSL_key_update(p.client, request) && SSL_do_handshake(p.client) == 1);
            assert_int_equal(deliver(&p, wire, take_output(&p)), 0);

            /* A record adds 22 bytes, and the server's own KeyUpdate has 5. */
            assert_int_equal(kl_net__tls_stream_write(p.server, content, 10), 10);
            assert_int_equal(recv(p.fds[0], wire, sizeof wire, MSG_PEEK), round % 2 ? 32 + 27 : 32);
            expect_at_client(&p, 10);
        }
        exchange(&p, 10);
    }
}

/* Modifies each byte of a record in turn. No content may reach the caller. */
static void modified_and_replayed_records_are_rejected(void **state) {
    for (size_t i = 0; i < KL_LEN(suites); i++) {
        for (size_t at = 0; at < 4 + 22; at++) {
            scoped_pair p = open_pair(suites[i], 1, 0);
            size_t len = encrypt_content(&p, 4);
            wire[at] ^= at == 4 ? 0x10 : 0x80; /* the length becomes too large, or too small for a tag */
            assert_int_equal(deliver(&p, wire, len), -1);
            assert_int_equal(got[1], 0);
            static const int header_alerts[] = {[0] = SSL_AD_UNEXPECTED_MESSAGE, [3] = SSL_AD_RECORD_OVERFLOW};
            expect_alert(&p, at == 0 || at == 3 ? header_alerts[at] : SSL_AD_BAD_RECORD_MAC);
        }
        scoped_pair p = open_pair(suites[i], 1, 0);
        size_t len = encrypt_content(&p, 4);
        assert_int_equal(deliver(&p, wire, len), 4);
        assert_int_equal(deliver(&p, wire, len), -1);
        expect_alert(&p, SSL_AD_BAD_RECORD_MAC);
    }
}

static void each_direction_closes_separately(void **state) {
    scoped_pair p = open_pair(suites[2], 1, 0);
    assert_int_equal(SSL_shutdown(p.client), 0);
    assert_int_equal(deliver(&p, wire, take_output(&p)), -1);
    assert_int_equal(kl_net__tls_stream_write(p.server, content, 10), 10);
    expect_at_client(&p, 10);

    kl_net__tls_stream_end(p.server);
    kl_net__tls_stream_end(p.server);
    assert_int_equal(SSL_get_error(p.client, SSL_read(p.client, got, sizeof got)), SSL_ERROR_ZERO_RETURN);
    assert_int_equal(recv(p.fds[0], wire, sizeof wire, 0), -1);
    assert_int_equal(kl_net__tls_stream_write(p.server, content, 10), -1);
}

/* Creates the contexts of both peers, with a self-signed certificate, and the content that they exchange. */
static int create_contexts(void **state) {
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *cert = X509_new();
    server_context = SSL_CTX_new(TLS_server_method());
    client_context = SSL_CTX_new(TLS_client_method());
    SSL_CTX_set_keylog_callback(server_context, kl_net__tls_stream_on_secret);
    bool ok = X509_gmtime_adj(X509_getm_notBefore(cert), 0) && X509_gmtime_adj(X509_getm_notAfter(cert), 3600) &&
              X509_set_pubkey(cert, key) && X509_sign(cert, key, EVP_sha256()) &&
              SSL_CTX_use_cert_and_key(server_context, cert, key, NULL, 1) &&
              SSL_CTX_set_ciphersuites(server_context, "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:"
                                                       "TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_CCM_SHA256");
    X509_free(cert);
    EVP_PKEY_free(key);
    for (size_t i = 0; i < sizeof content; i++) {
        content[i] = (char)(i % 7); /* content that ends with zeros must not be taken for padding */
    }
    return ok ? 0 : -1;
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_suite_works_without_openssl_state),
        cmocka_unit_test(other_connections_stay_with_openssl),
        cmocka_unit_test(a_record_can_arrive_in_parts),
        cmocka_unit_test(a_write_continues_after_a_full_socket),
        cmocka_unit_test(keys_can_be_updated),
        cmocka_unit_test(modified_and_replayed_records_are_rejected),
        cmocka_unit_test(each_direction_closes_separately),
    };
    int failed = cmocka_run_group_tests(tests, create_contexts, NULL);
    kl_net__tls_ciphers_deinit(&ciphers);
    SSL_CTX_free(server_context);
    SSL_CTX_free(client_context);
    return failed;
}
