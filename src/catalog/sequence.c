/* Maintains the references between standalone sequences and the tables that use or own them. See sequence.h.
 *
 * The references are names within one namespace, because a restore assigns new table IDs. */
#include "catalog/sequence.h"
#include "catalog/internal.h"

static const struct kl_column *column_by_id(const struct kl_table *t, uint32_t id) {
    for (size_t i = 0; t != NULL && i < t->n_cols; i++) {
        if (t->cols[i].id == id) {
            return &t->cols[i];
        }
    }
    return NULL;
}

struct kl_slice kl_default_sequence_name(const struct kl_default *d) {
    struct kl_slice text = kl_val_slice(&d->value);
    const char *dot = memchr(text.ptr, '.', text.len);
    return dot != NULL ? kl_slice_from(text, (size_t)(dot - text.ptr) + 1) : text;
}

static bool uses(const struct kl_column *col, const struct kl_table *sequence) {
    return col->def.kind == KL_DEFAULT_NEXTVAL && kl_slice_ieq(kl_val_slice(&col->def.value), sequence->qualified);
}

/* Finds the sequence that a default of table t names, whatever its type. */
static enum kl_rc find_sequence(const struct kl_cat *cat, const struct kl_table *t, const struct kl_default *d,
    struct kl_table **ret, struct kl_err *err) {
    *ret = kl_cat_table(cat, kl_slice_str(t->ns), kl_default_sequence_name(d));
    if (*ret == NULL || !kl_table_is_sequence(*ret) || !kl_slice_ieq((*ret)->qualified, kl_val_slice(&d->value))) {
        kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE,
            "sequence %.*s does not exist in the namespace of table %s", KL_FMT(kl_val_slice(&d->value)),
            t->qualified.ptr);
        return KL_E_NOT_FOUND;
    }
    return KL_OK;
}

static enum kl_rc fail_type(const struct kl_table *sequence, const struct kl_table *t, struct kl_err *err) {
    kl_fail(err, KL_E_UNSUPPORTED, "%s table %s cannot use sequence %s, which counts for %s tables",
        kl_table_type_name(t->type), t->qualified.ptr, sequence->qualified.ptr, kl_table_type_name(sequence->type));
    kl_err_hint(err, "USER tables and SHARED tables need separate sequences.");
    return KL_E_UNSUPPORTED;
}

enum kl_rc kl_cat_default_sequence(const struct kl_cat *cat, const struct kl_table *t, const struct kl_default *d,
    struct kl_table **ret, struct kl_err *err) {
    KL_TRY(find_sequence(cat, t, d, ret, err));
    return (*ret)->type == t->type ? KL_OK : fail_type(*ret, t, err);
}

const struct kl_column *kl_cat_sequence_owner(
    const struct kl_cat *cat, const struct kl_table *sequence, struct kl_table **ret_table) {
    const struct kl_sequence *s = &sequence->cols[0].def.sequence;
    *ret_table = s->owner_column != 0 ? kl_cat_table(cat, kl_slice_str(sequence->ns), kl_slice_str(s->owner)) : NULL;
    return column_by_id(*ret_table, s->owner_column);
}

struct kl_table *kl_cat_next_owned_sequence(const struct kl_cat *cat, const struct kl_table *t, size_t *position) {
    while (*position < kl_cat_n_tables(cat)) {
        struct kl_table *s = kl_cat_table_at(cat, (*position)++);
        if (kl_table_is_sequence(s) && s->type == t->type && s->cols[0].def.sequence.owner_column != 0 &&
            strcmp(s->ns, t->ns) == 0 && strcmp(s->cols[0].def.sequence.owner, t->name) == 0) {
            return s;
        }
    }
    return NULL;
}

/* ---- changes ---- */

const struct kl_column *kl_alter_detached_serial(const struct kl_table *t, const struct kl_alter *a) {
    bool detaches =
        a->op == KL_ALTER_DROP_DEFAULT || (a->op == KL_ALTER_SET_DEFAULT && a->def.kind != KL_DEFAULT_SEQUENCE);
    int col = detaches ? kl_table_col(t, a->column) : -1;
    const struct kl_column *c = col >= 0 ? &t->cols[col] : NULL;
    return c != NULL && c->def.kind == KL_DEFAULT_SEQUENCE && c->def.sequence.kind == KL_SEQUENCE_SERIAL ? c : NULL;
}

/* Returns a column whose default is the sequence, in a table of the same type, or NULL. */
static const struct kl_column *find_use(
    const struct kl_cat *cat, const struct kl_table *sequence, struct kl_table **ret_table) {
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = *ret_table = kl_cat_table_at(cat, i);
        for (size_t k = 0; t->type == sequence->type && k < t->n_cols; k++) {
            if (uses(&t->cols[k], sequence)) {
                return &t->cols[k];
            }
        }
    }
    return NULL;
}

static enum kl_rc set_default(
    struct kl_catalog *c, const struct kl_table *t, const char *column, struct kl_default def, struct kl_err *err) {
    const struct kl_alter alter = {.op = KL_ALTER_SET_DEFAULT, .column = kl_slice_str(column), .def = def};
    uint32_t version;
    return kl_cat_alter_table(c, kl_slice_str(t->ns), kl_slice_str(t->name), &alter, kl_clock_wall_us(), &version, err);
}

/* Fails if the single counter of a sequence has been stored, because discarding it would repeat its values. */
static enum kl_rc check_unused(struct kl_catalog *c, const struct kl_table *sequence, struct kl_err *err) {
    const struct kl_scope shared = kl_table_scope(sequence, KL_SLICE_NONE, 1);
    struct kl_key prefix;
    kl_key_partition(&prefix, &shared, sequence->id);
    struct kl_iter *it =
        kl_iter_new(c->store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix)});
    kl_iter_seek_first(it);
    enum kl_rc rc = kl_iter_status(it, err);
    if (kl_iter_valid(it)) {
        rc = kl_fail(err, KL_E_UNSUPPORTED, "a USER table cannot use sequence %s, whose single counter is in use",
            sequence->qualified.ptr);
        kl_err_hint(err, "Create a separate sequence for the USER table.");
    }
    kl_iter_free(it);
    return rc;
}

/* Lets table t use or own a sequence. The first USER table converts it to one counter per user. The converted sequence
 * gets a new ID, so that the shared counter is deleted. */
static enum kl_rc attach(
    struct kl_catalog *c, struct kl_table *sequence, const struct kl_table *t, struct kl_err *err) {
    struct kl_table *other;
    if (sequence->type == t->type) {
        return KL_OK;
    }
    if (t->type != KL_TABLE_USER || find_use(kl_catalog__base(c), sequence, &other) != NULL ||
        (kl_cat_sequence_owner(kl_catalog__base(c), sequence, &other) != NULL && other->type != KL_TABLE_USER)) {
        return fail_type(sequence, t, err);
    }
    KL_TRY(check_unused(c, sequence, err));

    struct kl_table spec = kl_catalog__spec(sequence);
    spec.type = KL_TABLE_USER;
    KL_TRY(kl_cat_allocate_ids(c, 1, &spec.id, err));
    kl_table_ref(sequence);
    enum kl_rc rc = kl_catalog__drop_table(c, sequence, err);
    if (rc == KL_OK) {
        rc = kl_catalog__store_spec(c, &spec, err);
    }
    kl_table_unref(sequence);
    return rc;
}

/* Updates the defaults that use a sequence, after it was renamed to `now`, or dropped if that is NULL. */
static enum kl_rc update_uses(
    struct kl_catalog *c, const struct kl_table *before, const struct kl_table *now, struct kl_err *err) {
    struct kl_default def = {0};
    struct kl_table *t;
    if (now != NULL) {
        def = (struct kl_default){.kind = KL_DEFAULT_NEXTVAL, .value = kl_val_text(now->qualified)};
    }
    for (const struct kl_column *col; (col = find_use(kl_catalog__base(c), before, &t)) != NULL;) {
        KL_TRY(set_default(c, t, col->name, def, err));
    }
    return KL_OK;
}

/* Drops the sequences whose owning column was just dropped, and updates the others if their table was renamed.
 * Removing a default can alter the same table, which replaces its definition and calls this function again. */
static enum kl_rc update_owned(struct kl_catalog *c, uint32_t id, const struct kl_table *before, struct kl_err *err) {
    struct kl_table *sequence;
    for (size_t i = 0; (sequence = kl_cat_next_owned_sequence(kl_catalog__base(c), before, &i)) != NULL;) {
        const struct kl_table *now = kl_cat_table_by_id(kl_catalog__base(c), id);
        struct kl_default def = sequence->cols[0].def;
        if (now != NULL && column_by_id(before, def.sequence.owner_column) == NULL) {
            continue; /* the outer call is dropping it */
        }
        if (now == NULL || column_by_id(now, def.sequence.owner_column) == NULL) {
            KL_TRY(update_uses(c, sequence, NULL, err));
            KL_TRY(kl_catalog__drop_table(c, sequence, err));
            i--;
        } else if (strcmp(now->name, before->name) != 0) {
            def.sequence.owner = now->name;
            KL_TRY(set_default(c, sequence, sequence->cols[0].name, def, err));
        }
    }
    return KL_OK;
}

/* Attaches the sequences that the new or changed defaults of a table use. */
static enum kl_rc attach_defaults(
    struct kl_catalog *c, const struct kl_table *before, const struct kl_table *now, struct kl_err *err) {
    for (const struct kl_column *col = now->cols; col < now->cols + now->n_cols; col++) {
        if (col->def.kind != KL_DEFAULT_NEXTVAL) {
            continue;
        }
        const struct kl_column *old = column_by_id(before, col->id);
        if (old == NULL || old->def.kind != KL_DEFAULT_NEXTVAL ||
            !kl_slice_eq(kl_val_slice(&old->def.value), kl_val_slice(&col->def.value))) {
            struct kl_table *sequence;
            KL_TRY(find_sequence(kl_catalog__base(c), now, &col->def, &sequence, err));
            KL_TRY(attach(c, sequence, now, err));
        }
    }
    return KL_OK;
}

/* Returns true if a standalone sequence has the name of the sequence of `own`, or another column has been given it, for
 * example by a rename. */
static bool is_name_taken(const struct kl_cat *cat, const char *ns, const struct kl_column *own) {
    const struct kl_table *standalone = kl_cat_table(cat, kl_slice_str(ns), kl_val_slice(&own->def.value));
    if (standalone != NULL && kl_table_is_sequence(standalone)) {
        return true;
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
            if (c->def.kind == KL_DEFAULT_SEQUENCE && c->def.sequence.name != NULL && strcmp(t->ns, ns) == 0 &&
                kl_slice_ieq_str(kl_val_slice(&own->def.value), c->def.sequence.name)) {
                return true;
            }
        }
    }
    return false;
}

/* Changes only the first such name, because altering the table calls this function again. */
enum kl_rc kl_cat_number_sequences(struct kl_catalog *c, uint32_t id, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog__base(c);
    const struct kl_table *t = kl_cat_table_by_id(cat, id);
    for (const struct kl_column *col = t->cols; !kl_table_is_sequence(t) && col < t->cols + t->n_cols; col++) {
        if (col->def.kind != KL_DEFAULT_SEQUENCE || col->def.sequence.name != NULL || !is_name_taken(cat, t->ns, col)) {
            continue;
        }
        kl_auto_arena arena;
        kl_arena_init(&arena, 0);
        struct kl_default def = col->def;
        struct kl_table *other;
        for (unsigned i = 1;; i++) {
            def.sequence.name = kl_catalog__compose_name(t->name, kl_slice_str(col->name), "seq", i, &arena);
            if (def.sequence.name == NULL) {
                return kl_catalog__too_large(err);
            }
            if (kl_cat_sequence(cat, kl_slice_str(t->ns), kl_slice_str(def.sequence.name), &other) == NULL) {
                return set_default(c, t, col->name, def, err);
            }
        }
    }
    return KL_OK;
}

enum kl_rc kl_cat_link_sequences(struct kl_catalog *c, uint32_t id, const struct kl_table *before, struct kl_err *err) {
    struct kl_table *now = kl_cat_table_by_id(kl_catalog__base(c), id), *owner;
    if (before != NULL && !kl_table_is_sequence(before)) {
        KL_TRY(update_owned(c, id, before, err));
        now = kl_cat_table_by_id(kl_catalog__base(c), id);
    } else if (before != NULL && (now == NULL || !kl_slice_ieq(now->qualified, before->qualified))) {
        KL_TRY(update_uses(c, before, now, err));
    }
    if (now == NULL) {
        return KL_OK;
    }
    if (!kl_table_is_sequence(now)) {
        KL_TRY(attach_defaults(c, before, now, err));
        return kl_cat_number_sequences(c, id, err);
    }
    return kl_cat_sequence_owner(kl_catalog__base(c), now, &owner) != NULL ? attach(c, now, owner, err) : KL_OK;
}
