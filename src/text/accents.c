/* Maps accented letters to their unaccented forms. */
#include "text/internal.h"

#include <pthread.h>

#define CODES 0x2000 /* all mapped letters have code points below this */

/* The unaccented form of each letter: a code point, or two ASCII letters with the first in the high byte. 0 means
 * unchanged. */
static uint16_t unaccented[CODES];

static void add(struct kl_slice without, struct kl_slice letters) {
    uint32_t code;
    size_t width = kl_utf8_char(without, &code);
    if (width < without.len) {
        code = code << 8 | (unsigned char)without.ptr[1];
    }
    for (uint32_t letter; letters.len > 0;) {
        letters = kl_slice_from(letters, kl_utf8_char(letters, &letter));
        KL_ASSERT(letter < CODES);
        unaccented[letter] = (uint16_t)code;
    }
}

static void build_table(void) {
#define KL_ACCENTS(without, letters) add(KL_S(without), KL_S(letters));
#include "text/accents.def"
#undef KL_ACCENTS
}

void kl_text__put_unaccented(struct kl_buf *out, uint32_t letter) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, build_table);
    uint32_t code = letter < CODES && unaccented[letter] != 0 ? unaccented[letter] : letter;
    if (code != letter && code >= 'a' << 8) {
        kl_buf_putc(out, (char)(code >> 8));
        code &= 0xFF;
    }
    kl_utf8_put(out, code);
}
