/* Tests the list that backs system.queries and system.transactions: iteration order and concurrent access. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "storage/jobs/running.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

static enum kl_rc count(void *ctx, struct kl__running *e) {
    (void)e;
    ++*(int *)ctx;
    return KL_OK;
}

static enum kl_rc ids(void *ctx, struct kl__running *e) {
    strcat(ctx, KL_CONTAINER_OF(e, struct kl__txn_entry, running)->id);
    return strlen(ctx) < 2 ? KL_OK : KL_E_END;
}

/* Checks that entries are visited in insertion order, that iteration can stop early, and that removal is idempotent. */
static void transactions(void **state) {
    (void)state;
    struct kl__running_list *l = kl__running_list_new();
    struct kl__txn_entry a = {.id = "a"}, b = {.id = "b"}, c = {.id = "c"};
    char text[8] = "";
    int n = 0;
    kl__running_leave(l, &a.running); /* removing an entry that was never added does nothing */
    kl__running_enter(l, &a.running);
    kl__running_enter(l, &b.running);
    kl__running_enter(l, &c.running);
    assert_int_equal(kl__running_each(l, ids, text), KL_E_END);
    assert_string_equal(text, "ab");
    kl__running_leave(l, &b.running);
    kl__running_leave(l, &b.running);
    kl__running_leave(l, &a.running);
    assert_int_equal(kl__running_each(l, count, &n), KL_OK);
    assert_int_equal(n, 1);
    kl__running_leave(l, &c.running);
    kl__running_list_free(l);
    kl__running_list_free(NULL);
}

static void *churn(void *arg) {
    struct kl__running_list *l = arg;
    for (int i = 0; i < 20000; i++) {
        struct kl__txn_entry e = {.id = "x"};
        int n = 0;
        kl__running_enter(l, &e.running);
        if (i % 64 == 0) {
            (void)kl__running_each(l, count, &n);
            assert_in_range(n, 1, 4);
        }
        kl__running_leave(l, &e.running);
    }
    return NULL;
}

static void threads(void **state) {
    (void)state;
    struct kl__running_list *l = kl__running_list_new();
    pthread_t t[4];
    int n = 0;
    for (size_t i = 0; i < KL_LEN(t); i++) {
        assert_int_equal(pthread_create(&t[i], NULL, churn, l), 0);
    }
    for (size_t i = 0; i < KL_LEN(t); i++) {
        pthread_join(t[i], NULL);
    }
    (void)kl__running_each(l, count, &n);
    assert_int_equal(n, 0);
    kl__running_list_free(l);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(transactions), cmocka_unit_test(threads)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
