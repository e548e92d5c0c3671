/* Character sets of regular expressions. Classes come from base/text/letters.c. Ranges are ordered by code point. */
#include "sql/regex/regex_internal.h"

#include <stdlib.h>

static const struct {
    const char *name;
    unsigned mask;
} classes[] = {{"alnum", KL_LETTER_ALNUM}, {"alpha", KL_LETTER_ALPHA}, {"blank", KL_LETTER_BLANK},
    {"cntrl", KL_LETTER_CNTRL}, {"digit", KL_LETTER_DIGIT}, {"graph", KL_LETTER_GRAPH}, {"lower", KL_LETTER_LOWER},
    {"print", KL_LETTER_PRINT}, {"punct", KL_LETTER_PUNCT}, {"space", KL_LETTER_SPACE}, {"upper", KL_LETTER_UPPER},
    {"xdigit", KL_LETTER_XDIGIT}, {"word", KL_LETTER_ALNUM}};
#define WORD (KL_LEN(classes) - 1) /* index of the "word" class, which is "alnum" plus the underscore */

uint16_t kl_regex__class(struct kl_slice name) {
    for (size_t i = 0; i < KL_LEN(classes); i++) {
        if (kl_slice_eq(name, kl_slice_str(classes[i].name))) {
            return (uint16_t)(1u << i);
        }
    }
    return 0;
}

static bool in_class(size_t class, uint32_t code) {
    return kl_utf8_is(code, classes[class].mask) || (class == WORD && code == '_');
}

bool kl_regex__is_word(uint32_t code) { return in_class(WORD, code); }

/* Returns true if one of the set's sorted ranges contains the code point. */
static bool in_ranges(const struct kl_regex *re, const struct kl_regex__set *s, uint32_t code) {
    size_t low = 0, high = s->n_ranges; /* search for the first range that does not end before the code point */
    if (high == 0) {
        return false;
    }
    const struct kl_regex__range *r = &re->ranges[s->first_range];
    while (low < high) {
        size_t mid = (low + high) / 2;
        if (r[mid].to < code) {
            low = mid + 1;
        } else {
            high = mid;
        }
    }
    return low < s->n_ranges && r[low].from <= code;
}

static bool in_ranges_or_classes(const struct kl_regex *re, const struct kl_regex__set *s, uint32_t code) {
    if (in_ranges(re, s, code)) {
        return true;
    }
    for (unsigned i = 0; (s->classes | s->not_classes) >> i; i++) {
        if ((s->classes >> i & 1 && in_class(i, code)) || (s->not_classes >> i & 1 && !in_class(i, code))) {
            return true;
        }
    }
    return false;
}

bool kl_regex__set_slow(const struct kl_regex *re, const struct kl_regex__set *s, uint32_t code) {
    bool in = in_ranges_or_classes(re, s, code);
    if (!in && s->fold) {
        in = in_ranges_or_classes(re, s, kl_utf8_lower(code)) || in_ranges_or_classes(re, s, kl_utf8_upper(code));
    }
    return in != s->negated;
}

/* ---- finishing a set ---- */

static int by_start(const void *a, const void *b) {
    const struct kl_regex__range *x = a, *y = b;
    return (x->from > y->from) - (x->from < y->from);
}

/* Sorts the ranges of a set, and merges those that overlap or are adjacent. */
static void merge_ranges(struct kl_regex *re, struct kl_regex__set *s) {
    if (s->n_ranges < 2) {
        return;
    }
    struct kl_regex__range *r = &re->ranges[s->first_range];
    uint32_t n = 0;
    qsort(r, s->n_ranges, sizeof(*r), by_start);
    for (uint32_t i = 1; i < s->n_ranges; i++) {
        if (r[i].from <= r[n].to + 1) {
            r[n].to = KL_MAX(r[n].to, r[i].to);
        } else {
            r[++n] = r[i];
        }
    }
    s->n_ranges = n + 1;
    re->n_ranges = s->first_range + s->n_ranges;
}

static const uint64_t *ascii_of_class(struct kl_regex *re, unsigned class) {
    uint64_t *bits = re->class_ascii[class];
    for (uint32_t c = 0; c < 128 && !(re->known_classes >> class & 1); c++) {
        bits[c >> 6] |= (uint64_t)in_class(class, c) << (c & 63);
    }
    re->known_classes |= (uint16_t)(1u << class);
    return bits;
}

void kl_regex__set_finish(struct kl_regex *re, struct kl_regex__set *s, bool no_newline) {
    merge_ranges(re, s);
    uint64_t *bits = s->ascii;
    bits[0] = bits[1] = 0;
    for (uint32_t i = 0; i < s->n_ranges && re->ranges[s->first_range + i].from < 128; i++) {
        const struct kl_regex__range *r = &re->ranges[s->first_range + i];
        for (uint32_t c = r->from; c <= r->to && c < 128; c++) {
            bits[c >> 6] |= 1ull << (c & 63);
        }
    }
    for (unsigned i = 0; (s->classes | s->not_classes) >> i; i++) {
        const uint64_t *class = ascii_of_class(re, i);
        for (int half = 0; half < 2; half++) {
            bits[half] |= (s->classes >> i & 1 ? class[half] : 0) | (s->not_classes >> i & 1 ? ~class[half] : 0);
        }
    }
    /* Add the other case of each letter. In bits[1], A-Z are bits 1 to 26, and a-z are 32 bits higher. */
    if (s->fold) {
        uint64_t letters = (bits[1] | bits[1] >> 32) & 0x07FFFFFE;
        bits[1] |= letters | letters << 32;
    }
    if (s->negated) {
        s->ascii[0] = ~s->ascii[0];
        s->ascii[1] = ~s->ascii[1];
    }
    if (no_newline) {
        s->ascii[0] &= ~(1ull << '\n');
    }
    unsigned lookups = (unsigned)__builtin_popcount(s->classes) + (unsigned)__builtin_popcount(s->not_classes);
    for (uint32_t n = s->n_ranges; n > 1; n /= 2) {
        lookups++;
    }
    s->cost = (uint16_t)(lookups * (s->fold ? 4 : 1) + 1);
}
