/* Unicode normalization with utf8proc, for normalize() and for the words of a search.
 *
 * Indexes store the results, so they must not depend on the library's version. Unicode guarantees that for assigned
 * characters, and so only those of Unicode 14 are passed to the library. This file sorts the marks itself, because the
 * library's sort cannot be interrupted, and takes quadratic time. */
#include "text/normalize.h"

#include "text/internal.h"

#include <utf8proc.h>

#define DECOMPOSED_MAX 18      /* the longest decomposition of a character, that of U+FDFA */
#define CHARACTER_STEPS 40     /* CPU steps charged for decomposing and composing a character */
#define MOVE_STEPS 4           /* CPU steps charged for moving a mark past another */
#define WORD_CODES 256         /* a word is truncated to KL_TEXT_WORD_BYTES, for which this many code points suffice */
#define WORD_SOURCE_BYTES 2048 /* limits the work for a word that consists of dropped marks */
static_assert(4 * (WORD_CODES + DECOMPOSED_MAX) < KL_TEXT_FOLDED_BYTES, "a folded word must fit in the reader");

/* Returns true for a character that must not be passed to the library. It has no decomposition, and joins no other. */
static bool is_inert(uint32_t c) {
    return !kl_utf8_is(c, KL_LETTER_PRINT) || /* Unicode 14 lacks it, or it is a control character */
           c == 0x11A7;                       /* utf8proc 2.8 drops this Hangul vowel after a syllable */
}

static int combining_class(int32_t c) { return utf8proc_get_property(c)->combining_class; }

/* Appends the decomposition of c to the n code points of `codes`, in canonical order, and returns their new number.
 * `codes` must have space for DECOMPOSED_MAX more. Adds the number of displaced marks to *moves. */
static size_t decompose(int32_t *codes, size_t n, uint32_t c, bool is_compatible, uint64_t *moves) {
    const utf8proc_option_t options = UTF8PROC_DECOMPOSE | (is_compatible ? UTF8PROC_COMPAT : 0);
    int boundary = 0;
    utf8proc_ssize_t added = utf8proc_decompose_char((int32_t)c, codes + n, DECOMPOSED_MAX, options, &boundary);
    KL_ASSERT(added > 0 && added <= DECOMPOSED_MAX);

    for (size_t i = n; i < n + (size_t)added; i++) {
        const int32_t code = codes[i];
        const int class = combining_class(code);
        size_t at = i;
        for (; class != 0 && at > 0 && combining_class(codes[at - 1]) > class; at--) {
            codes[at] = codes[at - 1];
        }
        codes[at] = code;
        *moves += i - at;
    }
    return n + (size_t)added;
}

/* Appends decomposed code points as UTF-8. If `is_composed` is set, first composes them in place. */
static void put_codes(int32_t *codes, size_t n, bool is_composed, struct kl_buf *out) {
    if (is_composed && n > 1) {
        n = (size_t)utf8proc_normalize_utf32(codes, (utf8proc_ssize_t)n, UTF8PROC_COMPOSE | UTF8PROC_STABLE);
    }
    for (size_t i = 0; i < n; i++) {
        kl_utf8_put(out, (uint32_t)codes[i]);
    }
}

void kl_text_normalize(struct kl_slice text, struct kl_text_form form, struct kl_buf *out) {
    kl_auto_buf pending = {.charge = out->charge}; /* the decomposed code points that are not yet in `out` */
    size_t n = 0;
    uint64_t moves = 0;
    while (text.len > 0 && kl_steps_may_append(out, CHARACTER_STEPS + MOVE_STEPS * moves)) {
        uint32_t c;
        text = kl_slice_from(text, kl_utf8_char(text, &c));
        moves = 0;
        if (c < 0x80 || is_inert(c)) { /* neither joins what precedes it */
            put_codes((void *)pending.data, n, form.is_composed, out);
            n = 0;
        }
        pending.len = n * sizeof(int32_t);
        if (is_inert(c)) {
            kl_utf8_put(out, c);
        } else if (kl_buf_reserve(&pending, DECOMPOSED_MAX * sizeof(int32_t))) {
            n = decompose((void *)pending.data, n, c, form.is_compatible, &moves);
        } else {
            out->failed = true;
        }
    }
    put_codes((void *)pending.data, n, form.is_composed, out);
}

/* ---- words ---- */

/* Returns true for the optional marks of Hebrew and Arabic, and for the tatweel, which only stretches a word. */
static bool is_dropped(uint32_t c) {
    bool is_in_script = (c >= 0x0590 && c <= 0x06FF) || (c >= 0x0870 && c <= 0x08FF) || c == 0xFB1E;
    return is_in_script && (c == 0x0640 || kl_utf8_is(c, KL_LETTER_COMBINING));
}

/* Maps the variants of an Arabic letter to one of them, because each keyboard has only some. */
static uint32_t unify_letter(uint32_t c) {
    switch (c) {
    case 0x0671: /* alef wasla */
        return 0x0627;
    case 0x06A9: /* Persian kaf */
        return 0x0643;
    case 0x06CC: /* Persian yeh */
        return 0x064A;
    default:
        return c;
    }
}

void kl_text__fold(struct kl_slice word, struct kl_buf *out) {
    int32_t codes[WORD_CODES + DECOMPOSED_MAX], parts[DECOMPOSED_MAX];
    size_t n = 0, written = 0;
    uint64_t moves = 0;
    for (word = kl_utf8_cut(word, WORD_SOURCE_BYTES); word.len > 0 && n + written < WORD_CODES;) {
        uint32_t c;
        word = kl_slice_from(word, kl_utf8_char(word, &c));
        if (c == KL_TEXT__SOFT_HYPHEN) {
            continue;
        }
        if (is_inert(c)) {
            put_codes(codes, n, true, out);
            kl_utf8_put(out, c);
            written += n + 1;
            n = 0;
            continue;
        }
        /* A character can contain a dropped mark, as an alef with a hamza does. */
        const size_t n_parts = decompose(parts, 0, c, true, &moves);
        for (size_t i = 0; i < n_parts; i++) {
            const uint32_t part = unify_letter((uint32_t)parts[i]);
            n = is_dropped(part) ? n : decompose(codes, n, part, true, &moves);
        }
    }
    put_codes(codes, n, true, out);
    kl_steps_record(MOVE_STEPS * moves);
}
