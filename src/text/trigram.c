/* Extracts and compares trigrams (trigram.h). Comparisons use a hash set, so a similarity of whole strings takes linear
 * time. That of words takes quadratic time in the worst case, and is charged to the CPU budget as it proceeds. */
#include "text/trigram.h"
#include "base/sort.h"
#include "base/text.h"

#include <zlib.h>

#define CHARACTER_STEPS 10 /* CPU steps for reading an ASCII character */
#define HASHED_STEPS 80    /* additional CPU steps for any other character */
#define PROBE_STEPS 10     /* CPU steps for visiting a slot of a set or a position of a run */
#define FIRST_SLOT_BITS 7

/* An item of a sequence is a trigram with these flags. */
#define STARTS_WORD (UINT32_C(1) << 31)
#define ENDS_WORD (UINT32_C(1) << 30)
#define FLAGS (STARTS_WORD | ENDS_WORD)

/* ---- the sequence of a string's trigrams ---- */

/* Returns the bytes of a trigram that has a multibyte character. show_trgm() exposes them, so this is PostgreSQL's
 * hash: the low three bytes of a CRC that shifts left but uses the table of the reflected CRC-32. */
static uint32_t hash_characters(const uint32_t characters[3]) {
    const z_crc_t *table = get_crc_table();
    char storage[16];
    struct kl_buf bytes = kl_buf_on(storage, sizeof(storage));
    for (size_t i = 0; i < 3; i++) {
        kl_utf8_put(&bytes, characters[i]);
    }
    uint32_t crc = UINT32_MAX;
    for (size_t i = 0; i < bytes.len; i++) {
        crc = (uint32_t)table[crc >> 24 ^ (uint8_t)storage[i]] ^ crc << 8;
    }
    return __builtin_bswap32(~crc) >> 8;
}

struct scanner {
    struct kl_trigrams sequence;
    uint32_t recent[3]; /* the last characters of the padded word; 0 stands for one that a wildcard hides */
};

/* Appends a character to the current word, and adds the trigram that it completes. */
static void push(struct scanner *s, uint32_t character) {
    uint32_t *r = s->recent;
    r[0] = r[1];
    r[1] = r[2];
    r[2] = character;
    if (r[0] != 0 && r[1] != 0) {
        uint32_t trigram = (r[0] | r[1] | r[2]) < 0x80 ? r[0] << 16 | r[1] << 8 | r[2] : hash_characters(r);
        s->sequence.items[s->sequence.n++] =
            trigram | (r[1] == ' ' ? STARTS_WORD : 0) | (character == ' ' ? ENDS_WORD : 0);
    }
}

static void end_word(struct scanner *s) {
    if (s->recent[2] > ' ') {
        push(s, ' ');
    }
    s->recent[1] = s->recent[2] = ' ';
}

/* Removes the first character from *rest. Returns it in lower case if it belongs to a word, and otherwise a space. */
static enum kl_rc take_character(const struct kl_trigram_ctx *c, struct kl_slice *rest, uint32_t *ret) {
    uint32_t code = (uint8_t)rest->ptr[0];
    if (code < 0x80) {
        *rest = kl_slice_from(*rest, 1);
        *ret = code - '0' < 10 || (code | 32) - 'a' < 26 ? code | 32 : ' ';
        return kl_steps_charge(c->steps, CHARACTER_STEPS, c->err);
    }

    /* The lowercase form decides, so that characters that are equal for ILIKE are treated alike. */
    *rest = kl_slice_from(*rest, kl_utf8_char(*rest, &code));
    code = kl_utf8_lower(code);
    *ret = kl_utf8_is(code, KL_LETTER_ALNUM) ? code : ' ';
    return kl_steps_charge(c->steps, CHARACTER_STEPS + HASHED_STEPS, c->err);
}

/* Returns all trigrams of a string in order, with their flags. If `escape` is not NULL, the string is a pattern. */
static enum kl_rc scan(
    const struct kl_trigram_ctx *c, struct kl_slice rest, const struct kl_slice *escape, struct kl_trigrams *ret) {
    /* Each character completes at most one trigram, and so does the end. */
    struct scanner s = {.sequence.items = kl_arena_alloc(c->arena, (rest.len + 1) * sizeof(uint32_t))};
    KL_TRY_ALLOC(s.sequence.items != NULL, c->err);

    end_word(&s);
    while (rest.len > 0) {
        bool is_wildcard = escape != NULL && (rest.ptr[0] == '%' || rest.ptr[0] == '_');
        if (escape != NULL && escape->len > 0 && kl_slice_starts_with(rest, *escape)) {
            is_wildcard = rest.len == escape->len; /* a dangling escape is left to the matcher, which rejects it */
            rest = kl_slice_from(rest, is_wildcard ? 0 : escape->len);
        }
        uint32_t character = ' ';
        KL_TRY(take_character(c, &rest, &character));
        if (is_wildcard) {
            s.recent[1] = s.recent[2] = 0;
        } else if (character == ' ') {
            end_word(&s);
        } else {
            push(&s, character);
        }
    }
    end_word(&s);
    *ret = s.sequence;
    return KL_OK;
}

/* ---- sets of trigrams ---- */

struct slot {
    uint32_t trigram : 24;
    bool in_query : 1, in_text : 1; /* the slot is free if neither is set */
    uint32_t end;                   /* used by best_run: the position after the trigram's last occurrence so far */
};
/* A hash set with linear probing, which is at most half full. */
struct set {
    struct slot *slots;
    unsigned bits; /* there are 2^bits slots, or none if it is 0 */
    size_t n_all, n_query, n_text;
};

static bool is_used(const struct slot *s) { return s->in_query || s->in_text; }

/* Returns the slot that has a trigram, or else the free slot for it. Probes are charged, because a client can choose
 * trigrams that collide. */
static enum kl_rc find_slot(const struct kl_trigram_ctx *c, const struct set *s, uint32_t trigram, struct slot **ret) {
    size_t at = (uint32_t)(trigram * UINT32_C(0x9E3779B1)) >> (32 - s->bits), probes = 1;
    for (; is_used(&s->slots[at]) && s->slots[at].trigram != trigram; probes++) {
        at = (at + 1) & (((size_t)1 << s->bits) - 1);
    }
    *ret = &s->slots[at];
    return kl_steps_charge(c->steps, probes * PROBE_STEPS, c->err);
}

/* Doubles the slots of a set, or allocates the first ones. */
static enum kl_rc grow(const struct kl_trigram_ctx *c, struct set *s) {
    const struct set old = *s;
    s->bits = KL_MAX(old.bits + 1, (unsigned)FIRST_SLOT_BITS);
    s->slots = KL_ARENA_ARRAY(c->arena, struct slot, (size_t)1 << s->bits);
    KL_TRY_ALLOC(s->slots != NULL, c->err);
    for (size_t i = 0; old.bits > 0 && i < (size_t)1 << old.bits; i++) {
        struct slot *slot;
        if (is_used(&old.slots[i])) {
            KL_TRY(find_slot(c, s, old.slots[i].trigram, &slot));
            *slot = old.slots[i];
        }
    }
    return KL_OK;
}

/* Adds an item of the query's or the text's sequence to a set. */
static enum kl_rc add(const struct kl_trigram_ctx *c, struct set *s, uint32_t item, bool is_query) {
    struct slot *slot;
    if (2 * (s->n_all + 1) > (size_t)1 << s->bits) {
        KL_TRY(grow(c, s));
    }
    KL_TRY(find_slot(c, s, item & ~FLAGS, &slot));
    s->n_all += !is_used(slot);
    s->n_query += is_query && !slot->in_query;
    s->n_text += !is_query && !slot->in_text;
    slot->trigram = item & 0xFFFFFF;
    slot->in_query |= is_query;
    slot->in_text |= !is_query;
    return KL_OK;
}

/* Works like scan, but omits flags and duplicates, and also adds the trigrams to an empty set as those of the query. */
static enum kl_rc scan_distinct(const struct kl_trigram_ctx *c, struct kl_slice text, const struct kl_slice *escape,
    struct set *s, struct kl_trigrams *ret) {
    KL_TRY(scan(c, text, escape, ret));
    for (size_t i = 0; i < ret->n; i++) {
        uint32_t trigram = ret->items[i] & ~FLAGS;
        ret->items[s->n_all] = trigram; /* the next one overwrites a duplicate */
        KL_TRY(add(c, s, trigram, true));
    }
    ret->n = s->n_all;
    return KL_OK;
}

enum kl_rc kl_trigrams_of(const struct kl_trigram_ctx *c, struct kl_slice text, struct kl_trigrams *ret) {
    return scan_distinct(c, text, NULL, &(struct set){0}, ret);
}

enum kl_rc kl_trigrams_of_pattern(
    const struct kl_trigram_ctx *c, struct kl_slice pattern, struct kl_slice escape, struct kl_trigrams *ret) {
    return scan_distinct(c, pattern, &escape, &(struct set){0}, ret);
}

/* ---- output ---- */

static int compare_signed_bytes(const void *a, const void *b, void *ctx) {
    return (int)(*(const uint32_t *)a ^ 0x808080) - (int)(*(const uint32_t *)b ^ 0x808080);
}

enum kl_rc kl_trigrams_sort(const struct kl_trigram_ctx *c, struct kl_trigrams *list) {
    const struct kl_sort sort = {list->items, list->n, sizeof(*list->items), compare_signed_bytes, NULL};
    return kl_sort(sort, c->steps, c->err);
}

void kl_trigram_print(uint32_t trigram, struct kl_buf *out) {
    const uint8_t bytes[] = {(uint8_t)(trigram >> 16), (uint8_t)(trigram >> 8), (uint8_t)trigram};
    for (size_t i = 0; i < sizeof(bytes); i++) {
        if (bytes[i] != ' ' && bytes[i] - (unsigned)'0' >= 10 && (bytes[i] | 32u) - 'a' >= 26) {
            kl_buf_printf(out, "0x%06x", trigram);
            return;
        }
    }
    kl_buf_append(out, bytes, sizeof(bytes));
}

/* ---- similarity ---- */

static float ratio(size_t shared, size_t all) { return shared > 0 ? (float)shared / (float)all : 0; }

/* A run of the text's sequence, which ends at the current position. */
struct run {
    size_t start;
    size_t shared, other; /* its distinct trigrams that the query has, and that the query lacks */
};

/* Computes the greatest similarity of the query to a run of the text. To give PostgreSQL's results, the search is
 * greedy: at each possible end, the start advances to the first position that is best for that end, and never moves
 * back. The items of `text` hold the positions of their slots instead of their trigrams. */
static enum kl_rc best_run(
    const struct kl_trigram_ctx *c, const struct set *s, struct kl_trigrams text, bool whole_words, float *ret) {
    struct run run = {0};
    *ret = 0;
    while (!whole_words && run.start < text.n && !s->slots[text.items[run.start] & ~FLAGS].in_query) {
        run.start++;
    }

    for (size_t last = run.start; last < text.n; last++) {
        struct slot *added = &s->slots[text.items[last] & ~FLAGS];
        *(added->in_query ? &run.shared : &run.other) += added->end <= run.start;
        added->end = (uint32_t)last + 1;
        if (whole_words ? !(text.items[last] & ENDS_WORD) : !added->in_query) {
            continue;
        }

        /* A shorter run loses a trigram when it passes the last occurrence of that trigram. */
        float best = ratio(run.shared, s->n_query + run.other);
        for (struct run shorter = run; shorter.start < last;) {
            KL_TRY(kl_steps_charge(c->steps, PROBE_STEPS, c->err));
            const struct slot *dropped = &s->slots[text.items[shorter.start++] & ~FLAGS];
            *(dropped->in_query ? &shorter.shared : &shorter.other) -= dropped->end == shorter.start;
            float similarity = ratio(shorter.shared, s->n_query + shorter.other);
            if (similarity > best && (!whole_words || text.items[shorter.start] & STARTS_WORD)) {
                best = similarity;
                run = shorter;
            }
        }
        *ret = KL_MAX(*ret, best);
    }
    return KL_OK;
}

/* Implements kl_similarity, but leaves its sequences and its set in the arena. */
static enum kl_rc compare(
    const struct kl_trigram_ctx *c, enum kl_similarity kind, struct kl_slice query, struct kl_slice text, float *ret) {
    struct set s = {0};
    struct kl_trigrams sequence;
    KL_TRY(scan_distinct(c, query, NULL, &s, &sequence));
    KL_TRY(scan(c, text, NULL, &sequence));
    for (size_t i = 0; i < sequence.n; i++) {
        KL_TRY(add(c, &s, sequence.items[i], false));
    }
    size_t shared = s.n_query + s.n_text - s.n_all;
    if (kind == KL_SIMILARITY_WHOLE || shared == 0) {
        *ret = ratio(shared, s.n_all);
        return KL_OK;
    }

    /* The set is complete, so its slots no longer move. Their positions have at most 25 bits. */
    for (uint32_t *item = sequence.items; item < sequence.items + sequence.n; item++) {
        struct slot *slot;
        KL_TRY(find_slot(c, &s, *item & ~FLAGS, &slot));
        *item = (*item & FLAGS) | (uint32_t)(slot - s.slots);
    }
    return best_run(c, &s, sequence, kind == KL_SIMILARITY_STRICT_WORD, ret);
}

enum kl_rc kl_similarity(
    const struct kl_trigram_ctx *c, enum kl_similarity kind, struct kl_slice query, struct kl_slice text, float *ret) {
    struct kl_arena_mark mark = kl_arena_mark(c->arena);
    enum kl_rc rc = compare(c, kind, query, text, ret);
    kl_arena_rewind(c->arena, mark);
    return rc;
}

/* The divisor of every similarity is at least n, and rounding preserves the order of quotients. */
size_t kl_similarity_min_shared(size_t n, double threshold) {
    size_t shared = 0;
    while (shared <= n && ratio(shared, n) < threshold) {
        shared++;
    }
    return shared;
}
