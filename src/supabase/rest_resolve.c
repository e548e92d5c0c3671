/* Resolves the columns and embedded tables of a query in the catalog. Names are case-sensitive, and only tables of the
 * request's schema can be embedded. The rules for relationships are those of PostgREST's manual, "Resource
 * Embedding". */
#include "catalog/routine.h"
#include "supabase/rest_query.h"

void kl_rest__use_table(struct kl_rest__query *q, struct kl_table *table) {
    q->table = table;
    q->name = table->name;
    q->cols = table->cols;
    q->n_cols = table->n_cols;
}

const struct kl_column *kl_rest__find_column(const struct kl_rest__query *q, struct kl_slice name) {
    for (size_t i = 0; i < q->n_cols; i++) {
        if (kl_slice_eq_str(name, q->cols[i].name)) {
            return &q->cols[i];
        }
    }
    return NULL;
}

enum kl_rc kl_rest__need_column(
    const struct kl_rest__query *q, struct kl_slice name, const struct kl_column **ret, struct kl_err *err) {
    *ret = kl_rest__find_column(q, name);
    if (*ret == NULL) {
        kl_fail_state(
            err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, "column %s.%.*s does not exist", q->name, KL_FMT(name));
        return KL_E_NOT_FOUND;
    }
    return KL_OK;
}

/* ---- relationships ---- */

struct search {
    const struct kl_rest__translator *t;
    const struct kl_table *origin;
    struct kl_slice target, hint;
    struct kl_rest__relationship found;
    size_t n_found;
    struct kl_buf choices; /* an unambiguous spelling for each match */
};

static bool contains_all(const uint16_t *set, size_t n_set, const uint16_t *wanted, size_t n_wanted) {
    size_t n_found = 0;
    for (size_t i = 0; i < n_wanted; i++) {
        for (size_t j = 0; j < n_set; j++) {
            n_found += set[j] == wanted[i];
        }
    }
    return n_found == n_wanted;
}

/* Returns true if the columns of a foreign key are those of a primary key or a unique constraint. */
static bool is_one_to_one(const struct kl_reference *r) {
    const struct kl_table *t = r->child;
    size_t n = r->key->n_cols;
    bool is_unique = t->n_pk == n && contains_all(t->pk, n, r->cols, n);
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        is_unique |= x->constraint && x->n_cols == n && contains_all(x->cols, n, r->cols, n);
    }
    return is_unique;
}

static bool is_in_primary_key(const struct kl_reference *r) {
    return contains_all(r->child->pk, r->child->n_pk, r->cols, r->key->n_cols);
}

/* Returns true if the foreign key has one column, which has this name in the referencing or referenced table. */
static bool names_column(const struct kl_reference *r, bool in_child, struct kl_slice name) {
    const struct kl_column *c = in_child ? &r->child->cols[r->cols[0]] : &r->parent->cols[r->parent_cols[0]];
    return r->key->n_cols == 1 && kl_slice_eq_str(name, c->name);
}

/* Returns true if the request's target and hint select the relationship. */
static bool matches(const struct search *s, const struct kl_rest__relationship *r) {
    const struct kl_reference *key = &r->first;
    bool names_table = kl_slice_eq_str(s->target, r->target->name), has_hint = s->hint.ptr != NULL;
    if (r->kind == KL_REST__THROUGH_JUNCTION) {
        return names_table && r->target != s->origin && (!has_hint || kl_slice_eq_str(s->hint, key->child->name));
    }

    /* If a table references itself, its column names the parent, and the table names the children. */
    if (r->target == s->origin && r->kind == KL_REST__TO_PARENT) {
        return !has_hint && names_column(key, true, s->target);
    }
    if (r->target == s->origin) {
        return names_table && (!has_hint || names_column(key, true, s->hint));
    }

    if (has_hint) {
        return names_table && (kl_slice_eq_str(s->hint, key->key->name) || names_column(key, true, s->hint) ||
                                  names_column(key, false, s->hint));
    }
    return names_table || kl_slice_eq_str(s->target, key->key->name) ||
           names_column(key, r->kind == KL_REST__TO_PARENT, s->target);
}

static void consider(struct search *s, const struct kl_rest__relationship *r) {
    const struct kl_slice ns = s->t->result->ns;
    if (kl_slice_eq_str(ns, r->target->ns) && kl_slice_eq_str(ns, r->first.child->ns) && matches(s, r)) {
        kl_buf_printf(&s->choices, "%s%s!%s", s->n_found++ > 0 ? ", " : "", r->target->name,
            r->kind == KL_REST__THROUGH_JUNCTION ? r->first.child->name : r->first.key->name);
        s->found = *r;
    }
}

/* Considers each table that `origin` references, that references it, or that shares a junction table with it. */
static enum kl_rc consider_all(struct search *s, struct kl_table *origin, struct kl_err *err) {
    const struct kl_cat *cat = s->t->cat;
    for (size_t i = 0; i < origin->n_foreign_keys; i++) {
        struct kl_rest__relationship r = {.kind = KL_REST__TO_PARENT, .is_to_one = true};
        KL_TRY(kl_cat_reference(cat, origin, &origin->foreign_keys[i], &r.first, err));
        r.target = r.first.parent;
        consider(s, &r);
    }

    for (struct kl_referencing from = {0}; kl_cat_next_referencing(cat, origin, &from);) {
        struct kl_rest__relationship r = {.kind = KL_REST__TO_CHILDREN, .target = from.child};
        KL_TRY(kl_cat_reference(cat, from.child, from.key, &r.first, err));
        r.is_to_one = is_one_to_one(&r.first);
        consider(s, &r);

        r.kind = KL_REST__THROUGH_JUNCTION;
        r.is_to_one = false;
        for (size_t i = 0; is_in_primary_key(&r.first) && i < from.child->n_foreign_keys; i++) {
            KL_TRY(kl_cat_reference(cat, from.child, &from.child->foreign_keys[i], &r.second, err));
            r.target = r.second.parent;
            if (is_in_primary_key(&r.second)) {
                consider(s, &r);
            }
        }
    }
    return KL_OK;
}

/* Fails if the item names a function, which PostgREST would call with the row. */
static enum kl_rc reject_computed(const struct kl_rest__translator *t, const struct kl_rest__item *item) {
    const struct kl_qualified name = {t->result->ns.ptr, kl_arena_dup(t->arena, item->field.name).ptr};
    if (name.name != NULL && kl_cat_function(t->cat, name, NULL) != NULL) {
        return kl_fail(t->err, KL_E_UNSUPPORTED, "computed fields such as \"%s\" are not supported", name.name);
    }
    return KL_OK;
}

/* Sets the relationship of the table that an item of `q` embeds. */
static enum kl_rc find_relationship(
    struct kl_rest__translator *t, const struct kl_rest__query *q, const struct kl_rest__item *item) {
    char choices[200];
    struct search s = {.t = t,
        .origin = q->table,
        .target = item->field.name,
        .hint = item->embedded->hint,
        .choices = kl_buf_on(choices, sizeof(choices))};
    if (q->table != NULL) {
        KL_TRY(consider_all(&s, q->table, t->err));
    }
    if (s.n_found == 1) {
        item->embedded->relationship = s.found;
        item->embedded->parent = q;
        kl_rest__use_table(item->embedded, s.found.target);
        return KL_OK;
    }

    if (s.n_found > 1) {
        enum kl_rc rc = kl_rest_fail(t->err, KL_REST_AMBIGUOUS_RELATIONSHIP,
            "more than one relationship between \"%s\" and \"%.*s\"", q->name, KL_FMT(s.target));
        kl_err_hint(t->err, "Write one of these: %.*s.", KL_FMT(kl_buf_view(&s.choices)));
        return rc;
    }
    const struct kl_table *named = kl_cat_table(t->cat, t->result->ns, s.target);
    if ((q->table != NULL && q->table->type == KL_TABLE_VIEW) || (named != NULL && named->type == KL_TABLE_VIEW)) {
        return kl_fail(t->err, KL_E_UNSUPPORTED, "embedding through a view is not supported");
    }
    KL_TRY(reject_computed(t, item));
    enum kl_rc rc = kl_rest_fail(
        t->err, KL_REST_NO_RELATIONSHIP, "no relationship between \"%s\" and \"%.*s\"", q->name, KL_FMT(s.target));
    kl_err_hint(t->err, "Embedding requires a foreign key between tables of the same schema.");
    return rc;
}

/* ---- select lists ---- */

/* Replaces the item *at with one for each column. */
static enum kl_rc expand_star(
    struct kl_rest__translator *t, const struct kl_rest__query *q, struct kl_rest__item **at) {
    *at = (*at)->next;
    for (size_t i = q->n_cols; i-- > 0;) {
        struct kl_rest__item *item = kl_rest__new_node(t, sizeof(*item));
        if (item == NULL) {
            return t->err->rc;
        }
        const struct kl_slice name = kl_arena_dup(t->arena, kl_slice_str(q->cols[i].name)); /* outlives the catalog */
        KL_TRY_ALLOC(name.ptr != NULL, t->err);
        *item = (struct kl_rest__item){.next = *at, .kind = KL_REST__FIELD, .key = name, .field.name = name};
        *at = item;
    }
    return KL_OK;
}

enum kl_rc kl_rest__resolve(struct kl_rest__translator *t, struct kl_rest__query *q) {
    for (struct kl_rest__item **at = &q->items; *at != NULL;) {
        struct kl_rest__item *item = *at;
        if (item->kind == KL_REST__STAR) {
            KL_TRY(expand_star(t, q, at));
            continue;
        }

        if (item->kind == KL_REST__EMBEDDED) {
            KL_TRY(find_relationship(t, q, item));
            if (kl_rest__find_embedded(q, item->key) != item) {
                return kl_fail_state(t->err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_ALIAS,
                    "table \"%.*s\" is embedded more than once without an alias", KL_FMT(item->key));
            }
            KL_TRY(kl_rest__resolve(t, item->embedded));
        } else if (item->kind == KL_REST__FIELD && kl_rest__find_column(q, item->field.name) == NULL) {
            KL_TRY(reject_computed(t, item));
            if (item->field.path == NULL && kl_slice_eq_str(item->field.name, "count")) {
                item->kind = KL_REST__COUNT;
            }
        }
        if (item->kind == KL_REST__COUNT && q->items->next != NULL) {
            return kl_fail(t->err, KL_E_UNSUPPORTED, "the aggregate count is not supported together with other fields");
        }
        at = &item->next;
    }
    return KL_OK;
}
