/* Tests the order in which the rounds of a writer thread serve accounts. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "storage/writer/turns.h"

#define BARRIER '#'
#define TRUSTED 'T'

static int64_t now_ms = 1000;
static struct kl__turn_counts counts;

static int64_t mono_ns(void *ctx) { return now_ms * 1000000; }

/* Posts a task for each character of `accounts`, and returns their order of service, with a space after each round.
 * Checks that the tasks of each account keep their order. The caller frees the result. */
static struct kl_buf serve(const char *accounts, int64_t task_ms) {
    static struct kl_task tasks[2 * KL__DRAIN_MAX];
    const struct kl_task *latest[128] = {0};
    struct kl_mailbox box;
    kl_mailbox_init(&box, KL_LEN(tasks));
    for (size_t i = 0; accounts[i] != '\0'; i++) {
        uint64_t account = accounts[i] == TRUSTED ? KL__EVERY_TURN : (uint64_t)accounts[i];
        if (account == BARRIER) {
            assert_int_equal(kl_mailbox_post(&box, &tasks[i]), KL_OK);
        } else {
            assert_int_equal(kl__post_in_turn(&box, &counts, &tasks[i], account), KL_OK);
        }
    }

    struct kl_buf order = {0};
    struct kl__round round;
    do {
        kl__round_begin(&round, kl_mailbox_take(&box, SIZE_MAX));
        for (const struct kl_task *t; (t = kl__round_next(&round)) != NULL; now_ms += task_ms) {
            uint8_t account = (uint8_t)accounts[t - tasks];
            assert_true(latest[account] == NULL || latest[account] < t);
            latest[account] = t;
            kl_buf_append(&order, &account, 1);
        }
        kl_buf_append(&order, " ", 1);
    } while (kl__round_end(&round, &box));
    kl_mailbox_deinit(&box);
    return order;
}

static void check_order(const char *accounts, int64_t task_ms, const char *expected) {
    kl_auto_buf order = serve(accounts, task_ms);
    kl_buf_append(&order, "", 1);
    assert_string_equal(kl_buf_view(&order).ptr, expected);
}

static void cheap_writes_share_a_round(void **state) { check_order("eeee#eea", 1, "eeee#eea "); }

static void accounts_take_turns_once_a_round_is_late(void **state) {
    check_order("eeeeemmmttta", KL__ROUND_MS / 2, "eemta eemt emt ");
}

static void trusted_writes_are_never_postponed(void **state) { check_order("eeTeTT", KL__ROUND_MS, "eTTT e e "); }

static void no_write_passes_a_barrier(void **state) { check_order("eeem#aT", KL__ROUND_MS, "em e e#aT "); }

static void a_round_has_a_maximum_size(void **state) {
    char accounts[KL__DRAIN_MAX + 2] = {0};
    memset(accounts, TRUSTED, KL__DRAIN_MAX + 1);
    kl_auto_buf order = serve(accounts, 0);
    assert_true(kl_slice_eq_str(kl_slice_from(kl_buf_view(&order), KL__DRAIN_MAX), " T "));
}

/* Posts tasks of an account until one is rejected, and returns the number of accepted ones. */
static size_t post_until_full(struct kl_mailbox *box, uint64_t account) {
    static struct kl_task task; /* each turn has its own link */
    size_t n = 0;
    enum kl_rc rc;
    while ((rc = kl__post_in_turn(box, &counts, &task, account)) == KL_OK) {
        n++;
    }
    assert_int_equal(rc, KL_E_OVERLOADED);
    return n;
}

/* Checks that a full writer rejects the account that has filled it before others, and that it stays bounded. */
static void a_full_writer_accepts_other_accounts(void **state) {
    struct kl_mailbox box;
    struct kl__round round;
    struct kl_task barrier = {0};
    kl_mailbox_init(&box, KL__WRITER_TASKS_MAX);
    assert_int_equal(post_until_full(&box, 1), KL__WRITER_BOX);

    /* The limit also holds while a round has dequeued the backlog. */
    kl__round_begin(&round, kl_mailbox_take(&box, SIZE_MAX));
    assert_int_equal(post_until_full(&box, 1), 0);
    assert_true(kl__round_end(&round, &box));

    for (uint64_t account = 2; account < 1000; account++) {
        size_t n = post_until_full(&box, account);
        assert_in_range(n, account < 300, KL__WRITER_BOX / 64);
    }
    assert_int_equal(kl_mailbox_count(&box), 2 * KL__WRITER_BOX);
    assert_int_equal(kl_mailbox_post(&box, &barrier), KL_OK);

    do {
        kl__round_begin(&round, kl_mailbox_take(&box, SIZE_MAX));
        while (kl__round_next(&round) != NULL) {
        }
    } while (kl__round_end(&round, &box));
    assert_memory_equal(&counts, &(struct kl__turn_counts){0}, sizeof(counts));
    kl_mailbox_deinit(&box);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cheap_writes_share_a_round),
        cmocka_unit_test(accounts_take_turns_once_a_round_is_late),
        cmocka_unit_test(trusted_writes_are_never_postponed),
        cmocka_unit_test(no_write_passes_a_barrier),
        cmocka_unit_test(a_round_has_a_maximum_size),
        cmocka_unit_test(a_full_writer_accepts_other_accounts),
    };
    kl_clock_set_ops(&(struct kl_clock_ops){.mono_ns = mono_ns});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
