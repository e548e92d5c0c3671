/* Inserts the chat messages of chat.h into a KalamDB table, or prints them in the format of PostgreSQL's COPY.
 *
 *   --rows N --first-id ID --port N --tokens FILE --table NAME
 *   --rows N --first-id ID                                       prints to standard output
 *
 * Each token gets its own connection and an equal share of the rows, which are inserted 1,000 per statement. The table
 * must have the columns id, conversation, sender, content and sent_at. */
#include "chat.h"
#include "http.h"
#include "options.h"
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define ROWS_PER_STATEMENT 1000
#define ROW_MAX (KL_BENCH_CHAT_MAX + 128)

static int port;
static const char *table;

struct share {
    pthread_t thread;
    const char *token;
    uint64_t first, rows;
};

static size_t put_row(char *at, const char *format, uint64_t id) {
    struct kl_bench_message m;
    struct tm tm;
    char time_text[32];
    kl_bench_chat(id, &m);
    time_t seconds = (time_t)(m.sent_us / 1000000);
    gmtime_r(&seconds, &tm);
    strftime(time_text, sizeof(time_text), "%F %T", &tm);
    return (size_t)sprintf(at, format, (unsigned long long)m.id, (unsigned long long)m.conversation,
        (unsigned long long)m.sender, m.text, time_text, (int)(m.sent_us % 1000000));
}

/* Thread function: inserts one token's share of the rows over its own connection. */
static void *insert_share(void *arg) {
    const struct share *s = arg;
    char *sql = kl_bench_alloc(512 + (size_t)ROWS_PER_STATEMENT * ROW_MAX);
    int fd = kl_bench_connect(port);
    for (uint64_t done = 0; done < s->rows;) {
        size_t request_len, len = (size_t)sprintf(
                                sql, "INSERT INTO %.200s (id, conversation, sender, content, sent_at) VALUES ", table);
        for (unsigned i = 0; i < ROWS_PER_STATEMENT && done < s->rows; i++, done++) {
            len += put_row(
                sql + len, i ? ",(%llu,%llu,%llu,'%s','%s.%06d')" : "(%llu,%llu,%llu,'%s','%s.%06d')", s->first + done);
        }
        char *request = kl_bench_http_sql(s->token, sql, &request_len);
        kl_bench_round_trip(fd, request, request_len);
        free(request);
    }
    close(fd);
    free(sql);
    return NULL;
}

static void insert_rows(char **tokens, size_t n, uint64_t first, uint64_t rows) {
    struct share *shares = kl_bench_alloc(n * sizeof(*shares));
    for (size_t i = 0; i < n; i++) {
        uint64_t from = rows * i / n, to = rows * (i + 1) / n;
        shares[i] = (struct share){.token = tokens[i], .first = first + from, .rows = to - from};
        if (pthread_create(&shares[i].thread, NULL, insert_share, &shares[i]) != 0) {
            kl_bench_die("cannot start a thread");
        }
    }
    for (size_t i = 0; i < n; i++) {
        pthread_join(shares[i].thread, NULL);
    }
    free(shares);
}

static void print_rows(uint64_t first, uint64_t rows) {
    char line[ROW_MAX];
    for (uint64_t i = 0; i < rows; i++) {
        size_t len = put_row(line, "%llu\t%llu\t%llu\t%s\t%s.%06d\n", first + i);
        if (fwrite(line, 1, len, stdout) != len) {
            kl_bench_die("cannot write to standard output");
        }
    }
}

int main(int argc, char **argv) {
    uint64_t rows = 0, first = 1;
    char **tokens = NULL;
    size_t n_tokens = 0;
    const struct kl_bench_option options[] = {KL_BENCH_NUMBER("rows", &rows, 1, 1000000000, .needed = true),
        KL_BENCH_NUMBER("first-id", &first, 1, 1000000000000000000ULL), KL_BENCH_INT("port", &port, 1, 65535),
        KL_BENCH_LINES("tokens", &tokens, &n_tokens), KL_BENCH_TEXT("table", &table), {0}};
    kl_bench_options(argc, argv, options);
    if (port != 0 && (n_tokens == 0 || table == NULL)) {
        kl_bench_die("--port needs --tokens and --table");
    }
    if (port != 0) {
        insert_rows(tokens, n_tokens, first, rows);
    } else {
        print_rows(first, rows);
    }
    return 0;
}
