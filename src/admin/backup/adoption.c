/* ALTER ORIGINAL, which declares whether a restored backup's database still runs (storage/files/origins.h), and the
 * job that adopts the locations of one that is gone.
 *
 * The statement commits the state ADOPTING before it starts the job. Every erasure that begins later therefore handles
 * the adopted files itself, and the job finds the records of all earlier ones. Each step is idempotent. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/origin.h"
#include "admin/backup/schedule.h"
#include "ddl/ddl.h"
#include "modules/cron/jobs.h"
#include "modules/state.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/keyring.h"
#include "storage/files/adopted_files.h"
#include "storage/files/copied_directory.h"
#include "storage/files/storage_token.h"
#include "storage/writer/identity_keys.h"
#include "storage/writer/timers.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#define ID_BYTES 17
#define SCHEDULES_BYTES ((size_t)64 << 20)

struct state_change {
    struct kl__awaited awaited;
    struct kl__origin origin;
    struct kl_buf copy; /* the record that makes this data directory a copy, or empty */
};

static enum kl_rc apply_state(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__origin *origin = &KL_CONTAINER_OF(c, struct state_change, awaited.cmd)->origin;
    KL_TRY(kl__origin_is_gone(origin) ? kl__fate_put(s->batch, KL__FATE_SUCCESSOR, &c->err) : KL_OK);
    kl__origin_put(s->batch, origin, true);
    return KL_OK;
}

static enum kl_rc set_state(
    struct kl_engine *e, struct kl__origin origin, enum kl__origin_state state, struct kl_err *err) {
    struct state_change x = {.origin = origin};
    x.origin.state = state;
    kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply_state);
    return kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
}

static enum kl_rc apply_copy_state(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct state_change *x = KL_CONTAINER_OF(c, struct state_change, awaited.cmd);
    const bool is_gone = kl__origin_is_gone(&x->origin);
    if (x->copy.len > 0) {
        kl_batch_put(s->batch, KL_CF_META, KL__COPIED_DIRECTORY_KEY, kl_buf_view(&x->copy));
    }
    if (is_gone) {
        kl__tokens_adopt(s->batch);
    }
    return kl__copied_declare(s->batch, is_gone, &c->err);
}

/* Commits the declaration about the original of a copied data directory. It needs no job, because this database has
 * records of the files, and its erasures keep retrying until they can delete them. A server that disputes a
 * storage counts as such an original, although the copy was not detected. */
static enum kl_rc set_copy_state(
    struct kl_engine *e, enum kl__origin_state state, bool is_detected, struct kl_err *err) {
    struct state_change x = {.origin.state = state};
    enum kl_rc rc = is_detected ? KL_OK : kl__copied_describe(e, &x.copy, err);
    if (rc == KL_OK) {
        kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply_copy_state);
        rc = kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
    }
    kl_buf_deinit(&x.copy);
    kl__timer_run_now(e, kl__tokens_tick);
    return rc;
}

/* ---- the job ---- */

struct adoption {
    struct kl_engine *engine;
    struct kl__inheritance inheritance;
    struct kl__backup_location allowed;
    struct kl_deadline until;
    struct kl_map names; /* the ids and aliases of the erased users */
};

static void adoption_free(struct adoption **a) {
    kl__inheritance_deinit(&(*a)->inheritance);
    kl_map_deinit(&(*a)->names);
    free(*a);
}

static enum kl_rc adopt_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct adoption *a = ctx;
    if (kl__schedule_origin(&a->inheritance, s) != KL__ORIGIN_ADOPTING) {
        return KL_OK;
    }
    KL_TRY(kl__schedule_check_own(a->engine, s, &a->until, err)); /* another copy may have adopted it first */
    return kl__schedule_adopt_backups(a->engine, s, &a->until, err);
}

static enum kl_rc add_erased_user(void *ctx, const struct kl__erasure *x) {
    struct adoption *a = ctx;
    kl_map_put(&a->names, x->user, a);
    return KL_OK;
}

/* Finishes the earlier erasures in an inherited storage. */
static enum kl_rc adopt_storage(const struct adoption *a, const struct kl__inherited *x, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(a->engine->options.catalog);
    const struct kl_storage *s = kl__inherited_storage(a->engine, cat, x);
    if (s == NULL) {
        return kl_fail(err, KL_E_EXEC,
            "no storage has the location \"%s\"; register it with CREATE STORAGE, and repeat the statement",
            x->location);
    }
    struct kl__file_erasure files = {.engine = a->engine, .storage = s, .until = &a->until};
    KL_TRY(kl__erase_adopted_files(&files, &a->names, err));
    if (files.may_remain) {
        kl_log_warn("backup", "storage \"%s\" may keep old versions of the files of erased users", s->id);
    }
    return KL_OK;
}

static void note_keyring_file(void *ctx, bool is_root, uint64_t id, struct kl_slice bytes) { *(bool *)ctx = true; }

/* Fails if the original's keyring still exists, because erasures here cannot destroy the keys in it. */
static enum kl_rc check_keyring(const struct adoption *a, const struct kl__inherited *x, struct kl_err *err) {
    struct kl__keyring_status own = {0};
    char found[KL_BACKUP_PATH_MAX], absolute[KL_BACKUP_PATH_MAX];
    const char *location = found;
    KL_TRY(kl__backup_find_location(a->engine, &a->allowed.rules, kl_slice_str(x->location), found, err));
    if (!kl__backup_is_remote(found)) {
        KL_TRY(kl_backup__absolute(&a->allowed.rules, found, absolute, err));
        location = absolute;
    }
    if (a->engine->modules->keyring != NULL) {
        KL_TRY(kl__keyring_status(a->engine->modules->keyring, &own, err));
    }
    if (strcmp(own.locations.current, location) == 0 || (location == absolute && !kl_path_exists(location))) {
        return KL_OK;
    }

    bool exists = false;
    KL_TRY(kl__keyring_read(a->engine, location, a->until.cancelled, note_keyring_file, &exists, err));
    if (exists) {
        return kl_fail(err, KL_E_EXEC,
            "erasures cannot change the original's keyring in \"%s\"; take it over with ALTER ENCRYPTION SET KEYRING "
            "TO ... REPLACE, and repeat the statement",
            x->location);
    }
    return KL_OK;
}

/* Runs the adoption job, whose subject is the origin's id. */
static enum kl_rc run_adoption(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    __attribute__((cleanup(adoption_free))) struct adoption *a = kl_xcalloc(1, sizeof(*a));
    const uint64_t id = strtoull(kl__job_subject(job), NULL, 16);
    a->engine = e;
    a->until.cancelled = kl__job_stop(job);
    KL_TRY(kl__inheritance_read(e, &a->inheritance, err));
    KL_TRY(kl__backup_location(e, &a->allowed, err));

    /* Schedules come first, so that their retention continues even if a storage is unavailable. */
    kl_auto_arena arena;
    kl_arena_init(&arena, SCHEDULES_BYTES);
    kl__job_set_message(job, "Adopting the backups of schedules");
    KL_TRY(kl_backup_schedules_each(e->options.store, NULL, &arena, adopt_schedule, a, err));
    KL_TRY(e->modules->resume_jobs_of(e, id, err)); /* only now, because another copy may be running them */

    KL_TRY(kl__erasures_each(e, add_erased_user, a, err));
    size_t n_users = a->names.count;
    KL_TRY(kl__erased_aliases(e, &a->names, err));
    const struct kl__origin *origin = NULL;
    for (const struct kl__inherited *x = a->inheritance.all; x < a->inheritance.all + a->inheritance.n; x++) {
        if (x->origin.id != id) {
            continue;
        }
        origin = &x->origin;
        kl__job_set_message(job, "Adopting %s", x->location);
        KL_TRY(x->kind == KL__INHERITED_STORAGE ? adopt_storage(a, x, err) : KL_OK);
        KL_TRY(x->kind == KL__INHERITED_KEYRING ? check_keyring(a, x, err) : KL_OK);
    }
    KL_TRY(origin != NULL ? set_state(e, *origin, KL__ORIGIN_ADOPTED, err) : KL_OK);
    kl__job_set_message(job, "Adopted the original's locations, and erased %zu user(s) there", n_users);
    return KL_OK;
}

const struct kl__job_kind kl__adoption_kind = {
    .name = "adoption", .prefix = "AD", .max_concurrent = 1, .retried = true, .run = run_adoption};

/* ---- the statement ---- */

/* Finds the origin that the statement names. Without a name, only one may be undecided, or else be the only one. */
static enum kl_rc choose_origin(struct kl_engine *e, const struct kl__inheritance *h, struct kl_slice name,
    struct kl__origin *ret, struct kl_err *err) {
    kl_auto_buf ids = {0};
    size_t n_named = 0, n_pending = 0;
    for (const struct kl__inherited *x = h->all; x < h->all + h->n; x++) {
        char id[ID_BYTES];
        snprintf(id, sizeof(id), "%016" PRIx64, x->origin.id);
        /* Namespaces are last, so an origin that begins with one has no location, and matters only to its jobs. */
        bool is_first = x == h->all || x[-1].origin.id != x->origin.id;
        if (!is_first || x->origin.id == 0 || (name.len > 0 && !kl_slice_ieq_str(name, id)) ||
            (x->kind == KL__INHERITED_NAMESPACE && !kl__cron_waits_for(e, x->origin.id))) {
            continue;
        }
        bool is_pending = x->origin.state == KL__ORIGIN_UNDECIDED || x->origin.state == KL__ORIGIN_ADOPTING;
        *ret = is_pending || n_pending == 0 ? x->origin : *ret;
        n_pending += is_pending;
        kl_buf_printf(&ids, "%s'%s'", n_named++ > 0 ? ", " : "", id);
    }
    if (n_named == 1 || n_pending == 1) {
        return KL_OK;
    }
    if (n_named == 0 && name.len > 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "original database \"%.*s\" does not exist", KL_FMT(name));
    }
    if (n_named == 0) {
        return kl_fail(err, KL_E_EXEC, "this database has inherited no location from another one");
    }
    kl_fail(err, KL_E_EXEC, "this database has several originals: %.*s", KL_FMT(kl_buf_view(&ids)));
    kl_err_hint(err, "Write the id after ORIGINAL. system.problems shows the locations of each undecided one.");
    return KL_E_EXEC;
}

/* Commits the declaration, starts the adoption if there is one, and sets the statement's message. */
static enum kl_rc alter_original(struct kl__ddl *d, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    const struct kl_plan *plan = d->stmt->bound.plan;
    kl__auto_inheritance h;
    struct kl__origin origin = {0};
    KL_TRY(kl__inheritance_read(e, &h, err));
    const struct kl__origin copied = kl__copied_origin(e, NULL);
    if (copied.id != 0) {
        KL_GROW(h.all, h.capacity, h.n + 1);
        h.all[h.n++] = (struct kl__inherited){.origin = copied, .kind = KL__INHERITED_STORAGE};
    }
    char id[ID_BYTES], job[KL__JOB_ID_BYTES];
    const struct kl__origin disputed = kl__disputed_origin(e);
    snprintf(id, sizeof(id), "%016" PRIx64, disputed.id);
    if (disputed.state != 0 || kl_slice_ieq_str(plan->name, id)) {
        KL_GROW(h.all, h.capacity, h.n + 1);
        h.all[h.n++] = (struct kl__inherited){.origin = disputed, .kind = KL__INHERITED_STORAGE};
    }
    KL_TRY(choose_origin(e, &h, plan->name, &origin, err));
    snprintf(id, sizeof(id), "%016" PRIx64, origin.id);
    if (plan->kind == KL_PLAN_ORIGINAL_IS_GONE && origin.state == KL__ORIGIN_RUNNING && plan->name.len == 0) {
        kl_fail(err, KL_E_EXEC, "original database \"%s\" is recorded as running", id);
        kl_err_hint(err, "If it will never run again, use ALTER ORIGINAL '%s' IS GONE.", id);
        return KL_E_EXEC;
    }
    kl_autofree char *key = kl_xprintf("adoption-%s", id);
    if (kl__job_is_active(e, kl_slice_str(key))) {
        return kl_fail(err, KL_E_EXISTS, "the locations of original database \"%s\" are being adopted", id);
    }

    struct kl__audit_entry audit;
    kl__audit_of(plan, &d->stmt->session, d->run->request->arena, &audit);
    KL_TRY(kl__audit_sync(e, &audit, err));
    if (origin.id == copied.id || origin.id == disputed.id) {
        bool is_gone = plan->kind == KL_PLAN_ORIGINAL_IS_GONE;
        KL_TRY(set_copy_state(e, is_gone ? KL__ORIGIN_ADOPTED : KL__ORIGIN_RUNNING, origin.id == copied.id, err));
        if (!is_gone) {
            snprintf(id, sizeof(id), "%016" PRIx64, kl__copied_origin(e, NULL).id);
        }
        kl__ddl_set_message(
            d, "The locations of original database '%s' %s", id, is_gone ? "were adopted" : "will not be changed");
        return KL_OK;
    }
    if (plan->kind == KL_PLAN_ORIGINAL_IS_RUNNING) {
        uint64_t own_id;
        KL_TRY(kl__database_id(e, &own_id, err));
        KL_TRY(set_state(e, origin, KL__ORIGIN_RUNNING, err));
        kl__ddl_set_message(d,
            "The locations of original database '%s' will not be changed. This database has the id '%016" PRIx64 "'",
            id, own_id);
        return KL_OK;
    }
    KL_TRY(set_state(e, origin, KL__ORIGIN_ADOPTING, err));
    kl_autofree char *parameters = kl_xprintf("{\"original\":\"%s\"}", id);
    const struct kl__job_request request = {.kind = "adoption",
        .subject = kl_slice_str(id),
        .parameters = kl_slice_str(parameters),
        .key = kl_slice_str(key)};
    KL_TRY(kl__job_submit(e, &request, job, err));
    kl__ddl_set_message(d, "Adoption started. Job ID: %s", job);
    return kl__run_add_job(d->run, job, err);
}

static void run_in_pool(struct kl__ddl *d) {
    kl_err_clear(d->run->err);
    kl_pool_wait_begin();
    enum kl_rc rc = alter_original(d, d->run->err);
    kl_pool_wait_end();
    kl__ddl_finish(d, rc);
}

void kl__alter_original_start(struct kl__run *r, struct kl__stmt *s) {
    struct kl__ddl *d = kl__ddl_new(r, s);
    if (d != NULL) {
        kl__ddl_to_pool(d, run_in_pool);
    }
}
