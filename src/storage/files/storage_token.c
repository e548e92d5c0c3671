/* Implements storage_token.h.
 *
 * A value is committed before it is written, and stays acceptable until a later one has been read back. Neither a crash
 * nor a late write can therefore leave an unknown value. The values are kept for each node, because each may have its
 * own directory. A value is compared inside a commit, so a deposed leader cannot dispute its successor's token.
 *
 * A token's name is a hash of the identities of the data directory and of the storage, plus the group. A copy derives
 * the same name even if it is older than the token, and a restored or unrelated database derives another.
 *
 *   Key:    KL_META_GARBAGE u8 | KL__TOKEN_SHARD u16 | storage id
 *   Value:  version u8 (1) | name u64 le | decision, last renewal, end of the wait and start of the dispute, each
 *           i64 le | (node u16 le | value u64 le), ... with the oldest first
 *
 *   Key:    KL_META_ORIGIN u8 | 'g'
 *   Value:  version u8 (1) | time of the last ALTER ORIGINAL IS GONE i64 le, which is called the decision
 *
 * The times are in microseconds. The token's text is its value in decimal, or "disputed". */
#include "storage/files/storage_token.h"
#include "base/format.h"
#include "kv/sync.h"
#include "object_store/token.h"
#include "storage/files/copied_directory.h"
#include "storage/files/garbage_internal.h"
#include "storage/files/storages.h"
#include "storage/rpc/peers.h"
#include "storage/writer/module.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <xxhash.h>

#define TARGET "storage"
#define VERSION 1
#define DISPUTED "disputed"
#define RENEW_US (3600 * KL_US_PER_SEC)
#define WAIT_US (2 * RENEW_US) /* the time in which a running server certainly reads the token */
#define REQUEST_MS 10000
#define ATTEMPTS 3
#define VALUES_MAX 128
#define UNCONFIRMED_MAX 8 /* values of one node that are remembered in case their writes arrive late */
#define DECISION_KEY kl_slice((const char[]){KL_META_ORIGIN, 'g'}, 2)

struct record {
    uint64_t name;
    int64_t decision_us, renewed_us, waits_until_us, disputed_us;
    size_t n;
    struct written {
        uint16_t node;
        uint64_t value;
    } values[VALUES_MAX];
};

/* A storage's token, and this group's record of it. */
struct token {
    struct kl_engine *engine;
    const char *storage_id;
    uint64_t name;        /* 0 if the storage needs no token */
    int64_t decision_us;  /* the current decision, or 0 */
    struct record record; /* zeros if there is none */
};

/* ---- records ---- */

static struct kl_slice record_key(const char *storage_id, struct kl_buf *out) {
    kl_buf_u8(out, KL_META_GARBAGE);
    kl_buf_be16(out, KL__TOKEN_SHARD);
    kl_buf_puts(out, storage_id);
    return kl_buf_view(out);
}

/* Replaces the contents of `out` with a record of the metadata, which is empty if the record is missing. */
static enum kl_rc read_value(struct kl_engine *e, struct kl_slice key, struct kl_buf *out, struct kl_err *err) {
    kl_auto_pinned found = {0};
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, key, &found, err);
    kl_buf_clear(out);
    kl_buf_slice(out, rc == KL_OK ? found.value : KL_SLICE_NONE);
    return kl_ignore_missing(rc);
}

static enum kl_rc database_hash(struct kl_engine *e, uint64_t *ret, struct kl_err *err) {
    kl_auto_buf identity = {0};
    KL_TRY(read_value(e, kl_slice((const char[]){KL_META_IDENTITY}, 1), &identity, err));
    *ret = XXH3_64bits(identity.data, identity.len) | 1;
    return KL_OK;
}

/* Decodes a record whose values extend to its end. Returns KL_E_CORRUPT if its header is invalid. */
static enum kl_rc decode_record(struct kl_slice value, struct record *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, value);
    bool is_known = kl_read_u8(&r) == VERSION;
    ret->name = kl_read_le64(&r);
    ret->decision_us = (int64_t)kl_read_le64(&r);
    ret->renewed_us = (int64_t)kl_read_le64(&r);
    ret->waits_until_us = (int64_t)kl_read_le64(&r);
    ret->disputed_us = (int64_t)kl_read_le64(&r);
    if (!is_known || r.failed) {
        return kl_fail(err, KL_E_CORRUPT, "the record of a storage's token is corrupt");
    }
    for (ret->n = 0; ret->n < VALUES_MAX; ret->n++) {
        ret->values[ret->n].node = kl_read_le16(&r);
        ret->values[ret->n].value = kl_read_le64(&r);
        if (r.failed) {
            break;
        }
    }
    return KL_OK;
}

static void encode_record(const struct record *r, struct kl_buf *out) {
    kl_buf_u8(out, VERSION);
    kl_buf_le64(out, r->name);
    kl_buf_le64(out, (uint64_t)r->decision_us);
    kl_buf_le64(out, (uint64_t)r->renewed_us);
    kl_buf_le64(out, (uint64_t)r->waits_until_us);
    kl_buf_le64(out, (uint64_t)r->disputed_us);
    for (size_t i = 0; i < r->n; i++) {
        kl_buf_le16(out, r->values[i].node);
        kl_buf_le64(out, r->values[i].value);
    }
}

bool kl__storage_is_shared(struct kl_engine *e, const char *id) {
    return strcmp(id, "local") != 0 || kl__garbage_state_of(e)->is_local_shared;
}

/* Reads the state of a storage's token from the store. A detected copy has no token in its original's storages. */
static enum kl_rc load_token(struct kl_engine *e, const char *storage_id, struct token *ret, struct kl_err *err) {
    *ret = (struct token){.engine = e, .storage_id = storage_id};
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_storage *s = kl_cat_storage(cat, kl_slice_str(storage_id));
    if (s == NULL || !KL_WRITES(KL_FORMAT_0_4) || !kl__storage_is_shared(e, storage_id) ||
        kl__copied_shares(e, KL__INHERITED_STORAGE, kl_slice_str(kl__storage_base(e, s)))) {
        return KL_OK;
    }

    uint64_t database;
    KL_TRY(database_hash(e, &database, err));
    int64_t created_us = strcmp(s->id, "local") == 0 ? 0 : s->created_us; /* that of `local` can differ between nodes */
    ret->name = XXH3_64bits_withSeed(s->id, strlen(s->id), database + (uint64_t)created_us) << 16 | UINT64_C(1) << 15;
    ret->name += kl__own_group(e);

    kl_auto_buf key = {0};
    kl_auto_buf value = {0};
    struct kl_reader r;
    KL_TRY(read_value(e, DECISION_KEY, &value, err));
    kl_reader_init(&r, kl_buf_view(&value));
    ret->decision_us = kl_read_u8(&r) == VERSION ? (int64_t)kl_read_le64(&r) : 0;

    KL_TRY(read_value(e, record_key(storage_id, &key), &value, err));
    KL_TRY(value.len > 0 ? decode_record(kl_buf_view(&value), &ret->record, err) : KL_OK);
    if (ret->record.name != ret->name) { /* it is that of a dropped storage */
        ret->record = (struct record){0};
    }
    return KL_OK;
}

static bool is_disputed(const struct token *t) {
    return t->record.disputed_us != 0 && t->record.decision_us == t->decision_us;
}

/* Returns true if an administrator has declared the other server gone since the last renewal. */
static bool may_adopt(const struct token *t) {
    return t->record.name != 0 ? t->record.decision_us != t->decision_us
                               : llabs(kl_clock_wall_us() - t->decision_us) < RENEW_US;
}

/* Returns the index of the stored token among the group's values, or their number if it is not one of them. */
static size_t find_value(const struct record *r, const struct kl_object_store_token *stored) {
    uint64_t value;
    size_t i = kl_parse_u64(kl_slice_str(stored->text), &value) ? 0 : r->n;
    while (i < r->n && r->values[i].value != value) {
        i++;
    }
    return i;
}

static enum kl_rc fail_disputed(const char *storage_id, struct kl_err *err) {
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "storage \"%s\" is disputed by a server with a copy of this data directory", storage_id);
    kl_err_hint(err, "See storage_disputed in system.problems.");
    return KL_E_EXEC;
}

/* ---- renewal ---- */

struct renewal {
    struct kl__awaited awaited;
    struct token *token;
    struct kl_object_store_token stored;
    int64_t first_id; /* identifies the leadership in which `stored` was read */
};

/* Appends a new value, and forgets the node's values that the storage can no longer have. `found` is the index of the
 * stored one. */
static void add_value(struct record *r, uint16_t node, size_t found) {
    const size_t n = r->n;
    size_t n_later = 0;
    for (size_t i = found + 1; i < n; i++) {
        n_later += r->values[i].node == node;
    }

    r->n = 0;
    for (size_t i = 0; i < n; i++) {
        bool is_own = r->values[i].node == node;
        bool is_replaced = is_own && i < found && found < n;
        bool is_surplus = is_own && i > found && n_later-- >= UNCONFIRMED_MAX;
        bool makes_space = n == VALUES_MAX && i == (found == 0 ? 1 : 0);
        if (!is_replaced && !is_surplus && !makes_space) {
            r->values[r->n++] = r->values[i];
        }
    }
    r->values[r->n++] = (struct written){node, kl_random_u64()};
}

/* Records either the next value or the dispute. */
static enum kl_rc apply_renewal(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct renewal *x = KL_CONTAINER_OF(c, struct renewal, awaited.cmd);
    struct token *t = x->token;
    struct record *r = &t->record;
    if (x->first_id != w->engine->first_id) {
        return kl_fail(&c->err, KL_E_IO, "the cluster's leader changed while a storage's token was being read");
    }

    const int64_t now_us = kl_clock_wall_us(), started_us = kl__garbage_state_of(w->engine)->started_us;
    const size_t found = find_value(r, &x->stored);
    if (may_adopt(t)) {
        r->disputed_us = 0;
        r->waits_until_us = now_us + WAIT_US;
    } else if (r->disputed_us == 0 && x->stored.exists && found == r->n) {
        r->disputed_us = now_us;
    } else if (started_us - r->renewed_us > WAIT_US) { /* the other server may have been stopped too */
        r->waits_until_us = started_us + WAIT_US;
    }
    r->waits_until_us = KL_MIN(r->waits_until_us, now_us + WAIT_US); /* the clock may have been set back */
    r->name = t->name;
    r->decision_us = t->decision_us;
    r->renewed_us = now_us;
    if (r->disputed_us == 0) {
        add_value(r, (uint16_t)w->engine->options.server_info.node_id, found);
    }

    kl_auto_buf key = {0};
    kl_auto_buf value = {0};
    encode_record(r, &value);
    kl_batch_put(s->batch, KL_CF_META, record_key(t->storage_id, &key), kl_buf_view(&value));
    return KL_OK;
}

/* Reads the token, commits the verdict, and writes it to the storage. Returns KL_E_CONFLICT for a retry. */
static enum kl_rc try_renewal(struct token *t, struct kl_object_store *store, struct kl_err *err) {
    struct kl_engine *e = t->engine;
    const struct kl_deadline until = {.deadline_ns = kl__deadline_in(REQUEST_MS), .cancelled = &e->stopping};
    struct renewal x = {.token = t, .first_id = e->first_id};
    KL_TRY(e->follows ? kl__fail_not_leader(e, err) : KL_OK);
    KL_TRY(load_token(e, t->storage_id, t, err));
    if (t->name == 0) {
        return KL_OK;
    }
    const bool was_disputed = is_disputed(t);
    KL_TRY(kl_object_store_token_read(store, t->name, &x.stored, &until, err));

    kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply_renewal);
    KL_TRY(kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err));
    if (!e->options.sync) {
        KL_TRY(kl_kv_sync_log(e->options.store, err));
    }
    if (is_disputed(t) && !was_disputed) {
        kl_log_warn(TARGET, "storage \"%s\" is disputed by a server with a copy of this data directory", t->storage_id);
    }

    char text[sizeof(x.stored.text)] = DISPUTED;
    if (!is_disputed(t)) {
        snprintf(text, sizeof(text), "%" PRIu64, t->record.values[t->record.n - 1].value);
    }
    KL_TRY(kl_fault_check("token.write", err));
    if (strcmp(text, x.stored.text) != 0) {
        KL_TRY(kl_object_store_token_replace(store, &x.stored, text, &until, err));
    }
    return kl_fault_check("token.written", err);
}

/* Renews the token or marks it as disputed, and updates *t. */
static enum kl_rc renew(struct token *t, struct kl_err *err) {
    struct kl__open_storage *o;
    KL_TRY(kl__archive_open(t->engine, t->storage_id, &o, err));
    kl__archive_claim(t->engine, t->storage_id, "", true); /* no file has this path */
    enum kl_rc rc = KL_E_CONFLICT;
    for (int i = 0; rc == KL_E_CONFLICT && i < ATTEMPTS; i++) {
        rc = try_renewal(t, kl__archive_blob(o), err);
    }
    kl__archive_release(t->engine, t->storage_id, "");
    kl__archive_close(t->engine, o);
    return is_disputed(t) ? fail_disputed(t->storage_id, err) : rc;
}

void kl__tokens_tick(struct kl_engine *e) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat) && !e->stopping && !kl__copy_is_dropped(e); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        struct kl_err err = {0};
        struct token t;
        if (load_token(e, s->id, &t, &err) != KL_OK || t.name == 0 ||
            (kl__storage_is_directory(e, s) && !kl_path_exists(kl__storage_base(e, s)))) {
            continue;
        }
        bool is_due = llabs(kl_clock_wall_us() - t.record.renewed_us) >= RENEW_US ||
                      t.record.renewed_us < kl__garbage_state_of(e)->started_us || may_adopt(&t);
        if (is_due && renew(&t, &err) != KL_OK) { /* system.problems reports a dispute or an unreachable storage */
            kl_log_debug(TARGET, "could not renew the token of storage \"%s\": %s", s->id, err.msg);
        }
    }
}

/* ---- before deletions ---- */

static enum kl_rc read_stored(
    const struct token *t, uint64_t name, struct kl_object_store_token *ret, struct kl_err *err) {
    const struct kl_deadline until = {.deadline_ns = kl__deadline_in(REQUEST_MS), .cancelled = &t->engine->stopping};
    struct kl__open_storage *o;
    KL_TRY(kl__archive_open(t->engine, t->storage_id, &o, err));
    enum kl_rc rc = kl_object_store_token_read(kl__archive_blob(o), name, ret, &until, err);
    kl__archive_close(t->engine, o);
    return rc;
}

/* Fails if group 0 has a dispute. The other cluster may no longer have a group with this one's number. */
static enum kl_rc check_group0(const struct token *t, struct kl_err *err) {
    struct kl_object_store_token stored = {0};
    uint16_t group = kl__own_group(t->engine);
    KL_TRY(group != 0 && t->name != 0 ? read_stored(t, t->name - group, &stored, err) : KL_OK);
    return strcmp(stored.text, DISPUTED) == 0 ? fail_disputed(t->storage_id, err) : KL_OK;
}

enum kl_rc kl__token_check_record(struct kl_engine *e, const char *storage_id, struct kl_err *err) {
    struct token t;
    KL_TRY(load_token(e, storage_id, &t, err));
    return is_disputed(&t) ? fail_disputed(storage_id, err) : KL_OK;
}

enum kl_rc kl__token_check(struct kl_engine *e, const char *storage_id, struct kl_err *err) {
    struct kl_object_store_token stored;
    struct token t;
    KL_TRY(load_token(e, storage_id, &t, err));
    if (t.record.name == 0 || is_disputed(&t) || e->follows) {
        return is_disputed(&t) ? fail_disputed(storage_id, err) : KL_OK;
    }
    KL_TRY(read_stored(&t, t.name, &stored, err));
    KL_TRY(stored.exists && find_value(&t.record, &stored) == t.record.n ? renew(&t, err) : KL_OK);
    return check_group0(&t, err);
}

enum kl_rc kl__token_renew(struct kl_engine *e, const char *storage_id, struct kl_err *err) {
    struct token t;
    KL_TRY(load_token(e, storage_id, &t, err));
    KL_TRY(t.name != 0 ? renew(&t, err) : KL_OK);
    KL_TRY(check_group0(&t, err));
    return kl_clock_wall_us() < t.record.waits_until_us ? KL_E_AGAIN : KL_OK;
}

/* ---- disputes ---- */

/* Returns the start of the storage's dispute, or 0 if it has none. */
static int64_t disputed_since(struct kl_engine *e, const struct kl_storage *s) {
    struct token t;
    return load_token(e, s->id, &t, &(struct kl_err){0}) == KL_OK && is_disputed(&t) ? t.record.disputed_us : 0;
}

struct kl__origin kl__disputed_origin(struct kl_engine *e) {
    struct kl__origin origin = {0};
    (void)database_hash(e, &origin.id, &(struct kl_err){0});
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        if (disputed_since(e, kl_cat_storage_at(cat, i)) != 0) {
            origin.state = KL__ORIGIN_UNDECIDED;
        }
    }
    return origin;
}

void kl__tokens_adopt(struct kl_batch *batch) {
    kl_auto_buf value = {0};
    kl_buf_u8(&value, VERSION);
    kl_buf_le64(&value, (uint64_t)kl_clock_wall_us());
    if (KL_WRITES(KL_FORMAT_0_4)) {
        kl_batch_put(batch, KL_CF_META, DECISION_KEY, kl_buf_view(&value));
    }
}

static void report_disputes(struct kl_engine *e, kl__report_problem *report, void *ctx) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        int64_t since_us = disputed_since(e, s);
        if (since_us != 0) {
            kl_autofree char *message =
                kl_xprintf("No file is deleted from storage %s, because another server with a copy of this data "
                           "directory uses it. That server's id for ALTER ORIGINAL is '%016" PRIx64 "'",
                    s->id, kl__disputed_origin(e).id);
            report(ctx, &(struct kl__problem){s->id, message, "SELECT * FROM system.storages", "storage", since_us});
        }
    }
}

const struct kl__problem_kind kl__storage_disputed_problem = {.name = "storage_disputed",
    .is_critical = true,
    .hint = "Stop the test server permanently, or run ALTER ORIGINAL IS RUNNING on it. Then run ALTER ORIGINAL IS GONE "
            "on the production server.",
    .check = report_disputes};
