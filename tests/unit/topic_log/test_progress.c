/* Tests the leases of a consumer group against a model that stores the state of every message in an array. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../base/seeded.h"
#include "topic_log/progress.h"

#define STEPS 100000
#define LOG_MAX 200000
#define CONSUMERS 5

struct message {
    bool acked, out; /* `out` is true if the message was delivered since the last restart or seek */
    int64_t due;
    uint64_t consumer;
    uint32_t deliveries;
};
static struct message model[LOG_MAX];
static uint64_t end, model_next;
static int64_t now;

static uint64_t model_floor(uint64_t from) {
    while (from < model_next && model[from].acked) {
        from++;
    }
    return from;
}

/* Leases messages for a random consumer, and checks their offsets and delivery counts against the model. */
static void take(struct kl_progress *p, uint64_t floor) {
    struct kl_lease got[50];
    size_t max = 1 + seeded_below(50);
    uint64_t consumer = 1 + seeded_below(CONSUMERS);
    int64_t until = now + 1 + (int64_t)seeded_below(1000);
    size_t n = kl_progress_take(p, consumer, end, now, until, got, max), want = 0;
    for (uint64_t o = floor; o < end && want < max; o++) {
        struct message *m = &model[o];
        if (m->acked || (o < model_next && m->due > now)) {
            continue;
        }
        if (o >= model_next) {
            model_next = o + 1;
        }
        assert_true(want < n);
        assert_int_equal(got[want].offset, o);
        assert_int_equal(got[want].deliveries, ++m->deliveries);
        m->due = until;
        m->consumer = consumer;
        want++;
    }
    assert_int_equal(n, want);
}

/* Acknowledges one random message, or all of a consumer's messages up to it, in both the implementation and the
 * model. */
static void acknowledge(struct kl_progress *p, uint64_t floor) {
    if (model_next == floor) {
        return;
    }
    uint64_t o = floor + seeded_below(model_next - floor);
    uint64_t consumer = 1 + seeded_below(CONSUMERS);
    struct message *m = &model[o];
    bool taken = !m->acked && m->consumer != 0 && m->consumer != consumer && m->due > now;
    struct kl_err err;
    assert_int_equal(kl_progress_check(p, consumer, o, now, &err), taken ? KL_E_EXEC : KL_OK);
    assert_int_equal(kl_progress_check(p, 0, o, now, &err), KL_OK);
    if (seeded_below(4) != 0) {
        kl_progress_ack_one(p, o);
        m->acked = true;
    } else {
        kl_progress_ack_upto(p, consumer, o, false);
        for (uint64_t i = floor; i <= o; i++) {
            model[i].acked |= model[i].consumer == consumer;
        }
    }
}

static void nack(struct kl_progress *p, uint64_t floor) {
    if (model_next == floor) {
        return;
    }
    uint64_t o = floor + seeded_below(model_next - floor);
    int64_t due = now + (int64_t)seeded_below(500);
    kl_progress_nack(p, o, due);
    if (!model[o].acked) {
        model[o].due = due;
        model[o].consumer = 0;
    }
}

static void renew(struct kl_progress *p, uint64_t floor) {
    if (model_next == floor) {
        return;
    }
    uint64_t o = floor + seeded_below(model_next - floor), consumer = 1 + seeded_below(CONSUMERS);
    int64_t until = now + 1 + (int64_t)seeded_below(1000);
    struct message *m = &model[o];
    bool is_free = m->consumer == 0 && m->due == INT64_MIN, holds = !m->acked && (m->consumer == consumer || is_free);
    assert_int_equal(kl_progress_renew(p, consumer, o, until), holds);
    if (holds) {
        m->deliveries += m->consumer == 0;
        m->consumer = consumer;
        m->due = KL_MAX(m->due, until);
    }
}

static struct kl_buf bitmaps[LOG_MAX / KL_PROGRESS_BLOCK + 1];

static void store_bitmap(void *ctx, uint64_t first, struct kl_slice bitmap) {
    kl_buf_clear(&bitmaps[first / KL_PROGRESS_BLOCK]);
    kl_buf_slice(&bitmaps[first / KL_PROGRESS_BLOCK], bitmap);
}

/* Simulates a restart by encoding and decoding the consumer group's state. Leases are lost, while acknowledgments and
 * the counts of failed deliveries are preserved. */
static void restart(struct kl_progress *p, uint64_t floor) {
    struct kl_buf record = {0};
    kl_progress_encode(p, &record);
    kl_progress_flush(p, store_bitmap, NULL);
    kl_progress_deinit(p);
    struct kl_err err;
    assert_int_equal(kl_progress_decode(p, kl_buf_view(&record), &err), KL_OK);
    kl_buf_deinit(&record);
    for (size_t i = 0; i < KL_LEN(bitmaps); i++) {
        assert_true(bitmaps[i].len == 0 || kl_progress_load_bitmap(p, i * KL_PROGRESS_BLOCK, kl_buf_view(&bitmaps[i])));
    }
    p->untracked_end = p->next;
    uint64_t last = floor;
    for (uint64_t o = floor; o < model_next; o++) {
        model[o].deliveries -= model[o].deliveries > 0 && model[o].consumer != 0;
        last = model[o].acked || model[o].deliveries > 0 ? o + 1 : last;
        model[o].due = INT64_MIN;
        model[o].consumer = 0;
    }
    model_next = last;
}

/* Runs random leases, acknowledgments, renewals and restarts, and compares the consumer group's state with the model
 * after each step. */
static void no_message_is_lost_or_held_twice(void **state) {
    (void)state;
    struct kl_progress p;
    kl_progress_init(&p, 0);
    uint64_t floor = 0;
    for (int step = 0; step < STEPS; step++) {
        end = KL_MIN(end + seeded_below(4), LOG_MAX);
        now += (int64_t)seeded_below(seeded_below(100) == 0 ? 5000 : 20); /* occasionally simulate a long pause */
        switch (seeded_below(8)) {
        case 0:
        case 1:
            take(&p, floor);
            break;
        case 2:
            nack(&p, floor);
            break;
        case 3:
            if (seeded_below(200) == 0) {
                restart(&p, floor);
            }
            break;
        case 4:
            renew(&p, floor);
            break;
        default:
            acknowledge(&p, floor);
        }
        floor = model_floor(floor);
        assert_int_equal(p.floor, floor);
        assert_int_equal(p.next, model_next);
    }
    printf("%llu messages acknowledged of %llu\n", (unsigned long long)floor, (unsigned long long)end);
    assert_true(floor > 1000);
    kl_progress_deinit(&p);
}

/* Checks that truncated records are reported as corrupt, and that random bytes are decoded safely. */
static void a_corrupt_record_is_an_error(void **state) {
    (void)state;
    struct kl_progress p;
    kl_progress_init(&p, 7);
    struct kl_lease got[10];
    struct kl_err err;
    assert_int_equal(kl_progress_take(&p, 1, 17, 0, 5, got, 10), 10);
    kl_progress_ack_one(&p, 9);
    kl_progress_ack_one(&p, 12);
    struct kl_buf record = {0};
    kl_progress_encode(&p, &record);
    kl_progress_deinit(&p);
    for (size_t cut = 0; cut < record.len; cut++) {
        assert_int_equal(kl_progress_decode(&p, kl_slice(record.data, cut), &err), KL_E_CORRUPT);
    }
    for (int i = 0; i < 100000; i++) {
        char bytes[12];
        size_t n = seeded_below(sizeof(bytes));
        for (size_t k = 0; k < n; k++) {
            bytes[k] = (char)seeded_u64();
        }
        if (kl_progress_decode(&p, kl_slice(bytes, n), &err) == KL_OK) {
            assert_false(kl_progress_load_bitmap(&p, 0, kl_slice(bytes, n)));
            kl_progress_deinit(&p);
        }
    }
    kl_buf_deinit(&record);
}

/* Checks that a negatively acknowledged message is redelivered exactly when its delay ends. */
static void a_message_is_redelivered_when_due(void **state) {
    (void)state;
    struct kl_progress p;
    kl_progress_init(&p, 0);
    struct kl_lease got[4];
    assert_int_equal(kl_progress_next_due(&p), INT64_MAX);
    assert_int_equal(kl_progress_take(&p, 1, 2, 0, 100, got, 4), 2);
    assert_int_equal(kl_progress_count(&p, 50).in_flight, 2);
    kl_progress_nack(&p, 1, 40);
    assert_int_equal(kl_progress_next_due(&p), 40);
    assert_int_equal(kl_progress_count(&p, 20).in_flight, 1);
    assert_int_equal(kl_progress_take(&p, 2, 2, 39, 200, got, 4), 0);
    assert_int_equal(kl_progress_take(&p, 2, 2, 40, 200, got, 4), 1);
    assert_int_equal(got[0].deliveries, 2);
    kl_progress_trim(&p, 5);
    assert_int_equal(p.floor, 5);
    kl_progress_deinit(&p);
}

static void only_the_lease_holder_can_undo_a_delivery(void **state) {
    (void)state;
    struct kl_progress p;
    kl_progress_init(&p, 0);
    struct kl_lease first, second;
    assert_int_equal(kl_progress_take(&p, 1, 1, 0, 10, &first, 1), 1);
    assert_int_equal(kl_progress_take(&p, 2, 1, 10, 20, &second, 1), 1);
    kl_progress_untake(&p, 1, &first);
    assert_int_equal(kl_progress_held_by(&p, 2, 15), 1);
    kl_progress_untake(&p, 2, &second);
    assert_int_equal(kl_progress_take(&p, 3, 1, 15, 20, &first, 1), 1);
    assert_int_equal(first.deliveries, 2);
    kl_progress_deinit(&p);
}

/* Checks that consumers can still acknowledge or renew messages that were delivered before a restart, until another
 * consumer leases them. */
static void deliveries_stay_valid_after_a_restart(void **state) {
    (void)state;
    struct kl_progress p;
    struct kl_lease got[8];
    struct kl_err err;
    kl_progress_init(&p, 0);
    p.untracked_end = 5;
    kl_progress_trim(&p, 0);
    assert_int_equal(kl_progress_check(&p, 1, 5, 0, &err), KL_E_NOT_FOUND);
    assert_int_equal(kl_progress_check(&p, 1, 4, 0, &err), KL_OK);
    assert_true(kl_progress_renew(&p, 1, 3, 10));
    assert_int_equal(kl_progress_take(&p, 2, 8, 0, 10, got, 4), 4);
    assert_int_equal(got[3].offset, 4);
    assert_int_equal(kl_progress_check(&p, 1, 4, 0, &err), KL_E_EXEC);
    kl_progress_deinit(&p);
}

/* Checks that a new failure reason replaces a message's previous one, and that the number of stored reasons is
 * limited. */
static void the_latest_failure_reason_is_stored(void **state) {
    (void)state;
    enum { N = KL_PROGRESS_REASONS_MAX + 2 };
    struct kl_progress p;
    struct kl_lease got[N];
    kl_progress_init(&p, 0);
    assert_int_equal(kl_progress_take(&p, 1, N, 0, 10, got, N), N);
    for (uint64_t o = 1; o < N; o++) {
        kl_progress_set_reason(&p, o, KL_S("first"));
    }
    kl_progress_set_reason(&p, 1, KL_S("second"));
    assert_string_equal(kl_progress_reason(&p, 1), "second");
    /* The last message's reason was dropped, because KL_PROGRESS_REASONS_MAX reasons were already stored. */
    assert_string_equal(kl_progress_reason(&p, N - 1), "");
    kl_progress_deinit(&p);
}

/* Streams three batches of one message each, of which the second is lost and therefore not renewed. */
static void upto_skips_an_unconfirmed_batch(void **state) {
    (void)state;
    struct kl_progress p;
    struct kl_lease got;
    kl_progress_init(&p, 0);
    for (uint64_t batch = 1; batch <= 3; batch++) {
        assert_int_equal(kl_progress_take(&p, 1, 3, 0, 10, &got, 1), 1);
        const struct kl_lease_terms terms = {.batch = batch, .is_streamed = true, .is_unconfirmed = true};
        kl_progress_set_batch(&p, got.offset, &terms);
    }
    assert_true(kl_progress_renew(&p, 1, 0, 10));
    assert_int_equal(kl_progress_ack_upto(&p, 1, 2, false), 2);
    assert_int_equal(kl_progress_ack_upto(&p, 1, 1000, false), 0);
    assert_false(kl_progress_is_done(&p, 1));
    kl_progress_deinit(&p);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_message_is_lost_or_held_twice),
        cmocka_unit_test(a_corrupt_record_is_an_error),
        cmocka_unit_test(a_message_is_redelivered_when_due),
        cmocka_unit_test(only_the_lease_holder_can_undo_a_delivery),
        cmocka_unit_test(deliveries_stay_valid_after_a_restart),
        cmocka_unit_test(the_latest_failure_reason_is_stored),
        cmocka_unit_test(upto_skips_an_unconfirmed_batch),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
