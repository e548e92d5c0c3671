/* libkalamdb: runs a KalamDB database inside the calling process.
 *
 * All strings are NUL-terminated UTF-8. Requests and responses are the JSON of POST /v1/api/sql, and events are the
 * JSON messages of the WebSocket protocol. Any thread may call any function. A process can have one database open at a
 * time, and a child process must not use the library after fork() if its parent has used it. */
#ifndef KALAMDB_H
#define KALAMDB_H

#ifdef __cplusplus
extern "C" {
#endif

typedef struct kalam kalam;

/* Result codes. */
enum {
    KALAM_OK = 0,
    KALAM_ERROR = 1,
    KALAM_CLOSED = 2, /* another thread called kalam_close */
};

/* Opens the database in the directory `dir`, and creates both if necessary. `toml` is text in the format of
 * server.toml, or NULL for the defaults. On success, the caller owns *db and closes it with kalam_close. On failure,
 * *db is NULL and *error is a message, which the caller frees with kalam_free. `error` may be NULL. */
int kalam_open(const char *dir, const char *toml, kalam **db, char **error);

/* Runs `request`, such as {"sql":"SELECT $1","params":[1]}, and blocks until it has completed. It runs with the
 * privileges and the partition of the existing account `user`, or of root if `user` is NULL. *response receives the
 * results or the error as JSON in every case, and the caller frees it with kalam_free. `response` may be NULL. */
int kalam_exec(kalam *db, const char *user, const char *request, char **response);

/* Runs the live query `subscription`, such as {"id":"s","sql":"SELECT * FROM t","options":{}}, as `user`, and calls
 * `event` on the calling thread for each message. `json` is valid only during that call. Blocks until `event` returns
 * a value other than 0, and then returns KALAM_OK. If the subscription fails, its last message has the type "error",
 * and the result is KALAM_ERROR. `event` may call any function except kalam_close. */
int kalam_subscribe(
    kalam *db, const char *user, const char *subscription, int (*event)(void *ctx, const char *json), void *ctx);

/* Starts to accept HTTP, WebSocket and PostgreSQL clients at `address`, which is HOST:PORT, and returns immediately.
 * Port 0 selects a free port, and *port receives the port in use. A database can serve one address. On failure, *error
 * is a message, which the caller frees with kalam_free. `port` and `error` may be NULL. */
int kalam_serve(kalam *db, const char *address, int *port, char **error);

/* Completes the running requests, ends the subscriptions, waits until those calls have returned, and frees the
 * database. The caller must ensure that no thread starts a new call, except from an `event` callback. Accepts NULL. */
void kalam_close(kalam *db);

/* Frees a string that the library returned. Accepts NULL. */
void kalam_free(void *string);

#ifdef __cplusplus
}
#endif

#endif
