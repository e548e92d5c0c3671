/* Stores the audit log in the meta column family.
 *
 *   key     KL_META_AUDIT u8 | microseconds since 1970 u64 be | number u32 be
 *   value   version u8 (1) | flags u8 (1 details, 2 ip, 4 subject) | s actor | s action | s target
 *           | [s details] | [s ip] | [s subject]                                  s: varint length, bytes
 *
 * A change to the catalog or to a user is committed in the same batch as its audit record, so neither exists without
 * the other. Entries for operations that change nothing (such as EXECUTE AS USER and SHOW) are posted to the metadata
 * writer thread and share a batch with other commands.
 *
 * If posted entries with the same actor, action, target and details repeat within a minute, only the first is recorded.
 * The next such entry after that minute states how many were omitted.
 *
 * The log keeps entries for 90 days, and at most 100,000 of them. A sweep removes the rest with a range deletion. */
#include "modules/users/audit.h"
#include "modules/users/guests.h"
#include "modules/users/users.h"
#include "storage/rpc/peer_requests.h"
#include "storage/writer/module.h"
#include "storage/writer/pool.h"
#include "storage/writer/ranges.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#define TARGET "audit"
#define FORMAT 1
#define KEY_BYTES 13
#define KEEP_DAYS 90
#define KEEP_ENTRIES 100000

enum { HAS_DETAILS = 1, HAS_IP = 2, HAS_SUBJECT = 4 };

static _Atomic uint32_t next_number; /* counter that numbers the audit log entries; incremented from any thread */

struct posted {
    struct kl__cmd cmd;
    struct kl_arena arena;
    struct kl__audit_entry entry;
};

/* ---- records ---- */

static struct kl_slice make_key(int64_t us, uint32_t number, char key[KEY_BYTES]) {
    uint64_t time = __builtin_bswap64((uint64_t)us);
    uint32_t n = __builtin_bswap32(number);
    key[0] = KL_META_AUDIT;
    memcpy(key + 1, &time, 8);
    memcpy(key + 9, &n, 4);
    return kl_slice(key, KEY_BYTES);
}

static void put_optional(struct kl_buf *out, struct kl_slice s) {
    if (s.len > 0) {
        kl_buf_lstr(out, kl_utf8_cut(s, KL__AUDIT_TEXT_MAX));
    }
}

/* Encodes an entry and adds it to the batch under the key for `us` and `number`. */
static void put_record(struct kl_batch *b, const struct kl__audit_entry *e, int64_t us, uint32_t number) {
    char key[KEY_BYTES];
    struct kl_buf rec = {0};
    kl_buf_u8(&rec, FORMAT);
    kl_buf_u8(&rec,
        (uint8_t)((e->details.len ? HAS_DETAILS : 0) | (e->ip.len ? HAS_IP : 0) | (e->subject.len ? HAS_SUBJECT : 0)));
    kl_buf_lstr(&rec, kl_utf8_cut(e->actor, KL__AUDIT_TEXT_MAX));
    kl_buf_lstr(&rec, kl_utf8_cut(e->action, KL__AUDIT_TEXT_MAX));
    kl_buf_lstr(&rec, kl_utf8_cut(e->target, KL__AUDIT_TEXT_MAX));
    put_optional(&rec, e->details);
    put_optional(&rec, e->ip);
    put_optional(&rec, e->subject);
    KL_ASSERT(!rec.failed);
    kl_batch_put(b, KL_CF_META, make_key(us, number, key), kl_buf_view(&rec));
    kl_buf_deinit(&rec);
}

void kl__audit(struct kl_batch *b, const struct kl__audit_entry *e) {
    put_record(b, e, e->us != 0 ? e->us : kl_clock_wall_us(), atomic_fetch_add(&next_number, 1));
}

static struct kl_slice get_optional(struct kl_reader *r, bool is_present) {
    return is_present ? kl_read_lstr(r) : KL_SLICE_NONE;
}

enum kl_rc kl__audit_decode(struct kl_slice key, struct kl_slice rec, struct kl__audit_entry *ret, struct kl_err *err) {
    struct kl_reader k, v;
    kl_reader_init(&k, kl_slice_from(key, 1));
    kl_reader_init(&v, rec);
    ret->us = (int64_t)kl_read_be64(&k);
    ret->number = kl_read_be32(&k);
    uint8_t format = kl_read_u8(&v), flags = kl_read_u8(&v);
    ret->actor = kl_read_lstr(&v);
    ret->action = kl_read_lstr(&v);
    ret->target = kl_read_lstr(&v);
    ret->details = get_optional(&v, flags & HAS_DETAILS);
    ret->ip = get_optional(&v, flags & HAS_IP);
    ret->subject = get_optional(&v, flags & HAS_SUBJECT);
    if (k.failed || v.failed || k.ptr != k.end || v.ptr != v.end || format != FORMAT) {
        return kl_fail(err, KL_E_CORRUPT, "an audit log record is corrupt");
    }
    return KL_OK;
}

struct kl_slice kl__audit_id(const struct kl__audit_entry *e, char out[KL__AUDIT_ID_BYTES]) {
    /* The entry number restarts with the process, so the microseconds within the millisecond are included to keep the
     * id unique. */
    int n = snprintf(
        out, KL__AUDIT_ID_BYTES, "audit_%lld_%03x%08x", (long long)(e->us / 1000), (unsigned)(e->us % 1000), e->number);
    return kl_slice(out, (size_t)n);
}

enum kl_rc kl__audit_each(struct kl_engine *e, kl__audit_visit *visit, void *ctx, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_AUDIT, NULL);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__audit_entry entry;
        rc = kl__audit_decode(kl_iter_key(it), kl_iter_value(it), &entry, err);
        if (rc == KL_OK) {
            rc = visit(ctx, &entry, err);
        }
    }
    return kl_iter_end(it, rc, err);
}

/* ---- entries that are committed on their own ---- */

static enum kl_rc apply_posted(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    (void)w;
    kl__audit(s->batch, &KL_CONTAINER_OF(c, struct posted, cmd)->entry);
    return KL_OK;
}

static void free_posted(struct posted *p) {
    kl_arena_deinit(&p->arena);
    free(p);
}

/* ---- entries forwarded by a follower: s actor | s action | s target | s details | s ip | s subject ---- */

static void forward_to_leader(struct kl_engine *engine, const struct kl__audit_entry *e) {
    const struct kl_slice texts[] = {e->actor, e->action, e->target, e->details, e->ip, e->subject};
    struct kl_buf b = {0};
    kl_autofree char *fallback_message =
        kl_xprintf("%.*s of %.*s by %.*s is recorded only in this server log, not in system.audit_log",
            KL_FMT(e->action), KL_FMT(e->target), KL_FMT(e->actor));
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        kl_buf_lstr(&b, texts[i]);
    }
    kl__notify_leader(engine, &kl__audit_peer_source, kl_buf_view(&b), fallback_message);
    kl_buf_deinit(&b);
}

static enum kl_rc handle_forwarded(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl__audit_entry e = {0};
    struct kl_slice *texts[] = {&e.actor, &e.action, &e.target, &e.details, &e.ip, &e.subject};
    struct kl_reader r;
    kl_reader_init(&r, request);
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        *texts[i] = kl_read_lstr(&r);
    }
    KL_TRY(kl__check_read(&r, err));
    return kl__audit_sync(ctx, &e, err);
}

const struct kl_peer_source kl__audit_peer_source = {.kind = TARGET, .handle = handle_forwarded};

static void finish_posted(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct posted *p = KL_CONTAINER_OF(c, struct posted, cmd);
    const struct kl__audit_entry *e = &p->entry;
    if (c->rc == KL_E_NOT_LEADER || c->rc == KL_E_COMMIT_UNKNOWN) {
        forward_to_leader(c->engine, e);
    } else if (c->rc != KL_OK) {
        kl_log_error(TARGET, "%.*s was not recorded: %s", KL_FMT(e->action), c->err.msg);
    }
    free_posted(p);
}

struct awaited_entry {
    struct kl__awaited awaited;
    const struct kl__audit_entry *entry;
};

static enum kl_rc apply_awaited(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    (void)w;
    kl__audit(s->batch, KL_CONTAINER_OF(c, struct awaited_entry, awaited.cmd)->entry);
    return KL_OK;
}

enum kl_rc kl__audit_sync(struct kl_engine *e, const struct kl__audit_entry *entry, struct kl_err *err) {
    struct awaited_entry a = {.entry = entry};
    kl__awaited_init(&a.awaited, e, KL_SHARD_META, apply_awaited);
    return kl__awaited_end(&a.awaited, kl__cmd_post(&a.awaited.cmd), err);
}

/* ---- deduplication of repeated entries ---- */

#define ALL_USERS_ACTION "EXECUTE_AS_ALL_USERS"

/* Interval within which repeated audit entries are suppressed, so that a service that runs every statement as one of
 * its users does not write a record for each statement. Only the first entry is recorded, and the next recorded entry
 * states how many were omitted. A hash collision evicts an entry from the table of recent entries, which only causes an
 * extra record. */
#define REPEAT_US ((int64_t)60 * 1000000)
#define SWEEP_AFTER 50000 /* number of posted audit records that triggers an early sweep of the audit log */

static struct {
    pthread_mutex_t lock; /* leaf lock: no other lock is acquired while it is held */
    struct {
        uint64_t hash;
        int64_t us;
        uint32_t more;
    } seen[4096];    /* recently recorded entries, indexed by hash; protected by lock */
    uint32_t posted; /* number of records posted since the last early sweep; protected by lock */
} recent = {.lock = PTHREAD_MUTEX_INITIALIZER};

static uint64_t hash_of(const struct kl_engine *e, const struct kl__audit_entry *entry) {
    const struct kl_slice texts[] = {entry->actor, entry->action, entry->target, entry->details};
    uint64_t h = (uint64_t)(uintptr_t)e;
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        h = (h ^ kl_slice_hash(texts[i])) * 0x9e3779b97f4a7c15ull;
    }
    return h;
}

/* Returns true if the entry should be recorded, and false if it repeats a recent one. Sets *ret_more to the number of
 * identical entries omitted so far, and *ret_sweep to true if a sweep should run now. */
static bool should_record(
    struct kl_engine *e, const struct kl__audit_entry *entry, int64_t now_us, uint32_t *ret_more, bool *ret_sweep) {
    uint64_t h = hash_of(e, entry);
    pthread_mutex_lock(&recent.lock);
    size_t i = (h >> 32) % KL_LEN(recent.seen);
    bool same = recent.seen[i].hash == h;
    bool due = !same || now_us - recent.seen[i].us >= REPEAT_US || now_us < recent.seen[i].us ||
               kl_slice_eq_str(entry->action, ALL_USERS_ACTION);
    *ret_more = same ? recent.seen[i].more : 0;
    recent.seen[i].more = due ? 0 : recent.seen[i].more + 1;
    if (due) {
        recent.seen[i].hash = h;
        recent.seen[i].us = now_us;
        recent.posted++;
    }
    *ret_sweep = recent.posted >= SWEEP_AFTER;
    recent.posted = *ret_sweep ? 0 : recent.posted;
    pthread_mutex_unlock(&recent.lock);
    return due;
}

void kl__audit_post(struct kl_engine *e, const struct kl__audit_entry *entry) {
    char counted[128];
    uint32_t more;
    bool sweep;
    if (!should_record(e, entry, kl_clock_wall_us(), &more, &sweep)) {
        return;
    }
    if (sweep) {
        kl__timer_run_now(e, kl__audit_sweep);
    }
    struct kl__audit_entry with_count = *entry;
    if (more > 0) {
        int n = snprintf(counted, sizeof(counted), "%.*s (%u more since the last entry)",
            (int)KL_MIN(entry->details.len, (size_t)60), entry->details.ptr ? entry->details.ptr : "", more);
        with_count.details = kl_slice(counted, (size_t)n);
        entry = &with_count;
    }
    struct posted *p = kl_xcalloc(1, sizeof(*p));
    kl_arena_init(&p->arena, 16 * KL__AUDIT_TEXT_MAX);
    p->entry = *entry;
    p->entry.us = kl_clock_wall_us();
    struct kl_slice *texts[] = {
        &p->entry.actor, &p->entry.action, &p->entry.target, &p->entry.details, &p->entry.ip, &p->entry.subject};
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        if (texts[i]->ptr != NULL) {
            *texts[i] = kl_arena_dup(&p->arena, kl_utf8_cut(*texts[i], KL__AUDIT_TEXT_MAX));
        }
    }
    p->cmd = (struct kl__cmd){.engine = e, .shard = KL_SHARD_META, .apply = apply_posted, .finish = finish_posted};
    if (kl__cmd_post(&p->cmd) != KL_OK) {
        kl_log_error(TARGET, "%.*s was not recorded: the server is overloaded or shutting down", KL_FMT(entry->action));
        free_posted(p);
    }
}

/* ---- entries for statements ---- */

static struct kl_slice print_target(struct kl_arena *arena, const char *prefix, struct kl_slice name) {
    const char *s = kl_arena_printf(arena, "%s%.*s", prefix, KL_FMT(name));
    return s != NULL ? kl_slice_str(s) : name;
}

static struct kl_slice print_qualified(struct kl_arena *arena, struct kl_slice ns, struct kl_slice name) {
    const char *s = kl_arena_printf(arena, "%.*s.%.*s", KL_FMT(ns), KL_FMT(name));
    return s != NULL ? kl_slice_str(s) : name;
}

/* Returns the audit target of a statement, such as "user:alice" or a qualified table name. The string may be allocated
 * in the arena. */
static struct kl_slice target_of(const struct kl_plan *p, struct kl_arena *arena) {
    switch (p->kind) {
    case KL_PLAN_CREATE_USER:
    case KL_PLAN_ALTER_USER:
    case KL_PLAN_DROP_USER:
    case KL_PLAN_RESTORE_USER:
        return print_target(arena, "user:", p->user->id);
    case KL_PLAN_CREATE_NAMESPACE:
    case KL_PLAN_ALTER_NAMESPACE:
    case KL_PLAN_DROP_NAMESPACE:
        return print_target(arena, "namespace:", p->name);
    case KL_PLAN_CREATE_TABLE:
    case KL_PLAN_CREATE_TABLE_AS:
    case KL_PLAN_CREATE_VIEW:
        return print_qualified(arena, p->create->ns, p->create->name);
    case KL_PLAN_CREATE_STORAGE:
    case KL_PLAN_ALTER_STORAGE:
        return print_target(arena, "storage:", kl_slice_str(p->storage->id));
    case KL_PLAN_DROP_STORAGE:
        return print_target(arena, "storage:", p->name);
    case KL_PLAN_CREATE_TOPIC:
    case KL_PLAN_ALTER_TOPIC:
    case KL_PLAN_DROP_TOPIC:
    case KL_PLAN_CLEAR_TOPIC:
        return print_qualified(arena, p->topic->ns, p->topic->name);
    case KL_PLAN_CREATE_CONNECTOR:
    case KL_PLAN_ALTER_CONNECTOR:
    case KL_PLAN_DROP_CONNECTOR:
        return print_target(arena, "connector:", p->name);
    case KL_PLAN_KILL_LIVE:
        return print_target(arena, "live:", p->name);
    case KL_PLAN_KILL_JOB:
        return print_target(arena, "job:", p->name);
    case KL_PLAN_KILL_QUERY:
        return print_target(arena, "query:", p->name);
    case KL_PLAN_KILL_TRANSACTION:
        return print_target(arena, "transaction:", p->name);
    case KL_PLAN_KILL_SESSION:
        return print_target(arena, "session:", p->name);
    case KL_PLAN_BACKUP:
        return p->user != NULL ? print_target(arena, "user:", p->user->id) : print_target(arena, "path:", p->text);
    case KL_PLAN_ALTER_ENCRYPTION:
        return p->name.len > 0 ? print_target(arena, "keys:", p->name) : print_target(arena, "path:", p->text);
    case KL_PLAN_RESTORE:
    case KL_PLAN_VERIFY_BACKUP:
        return print_target(arena, "path:", p->text);
    case KL_PLAN_RESTORE_TABLE:
        if (p->restore_table->name.len == 0 && p->restore_table->user.len == 0) {
            return print_target(arena, "lost shards from path:", p->text);
        }
        return p->restore_table->name.len == 0 ? print_target(arena, "user:", p->restore_table->user)
                                               : print_qualified(arena, p->restore_table->ns, p->restore_table->name);
    case KL_PLAN_CREATE_BACKUP_SCHEDULE:
        return print_target(arena, "backup schedule:", p->schedule->name);
    case KL_PLAN_ALTER_BACKUP_SCHEDULE:
    case KL_PLAN_DROP_BACKUP_SCHEDULE:
        return print_target(arena, "backup schedule:", p->name);
    default:
        return p->table != NULL ? p->table->qualified : p->name;
    }
}

/* Returns the session's actor, or its user if the actor is not set, as in some sessions that the server creates
 * internally. */
static struct kl_slice actor_of(const struct kl_session *s) { return s->actor.len > 0 ? s->actor : s->user; }

bool kl__audit_of(
    const struct kl_plan *p, const struct kl_session *s, struct kl_arena *arena, struct kl__audit_entry *ret) {
    const char *action = kl_statement_info(p->kind)->audit_action;
    if (action == NULL) {
        return false;
    }
    if (p->kind == KL_PLAN_BACKUP && p->user != NULL) {
        action = "BACKUP_USER";
    }
    *ret = (struct kl__audit_entry){
        .actor = actor_of(s), .action = kl_slice_str(action), .target = target_of(p, arena), .ip = s->client_ip};
    return true;
}

void kl_engine_audit_act_as(
    struct kl_engine *e, const struct kl_session *s, enum kl_plan_kind kind, struct kl_arena *arena) {
    struct kl__audit_entry entry = {
        .actor = actor_of(s),
        .action = KL_S("EXECUTE_AS_USER"),
        .target = print_target(arena, "user:", s->user),
        .details = kl_slice_str(kl_plan_kind_name(kind)),
        .ip = s->client_ip,
        .subject = s->user,
    };
    kl__audit_post(e, &entry);
    kl__guest_note_activity(e, s->user);
}

void kl__audit_all_users(struct kl_engine *e, const struct kl_session *s, struct kl_slice sql) {
    struct kl_buf text = {0};
    kl_sql_redact(sql, KL__AUDIT_TEXT_MAX, &text);
    struct kl__audit_entry entry = {
        .actor = actor_of(s),
        .action = KL_S(ALL_USERS_ACTION),
        .target = KL_S("all users"),
        .details = kl_buf_view(&text),
        .ip = s->client_ip,
    };
    kl__audit_post(e, &entry);
    kl_buf_deinit(&text);
}

void kl__audit_denied(struct kl_engine *e, const struct kl_session *s, struct kl_slice target, struct kl_arena *arena) {
    struct kl__audit_entry entry = {
        .actor = actor_of(s),
        .action = KL_S("EXECUTE_AS_USER_DENIED"),
        .target = print_target(arena, "user:", target),
        .details = KL_S("role_not_allowed"),
        .ip = s->client_ip,
        .subject = target,
    };
    kl__audit_post(e, &entry);
}

/* ---- redaction for an erased user ---- */

struct redaction {
    struct kl__awaited awaited;
    const struct kl_map *users;
    struct kl__audit_entry *entries;
    size_t n, cap;
    struct kl_arena arena;
};

/* Collects a copy of the entry without its IP address and details, if its actor is an erased user and it has either
 * field. */
static enum kl_rc collect_redacted(void *ctx, const struct kl__audit_entry *e, struct kl_err *err) {
    struct redaction *f = ctx;
    if (kl_map_get(f->users, e->actor) == NULL || (e->ip.len == 0 && e->details.len == 0)) {
        return KL_OK;
    }
    struct kl__audit_entry redacted = {.us = e->us,
        .number = e->number,
        .actor = kl_arena_dup(&f->arena, e->actor),
        .action = kl_arena_dup(&f->arena, e->action),
        .target = kl_arena_dup(&f->arena, e->target),
        .subject = kl_arena_dup(&f->arena, e->subject)};
    KL_TRY_ALLOC(redacted.actor.ptr != NULL && redacted.action.ptr != NULL && redacted.target.ptr != NULL &&
                     (e->subject.len == 0 || redacted.subject.ptr != NULL),
        err);
    KL_GROW(f->entries, f->cap, f->n + 1);
    f->entries[f->n++] = redacted;
    return KL_OK;
}

static enum kl_rc apply_redaction(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct redaction *f = KL_CONTAINER_OF(c, struct redaction, awaited.cmd);
    (void)w;
    for (size_t i = 0; i < f->n; i++) {
        put_record(s->batch, &f->entries[i], f->entries[i].us, f->entries[i].number);
    }
    return KL_OK;
}

enum kl_rc kl__audit_redact_users(struct kl_engine *e, const struct kl_map *users, struct kl_err *err) {
    struct redaction f = {.users = users};
    kl_arena_init(&f.arena, (size_t)KEEP_ENTRIES * 2 * KL__AUDIT_TEXT_MAX);
    enum kl_rc rc = kl__audit_each(e, collect_redacted, &f, err);
    if (rc == KL_OK && f.n > 0) {
        kl__awaited_init(&f.awaited, e, KL_SHARD_META, apply_redaction);
        rc = kl__awaited_end(&f.awaited, kl__cmd_post(&f.awaited.cmd), err);
    }
    free(f.entries);
    kl_arena_deinit(&f.arena);
    return rc;
}

/* ---- retention ---- */

/* Stores the first key to retain in cut_key. Returns false if there is nothing to remove, or on an error, which is
 * returned in *ret_rc. */
static bool find_cutoff(struct kl_engine *e, char cut_key[KEY_BYTES], enum kl_rc *ret_rc, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_AUDIT, NULL);
    struct kl_slice old = make_key(kl_clock_wall_us() - KEEP_DAYS * KL_US_PER_DAY, 0, cut_key);
    bool any = false;
    kl_iter_seek_first(it);
    any = kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), old) < 0;
    kl_iter_seek_last(it);
    for (size_t n = 1; n < KEEP_ENTRIES && kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), old) >= 0; n++) {
        kl_iter_prev(it);
    }
    if (kl_iter_valid(it) && kl_iter_key(it).len == KEY_BYTES && kl_slice_cmp(kl_iter_key(it), old) > 0) {
        struct kl_slice oldest_retained = kl_iter_key(it);
        memcpy(cut_key, oldest_retained.ptr, KEY_BYTES);
        kl_iter_prev(it);
        any = kl_iter_valid(it);
    }
    *ret_rc = kl_iter_status(it, err);
    kl_iter_free(it);
    return any && *ret_rc == KL_OK;
}

void kl__audit_sweep(struct kl_engine *e) {
    char key[KEY_BYTES], from[1] = {KL_META_AUDIT};
    struct kl_err err;
    enum kl_rc rc;
    kl_err_clear(&err);
    if (find_cutoff(e, key, &rc, &err)) {
        const struct kl__range old = {KL_CF_META, kl_slice(from, 1), kl_slice(key, KEY_BYTES)};
        rc = kl__remove_ranges(e, KL_SHARD_META, &old, 1, &err);
    }
    if (rc != KL_OK) {
        kl_log_error(TARGET, "could not remove old entries: %s", err.msg);
    }
}

static enum kl_rc erase_users(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err) {
    return kl__audit_redact_users(e, users, err);
}

const struct kl__module kl__audit_module = {
    .name = "audit",
    .records = {{.id = KL_META_AUDIT}},
    .timers = {{"audit log", kl__audit_sweep, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD}},
    .services = {&kl__audit_peer_source},
    .erase_users = erase_users,
};
