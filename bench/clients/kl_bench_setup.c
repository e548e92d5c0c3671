/* Prepares a new server for the benchmarks: creates the namespace, the tables, the users with their tokens, and the
 * rows for lookups.
 *
 *   --port N --root-token FILE --users N --tokens OUT --rows N
 *
 * The tokens are written to OUT, one per line. The rows for lookups (bench.lookup) belong to the first user. */
#include "http.h"
#include "options.h"
#include <stdlib.h>
#include <string.h>

#define ROWS_PER_STATEMENT 1000
#define FIRST_ID 100000000ULL
#define CONTENT "The quick brown fox jumps over the lazy dog while the database keeps every word it is given."

static const char *const tables[] = {"bench.messages", "bench.lookup", "bench.live"};

static void create_tables(int port, const char *root) {
    free(kl_bench_sql(port, root, "CREATE NAMESPACE IF NOT EXISTS bench", NULL));
    for (size_t i = 0; i < sizeof(tables) / sizeof(tables[0]); i++) {
        char sql[512];
        snprintf(sql, sizeof(sql),
            "CREATE TABLE %s (id BIGINT PRIMARY KEY, conversation_id BIGINT NOT NULL, role_id TEXT "
            "NOT NULL, "
            "content TEXT NOT NULL, created_at TIMESTAMP DEFAULT NOW()) WITH (TYPE = 'USER')",
            tables[i]);
        free(kl_bench_sql(port, root, sql, NULL));
    }
}

static char *log_in(int port, const char *user, const char *password) {
    char body[256];
    snprintf(body, sizeof(body), "{\"user\":\"%s\",\"password\":\"%s\"}", user, password);
    char *response = kl_bench_post(port, "/v1/api/auth/login", NULL, body, NULL);
    char *at = strstr(response, "\"access_token\":\"");
    if (at == NULL) {
        kl_bench_die("the login response has no access_token: %.300s", response);
    }
    at += strlen("\"access_token\":\"");
    char *token = strndup(at, strcspn(at, "\""));
    free(response);
    return token;
}

/* Creates the users, logs each one in, and writes their tokens to the file `out`. Stores the first token in
 * *ret_first. */
static void create_users(int port, const char *root, unsigned users, const char *out, char **ret_first) {
    FILE *f = fopen(out, "we");
    if (f == NULL) {
        kl_bench_die("%s cannot be written", out);
    }
    for (unsigned i = 0; i < users; i++) {
        char name[32], password[64], sql[256];
        snprintf(name, sizeof(name), "bench%u", i);
        snprintf(password, sizeof(password), "Only-For-Bench-%u", i);
        snprintf(sql, sizeof(sql), "CREATE USER '%s' WITH PASSWORD '%s' ROLE 'user'", name, password);
        free(kl_bench_sql(port, root, sql, NULL));
        char *token = log_in(port, name, password);
        fprintf(f, "%s\n", token);
        if (i == 0) {
            *ret_first = token;
        } else {
            free(token);
        }
    }
    if (fclose(f) != 0) {
        kl_bench_die("%s cannot be written", out);
    }
}

static void load_rows(int port, const char *token, uint64_t rows) {
    size_t size = ROWS_PER_STATEMENT * (strlen(CONTENT) + 64) + 256;
    char *sql = kl_bench_alloc(size);
    for (uint64_t done = 0; done < rows;) {
        size_t len =
            (size_t)snprintf(sql, size, "INSERT INTO bench.lookup (id, conversation_id, role_id, content) VALUES");
        for (unsigned i = 0; i < ROWS_PER_STATEMENT && done < rows; i++, done++) {
            len += (size_t)snprintf(sql + len, size - len, "%s (%llu, %llu, 'user', '%s')", i ? "," : "",
                (unsigned long long)(FIRST_ID + done), (unsigned long long)(done % 100), CONTENT);
        }
        free(kl_bench_sql(port, token, sql, NULL));
    }
    free(sql);
}

int main(int argc, char **argv) {
    int port = 0;
    unsigned users = 64;
    uint64_t rows = 100000;
    const char *out = NULL;
    char *root = NULL, *first = NULL;
    const struct kl_bench_option options[] = {KL_BENCH_PORT(&port), KL_BENCH_LINE("root-token", &root, .needed = true),
        KL_BENCH_TEXT("tokens", &out, .needed = true), /* file to which the users' tokens are written */
        KL_BENCH_INT("users", &users, 1, 100000), KL_BENCH_NUMBER("rows", &rows, 0, 100000000), {0}};
    kl_bench_options(argc, argv, options);
    create_tables(port, root);
    create_users(port, root, users, out, &first);
    load_rows(port, first, rows);
    return 0;
}
