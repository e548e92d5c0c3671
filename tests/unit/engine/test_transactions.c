/* Tests serializability. Several clients run random transactions concurrently on a SHARED table with a unique index and
 * on a USER table, while rows are being archived. Short transactions run on the writer threads, and long ones run
 * optimistically. Each transaction also inserts its number into a log table, whose _seq gives the commit order. A model
 * that runs the transactions serially in that order must produce the same results and the same final rows.
 *
 * KL_IT_SCALE multiplies the number of transactions, and KL_IT_SEED determines their statements. */
#include "../seed.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "harness.h"

#define KEYS 7
#define CLIENTS 6
#define MAX_STATEMENTS 4 /* maximum number of statements in a transaction */
#define PARTITIONS 3     /* one for the SHARED table, and one for each of the two users of the USER table */

static const char *const users[] = {"ann", "bob"};
static struct harness H;
static uint64_t seed;

/* ---- the model ---- */

struct row {
    bool exists;
    int u; /* value of column u, which is unique in the SHARED table; -1 means NULL */
    long v;
};
struct state {
    struct row rows[PARTITIONS][KEYS];
};

enum kind { INSERT, NOTHING, UPSERT, UPDATE, DELETE, GET, ALL, SUM, COPY, KINDS };
struct statement {
    enum kind kind;
    int part, key, u, v;
    /* For the kind COPY (INSERT ... SELECT), the partition of the source row; `u` then holds that row's key. */
    int from;
};
struct txn {
    struct txn *next;
    int n;
    bool committed;
    struct statement all[MAX_STATEMENTS];
    char results[1024]; /* results of the statements in `all`, without the lines for BEGIN and COMMIT */
};

static int count_changed(struct row *rows, int odd) {
    int n = 0;
    for (int k = 0; k < KEYS; k++) {
        if (rows[k].exists && rows[k].v % 2 == odd) {
            rows[k].v++;
            n++;
        }
    }
    return n;
}

static bool is_taken(const struct state *s, int part, int u) {
    for (int k = 0; part == 0 && u >= 0 && k < KEYS; k++) {
        if (s->rows[0][k].exists && s->rows[0][k].u == u) {
            return true;
        }
    }
    return false;
}

static int put(struct state *s, const struct statement *x, struct row as) {
    /* The row cannot be a duplicate, because the server would then have failed the transaction. */
    assert_false(s->rows[x->part][x->key].exists || is_taken(s, x->part, as.u));
    s->rows[x->part][x->key] = as;
    return 1;
}

static void put_unique(int u, struct kl_buf *out) {
    if (u < 0) {
        kl_buf_puts(out, "NULL");
    } else {
        kl_buf_printf(out, "%d", u);
    }
}

/* Applies a statement to the model, and appends the result that the server must have returned to `out`. */
static void run_in_model(struct state *s, const struct statement *x, struct kl_buf *out) {
    struct row *rows = s->rows[x->part], *r = &rows[x->key], old = *r;
    long sum = 0;
    int n = 0;
    switch (x->kind) {
    case INSERT:
        n = put(s, x, (struct row){true, x->u, x->v});
        break;
    case NOTHING:
        n = r->exists || is_taken(s, x->part, x->u) ? 0 : put(s, x, (struct row){true, x->u, x->v});
        break;
    case UPSERT:
        r->v += r->exists;
        n = r->exists ? 1 : put(s, x, (struct row){true, -1, x->v});
        break;
    case UPDATE:
        r->exists = false;
        n = old.exists ? put(s, x, (struct row){true, x->u, old.v + 1}) : 0;
        break;
    case DELETE:
        n = r->exists;
        r->exists = false;
        break;
    case GET:
        if (r->exists) {
            put_unique(r->u, out);
            kl_buf_printf(out, "|%ld\n", r->v);
        }
        return;
    case ALL:
        n = count_changed(rows, x->v % 2);
        break;
    case SUM:
        for (int k = 0; k < KEYS; k++) {
            n += rows[k].exists;
            sum += rows[k].exists ? rows[k].v : 0;
        }
        kl_buf_printf(out, "%d|%ld\n", n, sum);
        return;
    default:
        r = &s->rows[x->from][x->u];
        n = r->exists ? put(s, x, (struct row){true, -1, r->v + 1}) : 0;
    }
    const char *verb = "Inserted";
    if (x->kind == UPDATE || x->kind == ALL) {
        verb = "Updated";
    } else if (x->kind == DELETE) {
        verb = "Deleted";
    }
    kl_buf_printf(out, "%s %d row(s)\n", verb, n);
}

/* ---- statements as SQL ---- */

static const char *table_of(int part) { return part == 0 ? "m.pool" : "m.own"; }

/* Appends the SQL text of a statement, followed by a semicolon. */
static void put_statement(const struct statement *x, struct kl_buf *sql) {
    const char *t = table_of(x->part);
    switch (x->kind) {
    case INSERT:
    case NOTHING:
        kl_buf_printf(sql, "INSERT INTO %s VALUES (%d, ", t, x->key);
        put_unique(x->u, sql);
        kl_buf_printf(sql, ", %d)%s; ", x->v, x->kind == NOTHING ? " ON CONFLICT DO NOTHING" : "");
        return;
    case UPSERT:
        kl_buf_printf(sql, "INSERT INTO %s AS t VALUES (%d, NULL, %d) ON CONFLICT (id) DO UPDATE SET v = t.v + 1; ", t,
            x->key, x->v);
        return;
    case UPDATE:
        kl_buf_printf(sql, "UPDATE %s SET v = v + 1, u = ", t);
        put_unique(x->u, sql);
        kl_buf_printf(sql, " WHERE id = %d; ", x->key);
        return;
    case DELETE:
        kl_buf_printf(sql, "DELETE FROM %s WHERE id = %d; ", t, x->key);
        return;
    case GET:
        kl_buf_printf(sql, "SELECT u, v FROM %s WHERE id = %d; ", t, x->key);
        return;
    case ALL:
        kl_buf_printf(sql, "UPDATE %s SET v = v + 1 WHERE v %% 2 = %d; ", t, x->v % 2);
        return;
    case SUM:
        kl_buf_printf(sql, "SELECT count(*), coalesce(sum(v), 0) FROM %s; ", t);
        return;
    default: /* the subquery forces optimistic execution of the transaction */
        kl_buf_printf(
            sql, "INSERT INTO %s SELECT %d, NULL, v + 1 FROM %s WHERE id = %d; ", t, x->key, table_of(x->from), x->u);
    }
}

/* ---- clients ---- */

struct client {
    pthread_t thread;
    int number; /* index of the client; even clients run as ann and odd ones as bob */
    int n;
    uint64_t random;
    struct txn *txns;
    size_t conflicts; /* number of transactions that failed with a conflict (SQLSTATE 40001) */
};

static int below(struct client *c, int n) {
    uint64_t z = (c->random += 0x9e3779b97f4a7c15ull);
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9ull;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebull;
    return (int)((z ^ (z >> 31)) % (uint64_t)n);
}

/* Returns a random statement on the SHARED table or on the partition of the client's user. */
static struct statement random_statement(struct client *c) {
    struct statement x = {.kind = (enum kind)below(c, KINDS),
        .part = below(c, 2) * (1 + c->number % 2),
        .key = below(c, KEYS),
        .u = below(c, KEYS + 3) - 3,
        .v = below(c, 50)};
    x.u = KL_MAX(x.u, -1);
    if (x.kind == ALL && below(c, 2)) { /* statements of the kind ALL update many rows, so generate fewer of them */
        x.kind = GET;
    }
    if (x.kind == COPY) {
        x.from = below(c, 2) * (1 + c->number % 2);
        x.u = below(c, KEYS);
    }
    return x;
}

/* Saves the results of a transaction, without the lines for BEGIN, the insert into the log table and COMMIT. */
static void save_results(struct txn *t, const char *text) {
    const char *from = strchr(text, '\n') + 1, *end = strstr(text, "Transaction committed");
    assert_non_null(end);
    do { /* move back to the start of the previous line */
        end--;
    } while (end > from && end[-1] != '\n');
    snprintf(t->results, sizeof(t->results), "%.*s", (int)(end - from), from);
}

/* Runs a random transaction and records it in the client's list. Only conflicts and constraint violations may fail
 * it. */
static void run_transaction(struct client *c, struct answer *a, int number) {
    struct txn *t = kl_xcalloc(1, sizeof(*t));
    struct kl_buf sql = {0};
    t->next = c->txns;
    c->txns = t;
    t->n = 1 + below(c, MAX_STATEMENTS);
    kl_buf_puts(&sql, "BEGIN; ");
    for (int i = 0; i < t->n; i++) {
        t->all[i] = random_statement(c);
        put_statement(&t->all[i], &sql);
    }
    kl_buf_printf(
        &sql, below(c, 3) ? "INSERT INTO m.log SELECT %d; COMMIT" : "INSERT INTO m.log VALUES (%d); COMMIT", number);
    kl_buf_putc(&sql, '\0');
    h_exec(&H, users[c->number % 2], KL_ROLE_SERVICE, sql.data, a);
    t->committed = a->rc == KL_OK;
    c->conflicts += a->rc == KL_E_CONFLICT;
    if (t->committed) {
        save_results(t, a->text);
    } else if (a->rc != KL_E_CONFLICT && a->rc != KL_E_CONSTRAINT) {
        fail_msg("%s\n  failed: %s", sql.data, a->err);
    }
    kl_buf_deinit(&sql);
}

static void *run_client(void *arg) {
    struct client *c = arg;
    struct answer *a = kl_xmalloc(sizeof(*a));
    for (int i = 0; i < c->n; i++) {
        run_transaction(c, a, i * CLIENTS + c->number);
        if (below(c, 50) == 0) {
            h_exec(&H, "root", KL_ROLE_SYSTEM, below(c, 2) ? "STORAGE FLUSH TABLE m.pool" : "STORAGE FLUSH TABLE m.own",
                a);
        }
    }
    free(a);
    return NULL;
}

/* ---- comparison with the model ---- */

static void run_ok(const char *user, const char *sql, struct answer *a) {
    h_exec(&H, user, KL_ROLE_SYSTEM, sql, a);
    if (a->rc != KL_OK) {
        fail_msg("%s: %s", sql, a->err);
    }
}

static void check_results(struct state *s, const struct txn *t, int number) {
    struct kl_buf want = {0};
    for (int i = 0; i < t->n; i++) {
        run_in_model(s, &t->all[i], &want);
    }
    kl_buf_putc(&want, '\0');
    if (strcmp(want.data, t->results) != 0) {
        fail_msg("transaction %d returned\n%sbut serial execution returns\n%s", number, t->results, want.data);
    }
    kl_buf_deinit(&want);
}

/* Checks that the rows of a partition, and the unique index of the SHARED table, match the model. */
static void check_rows(const struct state *s, int part, struct answer *a) {
    const char *user = users[part == 2];
    char sql[200];
    struct kl_buf want = {0};
    for (int k = 0; k < KEYS; k++) {
        const struct row *r = &s->rows[part][k];
        if (r->exists) {
            kl_buf_printf(&want, "%d|", k);
            put_unique(r->u, &want);
            kl_buf_printf(&want, "|%ld\n", r->v);
        }
        snprintf(sql, sizeof(sql), "SELECT count(*) FROM m.pool WHERE u = %d", k); /* reads through the unique index */
        run_ok(user, sql, a);
        assert_int_equal(a->text[0] - '0', is_taken(s, 0, k));
    }
    kl_buf_putc(&want, '\0');
    snprintf(sql, sizeof(sql), "SELECT id, u, v FROM %s ORDER BY id", table_of(part));
    run_ok(user, sql, a);
    assert_string_equal(a->text, want.data);
    kl_buf_deinit(&want);
}

/* Replays the committed transactions in the model in the order of the log table, and checks their results and the final
 * rows. Returns the number of committed transactions. */
static size_t check_all(struct client *clients, int n, struct answer *a) {
    struct txn **by_number = kl_xcalloc((size_t)n * CLIENTS, sizeof(*by_number));
    struct state s = {0};
    size_t committed = 0, found = 0;
    for (int i = 0; i < CLIENTS; i++) {
        int number = (n - 1) * CLIENTS + i;
        for (struct txn *t = clients[i].txns; t != NULL; t = t->next, number -= CLIENTS) {
            by_number[number] = t;
            committed += t->committed;
        }
    }
    char sql[200];
    for (int64_t last = 0; found < committed;) { /* read the log table in pages that fit in the result buffer */
        snprintf(
            sql, sizeof(sql), "SELECT id, _seq FROM m.log WHERE _seq > %lld ORDER BY _seq LIMIT 1000", (long long)last);
        run_ok("root", sql, a);
        assert_true(a->text[0] != '\0');
        for (char *at = a->text; *at != '\0'; found++) {
            int number = (int)strtol(at, &at, 10);
            last = strtoll(at + 1, &at, 10);
            at++;
            assert_true(by_number[number]->committed);
            check_results(&s, by_number[number], number);
        }
    }
    for (int part = 0; part < PARTITIONS; part++) {
        check_rows(&s, part, a);
    }
    free(by_number);
    return committed;
}

/* Starts an engine, runs about `n_txns` transactions (before scaling) from concurrent clients, and checks them against
 * the model. */
static void run_with(unsigned writers, size_t bulk_ops, int n_txns) {
    struct kl_err err;
    struct client clients[CLIENTS];
    struct answer *a = kl_xmalloc(sizeof(*a));
    int n = (int)unit_scaled((unsigned)n_txns) / CLIENTS;
    size_t conflicts = 0;
    H = (struct harness){.writers = writers, .bulk_ops = bulk_ops};
    h_make_dir(&H, "transactions");
    snprintf(H.storage_dir, sizeof(H.storage_dir), "%s/storage", H.dir);
    snprintf(H.temp_dir, sizeof(H.temp_dir), "%s/temp", H.dir);
    assert_int_equal(kl_dir_create(H.storage_dir, 0700, &err), KL_OK);
    assert_int_equal(kl_dir_create(H.temp_dir, 0700, &err), KL_OK);
    assert_int_equal(h_open(&H, &err), KL_OK);
    run_ok("root",
        "CREATE NAMESPACE m; CREATE SHARED TABLE m.log (id INT PRIMARY KEY);"
        "CREATE SHARED TABLE m.pool (id INT PRIMARY KEY, u INT, v BIGINT); CREATE UNIQUE INDEX pool_u ON m.pool (u);"
        "CREATE USER TABLE m.own (id INT PRIMARY KEY, u INT, v BIGINT)",
        a);
    for (int i = 0; i < CLIENTS; i++) {
        clients[i] = (struct client){.number = i, .n = n, .random = seed + (uint64_t)i};
        assert_int_equal(pthread_create(&clients[i].thread, NULL, run_client, &clients[i]), 0);
    }
    for (int i = 0; i < CLIENTS; i++) {
        pthread_join(clients[i].thread, NULL);
        conflicts += clients[i].conflicts;
    }
    size_t committed = check_all(clients, n, a);
    printf("%u writers: %zu committed, %zu conflicts\n", writers, committed, conflicts);
    assert_true(committed > (size_t)n);
    for (int i = 0; i < CLIENTS; i++) {
        for (struct txn *t = clients[i].txns, *next; t != NULL; t = next) {
            next = t->next;
            free(t);
        }
    }
    free(a);
    h_close(&H);
    kl_dir_discard(H.dir);
}

static void one_writer(void **state) { run_with(1, 0, 600); }
static void four_writers(void **state) { run_with(4, 0, 600); }
/* Lowers the threshold for bulk commits, so that even small optimistic transactions are committed by ingesting
 * files. */
static void bulk_commits(void **state) { run_with(4, 2, 300); }

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_writer), cmocka_unit_test(four_writers), cmocka_unit_test(bulk_commits)};
    seed = unit_seed();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
