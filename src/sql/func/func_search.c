/* Text search: the @@ operator, RANK(), HIGHLIGHT(), and PostgreSQL's tsvector and tsquery functions. Values of these
 * two types are strings in PostgreSQL's output format. */
#include "sql/func/family.h"
#include "text/text.h"
#include "types/tsvector.h"

#define DEFAULT_LANGUAGE KL_S("english") /* default for calls without a language argument */

/* Resolves a language argument. Uses the default language if `v` is NULL. */
static enum kl_rc language_of(const struct kl_val *v, int *ret, struct kl_err *err) {
    return kl_text_language(v ? kl_val_slice(v) : DEFAULT_LANGUAGE, ret, err);
}

/* ---- building tsvector and tsquery values ---- */

/* Returns the tsvector in `out` if building it succeeded, and `rc` otherwise. Frees `out`. */
static enum kl_rc return_vector(
    enum kl_rc rc, struct kl_eval *ev, struct kl_buf *out, struct kl_val *ret, struct kl_err *err) {
    if (rc != KL_OK) {
        kl_buf_deinit(out);
        return rc;
    }
    return kl_func__return_buf(ev, out, KL_T_TSVECTOR, ret, err);
}

enum kl_rc kl_func__to_tsvector(KL_FUNC_ARGS) {
    size_t last = e->n_args - 1;
    struct kl_buf out = kl_func__buf(ev);
    int language;
    KL_TRY(language_of(last ? &args[0] : NULL, &language, err));
    return return_vector(kl_text_vector(language, kl_val_slice(&args[last]), ev->steps, &out, err), ev, &out, ret, err);
}

enum kl_rc kl_func__json_to_tsvector(KL_FUNC_ARGS) {
    size_t last = e->n_args - 1;
    struct kl_buf out = kl_func__buf(ev);
    int language;
    KL_TRY(language_of(last ? &args[0] : NULL, &language, err));
    return return_vector(
        kl_text_json_vector(language, kl_val_slice(&args[last]), ev->steps, &out, err), ev, &out, ret, err);
}

enum kl_rc kl_func__setweight(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    int weight = args[1].len > 0 ? kl_tsvector_weight(args[1].s[0]) : -1;
    if (weight < 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "weight must be A, B, C or D");
    }
    return return_vector(
        kl_text_vector_set_weight(kl_val_slice(&args[0]), weight, ev->steps, &out, err), ev, &out, ret, err);
}

enum kl_rc kl_func__strip(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    return return_vector(
        kl_text_vector_set_weight(kl_val_slice(&args[0]), KL_TEXT_STRIP, ev->steps, &out, err), ev, &out, ret, err);
}

enum kl_rc kl_func__regconfig(KL_FUNC_ARGS) {
    int language;
    KL_TRY(language_of(&args[0], &language, err));
    *ret = kl_val_text(kl_slice_str(kl_text_language_name(language)));
    return KL_OK;
}

enum kl_rc kl_func__tsquery(KL_FUNC_ARGS) {
    struct kl_text_query *q;
    struct kl_buf out = kl_func__buf(ev);
    KL_TRY(kl_text_query_stored(kl_val_slice(&args[0]), &q, err));
    kl_text_query_print(q, &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

/* Implements ||, && and <-> between two queries. An empty operand is omitted. */
enum kl_rc kl_func__combine_queries(KL_FUNC_ARGS) {
    const char *op = e->func->name + (e->func->name[0] != '<'); /* inside a tsquery, || is | and && is & */
    struct kl_val left, right;
    KL_TRY(kl_func__tsquery(e, ev, &args[0], &left, err));
    KL_TRY(kl_func__tsquery(e, ev, &args[1], &right, err));
    if (left.len == 0 || right.len == 0) {
        *ret = left.len == 0 ? right : left;
        return KL_OK;
    }
    char *text = kl_arena_printf(ev->arena, "(%.*s) %s (%.*s)", (int)left.len, left.s, op, (int)right.len, right.s);
    KL_TRY_ALLOC(text != NULL, err);
    struct kl_val both = kl_val_text(kl_slice_str(text));
    return kl_func__tsquery(e, ev, &both, ret, err);
}

static enum kl_rc build_query(KL_FUNC_ARGS, enum kl_text_syntax syntax) {
    size_t last = e->n_args - 1;
    struct kl_text_query *q;
    struct kl_buf out = kl_func__buf(ev);
    int language;
    KL_TRY(language_of(last ? &args[0] : NULL, &language, err));
    KL_TRY(kl_text_query_get(language, syntax, kl_val_slice(&args[last]), &q, err));
    kl_text_query_print(q, &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__to_tsquery(KL_FUNC_ARGS) { return build_query(e, ev, args, ret, err, KL_TEXT_FORMULA); }
enum kl_rc kl_func__plainto_tsquery(KL_FUNC_ARGS) { return build_query(e, ev, args, ret, err, KL_TEXT_PLAIN); }
enum kl_rc kl_func__phraseto_tsquery(KL_FUNC_ARGS) { return build_query(e, ev, args, ret, err, KL_TEXT_PHRASE); }
enum kl_rc kl_func__websearch_to_tsquery(KL_FUNC_ARGS) { return build_query(e, ev, args, ret, err, KL_TEXT_WEB); }
enum kl_rc kl_func__question_to_tsquery(KL_FUNC_ARGS) { return build_query(e, ev, args, ret, err, KL_TEXT_QUESTION); }

/* Replaces question_to_tsquery where a string is searched. The result is only ever an argument of that search. */
enum kl_rc kl_func__encode_question(KL_FUNC_ARGS) {
    size_t last = e->n_args - 1;
    struct kl_buf out = kl_func__buf(ev);
    int language;
    KL_TRY(language_of(last ? &args[0] : NULL, &language, err));
    kl_text_question_encode(language, kl_val_slice(&args[last]), &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__join_vectors(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    enum kl_rc rc = kl_text_vector_join(kl_val_slice(&args[0]), kl_val_slice(&args[1]), ev->steps, &out, err);
    return return_vector(rc, ev, &out, ret, err);
}

enum kl_rc kl_func__tsvector_length(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_INT, kl_tsvector_length(kl_val_slice(&args[0])));
    return KL_OK;
}

/* ---- matching ---- */

static enum kl_rc match_vector(struct kl_eval *ev, const struct kl_val *vector, const struct kl_val *query,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_text_query *q;
    bool matches;
    KL_TRY(kl_text_query_stored(kl_val_slice(query), &q, err));
    KL_TRY(kl_text_match_vector(q, kl_val_slice(vector), ev->steps, &matches, err));
    *ret = kl_val_bool(matches);
    return KL_OK;
}

enum kl_rc kl_func__vector_matches(KL_FUNC_ARGS) { return match_vector(ev, &args[0], &args[1], ret, err); }
enum kl_rc kl_func__matches_vector(KL_FUNC_ARGS) { return match_vector(ev, &args[1], &args[0], ret, err); }

/* Returns the parsed query of `text @@ query` and of similar calls. The second argument is a tsquery if `stored` is
 * set, and search words otherwise. The optional third argument is the language. */
static enum kl_rc query_of(const struct kl_expr *e, const struct kl_val *args, bool stored, int *language,
    struct kl_text_query **ret, struct kl_err *err) {
    const struct kl_val *v = &args[1];
    KL_TRY(language_of(e->n_args > 2 ? &args[2] : NULL, language, err));
    return stored ? kl_text_query_stored(kl_val_slice(v), ret, err)
                  : kl_text_query_get(*language, KL_TEXT_SEARCH, kl_val_slice(v), ret, err);
}

static enum kl_rc match(KL_FUNC_ARGS, bool stored) {
    struct kl_text_query *q;
    int language;
    bool matches;
    KL_TRY(query_of(e, args, stored, &language, &q, err));
    KL_TRY(kl_text_match(q, language, kl_val_slice(&args[0]), ev->steps, &matches, err));
    *ret = kl_val_bool(matches);
    return KL_OK;
}

enum kl_rc kl_func__text_matches(KL_FUNC_ARGS) { return match(e, ev, args, ret, err, false); }
enum kl_rc kl_func__text_matches_query(KL_FUNC_ARGS) { return match(e, ev, args, ret, err, true); }

enum kl_rc kl_func__lexemes_match(KL_FUNC_ARGS) {
    struct kl_text_query *q;
    int language;
    bool matches;
    kl_auto_buf scratch = kl_func__buf(ev);
    KL_TRY(query_of(e, args, true, &language, &q, err));
    KL_TRY(kl_text_match_lexemes(q, language, kl_val_slice(&args[0]), &scratch, &matches, err));
    *ret = kl_val_bool(matches);
    return KL_OK;
}

/* ---- ranking ---- */

static enum kl_rc rank(KL_FUNC_ARGS, bool stored) {
    struct kl_text_query *q;
    int language;
    double d;
    KL_TRY(query_of(e, args, stored, &language, &q, err));
    KL_TRY(kl_text_rank(q, language, kl_val_slice(&args[0]), ev->steps, &d, err));
    *ret = kl_val_double(d);
    return KL_OK;
}

enum kl_rc kl_func__rank(KL_FUNC_ARGS) { return rank(e, ev, args, ret, err, false); }
enum kl_rc kl_func__rank_query(KL_FUNC_ARGS) { return rank(e, ev, args, ret, err, true); }

/* Reads the array of the values of the weights D, C, B and A. A negative value selects the default. */
static enum kl_rc read_weights(
    struct kl_eval *ev, const struct kl_val *v, struct kl_text_ranking *how, struct kl_err *err) {
    struct kl_array a;
    bool valid = kl_sql__read_array(kl_val_slice(v), ev->arena, &a) && a.n >= KL_LEN(how->weights);
    for (size_t i = 0; valid && i < KL_LEN(how->weights); i++) {
        double weight;
        valid = !a.vals[i].null && kl_parse_double(kl_val_slice(&a.vals[i]), &weight) && weight <= 1;
        how->weights[i] = valid && weight >= 0 ? (float)weight : how->weights[i];
    }
    return valid ? KL_OK
                 : kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
                       "weights must be an array of four numbers that are at most 1");
}

static enum kl_rc ts_rank(KL_FUNC_ARGS, bool cover_density) {
    struct kl_text_ranking how = KL_TEXT_DEFAULT_RANKING;
    size_t vector = args[0].type == KL_T_TSVECTOR ? 0 : 1;
    struct kl_text_query *q;
    float f;
    if (vector > 0) {
        KL_TRY(read_weights(ev, &args[0], &how, err));
    }
    how.normalization = e->n_args > vector + 2 ? (int)args[vector + 2].i : 0;
    how.cover_density = cover_density;
    KL_TRY(kl_text_query_stored(kl_val_slice(&args[vector + 1]), &q, err));
    KL_TRY(kl_text_ts_rank(q, kl_val_slice(&args[vector]), how, ev->steps, &f, err));
    *ret = (struct kl_val){.type = KL_T_FLOAT, .d = f};
    return KL_OK;
}

enum kl_rc kl_func__ts_rank(KL_FUNC_ARGS) { return ts_rank(e, ev, args, ret, err, false); }
enum kl_rc kl_func__ts_rank_cd(KL_FUNC_ARGS) { return ts_rank(e, ev, args, ret, err, true); }

enum kl_rc kl_func__rank_vector(KL_FUNC_ARGS) {
    KL_TRY(kl_func__ts_rank(e, ev, args, ret, err));
    ret->type = KL_T_DOUBLE;
    return KL_OK;
}

/* ---- highlighting ---- */

static enum kl_rc highlight(struct kl_eval *ev, struct kl_text_query *q, int language, const struct kl_val *text,
    const struct kl_text_marks *m, struct kl_val *ret, struct kl_err *err) {
    struct kl_buf out = kl_func__buf(ev);
    enum kl_rc rc = m->html ? kl_text_highlight(q, language, kl_val_slice(text), m, ev->steps, &out, err)
                            : kl_text_headline(q, language, kl_val_slice(text), m, ev->steps, &out, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

/* Implements highlight(). The input text is HTML-escaped, so the result is safe to display. */
static enum kl_rc highlight_html(KL_FUNC_ARGS, bool stored) {
    static const struct kl_text_marks marks = {
        .before = KL_S("<mark>"), .after = KL_S("</mark>"), .max_words = 35, .html = true};
    struct kl_text_query *q;
    int language;
    KL_TRY(query_of(e, args, stored, &language, &q, err));
    return highlight(ev, q, language, &args[0], &marks, ret, err);
}

enum kl_rc kl_func__highlight(KL_FUNC_ARGS) { return highlight_html(e, ev, args, ret, err, false); }
enum kl_rc kl_func__highlight_query(KL_FUNC_ARGS) { return highlight_html(e, ev, args, ret, err, true); }

/* Applies one ts_headline option. Returns false if the name is unknown or the value is invalid. */
static bool read_option(struct kl_slice name, struct kl_slice value, struct kl_text_marks *m, int64_t *min_words) {
    int64_t n = 0;
    if (value.len > INT16_MAX) {
        return false;
    }
    if (kl_slice_ieq_str(name, "StartSel")) {
        m->before = value;
    } else if (kl_slice_ieq_str(name, "StopSel")) {
        m->after = value;
    } else if (kl_slice_ieq_str(name, "HighlightAll")) {
        bool all = kl_slice_ieq_str(value, "true") || kl_slice_ieq_str(value, "on") || kl_slice_eq_str(value, "1");
        m->max_words = all ? 0 : m->max_words;
    } else if (kl_slice_ieq_str(name, "MaxWords")) {
        if (!kl_parse_i64(value, &n) || n < 1 || n > 10000) {
            return false;
        }
        m->max_words = m->max_words ? (uint32_t)n : 0;
    } else if (kl_slice_ieq_str(name, "FragmentDelimiter")) {
        m->delimiter = value;
    } else if (kl_slice_ieq_str(name, "MaxFragments") || kl_slice_ieq_str(name, "ShortWord")) {
        if (!kl_parse_i64(value, &n) || n < 0 || n > INT32_MAX) {
            return false;
        }
        *(kl_slice_ieq_str(name, "ShortWord") ? &m->short_word : &m->max_fragments) = (uint32_t)n;
    } else if (kl_slice_ieq_str(name, "MinWords")) {
        return kl_parse_i64(value, min_words);
    } else {
        return false;
    }
    return true;
}

/* Parses the options of ts_headline, such as "StartSel=<b>, StopSel=</b>, MaxWords=35, MinWords=15,
 * HighlightAll=false". */
static enum kl_rc read_options(struct kl_slice s, struct kl_text_marks *m, struct kl_err *err) {
    int64_t min_words = m->min_words;
    while (s.len > 0) {
        const char *comma = memchr(s.ptr, ',', s.len);
        struct kl_slice one = kl_slice(s.ptr, comma ? (size_t)(comma - s.ptr) : s.len);
        const char *equals = memchr(one.ptr, '=', one.len);
        size_t at = equals ? (size_t)(equals - one.ptr) : one.len;
        struct kl_slice name = kl_slice_trim(kl_slice(one.ptr, at));
        struct kl_slice value = kl_slice_trim(kl_slice_from(one, KL_MIN(at + 1, one.len)));
        if (value.len > 1 && value.ptr[0] == '"' && value.ptr[value.len - 1] == '"') {
            value = kl_slice(value.ptr + 1, value.len - 2);
        }
        if (!read_option(name, value, m, &min_words)) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
                "unrecognized or invalid headline parameter: \"%.*s\"", KL_FMT(kl_utf8_cut(one, 64)));
        }
        s = kl_slice_from(s, one.len + (comma != NULL));
    }
    if (m->max_words && (min_words < 1 || min_words >= m->max_words)) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "MinWords must be positive and less than MaxWords");
    }
    if (m->max_words == 0 && m->max_fragments > 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "HighlightAll cannot be combined with MaxFragments");
    }
    m->min_words = (uint32_t)min_words;
    return KL_OK;
}

/* Implements ts_headline(). `args` are the document, the query and, if `options` is set, the options. */
static enum kl_rc headline(struct kl_eval *ev, const struct kl_val *language, const struct kl_val *args, bool options,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_text_marks marks = {.before = KL_S("<b>"),
        .after = KL_S("</b>"),
        .max_words = 35,
        .min_words = 15,
        .short_word = 3,
        .delimiter = KL_S(" ... ")};
    struct kl_text_query *q;
    int lang;
    KL_TRY(language_of(language, &lang, err));
    if (options) {
        KL_TRY(read_options(kl_val_slice(&args[2]), &marks, err));
    }
    KL_TRY(kl_text_query_stored(kl_val_slice(&args[1]), &q, err));
    return highlight(ev, q, lang, &args[0], &marks, ret, err);
}

enum kl_rc kl_func__ts_headline(KL_FUNC_ARGS) { return headline(ev, NULL, args, e->n_args > 2, ret, err); }
enum kl_rc kl_func__ts_headline_in(KL_FUNC_ARGS) { return headline(ev, args, args + 1, e->n_args > 3, ret, err); }

/* Combines (text matches, rank by text, distance, rank by distance) by reciprocal rank fusion. The sum is negated, so
 * that less is better, as for a distance. */
enum kl_rc kl_func__hybrid(KL_FUNC_ARGS) {
    const double damping = 60;
    double by_text = !args[0].null && args[0].b ? 1 / (damping + (double)args[1].i) : 0;
    double by_distance = !args[2].null ? 1 / (damping + (double)args[3].i) : 0;
    *ret = kl_val_double(-(by_text + by_distance));
    return KL_OK;
}
