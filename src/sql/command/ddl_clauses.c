/* Helpers for the clauses that are common to the definitions of tables, columns, keys and indexes. */
#include "sql/command/parse.h"
#include "types/array.h"

enum kl_rc kl_sql__unsupported_here(struct kl_parser *p, const char *feature, const char *hint) {
    enum kl_rc rc =
        kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p), "%s is not available in this version", feature);
    if (hint) {
        kl_err_hint(p->err, "%s", hint);
    }
    return rc;
}

enum kl_rc kl_sql__constraint_tail(struct kl_parser *p) {
    for (;;) {
        if (kl_sql__take(p, "not deferrable") || kl_sql__take(p, "initially immediate")) {
            continue;
        }
        struct kl_parser ahead = *p;
        if (kl_sql__take(&ahead, "deferrable") || kl_sql__take(&ahead, "initially deferred")) {
            return kl_sql__unsupported_here(p, "a deferred constraint", NULL);
        }
        if (kl_sql__take(&ahead, "not valid")) {
            return kl_sql__unsupported_here(p, "NOT VALID", NULL);
        }
        if (kl_sql__take(&ahead, "no inherit")) {
            return kl_sql__unsupported_here(p, "NO INHERIT", NULL);
        }
        if (kl_sql__take(&ahead, "using index")) {
            return kl_sql__unsupported_here(p, "USING INDEX", NULL);
        }
        return KL_OK;
    }
}

void kl_sql__take_cascade(struct kl_parser *p) {
    p->plan->cascade = kl_sql__take(p, "cascade");
    if (!p->plan->cascade) {
        kl_sql__take(p, "restrict");
    }
}

enum kl_rc kl_sql__take_drop_target(
    struct kl_parser *p, enum kl_plan_kind kind, const char *list_feature, struct kl_table_name *ret) {
    kl_sql__start_plan(p, kind);
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_table(p, ret));
    if (p->tok.punct == ',') {
        return kl_sql__unsupported_here(p, list_feature, "Use a separate statement for each name.");
    }
    kl_sql__take_cascade(p);
    KL_TRY(kl_sql__need_end(p));
    return kl_sql__table_label(p, ret, &p->plan->name);
}

bool kl_sql__at_table_constraint(const struct kl_parser *p) {
    static const char *const words[] = {"unique", "check", "primary key", "foreign key", "exclude",
        "unique nulls not distinct", "unique nulls distinct"};
    if (kl_sql__at_word(p, "constraint")) {
        return true;
    }
    for (size_t i = 0; i < KL_LEN(words); i++) {
        struct kl_parser ahead = *p;
        if (kl_sql__take(&ahead, words[i]) && (ahead.tok.punct == '(' || kl_sql__at_word(&ahead, "using"))) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_sql__take_column_collation(struct kl_parser *p, struct kl_type type) {
    struct kl_slice name;
    int at = kl_sql__here(p);
    if (kl_sql__take_identifier(p, "pg_catalog")) {
        KL_TRY(kl_sql__need_punct(p, '.'));
    }
    KL_TRY(kl_sql__take_name(p, &name));
    if (!kl_slice_eq_str(name, "default") && !kl_slice_eq_str(name, "c") && !kl_slice_eq_str(name, "posix")) {
        kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "COLLATE \"%.*s\" is not available", KL_FMT(kl_utf8_cut(name, 64)));
        kl_err_hint(p->err, "Columns sort by their bytes. Omit the clause here, and write it in ORDER BY instead.");
        return KL_E_UNSUPPORTED;
    }
    if (kl_type_scalar(type).id != KL_T_TEXT) {
        return kl_fail_state_at(
            p->err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, at, "only string types have a collation");
    }
    return KL_OK;
}
