/* Creation, reference counting and inspection of plans. */
#include "auth/agent.h"
#include "sql/plan/plan_cache.h"
#include "sql/plan/policy_filter.h"
#include "sql/plan/step.h"
#include "sql/settings/settings.h"

#include <stdatomic.h>
#include <stdlib.h>

#define PLAN_BYTES ((size_t)64 << 20)

struct allocation {
    struct kl_plan plan;
    /* for a copy made by kl_sql__plan_renew: reference to the plan that owns the data; otherwise NULL */
    struct kl_plan *owner;
};

struct kl_plan *kl_sql__plan_new(enum kl_plan_kind kind, const struct kl_sql_ctx *ctx) {
    static _Atomic uint64_t next_id = 1;
    struct kl_plan *p = kl_xcalloc(1, sizeof(struct allocation));
    p->refs = 1;
    p->kind = kind;
    p->time = kl_session_time(ctx->session);
    p->http_options = ctx->http_options;
    p->id = atomic_fetch_add_explicit(&next_id, 1, memory_order_relaxed);
    p->catalog_version = kl_cat_version(ctx->cat);
    kl_arena_init(&p->arena, PLAN_BYTES);
    return p;
}

static struct kl_plan *owner_of(struct kl_plan *p) { return KL_CONTAINER_OF(p, struct allocation, plan)->owner; }

struct kl_plan *kl_sql__plan_renew(struct kl_plan *p, uint64_t catalog_version) {
    const size_t from = offsetof(struct kl_plan, kind); /* do not copy refs, which other threads modify */
    struct allocation *a = kl_xcalloc(1, sizeof(*a));
    memcpy((char *)&a->plan + from, (const char *)p + from, sizeof(*p) - from);
    a->plan.refs = 1;
    a->plan.catalog_version = catalog_version;
    a->owner = owner_of(p) ? owner_of(p) : p;
    kl_plan_ref(a->owner);
    return &a->plan;
}

/* Releases the plan's references to tables and nested plans, and frees its arena. */
static void drop_content(struct kl_plan *p) {
    if (p->duck) {
        for (size_t i = 0; i < p->duck->n_scans; i++) {
            kl_table_unref(p->duck->scans[i].table);
        }
    }
    for (size_t i = 0; i < p->n_subqueries; i++) {
        kl_table_unref(p->subqueries[i]->table);
    }
    for (size_t i = 0; i < p->n_steps; i++) {
        kl_table_unref(p->steps[i]->table);
    }
    if (p->write) {
        kl_plan_unref(p->write->query);
    }
    if (p->policy_cat != NULL) {
        kl_cat_release(p->policy_cat);
    }
    kl_plan_unref(p->query);
    kl_table_unref(p->table);
    kl_arena_deinit(&p->arena);
}

void kl_sql__plan_reset(struct kl_plan *p, enum kl_plan_kind kind) {
    struct kl_plan empty = {.kind = kind,
        .id = p->id,
        .catalog_version = p->catalog_version,
        .http_options = p->http_options,
        .time = p->time};
    drop_content(p);
    empty.refs = 1;
    *p = empty;
    kl_arena_init(&p->arena, PLAN_BYTES);
}

void kl_sql__plan_set_table(struct kl_plan *p, struct kl_table *t) {
    kl_table_ref(t);
    kl_table_unref(p->table);
    p->table = t;
}

enum kl_rc kl_sql__plan_dup(struct kl_plan *p, struct kl_slice s, struct kl_slice *ret, struct kl_err *err) {
    *ret = kl_arena_dup(&p->arena, s);
    return ret->ptr ? KL_OK : kl_fail_memory(err);
}

struct kl_table *kl_plan_next_table(const struct kl_plan *p, size_t *position) {
    size_t n = p->n_steps + (p->duck != NULL ? p->duck->n_scans : 0);
    struct kl_table *t = NULL;
    while (t == NULL && *position <= n) {
        size_t i = (*position)++;
        if (i < p->n_steps) {
            t = p->steps[i]->table;
        } else {
            t = i < n ? p->duck->scans[i - p->n_steps].table : p->table;
        }
    }
    return t;
}

void kl_plan_ref(struct kl_plan *p) { atomic_fetch_add_explicit(&p->refs, 1, memory_order_relaxed); }

void kl_plan_unref(struct kl_plan *p) {
    if (p && atomic_fetch_sub_explicit(&p->refs, 1, memory_order_acq_rel) == 1) {
        if (owner_of(p)) {
            kl_plan_unref(owner_of(p));
        } else {
            drop_content(p);
        }
        free(p);
    }
}

void kl_bound_release(struct kl_bound *b) {
    kl_plan_unref(b->plan);
    b->plan = NULL;
}

const struct kl_statement_info *kl_statement_info(enum kl_plan_kind kind) {
    enum {
        KL_AGENT_NEVER = 0,
        WRITES = KL_STATEMENT_WRITES,
        IN_TXN = KL_STATEMENT_IN_TXN,
        TXN_DDL = KL_STATEMENT_TXN_DDL,
        PAUSES = KL_STATEMENT_PAUSES,
        TENANT = KL_STATEMENT_TENANT,
        ELEVATES = KL_STATEMENT_ELEVATES,
    };
    static const struct kl_statement_info statements[] = {
#define KL_STATEMENT(kind, name, tag, audit, scope, flags) {name, tag, audit, KL_AGENT_##scope, flags},
#include "../../../api/statements.def"
#undef KL_STATEMENT
    };
    KL_ASSERT((size_t)kind < KL_LEN(statements));
    return &statements[kind];
}

bool kl_plan_reads_all_users(const struct kl_plan *p) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->per_user != NULL) {
            return true;
        }
    }
    return false;
}

bool kl_plan_is_write(const struct kl_plan *p) { return kl_statement_has(p->kind, KL_STATEMENT_WRITES); }

const char *kl_plan_kind_name(enum kl_plan_kind k) { return kl_statement_info(k)->name; }

static const struct {
    const char *keyword, *result_verb;
} write_words[] = {[KL_PLAN_INSERT] = {"INSERT", "Inserted"},
    [KL_PLAN_UPDATE] = {"UPDATE", "Updated"},
    [KL_PLAN_DELETE] = {"DELETE", "Deleted"},
    [KL_PLAN_MERGE] = {"MERGE", "Merged"}};

const char *kl_write_keyword(const struct kl_plan *p) {
    KL_ASSERT(kl_plan_is_dml(p));
    return write_words[p->kind].keyword;
}

const char *kl_write_result_verb(const struct kl_plan *p) {
    KL_ASSERT(kl_plan_is_dml(p));
    return write_words[p->kind].result_verb;
}
