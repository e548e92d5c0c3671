/* Chooses the access path of a system table that has rows for each user. The path lists or bounds the user ids, or the
 * email addresses of system.users. The statement's filter is still applied to every row. */
#include "catalog/system_ids.h"
#include "sql/bind/access/access.h"
#include "sql/func/in_array.h"

struct by_user {
    uint32_t table;
    const char *column;
    bool is_ordered; /* the source returns its rows in ascending order of the column */
};

static const struct by_user tables[] = {
    {KL_SYS_USERS, "user_id", true},
    {KL_SYS_SESSIONS, "user_id", true},
    {KL_SYS_TOKENS, "user_id", true},
    {KL_SYS_QUOTAS, "user_id", true},
    {KL_SYS_ERASURES, "user_id", true},
    {KL_SYS_USER_STATS, "user_id", false},
    {KL_SYS_LIVE, "user_id", false},
    {KL_SYS_MANIFEST, "scope", false},
};

/* Restricts the path to the values of an equality, an IN list or an array. Returns false if the column has none. */
static bool use_list(const struct kl_chooser *c, int col, struct kl_access_path *p) {
    const struct kl_cond *list = kl_conds__find(&c->top, col, KL_OP_EQ);
    const struct kl_cond *set = kl_conds__find(&c->top, col, KL_COND_IN_SET);
    if (list == NULL) {
        list = kl_conds__find(&c->top, col, KL_COND_IN);
    }
    if (list != NULL) {
        p->in = list->values;
        p->n_in = list->n;
    } else if (set != NULL && kl_expr_is_in_array(set->values[0])) {
        p->in_set = set->values[0];
    }
    return p->n_in > 0 || p->in_set != NULL;
}

/* Restricts the path by the column's comparisons and patterns. The index of addresses ignores case, so it supports
 * ILIKE but no comparisons. */
static enum kl_rc use_bounds(const struct kl_chooser *c, int col, bool is_email, struct kl_access_path *p) {
    static const struct {
        unsigned op;
        enum kl_bound_op bound;
        bool for_id, for_email;
    } kinds[] = {
        {KL_OP_GT, KL_BOUND_GT, true, false},
        {KL_OP_GE, KL_BOUND_GE, true, false},
        {KL_OP_LT, KL_BOUND_LT, true, false},
        {KL_OP_LE, KL_BOUND_LE, true, false},
        {KL_OP_LIKE, KL_BOUND_LIKE, true, true},
        {KL_OP_ILIKE, KL_BOUND_LIKE, false, true},
    };
    struct kl_access_bound *bounds = KL_ARENA_ARRAY(c->in->arena, struct kl_access_bound, KL_LEN(kinds));
    KL_TRY_ALLOC(bounds != NULL, c->err);
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        const struct kl_cond *cond = kl_conds__find(&c->top, col, kinds[i].op);
        if (cond != NULL && (is_email ? kinds[i].for_email : kinds[i].for_id)) {
            bounds[p->n_bounds++] = (struct kl_access_bound){kinds[i].bound, cond->values[0]};
        }
    }
    p->bounds = bounds;
    return KL_OK;
}

/* Prefers a list to bounds, and the user id to the address. */
static enum kl_rc choose(const struct kl_chooser *c, const struct by_user *table, struct kl_access_path *p) {
    const struct kl_access_input *in = c->in;
    int user = kl_table_col(in->table, kl_slice_str(table->column)), email = kl_table_col(in->table, KL_S("email"));
    bool has_email = table->table == KL_SYS_USERS;
    *p = (struct kl_access_path){0};
    if (!use_list(c, user, p)) {
        p->by_email = has_email && use_list(c, email, p);
        if (!p->by_email) {
            KL_TRY(use_bounds(c, user, false, p));
        }
        if (!p->by_email && has_email && p->n_bounds == 0) {
            KL_TRY(use_bounds(c, email, true, p));
            p->by_email = p->n_bounds > 0;
        }
    }

    if (table->is_ordered && !p->by_email && in->n_order > 0 && !in->order[0].descending &&
        kl_chooser__column(c, in->order[0].expr) == user) {
        p->ordered = in->n_order == 1;
        p->n_ordered = !p->ordered && in->limit != NULL;
    }
    return KL_OK;
}

enum kl_rc kl_sql__choose_system_access(
    const struct kl_access_input *in, struct kl_access_path *ret, struct kl_err *err) {
    for (const struct by_user *table = tables; table < tables + KL_LEN(tables); table++) {
        if (table->table == in->table->id) {
            struct kl_chooser c;
            enum kl_rc rc = kl_chooser__init(&c, in, err);
            if (rc == KL_OK) {
                rc = choose(&c, table, ret);
            }
            kl_chooser__deinit(&c);
            return rc;
        }
    }
    return KL_OK;
}
