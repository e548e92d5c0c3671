/* A query consists of a plan and its parameter values. Queries that differ only in their literals share the plan.
 *
 * A query is bound on the subscription's event loop and is immutable afterwards, so the writer thread and the query
 * pool read it without a lock. A single allocation holds the values, their string data, and the user name and claims if
 * the result depends on them. */
#include "crypto/sha256.h"
#include "live/registry.h"
#include "request/user_statements.h"
#include "sql/expr/node.h"
#include "sql/sql.h"
#include "storage/writer/closed_tables.h"
#include "system/statements.h"
#include "types/packed.h"

#include <stdlib.h>

#define BIND_BYTES ((size_t)4 << 20)
#define INDEX_BYTES ((size_t)128) /* estimated size of one value's entry in the writer thread's index */
#define FILTER_STEPS 400000       /* CPU budget for filtering one row; see base/steps.h */

static_assert(KL_USER_ID_MAX <= UINT8_MAX, "a query stores the length of a user ID in one byte");

/* ---- agents ---- */

#define AGENT_BYTES (alignof(struct kl_agent) + sizeof(struct kl_agent))

/* placeholder with read-only scope, used in the session of every live query that an agent has started */
static const struct kl_agent reader = {.scopes = KL_AGENT_READ, .user_role = KL_ROLE_USER};

static size_t agent_padding(const char *end) { return -(uintptr_t)end % alignof(struct kl_agent); }

size_t kl_live__agent_bytes(const struct kl_session *session) {
    return session->agent != NULL && session->agent->only_ns[0] != '\0' ? AGENT_BYTES : 0;
}

bool kl_live__agent_store(const struct kl_session *session, char *end) {
    if (kl_live__agent_bytes(session) == 0) {
        return false;
    }
    struct kl_agent *agent = (void *)(end + agent_padding(end));
    *agent = reader;
    memcpy(agent->name, session->agent->name, sizeof(agent->name));
    memcpy(agent->only_ns, session->agent->only_ns, sizeof(agent->only_ns));
    return true;
}

const struct kl_agent *kl_live__agent_load(const char *end, bool is_restricted) {
    return is_restricted ? (const void *)(end + agent_padding(end)) : &reader;
}

/* ---- lifecycle ---- */

static bool uses_session(const struct kl_plan *p) {
    return p->live != NULL ? p->live->uses_session : p->uses & KL_USES_SESSION;
}

/* Returns true if the result depends on the user, because the query reads a per-user partition or calls a session
 * function such as CURRENT_USER(). */
static bool needs_user(const struct kl_plan *p) {
    if (p->live != NULL) {
        return !kl_table_is_shared(p->table) || p->live->uses_session;
    }
    const struct kl_table *t;
    bool needs = p->uses & KL_USES_SESSION;
    for (size_t i = 0; (t = kl_plan_next_table(p->query, &i)) != NULL;) {
        needs |= !kl_table_is_shared(t);
    }
    return needs;
}

char *kl_live__query_sharing_obstacle(const struct kl_live__query *q) {
    char *obstacle = kl_admission_obstacle(q->plan->query);
    /* The gaps between positions reveal earlier rows, which a new member must not learn about. */
    return obstacle == NULL && q->plan->layout.has_positions ? kl_xprintf("needs positions to sort its rows")
                                                             : obstacle;
}

/* Each event loop has its own plans. Those with the same cache key and catalog version are interchangeable, because one
 * cache would return the same plan for them. The digest is cryptographic, because users choose the text. */
static void set_plan_key(struct kl_live__query *q, struct kl_slice cache_key) {
    if (!kl_live__query_is_rerun(q) || cache_key.len == 0) {
        q->plan_key[0] = q->plan->id;
        return;
    }
    uint8_t digest[SHA256_DIGEST_LENGTH];
    kl_sha256(cache_key, digest);
    memcpy(q->plan_key, digest, sizeof(q->plan_key));
}

/* Creates a query in a single allocation, with a reference to the plan and copies of the values and of the session
 * fields that it needs. */
static struct kl_live__query *create_query(const struct kl_bound *b, const struct kl_session *session) {
    struct kl_slice user = needs_user(b->plan) ? session->user : KL_SLICE_NONE;
    struct kl_slice claims = uses_session(b->plan) ? session->claims : KL_SLICE_NONE;
    struct kl_slice ns = kl_slice_eq_str(session->ns, "default") ? KL_SLICE_NONE : session->ns;
    struct kl_slice delegate = kl_session_delegate(session);
    size_t bytes = kl_vals_packed_bytes(b->vals, b->n_vals);
    size_t strings = user.len + claims.len + ns.len + delegate.len;
    struct kl_live__query *q = kl_xcalloc(1, sizeof(*q) + bytes + strings + kl_live__agent_bytes(session));
    kl_vals_pack(b->vals, b->n_vals, q->vals);
    char *at = (char *)q->vals + bytes;
    if (user.len > 0) {
        memcpy(at, user.ptr, user.len);
    }
    if (claims.len > 0) {
        memcpy(at + user.len, claims.ptr, claims.len);
    }
    if (ns.len > 0) {
        memcpy(at + user.len + claims.len, ns.ptr, ns.len);
    }
    if (delegate.len > 0) {
        memcpy(at + user.len + claims.len + ns.len, delegate.ptr, delegate.len);
    }
    q->delegate_len = (uint8_t)delegate.len;
    q->ns_len = (uint8_t)ns.len;
    q->user_len = (uint8_t)user.len;
    q->claims_len = (uint16_t)claims.len;
    q->plan = b->plan;
    q->refs = 1;
    kl_plan_ref(q->plan);
    set_plan_key(q, b->cache_key);
    q->n_vals = (uint16_t)b->n_vals;
    q->role = session->role & 0xf;
    if (kl_live__query_is_rerun(q) && q->plan->query->uses & KL_USES_POLICY_SESSION) {
        kl_autofree char *obstacle = kl_live__query_sharing_obstacle(q);
        q->has_viewers = obstacle == NULL;
    }
    q->by_agent = session->agent != NULL;
    q->is_restricted = kl_live__agent_store(session, at + strings);
    q->acts_for_all = session->acts_for_all;
    q->has_set_role = session->has_set_role;
    q->by_service = delegate.len > 0 && session->actor_role == KL_ROLE_SERVICE;
    return q;
}

struct kl_live__query *kl_live__query_ref(struct kl_live__query *q) {
    q->refs++;
    return q;
}

void kl_live__query_free(struct kl_live__query *q) {
    if (q != NULL && --q->refs == 0) {
        kl_plan_unref(q->plan);
        free(q);
    }
}

enum kl_rc kl_live__query_bind(struct kl_live__planner p, const struct kl_session *session, struct kl_slice sql,
    const struct kl_params *params, struct kl_live__query **ret, struct kl_live_subscribe *options,
    struct kl_err *err) {
    struct kl_arena arena;
    struct kl_bound bound = {0};
    struct kl_cat *cat = kl_catalog_acquire(kl_engine_catalog(p.engine));
    struct kl_sql_budget budget = {.max_steps = KL_SQL_LOOP_ONLY_STEPS};
    struct kl_sql_ctx ctx = {.cache = p.cache,
        .cat = cat,
        .session = session,
        .budget = &budget,
        .sends_only_selected = kl_user_statements_apply(p.engine, session)};
    kl_arena_init(&arena, BIND_BYTES);
    enum kl_rc rc = kl_sql_bind_live(&ctx, sql, params, &arena, &bound, err);
    kl_cat_release(cat);
    if (rc == KL_OK) {
        rc = kl__check_plan_not_closed(p.engine, bound.plan, err);
    }
    if (rc == KL_OK && bound.n_vals > UINT16_MAX) {
        rc = kl_fail(err, KL_E_INVALID_SQL, "subscription query has more than %d constants and parameters", UINT16_MAX);
    }
    if (rc == KL_OK) {
        *ret = create_query(&bound, session);
        if (options != NULL) {
            options->last_rows = bound.live.last_rows;
            options->batch_size = bound.live.batch_size;
            options->from = bound.live.from;
            options->from_number = bound.live.from_number;
        }
    }
    kl_bound_release(&bound);
    kl_arena_deinit(&arena);
    return rc;
}

static const char *end_of_values(const struct kl_live__query *q) {
    return (const char *)q->vals + kl_vals_packed_bytes(q->vals, q->n_vals);
}

static const char *end_of_strings(const struct kl_live__query *q) {
    return end_of_values(q) + q->user_len + q->claims_len + q->ns_len + q->delegate_len;
}

static size_t allocated_bytes(const struct kl_live__query *q) {
    return (size_t)(end_of_strings(q) - (const char *)q) + (q->is_restricted ? AGENT_BYTES : 0);
}

struct kl_live__query *kl_live__query_copy(const struct kl_live__query *q) {
    /* Other threads may be modifying the reference count, so it is skipped. */
    const size_t bytes = allocated_bytes(q), start = offsetof(struct kl_live__query, n_vals);
    struct kl_live__query *copy = kl_xmalloc(bytes);
    memcpy((char *)copy + start, (const char *)q + start, bytes - start);
    copy->refs = 1;
    kl_vals_pack(q->vals, q->n_vals, copy->vals);
    kl_plan_ref(copy->plan);
    return copy;
}

static struct kl_slice query_ns(const struct kl_live__query *q) {
    return kl_slice(end_of_values(q) + q->user_len + q->claims_len, q->ns_len);
}

enum kl_rc kl_live__query_bind_again(struct kl_live__planner p, const struct kl_live__query *q,
    const struct kl_session *session, struct kl_live__query **ret, struct kl_err *err) {
    struct kl_session rebind_session = *session;
    rebind_session.ns = q->ns_len > 0 ? query_ns(q) : session->ns;
    rebind_session.time = q->plan->time;
    rebind_session.has_set_role = q->has_set_role;
    KL_ASSERT(q->plan->n_values <= q->n_vals);
    const struct kl_params params = {q->vals, q->plan->n_values};
    KL_TRY(kl_live__query_bind(p, &rebind_session, q->plan->text, &params, ret, NULL, err));
    (*ret)->sends_deltas = q->sends_deltas;
    return KL_OK;
}

/* ---- properties ---- */

size_t kl_live__query_bytes(const struct kl_live__query *q) {
    /* One index entry belongs to the fixed size of a subscription. */
    size_t n_further_vals = q->n_vals > 0 ? q->n_vals - 1u : 0;
    return allocated_bytes(q) + n_further_vals * INDEX_BYTES;
}

struct kl_slice kl_live__query_user(const struct kl_live__query *q) {
    return q->user_len > 0 ? kl_slice(end_of_values(q), q->user_len) : KL_SLICE_NONE;
}

static struct kl_slice query_claims(const struct kl_live__query *q) {
    struct kl_slice user = kl_live__query_user(q);
    return q->claims_len > 0 ? kl_slice(user.ptr + user.len, q->claims_len) : KL_SLICE_NONE;
}

static struct kl_slice query_delegate(const struct kl_live__query *q) {
    return kl_slice(end_of_values(q) + q->user_len + q->claims_len + q->ns_len, q->delegate_len);
}

static const struct kl_agent *query_agent(const struct kl_live__query *q) {
    return q->by_agent ? kl_live__agent_load(end_of_strings(q), q->is_restricted) : NULL;
}

/* Compares the restrictions of two agents' queries. The name of a restricted token counts, because errors show it. */
static bool have_same_restriction(const struct kl_live__query *a, const struct kl_live__query *b) {
    const struct kl_agent *x = query_agent(a), *y = query_agent(b);
    return strcmp(x->only_ns, y->only_ns) == 0 && strcmp(x->name, y->name) == 0;
}

bool kl_live__query_uses_session(const struct kl_live__query *q) { return uses_session(q->plan); }

struct kl_slice kl_live__query_owner(const struct kl_live__query *q) {
    return kl_table_is_shared(q->plan->table) ? KL_SLICE_NONE : kl_live__query_user(q);
}

uint16_t kl_live__query_shard(const struct kl_live *l, const struct kl_live__query *q) {
    return kl_table_scope(q->plan->table, kl_live__query_owner(q), kl_engine_user_shards(l->engine)).shard;
}

void kl_live__query_text(const struct kl_live__query *q, struct kl_buf *out) {
    kl_sql_live_text(q->plan, q->vals, q->n_vals, out);
}

uint32_t kl_live__query_hash(const struct kl_live__query *q) {
    uint64_t hash = q->plan_key[0] * 0x9E3779B97F4A7C15u;
    for (size_t i = 0; i < q->n_vals; i++) {
        hash = (hash ^ (q->vals[i].null ? 0 : kl_val_hash(&q->vals[i]))) * 0x9E3779B97F4A7C15u;
    }
    hash ^= kl_slice_hash(q->has_viewers ? KL_SLICE_NONE : kl_live__query_user(q));
    return (uint32_t)(hash >> 32);
}

static bool have_same_plan(const struct kl_live__query *a, const struct kl_live__query *b) {
    return memcmp(a->plan_key, b->plan_key, sizeof(a->plan_key)) == 0 &&
           a->plan->catalog_version == b->plan->catalog_version;
}

bool kl_live__query_equal(const struct kl_live__query *a, const struct kl_live__query *b) {
    if (!have_same_plan(a, b) || a->n_vals != b->n_vals || a->has_viewers != b->has_viewers ||
        a->sends_deltas != b->sends_deltas || a->by_agent != b->by_agent || a->operations != b->operations ||
        a->omits_policies != b->omits_policies || a->is_unindexed != b->is_unindexed ||
        a->has_set_role != b->has_set_role || !kl_slice_eq(query_delegate(a), query_delegate(b)) ||
        (a->by_agent && !have_same_restriction(a, b))) {
        return false;
    }
    if (!a->has_viewers && (!kl_slice_eq(kl_live__query_user(a), kl_live__query_user(b)) ||
                               !kl_claims_same(query_claims(a), query_claims(b)))) {
        return false;
    }
    for (size_t i = 0; i < a->n_vals; i++) {
        const struct kl_val *v = &a->vals[i], *w = &b->vals[i];
        if (v->flags != w->flags || v->type != w->type || !kl_val_same(v, w)) {
            return false;
        }
    }
    return true;
}

/* ---- evaluation ---- */

struct kl_session kl_live__session_of(
    struct kl_slice user, enum kl_role role, bool acts_for_all, const struct kl_agent *agent, struct kl_slice claims) {
    return (struct kl_session){.user = user,
        .role = role,
        .actor = user,
        .actor_role = role,
        .ns = KL_S("default"),
        .claims = claims,
        .acts_for_all = acts_for_all,
        .agent = agent};
}

struct kl_session kl_live__query_session(const struct kl_live__query *q) {
    struct kl_session session = kl_live__session_of(
        kl_live__query_user(q), (enum kl_role)q->role, q->acts_for_all, query_agent(q), query_claims(q));
    session.time = q->plan->time;
    if (q->delegate_len > 0) {
        session.actor = query_delegate(q);
        session.actor_role = q->by_service ? KL_ROLE_SERVICE : session.actor_role;
        session.has_set_role = q->has_set_role;
    }
    return session;
}

static void print_query(const void *q, struct kl_buf *out) { kl_live__query_text(q, out); }

void kl_live__query_record(
    struct kl_live *l, const struct kl_live__query *q, int64_t took_us, uint64_t rows, enum kl_rc rc) {
    struct kl_session session = kl_live__query_session(q);
    session.ns = q->ns_len > 0 ? query_ns(q) : session.ns;
    session.user = session.user.len > 0 ? session.user : KL_S("(shared)");
    const struct kl_execution x = {.session = &session,
        .print_sql = print_query,
        .source = q,
        .fingerprint = q->plan->text,
        .took_ns = took_us * 1000,
        .rows = rows,
        .rc = rc,
        .is_live = true};
    kl_statements_log_if_slow(l->engine, &x);
    kl_statements_add(l->engine, &x);
}

void kl_live__evaluation_init(
    struct kl_live__evaluation *x, const struct kl_live__query *q, struct kl_sets *sets, struct kl_arena *arena) {
    x->session = kl_live__query_session(q);
    x->steps = (struct kl_steps){.left = FILTER_STEPS, .brief = true};
    x->subqueries = (struct kl_subqueries){.plan = q->plan, .sets = sets};
    x->ev = (struct kl_eval){.params = q->vals,
        .n_params = q->n_vals,
        .session = &x->session,
        .arena = arena,
        .steps = &x->steps,
        .subqueries = &x->subqueries};
}

void kl_live__query_scan_range(const struct kl_live__query *q, struct kl_arena *arena, struct kl_range_values *ret) {
    struct kl_live__evaluation x;
    kl_live__evaluation_init(&x, q, NULL, arena);
    if (kl_sql_eval_range(kl_live__query_range(q, NULL), q->plan->table, &x.ev, ret, NULL) != KL_OK) {
        *ret = (struct kl_range_values){.col = -1};
    }
}

const struct kl_predicate_range *kl_live__query_range(
    const struct kl_live__query *q, const struct kl_subquery *subquery) {
    static const struct kl_predicate_range all = {.col = -1};
    if (subquery == NULL) {
        return q->is_unindexed ? &all : &q->plan->live->range;
    }
    const struct kl_predicate_range *own = &subquery->range;
    bool names_user = own->n_in == 1 && own->in[0]->flags & KL_EXPR_STATEMENT;
    return !names_user && subquery->link != NULL && subquery->link->keys.n_in > 0 ? &subquery->link->keys : own;
}

/* Evaluates a condition on a row. `cols` gives the table column for each of the condition's `n` inputs. */
static enum kl_rc test_slots(const struct kl_expr *condition, const int16_t *cols, size_t n,
    const struct kl_live__row *row, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    struct kl_val few[16], *slots = n <= KL_LEN(few) ? few : KL_ARENA_ARRAY(ev->arena, struct kl_val, n);
    if (slots == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "row is too large for the filter of a live query");
    }
    for (size_t i = 0; i < n; i++) {
        int c = cols[i];
        if (c >= 0) {
            slots[i] = row->vals[c];
        } else if (c == KL_COL_SEQ) {
            slots[i] = kl_val_i64(row->seq);
        } else {
            slots[i] = kl_val_bool(row->deleted);
        }
    }
    ev->row = slots;
    return kl_expr_test_row(condition, ev, ret, err);
}

enum kl_rc kl_live__query_test(const struct kl_live__query *q, const struct kl_live__row *row, struct kl_arena *arena,
    bool *ret, struct kl_err *err) {
    const struct kl_plan_live *p = q->plan->live;
    struct kl_live__evaluation x;
    if (p->filter == NULL) {
        *ret = true;
        return KL_OK;
    }
    kl_live__evaluation_init(&x, q, NULL, arena);
    return test_slots(p->filter, p->slots, p->n_slots, row, &x.ev, ret, err);
}

enum kl_rc kl_live__policy_test(const struct kl_live__query *q, struct kl_sets *sets, const struct kl_val *vals,
    const struct kl_deadline *until, struct kl_arena *arena, bool *ret, struct kl_err *err) {
    struct kl_live__evaluation x;
    kl_live__evaluation_init(&x, q, sets, arena);
    x.steps = until != NULL ? kl_steps_with_deadline(*until) : x.steps;
    x.ev.row = vals;
    return kl_policy_filter_test(q->plan->policy_filter, &x.ev, ret, err);
}

enum kl_rc kl_live__subquery_test(const struct kl_live__query *q, const struct kl_subquery *subquery,
    struct kl_sets *sets, const struct kl_live__row *row, struct kl_arena *arena, bool *ret) {
    struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_live__evaluation x;
    kl_live__evaluation_init(&x, q, sets, arena);
    struct kl_range_values keys = {.col = -1};
    enum kl_rc rc =
        subquery->link != NULL ? kl_sql_eval_range(&subquery->link->keys, subquery->table, &x.ev, &keys, NULL) : KL_OK;
    *ret = rc != KL_OK || keys.col < 0 || kl_range_contains(&keys, &row->vals[keys.col]);
    if (rc == KL_OK && *ret) {
        rc = test_slots(subquery->fixed, subquery->slots, subquery->n_slots, row, &x.ev, ret, NULL);
    }
    kl_arena_rewind(arena, mark);
    return rc;
}
