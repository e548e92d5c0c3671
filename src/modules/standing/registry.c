/* The in-memory registry of all standing queries and their bound plans. The store is authoritative, so a record is read
 * again after each change.
 *
 * A query refers to its table by name, and is rebound when the table with that name changes. If the stamp in its record
 * belongs to another table or schema version, the query gets a new stamp and waits for a backfill. A query that cannot
 * be bound is broken until its table changes again. Its entries are kept, so that the eventual backfill publishes only
 * the changes made in the meantime. A query is also rebound when an enum or domain that it names changes. */
#include "modules/standing/internal.h"
#include "catalog/domain.h"
#include "modules/standing/shards.h"
#include "modules/state.h"
#include "storage/writer/closed_tables.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#define PLANS_MAX 1000
#define BIND_BYTES ((size_t)4 << 20)
#define NAME_BYTES 160

/* A table name that at least one query reads. */
struct source {
    struct kl_table *table; /* current table with this name, with a reference held, or NULL if there is none */
    size_t ns_len;
    struct kl_map topics; /* maps a topic ID to the number of its queries that read this name; never empty */
    bool has_changed;
};

static struct kl_slice id_key(const int64_t *id) { return kl_slice(id, sizeof(*id)); }
static struct kl_slice topic_key(const uint32_t *id) { return kl_slice(id, sizeof(*id)); }

static struct kl_slice source_key(const struct kl__standing_definition *d, char buffer[NAME_BYTES]) {
    int n = snprintf(buffer, NAME_BYTES, "%.*s.%.*s", KL_FMT(kl_slice_head(d->table_ns, 64)),
        KL_FMT(kl_slice_head(d->table_name, 64)));
    return kl_slice(buffer, (size_t)n);
}

/* ---- one query ---- */

void kl__standing_unref(struct kl__standing_query *q) {
    if (q != NULL && --q->refs == 0) {
        kl_topic_unref(q->topic);
        kl_plan_unref(q->bound.plan);
        free((void *)q->bound.vals);
        free(q->error);
        kl_buf_deinit(&q->aliases);
        free(q);
    }
}

void kl__standing_list_clear(struct kl__standing_list *l) {
    while (l->n > 0) {
        kl__standing_unref(l->at[--l->n]);
    }
}

/* A user's query may not read a SHARED table, because it would run in the commits of all users, and policies could
 * change its result without any row changing. */
enum kl_rc kl__standing_bind(const struct kl__standing_definition *d, struct kl_sql_ctx ctx, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err) {
    enum kl_role role = d->user.len > 0 ? KL_ROLE_USER : KL_ROLE_SYSTEM;
    const struct kl_session session = {
        .user = d->user, .role = role, .actor = d->user, .actor_role = role, .ns = d->ns};
    ctx.session = &session;
    KL_TRY(kl_sql_bind_standing(&ctx, d->text, arena, ret, err));
    if (d->user.len == 0 || ret->plan->table->type == KL_TABLE_USER) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "a standing query for a single user cannot read SHARED table \"%s\"",
        ret->plan->table->qualified.ptr);
    kl_err_hint(err, "A user's query can only read that user's rows of a USER table. An administrator can add the "
                     "query without FOR USER.");
    kl_bound_release(ret);
    return KL_E_UNSUPPORTED;
}

/* Returns a deep copy of the values in a single allocation, which the caller must free. */
static struct kl_val *copy_values(const struct kl_val *vals, size_t n) {
    size_t size = n * sizeof(*vals);
    for (size_t i = 0; i < n; i++) {
        size += (kl_val_borrowed(&vals[i]) + 7) & ~(size_t)7;
    }
    struct kl_val *copy = kl_xmalloc(size + 1);
    char *at = (char *)(copy + n);
    for (size_t i = 0; i < n; i++) {
        size_t len = kl_val_borrowed(&vals[i]);
        copy[i] = vals[i];
        if (kl_type_is_varlen(vals[i].type) || len > 0) {
            copy[i].s = len > 0 ? memcpy(at, vals[i].s, len) : at;
            at += (len + 7) & ~(size_t)7;
        }
    }
    return copy;
}

/* Appends the query's fingerprint to `out` and returns it: the default namespace, followed by the tokens of the text
 * with literals blanked out. */
static struct kl_slice put_fingerprint(const struct kl__standing_definition *d, struct kl_buf *out) {
    struct kl_lexer scan;
    struct kl_tok t;
    kl_buf_lstr(out, d->ns);
    kl_sql__scan_init(&scan, d->text);
    for (kl_sql__scan(&scan, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&scan, &t)) {
        bool is_literal = t.kind == KL_TOK_STRING || t.kind == KL_TOK_INT || t.kind == KL_TOK_NUMBER;
        kl_buf_lstr(out, is_literal ? KL_S("") : t.text);
    }
    return kl_buf_view(out);
}

/* Binds a query, unless a query with the same fingerprint has already failed on a missing column. The plan cache does
 * not store failures, so dropping a column would otherwise cost one parse for each query that names it, while all
 * writers wait. */
static enum kl_rc bind_unless_failed(struct kl__standing *s, const struct kl__standing_definition *d,
    struct kl_cat *cat, struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err) {
    struct kl_buf fingerprint = {0};
    const char *cached_error =
        s->failures.count > 0 ? kl_map_get(&s->failures, put_fingerprint(d, &fingerprint)) : NULL;
    enum kl_rc rc = cached_error != NULL
                        ? kl_fail_state(err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, "%s", cached_error)
                        : kl__standing_bind(d, (struct kl_sql_ctx){.cache = s->plans, .cat = cat}, arena, ret, err);
    if (rc != KL_OK && cached_error == NULL && err->state == KL_STATE_UNDEFINED_COLUMN) {
        kl_map_put(&s->failures, fingerprint.len > 0 ? kl_buf_view(&fingerprint) : put_fingerprint(d, &fingerprint),
            kl_xstrdup(err->msg));
    }
    kl_buf_deinit(&fingerprint);
    return rc;
}

/* Binds the query and adds it to the index, or stores the error in q->error. Binding user-written text can take
 * milliseconds while all writers wait, so `prebound` is reused if it belongs to the same query and table. */
static void bind_query(struct kl__standing *s, struct kl__standing_query *q, struct kl_cat *cat,
    const struct kl__standing_prebound *prebound) {
    const struct kl_table *t = kl_cat_table(cat, q->definition.table_ns, q->definition.table_name);
    struct kl_arena arena;
    struct kl_bound b = {0};
    struct kl_err err = {0};
    kl_arena_init(&arena, BIND_BYTES);
    enum kl_rc rc = KL_OK;
    if (t == NULL) {
        rc = kl_fail(&err, KL_E_NOT_FOUND, "table %.*s.%.*s does not exist", KL_FMT(q->definition.table_ns),
            KL_FMT(q->definition.table_name));
    } else if (kl__table_is_closed(s->engine, t)) {
        rc = kl_fail(
            &err, KL_E_EXEC, "table %s is closed until its restore has repeated the erasures", t->qualified.ptr);
    } else if (prebound != NULL && prebound->id == q->definition.id && prebound->bound.plan != NULL &&
               prebound->bound.plan->table == t) {
        b = prebound->bound;
        kl_plan_ref(b.plan);
    } else {
        rc = bind_unless_failed(s, &q->definition, cat, &arena, &b, &err);
    }
    if (rc == KL_OK && b.plan->table != t) {
        kl_bound_release(&b);
        rc = kl_fail(
            &err, KL_E_UNSUPPORTED, "table \"%s\" of the standing query has been replaced by a view", t->qualified.ptr);
    }
    if (rc == KL_OK) {
        q->bound = (struct kl_bound){.plan = b.plan, .vals = copy_values(b.vals, b.n_vals), .n_vals = b.n_vals};
        q->is_timed = kl_standing_is_timed(b.plan);
        q->is_grouped = kl_standing_is_grouped(b.plan);
        kl__standing_list_aliases(q);
        kl__standing_index_add(&s->index, q, &arena);
    } else {
        q->error = kl_xstrdup(err.msg);
    }
    kl_arena_deinit(&arena);
}

/* Returns true if the query's record shows that no backfill is needed. A query that cannot be bound needs one only
 * after its table has been dropped, to publish that all rows have left the result. */
static bool is_backfilled(struct kl_engine *e, const struct kl__standing_query *q, const struct kl_cat *cat) {
    const struct kl_table *t = q->bound.plan != NULL ? q->bound.plan->table : NULL;
    if (t == NULL) {
        return q->definition.table_id == 0 || kl_cat_table_by_id(cat, q->definition.table_id) != NULL ||
               kl__table_is_closed(e, kl_cat_table(cat, q->definition.table_ns, q->definition.table_name));
    }
    return q->definition.stamp != 0 && q->definition.table_id == t->id && q->definition.table_version == t->version;
}

static bool is_only_writer(const struct kl_engine *e, const struct kl__standing_query *q) {
    const struct kl__writer *w = kl__writer_current();
    return w != NULL &&
           (e->n_writers == 1 || (q->definition.user.len > 0 &&
                                     kl__standing_scope(e, q->definition.user).shard % e->n_writers == w->index));
}

/* Creates and binds a query from its record, and returns it with one reference. Returns NULL if the record is
 * corrupt. */
static struct kl__standing_query *new_query(struct kl__standing *s, struct kl_slice key, struct kl_slice record,
    struct kl_cat *cat, const struct kl__standing_prebound *prebound) {
    struct kl__standing_query *q = kl_xcalloc(1, sizeof(*q) + key.len + record.len);
    struct kl_err err;
    q->refs = 1;
    q->key = kl_slice(memcpy(q + 1, key.ptr, key.len), key.len);
    q->record = kl_slice(memcpy((char *)(q + 1) + key.len, record.ptr, record.len), record.len);
    if (kl__standing_definition_decode(q->key, q->record, &q->definition, &err) != KL_OK) {
        kl_log_error(KL__STANDING_TARGET, "%s; the query is ignored", err.msg);
        free(q);
        return NULL;
    }
    q->topic = kl_map_get(&s->topics, topic_key(&q->definition.topic));
    if (q->topic != NULL) {
        kl_topic_ref(q->topic);
        bind_query(s, q, cat, prebound);
    }
    q->is_counted = q->is_current = q->topic != NULL && is_backfilled(s->engine, q, cat);
    q->stamp = q->definition.stamp;
    if (!q->is_current) {
        q->stamp = kl__standing_is_global(s->engine, q) ? kl__standing_shared_stamp(q) : kl_random_u64() | 1;
    }
    q->stamped = q->is_current ? 0 : ++s->stamps;
    q->has_failed = q->definition.has_failed;
    q->needs_barrier = !is_only_writer(s->engine, q);
    s->has_work |= !q->is_current;
    return q;
}

/* ---- adding and removing queries; the caller holds the lock ---- */

static void count_query(struct kl__standing *s, struct source *source, const struct kl__standing_query *q, int by) {
    uintptr_t n = (uintptr_t)kl_map_get(&source->topics, topic_key(&q->definition.topic)) + (uintptr_t)by;
    if (n > 0) {
        kl_map_put(&source->topics, topic_key(&q->definition.topic), (void *)n);
    } else {
        kl_map_del(&source->topics, topic_key(&q->definition.topic));
    }
    s->n_queries += (size_t)by;
    s->n_broken += q->error != NULL && q->definition.user.len == 0 ? (size_t)by : 0;
}

/* Adds a query to the registry's maps, which take over the caller's reference. */
static void add_query(struct kl__standing *s, struct kl__standing_query *q, const struct kl_cat *cat) {
    char buffer[NAME_BYTES];
    struct kl_map *owner = kl_map_get(&s->owners, q->definition.user);
    struct source *source = kl_map_get(&s->tables, source_key(&q->definition, buffer));
    if (owner == NULL) {
        owner = kl_xcalloc(1, sizeof(*owner));
        kl_map_put(&s->owners, q->definition.user, owner);
    }
    if (source == NULL) {
        source = kl_xcalloc(1, sizeof(*source));
        source->ns_len = KL_MIN(q->definition.table_ns.len, (size_t)64);
        source->table = kl_cat_table(cat, q->definition.table_ns, q->definition.table_name);
        if (source->table != NULL) {
            kl_table_ref(source->table);
        }
        kl_map_put(&s->tables, source_key(&q->definition, buffer), source);
    }
    count_query(s, source, q, 1);
    kl_map_put(owner, q->key, q);
    kl_map_put(&s->by_id, id_key(&q->definition.id), q);
}

/* Removes a query from the index and the registry's maps, marks it as removed and releases the registry's reference. */
static void remove_query(struct kl__standing *s, struct kl__standing_query *q) {
    char buffer[NAME_BYTES];
    struct kl_map *owner = kl_map_get(&s->owners, q->definition.user);
    struct source *source = kl_map_get(&s->tables, source_key(&q->definition, buffer));
    q->is_removed = true;
    kl__standing_index_remove(&s->index, q);
    kl_map_del(&s->by_id, id_key(&q->definition.id));
    kl_map_del(owner, q->key);
    if (owner->count == 0) {
        kl_map_deinit(owner);
        free(kl_map_del(&s->owners, q->definition.user));
    }
    count_query(s, source, q, -1);
    if (source->topics.count == 0) {
        kl_map_deinit(&source->topics);
        kl_table_unref(source->table);
        free(kl_map_del(&s->tables, source_key(&q->definition, buffer)));
    }
    kl__standing_unref(q);
}

static struct kl__standing_query *find_query(const struct kl__standing *s, struct kl_slice key) {
    struct kl_scope scope;
    struct kl_slice rest;
    uint32_t id;
    const struct kl_map *owner =
        kl_key_parse(key, &scope, &id, &rest) == KL_OK ? kl_map_get(&s->owners, scope.user) : NULL;
    return owner != NULL ? kl_map_get(owner, key) : NULL;
}

static struct kl__standing_prebound prebound_of(const struct kl__standing_query *q) {
    return (struct kl__standing_prebound){q->definition.id, q->bound};
}

/* Adds, replaces or removes the query with this key so that the registry matches its record. record.ptr is NULL if the
 * record does not exist. */
static void apply_record(struct kl__standing *s, struct kl_slice key, struct kl_slice record, struct kl_cat *cat,
    const struct kl__standing_prebound *prebound) {
    struct kl__standing_query *old = find_query(s, key);
    if (old != NULL && kl_slice_eq(old->record, record) && !old->is_behind) {
        return;
    }
    const struct kl__standing_prebound old_prebound =
        old != NULL ? prebound_of(old) : (struct kl__standing_prebound){0};
    struct kl__standing_query *q = NULL;
    if (record.ptr != NULL) {
        q = new_query(s, key, record, cat, prebound != NULL ? prebound : &old_prebound);
    }
    if (old != NULL && q != NULL && q->definition.id == old->definition.id) {
        q->has_failed |= old->has_failed;
        q->stamped = q->stamp == old->stamp ? old->stamped : q->stamped;
        bool is_global = kl__standing_is_global(s->engine, q);
        bool has_restarted = is_global ? q->stamp != old->stamp : q->definition.stamp == 0;
        /* If an earlier leader ran this group's backfill, this one has not published the changes of aggregates. */
        bool has_withheld =
            q->is_grouped && q->is_current && !old->is_counted && q->bound.plan->table->type == KL_TABLE_USER;
        if (is_global && !has_restarted && (old->needs_restart || has_withheld) && !s->engine->follows) {
            q->needs_restart = s->has_work = true;
        }
        if (old->is_behind && !has_restarted && !s->engine->follows) {
            /* the stored record does not show the need for a backfill yet, so the query stays flagged as having missed
             * changes */
            q->is_behind = s->has_work = true;
        }
    } else if (old != NULL && !s->engine->follows) {
        kl_map_put(&s->needs_cleanup, old->definition.user, s);
        s->all_need_cleanup |= old->definition.user.len == 0;
        s->has_work = true;
    }
    if (old != NULL) {
        remove_query(s, old);
    }
    if (q != NULL) {
        add_query(s, q, cat);
    }
}

/* Replaces each query in the list with a new one that is bound against `cat`, and frees the list.
 * With `for_type`, the old plans are invalid even if their table is unchanged. */
static void rebind_queries(struct kl__standing *s, struct kl__standing_list *list, struct kl_cat *cat, bool for_type) {
    size_t n_broken = 0;
    for (size_t i = 0; i < list->n; i++) {
        struct kl__standing_query *old = list->at[i];
        const struct kl__standing_prebound prebound = prebound_of(old);
        struct kl__standing_query *q = new_query(s, old->key, old->record, cat, for_type ? NULL : &prebound);
        q->stamped = q->stamp == old->stamp ? old->stamped : q->stamped;
        q->is_behind = old->is_behind;
        if (for_type && q->error == NULL && q->is_current && !s->engine->follows) {
            q->is_behind = s->has_work = true; /* its record does not show that the result may have changed */
        }
        q->needs_restart = old->needs_restart;
        q->has_failed = old->has_failed;
        if (q->error != NULL && old->error == NULL && n_broken++ == 0) {
            kl_log_warn(KL__STANDING_TARGET, "standing queries of topic %s are broken (see system.topic_queries): %s",
                q->topic->qualified.ptr, q->definition.user.len == 0 ? q->error : "their table or a type has changed");
        }
        remove_query(s, old);
        add_query(s, q, cat);
    }
    kl__standing_list_clear(list);
    free(list->at);
}

/* ---- catalog changes ---- */

static void read_topic(struct kl__standing *s, uint32_t topic, struct kl_cat *cat) {
    struct kl__standing_key prefix;
    struct kl_err err;
    kl__standing_definition_key(s->engine, &(struct kl__standing_definition){.topic = topic}, &prefix);
    struct kl_iter *it = kl_iter_new(s->engine->options.store,
        &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&prefix)});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        apply_record(s, kl_iter_key(it), kl_iter_value(it), cat, NULL);
    }
    if (kl_iter_end(it, KL_OK, &err) != KL_OK) {
        kl_log_error(KL__STANDING_TARGET,
            "could not read the standing queries of a new topic; they are ignored until the next startup: %s", err.msg);
    }
}

/* Updates s->topics from the catalog, and loads the queries of new topics, because CREATE TOPIC ... FROM QUERY commits
 * a query together with its topic. Returns true if a topic was dropped. */
static bool sync_topics(struct kl__standing *s, struct kl_cat *cat) {
    const struct kl_map_entry *en;
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        struct kl_topic *t = kl_cat_topic_at(cat, i);
        if (kl_map_get(&s->topics, topic_key(&t->id)) == NULL) {
            kl_topic_ref(t);
            kl_map_put(&s->topics, topic_key(&t->id), t);
            read_topic(s, t->id, cat);
        }
    }
    bool any_dropped = s->topics.count > kl_cat_n_topics(cat);
    for (size_t it = 0; any_dropped && (en = kl_map_next(&s->topics, &it)) != NULL;) {
        struct kl_topic *t = en->value, *now = kl_cat_topic(cat, kl_slice_str(t->ns), kl_slice_str(t->name));
        if (now == NULL || now->id != t->id) {
            kl_topic_unref(kl_map_del(&s->topics, topic_key(&t->id)));
        }
    }
    return any_dropped;
}

/* Resolves each table name that the queries read in the catalog again. Returns true if any table has changed or any
 * name has no table, because that table may have been renamed earlier and dropped now. */
static bool sync_tables(struct kl__standing *s, const struct kl_cat *cat) {
    const struct kl_map_entry *en;
    bool any = false;
    for (size_t it = 0; (en = kl_map_next(&s->tables, &it)) != NULL;) {
        struct source *source = en->value;
        struct kl_slice name = kl_slice(en->key, en->key_len);
        struct kl_table *t =
            kl_cat_table(cat, kl_slice(name.ptr, source->ns_len), kl_slice_from(name, source->ns_len + 1));
        source->has_changed = t != source->table;
        any |= source->has_changed || t == NULL;
        if (t != NULL) {
            kl_table_ref(t);
        }
        kl_table_unref(source->table);
        source->table = t;
    }
    return any;
}

/* Returns the key of a name in s->types, which ignores case. */
static struct kl_slice type_key(struct kl_slice name, char buffer[NAME_BYTES]) {
    name = kl_slice_head(name, NAME_BYTES);
    for (size_t i = 0; i < name.len; i++) {
        buffer[i] = (char)tolower((unsigned char)name.ptr[i]);
    }
    return kl_slice(buffer, name.len);
}

/* Returns a hash of the properties of a type that a plan can contain. */
static uintptr_t type_digest(const struct kl_user_type *t) {
    uint64_t digest =
        (uint64_t)t->created_us + kl_slice_hash(kl_slice_str(t->ns)) + (t->domain != NULL && t->domain->not_null);
    for (size_t i = 0; i < t->n_labels; i++) {
        digest = digest * 31 + kl_slice_hash(kl_slice_str(t->labels[i]));
    }
    for (size_t i = 0; t->domain != NULL && i < t->domain->n_checks; i++) {
        digest = digest * 31 + kl_slice_hash(kl_slice_str(t->domain->checks[i].expr));
    }
    return (uintptr_t)digest;
}

/* Updates s->types, and adds the names of the types that were created, altered or dropped to `changed`. */
static void sync_types(struct kl__standing *s, const struct kl_cat *cat, struct kl_map *changed) {
    struct kl_map old = s->types;
    char buffer[NAME_BYTES];
    kl_map_init(&s->types);
    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(cat, i);
        for (size_t k = 0; ns->types != NULL && k < ns->types->n; k++) {
            const struct kl_slice key = type_key(kl_slice_str(ns->types->all[k].name), buffer);
            uintptr_t sum = (uintptr_t)kl_map_get(&s->types, key) + (type_digest(&ns->types->all[k]) << 1);
            kl_map_put(&s->types, key, (void *)(sum | 1));
        }
    }

    const struct kl_map *const maps[] = {&old, &s->types};
    const struct kl_map_entry *en;
    for (size_t i = 0; i < KL_LEN(maps); i++) {
        for (size_t it = 0; (en = kl_map_next(maps[i], &it)) != NULL;) {
            if (kl_map_get(maps[1 - i], kl_slice(en->key, en->key_len)) != en->value) {
                kl_map_put(changed, kl_slice(en->key, en->key_len), s);
            }
        }
    }
    kl_map_deinit(&old);
}

/* Returns true if the query contains one of the names. A broken query has no plan that could be examined instead. */
static bool has_name(const struct kl__standing_query *q, const struct kl_map *names) {
    struct kl_lexer lexer;
    struct kl_tok t;
    char buffer[NAME_BYTES];
    kl_sql__scan_init(&lexer, q->definition.text);
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&lexer, &t)) {
        if ((t.kind == KL_TOK_WORD || t.kind == KL_TOK_IDENT) &&
            kl_map_get(names, type_key(kl_sql__tok_body(&t), buffer)) != NULL) {
            return true;
        }
    }
    return false;
}

/* Discards all cached plans and bind failures. No plan may outlive a catalog change, because the version number of an
 * unpublished catalog may later be reused by another catalog. */
static void clear_plan_cache(struct kl__standing *s) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&s->failures, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_clear(&s->failures);
    kl_plan_cache_free(s->plans);
    s->plans = kl_plan_cache_new(PLANS_MAX);
}

/* Brings the registry up to date with `cat`, and rebinds the queries whose table has changed or whose topic was
 * dropped. Returns true if any query was rebound. */
static bool sync_catalog(struct kl__standing *s, struct kl_cat *cat, bool is_draft) {
    struct kl__standing_list stale = {0}, retyped = {0};
    struct kl_map types;
    const struct kl_map_entry *en;
    char buffer[NAME_BYTES];
    clear_plan_cache(s);
    kl_map_init(&types);
    sync_types(s, cat, &types);
    /* At startup, every type is new, but the queries that are loaded next have missed nothing. */
    if (s->by_id.count == 0) {
        kl_map_clear(&types);
    }
    bool any = sync_tables(s, cat) || types.count > 0;
    any |= !is_draft && sync_topics(s, cat);
    for (size_t it = 0; any && (en = kl_map_next(&s->by_id, &it)) != NULL;) {
        struct kl__standing_query *q = en->value;
        const struct source *source = kl_map_get(&s->tables, source_key(&q->definition, buffer));
        bool has_lost_rows = q->error != NULL && q->stamp == q->definition.stamp && !is_backfilled(s->engine, q, cat);
        if (types.count > 0 && has_name(q, &types)) {
            kl__standing_list_add(&retyped, q);
        } else if (source->has_changed || has_lost_rows ||
                   (q->topic != NULL && kl_map_get(&s->topics, topic_key(&q->definition.topic)) == NULL)) {
            kl__standing_list_add(&stale, q);
        }
    }
    kl_map_deinit(&types);

    any = stale.n + retyped.n > 0;
    rebind_queries(s, &stale, cat, false);
    rebind_queries(s, &retyped, cat, true);
    if (is_draft) {
        clear_plan_cache(s);
    }
    return any;
}

bool kl__standing_refresh(struct kl__standing *s, struct kl_cat *draft) {
    pthread_rwlock_wrlock(&s->lock);
    struct kl_cat *newest = draft == NULL ? kl_catalog_acquire(s->engine->options.catalog) : NULL;
    bool any = sync_catalog(s, draft != NULL ? draft : newest, draft != NULL);
    s->version = newest != NULL ? kl_cat_version(newest) : s->version;
    kl_cat_release(newest);
    pthread_rwlock_unlock(&s->lock);
    return any;
}

/* ---- loading from the store ---- */

void kl__standing_reread(struct kl_engine *e, struct kl_slice key, const struct kl__standing_prebound *prebound) {
    struct kl__standing *s = e->modules->standing;
    struct kl_pinned p;
    struct kl_err err;
    pthread_rwlock_wrlock(&s->lock);
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    if (kl_cat_version(cat) != s->version) {
        /* A newer catalog has been published, but the writer thread that published it has not updated the registry of
         * standing queries yet, so update it now. */
        sync_catalog(s, cat, false);
        s->version = kl_cat_version(cat);
    }
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_DEAD, key, &p, &err);
    if (rc == KL_OK) {
        apply_record(s, key, p.value, cat, prebound);
        kl_pinned_release(&p);
    } else if (rc == KL_E_NOT_FOUND) {
        apply_record(s, key, KL_SLICE_NONE, cat, NULL);
    } else {
        kl_log_error(KL__STANDING_TARGET,
            "could not reload a standing query; its previous state is used until the next startup: %s", err.msg);
    }
    kl_cat_release(cat);
    pthread_rwlock_unlock(&s->lock);
}

static enum kl_rc load_record(void *ctx, struct kl_slice key, struct kl_slice record, struct kl_err *err) {
    (void)err;
    struct kl__standing *s = ctx;
    struct kl_cat *cat = kl_catalog_acquire(s->engine->options.catalog);
    apply_record(s, key, record, cat, NULL);
    kl_cat_release(cat);
    return KL_OK;
}

enum kl_rc kl__standing_load(struct kl_engine *e, struct kl_err *err) {
    kl__standing_refresh(e->modules->standing, NULL);
    return kl__standing_each_record(e, NULL, load_record, e->modules->standing, err);
}

void kl__standing_forget_user(struct kl_engine *e, struct kl_slice user) {
    struct kl__standing *s = e->modules->standing;
    struct kl__standing_list all = {0};
    const struct kl_map_entry *en;
    pthread_rwlock_wrlock(&s->lock);
    const struct kl_map *owner = kl_map_get(&s->owners, user);
    for (size_t it = 0; owner != NULL && (en = kl_map_next(owner, &it)) != NULL;) {
        kl__standing_list_add(&all, en->value);
    }
    for (size_t i = 0; i < all.n; i++) {
        remove_query(s, all.at[i]);
    }
    pthread_rwlock_unlock(&s->lock);
    kl__standing_list_clear(&all);
    free(all.at);
}

/* Queries with an incomplete backfill get a new generation stamp, because another leader may have overwritten some of
 * the result entries that this node wrote during an earlier term. */
void kl__standing_become_leader(struct kl_engine *e) {
    struct kl__standing *s = e->modules->standing;
    struct kl__standing_list incomplete = {0};
    const struct kl_map_entry *en;
    pthread_rwlock_wrlock(&s->lock);
    for (size_t it = 0; (en = kl_map_next(&s->by_id, &it)) != NULL;) {
        struct kl__standing_query *q = en->value;
        if (q->stamp != q->definition.stamp) {
            kl__standing_list_add(&incomplete, q);
        }
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    rebind_queries(s, &incomplete, cat, false);
    kl_cat_release(cat);
    kl__standing_recover(s);
    s->has_work = s->all_need_cleanup = true;
    pthread_rwlock_unlock(&s->lock);
}

enum kl_rc kl__standing_acquire_shard(struct kl_engine *e, uint16_t shard, struct kl_err *err) {
    struct kl__standing *s = e->modules->standing;
    if (!e->follows) {
        pthread_rwlock_wrlock(&s->lock);
        kl__standing_recover(s);
        s->has_work = s->all_need_cleanup = true;
        pthread_rwlock_unlock(&s->lock);
    }
    return KL_OK;
}

void kl__standing_release_shard(struct kl_engine *e, uint16_t shard, bool was_owner) {
    struct kl__standing *s = e->modules->standing;
    const struct kl_map_entry *en;
    pthread_rwlock_wrlock(&s->lock);
    for (size_t it = 0; (en = kl_map_next(&s->by_id, &it)) != NULL;) {
        struct kl__standing_query *q = en->value;
        if (kl_placement(KL_CF_DEAD, q->key).shard == shard) {
            remove_query(s, q);
        }
    }
    for (size_t it = 0; (en = kl_map_next(&s->abandoned, &it)) != NULL;) {
        if (kl_placement(KL_CF_DEAD, kl_slice(en->key, en->key_len)).shard == shard) {
            kl_map_del(&s->abandoned, kl_slice(en->key, en->key_len));
        }
    }
    pthread_rwlock_unlock(&s->lock);
    for (struct kl__standing_alarm *a; (a = kl__standing_alarm_take(s, shard, INT64_MAX)) != NULL;) {
        kl__standing_alarm_free(a);
    }
}

void kl__standing_registry_deinit(struct kl__standing *s) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&s->by_id, &it)) != NULL;) {
        remove_query(s, en->value);
    }
    for (size_t it = 0; (en = kl_map_next(&s->topics, &it)) != NULL;) {
        kl_topic_unref(en->value);
    }
    clear_plan_cache(s);
    struct kl_map *const maps[] = {&s->types, &s->failures, &s->by_id, &s->owners, &s->topics, &s->tables,
        &s->needs_cleanup, &s->abandoned, &s->index.partitions, &s->index.buckets};
    for (size_t i = 0; i < KL_LEN(maps); i++) {
        kl_map_deinit(maps[i]);
    }
    kl_plan_cache_free(s->plans);
}

/* ---- lookup ---- */

size_t kl__standing_count(const struct kl_engine *e) { return e->modules->standing->n_queries; }

size_t kl__standing_count_broken(const struct kl_engine *e) { return e->modules->standing->n_broken; }

struct kl__standing_query *kl__standing_by_id(struct kl__standing *s, int64_t id) {
    pthread_rwlock_rdlock(&s->lock);
    struct kl__standing_query *q = kl_map_get(&s->by_id, id_key(&id));
    q = q != NULL ? kl__standing_ref(q) : NULL;
    pthread_rwlock_unlock(&s->lock);
    return q;
}

struct kl__standing_query *kl__standing_successor(struct kl__standing *s, struct kl__standing_query *q) {
    if (!q->is_removed) {
        return kl__standing_ref(q);
    }
    struct kl__standing_query *now = kl__standing_by_id(s, q->definition.id);
    if (now != NULL && (now->stamp != q->stamp || now->bound.plan == NULL)) {
        kl__standing_unref(now);
        return NULL;
    }
    return now;
}

struct kl__standing_query *kl__standing_by_key(struct kl__standing *s, struct kl_slice key) {
    pthread_rwlock_rdlock(&s->lock);
    struct kl__standing_query *q = find_query(s, key);
    q = q != NULL ? kl__standing_ref(q) : NULL;
    pthread_rwlock_unlock(&s->lock);
    return q;
}

bool kl__standing_feeds(struct kl_engine *e, const struct kl_table *t, uint32_t topic) {
    pthread_rwlock_rdlock(&e->modules->standing->lock);
    const struct source *source = kl_map_get(&e->modules->standing->tables, t->qualified);
    bool feeds = source != NULL && kl_map_get(&source->topics, topic_key(&topic)) != NULL;
    pthread_rwlock_unlock(&e->modules->standing->lock);
    return feeds;
}

enum kl_rc kl__standing_each(
    struct kl_engine *e, struct kl_slice user, kl__visit_values *visit, void *ctx, struct kl_err *err) {
    static const char failed[] = "the query failed for at least one row; see _error in that row's message";
    struct kl__standing *s = e->modules->standing;
    struct kl__standing_list list = {0};
    const struct kl_map_entry *en;
    enum kl_rc rc = KL_OK;
    pthread_rwlock_rdlock(&s->lock);
    const struct kl_map *queries = user.len > 0 ? kl_map_get(&s->owners, user) : &s->by_id;
    for (size_t it = 0; queries != NULL && (en = kl_map_next(queries, &it)) != NULL;) {
        kl__standing_list_add(&list, en->value);
    }
    pthread_rwlock_unlock(&s->lock);
    for (size_t i = 0; rc == KL_OK && i < list.n; i++) {
        const struct kl__standing_query *q = list.at[i];
        const char *state = q->is_current && !q->is_behind ? "current" : "catching up";
        const char *error = q->has_failed ? failed : "";
        if (q->error != NULL) {
            state = "broken";
            error = q->error;
        }
        if (q->topic != NULL) {
            const struct kl_val row[] = {kl_val_text(q->topic->qualified), kl_val_text(q->definition.name),
                kl__text_or_null(q->definition.user), kl_val_text(q->definition.text), kl_val_text(q->definition.ns),
                kl_val_text(kl_slice_str(state)), kl_val_int(KL_T_TIMESTAMP, q->definition.created_us),
                kl__text_or_null(kl_slice_str(error))};
            rc = visit(ctx, row, err);
        }
    }
    kl__standing_list_clear(&list);
    free(list.at);
    return rc;
}
