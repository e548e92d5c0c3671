/* Tests the row lock table: conflicts, queue order, deadlocks, time limits, and the locks of writer threads. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "storage/writer/locks/locks.h"

#define IDLE_MS 30000

static int64_t now_ms = 100000;
static struct kl__locks *locks;
static struct kl__locker a, b, c; /* open transactions */

static int64_t mono_ns(void *ctx) { return now_ms * 1000000; }

static int setup(void **state) {
    locks = kl__locks_new(IDLE_MS);
    a = b = c = (struct kl__locker){.locks = locks, .is_open = true};
    return 0;
}

static int teardown(void **state) {
    kl__locks_release(&a);
    kl__locks_release(&b);
    kl__locks_release(&c);
    kl__locks_free(locks);
    return 0;
}

static struct kl__lock row(uint64_t id, enum kl_lock_mode mode) { return (struct kl__lock){.id = id, .mode = mode}; }

static bool acquires(struct kl__locker *me, uint64_t id, enum kl_lock_mode mode) {
    return kl__lock_acquire(me, row(id, mode)) == KL_OK;
}

static bool is_granted(struct kl__locker *me) { return kl__lock_poll(me, NULL, NULL); }

/* Requests a lock that is not available, and joins its queue. */
static void wait_for(struct kl__locker *me, uint64_t id, enum kl_lock_mode mode) {
    struct kl_err err;
    assert_false(acquires(me, id, mode));
    assert_int_equal(kl__lock_enqueue(me, 0, &err), KL_OK);
    assert_false(is_granted(me));
}

static void modes_conflict_as_in_postgresql(void **state) {
    static const char *const table[] = {"...X", "..XX", ".XXX", "XXXX"};
    for (enum kl_lock_mode held = KL_LOCK_KEY_SHARE; held <= KL_LOCK_UPDATE; held++) {
        for (enum kl_lock_mode wanted = KL_LOCK_KEY_SHARE; wanted <= KL_LOCK_UPDATE; wanted++) {
            assert_true(acquires(&a, 1, held));
            assert_int_equal(acquires(&b, 1, wanted), table[held][wanted] == '.');
            kl__locks_release(&a);
            kl__locks_release(&b);
        }
    }
}

static void waiters_are_served_in_order(void **state) {
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    wait_for(&c, 1, KL_LOCK_UPDATE);
    kl__locks_release(&a);
    assert_false(acquires(&a, 1, KL_LOCK_UPDATE));
    assert_false(is_granted(&c));
    assert_true(is_granted(&b));
    kl__locks_release(&b);
    assert_true(is_granted(&c));
}

static void a_holder_passes_the_queue_but_a_newcomer_does_not(void **state) {
    assert_true(acquires(&a, 1, KL_LOCK_SHARE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    assert_false(acquires(&c, 1, KL_LOCK_SHARE));
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
}

static void a_cycle_through_the_queue_order_is_resolved(void **state) {
    assert_true(acquires(&a, 1, KL_LOCK_SHARE));
    assert_true(acquires(&c, 2, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    wait_for(&c, 1, KL_LOCK_SHARE);
    wait_for(&a, 2, KL_LOCK_UPDATE);
    assert_false(kl__lock_is_waiting(&c));
}

static void the_oldest_statement_wins_a_cycle_that_it_completes(void **state) {
    a.is_open = b.is_open = c.is_open = false;
    assert_true(acquires(&c, 1, KL_LOCK_UPDATE) && acquires(&b, 2, KL_LOCK_UPDATE));
    wait_for(&a, 1, KL_LOCK_UPDATE);
    kl__locks_release(&c);
    now_ms++;
    wait_for(&b, 1, KL_LOCK_UPDATE);
    wait_for(&c, 2, KL_LOCK_UPDATE);
    kl__locks_begin_attempt(&a);
    assert_false(acquires(&a, 2, KL_LOCK_UPDATE));
    assert_int_equal(kl__lock_enqueue(&a, 0, NULL), KL_OK);
    assert_true(is_granted(&a));
    assert_false(is_granted(&b) || is_granted(&c));
}

static void a_statement_that_is_sent_again_keeps_its_priority(void **state) {
    b.is_open = c.is_open = false;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    now_ms += 50;
    assert_false(acquires(&c, 1, KL_LOCK_UPDATE));
    assert_int_equal(kl__lock_enqueue(&c, 100, NULL), KL_OK);
    kl__locks_release(&a);
    assert_true(is_granted(&c));
}

static void a_weak_lock_does_not_let_a_statement_pass_the_queue(void **state) {
    c.is_open = false;
    assert_true(acquires(&a, 1, KL_LOCK_SHARE));
    wait_for(&b, 1, KL_LOCK_WRITE_ROW);
    assert_true(acquires(&c, 1, KL_LOCK_KEY_SHARE));
    assert_false(acquires(&c, 1, KL_LOCK_SHARE));
}

static void a_failed_block_keeps_an_awaited_lock_until_the_statement_ends(void **state) {
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    kl__locks_release(&a);
    kl__locks_begin_attempt(&b);
    uint64_t mark = b.n_uses;
    assert_true(acquires(&b, 1, KL_LOCK_UPDATE) && acquires(&b, 2, KL_LOCK_UPDATE));
    kl__locks_release_used(&b, mark);
    assert_true(acquires(&a, 2, KL_LOCK_UPDATE));
    assert_false(acquires(&a, 1, KL_LOCK_UPDATE));
    kl__locks_end_statement(&b);
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
}

static void only_a_wait_of_another_account_makes_holders_urgent(void **state) {
    a.account = b.account = 1;
    c.account = 2;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE) && acquires(&b, 2, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    assert_false(a.delays_others);
    wait_for(&c, 2, KL_LOCK_UPDATE);
    assert_false(is_granted(&b));
    assert_true(a.delays_others && b.delays_others && !c.delays_others);
    kl__locks_release(&a);
    assert_false(a.delays_others);
}

static void a_table_lock_is_overtaken_only_in_a_cycle(void **state) {
    assert_true(acquires(&a, 1, KL_LOCK_ROW_EXCLUSIVE));
    assert_true(acquires(&c, 2, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_EXCLUSIVE);
    wait_for(&c, 1, KL_LOCK_ROW_EXCLUSIVE);
    now_ms += 1001;
    assert_false(is_granted(&c));
    wait_for(&a, 2, KL_LOCK_UPDATE);
    assert_true(is_granted(&c));
}

static void a_deadlock_fails_the_transaction_that_completes_it(void **state) {
    struct kl_err err;
    assert_true(acquires(&a, 1, KL_LOCK_SHARE));
    assert_true(acquires(&b, 1, KL_LOCK_SHARE));
    assert_true(acquires(&c, 2, KL_LOCK_UPDATE));
    wait_for(&c, 1, KL_LOCK_UPDATE);
    assert_false(acquires(&b, 2, KL_LOCK_SHARE));
    assert_int_equal(kl__lock_enqueue(&b, 0, &err), KL_E_CONFLICT);
    assert_string_equal(kl_err_sqlstate(&err, KL_E_CONFLICT), "40P01");
}

static void a_statement_outside_a_transaction_yields_in_a_deadlock(void **state) {
    b.is_open = false;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    assert_true(acquires(&b, 2, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    assert_false(acquires(&a, 2, KL_LOCK_UPDATE));
    assert_int_equal(kl__lock_enqueue(&a, 0, NULL), KL_OK);
    assert_false(is_granted(&b));
    assert_true(is_granted(&a));
}

static void a_savepoint_releases_only_later_locks(void **state) {
    assert_true(acquires(&a, 1, KL_LOCK_SHARE));
    size_t saved = a.n_locks;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    assert_true(acquires(&a, 2, KL_LOCK_UPDATE));
    kl__locks_release_after(&a, saved);
    assert_true(acquires(&b, 2, KL_LOCK_UPDATE));
    assert_true(acquires(&b, 1, KL_LOCK_SHARE));
    assert_false(acquires(&b, 1, KL_LOCK_UPDATE));
}

static void an_idle_holder_loses_its_lock_permanently(void **state) {
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    a.idle_since_ns = mono_ns(NULL);
    now_ms += IDLE_MS;
    assert_false(acquires(&b, 1, KL_LOCK_UPDATE));
    now_ms++;
    assert_true(acquires(&b, 1, KL_LOCK_UPDATE));
    a.idle_since_ns = 0;
    assert_false(acquires(&a, 1, KL_LOCK_UPDATE));
}

/* Returns whether a transaction keeps its row lock after another has waited for longer than KL__LOCK_CONTENDED_MS. */
static bool keeps_contended_lock(bool is_limited) {
    a.is_limited = is_limited;
    b.is_limited = true;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    now_ms += 60000; /* the time limit for holding the lock runs only while another transaction is waiting */
    wait_for(&b, 1, KL_LOCK_UPDATE);
    now_ms += KL__LOCK_CONTENDED_MS;
    assert_false(is_granted(&b));
    now_ms++;
    bool keeps = !is_granted(&b);
    kl__locks_release(&a);
    kl__locks_release(&b);
    return keeps;
}

static void only_a_user_loses_a_contended_lock(void **state) {
    assert_false(keeps_contended_lock(true));
    assert_true(keeps_contended_lock(false));
}

static void users_cannot_pass_a_lock_around(void **state) {
    a.is_limited = b.is_limited = true;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    wait_for(&b, 1, KL_LOCK_UPDATE);
    wait_for(&c, 1, KL_LOCK_UPDATE);
    now_ms += KL__LOCK_CONTENDED_MS - 1;
    kl__locks_release(&a);
    assert_true(is_granted(&b));
    assert_false(is_granted(&c));
    now_ms += 2;
    assert_true(is_granted(&c));
}

static void users_cannot_pass_a_shared_lock_around(void **state) {
    a.is_limited = b.is_limited = c.is_limited = true;
    assert_true(acquires(&a, 1, KL_LOCK_KEY_SHARE));
    wait_for(&c, 1, KL_LOCK_UPDATE);
    wait_for(&b, 1, KL_LOCK_KEY_SHARE);
    now_ms += KL__LOCK_CONTENDED_MS - 1;
    assert_true(is_granted(&b));
    kl__locks_release(&a);
    assert_false(is_granted(&c));
    now_ms += 2;
    assert_true(is_granted(&c));
}

static void a_user_cannot_make_another_role_the_victim_of_a_deadlock(void **state) {
    a.is_limited = true;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    assert_true(acquires(&b, 2, KL_LOCK_UPDATE));
    wait_for(&a, 2, KL_LOCK_KEY_SHARE);
    assert_false(acquires(&b, 1, KL_LOCK_UPDATE));
    assert_int_equal(kl__lock_enqueue(&b, 0, NULL), KL_OK);
    assert_true(is_granted(&b));
    assert_int_equal(kl__locks_check(&a, NULL), KL_E_CONFLICT);
}

/* A full queue rejects the role `user`, but not other roles. */
static void users_cannot_join_a_full_queue(void **state) {
    static struct kl__locker waiters[KL__LOCK_WAITERS_MAX];
    struct kl_err err;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    for (size_t i = 0; i < KL_LEN(waiters); i++) {
        waiters[i] = (struct kl__locker){.locks = locks, .is_limited = true};
        wait_for(&waiters[i], 1, KL_LOCK_UPDATE);
    }
    b.is_limited = true;
    assert_false(acquires(&b, 1, KL_LOCK_UPDATE));
    assert_int_equal(kl__lock_enqueue(&b, 0, &err), KL_E_CONFLICT);
    assert_string_equal(kl_err_sqlstate(&err, KL_E_CONFLICT), "55P03");
    wait_for(&c, 1, KL_LOCK_UPDATE);
    for (size_t i = 0; i < KL_LEN(waiters); i++) {
        kl__locks_release(&waiters[i]);
    }
}

/* Returns a statement of an account. An uppercase name is that of a trusted one. */
static struct kl__locker statement_of(char account) {
    bool is_user = account >= 'a';
    return (struct kl__locker){.locks = locks, .account = account, .is_limited = is_user, .takes_turns = is_user};
}

/* Returns the index of the only one of n statements that holds a lock. */
static size_t find_holder(struct kl__locker *statements, size_t n) {
    size_t holder = n;
    for (size_t i = 0; i < n; i++) {
        if (statements[i].n_locks > 0 && is_granted(&statements[i])) {
            assert_int_equal(holder, n);
            holder = i;
        }
    }
    assert_true(holder < n);
    return holder;
}

/* Queues a statement for each letter of `arrivals`, and checks the order in which the accounts get the lock. */
static void check_turns(const char *arrivals, const char *expected) {
    struct kl__locker statements[16];
    size_t n = strlen(arrivals);
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    for (size_t i = 0; i < n; i++, now_ms++) {
        statements[i] = statement_of(arrivals[i]);
        wait_for(&statements[i], 1, KL_LOCK_UPDATE);
    }
    kl__locks_release(&a);
    for (size_t i = 0; i < n; i++) {
        size_t holder = find_holder(statements, n);
        assert_int_equal(arrivals[holder], expected[i]);
        kl__locks_release(&statements[holder]);
    }
}

static void accounts_take_turns(void **state) {
    check_turns("eeeemmma", "emaememe");
    check_turns("TTTaa", "TTTaa");
    check_turns("eeeTTa", "eTTaee");
}

/* Each holder joins the queue again. The second statement of `e` must still get its turn in the second round. */
static void returning_accounts_do_not_starve_a_backlog(void **state) {
    struct kl__locker statements[] = {
        statement_of('e'), statement_of('e'), statement_of('a'), statement_of('b'), statement_of('c')};
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    for (size_t i = 0; i < KL_LEN(statements); i++, now_ms++) {
        wait_for(&statements[i], 1, KL_LOCK_UPDATE);
    }
    kl__locks_release(&a);
    for (const char *expected = "eabceabeca"; *expected != '\0'; expected++, now_ms++) {
        struct kl__locker *holder = &statements[find_holder(statements, KL_LEN(statements))];
        assert_int_equal(holder->account, *expected);
        kl__locks_release(holder);
        wait_for(holder, 1, KL_LOCK_UPDATE);
    }
    for (size_t i = 0; i < KL_LEN(statements); i++) {
        kl__locks_release(&statements[i]);
    }
}

static void an_older_statement_passes_only_its_own_account(void **state) {
    struct kl__locker statements[] = {statement_of('e'), statement_of('e'), statement_of('a'), statement_of('e')};
    const size_t expected[] = {3, 2, 0, 1};
    statements[3].priority_ns = mono_ns(NULL) - 1;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    for (size_t i = 0; i < KL_LEN(statements); i++, now_ms++) {
        wait_for(&statements[i], 1, KL_LOCK_UPDATE);
    }
    kl__locks_release(&a);
    for (size_t i = 0; i < KL_LEN(expected); i++) {
        assert_int_equal(find_holder(statements, KL_LEN(statements)), expected[i]);
        kl__locks_release(&statements[expected[i]]);
    }
}

/* The rejected waiter is the newest of its account, although another account has filled the queue. */
static void a_full_queue_rejects_the_account_with_the_most_waiters(void **state) {
    static struct kl__locker waiters[KL__LOCK_WAITERS_MAX];
    const size_t n_eve = 200;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    for (size_t i = 0; i < KL_LEN(waiters); i++, now_ms++) {
        waiters[i] = statement_of(i < n_eve ? 'e' : 'm');
        wait_for(&waiters[i], 1, KL_LOCK_UPDATE);
    }
    b = statement_of('a');
    wait_for(&b, 1, KL_LOCK_UPDATE);
    for (size_t i = 0; i < KL_LEN(waiters); i++) {
        assert_int_equal(kl__lock_is_waiting(&waiters[i]), i != n_eve - 1);
    }
    assert_int_equal(kl__lock_check_granted(&waiters[n_eve - 1], NULL), KL_E_CONFLICT);
    assert_false(acquires(&waiters[n_eve - 1], 1, KL_LOCK_UPDATE));
    for (size_t i = 0; i < KL_LEN(waiters); i++) {
        kl__locks_release(&waiters[i]);
    }
}

static void a_transaction_waits_for_a_batch_that_took_no_locks(void **state) {
    struct kl__batch_locks batch = {.locker.locks = locks};
    uint16_t shard = 0;
    assert_false(kl__batch_needs_locks(&batch, 7));
    assert_int_equal(kl__lock_acquire(&a, (struct kl__lock){.id = 1, .stripe = 7, .shard = 3}), KL_OK);
    assert_true(kl__locks_next_unsettled(&a, &shard));
    assert_int_equal(shard, 3);
    assert_false(kl__locks_next_unsettled(&a, &shard));
    assert_true(kl__batch_needs_locks(&batch, 7));
    kl__batch_unlock(&batch);
    assert_true(kl__batch_needs_locks(&batch, 7));
    assert_int_equal(kl__lock_acquire(&b, (struct kl__lock){.id = 2, .stripe = 7, .shard = 3}), KL_OK);
    assert_false(kl__locks_next_unsettled(&b, &shard));
    kl__batch_unlock(&batch);
}

/* Waiting writes outside transactions are granted a lock together, because the writer thread orders them. */
static void writes_outside_transactions_share_a_lock(void **state) {
    struct kl__batch_locks batch = {.locker.locks = locks};
    struct kl_err err;
    b.is_open = c.is_open = false;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE));
    for (struct kl__locker *me = &b; me != NULL; me = me == &b ? &c : NULL) {
        assert_int_equal(kl__batch_lock(&batch, me, row(1, KL_LOCK_UPDATE)), KL_E_LOCKED);
        assert_int_equal(kl__lock_enqueue(me, 0, &err), KL_OK);
    }
    kl__locks_release(&a);
    assert_true(is_granted(&b) && is_granted(&c));
    assert_int_equal(kl__batch_lock(&batch, &b, row(2, KL_LOCK_UPDATE)), KL_OK);
    assert_int_equal(kl__batch_lock(&batch, &c, row(2, KL_LOCK_UPDATE)), KL_OK);
    assert_false(acquires(&a, 2, KL_LOCK_SHARE));
    kl__batch_unlock(&batch);
    assert_true(acquires(&a, 2, KL_LOCK_SHARE));
}

static void a_locker_at_its_limit_still_respects_other_locks(void **state) {
    for (uint64_t id = 1; id <= KL__LOCKS_MAX + 1; id++) {
        assert_true(acquires(&a, id, KL_LOCK_UPDATE));
    }
    assert_int_equal(a.n_locks, KL__LOCKS_MAX);
    assert_true(acquires(&b, 0, KL_LOCK_UPDATE));
    wait_for(&a, 0, KL_LOCK_UPDATE);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

static void only_untrusted_idle_holders_expire_by_default(void **state) {
    kl__locks_free(locks);
    a.locks = b.locks = c.locks = locks = kl__locks_new(0);
    b.is_limited = true;
    assert_true(acquires(&a, 1, KL_LOCK_UPDATE) && acquires(&b, 2, KL_LOCK_UPDATE));
    a.idle_since_ns = b.idle_since_ns = kl_clock_mono_ns();
    now_ms += KL__LOCK_CONTENDED_MS;
    assert_false(acquires(&c, 2, KL_LOCK_UPDATE));
    now_ms++;
    assert_true(acquires(&c, 2, KL_LOCK_UPDATE));
    assert_false(acquires(&c, 1, KL_LOCK_UPDATE));
}

static void a_user_loses_an_advisory_lock_that_others_only_try(void **state) {
    a.is_limited = true;
    assert_true(acquires(&a, 1, KL_LOCK_ADVISORY_EXCLUSIVE));
    assert_false(acquires(&b, 1, KL_LOCK_ADVISORY_EXCLUSIVE));
    now_ms += KL__LOCK_CONTENDED_MS + 1;
    assert_true(acquires(&b, 1, KL_LOCK_ADVISORY_EXCLUSIVE));
    assert_int_equal(kl__locks_check(&a, NULL), KL_E_CONFLICT);
}

static void overlapping_users_lose_an_advisory_lock_that_others_only_try(void **state) {
    a.is_limited = b.is_limited = true;
    assert_true(acquires(&a, 1, KL_LOCK_ADVISORY_SHARE));
    assert_false(acquires(&c, 1, KL_LOCK_ADVISORY_EXCLUSIVE));
    now_ms += KL__LOCK_CONTENDED_MS - 1;
    assert_true(acquires(&b, 1, KL_LOCK_ADVISORY_SHARE));
    kl__locks_release(&a);
    assert_false(acquires(&c, 1, KL_LOCK_ADVISORY_EXCLUSIVE));
    now_ms += 2;
    assert_true(acquires(&c, 1, KL_LOCK_ADVISORY_EXCLUSIVE));
    assert_int_equal(kl__locks_check(&b, NULL), KL_E_CONFLICT);
}

static void advisory_locks_wait_for_the_recovery_of_a_new_leader(void **state) {
    int64_t elected_ms = now_ms;
    assert_int_equal(kl__advisory_check_recovery(&a, elected_ms), KL_E_LOCKED);
    assert_int_equal(kl__lock_enqueue(&a, 0, NULL), KL_OK);
    assert_false(is_granted(&a));
    now_ms += KL__ADVISORY_RECOVERY_MS;
    assert_true(is_granted(&a));
    assert_int_equal(kl__advisory_check_recovery(&a, elected_ms), KL_OK);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(modes_conflict_as_in_postgresql),
        TEST(waiters_are_served_in_order),
        TEST(a_holder_passes_the_queue_but_a_newcomer_does_not),
        TEST(a_cycle_through_the_queue_order_is_resolved),
        TEST(the_oldest_statement_wins_a_cycle_that_it_completes),
        TEST(a_statement_that_is_sent_again_keeps_its_priority),
        TEST(a_weak_lock_does_not_let_a_statement_pass_the_queue),
        TEST(a_failed_block_keeps_an_awaited_lock_until_the_statement_ends),
        TEST(only_a_wait_of_another_account_makes_holders_urgent),
        TEST(a_table_lock_is_overtaken_only_in_a_cycle),
        TEST(a_deadlock_fails_the_transaction_that_completes_it),
        TEST(a_statement_outside_a_transaction_yields_in_a_deadlock),
        TEST(a_savepoint_releases_only_later_locks),
        TEST(an_idle_holder_loses_its_lock_permanently),
        TEST(only_a_user_loses_a_contended_lock),
        TEST(users_cannot_pass_a_lock_around),
        TEST(users_cannot_pass_a_shared_lock_around),
        TEST(a_user_cannot_make_another_role_the_victim_of_a_deadlock),
        TEST(users_cannot_join_a_full_queue),
        TEST(accounts_take_turns),
        TEST(returning_accounts_do_not_starve_a_backlog),
        TEST(an_older_statement_passes_only_its_own_account),
        TEST(a_full_queue_rejects_the_account_with_the_most_waiters),
        TEST(a_transaction_waits_for_a_batch_that_took_no_locks),
        TEST(writes_outside_transactions_share_a_lock),
        TEST(a_locker_at_its_limit_still_respects_other_locks),
        TEST(only_untrusted_idle_holders_expire_by_default),
        TEST(a_user_loses_an_advisory_lock_that_others_only_try),
        TEST(overlapping_users_lose_an_advisory_lock_that_others_only_try),
        TEST(advisory_locks_wait_for_the_recovery_of_a_new_leader),
    };
    kl_clock_set_ops(&(struct kl_clock_ops){.mono_ns = mono_ns});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
