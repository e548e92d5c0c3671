/* The matcher for LIKE and ILIKE. ILIKE uses the same case mapping as lower() and upper().
 *
 * The matcher is greedy and backtracks only to the last %. A pattern of m characters and a string of n characters take
 * at most m * n steps and no extra memory. The steps are charged to the CPU budget.
 *
 * The literal characters after a % form a *piece*, which is searched for as a whole. LIKE uses memmem, which is safe
 * because no UTF-8 character is a substring of another; ILIKE uses a loop over bytes. That single search decides the
 * result for most strings. */
#include "sql/expr/node.h"

#define CHARGE_EVERY 16 /* matcher iterations, of a few nanoseconds each, between charges to the CPU budget */
#define STEP_COST 8

/* The kinds of pattern elements: end of pattern, %, _, a literal character, and a dangling escape. */
enum step { STEP_END, STEP_ANY_RUN, STEP_ANY_ONE, STEP_CHAR, STEP_BAD };

/* Reads the pattern element at offset *p, advances *p past it, and returns its kind. A literal character is stored in
 * *ret_char. */
static enum step next_step(struct kl_slice pattern, size_t *p, struct kl_slice escape, struct kl_slice *ret_char) {
    struct kl_slice rest = kl_slice_from(pattern, *p);
    if (rest.len == 0) {
        return STEP_END;
    }
    bool escaped = escape.len > 0 && kl_slice_starts_with(rest, escape);
    if (escaped) {
        *p += escape.len;
        rest = kl_slice_from(pattern, *p);
        if (rest.len == 0) {
            return STEP_BAD;
        }
    }
    size_t width = kl_utf8_char(rest, NULL);
    *p += width;
    *ret_char = kl_slice(rest.ptr, width);
    if (!escaped && rest.ptr[0] == '%') {
        return STEP_ANY_RUN;
    }
    return !escaped && rest.ptr[0] == '_' ? STEP_ANY_ONE : STEP_CHAR;
}

static bool same_char(struct kl_slice a, struct kl_slice b, bool fold) {
    if (kl_slice_eq(a, b)) {
        return true;
    }
    if (!fold) {
        return false;
    }
    uint32_t x, y;
    kl_utf8_char(a, &x);
    kl_utf8_char(b, &y);
    return kl_utf8_lower(x) == kl_utf8_lower(y);
}

/* Returns the run of literal characters that starts at offset p of the pattern. */
static struct kl_slice piece_at(const struct kl_like *l, size_t p) {
    const char *from = l->pattern.ptr + p, *end = l->pattern.ptr + l->pattern.len, *at = from;
    const char escape = l->escape.len > 0 ? l->escape.ptr[0] : '%';
    while (at < end && *at != '%' && *at != '_' && *at != escape) {
        at++;
    }
    return kl_slice(from, (size_t)(at - from));
}

static inline unsigned char fold_ascii(unsigned char c) { return (unsigned char)(c - 'A') < 26 ? c + 32 : c; }

/* number of leading bytes of a run of literal characters that a case-insensitive search compares */
#define FOLDED_BYTES 8

/* Returns the first offset at which `piece`, a run of literal pattern characters, may start, ignoring case, or text.len
 * if there is none. Only ASCII is compared. Any other character counts as a possible match, because it may fold to
 * another letter, as the Kelvin sign folds to k. */
static size_t find_folded(struct kl_slice text, size_t from, struct kl_slice piece) {
    const unsigned char *t = (const unsigned char *)text.ptr, *p = (const unsigned char *)piece.ptr;
    size_t n = KL_MIN(piece.len, (size_t)FOLDED_BYTES);
    uint32_t first;
    kl_utf8_char(piece, &first);
    first = kl_utf8_lower(first);
    bool has_non_ascii_form = first >= 0x80 || first == 'k' || first == 'i';
    for (size_t at = from; at < text.len; at++) {
        if (t[at] >= 0x80 ? !has_non_ascii_form || t[at] < 0xC0 : fold_ascii(t[at]) != first) {
            continue;
        }
        size_t i = 0;
        while (i < n && at + i < text.len && (t[at + i] | p[i]) < 0x80 && fold_ascii(t[at + i]) == fold_ascii(p[i])) {
            i++;
        }
        if (i == n || (at + i < text.len && (t[at + i] | p[i]) >= 0x80)) {
            return at;
        }
    }
    return text.len;
}

static size_t find_piece(struct kl_slice text, size_t from, struct kl_slice piece, bool fold) {
    if (fold || from == text.len) {
        return find_folded(text, from, piece);
    }
    const char *found = memmem(text.ptr + from, text.len - from, piece.ptr, piece.len);
    return found != NULL ? (size_t)(found - text.ptr) : text.len;
}

enum kl_rc kl_expr__like_match(
    const struct kl_like *l, struct kl_slice text, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    struct kl_slice pattern = l->pattern, escape = l->escape;
    size_t t = 0, p = 0;
    size_t retry_t = 0, retry_p = 0;
    struct kl_slice piece = KL_SLICE_NONE; /* literal characters after the last % */
    bool can_retry = false;
    *ret = false;
    for (uint64_t steps = 1;; steps++) {
        if (steps % CHARGE_EVERY == 0) {
            KL_TRY(kl_eval_charge(ev, CHARGE_EVERY * STEP_COST, err));
        }
        if (piece.len > 0 && p == retry_p) {
            retry_t = find_piece(text, t, piece, l->fold);
            KL_TRY(kl_eval_charge(ev, retry_t - t + piece.len, err));
            if (retry_t == text.len) {
                return KL_OK;
            }
            t = retry_t + (l->fold ? 0 : piece.len);
            p += l->fold ? 0 : piece.len;
        }
        size_t next_p = p;
        struct kl_slice want = KL_SLICE_NONE, rest = kl_slice_from(text, t);
        enum step step = next_step(pattern, &next_p, escape, &want);
        size_t width = kl_utf8_char(rest, NULL);
        bool ok = false;
        switch (step) {
        case STEP_BAD:
            if (rest.len > 0) {
                /* As in PostgreSQL, a dangling escape is an error only if there is text left to match. */
                return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ESCAPE_SEQUENCE,
                    "LIKE pattern must not end with escape character");
            }
            break;
        case STEP_END:
            ok = rest.len == 0;
            break;
        case STEP_ANY_RUN:
            if (next_p == pattern.len) {
                *ret = true;
                return KL_OK;
            }
            can_retry = true;
            retry_p = p = next_p;
            retry_t = t;
            piece = piece_at(l, p);
            continue;
        case STEP_ANY_ONE:
            ok = rest.len > 0;
            break;
        case STEP_CHAR:
            ok = rest.len > 0 && same_char(kl_slice(rest.ptr, width), want, l->fold);
            break;
        }
        if (ok && step == STEP_END) {
            *ret = true;
            return KL_OK;
        }
        if (ok) {
            p = next_p;
            t += width;
            continue;
        }
        /* Backtrack, and let the last % consume one more character. */
        if (!can_retry || retry_t >= text.len) {
            return KL_OK;
        }
        retry_t += kl_utf8_char(kl_slice_from(text, retry_t), NULL);
        t = retry_t;
        p = retry_p;
    }
}

static enum kl_rc escape_of(const struct kl_val *v, struct kl_slice *ret, struct kl_err *err) {
    *ret = kl_val_slice(v);
    if (ret->len > 0 && kl_utf8_char(*ret, NULL) != ret->len) {
        enum kl_rc rc = kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ESCAPE_SEQUENCE, "invalid escape string");
        kl_err_hint(err, "Escape string must be empty or one character.");
        return rc;
    }
    return KL_OK;
}

/* Evaluates [NOT] LIKE or ILIKE. The default escape character is the backslash. */
static enum kl_rc eval_like(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val text, pattern, esc;
    struct kl_like like = {.escape = KL_S("\\"), .fold = e->fold};
    bool match;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &text, err));
    KL_TRY(e->args[1]->eval(e->args[1], ev, &pattern, err));
    bool null = text.null || pattern.null;
    if (e->n_args > 2) {
        KL_TRY(e->args[2]->eval(e->args[2], ev, &esc, err));
        null = null || esc.null;
        if (!null) {
            KL_TRY(escape_of(&esc, &like.escape, err));
        }
    }
    if (null) {
        *ret = kl_val_null(KL_T_BOOLEAN);
        return KL_OK;
    }
    like.pattern = kl_val_slice(&pattern);
    KL_TRY(kl_expr__like_match(&like, kl_val_slice(&text), ev, &match, err));
    *ret = kl_val_bool(match != e->negate);
    return KL_OK;
}

enum kl_rc kl_expr__require_text(
    struct kl_expr_builder *b, unsigned op, struct kl_expr **args, int position, struct kl_err *err) {
    for (size_t i = 0; i < 2; i++) {
        if (!kl_type_is_text(args[i]->type.id) && !kl_expr__is_unknown(args[i])) {
            return kl_expr__no_operator(op, args[0], args[1], position, err);
        }
    }

    /* A pattern must also match the trailing spaces of a CHAR(n). */
    struct kl_type subject = kl_type_is_bpchar(args[0]->type) ? kl_pg_type(KL_PG_BPCHAR) : KL_TYPE(TEXT);
    KL_TRY(kl_expr_convert(b, &args[0], subject, KL_CAST_IMPLICIT, position, err));
    return kl_expr_convert(b, &args[1], KL_TYPE(TEXT), KL_CAST_IMPLICIT, position, err);
}

enum kl_rc kl_expr_like(struct kl_expr_builder *b, bool negate, bool fold, struct kl_expr *arg, struct kl_expr *pattern,
    struct kl_expr *escape, int position, struct kl_expr **ret, struct kl_err *err) {
    unsigned op;
    if (fold) {
        op = negate ? KL_OP_NOT_ILIKE : KL_OP_ILIKE;
    } else {
        op = negate ? KL_OP_NOT_LIKE : KL_OP_LIKE;
    }
    struct kl_expr *args[3] = {arg, pattern, NULL}, *e;
    KL_TRY(kl_expr__require_text(b, op, args, position, err));
    if (escape) {
        if (!kl_type_is_text(escape->type.id) && !kl_expr__is_unknown(escape)) {
            return kl_fail_at(
                err, KL_E_TYPE, position, "ESCAPE must be text, not %s", kl_type_ops(escape->type.id)->name);
        }
        KL_TRY(kl_expr__coerce(b, escape, KL_TYPE(TEXT), position, &args[2], err));
    }
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_LIKE, KL_TYPE(BOOLEAN), args, escape ? 3 : 2, &e, err));
    e->negate = negate;
    e->fold = fold;
    e->op = (uint8_t)op;
    e->eval = eval_like;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}
