/* The functions and operators of the extensions pg_trgm and unaccent. The thresholds are read from the session whenever
 * an operator is evaluated, so a cached plan does not depend on them. */
#include "sql/func/family.h"
#include "sql/func/trigram.h"
#include "sql/settings/settings.h"
#include "text/trigram.h"
#include "text/unaccent.h"
#include "types/array.h"

#define SETTING_STEPS 500 /* CPU steps for finding and parsing a setting */

static const char *const threshold_names[] = {
    [KL_SIMILARITY_WHOLE] = "pg_trgm.similarity_threshold",
    [KL_SIMILARITY_WORD] = "pg_trgm.word_similarity_threshold",
    [KL_SIMILARITY_STRICT_WORD] = "pg_trgm.strict_word_similarity_threshold",
};

/* The meaning of each function and operator that compares two strings. */
static const struct comparison {
    const char *name;
    enum kl_similarity kind;
    uint8_t query; /* position of the argument that is searched for in the other one */
} comparisons[] = {
    {"%", KL_SIMILARITY_WHOLE, 0},
    {"<->", KL_SIMILARITY_WHOLE, 0},
    {"similarity", KL_SIMILARITY_WHOLE, 0},
    {"<%", KL_SIMILARITY_WORD, 0},
    {"%>", KL_SIMILARITY_WORD, 1},
    {"<<->", KL_SIMILARITY_WORD, 0},
    {"<->>", KL_SIMILARITY_WORD, 1},
    {"word_similarity", KL_SIMILARITY_WORD, 0},
    {"<<%", KL_SIMILARITY_STRICT_WORD, 0},
    {"%>>", KL_SIMILARITY_STRICT_WORD, 1},
    {"<<<->", KL_SIMILARITY_STRICT_WORD, 0},
    {"<->>>", KL_SIMILARITY_STRICT_WORD, 1},
    {"strict_word_similarity", KL_SIMILARITY_STRICT_WORD, 0},
};

static const struct comparison *comparison_of(const struct kl_expr *e) {
    size_t i = 0;
    while (strcmp(comparisons[i].name, e->func->name) != 0) {
        i++;
        KL_ASSERT(i < KL_LEN(comparisons));
    }
    return &comparisons[i];
}

static struct kl_val real(double value) { return (struct kl_val){.type = KL_T_FLOAT, .d = (float)value}; }

/* ---- thresholds ---- */

static enum kl_rc read_threshold(
    const struct kl_expr *e, struct kl_eval *ev, enum kl_similarity kind, double *ret, struct kl_err *err) {
    struct kl_slice text;
    struct kl_val v;
    KL_TRY(kl_eval_charge(ev, SETTING_STEPS, err));
    KL_TRY(kl_session_setting(ev->session, e->in_policy, kl_slice_str(threshold_names[kind]), ev->arena, &text, err));
    KL_TRY(kl_val_parse(KL_TYPE(DOUBLE), text, NULL, &v, err));
    *ret = v.d;
    return KL_OK;
}

enum kl_rc kl_func__similarity_threshold(const struct kl_expr *e, struct kl_eval *ev, double *ret, struct kl_err *err) {
    return read_threshold(e, ev, comparison_of(e)->kind, ret, err);
}

enum kl_rc kl_func__show_limit(KL_FUNC_ARGS) {
    double threshold;
    KL_TRY(read_threshold(e, ev, KL_SIMILARITY_WHOLE, &threshold, err));
    *ret = real(threshold);
    return KL_OK;
}

enum kl_rc kl_func__set_limit(KL_FUNC_ARGS) {
    if (ev->session == NULL || ev->session->connection == NULL) {
        kl_fail(err, KL_E_UNSUPPORTED, "set_limit() requires a PostgreSQL protocol connection");
        kl_err_hint(err, "Compare the result of similarity() with the threshold instead.");
        return KL_E_UNSUPPORTED;
    }

    struct kl_val text;
    KL_TRY(kl_val_cast(&args[0], KL_TYPE(FLOAT), KL_CAST_EXPLICIT, ev->arena, ret, err));
    KL_TRY(kl_val_cast(ret, KL_TYPE(TEXT), KL_CAST_EXPLICIT, ev->arena, &text, err));
    struct kl_slice name = kl_slice_str(threshold_names[KL_SIMILARITY_WHOLE]);
    return kl_settings_set(ev->session->settings, name, kl_val_slice(&text), KL_SETTING_SESSION, err);
}

/* ---- comparing strings ---- */

enum kl_rc kl_func__similarity(KL_FUNC_ARGS) {
    const struct kl_trigram_ctx c = {ev->arena, ev->steps, err};
    const struct comparison *how = comparison_of(e);
    float similarity;
    KL_TRY(
        kl_similarity(&c, how->kind, kl_val_slice(&args[how->query]), kl_val_slice(&args[!how->query]), &similarity));
    *ret = real(similarity);
    return KL_OK;
}

enum kl_rc kl_func__trigram_distance(KL_FUNC_ARGS) {
    KL_TRY(kl_func__similarity(e, ev, args, ret, err));
    *ret = real(1 - ret->d);
    return KL_OK;
}

enum kl_rc kl_func__is_similar(KL_FUNC_ARGS) {
    double threshold;
    KL_TRY(kl_func__similarity_threshold(e, ev, &threshold, err));
    KL_TRY(kl_func__similarity(e, ev, args, ret, err));
    *ret = kl_val_bool(ret->d >= threshold);
    return KL_OK;
}

enum kl_rc kl_func__show_trgm(KL_FUNC_ARGS) {
    const struct kl_trigram_ctx c = {ev->arena, ev->steps, err};
    struct kl_trigrams list;
    KL_TRY(kl_trigrams_of(&c, kl_val_slice(&args[0]), &list));
    KL_TRY(kl_trigrams_sort(&c, &list));

    struct kl_array_builder out = {.arena = ev->arena, .element = KL_T_TEXT};
    for (size_t i = 0; i < list.n; i++) {
        char storage[16];
        struct kl_buf text = kl_buf_on(storage, sizeof(storage));
        KL_TRY(kl_eval_charge(ev, KL_PRINTF_STEPS, err));
        kl_trigram_print(list.items[i], &text);
        struct kl_val element = kl_val_text(kl_buf_view(&text));
        kl_array_add(&out, &element);
    }
    return kl_array_finish(&out, NULL, ret, err);
}

/* ---- unaccent ---- */

enum kl_rc kl_func__unaccent(KL_FUNC_ARGS) {
    struct kl_slice dictionary = e->n_args > 1 ? kl_val_slice(&args[0]) : KL_S("unaccent");
    if (!kl_slice_ieq_str(dictionary, "unaccent") && !kl_slice_ieq_str(dictionary, "public.unaccent") &&
        !kl_slice_ieq_str(dictionary, "extensions.unaccent")) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_UNDEFINED_OBJECT,
            "text search dictionary \"%.*s\" does not exist", KL_FMT(kl_utf8_cut(dictionary, 100)));
    }
    struct kl_buf out = kl_func__buf(ev);
    kl_text_unaccent(kl_val_slice(&args[e->n_args - 1]), &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}
