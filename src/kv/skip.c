/* Moves a RocksDB iterator around the gaps of an index; see skip.h.
 *
 * RocksDB steps over deleted keys until it finds a live one or reaches a bound. Its bounds are therefore set to a
 * window that ends at the next gap. When the window is exhausted, the iterator seeks to the other side of that gap. */
#include "kv/skip.h"
#include "kv/steps.h"

#include <limits.h>

/* Counting deleted keys would slow long scans down. It ends after COUNTED_STEPS, except after every SAMPLED_SEEKS-th
 * seek. That number is prime, so that it does not always select the same seek of a repeated statement. */
#define COUNTED_STEPS 256
#define SAMPLED_SEEKS 17
#define SEEK_COST 4 /* in deleted keys */

enum action { FIRST, LAST, NEXT, PREV };

/* One move to a live key, through any number of windows. */
struct move {
    struct kl_kv__bound start;
    uint64_t cost;
    int costly_width; /* see kl_gaps__report */
};

static struct kl_slice current_key(const struct kl_kv__skip *s) {
    struct kl_slice key;
    key.ptr = rocksdb_iter_key(s->it, &key.len);
    return key;
}

bool kl_kv__skip_failed(const struct kl_kv__skip *s) {
    char *error = NULL;
    rocksdb_iter_get_error(s->it, &error);
    bool failed = error != NULL;
    rocksdb_free(error);
    return failed;
}

static void run_action(struct kl_kv__skip *s, enum action action) {
    if (action == NEXT) {
        rocksdb_iter_next(s->it);
    } else if (action == PREV) {
        rocksdb_iter_prev(s->it);
    } else if (action == FIRST) {
        rocksdb_iter_seek(s->it, s->from.data, s->from.len);
    } else {
        rocksdb_iter_seek_to_last(s->it);
    }
}

static struct kl_slice window_end(const struct kl_kv__skip *s) {
    return kl_kv__bound_view(s->backward ? &s->from : &s->to);
}

/* Runs an action that begins at `start`, and adds the deleted keys that it steps over to the move's cost. */
static void run_counted(struct kl_kv__skip *s, struct move *m, enum action action, struct kl_slice start) {
    rocksdb_perfcontext_t *counters = rocksdb_perfcontext_create();
    uint64_t before = rocksdb_perfcontext_metric(counters, rocksdb_internal_delete_skipped_count);
    rocksdb_set_perf_level(rocksdb_enable_count);
    run_action(s, action);
    rocksdb_set_perf_level(rocksdb_disable);
    uint64_t deleted = rocksdb_perfcontext_metric(counters, rocksdb_internal_delete_skipped_count) - before;
    rocksdb_perfcontext_destroy(counters);

    kl_kv__count_keys(deleted, KL_KV__NEXT_STEPS);
    s->deleted += deleted;
    m->cost += deleted;
    if (deleted >= KL_GAPS__MIN_DELETED) {
        struct kl_slice end = rocksdb_iter_valid(s->it) ? current_key(s) : window_end(s);
        int width = s->backward ? kl_gaps__width(end, start) : kl_gaps__width(start, end);
        m->costly_width = KL_MIN(m->costly_width, width);
    }
}

/* Positions the iterator in the first window beyond `start`, which may be the end of the current window. */
static void open_window(struct kl_kv__skip *s, struct move *m, struct kl_slice start) {
    struct kl_kv__bound *near = s->backward ? &s->to : &s->from, *far = s->backward ? &s->from : &s->to;
    kl_kv__bound_set(near, start);
    kl_kv__bound_set(far, kl_key_view(s->backward ? s->lower : s->upper));
    s->ends_at_gap = kl_gaps__narrow(&s->view, s->backward, &s->from, &s->to);
    s->has_ended = kl_slice_cmp(kl_kv__bound_view(&s->from), kl_kv__bound_view(&s->to)) >= 0;
    if (!s->has_ended) {
        rocksdb_readoptions_set_iterate_lower_bound(s->read, s->from.data, s->from.len);
        rocksdb_readoptions_set_iterate_upper_bound(s->read, s->to.data, s->to.len);
        run_counted(s, m, s->backward ? LAST : FIRST, kl_kv__bound_view(near));
    }
}

/* Continues through further windows until one has a key, and reports the range that a costly move has crossed. */
static void finish_move(struct kl_kv__skip *s, struct move *m) {
    while (s->ends_at_gap && !kl_kv__skip_valid(s) && !kl_kv__skip_failed(s)) {
        m->cost += SEEK_COST;
        open_window(s, m, window_end(s));
    }
    if (m->cost < KL_GAPS__MIN_DELETED || kl_kv__skip_failed(s)) {
        return;
    }

    struct kl_slice start = kl_kv__bound_view(&m->start), end = kl_kv__skip_valid(s) ? current_key(s) : window_end(s);
    struct kl_kv__bound after;
    if (s->backward && kl_kv__skip_valid(s)) {
        kl_kv__bound_after(&after, end);
        end = kl_kv__bound_view(&after);
    }
    kl_gaps__report(&s->view, s->backward ? end : start, s->backward ? start : end, m->costly_width);
}

/* Begins a move at `key`, or at its successor if `is_after` is set. A backward move excludes that position. */
static void begin_move(struct move *m, struct kl_slice key, bool is_after) {
    if (is_after) {
        kl_kv__bound_after(&m->start, key);
    } else {
        kl_kv__bound_set(&m->start, key);
    }
    m->cost = 0;
    m->costly_width = INT_MAX;
}

static void seek(struct kl_kv__skip *s, struct kl_slice key, bool is_after, bool backward) {
    static __thread unsigned seeks;
    struct move m;
    struct kl_slice bound = kl_key_view(backward ? s->upper : s->lower);
    bool is_outside = (kl_slice_cmp(key, bound) >= 0) == backward;
    begin_move(&m, is_outside ? bound : key, is_after && !is_outside);
    s->backward = backward;
    s->counted_steps = ++seeks % SAMPLED_SEEKS == 0 ? SIZE_MAX : COUNTED_STEPS;
    open_window(s, &m, kl_kv__bound_view(&m.start));
    finish_move(s, &m);
}

void kl_kv__skip_seek(struct kl_kv__skip *s, struct kl_slice key) {
    if (s->view.index == 0) {
        rocksdb_iter_seek(s->it, key.ptr, key.len);
    } else {
        seek(s, key, false, false);
    }
}

void kl_kv__skip_seek_for_prev(struct kl_kv__skip *s, struct kl_slice key) {
    if (s->view.index == 0) {
        rocksdb_iter_seek_for_prev(s->it, key.ptr, key.len);
    } else {
        seek(s, key, true, true);
    }
}

void kl_kv__skip_seek_last(struct kl_kv__skip *s) {
    if (s->view.index == 0) {
        run_action(s, LAST);
    } else {
        seek(s, kl_key_view(s->upper), false, true);
    }
}

void kl_kv__skip_step(struct kl_kv__skip *s, bool backward) {
    const enum action action = backward ? PREV : NEXT;
    if (s->view.index != 0 && backward != s->backward) {
        seek(s, current_key(s), !backward, backward);
    } else if (s->view.index != 0 && (s->counted_steps > 0 || s->ends_at_gap)) {
        struct move m;
        s->counted_steps -= s->counted_steps > 0;
        begin_move(&m, current_key(s), !backward);
        run_counted(s, &m, action, kl_kv__bound_view(&m.start));
        finish_move(s, &m);
    } else {
        run_action(s, action);
    }
}
