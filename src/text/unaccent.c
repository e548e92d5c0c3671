/* Text search has its own table (accents.c), which covers only lowercase letters and determines the words that text
 * indexes store. */
#include "text/unaccent.h"
#include "base/steps_scope.h"
#include "base/text.h"

#include <pthread.h>

#define CODES 0x1F200      /* all replaced characters have code points below this */
#define CHARACTER_STEPS 10 /* CPU steps for converting a character */

static const struct {
    const char *replacement, *characters;
} rules[] = {
#define KL_UNACCENT(replacement, characters) {replacement, characters},
#include "text/unaccent.def"
#undef KL_UNACCENT
};

static uint16_t rule_of[CODES]; /* the 1-based position of each character's rule, or 0 */

static void build_table(void) {
    for (size_t i = 0; i < KL_LEN(rules); i++) {
        uint32_t code;
        for (struct kl_slice rest = kl_slice_str(rules[i].characters); rest.len > 0;) {
            rest = kl_slice_from(rest, kl_utf8_char(rest, &code));
            KL_ASSERT(code < CODES && rule_of[code] == 0);
            rule_of[code] = (uint16_t)(i + 1);
        }
    }
}

/* Returns true for the combining accents and enclosing marks that are removed. */
static bool is_mark(uint32_t code) {
    return (code >= 0x300 && code <= 0x362) || (code >= 0x20DD && code <= 0x20E4 && code != 0x20E1);
}

void kl_text_unaccent(struct kl_slice text, struct kl_buf *out) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, build_table);
    while (text.len > 0 && kl_steps_may_append(out, CHARACTER_STEPS)) {
        uint32_t code;
        size_t width = kl_utf8_char(text, &code);
        if (code < CODES && rule_of[code] != 0) {
            kl_buf_puts(out, rules[rule_of[code] - 1].replacement);
        } else if (!is_mark(code)) {
            kl_buf_append(out, text.ptr, width);
        }
        text = kl_slice_from(text, width);
    }
}
