/* Implements origin.h. */
#include "admin/backup/origin.h"
#include "admin/backup/schedule.h"
#include "ddl/change.h"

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
    if (key.failed || value.failed) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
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

enum kl_rc kl__origin_describe(struct kl_engine *e, kl__visit_origin_record *visit, void *ctx, struct kl_err *err) {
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
    KL_TRY(describe_self(e, &d, err));

    for (const struct kl__inherited *x = h.all; x < h.all + h.n; x++) {
        struct kl__inherited copy = *x;
        if (kl__origin_is_gone(&x->origin)) {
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

/* ---- restores ---- */

/* Decides whether a schedule of this database that equals the inherited one is its own. That is usual if two servers
 * have run the same migration on different machines. However, a restore of one of its backups shows that the location
 * is shared, so the schedule is paused. */
static enum kl_rc check_existing_schedule(struct kl__restore_run *run, struct kl_batch *batch,
    const struct kl__inherited *x, bool *ret_is_own, struct kl_err *err) {
    struct kl_backup_schedule s;
    enum kl_rc rc = kl_backup_schedule_get(batch, kl_slice_str(x->name), &run->arena, &s, err);
    if (rc != KL_OK || !kl__inherited_is_schedule(x, &s)) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }

    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(run->engine, &h, err));
    const char *slash = strrchr(run->location, '/'), *backup = slash != NULL ? slash + 1 : run->location;
    bool is_its_backup =
        strlen(backup) == s.name.len + strlen(KL__BACKUP_STAMP) && kl_slice_starts_with(kl_slice_str(backup), s.name);
    *ret_is_own = !run->is_whole || !is_its_backup || kl__schedule_origin(&h, &s) != 0;
    if (!*ret_is_own) {
        s.paused = true;
        kl_backup_schedule_put(batch, &s);
    }
    return KL_OK;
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

enum kl_rc kl__restore_inherit(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    struct kl__origin origin;
    uint64_t own_id;
    KL_TRY(find_origin(run, batch, &origin, err));
    KL_TRY(kl__database_id_assign(batch, &own_id, err));
    for (size_t i = 0; origin.id != 0 && i < run->origins.n; i++) {
        struct kl__inherited x;
        bool is_own = false;
        KL_TRY(kl__inherited_decode(run->origins.items[i].name, run->origins.items[i].record, &x, err));
        if (x.kind == KL__INHERITED_SCHEDULE) {
            KL_TRY(check_existing_schedule(run, batch, &x, &is_own, err));
        }
        if (is_own || x.origin.id == own_id) {
            continue;
        }
        if (x.kind == 0) {
            x.origin.since_us = kl_clock_wall_us();
            kl__origin_put(batch, &x.origin, false);
        } else {
            kl__inherited_put(batch, &x);
        }
    }
    return KL_OK;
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

enum kl_rc kl__restore_inherit_namespaces(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    struct kl__inherited x = {.kind = KL__INHERITED_NAMESPACE};
    KL_TRY(find_origin(run, batch, &x.origin, err));
    if (x.origin.id == 0) {
        return KL_OK;
    }
    for (size_t i = 0; i < run->namespaces.n; i++) {
        kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(run->namespaces.items[i].name));
        x.name = name;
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
    if (locations.len > 0) {
        kl__job_add_message(run->job, "use ALTER ORIGINAL to declare whether the original database still runs");
    }
}

/* ---- schedules ---- */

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

enum kl_rc kl__schedule_check_own(struct kl_engine *e, const struct kl_backup_schedule *s, struct kl_err *err) {
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(e, &h, err));
    kl_autofree char *written = kl_xprintf("%.*s", KL_FMT(s->location)), *location = resolve(e, written);
    const struct kl_backup_schedule resolved = {.name = s->name, .location = kl_slice_str(location)};
    bool is_foreign = false;
    for (struct kl__inherited *x = h.all; x < h.all + h.n; x++) {
        kl_autofree char *inherited = resolve(e, x->location);
        const struct kl__inherited other = {.kind = x->kind, .location = inherited, .name = x->name};
        is_foreign |= !kl__origin_is_gone(&x->origin) && kl__inherited_is_schedule(&other, &resolved);
    }
    if (!is_foreign) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the original database may still run backup schedule \"%.*s\" in \"%.*s\"", KL_FMT(s->name),
        KL_FMT(s->location));
    kl_err_hint(err, "Create a schedule with another name or location. If the original database will never run again, "
                     "use ALTER ORIGINAL IS GONE instead.");
    return KL_E_EXEC;
}
