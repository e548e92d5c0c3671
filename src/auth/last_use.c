/* Records in memory when sessions and agent tokens were last used, and reports that from followers to the leader, where
 * kl_logins_save stores it. A report consists of the length-prefixed keys of `unsaved`, each followed by its u32
 * rotation. Any thread. */
#include "auth/internal.h"

#define SESSION_BYTES 16
/* a follower forgets a session's last use after this long, because the leader has stored it by then */
#define KEEP_USED_S 3600

static struct kl_slice unsaved_key(struct kl_slice user, const void *id, char buffer[SESSION_BYTES + KL_USER_ID_MAX]) {
    memcpy(buffer, id, SESSION_BYTES);
    memcpy(buffer + SESSION_BYTES, user.ptr, user.len);
    return kl_slice(buffer, SESSION_BYTES + user.len);
}

uint32_t kl_auth__unsaved_rotation(struct kl_tokens *t, struct kl_slice user, const void *id) {
    char use[SESSION_BYTES + KL_USER_ID_MAX];
    pthread_mutex_lock(&t->lock);
    uintptr_t value = (uintptr_t)kl_map_get(&t->unsaved, unsaved_key(user, id, use));
    pthread_mutex_unlock(&t->lock);
    return value > 0 ? (uint32_t)(value - 1) : 0;
}

void kl_auth__record_use(struct kl_tokens *t, struct kl_slice user, const void *id, uint32_t rotation) {
    char use[SESSION_BYTES + KL_USER_ID_MAX];
    int64_t now_s = kl_clock_wall_us() / 1000000;
    pthread_mutex_lock(&t->lock);
    kl_map_put(&t->in_use, kl_slice(id, SESSION_BYTES), (void *)(intptr_t)now_s);
    if (user.len > 0 && user.len <= KL_USER_ID_MAX) {
        const struct kl_slice key = unsaved_key(user, id, use);
        if ((uintptr_t)kl_map_get(&t->unsaved, key) <= rotation) {
            kl_map_put(&t->unsaved, key, (void *)((uintptr_t)rotation + 1));
        }
    }
    pthread_mutex_unlock(&t->lock);
}

void kl_login_used(struct kl_tokens *t, struct kl_slice user, const struct kl_grant *g) {
    kl_auth__record_use(t, user, g->session, g->rotation);
}

void kl_logins_encode_used(struct kl_tokens *t, struct kl_buf *out) {
    int64_t now_s = kl_clock_wall_us() / 1000000;
    struct kl_map_entry *e;
    pthread_mutex_lock(&t->lock);
    for (size_t it = 0; (e = kl_map_next(&t->unsaved, &it)) != NULL;) {
        kl_buf_lstr(out, kl_slice(e->key, e->key_len));
        kl_buf_le32(out, (uint32_t)((uintptr_t)e->value - 1));
    }
    kl_map_clear(&t->unsaved);
    for (size_t it = 0; (e = kl_map_next(&t->in_use, &it)) != NULL;) {
        if (now_s - (int64_t)(intptr_t)e->value > KEEP_USED_S) {
            kl_map_del(&t->in_use, kl_slice(e->key, e->key_len));
        }
    }
    pthread_mutex_unlock(&t->lock);
}

void kl_logins_merge_used(struct kl_tokens *t, struct kl_slice used) {
    struct kl_reader r;
    for (kl_reader_init(&r, used); !r.failed && r.ptr != r.end;) {
        struct kl_slice use = kl_read_lstr(&r);
        uint32_t rotation = kl_read_le32(&r);
        if (!r.failed && use.len >= SESSION_BYTES) {
            kl_auth__record_use(t, kl_slice_from(use, SESSION_BYTES), use.ptr, rotation);
        }
    }
}
