/* A minimal HTTP/1.1 client for loopback connections, which adds little overhead to a measurement. It is meant for
 * single-threaded use. */
#ifndef KL_BENCH_HTTP_H
#define KL_BENCH_HTTP_H

#include "common.h"

/* Returns a blocking socket that is connected to 127.0.0.1:port, with TCP_NODELAY set. */
int kl_bench_connect(int port);
/* Like kl_bench_connect, but selects the source address by the connection number `n`, because a large number of
 * connections needs more ports than one address has. */
int kl_bench_connect_nth(int port, unsigned n);
/* Puts the socket into nonblocking mode. */
void kl_bench_set_nonblocking(int fd);
/* Sends all `len` bytes, waiting if necessary even on a nonblocking socket. */
void kl_bench_send(int fd, const char *data, size_t len);

/* Builds a keep-alive POST request with a JSON body. `token` may be NULL. The caller frees the result. */
char *kl_bench_http_post(const char *path, const char *token, const char *body, size_t body_len, size_t *ret_len);
/* Like kl_bench_http_post, but adds `headers`, each of which must end with CRLF. */
char *kl_bench_http_post_with(
    const char *path, const char *token, const char *headers, const char *body, size_t body_len, size_t *ret_len);

/* Builds a POST request that runs `sql`. The caller frees the result. */
char *kl_bench_http_sql(const char *token, const char *sql, size_t *ret_len);

struct kl_bench_response {
    int status;
    size_t head_len; /* length of the headers, including the empty line after them */
    size_t body_len;
};
/* Parses the response at the start of `in`. Returns false if it is incomplete. Exits if it has no Content-Length. */
bool kl_bench_http_parse(const char *in, size_t len, struct kl_bench_response *ret);

/* Returns the length of the response at the start of `in`, or 0 if it is incomplete. Exits if the status is not 200. */
size_t kl_bench_http_consume(const char *in, size_t len);

/* Runs `sql` on a new connection and waits for the response. Returns the response body, which the caller frees. If
 * `ret_status` is NULL, exits on any status other than 200. */
char *kl_bench_sql(int port, const char *token, const char *sql, int *ret_status);
/* Like kl_bench_sql, but posts an arbitrary body to an arbitrary path. */
char *kl_bench_post(int port, const char *path, const char *token, const char *body, int *ret_status);

/* Sends a request on an open connection and waits for the response, which is discarded. Exits if the status is not
 * 200. */
void kl_bench_round_trip(int fd, const char *request, size_t len);

/* Returns the JSON body {"sql":"..."} for a statement. The caller frees it. */
char *kl_bench_sql_body(const char *sql);

#endif
