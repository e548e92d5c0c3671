/* The tokenizer, which splits a document into words. */
#include "text/internal.h"

#define CHECK_BYTES ((size_t)64 << 10) /* the distance between two checks of the budget */

/* Returns true for characters of scripts that are written without spaces, in which each character is a word. */
static bool is_single_char_word(uint32_t c) {
    return (c >= 0x0E00 && c <= 0x0EFF) ||                                 /* Thai, Lao */
           (c >= 0x1000 && c <= 0x109F) || (c >= 0x1780 && c <= 0x17FF) || /* Burmese, Khmer */
           (c >= 0x3040 && c <= 0x30FF) || (c >= 0x3400 && c <= 0x4DBF) || (c >= 0x4E00 && c <= 0x9FFF) ||
           (c >= 0xF900 && c <= 0xFAFF) || (c >= 0x20000 && c <= 0x3FFFF);
}

/* Returns true for combining accents and joiners, which a word without accents omits. */
static bool is_mark(uint32_t c) {
    return (c >= 0x0300 && c <= 0x036F) || c == 0x200C || c == 0x200D || (c >= 0x1AB0 && c <= 0x1AFF) ||
           (c >= 0x1DC0 && c <= 0x1DFF) || (c >= 0x20D0 && c <= 0x20FF) || (c >= 0xFE00 && c <= 0xFE0F);
}

/* Returns true for a character that can continue a word but not start one, such as the virama of Indic scripts. */
static bool continues_word(uint32_t c) { return is_mark(c) || kl_utf8_is(c, KL_LETTER_COMBINING); }

/* The table below maps ASCII letters and digits to lowercase, and separators to 0. */
#define GAP "\0\0\0\0\0\0"
static const char lower[128] =
    GAP GAP GAP GAP GAP GAP GAP GAP "0123456789" GAP "\0"
                                    "abcdefghijklmnopqrstuvwxyz" GAP "abcdefghijklmnopqrstuvwxyz";

static bool is_letter(uint32_t c) {
    if (c < 0x80) {
        return lower[c];
    }
    return kl_utf8_is(c, KL_LETTER_ALNUM);
}

/* Returns true for the characters that join words in email addresses, host names and file paths. */
static bool is_address_char(char c) { return c == '@' || c == '.' || c == '_' || c == '/'; }

void kl_text_read(struct kl_text_reader *r, int language, struct kl_slice text) {
    r->text = text;
    r->language = language;
    r->at = 0;
    r->checked_to = KL_MIN(text.len, CHECK_BYTES);
    r->position = 0;
    r->bound = false;
    r->first = NULL;
    r->steps = NULL;
}

/* Checks the budget, and admits the next part of the text. Returns false at the end, or if the budget is exhausted. */
static bool admit_more(struct kl_text_reader *r) {
    if (r->at < r->text.len && kl_text__charge(NULL, r->steps, CHECK_BYTES, NULL) != KL_OK) {
        r->at = r->text.len;
    }
    r->checked_to = KL_MIN(r->text.len, r->at + CHECK_BYTES);
    return r->at < r->text.len;
}

static inline bool has_more(struct kl_text_reader *r) { return r->at < r->checked_to || admit_more(r); }

static size_t add_letter(char *word, size_t len, uint32_t c, bool unaccented) {
    struct kl_buf out = kl_buf_on(word + len, 5);
    if (unaccented) {
        kl_text__put_unaccented(&out, c);
    } else {
        kl_utf8_put(&out, c);
    }
    return len + out.len <= KL_TEXT_WORD_BYTES ? len + out.len : len;
}

/* Removes the accents from a lowercase word. The result is stored in r->written. */
static struct kl_slice without_accents(struct kl_text_reader *r, struct kl_slice word) {
    size_t len = 0;
    for (struct kl_slice rest = word; rest.len > 0;) {
        uint32_t c;
        rest = kl_slice_from(rest, kl_utf8_char(rest, &c));
        len = is_mark(c) ? len : add_letter(r->written, len, c, true);
    }
    return len > 0 ? kl_slice(r->written, len) : word;
}

/* Reads the word at r->at into r->word in lowercase, and returns its length. Also reports whether it is all ASCII and
 * whether it contains a digit. */
static size_t read_word(struct kl_text_reader *r, bool *ret_ascii, bool *ret_digit) {
    size_t len = 0;
    bool alone = false;
    *ret_ascii = true;
    *ret_digit = false;
    while (!alone && has_more(r)) {
        unsigned char byte = (unsigned char)r->text.ptr[r->at];
        if (byte < 0x80) {
            if (!lower[byte]) {
                break;
            }
            *ret_digit |= byte <= '9';
            r->at++;
            if (len < KL_TEXT_WORD_BYTES) {
                r->word[len++] = lower[byte];
            }
            continue;
        }
        uint32_t c;
        size_t width = kl_utf8_char(kl_slice_from(r->text, r->at), &c);
        alone = is_single_char_word(c);
        if ((alone && len > 0) || !(is_letter(c) || (len > 0 && continues_word(c)))) {
            break;
        }
        r->at += width;
        *ret_ascii = false;
        len = add_letter(r->word, len, kl_utf8_lower(c), false);
    }
    return len;
}

/* Advances to the start of the next word, and returns false if there is none. Sets r->bound if the separator joins it
 * to the previous word in an email address, host name or path. */
static bool skip(struct kl_text_reader *r) {
    size_t from = r->at;
    while (has_more(r)) {
        unsigned char byte = (unsigned char)r->text.ptr[r->at];
        uint32_t c = byte;
        size_t width = byte < 0x80 ? 1 : kl_utf8_char(kl_slice_from(r->text, r->at), &c);
        if (is_letter(c)) {
            r->bound = r->at == from + 1 && r->position > 0 && is_address_char(r->text.ptr[from]);
            return true;
        }
        r->at += width;
    }
    return false;
}

/* Returns true if a single address character, such as '@' or '.', joins the current word to the next. */
static bool binds_next(const struct kl_text_reader *r) {
    uint32_t c = 0;
    if (r->at + 1 >= r->text.len || !is_address_char(r->text.ptr[r->at])) {
        return false;
    }
    kl_utf8_char(kl_slice_from(r->text, r->at + 1), &c);
    return is_letter(c);
}

static bool is_ascii(struct kl_slice s) {
    size_t i = 0;
    while (i < s.len && (unsigned char)s.ptr[i] < 0x80) {
        i++;
    }
    return i == s.len;
}

/* Sets the stems of a word, with and without accents. The accented form decides whether it is a stop word. */
static void find_stems(struct kl_text_reader *r, struct kl_slice word, bool ascii, struct kl_text_word *ret) {
    struct kl_slice stem;
    if (!kl_text__stem(r->language, word, ascii, &ret->stem)) {
        ret->stop = ret->is_skipped = !r->bound && !binds_next(r);
        ret->stem = word;
    }
    ret->plain = ret->stem;
    if (!ret->accents) {
        return;
    }
    /* copy the stem, because the next stemming call overwrites it */
    stem = kl_slice(r->stem, KL_MIN(ret->stem.len, sizeof(r->stem)));
    memcpy(r->stem, ret->stem.ptr, stem.len);
    ret->stem = stem;
    if (!kl_text__stem(r->language, ret->written, is_ascii(ret->written), &ret->plain)) {
        ret->plain = ret->written;
    } else {
        ret->is_skipped = false;
    }
}

bool kl_text_next(struct kl_text_reader *r, struct kl_text_word *ret) {
    ret->weight = 0;
    bool ascii, digit;
    if (!skip(r)) {
        return false;
    }
    ret->from = r->at;
    struct kl_slice word = kl_slice(r->word, read_word(r, &ascii, &digit));
    ret->to = r->at;
    ret->position = ++r->position;
    ret->stem = word;
    ret->plain = ret->written = ascii ? word : without_accents(r, word);
    ret->accents = !ascii && !kl_slice_eq(ret->written, word);
    ret->stop = ret->is_skipped = false;
    if (r->first && word.len > 0 && !r->first[(unsigned char)word.ptr[0]] &&
        !r->first[(unsigned char)ret->written.ptr[0]]) {
        ret->stop = ret->is_skipped = true;
    } else if (r->language != KL_TEXT_SIMPLE && !digit) {
        find_stems(r, word, ascii, ret);
    }
    return true;
}
