/* The TSVECTOR type. See tsvector.h.
 *
 *   binary: u32 lexemes | per lexeme: text, NUL, u16 positions | per position: u16 (weight << 14 | position) */
#include "types/tsvector.h"
#include "base/budget.h"
#include "base/sort.h"
#include "types/internal.h"

#include <stdlib.h>

#define OCCURRENCES_MAX 4000000
#define OCCURRENCE_BYTES 48 /* memory charged for storing and sorting an occurrence */
#define OCCURRENCE_STEPS 100
#define BINARY_POSITION_MAX 16383
#define BINARY_POSITIONS 256 /* PostgreSQL's limit for one lexeme */

/* ---- reading ---- */

void kl_tsvector_read(struct kl_tsvector_reader *r, struct kl_slice text) {
    r->rest = text;
    r->lexeme = (struct kl_lexeme){0};
    r->failed = false;
}

static char peek(const struct kl_tsvector_reader *r) { return r->rest.len > 0 ? r->rest.ptr[0] : '\0'; }

static bool take(struct kl_tsvector_reader *r, char c) {
    bool found = r->rest.len > 0 && r->rest.ptr[0] == c;
    r->rest = kl_slice_from(r->rest, found);
    return found;
}

/* Reads and unescapes a lexeme, which may be quoted. Returns false if it is empty, unterminated or too long. */
static bool read_text(struct kl_tsvector_reader *r) {
    bool quoted = take(r, '\'');
    size_t n = 0;
    for (;;) {
        bool ends = quoted ? take(r, '\'') && peek(r) != '\''
                           : r->rest.len == 0 || kl_types__is_space(peek(r)) || (n > 0 && peek(r) == ':');
        if (ends) {
            r->lexeme = (struct kl_lexeme){.text = kl_slice(r->storage, n)};
            return n > 0;
        }
        take(r, '\\');
        if (peek(r) == '\0' || n == sizeof(r->storage)) {
            return false;
        }
        r->storage[n++] = peek(r);
        r->rest = kl_slice_from(r->rest, 1);
    }
}

static bool read_position(struct kl_tsvector_reader *r) {
    uint64_t position = 0;
    for (; kl_types__is_digit(peek(r)); r->rest = kl_slice_from(r->rest, 1)) {
        position = KL_MIN(position * 10 + (uint64_t)(peek(r) - '0'), (uint64_t)KL_LEXEME_POSITION_MAX);
    }
    int weight = kl_tsvector_weight(peek(r));
    r->rest = kl_slice_from(r->rest, weight >= 0);
    r->lexeme.position = (uint32_t)position;
    r->lexeme.weight = (uint8_t)KL_MAX(weight, 0);
    return position > 0 && (r->rest.len == 0 || peek(r) == ',' || kl_types__is_space(peek(r)));
}

bool kl_tsvector_next(struct kl_tsvector_reader *r) {
    if (r->rest.len == 0) {
        return false;
    }
    r->is_first = r->lexeme.position == 0 || !take(r, ',');
    if (!r->is_first) {
        r->failed = !read_position(r);
        return !r->failed;
    }
    while (kl_types__is_space(peek(r))) {
        r->rest = kl_slice_from(r->rest, 1);
    }
    if (r->rest.len == 0) {
        return false;
    }
    r->failed = !read_text(r) || (take(r, ':') && !read_position(r));
    return !r->failed;
}

uint32_t kl_tsvector_length(struct kl_slice value) {
    struct kl_tsvector_reader r;
    uint32_t n = 0;
    for (kl_tsvector_read(&r, value); kl_tsvector_next(&r);) {
        n += r.is_first;
    }
    return n;
}

/* ---- building ---- */

void kl_tsvector_discard(struct kl_tsvector_builder *b) {
    if (b->texts.charge != NULL) {
        kl_charge_sub(b->texts.charge, b->n * OCCURRENCE_BYTES);
    }
    free(b->lexemes);
    kl_arena_deinit(&b->texts);
}

void kl_tsvector_add(struct kl_tsvector_builder *b, struct kl_lexeme lexeme) {
    b->failed = b->failed || b->n == OCCURRENCES_MAX ||
                kl_steps_charge(kl_steps_prepaid(kl_steps_current()), OCCURRENCE_STEPS, NULL) != KL_OK ||
                (b->texts.charge != NULL && !kl_charge_add(b->texts.charge, OCCURRENCE_BYTES));
    if (b->failed) {
        return;
    }
    bool repeats = b->n > 0 && b->lexemes[b->n - 1].text.ptr == lexeme.text.ptr;
    lexeme.text = repeats ? b->lexemes[b->n - 1].text : kl_arena_dup(&b->texts, lexeme.text);
    lexeme.position = KL_MIN(lexeme.position, KL_LEXEME_POSITION_MAX);
    b->failed = lexeme.text.ptr == NULL;
    b->last = KL_MAX(b->last, lexeme.position);
    KL_GROW(b->lexemes, b->cap, b->n + 1);
    b->lexemes[b->n++] = lexeme;
}

/* Returns the builder's copy of the last lexeme, which kl_tsvector_add recognizes and does not copy again. */
static struct kl_slice last_text(const struct kl_tsvector_builder *b) {
    return b->failed ? KL_S("") : b->lexemes[b->n - 1].text;
}

bool kl_tsvector_append(struct kl_tsvector_builder *b, struct kl_slice text) {
    struct kl_tsvector_reader r;
    uint32_t shift = b->last;
    for (kl_tsvector_read(&r, text); !b->failed && kl_tsvector_next(&r);) {
        struct kl_lexeme lexeme = r.lexeme;
        lexeme.text = r.is_first ? lexeme.text : last_text(b);
        lexeme.position += lexeme.position > 0 ? shift : 0;
        kl_tsvector_add(b, lexeme);
    }
    return !r.failed;
}

static int compare_runs(const void *x, const void *y, void *ctx) {
    const struct kl_lexeme *const *a = x, *const *b = y;
    return kl_slice_cmp((*a)->text, (*b)->text);
}

static int compare_positions(const void *x, const void *y, void *ctx) {
    uint32_t a = *(const uint32_t *)x, b = *(const uint32_t *)y;
    return (a > b) - (a < b);
}

/* Sorts items for `out`, which fails if a deadline interrupts the sort. A brief budget has paid for it in advance. */
static void sort_for(struct kl_buf *out, struct kl_sort sort) {
    out->failed |= kl_sort(sort, kl_steps_prepaid(kl_steps_current()), NULL) != KL_OK;
}

static void put_quoted(struct kl_slice text, struct kl_buf *out) {
    kl_buf_putc(out, '\'');
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] == '\'' || text.ptr[i] == '\\') {
            kl_buf_putc(out, text.ptr[i]);
        }
        kl_buf_putc(out, text.ptr[i]);
    }
    kl_buf_putc(out, '\'');
}

/* Sorts and appends entries of the form `position << 2 | weight`. Among duplicates, the highest weight remains. */
static void put_positions(uint32_t *entries, size_t n, struct kl_buf *out) {
    static const char *const weights[] = {"", "C", "B", "A"};
    char separator = ':';
    sort_for(out, (struct kl_sort){entries, n, sizeof(*entries), compare_positions, NULL});
    for (size_t i = 0; i < n; i++) {
        uint32_t position = entries[i] >> 2;
        if (position > 0 && (i + 1 == n || entries[i + 1] >> 2 != position)) {
            kl_buf_putc(out, separator);
            kl_buf_u64(out, position);
            kl_buf_puts(out, weights[entries[i] & 3]);
            separator = ',';
        }
    }
}

/* A run is a sequence of occurrences that share one copy of their text. Sorting runs instead of occurrences avoids
 * comparing a long lexeme once for each of its positions. */
enum kl_rc kl_tsvector_finish(struct kl_tsvector_builder *b, struct kl_buf *out, struct kl_err *err) {
    if (b->failed) {
        kl_tsvector_discard(b);
        return b->n < OCCURRENCES_MAX
                   ? kl_fail_memory(err)
                   : kl_fail(err, KL_E_TOO_LARGE, "tsvector exceeds the limit of %d words", OCCURRENCES_MAX);
    }
    const struct kl_lexeme **runs = kl_xmalloc((b->n + 1) * sizeof(*runs));
    uint32_t *entries = kl_xmalloc((b->n + 1) * sizeof(*entries));
    size_t n_runs = 0, n = 0;
    for (size_t i = 0; i < b->n; i++) {
        if (i == 0 || b->lexemes[i].text.ptr != b->lexemes[i - 1].text.ptr) {
            runs[n_runs++] = &b->lexemes[i];
        }
    }
    sort_for(out, (struct kl_sort){runs, n_runs, sizeof(*runs), compare_runs, NULL});
    for (size_t i = 0; i < n_runs && kl_steps_may_append(out, sizeof(*runs)); i++) {
        struct kl_slice text = runs[i]->text;
        for (const struct kl_lexeme *l = runs[i]; l < b->lexemes + b->n && l->text.ptr == text.ptr; l++) {
            entries[n++] = l->position << 2 | l->weight;
        }
        if (i + 1 == n_runs || !kl_slice_eq(text, runs[i + 1]->text)) {
            put_quoted(text, out);
            put_positions(entries, n, out);
            kl_buf_puts(out, i + 1 < n_runs ? " " : "");
            n = 0;
        }
    }
    free(runs);
    free(entries);
    kl_tsvector_discard(b);
    return KL_OK;
}

/* ---- the type ---- */

static enum kl_rc finish_value(
    struct kl_tsvector_builder *b, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_buf out = {.charge = arena->charge};
    enum kl_rc rc = kl_tsvector_finish(b, &out, err);
    if (rc == KL_OK) {
        rc = out.failed
                 ? kl_fail_memory(err)
                 : kl_types__bytes_of(KL_T_TSVECTOR, out.len > 0 ? kl_buf_view(&out) : KL_S(""), arena, ret, err);
    }
    kl_buf_deinit(&out);
    return rc;
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_tsvector_builder b = {.texts.charge = arena->charge};
    if (!kl_utf8_valid(text) || !kl_tsvector_append(&b, text)) {
        kl_tsvector_discard(&b);
        return kl_types__bad_syntax(t.id, text, err);
    }
    return finish_value(&b, arena, ret, err);
}

/* Reads the binary format, whose lexemes and positions may be in any order. */
static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_tsvector_builder b = {.texts.charge = arena->charge};
    for (uint32_t n = kl_read_be32(r); n > 0 && !r->failed; n--) {
        struct kl_slice text = kl_read_bytes(r, strnlen((const char *)r->ptr, (size_t)(r->end - r->ptr)));
        kl_read_u8(r);
        r->failed |= text.len == 0 || text.len > KL_LEXEME_BYTES || !kl_utf8_valid(text);
        kl_tsvector_add(&b, (struct kl_lexeme){.text = text});
        for (unsigned positions = kl_read_be16(r); positions > 0 && !r->failed; positions--) {
            uint16_t bits = kl_read_be16(r);
            kl_tsvector_add(&b, (struct kl_lexeme){last_text(&b), bits & BINARY_POSITION_MAX, (uint8_t)(bits >> 14)});
        }
    }
    if (r->failed) {
        kl_tsvector_discard(&b);
        return kl_types__bad_binary(t.id, err);
    }
    return finish_value(&b, arena, ret, err);
}

enum kl_rc kl_tsvector_check_binary(struct kl_slice value, struct kl_err *err) {
    struct kl_tsvector_reader r;
    size_t n = 0;
    for (kl_tsvector_read(&r, value); kl_tsvector_next(&r);) {
        n = r.is_first ? 1 : n + 1;
        if (n > BINARY_POSITIONS || r.lexeme.position > BINARY_POSITION_MAX) {
            kl_fail(err, KL_E_TOO_LARGE,
                "the binary format of a tsvector is limited to %d positions per word, up to position %d",
                BINARY_POSITIONS, BINARY_POSITION_MAX);
            kl_err_hint(err, "Cast the value to text, or request the text format.");
            return KL_E_TOO_LARGE;
        }
    }
    return KL_OK;
}

/* Appends the binary format of a value that has passed kl_tsvector_check_binary. */
static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    struct kl_tsvector_reader r;
    kl_buf_be32(out, kl_tsvector_length(kl_val_slice(v)));
    kl_tsvector_read(&r, kl_val_slice(v));
    for (bool more = kl_tsvector_next(&r); more;) {
        uint16_t positions[BINARY_POSITIONS], n = 0;
        kl_buf_slice(out, r.lexeme.text);
        kl_buf_u8(out, 0);
        do {
            if (r.lexeme.position > 0) {
                KL_ASSERT(r.lexeme.position <= BINARY_POSITION_MAX && n < BINARY_POSITIONS);
                positions[n++] = (uint16_t)((uint32_t)r.lexeme.weight << 14 | r.lexeme.position);
            }
            more = kl_tsvector_next(&r);
        } while (more && !r.is_first);
        kl_buf_be16(out, n);
        for (size_t i = 0; i < n; i++) {
            kl_buf_be16(out, positions[i]);
        }
    }
}

static void to_json(const struct kl_val *v, struct kl_buf *out) { kl_json_str(out, kl_val_slice(v)); }

static void to_sql(const struct kl_val *v, struct kl_buf *out) { kl_text_to_sql(kl_val_slice(v), out); }

const struct kl_type_ops kl_types__TSVECTOR = {.name = "tsvector",
    .spellings = "tsvector",
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = kl_types__put_slice,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = kl_types__parse_explicit};
