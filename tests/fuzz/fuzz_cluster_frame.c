/* Fuzzes the data that one cluster member receives from another: the greeting, its reply, the hello message, and frames
 * with Raft messages. Decoding must not crash or exceed the declared size, and a decoded message must encode to the
 * same bytes. */
#include "raft/link.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Parses the input as each of the three handshake messages. */
static void greet(struct kl_slice in) {
    static struct kl__keys keys;
    const struct kl__key *key = NULL;
    struct kl_buf reply = {0};
    struct kl__hello h;
    if (keys.list[0].bytes[0] == 0) {
        kl__keys_init(&keys, "fuzz", KL_S("secret"), KL_S("older"));
    }
    KL_ASSERT(kl__greeting_reply(&keys, in, &reply, &key, NULL) != KL_OK || key);
    key = NULL;
    KL_ASSERT(kl__greeting_read_reply(&keys, in, &key, NULL) != KL_OK || key);
    if (kl__hello_decode(in, &h, NULL) == KL_OK) {
        /* Compare two re-encodings instead of the input, which may encode a flag or a length differently. */
        struct kl_buf once = {0}, twice = {0};
        kl__hello_encode(&once, &h);
        KL_ASSERT(kl__hello_decode(kl_buf_view(&once), &h, NULL) == KL_OK);
        kl__hello_encode(&twice, &h);
        KL_ASSERT(kl_slice_eq(kl_buf_view(&once), kl_buf_view(&twice)));
        kl_buf_deinit(&once);
        kl_buf_deinit(&twice);
    }
    kl_buf_deinit(&reply);
}

static void check_message(const struct kl__message *m, struct kl_slice body) {
    struct kl_buf again = {0};
    if (m->raft.type == RAFT_APPEND_ENTRIES) {
        for (unsigned i = 0; i < m->raft.append_entries.n_entries; i++) {
            KL_ASSERT(m->entries[i]->shown.at.index == m->raft.append_entries.prev_log_index + 1 + i);
        }
    }
    kl__message_encode(&again, m);
    KL_ASSERT(kl_slice_starts_with(body, kl_buf_view(&again)));
    kl_buf_deinit(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_slice in = kl_slice(data, size);
    struct kl__arrival a = {0};
    struct kl__frame f;
    greet(in);
    while (kl__frame_next(&in, &f, NULL) == KL_OK) {
        if (f.type == KL__FRAME_PART) {
            if (kl__arrival_part(&a, f.body, NULL) != KL_OK) {
                break;
            }
        } else if (f.type < KL__FRAME_RAFT || kl__arrival_begin(&a, &f, NULL) != KL_OK) {
            continue;
        } else if (a.wanted == 0) {
            check_message(&a.message, f.body);
        }
        if (a.wanted > (16u << 20)) { /* members may send messages this large, but fuzzing them is not useful */
            break;
        }
    }
    kl__arrival_end(&a);
    return 0;
}
