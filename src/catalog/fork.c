/* The private catalog of a transaction (a fork), and the three-way merge of its changes into the main catalog.
 *
 *     base ── the transaction's operations ──> own
 *       └──── concurrent changes ────────────> newest ── diff(base, own) ──> merged
 *
 * Definitions are immutable, so altering a table creates a new object. Comparing the pointers of two snapshots
 * therefore yields the changes between them: an unchanged object is identical to the one in the base. No change log is
 * needed, and a savepoint is just a pair of snapshots. */
#include "catalog/internal.h"
#include <stdlib.h>

/* ---- merge state ---- */

struct merge {
    const struct kl_cat *base, *own;
    /* unpublished snapshot that receives the transaction's changes; must be discarded after an error */
    struct kl_cat *onto;
    struct kl_err *err;
};

static enum kl_rc fail_changed(const struct merge *m, const char *kind, const char *ns, const char *name) {
    return kl_fail(m->err, KL_E_CONFLICT,
        "could not serialize access: a concurrent transaction changed %s %s%s%s or took its name; retry the "
        "transaction",
        kind, ns, ns[0] != '\0' ? "." : "", name);
}

/* ---- namespaces ---- */

static bool same_namespace(const struct kl_namespace *a, const struct kl_namespace *b) {
    return a == b || (a != NULL && b != NULL && a->created_us == b->created_us && a->types == b->types &&
                         a->functions == b->functions && a->allowed == b->allowed && a->usage == b->usage &&
                         memcmp(&a->own_privileges, &b->own_privileges, sizeof(a->own_privileges)) == 0 &&
                         memcmp(&a->global_privileges, &b->global_privileges, sizeof(a->global_privileges)) == 0 &&
                         kl_slice_eq(kl_slice_str(a->options_json), kl_slice_str(b->options_json)));
}

/* Returns true if the namespace contains tables or topics. Those that this transaction dropped have already been
 * removed, so any that remain were added by concurrent transactions. */
static bool is_used(const struct kl_cat *cat, const struct kl_namespace *ns) {
    bool used = ns->n_tables > 0;
    for (size_t i = 0; i < cat->n_topics && !used; i++) {
        used = strcmp(cat->topics[i]->ns, ns->name) == 0;
    }
    return used;
}

/* Applies the transaction's change to one namespace, if there is any. Returns KL_E_CONFLICT if the namespace was
 * changed concurrently, or if the transaction dropped it and it is not empty. */
static enum kl_rc merge_namespace(const struct merge *m, struct kl_slice name) {
    const struct kl_namespace *before = kl_cat_namespace(m->base, name), *after = kl_cat_namespace(m->own, name),
                              *latest = kl_cat_namespace(m->onto, name);
    if (same_namespace(before, after)) {
        return KL_OK;
    }
    bool same_identity = before != NULL && after != NULL && before->created_us == after->created_us;
    if (!same_namespace(before, latest) || (!same_identity && latest != NULL && is_used(m->onto, latest))) {
        return fail_changed(m, "namespace", "", before != NULL ? before->name : after->name);
    }
    if (after == NULL) {
        kl_catalog__cat_del_ns(m->onto, name);
        return KL_OK;
    }
    kl_catalog__cat_put_ns(m->onto,
        kl_catalog__ns_with_objects(kl_catalog__ns_new(kl_slice_str(after->name), kl_slice_str(after->options_json),
                                        after->created_us, latest != NULL ? latest->n_tables : 0),
            after));
    return KL_OK;
}

/* Merges all namespaces. Runs after the old definitions of tables are removed and before the new ones are added. */
static enum kl_rc merge_namespaces(const struct merge *m) {
    for (size_t i = 0; i < m->base->n_ns; i++) {
        KL_TRY(merge_namespace(m, kl_slice_str(m->base->ns[i]->pub.name)));
    }
    for (size_t i = 0; i < m->own->n_ns; i++) {
        struct kl_slice name = kl_slice_str(m->own->ns[i]->pub.name);
        if (kl_cat_namespace(m->base, name) == NULL) {
            KL_TRY(merge_namespace(m, name));
        }
    }
    return KL_OK;
}

/* ---- topics ---- */

static struct kl_topic *same_name(const struct kl_cat *cat, const struct kl_topic *t) {
    return kl_cat_topic(cat, kl_slice_str(t->ns), kl_slice_str(t->name));
}

static enum kl_rc remove_old_topics(const struct merge *m) {
    for (size_t i = 0; i < m->base->n_topics; i++) {
        struct kl_topic *t = m->base->topics[i];
        if (same_name(m->own, t) == t) {
            continue;
        }
        if (same_name(m->onto, t) != t) {
            return fail_changed(m, "topic", t->ns, t->name);
        }
        kl_catalog__cat_del_topic(m->onto, t);
    }
    return KL_OK;
}

static enum kl_rc add_new_topics(const struct merge *m) {
    for (size_t i = 0; i < m->own->n_topics; i++) {
        struct kl_topic *t = m->own->topics[i];
        if (same_name(m->base, t) == t) {
            continue;
        }
        if (same_name(m->onto, t) != NULL || kl_cat_namespace(m->onto, kl_slice_str(t->ns)) == NULL) {
            return fail_changed(m, "topic", t->ns, t->name);
        }
        kl_topic_ref(t);
        kl_catalog__cat_put_topic(m->onto, t);
    }
    return KL_OK;
}

/* ---- tables ---- */

/* Returns true if a topic that another transaction has created or changed publishes changes of this table. Such a topic
 * may reference a column that this transaction has dropped. */
static bool has_new_source(const struct merge *m, uint32_t table_id) {
    for (size_t i = 0; i < m->onto->n_topics; i++) {
        const struct kl_topic *t = m->onto->topics[i];
        for (size_t k = 0; k < t->n_sources; k++) {
            if (t->sources[k].table_id == table_id && same_name(m->base, t) != t) {
                return true;
            }
        }
    }
    return false;
}

static enum kl_rc remove_old_tables(const struct merge *m) {
    for (struct kl_cat_diff d = {0}; kl_cat_diff(m->base, m->own, &d);) {
        if (d.old_table == NULL) {
            continue;
        }
        if (kl_cat_table_by_id(m->onto, d.old_table->id) != d.old_table || has_new_source(m, d.old_table->id)) {
            return fail_changed(m, "table", d.old_table->ns, d.old_table->name);
        }
        kl_catalog__cat_del_table(m->onto, d.old_table);
    }
    return KL_OK;
}

/* Returns true if the table can be added to `cat`: its ID, its name and its index names are free, and its namespace and
 * storage exist. */
static bool can_add_table(const struct kl_cat *cat, const struct kl_table *t) {
    struct kl_slice ns = kl_slice_str(t->ns);
    bool free = kl_cat_namespace(cat, ns) != NULL && kl_cat_table_by_id(cat, t->id) == NULL &&
                !kl_catalog__name_taken(cat, NULL, ns, kl_slice_str(t->name));
    for (size_t i = 0; free && i < t->n_indexes; i++) {
        free = !kl_catalog__name_taken(cat, NULL, ns, kl_slice_str(t->indexes[i].name));
    }
    return free && (t->options.storage_id[0] == '\0' || kl_cat_storage(cat, kl_slice_str(t->options.storage_id)));
}

static enum kl_rc add_new_tables(const struct merge *m) {
    for (struct kl_cat_diff d = {0}; kl_cat_diff(m->base, m->own, &d);) {
        if (d.new_table == NULL) {
            continue;
        }
        if (!can_add_table(m->onto, d.new_table)) {
            return fail_changed(m, "table", d.new_table->ns, d.new_table->name);
        }
        kl_table_ref(d.new_table);
        kl_catalog__cat_put_table(m->onto, d.new_table);
    }
    return KL_OK;
}

/* Applies the transaction's catalog changes to `onto`, an unpublished copy of `newest`, which has the changes of
 * concurrent transactions. */
static enum kl_rc merge(
    const struct kl_catalog *fork, const struct kl_cat *newest, struct kl_cat *onto, struct kl_err *err) {
    const struct merge m = {fork->base, fork->current, onto, err};
    KL_TRY(remove_old_tables(&m));
    KL_TRY(remove_old_topics(&m));
    KL_TRY(merge_namespaces(&m));
    KL_TRY(add_new_topics(&m));
    KL_TRY(add_new_tables(&m));
    KL_TRY(kl_cat_check_types(onto, err));

    /* One side may have added a definition that uses an object which the other side has changed. */
    if (fork->check_merge != NULL && newest != fork->base) {
        KL_TRY(fork->check_merge(fork->current, onto, err));
        KL_TRY(fork->check_merge(newest, onto, err));
    }
    return KL_OK;
}

/* ---- fork operations ---- */

static struct kl_cat *share(struct kl_cat *cat) {
    atomic_fetch_add_explicit(&cat->refs, 1, memory_order_relaxed);
    return cat;
}

struct kl_catalog *kl_catalog_fork(struct kl_catalog *parent) {
    struct kl_catalog *c = kl_xcalloc(1, sizeof(*c));
    c->parent = parent;
    c->store = parent->store;
    c->user_shards = parent->user_shards;
    c->base = kl_catalog_acquire(parent);
    c->current = share(c->base);
    atomic_init(&c->version, c->current->version);
    pthread_mutex_init(&c->lock, NULL);
    pthread_cond_init(&c->published, NULL);
    return c;
}

void kl_catalog_set_merge_check(struct kl_catalog *fork, kl_merge_check *check) { fork->check_merge = check; }

const struct kl_cat *kl_catalog_base(const struct kl_catalog *fork) { return fork->base; }

/* Replaces the base snapshot and the current snapshot of a transaction's private catalog, and takes ownership of the
 * caller's references. */
static void set_snapshots(struct kl_catalog *fork, struct kl_cat *base, struct kl_cat *current) {
    kl_cat_release(fork->base);
    kl_cat_release(fork->current);
    fork->base = base;
    fork->current = current;
    atomic_store_explicit(&fork->version, current->version, memory_order_release);
}

enum kl_rc kl_catalog_rebase(struct kl_catalog *fork, struct kl_err *err) {
    KL_ASSERT(fork->parent && !fork->changing);
    if (kl_catalog_version(fork->parent) == fork->base->version) {
        return KL_OK;
    }
    struct kl_cat *newest = kl_catalog_acquire(fork->parent);
    struct kl_cat *merged = fork->current == fork->base ? share(newest) : kl_catalog__cat_clone(newest);
    enum kl_rc rc = KL_OK;
    if (merged != newest) {
        merged->version = kl_catalog__private_version();
        rc = merge(fork, newest, merged, err);
    }
    if (rc != KL_OK) {
        kl_cat_release(merged);
        kl_cat_release(newest);
        return rc;
    }
    set_snapshots(fork, newest, merged);
    return KL_OK;
}

enum kl_rc kl_catalog_merge(struct kl_catalog *c, const struct kl_catalog *fork, struct kl_err *err) {
    KL_ASSERT(fork->parent == c && !fork->changing);
    if (fork->current == fork->base) {
        return KL_OK;
    }
    KL_TRY(merge(fork, c->current, kl_catalog__draft(c), err));
    return kl_cat_store_counter(c, err);
}

struct kl_catalog_state kl_catalog_save(struct kl_catalog *fork) {
    return (struct kl_catalog_state){share(fork->base), share(fork->current)};
}

void kl_catalog_restore(struct kl_catalog *fork, struct kl_catalog_state *s) {
    KL_ASSERT(!fork->changing);
    set_snapshots(fork, s->base, s->own);
    *s = (struct kl_catalog_state){0};
}

void kl_catalog_state_release(struct kl_catalog_state *s) {
    kl_cat_release(s->base);
    kl_cat_release(s->own);
    *s = (struct kl_catalog_state){0};
}
