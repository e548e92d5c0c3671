/* The records of guests' activity; see guests.h. */
#include "modules/users/guests.h"
#include "base/format.h"
#include "kv/key.h"

#include <stdio.h>

#define ACCOUNTS_PER_STEP 500
#define SCAN_KEY kl_slice((const char[]){KL_META_GUEST, 's'}, 2)
#define QUEUE_PREFIX kl_slice((const char[]){KL_META_GUEST, 'q'}, 2)

struct activity {
    int64_t last_us, queued_us;
};

static bool is_enabled(const struct kl_engine *e) { return e->options.idle_guest_days > 0 && KL_WRITES(KL_FORMAT_0_4); }

static bool is_guest(const struct kl_user *u) { return u->auth_type == KL_AUTH_ANONYMOUS && u->deleted_us == 0; }

/* ---- a guest's records ---- */

static struct kl_key activity_key(struct kl_slice user) {
    struct kl_key key = {.len = 2, .data = {KL_META_GUEST, 'a'}};
    kl_key_append(&key, user);
    return key;
}

static struct kl_key queue_key(int64_t at_us, struct kl_slice user) {
    struct kl_key key = {.len = 2, .data = {KL_META_GUEST, 'q'}};
    kl_key_append_be64(&key, (uint64_t)at_us);
    kl_key_append(&key, user);
    return key;
}

static enum kl_rc read_activity(
    struct kl_batch *batch, struct kl_slice user, struct activity *ret, struct kl_err *err) {
    const struct kl_key key = activity_key(user);
    kl_auto_buf record = {0};
    KL_TRY(kl_batch_get(batch, KL_CF_META, kl_key_view(&key), &record, err));
    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&record));
    ret->last_us = (int64_t)kl_read_le64(&r);
    ret->queued_us = (int64_t)kl_read_le64(&r);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "invalid record of a guest") : KL_OK;
}

static void put_activity(struct kl_batch *batch, struct kl_slice user, struct activity a) {
    const struct kl_key key = activity_key(user);
    kl_batch_put(batch, KL_CF_META, kl_key_view(&key), kl_slice(&a, sizeof(a)));
}

static void add_guest(struct kl_batch *batch, struct kl_slice user, struct activity a) {
    const struct kl_key key = queue_key(a.queued_us, user);
    kl_batch_put(batch, KL_CF_META, kl_key_view(&key), KL_SLICE_NONE);
    put_activity(batch, user, a);
}

static enum kl_rc remove_guest(struct kl_batch *batch, struct kl_slice user, struct kl_err *err) {
    struct activity a;
    enum kl_rc rc = read_activity(batch, user, &a, err);
    if (rc == KL_OK) {
        const struct kl_key keys[] = {activity_key(user), queue_key(a.queued_us, user)};
        kl_batch_del(batch, KL_CF_META, kl_key_view(&keys[0]));
        kl_batch_del(batch, KL_CF_META, kl_key_view(&keys[1]));
    }
    return kl_ignore_missing(rc);
}

void kl__guest_note_activity(struct kl_engine *e, struct kl_slice user) {
    if (is_enabled(e)) { /* reaches kl__guest_store_activity as the use of a session that does not exist */
        kl_login_used(e->options.tokens, user, &(struct kl_grant){0});
    }
}

void kl__guest_store_activity(struct kl_batch *batch, struct kl_slice user, int64_t at_us) {
    struct activity a;
    if (read_activity(batch, user, &a, NULL) == KL_OK && at_us > a.last_us) {
        put_activity(batch, user, (struct activity){at_us, a.queued_us});
    }
}

enum kl_rc kl__guest_saved(struct kl_engine *e, struct kl_batch *batch, const struct kl_user *u, struct kl_err *err) {
    KL_TRY(remove_guest(batch, u->id, err));
    if (is_enabled(e) && is_guest(u)) {
        const int64_t now_us = kl_clock_wall_us();
        add_guest(batch, u->id, (struct activity){now_us, now_us});
    }
    return KL_OK;
}

enum kl_rc kl__guest_erase(struct kl__writer *w, struct kl__shard *s, struct kl_slice user, struct kl_err *err) {
    return remove_guest(s->batch, user, err);
}

void kl__guests_restart_scan(struct kl_batch *batch) {
    if (KL_WRITES(KL_FORMAT_0_4)) {
        kl_batch_del(batch, KL_CF_META, SCAN_KEY);
    }
}

/* ---- the steps ---- */

struct step {
    struct kl__awaited awaited;
    struct kl__idle_guest *idle;
};

/* The first keys of a range. They are copied, because a batch must not change while it is being read. */
struct page {
    struct kl_slice keys[ACCOUNTS_PER_STEP];
    size_t n;
};

/* Reads the keys that have the prefix, from `from` on, and before `end` unless that is empty. */
static enum kl_rc read_page(struct kl__writer *w, struct kl_batch *batch, struct kl_slice prefix, struct kl_slice from,
    struct kl_slice end, struct page *ret, struct kl_err *err) {
    struct kl_iter *it = kl_batch_iter(batch, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = prefix});
    enum kl_rc rc = KL_OK;
    ret->n = 0;
    for (kl_iter_seek(it, from); rc == KL_OK && ret->n < KL_LEN(ret->keys) && kl_iter_valid(it); kl_iter_next(it)) {
        if (end.len > 0 && kl_slice_cmp(kl_iter_key(it), end) >= 0) {
            break;
        }
        ret->keys[ret->n] = kl_arena_dup(&w->scratch, kl_iter_key(it));
        rc = ret->keys[ret->n++].ptr != NULL ? KL_OK : kl_fail_memory(err);
    }
    return kl_iter_end(it, rc, err);
}

/* Records the guests among the next accounts. `position` is the key of the first one. */
static enum kl_rc scan_accounts(
    struct kl__writer *w, struct kl_batch *batch, struct kl_slice position, struct kl_err *err) {
    struct page page;
    KL_TRY(read_page(w, batch, kl_slice_head(position, 1), position, KL_SLICE_NONE, &page, err));
    const struct kl_slice next = page.n == KL_LEN(page.keys) ? page.keys[--page.n] : KL_SLICE_NONE;
    for (size_t i = 0; i < page.n; i++) {
        struct kl_user u;
        KL_TRY(kl_user_get_in_batch(batch, kl_slice_from(page.keys[i], 1), &w->scratch, &u, err));
        KL_TRY(kl__guest_saved(w->engine, batch, &u, err));
    }
    kl_batch_put(batch, KL_CF_META, SCAN_KEY, next);
    return KL_OK;
}

static int64_t idle_before_us(const struct kl_engine *e) {
    return kl_clock_wall_us() - e->options.idle_guest_days * KL_US_PER_DAY;
}

/* Moves the guests at the front of the queue back, up to the first idle one. */
static enum kl_rc find_idle(
    struct kl__writer *w, struct kl_batch *batch, struct kl__idle_guest *ret, struct kl_err *err) {
    const int64_t before_us = idle_before_us(w->engine);
    const struct kl_key end = queue_key(before_us, KL_SLICE_NONE);
    struct page page;
    KL_TRY(read_page(w, batch, QUEUE_PREFIX, QUEUE_PREFIX, kl_key_view(&end), &page, err));
    for (size_t i = 0; i < page.n && ret->id[0] == '\0'; i++) {
        const struct kl_slice user = kl_slice_from(page.keys[i], end.len);
        struct kl_user u;
        struct activity a;
        KL_TRY(read_activity(batch, user, &a, err));
        KL_TRY(remove_guest(batch, user, err));
        enum kl_rc rc = kl_user_get_in_batch(batch, user, &w->scratch, &u, err);
        KL_TRY(kl_ignore_missing(rc));
        if (rc != KL_OK || !is_guest(&u)) {
            continue;
        }
        const bool is_idle = a.last_us < before_us;
        add_guest(batch, user, (struct activity){a.last_us, is_idle ? before_us + KL_US_PER_DAY : a.last_us});
        if (is_idle) {
            snprintf(ret->id, sizeof(ret->id), "%.*s", KL_FMT(user));
        }
    }
    return KL_OK;
}

/* Deletes some records if the setting is off. Otherwise continues the scan, or after its end, the search. */
static enum kl_rc apply_step(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl__idle_guest *idle = KL_CONTAINER_OF(c, struct step, awaited.cmd)->idle;
    idle->id[0] = '\0';
    if (!is_enabled(w->engine)) {
        const struct kl_slice all = kl_slice_head(SCAN_KEY, 1);
        struct page page;
        KL_TRY(read_page(w, s->batch, all, all, KL_SLICE_NONE, &page, &c->err));
        kl__guests_restart_scan(s->batch);
        for (size_t i = 0; i < page.n; i++) {
            kl_batch_del(s->batch, KL_CF_META, page.keys[i]);
        }
        return KL_OK;
    }

    kl_auto_buf position = {0};
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_META, SCAN_KEY, &position, &c->err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc != KL_OK) {
        kl_buf_u8(&position, KL_META_USER);
    }
    return position.len > 0 ? scan_accounts(w, s->batch, kl_buf_view(&position), &c->err)
                            : find_idle(w, s->batch, idle, &c->err);
}

static enum kl_rc has_work(struct kl_engine *e, bool is_paused, bool *ret, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_GUEST, NULL);
    if (!is_enabled(e)) {
        kl_iter_seek_first(it);
        *ret = kl_iter_valid(it);
        return kl_iter_end(it, KL_OK, err);
    }
    const struct kl_key end = queue_key(idle_before_us(e), KL_SLICE_NONE);
    kl_iter_seek(it, SCAN_KEY);
    *ret = !kl_iter_valid(it) || kl_iter_value(it).len > 0;
    kl_iter_seek(it, QUEUE_PREFIX);
    *ret |= !is_paused && kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), kl_key_view(&end)) < 0;
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl__guests_step(struct kl_engine *e, bool is_paused, struct kl__idle_guest *ret, struct kl_err *err) {
    bool is_due;
    KL_TRY(has_work(e, is_paused, &is_due, err));
    if (!is_due) {
        return KL_E_END;
    }
    struct step x = {.idle = ret};
    kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply_step);
    return kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
}
