/* Parses the statements that manage scheduled backups:
 *
 *   CREATE BACKUP SCHEDULE [IF NOT EXISTS] name [FOR DATABASE [ns]] TO location EVERY '1 day' [AT '03:00'] [KEEP 7]
 *     [WITH LOG]
 *   ALTER BACKUP SCHEDULE name PAUSE | RESUME | RUN
 *   DROP BACKUP SCHEDULE [IF EXISTS] name */
#include "sql/command/parse.h"

/* Consumes the interval after EVERY, checks its range and stores it in s->every_us. */
static enum kl_rc take_every(struct kl_parser *p, struct kl_backup_schedule *s) {
    struct kl_slice text;
    struct kl_interval iv;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &text));
    KL_TRY(kl_interval_parse(text, &iv, p->err));
    if (iv.months != 0) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, at, "EVERY does not accept months or years, because they vary in length");
        kl_err_hint(p->err, "Use weeks, days or smaller units, as in EVERY '30 days'.");
        return KL_E_INVALID_SQL;
    }
    bool fits =
        iv.days >= -366 && iv.days <= 366 && iv.us >= -KL_BACKUP_EVERY_MAX_US && iv.us <= KL_BACKUP_EVERY_MAX_US;
    s->every_us = fits ? iv.days * KL_US_PER_DAY + iv.us : 0;
    if (s->every_us >= KL_BACKUP_EVERY_MIN_US && s->every_us <= KL_BACKUP_EVERY_MAX_US) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "EVERY must be from '1 second' to '366 days'");
}

/* Consumes EVERY and the optional AT, KEEP and WITH LOG clauses, up to the end of the statement. */
static enum kl_rc take_timing(struct kl_parser *p, struct kl_backup_schedule *s) {
    int64_t keep = 0;
    KL_TRY(kl_sql__need(p, "every"));
    KL_TRY(take_every(p, s));
    if (kl_sql__take(p, "at")) {
        struct kl_slice text;
        struct kl_val time;
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_string(p, &text));
        if (kl_val_parse(KL_TYPE(TIME), text, p->arena, &time, NULL) != KL_OK) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "AT must be a time of day in UTC, such as '03:00'");
        }
        s->at_us = time.i % KL_US_PER_DAY;
        if (s->every_us % KL_US_PER_DAY != 0) {
            return kl_fail_at(
                p->err, KL_E_INVALID_SQL, at, "AT requires EVERY to be a whole number of days, such as '1 day'");
        }
    }
    if (kl_sql__take(p, "keep")) {
        KL_TRY(kl_sql__take_count(p, "KEEP", 1, KL_BACKUP_KEEP_MAX, &keep));
    }
    s->keep = (uint32_t)keep;
    s->with_log = kl_sql__take(p, "with log");
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_create_schedule(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_BACKUP, p->err));
    kl_sql__start_plan(p, KL_PLAN_CREATE_BACKUP_SCHEDULE);
    struct kl_backup_schedule *s = KL_ARENA_NEW(p->arena, struct kl_backup_schedule);
    KL_TRY_ALLOC(s != NULL, p->err);
    p->plan->schedule = s;
    s->at_us = -1;
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(kl_sql__take_name(p, &s->name));
    KL_TRY(kl_name_check("backup schedule", s->name, p->err));
    if (kl_sql__take(p, "for database") && !kl_sql__at_word(p, "to")) {
        KL_TRY(kl_sql__take_database(p, true));
        s->ns = p->plan->name;
    }
    KL_TRY(kl_sql__need(p, "to"));
    KL_TRY(kl_sql__take_backup_location(p));
    s->location = p->plan->text;
    return take_timing(p, s);
}

enum kl_rc kl_sql__parse_alter_schedule(struct kl_parser *p) {
    static const char *const words[] = {
        [KL_SCHEDULE_PAUSE] = "pause", [KL_SCHEDULE_RESUME] = "resume", [KL_SCHEDULE_RUN] = "run"};
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_BACKUP, p->err));
    kl_sql__start_plan(p, KL_PLAN_ALTER_BACKUP_SCHEDULE);
    KL_TRY(kl_sql__take_name(p, &p->plan->name));
    for (size_t i = 0; i < KL_LEN(words); i++) {
        if (kl_sql__take(p, words[i])) {
            p->plan->schedule_change = (enum kl_schedule_change)i;
            return kl_sql__need_end(p);
        }
    }
    return kl_sql__syntax_error(p);
}

enum kl_rc kl_sql__parse_drop_schedule(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_BACKUP, p->err));
    kl_sql__start_plan(p, KL_PLAN_DROP_BACKUP_SCHEDULE);
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_name(p, &p->plan->name));
    return kl_sql__need_end(p);
}
