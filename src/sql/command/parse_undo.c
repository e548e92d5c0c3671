/* Parses the statements that inspect or undo changes recorded in the history:
 *
 *   UNDO change_id
 *   UNDO ALL BY TOKEN 'name or id' [SINCE '10 minutes ago' | SINCE TIMESTAMP '...']
 *   SHOW CHANGE change_id
 *
 * Any user may issue them. Privileges are checked for each table later, once the history shows which tables are
 * affected. */
#include "sql/command/parse_undo.h"

#include "sql/command/parse_time.h"
#include "sql/plan/undo.h"

static enum kl_rc start_undo_plan(struct kl_parser *p, enum kl_plan_kind kind) {
    kl_sql__start_plan(p, kind);
    p->plan->undo = KL_ARENA_NEW(p->arena, struct kl_plan_undo);
    return p->plan->undo != NULL ? KL_OK : kl_fail_memory(p->err);
}

static enum kl_rc take_change(struct kl_parser *p) {
    KL_TRY(kl_sql__take_count(p, "change_id", 1, INT64_MAX, &p->plan->undo->change));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_undo(struct kl_parser *p) {
    KL_TRY(start_undo_plan(p, KL_PLAN_UNDO));
    struct kl_plan_undo *u = p->plan->undo;
    if (!kl_sql__take(p, "all")) {
        return take_change(p);
    }
    KL_TRY(kl_sql__need(p, "by token"));
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &u->token));
    if (u->token.len == 0) { /* an empty name would match the changes that the user made without a token */
        return kl_fail_at(p->err, KL_E_INVALID_INPUT, at, "a token name cannot be empty");
    }
    if (kl_sql__take(p, "since")) {
        KL_TRY(kl_sql__take_timestamp(p, &u->since_us));
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_show_change(struct kl_parser *p) {
    KL_TRY(start_undo_plan(p, KL_PLAN_SHOW_CHANGE));
    return take_change(p);
}
