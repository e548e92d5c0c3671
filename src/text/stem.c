/* Languages: stemming with libstemmer, stop words, and a per-thread cache of both. A few thousand words make up most of
 * any document, so most stems come from the cache. */
#include "text/internal.h"

#include <libstemmer.h>
#include <pthread.h>
#include <stdlib.h>

#define MAX_LANGUAGES 64
#define CACHED_STEMS 2048
#define CACHED_WORD_BYTES 30

struct cached_stem {
    uint8_t language, len, stem_len;
    bool stop;
    char word[CACHED_WORD_BYTES], stem[CACHED_WORD_BYTES];
};
struct stem_cache {
    struct sb_stemmer *stemmers[MAX_LANGUAGES];
    struct cached_stem stems[CACHED_STEMS];
};

static const char *languages[MAX_LANGUAGES] = {"simple"};
static int n_languages = 1, english;
static bool mixed[MAX_LANGUAGES]; /* as in PostgreSQL, these languages stem ASCII words as English */
static pthread_key_t cache_key;

/* PostgreSQL's stop words, which scripts/setup.sh sorts for binary search. */
static const struct stop_word {
    const char *language, *word;
} stop_words[] = {
#include <stop_words.def>
};
static struct { size_t end, n; } stop_ranges[MAX_LANGUAGES]; /* each language's part of stop_words */

static void free_cache(void *p) {
    struct stem_cache *k = p;
    for (int i = 0; i < MAX_LANGUAGES; i++) {
        sb_stemmer_delete(k->stemmers[i]);
    }
    free(k);
}

static void init_languages(void) {
    KL_MUST(pthread_key_create(&cache_key, free_cache) == 0);
    for (const char **name = sb_stemmer_list(); *name; name++) {
        KL_ASSERT(n_languages < MAX_LANGUAGES);
        english = strcmp(*name, "english") == 0 ? n_languages : english;
        mixed[n_languages] = strcmp(*name, "russian") == 0 || strcmp(*name, "hindi") == 0;
        for (size_t i = 0; i < KL_LEN(stop_words); i++) {
            if (strcmp(stop_words[i].language, *name) == 0) {
                stop_ranges[n_languages].end = i + 1;
                stop_ranges[n_languages].n++;
            }
        }
        languages[n_languages++] = *name;
    }
}

static void ensure_languages(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, init_languages);
}

enum kl_rc kl_text_language(struct kl_slice name, int *ret, struct kl_err *err) {
    static const struct kl_slice schema = KL_S("pg_catalog.");
    struct kl_slice bare = kl_slice_starts_with(name, schema) ? kl_slice_from(name, schema.len) : name;
    ensure_languages();
    for (int i = 0; i < n_languages; i++) {
        if (kl_slice_ieq_str(bare, languages[i])) {
            *ret = i;
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_EXEC, "text search configuration \"%.*s\" does not exist", KL_FMT(name));
}

const char *kl_text_language_name(int language) {
    ensure_languages();
    return languages[language];
}

static struct stem_cache *thread_cache(void) {
    ensure_languages();
    struct stem_cache *k = pthread_getspecific(cache_key);
    if (!k) {
        k = kl_xcalloc(1, sizeof(*k));
        KL_MUST(pthread_setspecific(cache_key, k) == 0);
    }
    return k;
}

static int compare_stop(const void *key, const void *entry) {
    return kl_slice_cmp(*(const struct kl_slice *)key, kl_slice_str(((const struct stop_word *)entry)->word));
}

static bool is_stop(int language, struct kl_slice word) {
    size_t n = stop_ranges[language].n;
    return bsearch(&word, stop_words + stop_ranges[language].end - n, n, sizeof(*stop_words), compare_stop) != NULL;
}

static struct kl_slice compute_stem(struct stem_cache *k, int language, struct kl_slice word) {
    struct sb_stemmer **s = &k->stemmers[language];
    if (!*s) {
        *s = sb_stemmer_new(languages[language], NULL);
        KL_ASSERT(*s);
    }
    const sb_symbol *stem = sb_stemmer_stem(*s, (const sb_symbol *)word.ptr, (int)word.len);
    KL_ASSERT(stem); /* NULL means out of memory */
    struct kl_slice found = kl_slice(stem, (size_t)sb_stemmer_length(*s));
    return found.len > 0 && found.len <= KL_TEXT_STEM_BYTES ? found : word;
}

/* English stemming changes only the endings of words, and `simple` changes nothing. */
bool kl_text__keeps_first(int language) { return language == KL_TEXT_SIMPLE || language == english; }

bool kl_text__stem(int language, struct kl_slice word, bool ascii, struct kl_slice *ret) {
    struct stem_cache *k = thread_cache();
    language = ascii && mixed[language] ? english : language;
    struct cached_stem *s = &k->stems[kl_slice_hash(word) % CACHED_STEMS];
    if (s->language != language || s->len != word.len || memcmp(s->word, word.ptr, word.len) != 0) {
        bool stop = is_stop(language, word);
        struct kl_slice stem = stop ? word : compute_stem(k, language, word);
        if (word.len > CACHED_WORD_BYTES || stem.len > CACHED_WORD_BYTES) {
            *ret = stem;
            return !stop;
        }
        *s = (struct cached_stem){
            .language = (uint8_t)language, .len = (uint8_t)word.len, .stem_len = (uint8_t)stem.len, .stop = stop};
        memcpy(s->word, word.ptr, word.len);
        memcpy(s->stem, stem.ptr, stem.len);
    }
    *ret = kl_slice(s->stem, s->stem_len);
    return !s->stop;
}
