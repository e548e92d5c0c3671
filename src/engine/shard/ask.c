/* Requests to the leader and to other nodes. See ask.h. */
#include "cluster/members.h"
#include "engine/shard/ask.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define MS INT64_C(1000000)
#define LEADER_MS 3000 /* timeout for one attempt, because a frozen leader never responds */
#define OTHER_MS 1000
#define AGAIN_MS 50
#define STOP_MS 1000

struct kl__asking *kl__asking_new(int64_t leader_ms) {
    struct kl__asking *p = kl_xcalloc(1, sizeof(*p));
    p->leader_ms = leader_ms;
    p->notes = kl_pool_new(&(struct kl_pool_options){.name = "notes", .threads = 1, .capacity = 16384});
    p->topics = kl_pool_new(&(struct kl_pool_options){.name = "consumers", .threads = 8, .capacity = 16384});
    p->lists = kl_pool_new(&(struct kl_pool_options){.name = "lists", .threads = 2, .capacity = 64});
    p->calls = kl_pool_new(&(struct kl_pool_options){.name = "calls", .threads = 8, .capacity = 16384});
    return p;
}

void kl__asking_stop(struct kl__asking *p) {
    if (p != NULL) {
        p->end_ns = kl_clock_mono_ns() + STOP_MS * MS;
        kl_pool_stop(p->calls);
        kl_pool_stop(p->lists);
        kl_pool_stop(p->topics);
        kl_pool_stop(p->notes);
    }
}

void kl__asking_free(struct kl__asking *p) {
    if (p != NULL) {
        kl_pool_free(p->calls);
        kl_pool_free(p->lists);
        kl_pool_free(p->topics);
        kl_pool_free(p->notes);
        free(p);
    }
}

static int64_t cut_short(const struct kl__asking *p, int64_t deadline_ns) {
    int64_t end_ns = p->end_ns;
    return end_ns != 0 ? KL_MIN(end_ns, deadline_ns) : deadline_ns;
}

/* Sends q to the source `kind` with a timeout of `ms`. Fills in the name and the deadline of q. */
static enum kl_rc ask(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_peer_question q, int64_t ms,
    struct kl_buf *answer, struct kl_err *err) {
    char name[64];
    const struct kl_until until = {.deadline_ns = cut_short(e->asking, kl_clock_mono_ns() + ms * MS)};
    snprintf(name, sizeof(name), "%s/", kind->kind);
    q.name = name;
    q.until = &until;
    KL_TRY(kl_until_check(&until, err));
    return kl_peer_ask(e->cluster, &q, answer, err);
}

/* ---- requests to the leader ---- */

static enum kl_rc ask_once(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    struct kl_buf *answer, struct kl_err *err) {
    struct kl_cluster_state s;
    kl_cluster_state(e->cluster, &s);
    kl_buf_clear(answer);
    if (!e->follows) {
        return kind->answer(e, s.members[0].node, "", text, answer, err);
    }
    if (s.leader == 0 || s.leader == s.members[0].node) {
        return KL_E_NOT_LEADER;
    }
    return ask(e, kind, (struct kl_peer_question){.node = s.leader, .text = text}, LEADER_MS, answer, err);
}

static bool is_for_next_leader(enum kl_rc rc) {
    return rc == KL_E_NOT_LEADER || rc == KL_E_COMMIT_UNKNOWN || rc == KL_E_IO || rc == KL_E_TIMEOUT ||
           rc == KL_E_SHUTTING_DOWN;
}

static enum kl_rc ask_leader_until(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    int64_t deadline_ns, struct kl_buf *answer, struct kl_err *err) {
    while (kl_clock_mono_ns() < cut_short(e->asking, deadline_ns)) {
        enum kl_rc rc = ask_once(e, kind, text, answer, err);
        if (!is_for_next_leader(rc)) {
            return rc;
        }
        kl_pool_wait_begin();
        usleep(AGAIN_MS * 1000);
        kl_pool_wait_end();
    }
    return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the cluster has no leader that responds, try again");
}

enum kl_rc kl__ask_leader(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    struct kl_buf *answer, struct kl_err *err) {
    return ask_leader_until(e, kind, text, kl_clock_mono_ns() + e->asking->leader_ms * MS, answer, err);
}

struct note {
    struct kl_task task;
    struct kl_engine *engine;
    const struct kl_peer_source *kind;
    int64_t deadline_ns;
    char *lost; /* logged if the request fails; may be NULL */
    size_t len;
    char text[];
};

static void end_note(struct note *n, const char *problem) {
    if (problem != NULL && n->lost != NULL) {
        kl_log_warn(n->kind->kind, "%s: %s", n->lost, problem);
    }
    free(n->lost);
    free(n);
}

static void run_note(struct kl_task *t) {
    struct note *n = KL_CONTAINER_OF(t, struct note, task);
    struct kl_buf answer = {0};
    struct kl_err err = {0};
    enum kl_rc rc = ask_leader_until(n->engine, n->kind, kl_slice(n->text, n->len), n->deadline_ns, &answer, &err);
    kl_buf_deinit(&answer);
    end_note(n, rc == KL_OK ? NULL : err.msg);
}

/* Notifications are not urgent, so they wait longer for a leader than client requests do. */
void kl__note_leader(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text, const char *lost) {
    struct note *n = kl_xmalloc(sizeof(*n) + text.len);
    *n = (struct note){
        .task.run = run_note, .engine = e, .kind = kind, .lost = lost ? kl_xstrdup(lost) : NULL, .len = text.len};
    memcpy(n->text, text.ptr, text.len);
    n->deadline_ns = e->asking != NULL ? kl_clock_mono_ns() + 12 * e->asking->leader_ms * MS : 0;
    if (e->asking == NULL || kl_pool_post(e->asking->notes, &n->task) != KL_OK) {
        end_note(n, "cannot forward the request to the leader right now");
    }
}

/* ---- requests to all other nodes ---- */

void kl__ask_others(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    bool (*take)(void *ctx, struct kl_slice answer), void *ctx) {
    struct kl_cluster_state s;
    struct kl_buf answer = {0};
    struct kl_err err;
    bool more = true;
    kl_cluster_state(e->cluster, &s);
    for (const struct kl_cluster_member *m = s.members + 1; more && m < s.members + s.n_members; m++) {
        kl_buf_clear(&answer);
        if (kl_cluster_is_heard(m) &&
            ask(e, kind, (struct kl_peer_question){.node = m->node, .text = text}, OTHER_MS, &answer, &err) == KL_OK) {
            more = take(ctx, kl_buf_view(&answer));
        }
    }
    kl_buf_deinit(&answer);
}

/* ---- serialization helpers ---- */

void kl__put_session(struct kl_buf *b, const struct kl_session *s) {
    kl_buf_lstr(b, s->user);
    kl_buf_u8(b, (uint8_t)s->role);
    kl_buf_lstr(b, s->actor);
    kl_buf_u8(b, (uint8_t)s->actor_role);
}

struct kl_session kl__read_session(struct kl_reader *r) {
    struct kl_session s = {0};
    s.user = kl_read_lstr(r);
    s.role = (enum kl_role)kl_read_u8(r);
    s.actor = kl_read_lstr(r);
    s.actor_role = (enum kl_role)kl_read_u8(r);
    r->failed = r->failed || s.role > KL_ROLE_SYSTEM || s.actor_role > KL_ROLE_SYSTEM || s.user.len > KL_USER_ID_MAX ||
                s.actor.len > KL_USER_ID_MAX;
    return s;
}

enum kl_rc kl__check_read(const struct kl_reader *r, struct kl_err *err) {
    return r->failed ? kl_fail(err, KL_E_INVALID_INPUT, "malformed message from another node") : KL_OK;
}
