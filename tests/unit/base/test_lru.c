/* Tests the order, the accounting and the limits of struct kl_lru. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/lru.h"

struct item {
    char name;
    struct kl_lru_link lru;
};

/* Checks the names from the least to the most recently used, in both directions, and the totals. */
static void assert_items(const struct kl_lru *l, const char *names, size_t bytes) {
    size_t n = 0;
    KL_LRU_EACH (struct item, e, l) {
        assert_int_equal(e->name, names[n++]);
    }
    assert_int_equal(names[n], 0);
    assert_int_equal(l->count, n);
    KL_LRU_EACH_RECENT (struct item, e, l) {
        assert_int_equal(e->name, names[--n]);
    }
    assert_int_equal(n, 0);
    assert_int_equal(l->bytes, bytes);
}

/* Fills a list to each limit, reorders it, and overwrites its entries while iterating. */
static void tracks_order_and_limits(void **state) {
    struct item a = {.name = 'a'}, b = {.name = 'b'}, c = {.name = 'c'};
    struct kl_lru l;
    kl_lru_init(&l, 3, 100);
    assert_false(kl_lru_is_full(&l, 101));
    kl_lru_add(&l, &a.lru, 10);
    kl_lru_add(&l, &b.lru, 20);
    assert_false(kl_lru_is_full(&l, 70));
    assert_true(kl_lru_is_full(&l, 71));
    kl_lru_add(&l, &c.lru, 30);
    assert_true(kl_lru_is_full(&l, 0));

    kl_lru_touch(&l, &c.lru);
    kl_lru_touch(&l, &a.lru);
    kl_lru_resize(&l, &b.lru, 5);
    assert_items(&l, "bca", 45);
    kl_lru_demote(&l, &c.lru);
    assert_items(&l, "cba", 45);
    assert_ptr_equal(KL_LRU_OLDEST(struct item, &l), &c);

    KL_LRU_EACH (struct item, e, &l) {
        kl_lru_remove(&l, &e->lru);
        *e = (struct item){0};
    }
    assert_items(&l, "", 0);
    assert_null(KL_LRU_OLDEST(struct item, &l));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(tracks_order_and_limits)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
