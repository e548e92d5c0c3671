/* Compares the meaning of definitions in two catalog snapshots. See depend.h.
 *
 * Binding every definition for each DDL statement would be too slow. A name can resolve differently only if an object
 * of that name, or a relation that the text names, has changed. A search for words therefore selects the candidates,
 * and only those are bound. */
#include "catalog/compare.h"
#include "catalog/routine.h"
#include "catalog/sequence.h"
#include "sql/bind/table_expressions.h"
#include "sql/depend/depend.h"
#include "sql/lex/words.h"

#include <stdlib.h>

/* ---- following objects ---- */

static const struct kl_user_type *type_by_id(const struct kl_cat *cat, int64_t id) {
    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const struct kl_user_types *types = kl_cat_namespace_at(cat, i)->types;
        for (size_t k = 0; types != NULL && k < types->n; k++) {
            if (types->all[k].created_us == id) {
                return &types->all[k];
            }
        }
    }
    return NULL;
}

/* Returns the new spelling of a label, or NULL if it is unknown. A rename keeps all positions. */
static const char *follow_label(const struct kl_user_type *old, const struct kl_user_type *now, const char *label) {
    int position = kl_enum_position(old, kl_slice_str(label));
    if (position >= 0 && old->n_labels == now->n_labels) {
        return now->labels[position];
    }
    return kl_enum_position(now, kl_slice_str(label)) >= 0 ? label : NULL;
}

static bool keeps_label(const struct kl_user_type *old, const struct kl_user_type *now, size_t i) {
    if (i < now->n_labels && strcmp(old->labels[i], now->labels[i]) == 0) {
        return true;
    }
    return old->n_labels != now->n_labels && kl_enum_position(now, kl_slice_str(old->labels[i])) >= 0;
}

static const struct kl_table *follow_table(const struct kl_transition *x, const struct kl_table *t) {
    if (t->type == KL_TABLE_SYSTEM) {
        return t;
    }
    const struct kl_table *now = kl_cat_table_by_id(x->after, t->id);
    /* A sequence gets a new ID when the first USER table uses it. */
    if (now == NULL && (x->is_restore || kl_table_is_sequence(t))) {
        return kl_cat_table(x->after, kl_slice_str(t->ns), kl_slice_str(t->name));
    }
    return now;
}

/* Finds a column in a later version of its table. Views are matched by name, because replacing one renumbers them. */
static const struct kl_column *follow_column(const struct kl_table *now, const struct kl_column *c) {
    bool by_name = now->type == KL_TABLE_VIEW || now->type == KL_TABLE_SYSTEM;
    for (size_t i = 0; i < now->n_cols; i++) {
        if (by_name ? strcmp(now->cols[i].name, c->name) == 0 : now->cols[i].id == c->id) {
            return &now->cols[i];
        }
    }
    return NULL;
}

/* Returns the new name of a function, or one whose `name` is NULL. Functions have no IDs, so a rename shows as a new
 * name with the same definition, and SET SCHEMA as a new function of the same name in another namespace. */
static struct kl_qualified follow_function(
    const struct kl_transition *x, struct kl_qualified name, const char *signature) {
    if (kl_cat_function(x->after, name, signature) != NULL) {
        return name;
    }
    const struct kl_function *old = kl_cat_function(x->before, name, signature);
    for (size_t i = 0; i < kl_cat_n_namespaces(x->after); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(x->after, i);
        bool is_own = strcmp(ns->name, name.ns) == 0;
        for (size_t k = 0; ns->functions != NULL && k < ns->functions->n; k++) {
            const struct kl_function *f = &ns->functions->all[k];
            const struct kl_qualified now = {ns->name, f->name};
            bool matches = is_own ? strcmp(f->definition, old->definition) == 0
                                  : !x->is_restore && strcmp(f->name, name.name) == 0;
            if (matches && strcmp(f->signature, signature) == 0 && kl_cat_function(x->before, now, signature) == NULL) {
                return now;
            }
        }
    }
    return (struct kl_qualified){name.ns, NULL};
}

bool kl_transition_follow(const struct kl_transition *x, const struct kl_use *use, struct kl_use *ret) {
    *ret = *use;
    if (use->kind == KL_USE_FUNCTION) {
        struct kl_qualified now = follow_function(x, (struct kl_qualified){use->qualifier, use->name}, use->signature);
        ret->qualifier = now.ns;
        ret->name = now.name;
        return ret->name != NULL;
    }
    if (use->kind == KL_USE_TYPE || use->kind == KL_USE_LABEL) {
        const struct kl_user_type *old = type_by_id(x->before, use->type_id), *now = type_by_id(x->after, use->type_id);
        if (old == NULL || now == NULL) {
            return false;
        }
        ret->name = use->kind == KL_USE_TYPE ? now->name : follow_label(old, now, use->name);
        return ret->name != NULL;
    }
    if (use->table == NULL) {
        return true;
    }

    ret->table = follow_table(x, use->table);
    if (ret->table == NULL) {
        return false;
    }
    if (use->kind == KL_USE_RELATION) {
        ret->name = ret->table->name;
        return true;
    }

    ret->column = follow_column(ret->table, use->column);
    if (ret->column == NULL) {
        return false;
    }
    if (use->kind == KL_USE_SEQUENCE && ret->column->def.kind != KL_DEFAULT_SEQUENCE) {
        /* The sequence of a serial column can outlive the default as a standalone sequence. */
        struct kl_table *kept = NULL;
        ret->column =
            kl_cat_sequence(x->after, kl_slice_str(ret->table->ns), kl_val_slice(&use->column->def.value), &kept);
        ret->table = kept;
    }
    if (use->kind == KL_USE_SEQUENCE) {
        return ret->column != NULL;
    }
    if (strcmp(use->name, use->column->name) == 0) { /* otherwise the name is an alias */
        ret->name = ret->column->name;
    }
    return true;
}

/* ---- selecting candidates ---- */

static bool same_type(const struct kl_column *a, const struct kl_column *b) {
    const struct kl_user_type *x = a->type.labels, *y = b->type.labels;
    return kl_type_same(a->type, b->type) && (x != NULL && y != NULL ? x->created_us == y->created_us : x == y);
}

static struct kl_slice sequence_name(const struct kl_column *c) {
    return c->def.kind == KL_DEFAULT_SEQUENCE ? kl_val_slice(&c->def.value) : KL_S("");
}

/* Returns true if two versions of a table are alike for binding. The primary key matters for GROUP BY. */
static bool binds_alike(const struct kl_table *a, const struct kl_table *b) {
    if (a == NULL || b == NULL || a->n_cols != b->n_cols || !kl_slice_eq(a->qualified, b->qualified)) {
        return false;
    }
    for (size_t i = 0; i < a->n_cols; i++) {
        const struct kl_column *x = &a->cols[i], *y = &b->cols[i];
        if (x->id != y->id || x->pk_pos != y->pk_pos || strcmp(x->name, y->name) != 0 || !same_type(x, y) ||
            !kl_slice_eq(sequence_name(x), sequence_name(y))) {
            return false;
        }
    }
    return a->type != KL_TABLE_VIEW || (strcmp(a->view_sql, b->view_sql) == 0 && strcmp(a->view_ns, b->view_ns) == 0);
}

/* Adds the names of the objects of `cat` that are missing or different in `other`. */
static void add_changed_names(struct kl_words *w, const struct kl_cat *cat, const struct kl_cat *other) {
    for (struct kl_cat_diff diff = {0}; kl_cat_diff(cat, other, &diff);) {
        const struct kl_table *t = diff.old_table;
        if (t == NULL || binds_alike(t, diff.new_table)) {
            continue;
        }
        kl_words_add_name(w, kl_slice_str(t->name));
        for (size_t i = 0; i < t->n_cols; i++) {
            if (sequence_name(&t->cols[i]).len > 0) {
                kl_words_add_name(w, sequence_name(&t->cols[i]));
            }
        }
    }

    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(cat, i);
        const struct kl_namespace *peer = kl_cat_namespace(other, kl_slice_str(ns->name));
        bool usage_differs = peer == NULL || peer->usage != ns->usage;
        bool functions_differ = ns->functions != NULL && (usage_differs || peer->functions != ns->functions);
        for (size_t k = 0; functions_differ && k < ns->functions->n; k++) {
            const struct kl_function *f = &ns->functions->all[k];
            const struct kl_function *g =
                kl_cat_function(other, (struct kl_qualified){ns->name, f->name}, f->signature);
            if (g == NULL || usage_differs || strcmp(f->definition, g->definition) != 0 || f->granted != g->granted ||
                f->revoked != g->revoked) {
                kl_words_add_name(w, kl_slice_str(f->name));
            }
        }

        bool types_differ = ns->types != NULL && (peer == NULL || peer->types != ns->types);
        for (size_t k = 0; types_differ && k < ns->types->n; k++) {
            const struct kl_user_type *e = &ns->types->all[k], *same = type_by_id(other, e->created_us);
            if (same == NULL || strcmp(e->name, same->name) != 0) {
                kl_words_add_name(w, kl_slice_str(e->name));
            }
            for (size_t label = 0; same != NULL && label < e->n_labels; label++) {
                if (!keeps_label(e, same, label)) {
                    kl_words_add_name(w, kl_slice_str(e->labels[label]));
                }
            }
        }
    }
}

/* Lists and resolves the definitions that mention one of the words, and frees the words. */
static void select_candidates(struct kl_words changed, const struct kl_cat *cat, struct kl_definitions *list) {
    KL_ASSERT(list->n == 0);
    if (changed.has_all || changed.map.count > 0) {
        kl_definitions_list(list, cat);
    }

    /* Move the candidates to the front. A view or function among them makes its users candidates too. */
    size_t n = 0;
    for (bool has_new_name = true; has_new_name;) {
        has_new_name = false;
        for (size_t i = n; i < list->n; i++) {
            const struct kl_definition d = list->items[i];
            if (!kl_words_occur_in(&changed, d.text) &&
                (d.table == NULL || !kl_words_occur_in(&changed, kl_slice_str(d.table->name)))) {
                continue;
            }
            list->items[i] = list->items[n];
            list->items[n++] = d;
            if (d.kind == KL_DEFINITION_VIEW || d.kind == KL_DEFINITION_FUNCTION) {
                kl_words_add_name(&changed, kl_slice_str(d.name));
                has_new_name = true;
            }
        }
    }
    list->n = n;

    kl_words_deinit(&changed);
    kl_definitions_resolve(list, cat);
}

void kl_transition_affected(const struct kl_transition *x, struct kl_definitions *list) {
    struct kl_words changed = {0};
    add_changed_names(&changed, x->before, x->after);
    add_changed_names(&changed, x->after, x->before);
    select_candidates(changed, x->before, list);
}

void kl_definitions_near(struct kl_definitions *list, const struct kl_cat *cat, const struct kl_table *t) {
    struct kl_words name = {0};
    kl_words_add_name(&name, kl_slice_str(t->name));
    select_candidates(name, cat, list);
}

/* ---- comparing ---- */

/* Returns true if two uses in the same snapshot refer to the same object. */
static bool same_target(const struct kl_use *a, const struct kl_use *b) {
    if (a->kind == KL_USE_STRING || b->kind == KL_USE_STRING) {
        /* A string can become a label, or the name of a sequence that did not exist yet. */
        return a->kind >= KL_USE_STRING && b->kind >= KL_USE_STRING && a->kind != KL_USE_SEQUENCE &&
               strcmp(a->name, b->name) == 0;
    }
    if (a->kind != b->kind || a->table != b->table || a->column != b->column || a->depth != b->depth ||
        strcmp(a->qualifier, b->qualifier) != 0) {
        return false;
    }
    if (a->kind == KL_USE_TYPE) {
        return a->type_id == b->type_id;
    }
    if (a->kind == KL_USE_LABEL || a->kind == KL_USE_FUNCTION) {
        return strcmp(a->name, b->name) == 0 && strcmp(a->signature, b->signature) == 0;
    }
    return a->table != NULL || kl_name_same(kl_slice_str(a->name), kl_slice_str(b->name));
}

/* Fails if a string could be a renamed label of the enum. The binder does not recognize labels in all contexts, such as
 * array literals. */
static enum kl_rc check_strings(
    const struct kl_transition *x, const struct kl_uses *uses, int64_t type_id, struct kl_err *err) {
    const struct kl_user_type *old = type_by_id(x->before, type_id), *now = type_by_id(x->after, type_id);
    for (size_t i = 0; old != NULL && now != NULL && old != now && i < old->n_labels; i++) {
        if (keeps_label(old, now, i)) {
            continue;
        }
        for (size_t k = 0; k < uses->n; k++) {
            const char *text = uses->items[k].name, *label = old->labels[i];
            if (uses->items[k].kind == KL_USE_STRING &&
                (strchr(text, '{') != NULL ? strstr(text, label) != NULL : strcmp(text, label) == 0)) {
                return kl_fail(err, KL_E_EXEC, "it contains the label \"%s\"", label);
            }
        }
    }
    return KL_OK;
}

/* Returns true if a definition can follow a column to its new type. As in PostgreSQL, the expressions of a table can,
 * and a view or trigger cannot. A policy admits the same rows if an integer becomes wider. */
static bool allows_type(const struct kl_definition *d, const struct kl_column *old, const struct kl_column *now) {
    if (same_type(old, now)) {
        return true;
    }
    if (d->kind == KL_DEFINITION_POLICY) {
        return kl_type_is_integer(old->type.id) && kl_sql__is_widening(old->type, now->type);
    }
    return d->kind != KL_DEFINITION_VIEW && d->kind != KL_DEFINITION_TRIGGER && d->kind != KL_DEFINITION_TOPIC &&
           d->kind != KL_DEFINITION_FUNCTION;
}

/* Compares the uses of `old` with those in the later snapshot, in the order of the text. */
static enum kl_rc compare_uses(
    const struct kl_transition *x, const struct kl_definition *old, const struct kl_uses *now, struct kl_err *err) {
    if (now->n != old->uses.n) {
        return kl_fail(err, KL_E_EXEC, "it would refer to other objects");
    }

    for (size_t i = 0; i < now->n; i++) {
        const struct kl_use *use = &old->uses.items[i];
        struct kl_use expected;
        if (!kl_transition_follow(x, use, &expected) || !same_target(&expected, &now->items[i])) {
            return kl_fail(err, KL_E_EXEC, "the meaning of \"%s\" would change", use->name);
        }
        if (use->kind == KL_USE_COLUMN && use->column != NULL && !allows_type(old, use->column, expected.column)) {
            return kl_fail(err, KL_E_EXEC, "the type of column \"%s\" would change", use->column->name);
        }
        if (use->type_id != 0) {
            KL_TRY(check_strings(x, &old->uses, use->type_id, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_transition_compare(const struct kl_transition *x, const struct kl_definition *old,
    const struct kl_definition *now, struct kl_err *err) {
    KL_ASSERT(old->is_valid);
    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses = {0};
    KL_TRY(kl_definition_uses(now, x->after, &uses, err));
    return compare_uses(x, old, &uses, err);
}

enum kl_rc kl_transition_check_merge(const struct kl_cat *side, const struct kl_cat *merged, struct kl_err *err) {
    const struct kl_transition x = {.before = side, .after = merged};
    __attribute__((cleanup(kl_definitions_deinit))) struct kl_definitions affected = {0};
    kl_transition_affected(&x, &affected);

    for (size_t i = 0; i < affected.n; i++) {
        const struct kl_definition *old = &affected.items[i];
        struct kl_definition now;
        struct kl_err reason = {0};
        /* A definition that the merge took from the other side is checked against that side. */
        bool is_from_side =
            kl_definition_find(old, merged, &now) && now.table == old->table && now.text.ptr == old->text.ptr;
        bool has_new_body = old->kind == KL_DEFINITION_POLICY && kl_definition_embeds_function(old) &&
                            kl_cat_functions_differ(side, merged);
        if (old->is_valid && is_from_side && (has_new_body || kl_transition_compare(&x, old, &now, &reason) != KL_OK)) {
            char name[KL_DEFINITION_DESCRIPTION_BYTES];
            kl_definition_describe(old, name, sizeof(name));
            return kl_fail(err, KL_E_CONFLICT,
                "could not serialize access: a concurrent schema change conflicts with %s; retry the transaction",
                name);
        }
    }
    return KL_OK;
}
