/* Searches start at the end, because most offsets are above all ranges. */
#include "topic_log/skips.h"

#include <stdlib.h>

#define OFFSETS_PER_MS 1000
/* This many ranges before the start of the log remain, so that an idle group does not count them as lost. */
#define TRIMMED_MAX 32

uint64_t kl_skips_first_offset(int64_t time_ms) {
    return (uint64_t)KL_MAX(time_ms - KL_SNOWFLAKE_EPOCH_MS, 0) * OFFSETS_PER_MS;
}

void kl_skips_add(struct kl_skips *s, struct kl_skip range, uint64_t begin) {
    if (s->n >= TRIMMED_MAX && s->ranges[0].to <= begin) {
        memmove(s->ranges, s->ranges + 1, --s->n * sizeof(*s->ranges));
    }
    KL_GROW(s->ranges, s->cap, s->n + 1);
    s->ranges[s->n++] = range;
}

void kl_skips_deinit(struct kl_skips *s) {
    free(s->ranges);
    *s = (struct kl_skips){0};
}

/* Returns the first range that ends after the offset, or NULL. */
static const struct kl_skip *find_range(const struct kl_skips *s, uint64_t offset) {
    const struct kl_skip *found = NULL;
    for (size_t i = s != NULL ? s->n : 0; i > 0 && s->ranges[i - 1].to > offset; i--) {
        found = &s->ranges[i - 1];
    }
    return found;
}

uint64_t kl_skips_next(const struct kl_skips *s, uint64_t offset) {
    const struct kl_skip *r = find_range(s, offset);
    return r != NULL && r->from <= offset ? r->to : offset;
}

uint64_t kl_skips_find(const struct kl_skips *s, uint64_t offset) {
    const struct kl_skip *r = find_range(s, offset);
    return r != NULL ? KL_MAX(r->from, offset) : UINT64_MAX;
}

uint64_t kl_skips_count(const struct kl_skips *s, uint64_t from, uint64_t to) {
    uint64_t n = 0;
    const struct kl_skip *r = from < to ? find_range(s, from) : NULL;
    for (; r != NULL && r < s->ranges + s->n && r->from < to; r++) {
        n += KL_MIN(r->to, to) - KL_MAX(r->from, from);
    }
    return n;
}
