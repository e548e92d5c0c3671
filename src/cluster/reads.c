/* Reads that have to see all that was committed when they came, at any member.
 *
 * The leader knows how far that is: its own commit index, once it is sure that it still leads. It is by its lease, or
 * when a majority has answered a message that was sent after the read had come. Other members ask it, one question for
 * all reads that wait, and then wait until they have applied so much themselves.
 *
 *     new -> asked (ticket) -> known (index) -> applied: the reader's task is posted */
#include "cluster/node.h"

#include <stdlib.h>

#define ASK_AGAIN_MS 300
#define REFRESH_MS 250

struct kl__read {
    struct kl__read *next;
    int64_t came_ms, came_ns;
    uint64_t ticket; /* of the question that answers it; 0: none yet */
    uint64_t index;  /* 0: not known */
    uint64_t from;   /* a member that asks; 0: the reader is here */
    struct kl_loop *loop;
    struct kl_task *then; /* NULL, without `from`: nobody waits for it */
    bool for_leader;      /* it fails as soon as this member does not lead */
    bool *ret_ok;
};

void kl__reads_init(struct kl__reads *r, int64_t patience_ms, const struct kl__reads_ops *ops, void *ctx) {
    *r = (struct kl__reads){.patience_ms = patience_ms, .ops = ops, .ctx = ctx};
    r->end = &r->first;
}

static struct kl__read *add(struct kl__reads *r, int64_t now_ms) {
    struct kl__read *read = kl_xcalloc(1, sizeof *read);
    read->came_ms = now_ms;
    read->came_ns = kl_clock_mono_ns();
    *r->end = read;
    r->end = &read->next;
    return read;
}

void kl__reads_add(
    struct kl__reads *r, struct kl_loop *loop, struct kl_task *then, bool for_leader, bool *ret_ok, int64_t now_ms) {
    struct kl__read *read = add(r, now_ms);
    read->loop = loop;
    read->then = then;
    read->for_leader = for_leader;
    read->ret_ok = ret_ok;
}

void kl__reads_refresh(struct kl__reads *r, int64_t now_ms) {
    if (!r->first && now_ms - r->fresh_ms >= REFRESH_MS) {
        add(r, now_ms);
    }
}

void kl__reads_question(struct kl__reads *r, uint64_t from, uint64_t ticket, int64_t now_ms) {
    struct kl__read *read = add(r, now_ms);
    read->from = from;
    read->ticket = ticket;
}

void kl__reads_answer(struct kl__reads *r, uint64_t ticket, uint64_t index) {
    if (ticket > r->ticket) { /* of a question from before the machine's start */
        return;
    }
    r->answered = KL_MAX(r->answered, ticket);
    for (struct kl__read *read = r->first; read; read = read->next) {
        if (!read->from && read->ticket && (read->ticket <= ticket || kl_fault("reads.later_question"))) {
            read->index = KL_MAX(read->index, index);
        }
    }
}

/* Whether the read is over. */
static bool finish(struct kl__reads *r, struct kl__read *read, const struct kl__reads_view *v) {
    bool late = v->now_ms - read->came_ms >= r->patience_ms || (read->for_leader && !v->leads);
    if (read->from) {
        if (read->index) {
            r->ops->answer(r->ctx, read->from, read->ticket, read->index);
        }
        return read->index || late;
    }
    bool ok = read->index && read->index <= v->applied;
    late = late || (read->index && v->is_full);
    if (ok && read->came_ms > r->fresh_ms) {
        r->fresh_ms = read->came_ms;
    }
    if ((ok || late) && read->then) {
        kl_histogram_ns(&r->took_ns, kl_clock_mono_ns() - read->came_ns);
        *read->ret_ok = ok;
        r->ops->post(read->loop, read->then);
    }
    return ok || late;
}

/* At the leader. Messages of the same millisecond may have been sent before the read came: true, if it is too early for
 * a round. */
static bool settle(struct kl__reads *r, struct kl__read *read, const struct kl__reads_view *v) {
    if (v->now_ms < v->lease_ms || read->came_ms < v->heard_ms) {
        read->index = v->commit_index;
    } else if (read->came_ms == v->now_ms) {
        return true;
    } else if (r->round_ms <= read->came_ms) {
        r->round_ms = v->now_ms;
        r->ops->ask_all(r->ctx);
    }
    return false;
}

/* At another member: one question at a time, for all reads that have come by then. */
static void ask(struct kl__reads *r, const struct kl__reads_view *v) {
    bool under_way = r->answered < r->ticket && r->leader == v->leader && v->now_ms - r->asked_ms < ASK_AGAIN_MS;
    if (under_way || v->leader == 0) {
        return;
    }
    r->ticket = KL_MAX(r->ticket + 1, (uint64_t)v->now_ms << 16); /* above those from before a restart */
    r->leader = v->leader;
    r->asked_ms = v->now_ms;
    for (struct kl__read *read = r->first; read; read = read->next) {
        read->ticket = read->from || read->index ? read->ticket : r->ticket;
    }
    r->ops->ask(r->ctx, v->leader, r->ticket);
}

bool kl__reads_advance(struct kl__reads *r, const struct kl__reads_view *v) {
    bool unknown = false, soon = false;
    for (struct kl__read **at = &r->first; *at;) {
        struct kl__read *read = *at;
        if (!read->index && v->leads) {
            soon = settle(r, read, v) || soon;
        }
        if (finish(r, read, v)) {
            *at = read->next;
            free(read);
        } else {
            unknown = unknown || (!read->index && !read->from);
            at = &read->next;
        }
        r->end = at;
    }
    if (unknown && !v->leads) {
        ask(r, v);
    }
    return soon;
}

bool kl__reads_wait(const struct kl__reads *r) { return r->first != NULL; }

void kl__reads_end(struct kl__reads *r) {
    while (r->first) {
        struct kl__read *read = r->first;
        r->first = read->next;
        if (read->then) {
            *read->ret_ok = false;
            r->ops->post(read->loop, read->then);
        }
        free(read);
    }
    r->end = &r->first;
}
