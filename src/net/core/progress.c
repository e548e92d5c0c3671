/* The progress of a request whose statements run in several Raft groups; see routing.h. */
#include "net/core/routing.h"

void kl_net__progress_encode(const struct kl_net__request *r, uint16_t group, struct kl_buf *out) {
    const struct kl_net__progress *p = &r->progress;
    uint64_t own_position = kl_net__engine(r)->sharding->feed_position;
    kl_buf_printf(out, "%u %llu %zu %lld %lld %d ", group, (unsigned long long)KL_MAX(p->feed_position, own_position),
        p->statement, (long long)p->change, (long long)p->arrived_us, p->has_transaction);
    kl_percent_encode(out, p->statement > 0 ? p->ns : KL_S("-"), "");
    for (size_t i = 0; p->last_ids != NULL && i < KL_LEN(p->last_ids->of) && p->last_ids->of[i].table != 0; i++) {
        const struct kl_last_id *id = &p->last_ids->of[i];
        kl_buf_printf(out, "/%u/%u/%lld", id->table, id->column, (long long)id->value);
    }
    if (p->settings.len > 0) {
        kl_buf_putc(out, ' ');
        kl_hex_encode(out, p->settings);
    }
}

/* Reads the values of sequences into the request's arena. Returns NULL if they are invalid. */
static const struct kl_last_ids *decode_last_ids(struct kl_net__request *r, struct kl_slice text) {
    struct kl_last_ids *ids = KL_ARENA_NEW(&r->arena, struct kl_last_ids);
    for (size_t i = 0; ids != NULL && text.len > 0 && i < KL_LEN(ids->of); i++) {
        int64_t numbers[3];
        for (size_t k = 0; k < KL_LEN(numbers); k++) {
            struct kl_slice part;
            if (!kl_net__path_part(r, &text, &part) || !kl_parse_i64(part, &numbers[k])) {
                return NULL;
            }
        }
        ids->of[i] = (struct kl_last_id){(uint32_t)numbers[0], (uint32_t)numbers[1], numbers[2]};
    }
    return ids;
}

bool kl_net__progress_decode(struct kl_net__request *r, struct kl_slice text, uint16_t *ret_group) {
    int64_t numbers[6];
    struct kl_slice ns, settings = KL_SLICE_NONE;
    for (size_t i = 0; i < KL_LEN(numbers); i++) {
        const char *space = text.len > 0 ? memchr(text.ptr, ' ', text.len) : NULL;
        if (space == NULL || !kl_parse_i64(kl_slice(text.ptr, (size_t)(space - text.ptr)), &numbers[i])) {
            return false;
        }
        text = kl_slice_from(text, (size_t)(space - text.ptr) + 1);
    }

    const char *space = text.len > 0 ? memchr(text.ptr, ' ', text.len) : NULL;
    if (space != NULL) {
        kl_auto_buf bytes = {0};
        if (!kl_hex_decode(&bytes, kl_slice_from(text, (size_t)(space - text.ptr) + 1)) ||
            (settings = kl_arena_dup(&r->arena, kl_buf_view(&bytes))).ptr == NULL) {
            return false;
        }
        text = kl_slice_head(text, (size_t)(space - text.ptr));
    }

    if ((uint64_t)numbers[0] >= KL_RAFT_GROUPS_MAX || !kl_net__path_part(r, &text, &ns)) {
        return false;
    }
    const struct kl_last_ids *ids = NULL;
    if (text.len > 0 && (ids = decode_last_ids(r, text)) == NULL) {
        return false;
    }
    *ret_group = (uint16_t)numbers[0];
    r->progress = (struct kl_net__progress){
        (uint64_t)numbers[1], (size_t)numbers[2], settings, numbers[3], numbers[4], ns, ids, numbers[5] != 0};
    return true;
}

/* Returns the length of the first n objects in a list of JSON objects, whose remainder may be incomplete. */
static size_t length_of_objects(struct kl_slice list, size_t n) {
    size_t depth = 0, length = 0;
    bool in_string = false;
    for (size_t i = 0; i < list.len && n > 0; i++) {
        char c = list.ptr[i];
        if (c == '"') {
            in_string = !in_string;
        } else if (in_string) {
            i += c == '\\';
        } else if (c == '{') {
            depth++;
        } else if (c == '}' && --depth == 0) {
            length = i + 1;
            n--;
        }
    }
    return length;
}

void kl_net__progress_advance(struct kl_net__request *r) {
    const struct kl_exec *x = &r->exec;
    struct kl_net__progress *p = &r->progress;
    const struct kl_slice results = r->endpoint->results != NULL ? r->endpoint->results(r) : KL_SLICE_NONE;
    if (results.ptr == NULL || x->statement <= p->statement) {
        kl_buf_clear(&r->out);
        return;
    }
    r->out.len = length_of_objects(results, x->statement - p->statement);
    memmove(r->out.data, results.ptr, r->out.len);
    kl_buf_putc(&r->out, ',');
    int64_t arrived_us =
        p->statement > 0 ? p->arrived_us : kl_clock_wall_us() - (kl_clock_mono_ns() - r->start_ns) / 1000;
    *p = (struct kl_net__progress){p->feed_position, x->statement, x->settings, x->change, arrived_us, x->session.ns,
        kl_engine_last_ids(x), x->transaction_id.len > 0};
}
