/* Tests multi-row INSERT: duplicate primary keys are always detected, regardless of the order of the rows. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../base/seeded.h"
#include "harness.h"

#define USERS 3
#define TABLES 6 /* enough tables to overflow a shard's cache of the highest key per partition */
#define KEYS 4000

static struct harness H;
static struct answer A;
static char sql[1 << 16];

static int setup(void **state) {
    struct kl_err err;
    (void)state;
    h_make_dir(&H, "bulk");
    return h_open(&H, &err) == KL_OK ? 0 : -1;
}

static int teardown(void **state) {
    (void)state;
    h_close(&H);
    kl_dir_discard(H.dir);
    return 0;
}

static void exec_ok(const char *user, const char *text) {
    h_exec(&H, user, KL_ROLE_SYSTEM, text, &A);
    if (A.rc != KL_OK) {
        fail_msg("%.300s\n  failed: %s", text, A.err);
    }
}

static int pick(int n) { return (int)seeded_below((uint64_t)n); }

/* ---- model of the expected contents ---- */

struct partition {
    char user[8];
    int table;
    int top; /* highest key inserted so far */
    bool has[KEYS];
};
static struct partition parts[USERS * TABLES];

/* Fills `keys` with the keys of the next INSERT, and returns their number. Most batches ascend from above all existing
 * keys, as in a bulk load. */
static int choose_keys(const struct partition *p, int keys[]) {
    int n = pick(3) == 0 ? 1 : 2 + pick(120), kind = pick(8);
    int first = kind < 5 ? p->top + 1 + pick(3) : pick(KEYS);
    for (int i = 0; i < n; i++) {
        if (kind == 7) {
            keys[i] = pick(KEYS);
        } else if (kind == 6) {
            keys[i] = first - i;
        } else {
            keys[i] = first + i;
        }
        if (kind == 4 && i == n / 2) {
            keys[i] = pick(KEYS); /* one possible duplicate among many new keys */
        }
        keys[i] = keys[i] < 0 ? 0 : keys[i] % KEYS;
    }
    return n;
}

/* Appends an INSERT to `sql`, and stores the partition's contents after that INSERT in `after`. Returns true if any key
 * is a duplicate. */
static bool add_insert(const struct partition *p, int *at, struct partition *after) {
    int keys[122], n = choose_keys(p, keys);
    bool duplicate = false;
    *after = *p;
    *at += sprintf(sql + *at, "INSERT INTO k.t%d (id, v) VALUES ", p->table);
    for (int i = 0; i < n; i++) {
        *at += sprintf(sql + *at, "%s(%d, 'v')", i > 0 ? ", " : "", keys[i]);
        duplicate |= after->has[keys[i]];
        after->has[keys[i]] = true;
        after->top = KL_MAX(after->top, keys[i]);
    }
    *at += sprintf(sql + *at, ";");
    return duplicate;
}

/* Runs one INSERT into `p`, or a transaction that inserts into `p` and `q` and then commits or rolls back. Both
 * partitions must belong to the same user. */
static void insert(struct partition *p, struct partition *q) {
    static struct partition after_p, after_q;
    /* kind is 0 for a committed transaction, 1 for a rolled-back one, and otherwise a single statement */
    int at = 0, kind = pick(6);
    at += sprintf(sql, "%s", kind < 2 ? "BEGIN;" : "");
    bool duplicate = add_insert(p, &at, &after_p);
    if (kind < 2) {
        duplicate = add_insert(q == p ? &after_p : q, &at, &after_q) || duplicate;
        sprintf(sql + at, "%s;", kind == 0 ? "COMMIT" : "ROLLBACK");
    }
    h_exec(&H, p->user, KL_ROLE_USER, sql, &A);
    if (A.rc != (duplicate ? KL_E_CONSTRAINT : KL_OK)) {
        fail_msg(
            "%.200s\n  returned %d (%s), but the keys were %s", sql, A.rc, A.err, duplicate ? "duplicates" : "new");
    }
    if (!duplicate && kind != 1) {
        *p = after_p;
    }
    if (!duplicate && kind == 0) {
        *q = after_q;
    }
}

static void remove_some(struct partition *p) {
    int from = pick(2) == 0 ? p->top - pick(50) : pick(KEYS), to = from + pick(60);
    sprintf(sql, "DELETE FROM k.t%d WHERE id BETWEEN %d AND %d", p->table, from, to);
    h_exec(&H, p->user, KL_ROLE_USER, sql, &A);
    assert_int_equal(A.rc, KL_OK);
    for (int i = KL_MAX(from, 0); i <= to && i < KEYS; i++) {
        p->has[i] = false;
    }
}

static void check(const struct partition *p) {
    long long n = 0, sum = 0;
    char expected[64];
    for (int i = 0; i < KEYS; i++) {
        n += p->has[i];
        sum += p->has[i] ? i : 0;
    }
    sprintf(sql, "SELECT count(*), coalesce(sum(id), 0) FROM k.t%d", p->table);
    exec_ok(p->user, sql);
    sprintf(expected, "%lld|%lld\n", n, sum);
    assert_string_equal(A.text, expected);
}

/* Runs random inserts and deletes, and compares each result and the final contents with the model. */
static void duplicate_keys_are_detected(void **state) {
    (void)state;
    exec_ok("root", "CREATE NAMESPACE k");
    for (int t = 0; t < TABLES; t++) {
        sprintf(sql, "CREATE TABLE k.t%d (id INT PRIMARY KEY, v TEXT) WITH (TYPE='USER')", t);
        exec_ok("root", sql);
    }
    for (int i = 0; i < USERS * TABLES; i++) {
        parts[i] = (struct partition){.table = i % TABLES, .top = -1};
        sprintf(parts[i].user, "u%d", i / TABLES);
    }
    for (int i = 0; i < 1500; i++) {
        struct partition *p = &parts[pick(pick(2) == 0 ? 2 : USERS * TABLES)];
        if (pick(5) == 0) {
            remove_some(p);
        } else {
            insert(p, &parts[(p - parts) / TABLES * TABLES + pick(2)]);
        }
    }
    for (int i = 0; i < USERS * TABLES; i++) {
        check(&parts[i]);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(duplicate_keys_are_detected, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
