/* Encodes and compares domains, and derives the constraints and defaults of their columns. See domain.h.
 *
 *   base type: see kl_type_encode | u8 NOT NULL | s default | v checks, each: s name | s condition */
#include "catalog/domain.h"
#include "catalog/internal.h"

/* ---- constraints and defaults ---- */

struct kl_check kl_domain_constraint(const struct kl_user_type *type, size_t i) {
    const struct kl_domain *d = type->domain;
    KL_ASSERT(i < kl_domain_n_constraints(d));
    struct kl_check check = {.name = "", .expr = KL_DOMAIN_VALUE " IS NOT NULL"};
    if (i >= d->not_null) {
        check = d->checks[i - d->not_null];
    }
    check.domain = type;
    return check;
}

const struct kl_column *kl_domain_checked_column(const struct kl_table *t, size_t i) {
    KL_ASSERT(i < kl_table_n_conditions(t));
    const struct kl_column *c = NULL;
    for (size_t col = 0, end = t->n_checks; end <= i; col++) {
        c = &t->cols[col];
        end += c->domain != NULL ? kl_domain_n_constraints(c->domain->domain) : 0;
    }
    return c;
}

enum kl_rc kl_domain_fail(const struct kl_check *constraint, struct kl_err *err) {
    const struct kl_user_type *type = constraint->domain;
    if (constraint->name[0] == '\0') {
        return kl_fail_state(
            err, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION, "domain %s does not allow null values", type->name);
    }
    kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_CHECK_VIOLATION,
        "value for domain %s violates check constraint \"%s\"", type->name, constraint->name);
    kl_err_set_constraint(err, type->ns, "", constraint->name);
    return KL_E_CONSTRAINT;
}

struct kl_slice kl_column_default_sql(const struct kl_column *c) {
    if (c->def.kind == KL_DEFAULT_EXPR) {
        return kl_val_slice(&c->def.value);
    }
    bool inherits = c->def.kind == KL_DEFAULT_NONE && c->domain != NULL;
    return inherits ? kl_slice_str(c->domain->domain->default_sql) : KL_S("");
}

bool kl_catalog__add_domain_checks(struct kl_table *t) {
    size_t n = t->n_checks;
    for (size_t i = 0; i < t->n_cols; i++) {
        n += t->cols[i].domain != NULL ? kl_domain_n_constraints(t->cols[i].domain->domain) : 0;
    }
    if (n == t->n_checks) {
        return true;
    }

    struct kl_check *all = KL_ARENA_ARRAY(&t->arena, struct kl_check, n);
    if (all == NULL) {
        return false;
    }
    t->checks = memcpy(all, t->checks, t->n_checks * sizeof(*all));
    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        for (size_t i = 0; c->domain != NULL && i < kl_domain_n_constraints(c->domain->domain); i++) {
            all[t->n_checks + t->n_domain_checks++] = kl_domain_constraint(c->domain, i);
        }
    }
    return true;
}

/* ---- records ---- */

void kl_catalog__domain_encode(struct kl_buf *out, const struct kl_domain *d) {
    kl_type_encode(d->base, out);
    kl_buf_u8(out, d->not_null);
    kl_buf_lstr(out, kl_slice_str(d->default_sql));
    kl_buf_varint(out, d->n_checks);
    for (size_t i = 0; i < d->n_checks; i++) {
        kl_buf_lstr(out, kl_slice_str(d->checks[i].name));
        kl_buf_lstr(out, kl_slice_str(d->checks[i].expr));
    }
}

static enum kl_rc decode_sql(struct kl_reader *r, struct kl_arena *arena, const char **ret) {
    struct kl_slice sql = kl_read_lstr(r);
    if (r->failed || (sql.len > 0 && memchr(sql.ptr, '\0', sql.len) != NULL)) {
        return KL_E_CORRUPT;
    }
    *ret = kl_arena_dup(arena, sql).ptr;
    return *ret != NULL && sql.len <= KL_CATALOG_CHECK_MAX ? KL_OK : KL_E_TOO_LARGE;
}

enum kl_rc kl_catalog__domain_decode(struct kl_reader *r, struct kl_arena *arena, const struct kl_domain **ret) {
    struct kl_domain *d = KL_ARENA_NEW(arena, struct kl_domain);
    KL_TRY_ALLOC(d != NULL, NULL);
    d->base = kl_type_decode(r);
    d->not_null = kl_read_u8(r) != 0;
    KL_TRY(decode_sql(r, arena, &d->default_sql));
    uint64_t n = kl_read_varint(r);
    if (r->failed || n > KL_DOMAIN_CHECKS_MAX || !kl_catalog__type_valid(d->base)) {
        return KL_E_CORRUPT;
    }

    struct kl_check *checks = KL_ARENA_ARRAY(arena, struct kl_check, n + 1);
    KL_TRY_ALLOC(checks != NULL, NULL);
    for (; d->n_checks < n; d->n_checks++) {
        KL_TRY(kl_catalog__name_decode(r, arena, &checks[d->n_checks].name));
        KL_TRY(decode_sql(r, arena, &checks[d->n_checks].expr));
    }
    d->checks = checks;
    *ret = d;
    return KL_OK;
}

bool kl_catalog__same_domain(const struct kl_domain *a, const struct kl_domain *b) {
    if (a == NULL || b == NULL) {
        return a == b;
    }
    bool is_same = kl_type_identical(a->base, b->base) && a->not_null == b->not_null &&
                   strcmp(a->default_sql, b->default_sql) == 0 && a->n_checks == b->n_checks;
    for (size_t i = 0; is_same && i < a->n_checks; i++) {
        is_same =
            strcmp(a->checks[i].name, b->checks[i].name) == 0 && strcmp(a->checks[i].expr, b->checks[i].expr) == 0;
    }
    return is_same;
}

bool kl_column_accepts_null(const struct kl_column *c) {
    return c->nullable && (c->domain == NULL || !c->domain->domain->not_null);
}
