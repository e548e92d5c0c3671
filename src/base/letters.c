/* Case conversion of Unicode characters, using the C library's tables for the C.UTF-8 locale. */
#include "base/text.h"

#include <pthread.h>
#include <wctype.h>

static locale_t utf8_locale;

static void create_locale(void) { utf8_locale = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0); }

locale_t kl_utf8_locale(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, create_locale);
    return utf8_locale;
}

uint32_t kl_utf8_lower(uint32_t code) {
    if (code < 0x80) {
        return code >= 'A' && code <= 'Z' ? code + 32 : code;
    }
    return (uint32_t)towlower_l((wint_t)code, kl_utf8_locale());
}

uint32_t kl_utf8_upper(uint32_t code) {
    if (code < 0x80) {
        return code >= 'a' && code <= 'z' ? code - 32 : code;
    }
    return (uint32_t)towupper_l((wint_t)code, kl_utf8_locale());
}
