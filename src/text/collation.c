/* Computes sort keys with ICU (collation.h).
 *
 * The names of ICU's libraries and functions contain its major version, so the server loads the version whose headers
 * it was built with. Open collators form a list that only grows, up to the number of ICU's locales, and is read without
 * a lock. */
#include "text/collation.h"

#include "os/os.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdatomic.h>
#include <unicode/uchar.h>
#include <unicode/ucol.h>
#include <unicode/uloc.h>

#define SUFFIX "-x-icu"
#define NAME_BYTES 64
/* ICU's time is quadratic in a run of combining marks, so only this many of them affect the order. */
#define MARKS_MAX 64

#define QUOTE(x) #x
#define EXPAND(x) QUOTE(x)
#define FUNCTIONS(X)                                                                                                   \
    X(u_charType) X(ucol_getSortKey) X(ucol_open) X(uloc_countAvailable) X(uloc_getAvailable) X(uloc_toLanguageTag)

struct kl_collation {
    const struct kl_collation *next;
    const UCollator *collator;
    char name[NAME_BYTES];
};

static pthread_mutex_t open_lock = PTHREAD_MUTEX_INITIALIZER; /* serializes loading and opening */
static const struct kl_collation *_Atomic collations;
static struct { /* immutable once is_loaded is set */
#define X(fn) typeof(fn) *(fn);
    FUNCTIONS(X)
#undef X
    bool is_loaded;
} icu;

/* ---- opening ---- */

static enum kl_rc cannot_load(struct kl_err *err) {
    const char *reason = dlerror();
    kl_fail(err, KL_E_UNSUPPORTED, "cannot load ICU, which is required for collations: %s",
        reason != NULL ? reason : "unknown error");
    kl_err_hint(err, "Install the package libicu" U_ICU_VERSION_SHORT ".");
    return KL_E_UNSUPPORTED;
}

static enum kl_rc load_library(struct kl_err *err) {
    void *handle = dlopen("libicui18n.so." U_ICU_VERSION_SHORT, RTLD_NOW | RTLD_LOCAL);
    if (handle == NULL) {
        return cannot_load(err);
    }
#define X(fn)                                                                                                          \
    icu.fn = (typeof(icu.fn))dlsym(handle, EXPAND(fn));                                                                \
    if (icu.fn == NULL) {                                                                                              \
        return cannot_load(err);                                                                                       \
    }
    FUNCTIONS(X)
#undef X
    icu.is_loaded = true;
    return KL_OK;
}

/* Returns ICU's name of the locale with this language tag, or NULL. ICU itself would accept any tag. */
static const char *find_locale(struct kl_slice tag) {
    if (kl_slice_eq_str(tag, "und")) {
        return "";
    }
    for (int32_t i = 0, n = icu.uloc_countAvailable(); i < n; i++) {
        char own[NAME_BYTES];
        UErrorCode status = U_ZERO_ERROR;
        const char *locale = icu.uloc_getAvailable(i);
        const int32_t len = icu.uloc_toLanguageTag(locale, own, sizeof(own), true, &status);
        if (U_SUCCESS(status) && kl_slice_eq(tag, kl_slice(own, (size_t)len))) {
            return locale;
        }
    }
    return NULL;
}

static const struct kl_collation *find_open(struct kl_slice name) {
    const struct kl_collation *c = atomic_load(&collations);
    while (c != NULL && !kl_slice_eq_str(name, c->name)) {
        c = c->next;
    }
    return c;
}

/* Opens a collation and adds it to the list. The caller holds open_lock. */
static enum kl_rc open_collation(struct kl_slice name, const struct kl_collation **ret, struct kl_err *err) {
    const size_t tag_len = name.len - KL_MIN(name.len, strlen(SUFFIX));
    if (!kl_slice_eq_str(kl_slice_from(name, tag_len), SUFFIX)) {
        kl_fail(err, KL_E_UNSUPPORTED, "COLLATE \"%.*s\" is not supported", KL_FMT(kl_utf8_cut(name, NAME_BYTES)));
        kl_err_hint(err, "Use \"C\", \"und-x-icu\", or a language's collation such as \"de-x-icu\".");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(icu.is_loaded ? KL_OK : load_library(err));
    const char *locale = name.len < NAME_BYTES ? find_locale(kl_slice_head(name, tag_len)) : NULL;
    if (locale == NULL) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_UNDEFINED_OBJECT,
            "collation \"%.*s\" for encoding \"UTF8\" does not exist", KL_FMT(kl_utf8_cut(name, NAME_BYTES)));
    }

    UErrorCode status = U_ZERO_ERROR;
    const UCollator *collator = icu.ucol_open(locale, &status);
    if (U_FAILURE(status)) {
        return kl_fail(err, KL_E_INTERNAL, "could not open collation \"%.*s\": ICU error %d", KL_FMT(name), status);
    }
    struct kl_collation *c = kl_xmalloc(sizeof(*c));
    *c = (struct kl_collation){.next = atomic_load(&collations), .collator = collator};
    memcpy(c->name, name.ptr, name.len);
    atomic_store(&collations, c);
    *ret = c;
    return KL_OK;
}

enum kl_rc kl_collation_find(struct kl_slice name, const struct kl_collation **ret, struct kl_err *err) {
    *ret = find_open(name);
    if (*ret != NULL) {
        return KL_OK;
    }
    KL_LOCK_SCOPE(&open_lock);
    *ret = find_open(name);
    return *ret != NULL ? KL_OK : open_collation(name, ret, err);
}

/* ---- sort keys ---- */

/* Converts a string to UTF-16, without excess marks. `out` has space for text.len units. Returns their number. */
static int32_t to_utf16(struct kl_slice text, UChar *out) {
    int32_t n = 0;
    for (size_t at = 0, marks = 0; at < text.len;) {
        uint32_t c;
        at += kl_utf8_char(kl_slice_from(text, at), &c);
        const bool is_mark = c >= 0x300 && U_MASK(icu.u_charType((UChar32)c)) & U_GC_M_MASK;
        marks = is_mark ? marks + 1 : 0;
        if (marks <= MARKS_MAX) {
            U16_APPEND_UNSAFE(out, n, c);
        }
    }
    return n;
}

enum kl_rc kl_collation_key(const struct kl_collation *c, struct kl_slice text, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    UChar short_units[256];
    uint8_t short_key[1024];
    if (text.len > KL_COLLATION_TEXT_BYTES) {
        return kl_fail(err, KL_E_TOO_LARGE, "cannot apply a collation to a string of more than %zu bytes",
            KL_COLLATION_TEXT_BYTES);
    }
    UChar *units = text.len <= KL_LEN(short_units) ? short_units : kl_arena_alloc(arena, text.len * sizeof(UChar));
    KL_TRY_ALLOC(units != NULL, err);
    const int32_t n = to_utf16(text, units);

    /* ICU's key ends with its only zero byte, so the appended string decides only between equal keys. */
    const int32_t len = icu.ucol_getSortKey(c->collator, units, n, short_key, sizeof(short_key));
    uint8_t *key = len > 0 ? kl_arena_alloc(arena, (size_t)len + text.len) : NULL;
    KL_TRY_ALLOC(key != NULL, err);
    if ((size_t)len <= sizeof(short_key)) {
        memcpy(key, short_key, (size_t)len);
    } else if (icu.ucol_getSortKey(c->collator, units, n, key, len) != len) {
        return kl_fail_memory(err);
    }
    memcpy(key + len, text.len > 0 ? text.ptr : "", text.len);
    *ret = kl_slice((const char *)key, (size_t)len + text.len);
    return KL_OK;
}
