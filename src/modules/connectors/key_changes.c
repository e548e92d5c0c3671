/* Finds the changes of a key in a batch of Debezium messages. Runs on an incoming connector's thread.
 *
 * Such a change is a deletion, an optional tombstone, and an insertion that may be in another partition. Even without
 * headers, the deletion and the insertion have the same position in PostgreSQL's log (LSN). The searches are quadratic
 * in the size of the batch, which is limited. */
#include "base/json.h"
#include "modules/connectors/incoming.h"

#include <stdlib.h>

struct entry {
    struct kl_connector__message message;
    int64_t inserted_lsn;          /* 0 unless the message is an insertion */
    struct entry *previous, *next; /* in the same partition */
    struct entry *next_part;       /* next entry of the same key change */
    bool is_placed;
};

/* Returns the LSN of an envelope with the given quoted op, or else 0. */
static int64_t lsn_of(struct kl_slice value, struct kl_slice op) {
    if (value.ptr == NULL || memmem(value.ptr, value.len, op.ptr, op.len) == NULL) {
        return 0;
    }
    struct kl_slice payload = kl_json_member(value, KL_S("payload"));
    struct kl_slice envelope = payload.ptr != NULL ? payload : value;
    int64_t lsn;
    bool matches = kl_slice_eq(kl_json_member(envelope, KL_S("op")), op);
    return matches && kl_json_int(kl_json_member(envelope, KL_S("source")), "lsn", &lsn) ? lsn : 0;
}

bool kl_connector__may_begin_key_change(struct kl_slice value) { return lsn_of(value, KL_S("\"d\"")) != 0; }

/* Links the parts of the change that begins with `first`, if that is a deletion whose insertion is in the batch. */
static void link_parts(struct entry *entries, size_t n, struct entry *first) {
    int64_t lsn = lsn_of(first->message.value, KL_S("\"d\""));
    for (struct entry *e = entries; lsn != 0 && e < entries + n; e++) {
        if (e->inserted_lsn != lsn || e->message.joins_previous) {
            continue;
        }
        struct entry *last = first;
        if (first->next != NULL && first->next->message.value.ptr == NULL) {
            last = first->next_part = first->next;
            last->message.joins_previous = true;
        }
        last->next_part = e;
        e->message.joins_previous = true;
        return;
    }
}

/* Returns true if a change begins with `first`, and none of its parts would overtake a message of its partition. */
static bool is_ready(const struct entry *first) {
    for (const struct entry *e = first, *before = NULL; e != NULL; before = e, e = e->next_part) {
        if (e->previous != NULL && e->previous != before && !e->previous->is_placed) {
            return false;
        }
    }
    return !first->is_placed && !first->message.joins_previous;
}

void kl_connector__join_key_changes(struct kl_connector__message *messages, size_t n) {
    size_t first = 0;
    while (first < n && !kl_connector__may_begin_key_change(messages[first].value)) {
        first++;
    }
    if (first == n) {
        return;
    }

    kl_autofree struct entry *entries = kl_xcalloc(n, sizeof(*entries));
    for (size_t i = 0; i < n; i++) {
        entries[i] = (struct entry){.message = messages[i], .inserted_lsn = lsn_of(messages[i].value, KL_S("\"c\""))};
        for (size_t k = i; k-- > 0 && entries[i].previous == NULL;) {
            if (messages[k].partition == messages[i].partition) {
                entries[i].previous = &entries[k];
                entries[k].next = &entries[i];
            }
        }
    }
    for (size_t i = first; i < n; i++) {
        link_parts(entries, n, &entries[i]);
    }

    size_t n_placed = 0;
    for (size_t before = SIZE_MAX; before != n_placed;) {
        before = n_placed;
        for (size_t i = 0; i < n; i++) {
            for (struct entry *e = is_ready(&entries[i]) ? &entries[i] : NULL; e != NULL; e = e->next_part) {
                e->is_placed = true;
                e->message.has_insertion = e->next_part != NULL;
                messages[n_placed++] = e->message;
            }
        }
    }

    /* If Debezium has repeated messages, the partitions can disagree on the order. The rest is applied separately. */
    for (size_t i = 0; i < n; i++) {
        if (!entries[i].is_placed) {
            entries[i].message.joins_previous = false;
            messages[n_placed++] = entries[i].message;
        }
    }
}
