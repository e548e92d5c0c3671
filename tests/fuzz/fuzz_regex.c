/* Fuzzes regular expressions with arbitrary patterns and strings. Compiling and searching must finish within their step
 * budgets, matches must be within the string, and requesting captures must not change whether there is a match.
 *
 * Input: u8 flags (enum kl_regex_flag_bit) | u8 length, pattern | text. */
#include "sql/regex/regex_internal.h"
#include <stdlib.h>

#define BUDGET 300000          /* maximum number of steps for one search */
#define COMPILE_BUDGET 8000000 /* more steps than compiling any pattern requires */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns a heap copy of exactly the same size, so that a sanitizer detects reads past the end. */
static struct kl_slice copy(struct kl_slice s) {
    char *mem = kl_xmalloc(s.len + !s.len);
    if (s.len) {
        memcpy(mem, s.ptr, s.len);
    }
    return kl_slice(mem, s.len);
}

static bool is_value(struct kl_slice s) { /* Returns true if `s` is valid as a TEXT value: UTF-8 without NUL bytes. */
    return kl_utf8_valid(s) && !(s.len && memchr(s.ptr, 0, s.len));
}

static bool between_chars(struct kl_slice text, int64_t at) {
    return at >= 0 && (size_t)at <= text.len &&
           ((size_t)at == text.len || ((unsigned char)text.ptr[at] & 0xC0) != 0x80);
}

static void check_spans(struct kl_slice text, size_t from, const struct kl_regex_span *m, size_t n) {
    KL_ASSERT((size_t)m[0].from >= from);
    for (size_t i = 0; i < n; i++) {
        bool none = i > 0 && m[i].from == -1 && m[i].to == -1;
        KL_ASSERT(none || (between_chars(text, m[i].from) && between_chars(text, m[i].to) && m[i].from <= m[i].to &&
                              m[i].from >= m[0].from && m[i].to <= m[0].to));
    }
}

/* Returns an upper bound on the steps of a search. Without lookaround and backreferences, a search executes each
 * instruction at most once per character. */
static int64_t max_steps(const struct kl_regex *re, struct kl_slice text) {
    int64_t cost = 100;
    for (size_t i = 0; i < re->n_instrs; i++) {
        if (re->instrs[i].op == KL_REGEX__OP_LOOK) {
            return BUDGET;
        }
        cost += 8 + (re->instrs[i].op == KL_REGEX__OP_SET ? re->sets[re->instrs[i].a].cost : 0);
    }
    return re->nodes[re->root].has_backrefs ? BUDGET : KL_MIN(BUDGET, cost * (int64_t)(text.len + 2));
}

/* Finds up to three successive matches, and checks that searches with and without captures agree. */
static void search(struct kl_regex *re, struct kl_slice text) {
    struct kl_regex_span m[KL_REGEX_MAX_CAPTURES + 1], again;
    struct kl_err err = {0};
    size_t n = kl_regex_captures(re) + 1, from = 0;
    int64_t most = max_steps(re, text);
    for (int round = 0; round < 3 && from <= text.len; round++) {
        struct kl_steps plain = {.left = most, .brief = true}, full = {.left = BUDGET, .brief = true};
        bool is = false, found = false;
        enum kl_rc rc = kl_regex_search(re, &plain, text, from, NULL, 0, &is, &err);
        KL_ASSERT(rc == KL_OK || (rc == KL_E_COSTLY && most == BUDGET));
        enum kl_rc rc_full = kl_regex_search(re, &full, text, from, m, n, &found, &err);
        KL_ASSERT(rc_full == KL_OK || rc_full == KL_E_COSTLY);
        if (rc != KL_OK || rc_full != KL_OK) {
            return;
        }
        KL_ASSERT(is == found);
        if (!found) {
            return;
        }
        check_spans(text, from, m, n);
        full.left = BUDGET;
        rc = kl_regex_search(re, &full, text, (size_t)m[0].from, &again, 1, &found, &err);
        KL_ASSERT(rc == KL_E_COSTLY || (found && again.from == m[0].from && again.to == m[0].to));
        from = (size_t)m[0].to;
        if (m[0].to <= m[0].from) { /* advance by one character after an empty match */
            from += from == text.len ? 1 : kl_utf8_char(kl_slice_from(text, from), NULL);
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (size < 2) {
        return 0;
    }
    struct kl_slice rest = kl_slice((const char *)data + 2, size - 2);
    struct kl_slice pattern = copy(kl_slice(rest.ptr, KL_MIN(rest.len, data[1])));
    struct kl_slice text = copy(kl_slice_from(rest, pattern.len));
    struct kl_steps steps = {.left = COMPILE_BUDGET, .brief = true};
    struct kl_regex *re = NULL;
    struct kl_err err = {0};
    if (is_value(pattern) && is_value(text)) {
        enum kl_rc rc = kl_regex_new(pattern, data[0], &steps, &re, &err);
        KL_ASSERT(rc == KL_OK || ((rc == KL_E_EXEC || rc == KL_E_UNSUPPORTED) && err.msg[0]));
        if (rc == KL_OK) {
            search(re, text);
        }
        kl_regex_free(re);
    }
    free((char *)pattern.ptr);
    free((char *)text.ptr);
    return 0;
}
