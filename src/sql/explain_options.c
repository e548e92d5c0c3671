/* Parses the options of EXPLAIN. */
#include "sql/command/parse.h"
#include "sql/stmt.h"

/* Parses the boolean value of an option. An omitted value means true. */
static enum kl_rc parse_boolean(struct kl_parser *p, bool *ret) {
    static const struct {
        const char *word;
        bool on;
    } known[] = {{"true", true}, {"on", true}, {"false", false}, {"off", false}};
    *ret = true;
    if (p->tok.punct == ',' || p->tok.punct == ')') {
        return KL_OK;
    }
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].word)) {
            *ret = known[i].on;
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "EXPLAIN option requires TRUE or FALSE, not %.*s",
        KL_FMT(p->tok.text));
}

/* Parses one option of EXPLAIN (...) and updates the mode in *ret. POLICIES takes precedence over ANALYZE. */
static enum kl_rc parse_option(struct kl_parser *p, enum kl_explain *ret) {
    bool on;
    if (kl_sql__take(p, "analyze")) {
        KL_TRY(parse_boolean(p, &on));
        if (*ret != KL_EXPLAIN_POLICIES) {
            *ret = on ? KL_EXPLAIN_ANALYZE : KL_EXPLAIN_PLAN;
        }
        return KL_OK;
    }
    if (kl_sql__take(p, "policies")) {
        KL_TRY(parse_boolean(p, &on));
        *ret = on ? KL_EXPLAIN_POLICIES : *ret;
        return KL_OK;
    }
    if (kl_sql__take(p, "verbose")) {
        return parse_boolean(p, &on); /* VERBOSE has no effect, because the full plan is always shown */
    }
    bool format = kl_sql__take(p, "format");
    if (format && kl_sql__take(p, "text")) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p), "EXPLAIN (%s%.*s) is not available in this version",
        format ? "FORMAT " : "", KL_FMT(p->tok.text));
}

enum kl_rc kl_sql__explain_options(
    struct kl_slice stmt, enum kl_explain *ret, struct kl_slice *ret_inner, struct kl_err *err) {
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, stmt, err);
    KL_TRY(kl_sql__need(&p, "explain"));
    *ret = KL_EXPLAIN_PLAN;
    if (kl_sql__take_punct(&p, '(')) {
        do {
            KL_TRY(parse_option(&p, ret));
        } while (kl_sql__take_punct(&p, ','));
        KL_TRY(kl_sql__need_punct(&p, ')'));
    } else {
        *ret = kl_sql__take(&p, "analyze") ? KL_EXPLAIN_ANALYZE : KL_EXPLAIN_PLAN;
        kl_sql__take(&p, "verbose");
    }
    *ret_inner = kl_slice_from(stmt, (size_t)(p.tok.text.ptr - stmt.ptr));
    return ret_inner->len > 0 ? KL_OK : kl_fail(err, KL_E_INVALID_SQL, "EXPLAIN requires a statement");
}
