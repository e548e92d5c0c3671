#include "admin/backup/origin.h"
#include "admin/backup/schedule.h"
#include "ddl/change.h"
#include "storage/files/copied_directory.h"
#include "storage/rpc/peers.h"
#include "storage/writer/identity_keys.h"

#define LISTING_MS 30000
#define SCHEDULES_BYTES ((size_t)64 << 20)

/* ---- backups ---- */

struct description {
    struct kl__awaited awaited;
    uint64_t id;
    const struct kl__inheritance *inheritance;
    kl__visit_origin_record *visit;
    void *ctx;
};

static enum kl_rc apply_id(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__database_id_assign(s->batch, &KL_CONTAINER_OF(c, struct description, awaited.cmd)->id, &c->err);
}

/* Visits the record of a location, or that of its origin if its kind is 0. */
static enum kl_rc describe(const struct description *d, struct kl__inherited x, struct kl_err *err) {
    kl_auto_buf key = {0};
    kl_auto_buf value = {0};
    if (x.kind == 0) {
        kl__origin_encode(&x.origin, &key, &value);
    } else {
        kl__inherited_encode(&x, &key, &value);
    }
    KL_TRY_ALLOC(!key.failed && !value.failed, err);
    return d->visit(d->ctx, kl_buf_view(&key), kl_buf_view(&value), err);
}

static enum kl_rc describe_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct description *d = ctx;
    if (s->location.len == 0 || kl__schedule_origin(d->inheritance, s) != 0) {
        return KL_OK;
    }
    kl_autofree char *location = kl_xprintf("%.*s", KL_FMT(s->location)), *name = kl_xprintf("%.*s", KL_FMT(s->name));
    return describe(d,
        (struct kl__inherited){.origin.id = d->id, .kind = KL__INHERITED_SCHEDULE, .location = location, .name = name},
        err);
}

/* Visits this database's record, its external storages and its schedules. */
static enum kl_rc describe_self(struct kl_engine *e, struct description *d, struct kl_err *err) {
    char directory[KL__OWN_DIRECTORY_BYTES];
    KL_TRY(kl__own_directory(e, directory, err));
    const struct kl__origin self = {.id = d->id, .state = KL__ORIGIN_UNDECIDED, .has_directory = directory[0] != '\0'};
    KL_TRY(describe(d, (struct kl__inherited){.origin = self}, err));
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        const struct kl__inherited x = {.origin.id = d->id,
            .kind = KL__INHERITED_STORAGE,
            .fields = {kl__storage_base(e, s), directory, s->shared_template, s->user_template}};
        KL_TRY(kl__storage_is_external(e, s) ? describe(d, x, err) : KL_OK);
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, SCHEDULES_BYTES);
    return kl_backup_schedules_each(e->options.store, NULL, &arena, describe_schedule, d, err);
}

enum kl_rc kl__origin_describe(
    struct kl_engine *e, kl__visit_origin_record *visit, void *ctx, uint64_t *ret_id, struct kl_err *err) {
    kl__auto_inheritance h;
    struct description d = {.inheritance = &h, .visit = visit, .ctx = ctx};
    KL_TRY(kl__inheritance_read(e, &h, err));
    KL_TRY(kl__database_id(e, &d.id, err));
    if (d.id == 0) {
        kl__awaited_init(&d.awaited, e, KL_SHARD_META, apply_id);
        enum kl_rc rc = kl__awaited_end(&d.awaited, kl__cmd_post(&d.awaited.cmd), err);
        /* A full disk must not prevent a backup. Its id then belongs to no database, which is the safe assumption. */
        KL_TRY(rc == KL_E_DISK_FULL ? KL_OK : rc);
        d.id = rc == KL_OK ? d.id : kl_random_u64() | 1;
    }
    *ret_id = d.id;
    KL_TRY(describe_self(e, &d, err));

    for (const struct kl__inherited *x = h.all; x < h.all + h.n; x++) {
        struct kl__inherited copy = *x;
        if (x->origin.state == KL__ORIGIN_SELF || kl__origin_is_gone(&x->origin)) {
            copy.origin.id = d.id;
        } else if (x == h.all || x[-1].origin.id != x->origin.id) {
            /* Declaring that this database is gone must not adopt the locations of its own original. */
            copy.origin.state = KL__ORIGIN_RUNNING;
            KL_TRY(describe(&d, (struct kl__inherited){.origin = copy.origin}, err));
        }
        KL_TRY(copy.kind != KL__INHERITED_NAMESPACE ? describe(&d, copy, err) : KL_OK);
    }
    return KL_OK;
}

enum kl_rc kl__origins_adopted(struct kl_engine *e, struct kl_arena *arena, const char **ret, struct kl_err *err) {
    kl__auto_inheritance h;
    kl_auto_buf ids = {0};
    KL_TRY(kl__inheritance_read(e, &h, err));
    for (const struct kl__inherited *x = h.all; x < h.all + h.n; x++) {
        if (kl__origin_is_gone(&x->origin) && (x == h.all || x[-1].origin.id != x->origin.id)) {
            kl_buf_printf(&ids, "%016llx ", (unsigned long long)x->origin.id);
        }
    }
    *ret = ids.len > 0 ? kl_arena_dup(arena, kl_buf_view(&ids)).ptr : NULL;
    KL_TRY_ALLOC(ids.len == 0 || *ret != NULL, err);
    return KL_OK;
}

/* ---- restores ---- */

/* Returns a schedule's location with the id of its storage replaced by the storage's base, because several storages may
 * name one bucket. The caller frees the result. */
static char *resolve(struct kl_engine *e, const char *location) {
    if (!kl__backup_is_remote(location)) {
        return kl_xstrdup(location);
    }
    const char *id = strstr(location, "://") + strlen("://"), *path = strchrnul(id, '/');
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_storage *s = kl_cat_storage(cat, kl_slice(id, (size_t)(path - id)));
    return s != NULL ? kl_xprintf("%s%s", kl__storage_base(e, s), path) : kl_xstrdup(location);
}

/* Returns true if the origin has a storage at this path or URL, or at one of its parents. */
static bool is_in_origin_storage(const struct kl__restore_run *run, const char *location) {
    for (const struct kl__restore_item *i = run->origins.items; i < run->origins.items + run->origins.n; i++) {
        struct kl__inherited x;
        if (kl__inherited_decode(i->name, i->record, &x, NULL) == KL_OK && x.kind == KL__INHERITED_STORAGE &&
            kl_slice_starts_with(kl_slice_str(location), kl_slice_str(x.location)) &&
            strchr("/", location[strlen(x.location)]) != NULL) {
            return true;
        }
    }
    return false;
}

static enum kl_rc note_database(void *ctx, int64_t at_us, const struct kl__backup_summary *b, struct kl_err *err) {
    kl_map_put(ctx, kl_slice(&b->database, sizeof(b->database)), ctx);
    return KL_OK;
}

/* Equal definitions prove nothing, because two servers may have run the same migration on different machines. A
 * location is shared if it is in the same bucket, or if it has a backup of the origin. */
static enum kl_rc find_if_shared(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct kl__restore_run *run = ctx;
    struct kl__inherited x;
    bool has_same_name = false;
    for (const struct kl__restore_item *i = run->origins.items; i < run->origins.items + run->origins.n; i++) {
        KL_TRY(kl__inherited_decode(i->name, i->record, &x, err));
        has_same_name |= x.kind == KL__INHERITED_SCHEDULE && kl_slice_eq_str(s->name, x.name);
    }
    if (!has_same_name || s->location.len == 0) {
        return KL_OK;
    }

    kl_autofree char *written = kl_xprintf("%.*s", KL_FMT(s->location)), *location = resolve(run->engine, written);
    kl_auto_map databases = {0};
    const uint64_t origin = kl_backup_info(run->backup)->database;
    bool is_shared = kl__backup_is_remote(written) && is_in_origin_storage(run, location);
    if (!is_shared) { /* an unreachable location must not prevent the restore */
        const struct kl_deadline until = {kl__deadline_in(LISTING_MS), run->stop};
        is_shared = kl__schedule_each_backup(run->engine, s, note_database, &databases, &until, err) == KL_OK &&
                    kl_map_get(&databases, kl_slice(&origin, sizeof(origin))) != NULL;
        kl_err_clear(err);
    }
    return is_shared ? kl__restore_list_add(run, &run->shared_schedules, s->name, KL_S(""), err) : KL_OK;
}

enum kl_rc kl__restore_find_shared_schedules(struct kl__restore_run *run, struct kl_err *err) {
    uint64_t own_id;
    KL_TRY(kl__database_id(run->engine, &own_id, err));
    return kl_backup_info(run->backup)->database != own_id
               ? kl_backup_schedules_each(run->engine->options.store, NULL, &run->arena, find_if_shared, run, err)
               : KL_OK;
}

/* Gets the database that made the backup, whose record is the first. Its id is 0 if it is this database. */
static enum kl_rc find_origin(
    const struct kl__restore_run *run, struct kl_batch *batch, struct kl__origin *ret, struct kl_err *err) {
    struct kl__inherited first;
    uint64_t own_id;
    if (run->origins.n == 0) {
        return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: it does not identify its database");
    }
    KL_TRY(kl__inherited_decode(run->origins.items[0].name, run->origins.items[0].record, &first, err));
    KL_TRY(kl__database_id_assign(batch, &own_id, err));
    *ret = first.origin.id != own_id ? first.origin : (struct kl__origin){0};
    return KL_OK;
}

/* Records the layout in which the storages have this database's earlier files, unless the restore replaces them all, or
 * the origin may have files there too. */
static enum kl_rc keep_former_layouts(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    for (size_t i = 0; !run->is_whole && i < kl_cat_n_storages(cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        if (kl__storage_is_external(run->engine, s) && !is_in_origin_storage(run, kl__storage_base(run->engine, s))) {
            KL_TRY(kl__former_layout_put(run->engine, batch, s, err));
        }
    }
    return KL_OK;
}

/* Pauses the existing schedules that share a location with the origin, and makes them inherited. */
static enum kl_rc pause_shared_schedules(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(run->engine, &h, err));
    for (size_t i = 0; i < run->shared_schedules.n; i++) {
        struct kl_backup_schedule s;
        enum kl_rc rc = kl_backup_schedule_get(batch, run->shared_schedules.items[i].name, &run->arena, &s, err);
        KL_TRY(kl_ignore_missing(rc));
        if (rc == KL_OK && kl__schedule_origin(&h, &s) == 0) {
            kl__schedule_stop(&s);
            kl_backup_schedule_put(batch, &s);
            KL_TRY(kl__restore_inherit_schedule(run, batch, &s, err));
        }
    }
    return KL_OK;
}

/* Marks a database that is about to get its first origin, but is not a new test server: a backup has given it an id. */
static enum kl_rc mark_original(struct kl_engine *e, struct kl_batch *batch, struct kl_err *err) {
    char directory[KL__OWN_DIRECTORY_BYTES];
    uint64_t id;
    KL_TRY(kl__database_id(e, &id, err));
    KL_TRY(kl__own_directory(e, directory, err));
    if (id != 0 && directory[0] == '\0') {
        kl_batch_put(batch, KL_CF_META, KL__WAS_ORIGINAL_KEY, KL__IDENTITY_MARK);
    }
    return KL_OK;
}

/* Sets *ret to true if the backup's database has inherited from this one, or from one that this one has adopted. */
static enum kl_rc is_from_copy(const struct kl__restore_run *run, uint64_t own_id, bool *ret, struct kl_err *err) {
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(run->engine, &h, err));
    *ret = false;
    for (size_t i = 1; i < run->origins.n; i++) {
        struct kl__inherited x;
        KL_TRY(kl__inherited_decode(run->origins.items[i].name, run->origins.items[i].record, &x, err));
        bool is_own = x.origin.id == own_id;
        for (size_t k = 0; k < h.n; k++) {
            is_own |= h.all[k].origin.id == x.origin.id && kl__origin_is_gone(&h.all[k].origin);
        }
        *ret |= x.kind == 0 && is_own;
    }
    return KL_OK;
}

enum kl_rc kl__restore_inherit(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    struct kl__origin origin;
    uint64_t own_id;
    KL_TRY(find_origin(run, batch, &origin, err));
    if (run->user.len > 0) {
        kl_batch_put(batch, KL_CF_META, KL__RECEIVED_USERS_KEY, KL__IDENTITY_MARK);
    }
    if (origin.id == 0) {
        return KL_OK;
    }
    KL_TRY(kl__database_id_assign(batch, &own_id, err));
    KL_TRY(mark_original(run->engine, batch, err));
    KL_TRY(keep_former_layouts(run, batch, err));
    bool is_copy;
    KL_TRY(is_from_copy(run, own_id, &is_copy, err));

    for (size_t i = 0; i < run->origins.n; i++) {
        struct kl__inherited x;
        struct kl_backup_schedule s;
        KL_TRY(kl__inherited_decode(run->origins.items[i].name, run->origins.items[i].record, &x, err));
        bool exists = x.kind == KL__INHERITED_SCHEDULE &&
                      kl_backup_schedule_get(batch, kl_slice_str(x.name), &run->arena, &s, NULL) == KL_OK &&
                      kl__inherited_is_schedule(&x, &s);
        if (exists || x.origin.id == own_id) {
            continue;
        }
        if (x.kind == 0) {
            x.origin.since_us = kl_clock_wall_us();
            x.origin.is_copy |= is_copy;
            kl__origin_put(batch, &x.origin, false);
        } else {
            kl__inherited_put(batch, &x);
        }
    }
    return pause_shared_schedules(run, batch, err);
}

enum kl_rc kl__restore_inherit_storage(
    struct kl__restore_run *run, struct kl_batch *batch, const struct kl_storage *s, struct kl_err *err) {
    char directory[KL__OWN_DIRECTORY_BYTES] = "";
    struct kl__inherited x = {
        .kind = KL__INHERITED_STORAGE, .fields = {s->base_directory, directory, s->shared_template, s->user_template}};
    KL_TRY(find_origin(run, batch, &x.origin, err));
    if (x.origin.has_directory) {
        kl__directory_of(x.origin.id, directory);
    }
    if (x.origin.id != 0) {
        kl__inherited_put(batch, &x);
    }
    return KL_OK;
}

/* Makes a completed adoption incomplete if it has not covered this namespace. */
static void reopen_adoption(const struct kl__inheritance *h, const struct kl__inherited *ns, struct kl_batch *batch) {
    struct kl__origin origin = {0};
    for (const struct kl__inherited *x = h->all; x < h->all + h->n; x++) {
        if (x->origin.id == ns->origin.id && x->kind == ns->kind && strcmp(x->name, ns->name) == 0) {
            return;
        }
        origin = x->origin.id == ns->origin.id ? x->origin : origin;
    }
    if (origin.state == KL__ORIGIN_ADOPTED) {
        origin.state = KL__ORIGIN_ADOPTING;
        kl__origin_put(batch, &origin, true);
    }
}

enum kl_rc kl__restore_inherit_namespaces(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    struct kl__inherited x = {.kind = KL__INHERITED_NAMESPACE};
    KL_TRY(find_origin(run, batch, &x.origin, err));
    if (x.origin.id == 0) {
        return KL_OK;
    }
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(run->engine, &h, err));
    for (size_t i = 0; i < run->namespaces.n; i++) {
        kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(run->namespaces.items[i].name));
        x.name = name;
        reopen_adoption(&h, &x, batch);
        kl__inherited_put(batch, &x);
    }
    if (run->is_whole && run->keyring.len > 0) {
        kl_autofree char *location = kl_xprintf("%.*s", KL_FMT(run->keyring));
        kl__inherited_put(
            batch, &(struct kl__inherited){.origin = x.origin, .kind = KL__INHERITED_KEYRING, .location = location});
    }
    return KL_OK;
}

enum kl_rc kl__restore_inherit_schedule(
    struct kl__restore_run *run, struct kl_batch *batch, const struct kl_backup_schedule *s, struct kl_err *err) {
    kl_autofree char *location = kl_xprintf("%.*s", KL_FMT(s->location)), *name = kl_xprintf("%.*s", KL_FMT(s->name));
    struct kl__inherited x = {.kind = KL__INHERITED_SCHEDULE, .location = location, .name = name};
    KL_TRY(find_origin(run, batch, &x.origin, err));
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(run->engine, &h, err));
    if (x.origin.id != 0 && kl__schedule_origin(&h, s) == 0) {
        kl__inherited_put(batch, &x);
    }
    return KL_OK;
}

void kl__restore_report_origin(const struct kl__restore_run *run) {
    kl__auto_inheritance h;
    kl_auto_buf locations = {0};
    if (kl__inheritance_read(run->engine, &h, &(struct kl_err){0}) == KL_OK) {
        kl__inheritance_put_pending(&h, 0, &locations);
    }
    for (size_t i = 0; i < run->shared_schedules.n; i++) {
        const struct kl_slice name = run->shared_schedules.items[i].name;
        kl_log_warn("backup", "schedule %.*s has the same location as one of the original database", KL_FMT(name));
    }
    if (locations.len > 0) {
        kl__job_add_message(run->job, "use ALTER ORIGINAL to declare whether the original database still runs");
    }
}

/* ---- schedules ---- */

struct newest {
    int64_t at_us;
    uint64_t database;
};

static enum kl_rc note_newest(void *ctx, int64_t at_us, const struct kl__backup_summary *b, struct kl_err *err) {
    struct newest *newest = ctx;
    *newest = at_us > newest->at_us ? (struct newest){at_us, b->database} : *newest;
    return KL_OK;
}

enum kl_rc kl__schedule_check_own(
    struct kl_engine *e, const struct kl_backup_schedule *s, const struct kl_deadline *until, struct kl_err *err) {
    KL_TRY(kl__copied_check(e, KL__INHERITED_SCHEDULE, s->name, err));
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(e, &h, err));
    char directory[KL__OWN_DIRECTORY_BYTES];
    KL_TRY(kl__own_directory(e, directory, err));
    if (directory[0] == '\0') {
        return KL_OK;
    }

    /* The backups reveal another database even if the location is spelled differently. */
    struct newest newest = {0};
    uint64_t own_id;
    KL_TRY(kl__database_id(e, &own_id, err));
    KL_TRY(kl__schedule_each_backup(e, s, note_newest, &newest, until, err));
    bool has_foreign_backup = newest.database != 0 && newest.database != own_id, is_inherited = false;

    kl_autofree char *written = kl_xprintf("%.*s", KL_FMT(s->location)), *location = resolve(e, written);
    const struct kl_backup_schedule resolved = {.name = s->name, .location = kl_slice_str(location)};
    for (const struct kl__inherited *x = h.all; x < h.all + h.n; x++) {
        kl_autofree char *inherited = resolve(e, x->location);
        const struct kl__inherited other = {.kind = x->kind, .location = inherited, .name = x->name};
        is_inherited |= !kl__origin_is_gone(&x->origin) && kl__inherited_is_schedule(&other, &resolved);
        has_foreign_backup &= !kl__origin_is_gone(&x->origin) || x->origin.id != newest.database;
    }
    if (!is_inherited && !has_foreign_backup) {
        return KL_OK;
    }
    if (!is_inherited) {
        kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "another database has made the newest backup of schedule \"%.*s\" in \"%.*s\"", KL_FMT(s->name),
            KL_FMT(s->location));
        kl_err_hint(err, "Replace the schedule with one that has another name or location.");
        return KL_E_EXEC;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the original database may still run backup schedule \"%.*s\" in \"%.*s\"", KL_FMT(s->name),
        KL_FMT(s->location));
    kl_err_hint(err, "Create a schedule with another name or location. If the original database will never run again, "
                     "use ALTER ORIGINAL IS GONE instead.");
    return KL_E_EXEC;
}
